//! Decides whether a counter with different amounts, or with additions that return its value, is
//! linearizable. If the quick search for a [`witness`] fails, the general search decides.

use evidence::text::count;

use super::sum::{Sum, SumReply, calls};
use super::{CounterCalls, witness};
use crate::finding::{Budget, FindingBuilder, ViolationKind};
use crate::linearizable::judge;
use crate::model::ObjectJudgement;

pub(super) fn check(counter: &CounterCalls<'_>, budget: Budget, report: &mut FindingBuilder<'_>) {
    // An addition may return the value before it instead of the value after it. A violation must hold under
    // both interpretations.
    let has_results = counter.additions.iter().any(|addition| addition.result.is_some());
    let initial = Sum(counter.initial);
    let has_witness = |returns_old| witness::exists(&initial, &calls(counter, returns_old), budget);
    if has_witness(false) || has_results && has_witness(true) {
        return;
    }

    let judged = |returns_old| judge(&initial, &calls(counter, returns_old), budget);
    let mut judgement = judged(false);
    if has_results && !matches!(judgement, ObjectJudgement::Linearizable) {
        let other = judged(true);
        if !matches!(other, ObjectJudgement::NotLinearizable(_)) {
            judgement = other;
        }
    }

    match judgement {
        ObjectJudgement::Linearizable => {}
        ObjectJudgement::NotLinearizable(core) => {
            let additions = counter.additions.iter().map(|addition| addition.operation);
            let operations: Vec<_> =
                additions.chain(counter.reads.iter().map(|read| read.operation)).collect();
            let proof: Vec<_> = core.iter().map(|call| operations[call.id]).collect();
            report.violation(ViolationKind::NotLinearizable, &proof, &|| {
                let read = core.iter().rfind(|call| matches!(call.ret, Some(SumReply::Value(_))));
                let read = read.map_or_else(|| "a read".to_owned(), |read| operations[read.id].label());
                vec![format!(
                    "no order of these {} gives the result of {read}",
                    count(core.len(), "operation")
                )]
            });
        }
        ObjectJudgement::Unknown { configurations, .. } => report.undecided(&format!(
            "the search for a valid order of {} stopped after {configurations} configurations",
            count(counter.additions.len() + counter.reads.len(), "operation")
        )),
    }
}

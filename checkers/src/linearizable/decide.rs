//! Judges the calls of one object: with a shortcut (`lists` or `zones`) if it applies, otherwise with the
//! search.
//!
//! The judgement uses one thread and no clock, and its budget limits work instead of time. So the same calls
//! and the same budget always give the same judgement.

use super::replay::replay;
use super::search::reductions::Reductions;
use super::search::{Engine, SearchOutcome, SearchResult, search, search_by};
use super::shortcuts::zones::{Zones, zones};
use super::shrink::{shrink, shrink_from};
use crate::finding::Budget;
use crate::model::{Model, ModelCall, ObjectJudgement};

/// The maximum size of a core of the shortcut that [`judge`] tries to reduce further, in calls. Larger
/// cores are long chains of compare-and-sets. A chain cannot be reduced, because each compare-and-set depends
/// on the one before it.
const SHRUNK_MAX: usize = 64;

/// Judges the calls of one object.
pub fn judge<M: Model>(initial: &M, calls: &[ModelCall<M>], budget: Budget) -> ObjectJudgement<M> {
    if budget.is_stopped() {
        return ObjectJudgement::Unknown { configurations: 0, ordered: Vec::new() };
    }

    let pick =
        |core: Vec<usize>| core.into_iter().map(|position| calls[position].clone()).collect::<Vec<_>>();
    match initial.judge_without_search(calls, Some(budget)) {
        Some(ObjectJudgement::NotLinearizable(core)) => {
            confirm(initial, &core);
            return ObjectJudgement::NotLinearizable(core);
        }
        Some(judgement) => return judgement,
        None => {}
    }

    match zones(initial, calls) {
        Zones::Linearizable(_) => return ObjectJudgement::Linearizable,
        Zones::Overwritten(core) => {
            let core = pick(core);
            confirm(initial, &core);
            return ObjectJudgement::NotLinearizable(core);
        }
        Zones::NotLinearizable(core) => {
            let mut core = pick(core);
            if core.len() <= SHRUNK_MAX {
                core = shrink(initial, &core, budget);
                confirm(initial, &core);
            }
            return ObjectJudgement::NotLinearizable(core);
        }
        Zones::NotApplicable => {}
    }

    // No shortcut has decided, so the search must.
    let SearchResult { outcome, configurations, refuted_at } =
        search(initial, calls, budget, Reductions::ALL);
    match outcome {
        SearchOutcome::Linearizable(order) => {
            assert!(replay(initial, calls, &order), "the order that the search found can be replayed");
            ObjectJudgement::Linearizable
        }
        SearchOutcome::NotLinearizable(_) => {
            let core = shrink_from(initial, calls, refuted_at, budget);
            confirm(initial, &core);
            ObjectJudgement::NotLinearizable(core)
        }
        SearchOutcome::OutOfBudget(longest) => ObjectJudgement::Unknown {
            configurations,
            ordered: longest.into_iter().map(|position| calls[position].id).collect(),
        },
    }
}

/// Returns only whether the calls have a valid order, without a proof. Returns `None` if the search uses up
/// its budget before it has a result.
pub fn has_order<M: Model>(initial: &M, calls: &[ModelCall<M>], budget: Budget) -> Option<bool> {
    if let Some(judgement) = initial.judge_without_search(calls, None) {
        return Some(matches!(judgement, ObjectJudgement::Linearizable));
    }
    match zones(initial, calls) {
        Zones::Linearizable(_) => Some(true),
        Zones::NotLinearizable(_) | Zones::Overwritten(_) => Some(false),
        Zones::NotApplicable => match search(initial, calls, budget, Reductions::ALL).outcome {
            SearchOutcome::Linearizable(_) => Some(true),
            SearchOutcome::NotLinearizable(_) => Some(false),
            SearchOutcome::OutOfBudget(_) => None,
        },
    }
}

/// Returns the budget to check or explain a core. Nearly all cores need much less. A core is larger if the
/// budget was used up before the core was minimal.
fn core_budget() -> Budget {
    Budget { configurations: 5_000, ..Budget::default() }
}

/// Checks a core again, with a search engine that uses neither hashes nor reductions. Panics if this engine
/// finds a valid order.
fn confirm<M: Model>(initial: &M, core: &[ModelCall<M>]) {
    let second = search_by(Engine::Sets, initial, core, core_budget(), Reductions::NONE).outcome;
    assert!(
        !matches!(second, SearchOutcome::Linearizable(_)),
        "a search without reductions finds no order either"
    );
}

/// Returns the longest valid order of a part of a core, as positions in the core, and the state after it.
pub(super) fn longest_order<M: Model>(mut state: M, core: &[ModelCall<M>]) -> (Vec<usize>, M) {
    let (SearchOutcome::NotLinearizable(order)
    | SearchOutcome::OutOfBudget(order)
    | SearchOutcome::Linearizable(order)) = search(&state, core, core_budget(), Reductions::NONE).outcome;
    for call in order.iter().map(|&position| &core[position]) {
        match &call.ret {
            Some(_) => drop(state.invoke(&call.op)),
            None => state.apply_unknown(&call.op),
        }
    }
    (order, state)
}

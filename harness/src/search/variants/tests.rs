//! What the plans of variants may contain. `tests/runs/search.rs` runs some.

use std::collections::BTreeSet;

use nemesis::script::{Instruction, Schedule};

use crate::plan::Plan;
use crate::plan::consent::Admitted;
use crate::search::{Search, planner};
use crate::spec::faults::opt_in_reason;
use crate::spec::{RunKind, RunSpec};

fn plans(options: &str, runs: u64) -> Vec<Plan> {
    let given = Admitted::spec(RunSpec::from_words(options).unwrap(), false).unwrap();
    let search = Search::new(planner(&given, &RunKind::Search, |_, _| Ok(())).unwrap()).unwrap();
    search.first_plans(0, 1, runs).map(Result::unwrap).collect()
}

#[test]
fn variants_have_every_size_and_ask_only_what_raft_promises() {
    let plans = plans("--system black-box --scenario variants", 80);
    for plan in &plans {
        let expected = &plan.expectations;
        assert!(expected.bounds.is_empty() && expected.faults.is_empty() && !expected.every_step);
        let stored: Schedule = serde_json::from_value(serde_json::json!(plan.schedule)).unwrap();
        assert_eq!(stored, plan.schedule);

        for script in &plan.schedule.0[..plan.search.len()] {
            assert!(
                script.name.contains(", varied: ") && script.steps().all(Instruction::may_fail),
                "{script:?}"
            );
            for injection in script.injections() {
                let is_tolerated =
                    plan.system().defaults.tolerates.contains(&injection.fault.name.to_owned());
                assert!(
                    is_tolerated || opt_in_reason(injection.fault, plan.system()).is_none(),
                    "{injection:?}"
                );
            }
        }
    }
    assert_eq!(plans.iter().map(|plan| plan.nodes).collect::<BTreeSet<_>>(), [1, 2, 3, 4, 5].into());
}

#[test]
fn a_named_test_runs_as_it_is_and_varied() {
    let plans = plans("--scenario raft/half", 4);
    let visited: BTreeSet<_> = plans.iter().map(|plan| &*plan.search[0].combination).collect();
    assert_eq!(visited, ["raft/half", "raft/half+varied"].into());
}

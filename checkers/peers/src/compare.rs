//! Compares the verdicts of several linearizability checkers on the random histories of consecutive seeds.

use std::panic::catch_unwind;

use checkers::Budget;
use checkers::linearizable::{ObjectJudgement, judge};
use checkers::model::Register;

use crate::histories::draw::draw;
use crate::others;
use crate::tester::stateright;

/// The results of a comparison.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    pub histories: u64,
    pub illegal: u64,
    /// The number of histories that stateright's tester also judged.
    pub tiny: u64,
    /// The seeds of histories on which two checkers disagree, with a description.
    pub disagreements: Vec<(u64, String)>,
}

/// Judges the histories of `histories` consecutive seeds with all checkers.
pub fn compare(first_seed: u64, histories: u64) -> Tally {
    let mut tally = Tally::default();
    for seed in first_seed..first_seed + histories {
        let calls = draw(seed);
        let expected = others::porcupine(&others::returning(&calls));
        tally.histories += 1;
        tally.illegal += u64::from(!expected);
        let verdict = |linearizable: bool| if linearizable { "linearizable" } else { "illegal" };
        let disagreements = &mut tally.disagreements;
        let mut report = |problem: String| disagreements.push((seed, problem));
        let differs =
            |checker: &str, found: &str| format!("porcupine-rs: {}, {checker}: {found}", verdict(expected));
        // `judge` checks its own results and panics if they are wrong.
        let Ok(judgement) = catch_unwind(|| judge(&Register::default(), &draw(seed), Budget::default()))
        else {
            report("`judge` panicked because its own check failed".to_owned());
            continue;
        };
        match judgement {
            ObjectJudgement::Linearizable if !expected => report(differs("checkers", verdict(true))),
            ObjectJudgement::NotLinearizable(_) if expected => report(differs("checkers", verdict(false))),
            ObjectJudgement::NotLinearizable(core) if others::porcupine(&others::returning(&core)) => {
                report(format!("the core is linearizable: {core:?}"));
            }
            ObjectJudgement::Unknown { .. } => report(differs("checkers", "unknown")),
            ObjectJudgement::Linearizable | ObjectJudgement::NotLinearizable(_) => {}
        }
        // Stateright's tester does not remember the states that it has tried, so its time grows exponentially
        // with the number of operations.
        if calls.len() <= 8 {
            tally.tiny += 1;
            let found = stateright(&calls);
            if found != expected {
                report(differs("stateright", verdict(found)));
            }
        }
    }
    tally
}

//! Fuzzes the readers of other tools' histories. Neither they nor the models may panic, and an accepted
//! history must survive being exported and read back.

#![no_main]

use checkers::Budget;
use import::{CheckOptions, Recording, judge, to_edn};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let Ok(recording) = Recording::read(evidence::text::input::TextReader::new(bytes), String::new(), "history") else { return };
    let budget = Budget { configurations: 10_000, ..Budget::default() };
    let outcome = judge(recording, &CheckOptions { budget, ..CheckOptions::default() })
        .expect("the default options fit");
    let again = Recording::parse(&to_edn(&outcome.evidence.history), "export");
    assert_eq!(again.map_or(0, |again| again.operation_count()), outcome.evidence.history.operations().len());
});

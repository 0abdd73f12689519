//! Histories of other tools: no file makes the reader or a model panic, and what the reader accepts can be exported and
//! read back.

#![no_main]

use history_checker::Budget;
use history_import::{Question, Recording, judge, to_edn};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let Ok(recording) = Recording::read(&mut &*bytes, "history") else { return };
    let budget = Budget { configurations: 10_000, ..Budget::default() };
    let assessment = judge(recording, &Question { budget, ..Question::default() }).expect("the default question fits");
    let again = Recording::parse(&to_edn(&assessment.evidence.history), "export");
    assert_eq!(again.map_or(0, |again| again.operation_count()), assessment.evidence.history.operations().len());
});

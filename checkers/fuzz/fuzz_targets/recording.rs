//! Histories of other tools: no file makes the reader or a model panic, and what the reader accepts can be exported and
//! read back.

#![no_main]

use history_checker::Budget;
use history_checker::history::Recording;
use history_checker::judge::{Question, judge};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let Ok(recording) = Recording::read(&[("history".to_owned(), bytes.to_vec())]) else { return };
    let budget = Budget { configurations: 10_000, ..Budget::default() };
    judge(&recording, &Question { budget, ..Question::default() }).expect("the default question fits every model");
    let again = Recording::parse(&recording.to_edn(), "export").expect("our export can be read");
    assert_eq!(again.len(), recording.len());
});

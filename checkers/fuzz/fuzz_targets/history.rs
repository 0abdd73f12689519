//! Fuzzes the reader of our own histories. It must not panic, and what it accepts must be written back
//! unchanged.

#![no_main]

use evidence::history::{History, write_line};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let Ok((history, _)) = History::parse(text, "history.jsonl") else { return };
    let events = history.to_events();
    let lines = std::iter::once(history.header().to_line()).chain(events.iter().map(write_line));
    let written: String = lines.map(|line| line + "\n").collect();
    let (again, warnings) = History::parse(&written, "history.jsonl").expect("what was written can be read");
    // Only the header and the events are written back, and not the appendix.
    assert_eq!(again.header(), history.header());
    assert_eq!(again.to_events(), events);
    assert_eq!(warnings, []);
});

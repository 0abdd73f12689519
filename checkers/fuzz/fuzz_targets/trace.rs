//! Fuzzes the trace reader, which must not panic.

#![no_main]

use history_checker::Trace;
use history_checker::history::NodeId;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let _ = Trace::parse(text, "trace.jsonl", NodeId(1));
});

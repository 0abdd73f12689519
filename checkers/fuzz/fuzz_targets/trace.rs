//! Fuzzes the trace reader, which must not panic.

#![no_main]

use evidence::history::NodeId;
use evidence::trace::Trace;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let _ = Trace::parse(text, "trace.jsonl", NodeId(1));
});

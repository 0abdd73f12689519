//! A history gives the same finding however its file was saved, and a file that ends early proves nothing.

use std::io::Write;

use checkers::Verdict;
use flate2::write::GzEncoder;
use import::{CheckOptions, Recording};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use ruzstd::encoding::{CompressionLevel, compress_to_vec};
use serde_json::Value as Json;

use crate::support::{Checkout, assert_contains, repository};

/// The process, the type, the function and the value of an event.
type Event = (usize, &'static str, &'static str, String);

/// Three processes use one object, and each operation takes effect when it completes. The values have several
/// digits, so that a part of one is another value.
fn valid_events(functions: [&'static str; 2], seed: u64) -> Vec<Event> {
    let mut rng = Pcg64Mcg::seed_from_u64(seed);
    let mut state = Vec::<String>::new();
    let mut open = [const { None }; 3];
    let mut events = Vec::new();
    for step in 0..24 {
        let process = rng.random_range(0..open.len());
        let Some((function, request)) = open[process].take() else {
            let is_update = step < 3 || rng.random_bool(0.5);
            let request = if is_update { (100 + step).to_string() } else { "nil".to_owned() };
            let function = functions[usize::from(!is_update)];
            events.push((process, "invoke", function, request.clone()));
            open[process] = Some((function, request));
            continue;
        };

        let reply = match (functions[0], function) {
            ("write", "read") => state.last().cloned().unwrap_or("nil".to_owned()),
            ("add", "read") => format!("[{}]", state.join(", ")),
            (_, "dequeue") => state.pop().unwrap_or("nil".to_owned()),
            _ => {
                state.push(request.clone());
                request
            }
        };
        events.push((process, "ok", function, reply));
    }
    events
}

/// The events as EDN, as a log, as JSON lines, and in the layout of `jq .` with fractions.
fn texts(events: &[Event]) -> [String; 4] {
    let mut texts = [const { String::new() }; 4];
    for (process, kind, function, value) in events {
        let json = value.replace("nil", "null");
        let fraction = if *kind == "ok" && value.parse::<u64>().is_ok() { ".0" } else { "" };
        texts[0] +=
            &format!("{{:process {process}, :type :{kind}, :f :{function}, :note \"é𝄞\", :value {value}}}\n");
        texts[1] += &format!("{process}\t:{kind}\t:{function}\t{value}\n");
        texts[2] +=
            &format!("{{\"process\":{process},\"type\":\"{kind}\",\"f\":\"{function}\",\"value\":{json}}}\n");
        texts[3] += &format!(
            "{{\n  \"process\": {process},\n  \"type\": \"{kind}\",\n  \"f\": \"{function}\",\n  \"value\": {json}{fraction}\n}}\n"
        );
    }
    texts
}

/// UTF-8 without and with a byte order mark, and both kinds of UTF-16. All but the first have CRLF.
fn encodings(text: &str) -> [Vec<u8>; 4] {
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect();
    [text.into(), marked.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
}

/// No compression, and gzip and Zstandard in two parts. The latter begins with a skippable frame, as from
/// `pzstd`.
fn compressions(bytes: &[u8], cut: usize) -> [Vec<u8>; 3] {
    let gzip = |part: &[u8]| {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(part).and_then(|()| encoder.finish()).expect("it is in memory")
    };
    let zstd = |part: &[u8]| compress_to_vec(part, CompressionLevel::Uncompressed);
    let (first, second) = bytes.split_at(cut);
    let skippable = b"\x50\x2a\x4d\x18\x04\0\0\0skip".to_vec();
    [bytes.to_vec(), [gzip(first), gzip(second)].concat(), [skippable, zstd(first), zstd(second)].concat()]
}

fn write(checkout: &Checkout, bytes: &[u8]) {
    std::fs::write(checkout.path("history"), bytes).expect("it is ours");
}

fn findings(checkout: &Checkout, status: i32, bytes: &[u8]) -> Json {
    write(checkout, bytes);
    let findings = checkout.json(status, "check history")["findings"].take();
    assert!(findings.is_array(), "{findings}");
    findings
}

#[apply(case)]
fn a_history_gives_the_same_finding_in_each_encoding_and_compression() {
    let checkout = Checkout::new();
    let mut rng = Pcg64Mcg::seed_from_u64(1);
    for (seed, status) in [(1, 0), (2, 1), (3, 0), (4, 1)] {
        let mut events = valid_events(["write", "read"], seed);
        if status == 1 {
            events.extend([(9, "invoke", "read", "nil".to_owned()), (9, "ok", "read", "7".to_owned())]);
        }
        // Each format gets one history.
        let text = &texts(&events)[seed as usize - 1];
        let expected = findings(&checkout, status, text.as_bytes());
        for bytes in encodings(text) {
            for file in compressions(&bytes, rng.random_range(1..bytes.len())) {
                assert_eq!(findings(&checkout, status, &file), expected, "seed {seed}");
            }
        }
    }
}

#[apply(case)]
fn a_history_of_the_harness_may_be_indented_and_in_utf_16() {
    let checkout = Checkout::new();
    let text = std::fs::read_to_string(repository().join("results/stale-read.jsonl")).expect("the example");
    let indent = |line| format!("{:#}\n", serde_json::from_str::<Json>(line).expect("JSON"));
    let indented = text.lines().map(indent).collect::<String>().replace("\"value\": 2\n", "\"value\": 2.0\n");
    assert!(indented.contains("2.0"));
    assert_eq!(findings(&checkout, 1, &encodings(&indented)[2]), findings(&checkout, 1, text.as_bytes()));
}

#[apply(case)]
fn no_prefix_of_a_valid_history_is_invalid() {
    for (seed, functions) in (0..).zip([["write", "read"], ["add", "read"], ["enqueue", "dequeue"]]) {
        for text in texts(&valid_events(functions, seed)) {
            let mut judged = 0;
            for (end, _) in text.char_indices() {
                let Ok(recording) = Recording::parse(&text[..end], "history") else { continue };
                let outcome =
                    import::judge(recording, &CheckOptions::default()).expect("there are no options");
                assert_ne!(outcome.verdict(), Verdict::Invalid, "{}", &text[..end]);
                judged += 1;
            }
            assert!(judged > text.len() * 8 / 10, "only {judged} prefixes can be read of {text}");
        }
    }
}

#[apply(case)]
fn no_prefix_of_a_valid_run_is_judged() {
    let checkout = Checkout::new();
    checkout.simulate(0, "--faults kill --time-limit 4 --rate 20");
    let text = checkout.read("results/latest/history.jsonl");
    let events = text.find('\n').expect("a header") + 1..text.rfind("\"stage\":\"end\"").expect("an end");
    let mut rng = Pcg64Mcg::seed_from_u64(1);
    for _ in 0..10 {
        write(&checkout, &text.as_bytes()[..rng.random_range(events.clone())]);
        checkout.run(2, "check history");
    }
}

#[apply(case)]
fn a_file_that_cannot_be_read_whole_says_why() {
    let checkout = Checkout::new();
    let log = b"0\t:invoke\t:write\t\"ab\"\n0\t:ok\t:write\t\"ab\"\n0\t:invoke\t:read\tnil\n0\t:ok\t:read\t\"ab\"\n";
    let [_, gzip, zstd] = compressions(log, log.len() - 3);
    let in_value = log.map(|byte| if byte == b'b' { 0xe9 } else { byte });
    let mut damaged = zstd.clone();
    damaged[zstd.len() - 7] ^= 1;
    let late_element = b"0 :invoke :add 1\n0 :ok :add 1\n0 :invoke :read nil\n0 :ok :read []\n0 :invoke :re";
    let cases: [(&[u8], _, _); 11] = [
        (&[&log[..], &[0; 64]].concat(), 2, "binary data follows"),
        (&[&log[..], &gzip].concat(), 2, "binary data follows"),
        (late_element, 2, "in which it may appear"),
        (&[b"INFO caf\xe9\n", &log[..]].concat(), 0, "VALID"),
        (&in_value, 254, "line 1: this event has bytes that are not UTF-8"),
        (&log[..log.len() - 5], 2, "the last line is incomplete"),
        (&gzip[..gzip.len() - 1], 2, "the end of the history is missing"),
        (&zstd[..zstd.len() - 1], 2, "the end of the history is missing"),
        (&damaged, 254, "wrong checksum"),
        (&[b"history.txt\0\0\0", &log[..]].concat(), 254, "unpack it first"),
        (b"BZh91AY&SY\xc1", 254, "unpack it first"),
    ];
    for (bytes, status, expected) in cases {
        write(&checkout, bytes);
        assert_contains(&checkout.run(status, "check history"), &[expected]);
    }
}

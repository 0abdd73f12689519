//! Tests two counters of the saved failures: the time without a leader, and the time with two leaders. The
//! script `harness/tests/records/leadership.py` computes the expected values from the same files,
//! independently of the checkers.

use std::fs;
use std::path::Path;

use evidence::history::{History, NodeId};
use evidence::trace::Trace;
use evidence::{Evidence, Expectations};

/// For each saved failure, its name, the time without a leader in ms, and the time with two leaders in ms.
const EXPECTED: [(&str, f64, f64); 8] = [
    ("ack-before-commit", 1966.029, 0.0),
    // In the run `etcd-failed-fsync`, a disk fault or a power loss stopped every leader, so the cluster never
    // had two leaders at once.
    ("etcd-failed-fsync", 5453.452, 0.0),
    ("forget-vote", 2754.973, 420.261),
    ("half-a-quorum", 0.0, 0.0),
    ("leader-without-what-was-committed", 0.0, 347.879),
    ("power-loss-without-fsync", 1652.163, 0.0),
    ("stale-read-of-a-cut-off-leader", 1307.680, 432.469),
    ("zookeeper-lost-write", 9655.022, 316.840),
];

#[test]
fn saved_failures_have_the_leaders_that_their_traces_show() {
    for (name, leaderless_ms, two_leaders_ms) in EXPECTED {
        let evidence =
            read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../harness/tests/records").join(name));
        let counters = checkers::counters(&evidence);
        assert_eq!(
            [counters["leaderless_ms"], counters["two_leaders_ms"]],
            [leaderless_ms as u64, two_leaders_ms as u64],
            "{name}"
        );
    }
}

fn read(run: &Path) -> Evidence {
    let text = |name: &str| {
        let file = fs::File::open(run.join(format!("{name}.gz"))).expect("a file of the saved failure");
        std::io::read_to_string(flate2::read::GzDecoder::new(file)).expect("compressed text")
    };
    let (history, _) = History::parse(&text("history.jsonl"), "history.jsonl").expect("a history");
    let trace = |node| {
        let name = format!("nodes/{node}/trace.jsonl");
        Trace::parse(&text(&name), &name, node).expect("a trace").0
    };
    let nodes: Vec<_> = (1..=3).map(NodeId).collect();
    let traces = nodes.iter().copied().map(trace).collect();
    Evidence::from_run(history, traces, Expectations { nodes, ..Expectations::default() })
}

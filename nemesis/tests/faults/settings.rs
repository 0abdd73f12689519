//! What the settings of faults mean. A receipt proves that a rule acts, but not that it is the rule that was
//! asked for.

use evidence::history::NodeId;
use nemesis::Rng;
use nemesis::faults::InjectionParams;
use nemesis::faults::selection::parse;

/// Faults, each with a part of its model. A real injection derives its changes with the same function.
const MEANINGS: &[(&str, &str)] = &[
    ("disk-crash:mode=ext4:unsynced=lost", "Ext4, unsynced: Some(Lost)"),
    ("disk-crash:mode=strict:unsynced=kept", "Strict, unsynced: None"),
    ("disk-crash:operation=any", "[Write, Truncate, Fsync, FsyncDirectory, Create, Rename, Unlink]"),
    ("disk-crash:operation=fsync-dir", "[FsyncDirectory]"),
    ("power-loss:mode=strict", "Strict, unsynced: Some(Lost)"),
    ("torn-write:unit=page:survive_percent=30", "TornPages { survive_percent: 30 }"),
    ("torn-write:unit=sector", "TornSectors"),
    ("fsync-error:pages=clean", "FailAndForget(EIO)"),
    ("fsync-error:pages=dirty", "Fail(EIO)"),
    ("disk-eio:nth=3:times=1:percent=30", "skip: 2, times: Some(1), percent: 30,"),
    ("disk-eio:times=0", "times: None"),
    ("delay:delay_ms=40:jitter_ms=7:spread=uniform", "delay: 40ms, jitter: 7ms, spread: Uniform"),
    ("delay:spread=normal:order=fifo", "Normal, fifo: true"),
    ("delay:spread=pareto:order=any", "Pareto, fifo: false"),
    ("loss:percent=25:burst=3", "loss: 0.25, loss_burst: 3,"),
    ("reorder:percent=25:gap_ms=7", "reorder: 0.25, reorder_gap: 7ms"),
    ("bandwidth:kbit_s=64", "Some(64000)"),
    ("flap:down_ms=10:up_ms=20", "down: 10ms, up: 20ms"),
    ("clock-step:clock=realtime:offset_ms=-1", "[(Realtime, Step { offset_ns: -1000000 })]"),
    ("clock-step:clock=monotonic:offset_ms=-1", "[(Monotonic, Step { offset_ns: 1000000 })]"),
    ("clock-freeze:clock=both", "(Realtime, Rate { percent: 0 }), (Monotonic,"),
];

#[test]
fn a_fault_does_what_its_settings_say() {
    let nodes = [1, 2, 3].map(NodeId);
    let mut rng = Rng::new(1, 1);
    for &(text, expected) in MEANINGS {
        let choice = parse(text).expect("the settings are valid").remove(0);
        let params = choice.params.complete(choice.fault.params, &mut rng);
        let injection = InjectionParams { targets: &nodes[..1], links: None, params: &params };
        let model = format!("{:?}", choice.fault.model(&nodes, &injection, &mut rng));
        assert!(model.contains(expected), "{text}: {model}");
    }
}

//! Helpers for the test programs `faults` and `sandbox`. The helpers inject and heal faults on any cluster,
//! and wait for conditions.

use std::thread;
use std::time::{Duration, Instant};

use evidence::history::{NodeId, Observation, Outcome, Receipt};
use nemesis::Rng;
use nemesis::cluster::{ActiveFault, Cluster};
use nemesis::faults::selection::parse;
use nemesis::faults::{FaultError, InjectionParams, heal};

/// The time limit for a condition. 30 s are long enough even on a busy machine.
const LIMIT: Duration = Duration::from_secs(30);

#[track_caller]
pub(crate) fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !holds() {
        assert!(Instant::now() < deadline, "timeout after {LIMIT:?}: {what}");
        thread::sleep(Duration::from_millis(2));
    }
}

/// Calls `act` for all items in parallel, because `act` spends most of its time waiting.
pub(crate) fn in_parallel<T: Send>(items: impl IntoIterator<Item = T>, act: impl Fn(T) + Sync) {
    let act = &act;
    thread::scope(|scope| {
        for item in items {
            scope.spawn(move || act(item));
        }
    });
}

/// Injects a fault. `text` has the format of the command line, for example `loss:percent=20:direction=out`.
pub(crate) fn inject(
    cluster: &mut dyn Cluster,
    text: &str,
    targets: &[u16],
) -> (Result<Receipt, FaultError>, ActiveFault) {
    let choice = parse(text).expect("tests name faults that exist").remove(0);
    let fault = choice.fault;
    let targets = targets.iter().copied().map(NodeId).collect::<Vec<_>>();
    let mut active = ActiveFault::default();
    let mut rng = Rng::new(1, 1);
    let params = choice.params.complete(fault.params, &mut rng);
    (
        fault.inject(
            cluster,
            &InjectionParams { targets: &targets, links: None, params: &params },
            &mut rng,
            &mut active,
        ),
        active,
    )
}

/// Injects a fault and panics if the cluster refuses it.
#[track_caller]
pub(crate) fn injected(cluster: &mut dyn Cluster, text: &str, targets: &[u16]) -> (Receipt, ActiveFault) {
    let (result, active) = inject(cluster, text, targets);
    (result.expect("the cluster does not refuse"), active)
}

/// Heals a fault.
#[track_caller]
pub(crate) fn healed(cluster: &mut dyn Cluster, active: &mut ActiveFault) -> Receipt {
    healed_with_others(cluster, active, &ActiveFault::default())
}

#[track_caller]
pub(crate) fn healed_with_others(
    cluster: &mut dyn Cluster,
    active: &mut ActiveFault,
    others: &ActiveFault,
) -> Receipt {
    heal::changes(cluster, active, others).expect("the cluster does not refuse")
}

#[track_caller]
pub(crate) fn assert_outcome(receipt: &Receipt, outcome: Outcome, seen: &str) {
    let line = |evidence: &Observation| {
        let node = evidence.node.map_or("-".to_owned(), |node| node.to_string());
        format!("{node} {}: {}\n", evidence.label(), evidence.seen)
    };
    let text = receipt.evidence.iter().map(line).collect::<String>();
    assert_eq!(receipt.outcome, outcome, "\n{text}");
    assert!(text.contains(seen), "`{seen}` is not in\n{text}");
}

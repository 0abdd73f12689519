//! Tests that the recorded effect of each fault equals the state of the cluster while the fault is active.

use evidence::history::{FaultEffect, NodeId};
use nemesis::cluster::{Cluster, Links, Processes};
use nemesis::faults::{FAULTS, Needs};
use sandbox::net::{Endpoint, Rule};
use sandbox::os::proc;

use crate::cluster::TestCluster;
use crate::common::{healed, in_parallel, injected};

/// The effect that is visible in the processes, links, disks and members of the cluster.
fn shown(cluster: &TestCluster) -> FaultEffect {
    let nodes = cluster.nodes();
    let of = |holds: &dyn Fn(NodeId) -> bool| nodes.iter().copied().filter(|&node| holds(node)).collect();
    let stat = |node| cluster.pid(node).and_then(|pid| proc::stat(pid).expect("/proc is readable"));
    let mut effect = FaultEffect {
        down: of(&|node| stat(node).is_none()),
        stopped: of(&|node| stat(node).is_some_and(proc::Stat::is_stopped)),
        unreachable: cluster.paused_clients.clone(),
        faulty_disk: of(&|node| cluster.test_disk(node).is_faulty()),
        lost_unsynced: of(&|node| cluster.test_disk(node).has_lost()),
        wiped: cluster.wiped.iter().copied().collect(),
        removed: of(&|node| !cluster.members.contains_key(&node)),
        ..FaultEffect::default()
    };
    for link in cluster.changed_links() {
        let rule = cluster.rule(link);
        match (link.from, link.to) {
            (Endpoint::Node(from), Endpoint::Node(to)) => {
                if rule.block {
                    effect.cut.insert((from, to));
                }
                if (Rule { block: false, refuse: false, ..rule }) != Rule::OPEN {
                    effect.impaired.extend([from, to]);
                    effect.impaired_links.insert((from, to));
                    effect.packet_delay_ms = rule.delay_ms();
                }
            }
            (Endpoint::Node(node), Endpoint::Harness) | (Endpoint::Harness, Endpoint::Node(node)) => {
                effect.unreachable.insert(node);
            }
            (Endpoint::Harness, Endpoint::Harness) => unreachable!("no fault affects this link"),
        }
    }
    effect
}

#[test]
fn every_fault_records_the_effect_that_the_cluster_shows() {
    // Skip the clock faults, because they need processes with a clock hook. `tests/sandbox/clock` tests the
    // clock faults. `reset-connections` needs network namespaces, so `tests/sandbox/net` tests it. `hold` and
    // `pause-thread` need a stepped run, and `new-address` and `rollback` a whole one.
    in_parallel(
        FAULTS.iter().filter(|fault| {
            fault.needs != Needs::Clocks
                && !["reset-connections", "hold", "pause-thread", "new-address", "rollback"]
                    .contains(&fault.name)
        }),
        |fault| {
            let mut cluster = TestCluster::new(5).with_disks();
            let name = fault.name;
            let (receipt, mut active) = injected(&mut cluster, name, &[2]);
            let effect = active.effect();
            let impaired = FaultEffect { impaired: [NodeId(2)].into(), ..FaultEffect::default() };
            match name {
                // `slow` repeatedly stops and continues the node, and `restart-storm` repeatedly kills and
                // restarts it.
                "slow" | "restart-storm" => assert_eq!(effect, impaired, "{name}"),
                "pause-writes" => assert!(cluster.only_reads && effect.is_empty(), "no node is affected"),
                "compact" => assert_eq!(effect.compacting, [NodeId(2)].into()),
                "bit-flip" => {
                    assert_eq!(effect, FaultEffect { corrupted: [NodeId(2)].into(), ..shown(&cluster) });
                }
                "slow-fsync" | "disk-hang" => {
                    assert!(effect.sync_delay_ms >= Some(10));
                    assert_eq!(FaultEffect { sync_delay_ms: None, ..effect }, shown(&cluster));
                }
                "replace-members" => {
                    assert_eq!(effect, FaultEffect { arrived: [NodeId(5)].into(), ..shown(&cluster) });
                }
                "transfer-leadership" | "defragment" | "backup" => {
                    assert!(effect.is_empty(), "it is over at once");
                }
                _ => {
                    assert!(!effect.is_empty(), "{name} did nothing: {receipt:?}");
                    assert_eq!(effect, shown(&cluster), "{name}");
                }
            }
            healed(&mut cluster, &mut active);
            assert!(active.is_empty() && !cluster.only_reads, "{name}");
        },
    );
}

//! Tests of nodes that crash at failpoints, and of their state after a restart.

use std::thread;

use evidence::history::trace::TraceEvent;
use raft_kv::failpoint::{EXIT_FAILPOINT, FAILPOINTS, Failpoint};
use serde_json::json;

use crate::support::{Cluster, encode, until};

/// The node that must reach the failpoint.
enum Victim {
    Leader,
    Follower,
    /// A node that was down while the other nodes took a snapshot.
    Laggard,
    /// A node that is restarted.
    Restarted,
    /// A node that votes in an election or wins it.
    Voter,
}

fn victim(point: &Failpoint) -> Victim {
    match point.name {
        "after-recovery" => Victim::Restarted,
        "before-append-reply" => Victim::Follower,
        "before-snapshot-install" => Victim::Laggard,
        "before-vote-reply" | "after-leader-elected" => Victim::Voter,
        _ => Victim::Leader,
    }
}

/// Makes a node crash at the failpoint, checks its exit, restarts it, and checks that no acknowledged write
/// is lost.
fn crashes_at(point: &Failpoint) {
    let name = format!("at-{}", point.name);
    let mut cluster = Cluster::boot(&name, 3, &["--snapshot-entries", "20"]);
    for number in 0..5 {
        cluster.node(1).put("kept", &number.to_string());
    }
    let leader = cluster.leader();
    let [first, second] = cluster.others(leader)[..] else { unreachable!("three nodes") };
    let armed = format!("{}=crash\n", point.name);
    let exchanges_members = point.name == "after-members-appended";
    let member = json!({ "ID": first.to_string(), "peerURLs": [format!("http://{}", cluster.peer(first))] });
    let died = match victim(point) {
        Victim::Leader => {
            // Arm the failpoint on all nodes, because leadership may be transferred before the old leader
            // reads its failpoint file.
            for id in 1..=3 {
                cluster.node(id).arm(&armed);
            }
            let put = json!({ "key": encode("other"), "value": encode("1") });
            until("the point", || {
                for node in &cluster.nodes {
                    // Ignore the replies: the requests are only necessary to make the leader reach the
                    // failpoint.
                    node.post("/v3/kv/put", &put);
                    if point.name == "before-timeout-now" {
                        let target = json!({ "targetID": (node.id % 3 + 1).to_string() });
                        node.post("/v3/maintenance/transfer-leadership", &target);
                    }
                    if exchanges_members {
                        node.post("/v3/cluster/member/remove", &json!({ "ID": first.to_string() }));
                        node.post("/v3/cluster/member/add", &member);
                    }
                }
                (1..=3).find(|&id| !cluster.node(id).is_running())
            })
        }
        Victim::Follower => {
            cluster.node(first).arm(&armed);
            // Repeat the put, because the node reads its failpoint file only at its next tick.
            until("the point", || {
                cluster.node(leader).put("other", "1");
                (!cluster.node(first).is_running()).then_some(first)
            })
        }
        Victim::Laggard => {
            cluster.node(first).kill();
            for number in 0..60 {
                cluster.node(leader).put("other", &number.to_string());
            }
            cluster.node(first).arm(&armed);
            cluster.node(first).start();
            first
        }
        Victim::Restarted => {
            cluster.node(first).kill();
            cluster.node(first).arm(&armed);
            cluster.node(first).start();
            first
        }
        Victim::Voter => {
            cluster.node(first).arm(&armed);
            cluster.node(second).arm(&armed);
            cluster.node(leader).kill();
            let died =
                until("the point", || [first, second].into_iter().find(|&id| !cluster.node(id).is_running()));
            cluster.node(leader).arm("");
            cluster.node(leader).start();
            died
        }
    };
    let ended = cluster.node(died).end();
    assert_eq!(ended.code(), Some(EXIT_FAILPOINT), "{}", point.name);
    assert!(cluster.node(died).log().contains(&format!("failpoint {}: crash", point.name)));
    let is_failpoint =
        |event: &TraceEvent| matches!(event, TraceEvent::Failpoint { name } if name == point.name);
    assert!(cluster.node(died).trace().iter().any(|line| is_failpoint(&line.event)), "{}", point.name);

    for id in 1..=3 {
        cluster.node(id).arm("");
    }
    cluster.node(died).start();
    until("what was acknowledged", || {
        // Restart all crashed nodes. Other nodes may also crash at this failpoint before they read that it is
        // disarmed.
        for id in 1..=3 {
            if !cluster.node(id).is_running() {
                cluster.node(id).end();
                cluster.node(id).start();
            }
        }
        // Add the first node again, because the crash may have happened while this node was removed. Only
        // members answer reads.
        if exchanges_members {
            for node in &cluster.nodes {
                node.post("/v3/cluster/member/add", &member);
            }
        }
        let (status, answer) = cluster.node(died).post("/v3/kv/range", &json!({ "key": encode("kept") }))?;
        if status != 200 {
            return None;
        }
        assert_eq!(answer["kvs"][0]["value"], encode("4"), "{}", point.name);
        Some(())
    });
}

#[apply(case)]
fn a_node_dies_at_every_failpoint_and_loses_nothing() {
    // The clusters wait most of the time, so test several failpoints at once.
    for points in FAILPOINTS.chunks(5) {
        thread::scope(|scope| points.iter().for_each(|point| drop(scope.spawn(|| crashes_at(point)))));
    }
}

//! Availability: a connected majority serves its clients, whatever happens to the other nodes.
//!
//! In a connected majority of the voters, all nodes run, are connected with each other, and have no other fault. A
//! connected majority can always elect a leader: the node that has the most up-to-date log (Raft paper, §5.4.1). So a
//! connected majority must serve clients within a few election timeouts after each change of nodes, links or members. A
//! successful update on any node counts as service, because the update proves that a majority commits entries.
//! [`EXCUSES`](crate::excuse::EXCUSES) lists the reasons why a correct cluster may still fail to serve clients.
//!
//! The report always contains the longest time without service for each node and kind of operation. A node's longest
//! time without service affects the verdict only if the run sets a limit, and only while the node is connected with
//! every node that could lead.

use std::collections::BTreeMap;

use crate::evidence::{Evidence, MajorityService};
use crate::finding::{Budget, Checker, Finding, Verdict, seconds};
use crate::history::{History, NodeId, OpKind, Phase, Recorded, Time};
use crate::service::Service;

pub(crate) struct Availability;

impl Checker for Availability {
    fn name(&self) -> &'static str {
        "availability"
    }

    fn about(&self) -> &'static str {
        "a connected majority serves clients within a few election timeouts, whatever happens to the other nodes"
    }

    fn check(&self, evidence: &Evidence, _budget: Budget) -> Finding {
        let history = &evidence.history;
        if history.operations().is_empty() {
            return Finding::new(self, Verdict::Unknown, "not checked: there were no requests");
        }
        let gaps = gaps(history);
        let healed_at = history.phase_start(Phase::Recovery).unwrap_or(Time::MAX);
        let periods = [("drive", 0, healed_at), ("after the heal", healed_at, Time::MAX)];
        let mut summary = Vec::new();
        let mut checked: BTreeMap<String, u64> = BTreeMap::new();
        for (period, from, until) in periods {
            let mut worst: BTreeMap<OpKind, (Time, NodeId)> = BTreeMap::new();
            for (&(kind, node), gaps) in &gaps {
                let longest = gaps.iter().map(|gap| gap.within(from, until)).max().unwrap_or(0);
                checked.insert(format!("{node} {kind} {period} ms"), longest / 1_000_000);
                if worst.get(&kind).is_none_or(|(known, _)| *known < longest) {
                    worst.insert(kind, (longest, node));
                }
            }
            if from < history.last_time() {
                let longest =
                    worst.iter().map(|(kind, (gap, node))| format!("{kind} {} ({node})", seconds(*gap)));
                summary.push(format!("{period} {}", longest.collect::<Vec<_>>().join(", ")));
            }
        }
        let valid = if gaps.is_empty() {
            "the operations do not record their nodes".to_owned()
        } else {
            format!("longest time without a successful operation: {}", summary.join("; "))
        };
        let service = Service::of(evidence);
        let (mut anomalies, excused) = service.of_majority();
        if let Some(limit_ms) = evidence.expectations.unavailable_max_ms {
            anomalies.extend(service.of_nodes(limit_ms.saturating_mul(1_000_000)));
        }
        let excused = excused.values().map(|(excuse, longest)| {
            format!("; no service for {}: {} ({})", seconds(*longest), excuse.name, excuse.source)
        });
        let mut valid = valid + &excused.collect::<String>();
        if let MajorityService::NotJudged(reason) = &evidence.expectations.majority_service {
            valid.push_str(&format!("; not checked whether a connected majority serves: {reason}"));
        }
        let found = anomalies.len();
        Finding { checked, ..Finding::from_anomalies(self, anomalies, found, valid) }
    }
}

/// A period in which clients sent requests, but no request succeeded.
#[derive(Clone, Copy)]
struct Gap {
    from: Time,
    until: Time,
}

impl Gap {
    /// Returns the length of the part of this period that lies between `from` and `until`.
    fn within(&self, from: Time, until: Time) -> Time {
        self.until.min(until).saturating_sub(self.from.max(from))
    }
}

/// The requests of one kind that clients sent to one node.
#[derive(Default)]
struct Demand {
    open: usize,
    /// The start of the current period without a successful request.
    unserved: Option<Time>,
    /// The time at which a request was last sent or answered.
    last_event: Time,
    /// The start and end of the last period in which no request was open. `None` if a request has failed since then.
    idle: Option<(Time, Time)>,
    gaps: Vec<Gap>,
}

fn gaps(history: &History) -> BTreeMap<(OpKind, NodeId), Vec<Gap>> {
    let mut demands: BTreeMap<(OpKind, NodeId), Demand> = BTreeMap::new();
    for (event, recorded) in history.recorded() {
        let (Recorded::Invoke(operation) | Recorded::Complete(operation, _)) = recorded else { continue };
        let Some(node) = operation.node else { continue };
        let demand = demands.entry((operation.op.kind(), node)).or_default();
        if event == operation.invoke_event {
            if demand.open == 0 {
                demand.idle = Some((demand.last_event, operation.invoked_at));
            }
            demand.last_event = operation.invoked_at;
            demand.open += 1;
            demand.unserved.get_or_insert(operation.invoked_at);
            continue;
        }
        let now = operation.completed_at.expect("it has an event of its completion");
        demand.last_event = now;
        demand.open -= 1;
        if operation.reply().is_none() {
            // The request did not succeed, so the idle period before the request also counts as time without service.
            demand.idle = None;
        } else {
            let began = demand.unserved.take();
            match (began, demand.idle) {
                // The first request after an idle period succeeded quickly. So the idle period does not count as time
                // without service.
                (Some(from), Some((until, requested)))
                    if from < until && now - requested < requested - until =>
                {
                    demand.gaps.extend([Gap { from, until }, Gap { from: requested, until: now }]);
                }
                _ => demand.gaps.extend(began.map(|from| Gap { from, until: now })),
            }
            demand.unserved = (demand.open > 0).then_some(now);
        }
    }
    let closed = |(key, mut demand): (_, Demand)| {
        // If a request is still open, the last period without service lasts to the end of the history. Otherwise, the
        // last period without service ends with the last answer, which was not a success.
        let until = if demand.open > 0 { history.last_time() } else { demand.last_event };
        let last = demand.unserved.map(|from| Gap { from, until });
        demand.gaps.extend(last);
        (key, demand.gaps)
    };
    demands.into_iter().map(closed).collect()
}

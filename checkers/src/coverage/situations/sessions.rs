//! Situations around client sessions. If a client stops sending heartbeats, its session expires, and the service
//! revokes the client's locks and leaderships. The client learns of the expiry only later.

use super::cluster::Cluster;
use super::moment::{Moment, What};
use super::{Seen, Situation, Watch, WatchClients};
use crate::evidence::TraceCoverage;
use crate::evidence::claims::Believers;
use crate::history::trace::{DiagnosticEvent, TraceEvent};
use crate::history::{Completion, Operation, Recorded, Reply};

/// A session expires if the client is idle for too long or cannot reach the service, or if the clock of the leader runs
/// fast.
pub(super) const SESSION_EXPIRED: Situation = Situation {
    name: "session-expired",
    about: "a leader expired the session of a client",
    source: "ZooKeeper Programmer's Guide, ZooKeeper Sessions",
    needs: TraceCoverage::Leaders,
    steps: &["a leader expired a session"],
    watch: || Box::new(Expired),
};

struct Expired;

impl Watch for Expired {
    fn before(&mut self, now: &Moment<'_>, _cluster: &Cluster<'_>, seen: &mut Seen) {
        if let Some((id, TraceEvent::Diagnostic(DiagnosticEvent::SessionExpired { timeout_ms }))) =
            now.traced()
        {
            seen.reached(now.time, || {
                (
                    format!("{id} expired a session after {timeout_ms} ms without a heartbeat"),
                    vec![now.locate()],
                )
            });
        }
    }
}

/// After the session of an elected client has expired, the client may believe for some time that it still leads.
pub(super) const CLIENT_DEPOSED: Situation = Situation {
    name: "client-deposed",
    about: "an elected process learned that its session had expired",
    source: "ZooKeeper Programmer's Guide, ZooKeeper Sessions",
    needs: TraceCoverage::Nothing,
    steps: &["a process was elected", "an elected process learned that its session had expired"],
    watch: || Box::new(Deposed),
};

struct Deposed;

impl Watch for Deposed {
    fn of_clients(&mut self) -> Option<&mut dyn WatchClients> {
        Some(self)
    }
}

impl WatchClients for Deposed {
    fn client(&mut self, event: Recorded<'_>, now: &Moment<'_>, _cluster: &Cluster<'_>, seen: &mut Seen) {
        let Recorded::Complete(Operation { process, .. }, Completion::Ok(reply)) = event else { return };
        match reply {
            Reply::Elected { .. } => seen.step(0),
            Reply::Deposed => seen.reached(now.time, || {
                (
                    format!("process {} lost its leadership because its session had expired", process.0),
                    vec![now.locate()],
                )
            }),
            _ => (),
        }
    }
}

/// Leases cannot prevent two processes from believing at the same time that they lead. Fencing tokens prevent damage by
/// the older leader.
pub(super) const TWO_BELIEVERS: Situation = Situation {
    name: "two-believers",
    about: "a process was elected while another process still believed that it led",
    source: "Kleppmann, How to do distributed locking, 2016",
    needs: TraceCoverage::Nothing,
    steps: &["an elected process resigned", "another process had been elected before that"],
    watch: || Box::<TwoBelievers>::default(),
};

#[derive(Default)]
struct TwoBelievers(Believers);

impl Watch for TwoBelievers {
    fn of_clients(&mut self) -> Option<&mut dyn WatchClients> {
        Some(self)
    }
}

impl WatchClients for TwoBelievers {
    fn client(&mut self, event: Recorded<'_>, now: &Moment<'_>, _cluster: &Cluster<'_>, seen: &mut Seen) {
        let What::Recorded(index, _) = now.what else { return };
        let Some(belief) = self.0.follow(index, event) else { return };
        seen.step(0);
        if let Some(other) = belief.others.first() {
            seen.reached(now.time, || {
                let (old, new) = (belief.elected.process.0, other.process.0);
                let text = format!(
                    "process {old} still believed that it led {} when process {new} was elected",
                    belief.key
                );
                let at = |event| now.history().locate(event);
                (text, vec![at(belief.elected.event), at(other.event), now.locate()])
            });
        }
    }
}

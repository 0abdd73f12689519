//! The situation in which a stale read is possible.

use std::collections::BTreeMap;
use std::slice::from_ref;

use evidence::TraceCoverage;
use evidence::history::trace::Term;
use evidence::history::{Completion, EventRef, Op, Recorded, Reply};

use super::cluster::ClusterState;
use super::moment::RunEvent;
use super::{Detector, Sightings, Situation};

/// The old leader must not answer such a read from its own state.
pub(super) const READ_AT_DEPOSED_LEADER: Situation = Situation {
    name: "read-at-deposed-leader",
    about: "a leader received a read of a register after a node in a newer term had acknowledged a write to it",
    source: "Raft thesis, section 6.4; etcd issue 20418",
    needs: TraceCoverage::Leaders,
    observables: &[],
    steps: &[
        "a write was acknowledged while a node led an older term",
        "that node received a read of the key",
    ],
    detector: || Box::<DeposedRead>::default(),
};

#[derive(Default)]
struct DeposedRead {
    /// For each key, the latest write that was acknowledged while a node led an older term.
    written: BTreeMap<String, (Term, EventRef)>,
}

impl Detector for DeposedRead {
    fn client(
        &mut self,
        event: Recorded<'_>,
        now: &RunEvent<'_>,
        cluster: &ClusterState<'_>,
        seen: &mut Sightings,
    ) {
        match event {
            Recorded::Complete(write, Completion::Ok(Reply::Write | Reply::Swapped)) => {
                if let Some(asked) = write.node.and_then(|id| cluster.node(id))
                    && cluster.nodes().any(|(_, node)| node.leads() && node.term < asked.term)
                    && let Some(key) = write.op.key()
                {
                    seen.step(0);
                    self.written.insert(key.to_owned(), (asked.term, now.locate()));
                }
            }
            Recorded::Invoke(read) => {
                if let (Op::Read { key }, Some(id)) = (&read.op, read.node)
                    && let Some((term, written_at)) = self.written.get(key)
                    && let Some(old) = cluster.node(id).filter(|node| node.leads() && node.term < *term)
                {
                    let text = format!(
                        "{id}, leader of term {}, received a read of {key} after a write in term {term}",
                        old.term
                    );
                    seen.reached(now, text, from_ref(written_at));
                }
            }
            Recorded::Complete(..) | Recorded::Incident(_) => {}
        }
    }
}

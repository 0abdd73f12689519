//! What counts as the members of a node that redirects the question to its leader.
//!
//! A leader uses a configuration as soon as it has appended it. If each redirect counted as a report, that
//! one log would look like a majority. But once the same leader has acknowledged a later write, the
//! configuration is committed, and a majority really has it.

use std::collections::BTreeMap;
use std::sync::Arc;

use evidence::history::{NodeId, Time};
use nemesis::cluster::Suffrage;
use parking_lot::Mutex;

use super::clients::WantedRequests;
use crate::run::observer::Observer;

type Members = BTreeMap<NodeId, Suffrage>;

pub(crate) struct Redirects {
    observer: Arc<Observer>,
    clients: Arc<WantedRequests>,
    known: Mutex<Known>,
}

struct Known {
    committed: Members,
    /// Other members, the leader that has reported them, and when it first did.
    proposed: Option<(Members, Option<NodeId>, Time)>,
}

impl Redirects {
    /// The cluster has booted with these `voters`.
    pub(crate) fn new(voters: &[NodeId], observer: &Arc<Observer>, clients: &Arc<WantedRequests>) -> Self {
        let committed = voters.iter().map(|&node| (node, Suffrage::Voter)).collect();
        Self {
            observer: Arc::clone(observer),
            clients: Arc::clone(clients),
            known: Mutex::new(Known { committed, proposed: None }),
        }
    }

    /// Takes the answer of a leader, and returns the latest members that are known to be committed.
    pub(super) fn committed(&self, reported: Members, leader: Option<NodeId>) -> Members {
        let counts = self.observer.counts();
        let mut known = self.known.lock();
        match &known.proposed {
            _ if reported == known.committed => known.proposed = None,
            Some((members, by, since)) if (members, *by) == (&reported, leader) => {
                if counts.last_write_request > *since {
                    *known = Known { committed: reported, proposed: None };
                }
            }
            _ => {
                known.proposed = Some((reported, leader, counts.now));
                self.clients.request_write();
            }
        }
        known.committed.clone()
    }
}

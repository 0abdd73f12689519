//! Leader election among clients, with ZooKeeper's recipe. Each candidate creates a znode, that is, a node of
//! ZooKeeper's data tree. ZooKeeper gives the znode of each candidate a number, and deletes the znode when the session
//! of the candidate ends. The candidate whose znode has the lowest number is the leader. Every other candidate watches
//! the znode with the next lower number.
//!
//! ```text
//! /e1/n_0000000007   is the leader, with token 7
//! /e1/n_0000000008   watches 7
//! /e1/n_0000000011   watches 8
//! ```
//! ZooKeeper never reuses the number of a znode. So a server with stale state may still list deleted znodes with lower
//! numbers, but it omits no existing znode with a lower number. Before a client reports that it was elected, it checks
//! that its own znode still exists. This check is a transaction, which a majority of the servers must commit. So every
//! elected client was the leader in ZooKeeper's state at some moment during its campaign. If a client loses the
//! leadership later, it notices the loss when it resigns.

use evidence::history::FailureReason;
use evidence::history::{Completion, Reply, Value};

use super::session::SessionError;
use super::wire::{Rejection, ZkRequest};
use super::{OpResult, ZooKeeperClient, fail, path, read_failure};

/// Returns the path of the znode with this number.
fn node(key: &str, number: Value) -> String {
    format!("/{key}/n_{number:010}")
}

/// Parses the number of a znode from its name or its path.
fn number(name: &str) -> Option<Value> {
    name.rsplit_once("n_")?.1.parse().ok()
}

impl ZooKeeperClient {
    /// Waits until this client is elected or the operation times out. If the client is not a candidate yet, it first
    /// becomes a candidate.
    pub(super) async fn campaign(&mut self, key: &str) -> OpResult<Reply> {
        loop {
            match self.check_leadership(key).await {
                Ok(Some(token)) => return Ok(Reply::Elected { token }),
                Ok(None) => (),
                // ZooKeeper has deleted the znode of this candidate, because the session has expired.
                Err(SessionError::Expired | SessionError::Rejected(_)) => drop(self.candidacies.remove(key)),
                // After any other error, the campaign is a `fail`, because a client counts as elected only after it has
                // received the confirmation.
                Err(error) => return Err(read_failure(error)),
            }
        }
    }

    /// Checks once whether this client leads. If another candidate leads, waits until the znode with the next lower
    /// number is deleted.
    async fn check_leadership(&mut self, key: &str) -> Result<Option<Value>, SessionError> {
        let own_number = match self.candidacies.get(key) {
            Some(&own_number) => own_number,
            None => self.create_candidate(key).await?,
        };
        let unreadable = || SessionError::Lost(FailureReason::invalid_response("the result is missing"));
        let names = self.ask(&ZkRequest::children(&path(key))).await?.names().ok_or_else(unreadable)?;
        let predecessor =
            names.iter().filter_map(|name| number(name)).filter(|&other| other < own_number).max();
        let Some(predecessor) = predecessor else {
            self.session.write_all(&[ZkRequest::check(&node(key, own_number), None)], self.deadline).await?;
            return Ok(Some(own_number));
        };
        match self.ask(&ZkRequest::watch(&node(key, predecessor))).await {
            Ok(_) => self.session.wait_for_notification(self.deadline).await.map(|()| None),
            Err(SessionError::Rejected(Rejection::NoNode)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Creates the candidate's znode and returns its number.
    async fn create_candidate(&mut self, key: &str) -> Result<Value, SessionError> {
        let request = ZkRequest::create_numbered(&format!("/{key}/n_"));
        let mut made = self.ask(&request).await;
        if let Err(SessionError::Rejected(Rejection::NoNode)) = made {
            made = match self.ask(&ZkRequest::create(&path(key), b"")).await {
                Ok(_) | Err(SessionError::Rejected(Rejection::NodeExists)) => self.ask(&request).await,
                failed => failed,
            };
        }
        let made = made.and_then(|answer| {
            let number = answer.path().and_then(|path| number(&path));
            number.ok_or_else(|| SessionError::Lost(FailureReason::invalid_response("the result is missing")))
        });
        match made {
            Ok(number) => drop(self.candidacies.insert(key.to_owned(), number)),
            // ZooKeeper may have created a znode whose number the client does not know. Without a new session, the
            // client would wait for this old znode in its next campaign.
            Err(SessionError::Lost(_)) => self.abandon_session(),
            Err(_) => (),
        }
        made
    }

    /// Gives up the leadership if this client still leads. Otherwise, reports that the client has been deposed.
    pub(super) async fn resign(&mut self, key: &str) -> OpResult<Reply> {
        let Some(&own_number) = self.candidacies.get(key) else {
            return fail("this client is not a candidate in the election");
        };
        match self.ask(&ZkRequest::delete(&node(key, own_number))).await {
            Ok(_) => {
                self.candidacies.remove(key);
                Ok(Reply::Resigned)
            }
            Err(SessionError::Expired | SessionError::Rejected(_)) => {
                self.candidacies.remove(key);
                Ok(Reply::Deposed)
            }
            Err(SessionError::Unsent(reason)) => fail(reason),
            Err(SessionError::Lost(reason)) => {
                self.abandon_session();
                Err(Completion::Info { reason })
            }
        }
    }

    /// Abandons the session. ZooKeeper deletes the znodes of the session when the session expires.
    fn abandon_session(&mut self) {
        self.session.abandon();
        self.candidacies.clear();
    }
}

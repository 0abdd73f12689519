//! Drives the library: passes events and ticks to it, and then stores, sends and applies what it returns.

use std::net::IpAddr;
use std::sync::mpsc::{Receiver, Sender};
use std::time::{Duration, Instant};

use protobuf::Message as _;
use raft::prelude::{ConfChangeV2, Entry, EntryType, Message};
use raft::{RawNode, Ready, SnapshotStatus, StateRole, Storage};
use slog::{Logger, info};

use crate::http::{Request, Response};
use crate::log::Log;
use crate::network::Network;
use crate::requests::Pending;
use crate::store::{Addresses, Outcome, Store};
use crate::{Fatal, Options, members};

/// Events in one batch share an fsync. The limit keeps a busy node from missing its ticks.
const BATCH_EVENTS_MAX: usize = 256;

pub enum Event {
    /// A message, and the address from which it came.
    Peer(IpAddr, Box<Message>),
    Client(Request, Sender<Response>),
    Sent {
        to: u64,
        snapshot: bool,
        succeeded: bool,
    },
}

pub struct Node {
    pub raft: RawNode<Log>,
    pub store: Store,
    pub pending: Pending,
    network: Network,
    /// A new or lagging node must answer peers that its configuration does not contain yet.
    senders: Addresses,
    snapshot_entries: u64,
    logger: Logger,
}

impl Node {
    pub fn open(options: &Options, logger: Logger, events: Sender<Event>) -> Fatal<Self> {
        let first_snapshot = if options.join {
            Store::default().snapshot(0)?
        } else {
            Store::founded_by(options.peers.clone()).snapshot(1)?
        };
        let log = Log::open(&options.data, first_snapshot)?;
        let store = Store::restore(log.latest_snapshot())?;

        Ok(Self {
            raft: RawNode::new(&options.config(store.applied)?, log, &logger)?,
            store,
            pending: Pending::new(options.id)?,
            network: Network::new(options.address, events),
            senders: Addresses::new(),
            snapshot_entries: options.snapshot_entries,
            logger,
        })
    }

    pub fn run(mut self, inbox: &Receiver<Event>, tick: Duration) -> Fatal {
        let mut next_tick = Instant::now() + tick;
        loop {
            // This comes first, so that a restarted node has its latest configuration before any event.
            while self.raft.has_ready() {
                self.handle_ready()?;
            }
            if self.snapshot_is_due() {
                self.take_snapshot()?;
            }

            let first = inbox.recv_timeout(next_tick.saturating_duration_since(Instant::now()));
            for event in first.into_iter().chain(inbox.try_iter().take(BATCH_EVENTS_MAX)) {
                self.handle_event(event)?;
            }

            if Instant::now() >= next_tick {
                next_tick = Instant::now() + tick;
                self.tick();
            }
        }
    }

    fn handle_event(&mut self, event: Event) -> Fatal {
        match event {
            Event::Peer(address, message) => self.receive(address, *message),
            Event::Client(request, reply) => self.serve(request, reply)?,
            Event::Sent { to, snapshot, succeeded } => self.report_sent(to, snapshot, succeeded),
        }
        Ok(())
    }

    fn receive(&mut self, address: IpAddr, message: Message) {
        // The message may be for an earlier member at this address.
        if message.to != self.raft.raft.id {
            return;
        }
        // A forwarded request has no term, and its `from` may not be the node that has sent it.
        if message.term > 0 {
            self.senders.insert(message.from, address);
        }

        // An error means that the library has dropped the message, as the network could have.
        let _ = self.raft.step(message);
    }

    fn report_sent(&mut self, to: u64, snapshot: bool, succeeded: bool) {
        if snapshot {
            let status = if succeeded { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
            self.raft.report_snapshot(to, status);
        }
        if !succeeded {
            self.raft.report_unreachable(to);
        }
    }

    fn tick(&mut self) {
        self.raft.tick();
        self.pending.drop_expired();
        self.pending.retry_reads(&mut self.raft);
    }

    fn handle_ready(&mut self) -> Fatal {
        // A leader may send entries while it stores them. Votes and acknowledgements must wait for the disk.
        let mut ready = self.raft.ready();
        self.send(ready.take_messages());
        self.persist(&ready)?;
        self.send(ready.take_persisted_messages());

        let committed = ready.take_committed_entries();
        for state in ready.take_read_states() {
            self.pending.confirm_read(&state);
        }

        // The leader's own copy now counts, which may commit more entries.
        let mut light = self.raft.advance_append(ready);
        if let Some(commit) = light.commit_index() {
            self.raft.mut_store().append_commit(commit)?;
        }
        self.send(light.take_messages());

        // Entries are applied only now, because `advance_append` panics in a leader that has applied its own
        // removal.
        self.apply(committed)?;
        self.apply(light.take_committed_entries())?;
        self.raft.advance_apply_to(self.store.applied);

        self.step_down_if_removed();
        self.pending.answer_reads(&self.store);
        Ok(())
    }

    fn persist(&mut self, ready: &Ready) -> Fatal {
        let log = self.raft.mut_store();
        if !ready.snapshot().is_empty() {
            log.compact(ready.snapshot().clone(), 0)?;
            self.store = Store::restore(ready.snapshot())?;
        }

        log.append(ready.entries(), ready.hs())?;
        if ready.must_sync() {
            log.sync()?;
        }
        Ok(())
    }

    fn send(&mut self, messages: Vec<Message>) {
        for message in messages {
            let known = self.store.data.addresses.get(&message.to);
            if let Some(address) = known.or(self.senders.get(&message.to)) {
                self.network.send(*address, message);
            }
        }
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Fatal {
        for entry in entries {
            let mut outcome = Outcome::Done;
            if entry.entry_type == EntryType::EntryConfChangeV2 {
                self.apply_change(&ConfChangeV2::parse_from_bytes(&entry.data)?)?;
            } else if !entry.data.is_empty() {
                outcome = self.store.execute(serde_json::from_slice(&entry.data)?);
            }

            self.store.applied = entry.index;
            self.pending.answer_proposal(&entry.context, outcome);
        }
        Ok(())
    }

    fn apply_change(&mut self, change: &ConfChangeV2) -> Fatal {
        // The library does not ask for an fsync of the commit index. If a crash lost it, the node would
        // return to an older configuration, whose quorums need not overlap with the current ones.
        self.raft.store().sync()?;

        self.store.configuration = self.raft.apply_conf_change(change)?;
        self.store.data.addresses.extend(members::new_addresses(change)?);
        Ok(())
    }

    /// The library keeps a removed leader in office, and its heartbeats would prevent an election.
    fn step_down_if_removed(&mut self) {
        let raft = &mut self.raft.raft;
        if raft.state == StateRole::Leader && !raft.promotable() {
            let term = raft.term;
            raft.become_follower(term, raft::INVALID_ID);
        }
    }

    fn snapshot_is_due(&self) -> bool {
        let log = self.raft.store();
        let covered = log.latest_snapshot().get_metadata().index;
        log.snapshot_wanted() || self.store.applied >= covered + self.snapshot_entries
    }

    pub fn take_snapshot(&mut self) -> Fatal {
        let log = self.raft.mut_store();
        let snapshot = self.store.snapshot(log.term(self.store.applied)?)?;
        // With some entries left, a follower that lags a little needs no snapshot.
        log.compact(snapshot, self.snapshot_entries / 4)?;

        info!(self.logger, "saved a snapshot"; "index" => self.store.applied);
        Ok(())
    }
}

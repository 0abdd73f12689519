//! Lets the step commands of a script, such as `elect`, control a simulated cluster. A message takes the
//! place of a TCP segment, and counts as one byte.

use std::time::Duration;

use evidence::history::script::ScriptedWrite;
use evidence::history::trace::Term;
use evidence::history::{Completion, NodeId, Op, Reply, Time};
use evidence::timeline::NodeState;
use harness::workload::{ClientSlot, has_written};
use nemesis::cluster::{Arrival, Request, StepControl};
use sandbox::net::Link;

use super::agenda::{MICROSECOND, nanos};
use super::clients::Job;
use super::injector::Simulated;
use super::world::{SimContext, World, index};

/// Only timestamps take time in a step, one nanosecond each. So all its effects occur within this time.
const STEP: Time = 5 * MICROSECOND;

/// The operations that are drawn in search of a write.
const DRAWS_MAX: usize = 100;

/// A write that a script has sent to a node in this term.
pub(super) struct LastWrite {
    node: NodeId,
    term: Term,
    /// It was invoked after this time.
    after: Time,
    key: Option<String>,
}

impl World {
    fn finish_step(&mut self) {
        self.run_until(self.shared.agenda.now + STEP);
    }

    /// What the trace or the log of a node has last shown.
    fn state(&mut self, node: NodeId) -> NodeState {
        self.machines[index(node)].devices.tracer.report(&mut self.shared.timeline);
        self.shared.timeline.state.nodes[&node]
    }

    fn scripted_write(&mut self, slot: ClientSlot, node: NodeId) -> Option<Op> {
        let SimContext { generator, operations, .. } = &mut self.shared;
        let is_write = |op: &Op| has_written(op, &Completion::Ok(Reply::Write));
        let write = generator.write_once().or_else(|| {
            std::iter::repeat_with(|| generator.next(slot, operations)).take(DRAWS_MAX).find(is_write)
        })?;
        let key = write.written_key().map(str::to_owned);
        let term = self.state(node).term;
        self.last_write = Some(LastWrite { node, term, after: self.shared.agenda.now, key });
        Some(write)
    }

    fn scripted_read(&mut self) -> Option<Op> {
        let key = self.last_write.as_ref().and_then(|write| write.key.as_deref());
        let reads = self.shared.generator.final_reads();
        reads.into_iter().rfind(|read| key.is_none_or(|key| read.keys().contains(&key)))
    }
}

impl StepControl for Simulated<'_> {
    /// A simulation records no steps.
    fn begin_command(&self, _: String) {}

    fn hung_status(&self) -> Option<NodeId> {
        None
    }

    fn waiting(&self, link: Link) -> usize {
        let shared = &mut self.world.borrow_mut().shared;
        shared.network.waiting(link, shared.agenda.now).map_or(0, |waiting| waiting.len())
    }

    /// A simulated link loses what it has when it is cut.
    fn has_blocked_data(&self, _: Link) -> bool {
        false
    }

    fn has_data(&self, link: Link) -> bool {
        self.waiting(link) > 0
    }

    fn deliver(&self, link: Link, all: bool) -> Arrival {
        let world = &mut *self.world.borrow_mut();
        let Some(waiting) = world.shared.network.waiting(link, world.shared.agenda.now) else {
            return Arrival::default();
        };
        let Some(receiver) = waiting.front().map(|first| first.to as usize - 1) else {
            return Arrival::default();
        };
        let machine = &mut world.machines[receiver];
        let messages = if all { waiting.len() } else { 1 };
        waiting.drain(..messages).for_each(|envelope| machine.receive(envelope));
        let has_reacted = machine.raft().is_some() && !machine.is_paused();
        machine.run(&mut world.shared);
        world.finish_step();
        Arrival { bytes: messages, has_reacted }
    }

    fn lose(&self, link: Link) -> usize {
        let messages = self.waiting(link);
        self.world.borrow_mut().shared.network.reset(&[link].into());
        messages
    }

    fn advance(&self, node: NodeId, time: Duration) -> bool {
        let world = &mut *self.world.borrow_mut();
        let is_for_all = self.plan.expectations.relies_on_clocks || world.is_skewed(node);
        if is_for_all {
            world.run_until(world.shared.agenda.now + nanos(time));
        } else {
            world.machines[index(node)].advance(nanos(time), &mut world.shared);
            world.finish_step();
        }
        is_for_all
    }

    /// A new leader of raft-kv never waits for the lease of the old one.
    fn has_lease(&self) -> bool {
        false
    }

    fn outlast_leases(&self) {}

    fn request(&self, node: NodeId, request: Request) -> bool {
        let world = &mut *self.world.borrow_mut();
        let op = match request {
            Request::Write | Request::WriteAgain => {
                world.scripted_write(ClientSlot::probe(self.plan.concurrency, node), node)
            }
            Request::Read => world.scripted_read(),
        };
        world.requested_write = op.as_ref().and_then(ScriptedWrite::of);
        world.add_client(self.plan, node, Job::Once(op));
        world.finish_step();
        world.clients.last().is_some_and(|client| !client.has_failed)
    }

    fn requested_write(&self) -> Option<ScriptedWrite> {
        self.world.borrow().requested_write.clone()
    }

    /// A simulated node neither forwards a request nor closes an idle connection, so a second request would
    /// fail like the first.
    fn has_request_failed(&self) -> bool {
        false
    }

    /// Only a calibration asks, and a simulation needs none.
    fn has_request_succeeded(&self) -> bool {
        false
    }

    /// The trace of raft-kv shows its transfers, so no checker needs to know the cause of a campaign.
    fn timeouts(&self) -> Vec<(NodeId, Term)> {
        Vec::new()
    }

    fn state(&self, node: NodeId) -> NodeState {
        self.world.borrow_mut().state(node)
    }

    /// raft-kv logs its term when it starts.
    fn last_term(&self, node: NodeId) -> Term {
        self.state(node).term
    }

    fn sync(&self, node: NodeId) -> bool {
        self.world.borrow().machines[index(node)].disk.lock().sync_all();
        true
    }

    fn owes_write(&self, node: NodeId) -> bool {
        let term = self.state(node).term;
        let world = self.world.borrow();
        let acknowledged = world.shared.timeline.counts().last_write_request;
        let is_owed =
            |write: &LastWrite| (write.node, write.term) == (node, term) && acknowledged <= write.after;
        world.last_write.as_ref().is_some_and(is_owed)
    }

    fn committed(&self, node: NodeId) -> Option<u64> {
        Some(self.world.borrow().machines[index(node)].status()?.commit_index)
    }

    fn installed_snapshots(&self, node: NodeId) -> u64 {
        self.world.borrow().shared.timeline.counts().get("installed_snapshots", Some(node))
    }

    fn is_any_node_starting(&self) -> bool {
        false
    }

    fn has_other_traffic(&self) -> bool {
        false
    }
}

//! Lets the nemesis control the steps of a stepped run.

use std::sync::Arc;
use std::time::Duration;

use evidence::Observable;
use evidence::history::NodeId;
use evidence::timeline::NodeState;
use nemesis::cluster::{Request, StepControl};
use sandbox::net::{Link, Network};
use sandbox::time::Clock;
use sandbox::time::stepper::{ThreadCommand, ThreadReport};
use systems::Action;

use super::clocks::NodeClocks;
use super::specs::NodeSpecs;
use crate::plan::Plan;
use crate::run::observer::Observer;
use crate::run::step_controller::StepController;

#[derive(Clone)]
pub(super) struct StepCommands {
    specs: Arc<NodeSpecs>,
    network: Network,
    clocks: Arc<NodeClocks>,
    observer: Arc<Observer>,
    controller: Arc<StepController>,
    relies_on_clocks: bool,
    /// Whether the traces contain the entries of the Raft log.
    shows_entries: bool,
}

impl StepCommands {
    pub(super) fn new(
        plan: &Plan,
        specs: &Arc<NodeSpecs>,
        network: &Network,
        clocks: &Arc<NodeClocks>,
        observer: &Arc<Observer>,
        controller: &Arc<StepController>,
    ) -> Self {
        Self {
            specs: Arc::clone(specs),
            network: network.clone(),
            clocks: Arc::clone(clocks),
            observer: Arc::clone(observer),
            controller: Arc::clone(controller),
            relies_on_clocks: plan.expectations.relies_on_clocks,
            shows_entries: plan.expectations.shown.contains(Observable::Entry),
        }
    }
}

impl StepControl for StepCommands {
    fn label_next_step(&self, line: String) {
        self.controller.label_next_step(line);
    }

    fn hold(&self, link: Link, is_held: bool) -> usize {
        self.controller.hold(link, is_held);
        self.waiting(link)
    }

    fn stall(&self, link: Link, is_stalled: bool) -> usize {
        self.network.set_stalled(link, is_stalled)
    }

    fn waiting(&self, link: Link) -> usize {
        let waiting = self.network.waiting(link);
        waiting.due.map_or(0, |_| waiting.segments)
    }

    fn deliver(&self, link: Link, all: bool) {
        self.controller.deliver(link, all);
    }

    fn lose(&self, link: Link) {
        self.controller.lose(link);
    }

    fn advance(&self, node: NodeId, time: Duration) -> bool {
        let clock = self.clocks.of(node);
        // Advancing one node alone is clock drift. A system that relies on clocks need not tolerate that. And
        // under a clock fault, it would spoil the receipt, which compares the clock with the effect of the
        // fault alone. So then time passes for all nodes.
        let is_for_all = self.relies_on_clocks || clock.is_skewed(Clock::Monotonic);
        if is_for_all {
            std::thread::sleep(time);
        } else {
            self.controller.advance(node, clock, time);
        }
        is_for_all
    }

    fn request(&self, node: NodeId, request: Request) {
        self.controller.request(node, request);
    }

    fn command_thread(&self, node: NodeId, command: &ThreadCommand) -> ThreadReport {
        self.clocks.of(node).command_thread(command)
    }

    fn state(&self, node: NodeId) -> NodeState {
        // The next regular status request would come too late for a step command.
        if self.specs.system_of(node).file.poll_leader(self.specs.of(node)) == Some(false) {
            return NodeState::default();
        }
        self.observer.refresh(node).0
    }

    fn timeouts(&self, node: NodeId) -> u64 {
        self.observer.counts().get("timeouts", Some(node))
    }

    fn committed(&self, node: NodeId) -> Option<u64> {
        let counts = self.observer.counts();
        match self.specs.system_of(node).action(Action::Status) {
            _ if self.shows_entries => Some(counts.get("commits", Some(node))),
            Some(file) => self
                .observer
                .ask(node, &|| file.status(self.specs.of(node)).ok())
                .and_then(|status| status.commit.or(status.applied)),
            None => Some(counts.last_write_request),
        }
    }
}

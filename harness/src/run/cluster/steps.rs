//! Lets the nemesis control the steps of a stepped run.

use std::time::Duration;

use evidence::Observable;
use evidence::history::NodeId;
use evidence::timeline::NodeState;
use nemesis::cluster::{Request, StepControl};
use sandbox::net::Link;
use sandbox::time::Clock;
use sandbox::time::stepper::{ThreadCommand, ThreadReport};
use systems::Action;

use crate::run::RunningCluster;
use crate::run::step_controller::StepController;

impl RunningCluster {
    fn controller(&self) -> &StepController {
        self.step_controller().expect("only a stepped run has steps")
    }
}

impl StepControl for RunningCluster {
    fn label_next_step(&self, line: String) {
        self.controller().label_next_step(line);
    }

    fn hold(&self, link: Link, is_held: bool) -> usize {
        self.controller().hold(link, is_held);
        self.waiting(link)
    }

    fn stall(&self, link: Link, is_stalled: bool) -> usize {
        self.network().set_stalled(link, is_stalled)
    }

    fn waiting(&self, link: Link) -> usize {
        let waiting = self.network().waiting(link);
        waiting.due.map_or(0, |_| waiting.segments)
    }

    fn deliver(&self, link: Link, all: bool) {
        self.controller().deliver(link, all);
    }

    fn lose(&self, link: Link) {
        self.controller().lose(link);
    }

    fn advance(&self, node: NodeId, time: Duration) -> bool {
        let clock = self.clock(node);
        // Advancing one node alone is clock drift. A system that relies on clocks need not tolerate that. And
        // under a clock fault, it would spoil the receipt, which compares the clock with the effect of the
        // fault alone. So then time passes for all nodes.
        let is_for_all = self.shared.plan.expectations.relies_on_clocks || clock.is_skewed(Clock::Monotonic);
        if is_for_all {
            std::thread::sleep(time);
        } else {
            self.controller().advance(node, clock, time);
        }
        is_for_all
    }

    fn request(&self, node: NodeId, request: Request) {
        self.controller().request(node, request);
    }

    fn command_thread(&self, node: NodeId, command: &ThreadCommand) -> ThreadReport {
        self.clock(node).command_thread(command)
    }

    fn state(&self, node: NodeId) -> NodeState {
        // The next regular status request would come too late for a step command.
        if self.system_of(node).file.poll_leader(self.spec(node)) == Some(false) {
            return NodeState::default();
        }
        self.observer().refresh(node).0
    }

    fn timeouts(&self, node: NodeId) -> u64 {
        self.observer().counts().get("timeouts", Some(node))
    }

    fn committed(&self, node: NodeId) -> Option<u64> {
        let counts = self.observer().counts();
        match self.system_of(node).action(Action::Status) {
            _ if self.shared.plan.expectations.shown.contains(Observable::Entry) => {
                Some(counts.get("commits", Some(node)))
            }
            Some(file) => self
                .observer()
                .ask(node, &|| file.status(self.spec(node)).ok())
                .and_then(|status| status.commit.or(status.applied)),
            None => Some(counts.last_write_request),
        }
    }
}

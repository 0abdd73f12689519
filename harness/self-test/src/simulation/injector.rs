//! Connects the nemesis to the simulated cluster: its time, its observed state, and its tasks.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use evidence::history::{FaultEffect, MILLISECOND, NodeId, Outcome, Receipt, Source, Time};
use evidence::timeline::CounterValues;
use harness::plan::Plan;
use nemesis::Rng;
use nemesis::actor::{Changes, Injector, Task, TaskState, TimeSource, WaitEnd};
use nemesis::cluster::{ReadBack, StepControl};
use nemesis::faults::{Fault, FaultError, FaultModel, InjectionParams};

use super::agenda::{SECOND, nanos};
use super::faults::InjectionState;
use super::world::{World, index};

/// The interval at which a waiting injection or heal continues.
const POLL: Time = 50 * MILLISECOND;
/// The time for which a heal tries to make its nodes voters again.
const RESTORE_WITHIN: Time = 60 * SECOND;

#[derive(Clone, Copy)]
pub(super) struct Simulated<'a> {
    pub(super) world: &'a RefCell<World>,
    pub(super) plan: &'a Plan,
}

/// What the nemesis knows about an injection.
#[derive(Default)]
pub(super) struct Injected {
    /// The index in [`World::faults`]; `None` if there is nothing to heal.
    fault: Option<usize>,
    effect: FaultEffect,
}

pub(super) enum WaitingWork {
    /// The injection with this index in [`World::faults`].
    Inject(usize),
    /// A heal that tries until the deadline to make these nodes voters.
    Restore { nodes: BTreeSet<NodeId>, deadline: Time },
}

impl Changes for Injected {
    fn is_empty(&self) -> bool {
        self.fault.is_none()
    }

    fn effect(&self) -> FaultEffect {
        self.effect.clone()
    }

    fn began(&self) -> Option<Duration> {
        None
    }
}

impl TimeSource for Simulated<'_> {
    fn now(&self) -> Duration {
        Duration::from_nanos(self.world.borrow().shared.agenda.now)
    }

    fn wait_until(&self, due: Duration) -> WaitEnd {
        self.sleep_until(due);
        if self.world.borrow().shared.network.is_flooded { WaitEnd::Stopped } else { WaitEnd::Due }
    }

    fn sleep_until(&self, due: Duration) {
        let mut world = self.world.borrow_mut();
        world.run_until(nanos(due));
        // After a flood, nothing happens any more, but the heals still wait for their times.
        world.shared.agenda.now = world.shared.agenda.now.max(nanos(due));
    }
}

impl Injector for Simulated<'_> {
    type Changes = Injected;
    type Suspended = WaitingWork;

    fn nodes(&mut self) -> Vec<NodeId> {
        self.world.borrow().nodes()
    }

    fn leader(&mut self) -> Option<NodeId> {
        self.world.borrow().leader()
    }

    fn is_down(&mut self, node: NodeId) -> bool {
        self.world.borrow().machines[index(node)].raft().is_none()
    }

    fn counts(&mut self) -> CounterValues {
        let World { shared, machines, .. } = &mut *self.world.borrow_mut();
        for machine in &mut *machines {
            machine.devices.tracer.report(&mut shared.timeline);
        }
        let mut counts = shared.timeline.counts();
        for tracer in machines.iter().map(|machine| &machine.devices.tracer) {
            counts.add("packets", tracer.node, tracer.packets);
            counts.add("syncs", tracer.node, tracer.syncs);
        }
        counts
    }

    fn steps(&mut self) -> Option<&dyn StepControl> {
        Some(self)
    }

    fn write_to_leader(&mut self) {
        self.world.borrow_mut().write_to_leader(self.plan);
    }

    fn start_read_back(&mut self) {
        self.world.borrow_mut().read_back(self.plan);
    }

    fn read_back(&mut self) -> ReadBack {
        if self.world.borrow().is_reading_back() { ReadBack::Running } else { ReadBack::Complete }
    }

    fn inject(
        &mut self,
        fault: &'static Fault,
        injection: InjectionParams<'_>,
        mut rng: Rng,
    ) -> TaskState<Self> {
        let Some(model) = fault.model(&self.nodes(), &injection, &mut rng) else {
            let seen = "the simulation does not support this fault";
            return ended(Outcome::Skipped, seen, Injected::default());
        };
        if matches!(model, FaultModel::Kill | FaultModel::Pause)
            && injection.targets.iter().all(|&node| self.is_down(node))
        {
            return ended(Outcome::Skipped, "already down", Injected::default());
        }
        let fault = self.world.borrow_mut().inject(model, injection.targets);
        self.resume(WaitingWork::Inject(fault), true)
    }

    fn repeat_fault(&mut self, _: &Fault, injected: &mut Injected) -> Result<(), FaultError> {
        injected.fault.into_iter().for_each(|fault| self.world.borrow_mut().repeat_fault(fault));
        Ok(())
    }

    fn heal(&mut self, injected: Injected, others: &[&Injected]) -> TaskState<Self> {
        injected.fault.into_iter().for_each(|fault| self.world.borrow_mut().heal(fault));
        let mut nodes = injected.effect.removed;
        nodes.retain(|node| others.iter().all(|other| !other.effect.removed.contains(node)));
        let deadline = nanos(self.now()) + RESTORE_WITHIN;
        self.resume(WaitingWork::Restore { nodes, deadline }, true)
    }

    fn heal_everything(&mut self, nodes: BTreeSet<NodeId>) -> TaskState<Self> {
        self.nodes().into_iter().for_each(|node| self.world.borrow_mut().revive(node));
        let deadline = nanos(self.now()) + RESTORE_WITHIN;
        self.resume(WaitingWork::Restore { nodes, deadline }, true)
    }

    fn resume(&mut self, work: WaitingWork, may_continue: bool) -> TaskState<Self> {
        let mut world = self.world.borrow_mut();
        let now = world.shared.agenda.now;
        let may_continue = may_continue && !world.shared.network.is_flooded;
        match &work {
            &WaitingWork::Inject(fault) => match world.continue_injection(fault, may_continue) {
                InjectionState::Waiting => {}
                InjectionState::Ended(Outcome::Skipped, seen) => {
                    world.heal(fault);
                    return ended(Outcome::Skipped, seen, Injected::default());
                }
                InjectionState::Ended(outcome, seen) => {
                    let injected = Injected { fault: Some(fault), effect: world.effect(fault) };
                    return ended(outcome, seen, injected);
                }
            },
            WaitingWork::Restore { nodes, deadline } => {
                if nodes.iter().filter(|&&node| !world.make_voter(node)).count() == 0 {
                    return ended(Outcome::Installed, "healed", Injected::default());
                }
                if now >= *deadline || !may_continue {
                    return ended(
                        Outcome::Indeterminate,
                        "a removed node is not a voter again",
                        Injected::default(),
                    );
                }
            }
        }
        let wakes_at = Duration::from_nanos(now + POLL);
        TaskState::Waiting(Task { wakes_at, suspended: work }, Box::default())
    }
}

fn ended<'a>(outcome: Outcome, seen: &str, injected: Injected) -> TaskState<Simulated<'a>> {
    let evidence = vec![Source::Simulation.saw(seen)];
    TaskState::Ended(Box::new((Ok(Receipt { outcome, evidence }), injected)))
}

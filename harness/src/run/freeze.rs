//! Stops a stepped replay for a debugger: the run's part of `replay --until`.
//!
//! A frozen run never continues, and gets no verdict. Up to that moment, it must be the same as an ordinary
//! replay, so nothing here starts a thread or makes a system call before it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use evidence::history::Time;
use sandbox::time::stepper;
use systems::error::Result;

use super::cluster::RunningCluster;
use super::event::{self, FrozenNode, FrozenRun, Stage};
use super::step_controller::Trigger;
use super::{monotonic_ns, stepping, warn};
use crate::results::argument::Record;
use crate::results::exact::Exactness;
use crate::results::run_dir::RunDir;

/// Where a replay stops.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum FreezePoint {
    /// After the step with this number.
    Step(usize),
    /// After all events of this millisecond of the history.
    Millisecond(u64),
}

/// The request to freeze a replay.
#[derive(Clone)]
pub(crate) struct FreezeRequest {
    pub point: FreezePoint,
    /// The stepped run with which the replay is compared, if there is one.
    pub record: Option<Arc<Record>>,
}

impl FreezeRequest {
    /// Arranges the freeze, before the nodes boot. The run has begun at `began`, which is `origin_ns` on the
    /// clock of its traces.
    pub(super) fn arrange(self, cluster: &RunningCluster, run: &RunDir, began: Instant, origin_ns: u64) {
        let trigger = match self.point {
            FreezePoint::Step(number) => Trigger::AfterStep(number),
            FreezePoint::Millisecond(ms) => Trigger::After(began + Duration::from_millis(ms)),
        };
        let controller = cluster.step_controller.as_deref().expect("only a stepped run is frozen");
        let cluster = cluster.clone();
        let run = run.clone();
        let perform = move |step| self.perform(&cluster, &run, step, monotonic_ns() - origin_ns);
        controller.freeze_at(trigger, Box::new(perform));
    }

    /// Freezes the run, says how to reach its nodes, and waits until the stepper kills this process.
    fn perform(&self, cluster: &RunningCluster, run: &RunDir, step: usize, time: Time) {
        stepper::freeze();
        warn(cluster.disks.copy_to_run_dir());
        let mut nodes = Vec::new();
        for node in cluster.specs.ids() {
            let processes = stepper::processes(node.0.into());
            nodes.push(FrozenNode { node, processes, directory: run.node(node) });
        }
        let exactness = warn(self.compare(run, time)).flatten();
        event::enter(Stage::Frozen(Box::new(FrozenRun { time, step, exactness, nodes })));
        loop {
            std::thread::park();
        }
    }

    fn compare(&self, run: &RunDir, time: Time) -> Result<Option<Exactness>> {
        let Some(record) = &self.record else { return Ok(None) };
        Exactness::from_frozen(record, &Record::from_run(run)?, &stepping::circumstances(), time).map(Some)
    }
}

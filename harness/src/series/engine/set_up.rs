//! Finds the mistakes that keep a whole system from running: a missing program, an unknown bug or parameter,
//! or a first boot that fails.
//!
//! Every case of that system would meet the same error, and a test would even look skipped. So the error is
//! reported once, before the first run, and those cases get no runs. The other systems of a suite still do.
//!
//! The *first boot* is that of a calibration run, whose success is stored for its programs and settings. A
//! boot that fails after it is a result of the series, like any other.

use evidence::history::RunStage;
use systems::error::{Error, ErrorOrigin, Result};

use crate::plan::consent::Admitted;
use crate::plan::{Planner, Trial, trials};
use crate::results::evidence::read_plan_and_history;
use crate::run::calibrate::Calibrator;
use crate::run::child::{RunResult, is_interrupted};
use crate::series::suite::{Case, Suite};
use crate::spec::{ClusterSpec, Mode, RunSpec};

/// The numbers of nodes for which the built-in tests are written.
const TEST_SIZES: [u16; 3] = [3, 4, 5];

/// The options of a case that select its programs and configure them, without those that a test chooses.
#[derive(Clone)]
pub(crate) struct SetUp(RunSpec);

/// What the first boot of a set-up has shown.
#[derive(Default)]
pub(crate) struct FirstBoot {
    /// Why the cluster has not served.
    pub mistake: Option<Error>,
    /// Its run, if that has shown a failure of the system, such as a crash.
    pub failures: Vec<Result<RunResult>>,
}

impl SetUp {
    pub(crate) fn new(case: &Case, suite: &Suite) -> Self {
        let given = case.spec.cluster.clone();
        // An entry may have any size. Only one from the command line or from a variation is part of the
        // set-up.
        let is_chosen =
            given.nodes == suite.nodes || given.nodes != suite.entries[case.entry].run.cluster.nodes;
        let cluster = ClusterSpec {
            nodes: given.nodes.filter(|_| is_chosen),
            pre_vote: None,
            check_quorum: None,
            snapshot_entries: None,
            reads: None,
            ..given
        };
        Self(RunSpec { cluster, ..RunSpec::default() })
    }

    /// A text that is the same for equal set-ups.
    pub(crate) fn key(&self) -> String {
        self.0.to_options()
    }

    /// Fails if no run at all can be planned. The user must have permitted the programs.
    pub(crate) fn check(&self) -> Result<()> {
        let with_size = |nodes| {
            let spec = RunSpec::with(|spec| spec.cluster.nodes = nodes);
            Planner::faultless(&Admitted::spec(self.0.over(&spec), true)?).map(drop)
        };
        // A description may require a size that is not its default. The tests that have that size can run.
        with_size(None).or_else(|error| {
            let is_possible = error.origin == ErrorOrigin::Usage
                && TEST_SIZES.into_iter().any(|nodes| with_size(Some(nodes)).is_ok());
            if is_possible { Ok(()) } else { Err(error) }
        })
    }
}

/// Boots the system of a case, unless a stored calibration shows that it can.
pub(crate) fn boot(
    planner: &Planner,
    wants_stepping: bool,
    calibrator: &Calibrator<'_>,
) -> Result<FirstBoot> {
    // Take the calibration run that the case needs anyway.
    let is_stepped = (planner.base.stepped || wants_stepping)
        && trials::plan(planner, Trial::Stepping, Mode::Stepped).is_ok();
    let trial = if is_stepped { Trial::Stepping } else { Trial::RealTime };

    let calibrated = calibrator.calibrate(planner, &[trial])?;
    let mut boot = FirstBoot {
        mistake: calibrated.stepped_boot.filter(|_| planner.base.stepped),
        ..FirstBoot::default()
    };
    for ran in calibrated.failures {
        match ran {
            Err(error) if !is_interrupted() => boot.mistake = Some(error),
            Ok(ran) if !has_booted(&ran) => {
                let system = planner.base.system_label();
                boot.mistake = Some(Error::harness(format!("{system} has failed its first boot")));
                boot.failures.push(Ok(ran));
            }
            ran => boot.failures.push(ran),
        }
    }
    Ok(boot)
}

fn has_booted(ran: &RunResult) -> bool {
    let began_to_drive = read_plan_and_history(&ran.run)
        .is_ok_and(|(_, history, _)| history.stage_start(RunStage::Drive).is_some());
    began_to_drive || ran.is_cut_short
}

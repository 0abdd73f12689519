//! The verdict of a single stepped run in which a node has failed during the boot.
//!
//! Stepping itself may be the cause, and only further runs can tell. The process of a run is in its sandbox,
//! and cannot start any. So it withholds its verdict, and its parent, the stepper, makes the experiment.
//!
//! If stepping is to blame, the stepper repeats the run with a plan that says so. The verdict then follows
//! from the record, as it does for `harness check` and for a replay.

use std::fs::File;
use std::io::{self, Seek};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use checkers::Verdict;
use evidence::history::{History, RunStage};
use serde::{Deserialize, Serialize};
use systems::error::{Error, Result};

use super::{print, print_error};
use crate::exit::Exit;
use crate::plan::{Planner, Trial, plan_file};
use crate::report::print_progress;
use crate::results::run_dir::RunDir;
use crate::run::calibrate::Calibrator;

/// The exit status by which the run tells the stepper that it has withheld its verdict.
const WITHHELD: u8 = 3;

pub(super) struct SteppedBoot<'a> {
    planner: &'a Planner,
    results: &'a Path,
    /// The options of the command that a repetition needs too, such as `--json`.
    flags: Vec<&'static str>,
    /// Both processes have this file, which carries what is [`Withheld`].
    channel: File,
}

#[derive(Serialize, Deserialize)]
struct Withheld {
    run: PathBuf,
    text: String,
}

impl<'a> SteppedBoot<'a> {
    /// Call this before the run begins.
    pub(super) fn new(planner: &'a Planner, results: &'a Path, flags: Vec<&'static str>) -> Result<Self> {
        let channel =
            tempfile::tempfile().map_err(|error| Error::io("create", &std::env::temp_dir(), &error))?;
        Ok(Self { planner, results, flags, channel })
    }

    /// In the run: keeps the text of a violation during the boot, and returns the status with which to exit.
    pub(super) fn withhold(
        &self,
        verdict: Verdict,
        history: &History,
        run: &RunDir,
        text: &str,
    ) -> Option<ExitCode> {
        if verdict != Verdict::Invalid || history.stage_start(RunStage::Drive).is_some() {
            return None;
        }
        let withheld = Withheld { run: run.path().to_owned(), text: text.to_owned() };
        serde_json::to_writer(&self.channel, &withheld).ok().map(|()| WITHHELD.into())
    }

    /// In the stepper: takes the exit status of the run, and returns that of the command.
    pub(super) fn settle(&self, status: i32) -> i32 {
        if status != i32::from(WITHHELD) {
            return status;
        }
        self.decide().unwrap_or_else(|error| {
            print_error(&error);
            Exit::from(Verdict::Invalid) as i32
        })
    }

    fn decide(&self) -> Result<i32> {
        let mut channel = &self.channel;
        let read = channel.rewind().and_then(|()| serde_json::from_reader(channel).map_err(io::Error::from));
        let Withheld { run, text } =
            read.map_err(|error| Error::harness(format!("failed to read the verdict of the run: {error}")))?;

        let calibrated = Calibrator::new(self.results, &|| false).calibrate(self.planner, &[Trial::Stepping]);
        match calibrated.ok().and_then(|calibrated| calibrated.stepped_boot) {
            Some(obstacle) => self.repeat(RunDir::open(&run)?, obstacle.message),
            None => print(&text).map(|()| Exit::from(Verdict::Invalid) as i32),
        }
    }

    fn repeat(&self, first: RunDir, obstacle: String) -> Result<i32> {
        print_progress("the cluster boots only in real time; repeating the run to record that");
        let plan = crate::plan::recorded::with_boot_obstacle(first.read_plan()?, obstacle);
        plan_file::write(&plan, &first.plan())?;

        let mut command = Command::new("/proc/self/exe");
        // The report names the program as the user has called it.
        command.arg0(std::env::args_os().next().unwrap_or_default());
        command.args(["test", "--allow-programs", "--plan"]).arg(first.plan());
        command.arg("--results").arg(self.results).args(&self.flags);
        let status =
            command.status().map_err(|error| Error::harness(format!("failed to repeat the run: {error}")))?;
        first.remove()?;
        status.code().ok_or_else(|| Error::harness(format!("the repeated run has ended with {status}")))
    }
}

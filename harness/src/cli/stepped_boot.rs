//! The verdict of a single stepped run in which a node has failed during the boot.
//!
//! Stepping itself may be the cause, and only further runs can tell. The process of a run is in its sandbox,
//! and cannot start any. So it withholds its verdict, and its parent, the stepper, makes the experiment.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::path::Path;
use std::process::ExitCode;

use checkers::Verdict;
use evidence::history::{History, RunStage};
use systems::error::{Error, Result};

use super::{print, print_error};
use crate::exit::Exit;
use crate::plan::{Planner, Trial};
use crate::report::labelled;
use crate::run::calibrate::Calibrator;

/// The exit status by which the run tells the stepper that it has withheld its verdict.
const WITHHELD: u8 = 3;

pub(super) struct SteppedBoot<'a> {
    planner: &'a Planner,
    results: &'a Path,
    /// Both processes have this file, which carries the withheld text.
    verdict: File,
}

impl<'a> SteppedBoot<'a> {
    /// Call this before the run begins.
    pub(super) fn new(planner: &'a Planner, results: &'a Path) -> Result<Self> {
        let verdict =
            tempfile::tempfile().map_err(|error| Error::io("create", &std::env::temp_dir(), &error))?;
        Ok(Self { planner, results, verdict })
    }

    /// In the run: keeps the text of a violation during the boot, and returns the status with which to exit.
    pub(super) fn withhold(&self, verdict: Verdict, history: &History, text: &str) -> Option<ExitCode> {
        let is_in_doubt = verdict == Verdict::Invalid && history.stage_start(RunStage::Drive).is_none();
        (is_in_doubt && (&self.verdict).write_all(text.as_bytes()).is_ok()).then(|| WITHHELD.into())
    }

    /// In the stepper: takes the exit status of the run, and returns that of the command.
    pub(super) fn settle(&self, status: i32) -> i32 {
        if status != i32::from(WITHHELD) {
            return status;
        }

        let calibrated = Calibrator::new(self.results, &|| false).calibrate(self.planner, &[Trial::Stepping]);
        let (verdict, printed) = match calibrated.ok().and_then(|calibrated| calibrated.stepped_boot) {
            Some(Error { message, help, .. }) => {
                let lines: Vec<_> = [message].into_iter().chain(help).collect();
                (Verdict::Unknown, print(&labelled("UNKNOWN", 9, &lines)))
            }
            None => (Verdict::Invalid, self.withheld().and_then(|text| print(&text))),
        };
        printed.unwrap_or_else(|error| print_error(&error));
        Exit::from(verdict) as i32
    }

    fn withheld(&self) -> Result<String> {
        let mut file = &self.verdict;
        file.rewind()
            .and_then(|()| io::read_to_string(file))
            .map_err(|error| Error::harness(format!("failed to read the verdict of the run: {error}")))
    }
}

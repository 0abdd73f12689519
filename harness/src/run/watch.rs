//! Ends a run as soon as it shows one particular violation.
//!
//! The shrinker only asks whether a violation occurs. After it has, the rest of the run can take far longer
//! than its beginning, because a damaged cluster lets each wait last until its time limit.
//!
//! The watch gives the files of the unfinished run to the checker of that violation. This decides no verdict:
//! the run is judged afterwards like any other. If a half-written trace only seemed to show the violation,
//! the cost is one inconclusive run.

use std::sync::Arc;
use std::time::Duration;

use checkers::{Budget, CHECKERS};
use systems::error::Result;

use super::history_writer::Recorder;
use crate::os::periodic::Periodic;
use crate::results::evidence::read_evidence;
use crate::results::run_dir::RunDir;
use crate::results::symptom::{Symptom, symptoms};

/// The minimum time between two checks.
const PERIOD: Duration = Duration::from_millis(500);

/// Watches a run until the returned value is dropped.
pub(super) fn start(run: RunDir, sought: Symptom, recorder: Arc<Recorder>) -> Result<Periodic> {
    let mut checkers = CHECKERS.to_vec();
    checkers.retain(|checker| checker.name == sought.checker);
    let mut due = 0;
    let check = move |is_last: bool| {
        let now = recorder.now();
        if is_last || now < due || recorder.is_abandoned() {
            return;
        }
        // Each check reads the whole run. With intervals that grow by a quarter, all of them together cost
        // five final checks.
        due = now + now / 4;
        let Ok((evidence, _)) = read_evidence(&run) else { return };
        let findings = checkers::check(&checkers, &evidence, Budget::default());
        if symptoms(&findings).iter().any(|(symptom, _)| *symptom == sought) {
            recorder.abandon();
        }
    };
    Periodic::start("watch", PERIOD, Box::new(check))
}

//! Ends a run soon after it has shown a violation that its caller waits for.
//!
//! The rest of such a run can take far longer than its beginning: a damaged cluster lets each wait last until
//! its time limit, and nodes whose logs have diverged may exchange messages without a pause.
//!
//! The watch gives the files of the unfinished run to the checkers. These files are not read at one moment,
//! so one may show an effect whose cause another does not have yet. A violation therefore ends the run only
//! if the next check finds it again. The watch decides no verdict: the run is judged afterwards like any
//! other.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use checkers::{BOUNDS, Budget, CHECKERS, COVERAGE, Checker, Finding, Verdict};
use evidence::history::Time;
use serde::{Deserialize, Serialize};
use systems::error::Result;

use super::history_writer::Recorder;
use crate::failures::SymptomKey;
use crate::os::periodic::Periodic;
use crate::results::argument::Record;
use crate::results::evidence::read_evidence;
use crate::results::run_dir::RunDir;
use crate::results::symptom::{Symptom, consequence_groups};

/// The minimum time between two checks.
const PERIOD: Duration = Duration::from_millis(500);

/// The violations that end a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Until {
    /// The one that the shrinker asks about.
    Symptom(Symptom),
    /// Any that a series does not tolerate.
    Unexpected {
        /// The kinds that the suite expects or allows, as in [`Symptom::is_of_kind`].
        allowed: Vec<String>,
        /// The kinds that a committed rule may accept, as in [`SymptomKey`].
        accepted: Vec<String>,
    },
    /// A violation that shows the planted bug of a control.
    Planted {
        /// The kinds that the control's test looks for, as in [`Symptom::is_of_kind`].
        kinds: Vec<String>,
    },
}

impl Until {
    /// The watch of a recorded run. It takes part in that run, so an exact replay needs it too.
    pub(crate) fn from_record(record: &Record) -> Option<Self> {
        serde_json::from_str(record.stepping()?.watched.as_ref()?).ok()
    }

    pub(crate) fn is_met_by(&self, symptom: &Symptom) -> bool {
        let (allowed, accepted) = match self {
            Self::Symptom(sought) => return symptom == sought,
            Self::Planted { kinds } => {
                return symptom.verdict() == Verdict::Invalid && symptom.is_of_kind(kinds);
            }
            Self::Unexpected { allowed, accepted } => (allowed, accepted),
        };
        // The rest of the run may turn the symptom into a tolerated one, as a stale read into a lost write.
        let key = SymptomKey::from_symptom(symptom);
        let may_become =
            |kind: &str| key.is_same_damage(&SymptomKey { kind: kind.to_owned(), ..key.clone() });
        let mut kinds = allowed
            .iter()
            .filter_map(|kind| kind.split(": ").nth(1))
            .chain(accepted.iter().map(String::as_str));
        symptom.verdict() == Verdict::Invalid && !symptom.is_of_kind(allowed) && !kinds.any(may_become)
    }

    /// Returns the symptom and the onset of each such violation.
    fn matches(&self, findings: &[Finding]) -> Vec<(Symptom, Option<Time>)> {
        let all = consequence_groups(findings).into_iter().flatten();
        let met = all.filter(|observed| self.is_met_by(&observed.symptom));
        met.map(|observed| (observed.symptom, observed.period.map(|(onset, _)| onset))).collect()
    }

    fn needs(&self, checker: &Checker) -> bool {
        match self {
            Self::Symptom(sought) => checker.name == sought.checker,
            // These two judge a run as a whole.
            Self::Unexpected { .. } | Self::Planted { .. } => {
                ![BOUNDS.name, COVERAGE.name].contains(&checker.name)
            }
        }
    }
}

/// Watches a run until the returned value is dropped.
pub(super) fn start(
    run: RunDir,
    until: Until,
    recorder: Arc<Recorder>,
    has_waiting_task: Arc<AtomicBool>,
) -> Result<Periodic> {
    let mut checkers = CHECKERS.to_vec();
    checkers.retain(|checker| until.needs(checker));

    let mut due = 0;
    let mut suspects = Vec::new();
    let check = move |is_last: bool| {
        let now = recorder.now();
        if is_last || now < due || recorder.is_abandoned() {
            return;
        }
        // An injection or a heal that has no record yet may explain what looks like a violation. Both can
        // change the voters, for example.
        if has_waiting_task.load(Ordering::SeqCst) {
            return;
        }

        let Ok((evidence, _)) = read_evidence(&run) else { return };
        let findings = checkers::check(&checkers, &evidence, Budget::default());

        // The run ends only at a violation that two consecutive checks have found.
        let earlier = std::mem::replace(&mut suspects, until.matches(&findings));
        if let Some((symptom, _)) = suspects.iter().find(|suspect| earlier.contains(suspect)) {
            tracing::info!(%symptom, "the run ends at a violation");
            let is_stuck = findings
                .iter()
                .flat_map(Finding::proven_violations)
                .any(|violation| violation.kind.is_lack_of_progress());
            recorder.abandon(is_stuck);
        } else if suspects.is_empty() || !earlier.is_empty() {
            // Each check reads the whole run. With intervals that grow by a quarter, all of them together
            // cost five final checks.
            due = now + now / 4;
        }
    };
    Periodic::start("watch", PERIOD, Box::new(check))
}

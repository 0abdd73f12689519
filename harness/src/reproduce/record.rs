//! The TOML file that records a failure across nights. The state directory has one per failure, and so has each example.
//!
//! A person accepts or closes a failure by committing a copy of this file with a [`Decision`], which only
//! `harness report --save` adds. The decision holds only for the current *episode* of the failure. An episode ends when the
//! failure is fixed, returns or becomes much more frequent, so an old acceptance cannot hide a regression.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::SystemTime;

use checkers::{Budget, LINEARIZABLE, Verdict};
use history_import::CheckOptions;
use serde::{Deserialize, Serialize};
use systems::names::is_plain_name;

use super::failure::{Failure, FaultNames, StoredPlan};
use super::rate::Rate;
use crate::error::{Error, Result};
use crate::os::record::read_text;
use crate::results::findings::{EXAMPLE_OF, read_findings};
use crate::results::record::{Record, locate};
use crate::results::run_dir::{RunDir, date};
use crate::results::signature::{Problem, Signature};

/// The name of the file in an example, and beside a shrunk scenario.
pub(crate) const FILE: &str = "failure.toml";
const FORMAT: u32 = 1;

/// A failure, with what the nights since its first one have shown.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FailureRecord {
    format: u32,
    pub decision: Option<Decision>,
    pub nights: Nights,
    pub failure: Failure,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub similar: Vec<SimilarRun>,
}

/// A run that was counted as this failure because its symptoms were similar, although it had other faults or another first
/// symptom.
///
/// It may show a second bug, which the fix or the acceptance of the first must not hide. So its plan is kept, and is repeated
/// as soon as the failure passes its replays or is resolved. It is dropped when it fails, which is an occurrence like any
/// other, or after `REPLAYS` passes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SimilarRun {
    /// The name, the case, the symptoms and the faults of its occurrence. `symptoms` begins with the first symptom.
    pub name: String,
    pub case: String,
    pub symptoms: Vec<Problem>,
    pub faults: FaultNames,
    pub plan: StoredPlan,
    /// How often its plan has run since, and how many of these runs have injected its faults without a failure.
    pub runs: u32,
    pub passes: u32,
}

impl SimilarRun {
    /// Whether it still needs its first two passes, for the recorded randomness and for new. Until then, no night passes.
    pub(crate) fn is_pending(&self) -> bool {
        self.passes < 2
    }
}

/// What nights have counted. Dates are like `2026-12-22`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Nights {
    /// When the failure has first and last occurred, and the last night that has written this record.
    pub first: String,
    pub last: String,
    pub updated: String,
    /// When replays have proven its fix, unless it has returned since.
    pub fixed: Option<String>,
    /// The cases of the suite in which it has occurred. Replays use the programs of the first.
    pub cases: Vec<String>,
    /// How often the ordinary runs of these cases have shown it.
    pub search: Rate,
    /// The number of all replays so far. It offsets their seeds, so that no night repeats the randomness of an earlier one.
    pub replays: u32,
    /// The replays that changed builds have passed since it has last occurred.
    pub passes: u32,
    /// Incremented when it is fixed, returns, or becomes much more frequent. A decision holds only in the episode of its file.
    pub episode: u32,
}

/// The decision of a person about a failure, with its scope. They may edit it in the file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Decision {
    pub status: Status,
    pub reason: String,
    /// An acceptance covers an occurrence that begins with one of these symptoms, has no crash that is not listed, and needs
    /// these `faults`. The name of a checker stands for all its symptoms.
    pub symptoms: BTreeSet<String>,
    pub faults: FaultNames,
    /// It holds in these cases of a suite; without any, in all.
    pub cases: Vec<String>,
    /// The accepted rates, in replays and in ordinary runs.
    pub replays: Rate,
    pub search: Rate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Status {
    /// The failure may occur.
    Accepted,
    /// It is taken to be gone, and fails the series if it occurs again.
    Closed,
}

impl FailureRecord {
    /// The record of a failure that has first occurred on this date.
    pub(crate) fn new(failure: Failure, date: &str) -> Self {
        let nights = Nights { first: date.to_owned(), last: date.to_owned(), ..Nights::default() };
        Self { format: FORMAT, decision: None, nights, failure, similar: Vec::new() }
    }

    /// Opens a path from the command line. Returns its run or history, unless it is only the file of a failure, and its failures:
    /// the one of that file or of an example, or else all of the run, violations first.
    pub(crate) fn named(path: &Path) -> Result<(Option<Record>, Vec<Self>)> {
        let path = locate(path);
        let open = || Record::open(path, &CheckOptions::default());
        if is_toml(path) || path.join(FILE).exists() {
            let failure = Self::read(&if path.is_dir() { path.join(FILE) } else { path.to_owned() })?;
            return Ok((RunDir::open(path).is_ok().then(open).transpose()?, vec![failure]));
        }
        let record = open()?;
        // A run has the findings of the checkers that judged it, which saw all its files.
        let findings = match &record.run {
            Some(run) => read_findings(run.path())?.findings,
            None => record.judge(Budget::default()).findings,
        };
        // The example of an expected violation has no such file, and its run may have further failures.
        let meant = read_text(path, &path.join(EXAMPLE_OF)).ok();
        let meant = meant.and_then(|text| serde_json::from_str::<Signature>(&text).ok());
        let counts = |problem: &Problem| meant.as_ref().is_none_or(|meant| meant.problem == *problem);
        let mut failures = Failure::in_record(&record, &findings, &counts)?;
        // Among violations, a failed `assert` of a scenario comes last, because it cannot be shrunk.
        failures.sort_by_key(|failure| {
            (failure.first_symptom().verdict() != Verdict::Invalid, failure.first_symptom().is_assertion())
        });
        let today = date(SystemTime::now());
        Ok((Some(record), failures.into_iter().map(|failure| Self::new(failure, &today)).collect()))
    }

    /// The first of [`named`](Self::named).
    pub(crate) fn first_of(path: &Path) -> Result<Self> {
        Self::named(path)?.1.into_iter().next().ok_or_else(|| no_failure(path))
    }

    /// Reads all files in a directory, which need not exist.
    pub(crate) fn all(directory: &Path) -> Result<Vec<Self>> {
        let mut paths = crate::os::record::list(directory)?;
        paths.retain(|path| is_toml(path));
        paths.iter().map(|path| Self::read(path)).collect()
    }

    fn read(path: &Path) -> Result<Self> {
        let refuse = |reason: &str| {
            Error::usage(format!("{}: not the file of a failure: {reason}", path.display()))
                .help("restore or remove the file")
        };
        let record: Self = toml::from_str(&read_text(&path.with_file_name(""), path)?)
            .map_err(|error| refuse(error.message()))?;
        if record.format != FORMAT {
            return Err(refuse("its format is unknown"));
        }
        if is_plain_name(&record.failure.name) { Ok(record) } else { Err(refuse("its name is invalid")) }
    }

    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        let text = toml::to_string(self).map_err(Error::harness)?;
        crate::os::write(
            path,
            &format!(
                "# A failure that harness has found. `harness replay FILE` tests whether it is fixed.\n{text}"
            ),
        )
    }

    /// Adds the decision of a person, and drops what a committed file does not need.
    pub(crate) fn decide(&mut self, status: Status, reason: &str) {
        let Self { failure, nights, .. } = self;
        // List the symptoms with which an accepted occurrence may begin. After corrupted state, any of them can come first. A
        // crash always precedes the outage that it causes, so an outage alone is not accepted with it.
        let is_listed =
            |symptom: &&Problem| failure.first_symptom().identity.is_empty() || !symptom.identity.is_empty();
        let keys = failure.symptoms().filter(is_listed).flat_map(Problem::forms).map(|form| form.key());
        let mut symptoms = BTreeSet::from_iter(keys);
        // Replicas that have diverged can give any wrong answer, so accept all symptoms of the linearizability checker.
        if failure.first_symptom().identity.is_empty() && failure.symptoms().any(Problem::is_divergence) {
            symptoms.retain(|key| !key.starts_with(LINEARIZABLE.name));
            symptoms.insert(LINEARIZABLE.name.to_owned());
        }
        self.decision = Some(Decision {
            status,
            reason: reason.to_owned(),
            symptoms,
            faults: failure.faults.clone(),
            cases: nights.cases.clone(),
            replays: failure.rate,
            search: nights.search,
        });
        if failure.shrunk.is_some() {
            failure.recorded = None;
        }
        // The state directory keeps the similar runs until they have been repeated.
        self.similar.clear();
    }
}

/// The error for a record in which a command needs a failure.
pub(crate) fn no_failure(path: &Path) -> Error {
    Error::usage(format!("{} has no failure", path.display())).help("`harness check` shows its verdict")
}

/// Whether a path names the file of a failure, and not a run.
pub(crate) fn is_toml(path: &Path) -> bool {
    path.extension() == Some("toml".as_ref())
}

//! The records of a night: one line per finished run while the night lasts, and one small file when it has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

use checkers::{Evidence, NotChecked, Summary, Verdict};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use systems::error::{Error, Result};
use systems::file;

use crate::left_out::LeftOut;
use crate::plan::Plan;

/// The version of the format of the files in the history.
const FORMAT: u32 = 1;
/// Maximum number of seeds that a file lists for each signature.
const SEEDS_MAX: usize = 3;

/// What failures of the same bug have in common. Seeds, times, nodes, keys and values are not part of a signature.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Signature {
    /// The system, without its version.
    pub system: String,
    /// The checker that found the first violation of the causal chain.
    pub checker: String,
    /// The kind of the violation.
    pub title: String,
    /// The operations that prove the violation, in order, or the first line of the panic of a node.
    pub shape: String,
}

impl fmt::Display for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} · {} · {}", self.system, self.checker, self.title)?;
        if !self.shape.is_empty() {
            write!(f, " ({})", self.shape)?;
        }
        Ok(())
    }
}

/// A run that was not valid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub signature: Signature,
    pub verdict: Verdict,
    pub seed: u64,
    /// What happened, in one sentence.
    pub summary: String,
    /// The run directory.
    pub run: PathBuf,
}

/// What some runs have tested.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Tested {
    /// The number of installed injections of each fault. A fault that was planned but never installed has the number 0.
    pub faults: BTreeMap<String, u64>,
    pub leader_changes: u64,
    /// The number of runs in which each promise was not checked. A key is the checker with its promise.
    pub not_checked: BTreeMap<String, u64>,
    /// What all of the runs have left out. `None` if there is no run.
    pub left_out: Option<LeftOut>,
}

impl Tested {
    /// What one run has tested.
    pub(crate) fn of(plan: &Plan, evidence: &Evidence, not_checked: &[&NotChecked]) -> Self {
        let summary = Summary::of(evidence);
        let planned = plan.schedule.steps.iter().map(|step| (step.fault.clone(), 0));
        let installed = summary.faults.into_iter().map(|fault| (fault.name, fault.installed));
        let not_checked = not_checked.iter();
        Self {
            faults: planned.chain(installed).collect(),
            leader_changes: summary.leader_changes,
            not_checked: not_checked.map(|item| (format!("{}: {}", item.checker, item.promise), 1)).collect(),
            left_out: Some(plan.left_out.clone()),
        }
    }

    /// Adds what other runs have tested.
    pub(crate) fn add(&mut self, other: Self) {
        for (own, other) in [(&mut self.faults, other.faults), (&mut self.not_checked, other.not_checked)] {
            other.into_iter().for_each(|(name, times)| *own.entry(name).or_default() += times);
        }
        self.leader_changes += other.leader_changes;
        self.left_out = self.left_out.take().into_iter().chain(other.left_out).reduce(LeftOut::common);
    }
}

/// The outcome of one unit of work: a run, or a batch of simulated runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub entry: String,
    /// The number of the unit within its entry. `None` if the unit repeats a failure of an earlier night.
    pub number: Option<u64>,
    pub seed: u64,
    /// Number of runs.
    pub runs: u64,
    /// The directory of a run on real processes. It exists after the night only with `--keep-runs`.
    pub run: Option<PathBuf>,
    /// Duration in seconds.
    pub seconds: f64,
    /// Time since the start of the night, in seconds, without interruptions.
    pub ended_s: f64,
    pub failures: Vec<Failure>,
    pub tested: Tested,
    /// The error of the first attempt, if the unit needed a second one.
    pub first_error: Option<String>,
    /// Why the harness could not complete the unit.
    pub trouble: Option<String>,
}

/// The counts of an entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Counts {
    pub runs: u64,
    pub invalid: u64,
    pub unknown: u64,
    pub seconds: f64,
    /// The planted bug that the entry must find.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bug: Option<String>,
    pub tested: Tested,
    /// The errors after which a unit was attempted again.
    pub first_errors: BTreeSet<String>,
}

impl Counts {
    /// Why the entry has tested nothing, if none of its runs is valid or invalid.
    pub(crate) fn untested(&self) -> Option<&'static str> {
        match self.runs {
            0 => Some("it had no run with a verdict"),
            runs if runs == self.unknown => Some("all its runs are unknown"),
            _ => None,
        }
    }
}

/// The failures of a night with the same signature.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Group {
    pub signature: Signature,
    pub verdict: Verdict,
    /// Number of failures in each entry.
    pub entries: BTreeMap<String, u64>,
    /// Some of the failed seeds, each with its entry.
    pub seeds: BTreeSet<(String, u64)>,
    /// What happened in the first of them.
    pub summary: String,
    /// How often the example failed again, and in how many runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replayed: Option<(u64, u64)>,
    /// The directory of the example, relative to the directory of the night.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub example: Option<PathBuf>,
    /// The size of the smallest plan that still fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub smallest: Option<String>,
}

impl Group {
    /// A group of one failure, which counts `times` times for its entry.
    pub(crate) fn of(failure: &Failure, entry: &str, times: u64) -> Self {
        Self {
            signature: failure.signature.clone(),
            verdict: failure.verdict,
            entries: BTreeMap::from([(entry.to_owned(), times)]),
            seeds: BTreeSet::from([(entry.to_owned(), failure.seed)]),
            summary: failure.summary.clone(),
            replayed: None,
            example: None,
            smallest: None,
        }
    }
}

/// A night on one machine. The history consists of these files, one per night and shard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Night {
    pub format: u32,
    /// The date, for example `2026-12-22`.
    pub night: String,
    /// For example `2of8`.
    pub shard: String,
    pub harness: String,
    /// A SHA-256 over the file that lists the entries, and the systems under test.
    pub matrix: String,
    pub entries: BTreeMap<String, Counts>,
    pub failures: Vec<Group>,
    /// What the harness could not do.
    pub trouble: Vec<String>,
}

impl Night {
    /// An empty night.
    pub(crate) fn new(night: &str, shard: &str, matrix: &str) -> Self {
        Self {
            format: FORMAT,
            night: night.to_owned(),
            shard: shard.to_owned(),
            harness: env!("CARGO_PKG_VERSION").to_owned(),
            matrix: matrix.to_owned(),
            entries: BTreeMap::new(),
            failures: Vec::new(),
            trouble: Vec::new(),
        }
    }

    /// Adds the outcome of a unit. The failures of an entry with a planted bug are expected, so they are only counted.
    ///
    /// A repeated failure of an earlier night shows that the failure still exists. It is not a random sample, so it does not
    /// change the counts, from which failure rates are computed.
    pub(crate) fn add(&mut self, outcome: &Outcome) {
        let counts = self.entries.entry(outcome.entry.clone()).or_default();
        counts.seconds += outcome.seconds;
        counts.tested.add(outcome.tested.clone());
        counts
            .first_errors
            .extend(outcome.first_error.iter().map(|error| format!("seed {}: {error}", outcome.seed)));
        let is_sample = outcome.number.is_some();
        counts.runs += if is_sample { outcome.runs } else { 0 };
        for failure in outcome.failures.iter().filter(|_| is_sample) {
            match failure.verdict {
                Verdict::Invalid => counts.invalid += 1,
                Verdict::Unknown | Verdict::Valid => counts.unknown += 1,
            }
        }
        self.trouble.extend(outcome.trouble.iter().map(|trouble| format!("{}: {trouble}", outcome.entry)));
        if counts.bug.is_some() {
            return;
        }
        for failure in &outcome.failures {
            add_group(&mut self.failures, Group::of(failure, &outcome.entry, is_sample.into()));
        }
    }

    /// Adds another shard of the same night. The order in which shards are added does not matter.
    pub(crate) fn merge(&mut self, other: Self) {
        for (name, counts) in other.entries {
            let own = self.entries.entry(name).or_default();
            own.runs += counts.runs;
            own.invalid += counts.invalid;
            own.unknown += counts.unknown;
            own.seconds += counts.seconds;
            own.bug = own.bug.take().or(counts.bug);
            own.tested.add(counts.tested);
            own.first_errors.extend(counts.first_errors);
        }
        other.failures.into_iter().for_each(|group| add_group(&mut self.failures, group));
        self.trouble.extend(other.trouble);
        self.trouble.sort();
    }

    /// The planted bugs that no run has found. A bug that was not even tried counts too, except in a shard: the other shards may
    /// have tried it.
    pub(crate) fn missed_bugs(&self) -> Vec<&str> {
        let is_shard = !matches!(self.shard.as_str(), "1of1" | "all");
        let missed = |counts: &&Counts| counts.invalid == 0 && (counts.runs > 0 || !is_shard);
        self.entries.values().filter(missed).filter_map(|counts| counts.bug.as_deref()).collect()
    }

    /// Writes the file of this night to the history.
    pub(crate) fn write(&self, history: &Path) -> Result<()> {
        fs::create_dir_all(history).map_err(|error| Error::io("create", history, &error))?;
        let path = history.join(format!("{}-{}.json", self.night, self.shard));
        let text = serde_json::to_string_pretty(self).expect("a night has string keys only") + "\n";
        file::replace(&path, text.as_bytes()).map_err(|error| Error::io("write", &path, &error))
    }
}

/// Adds failures to the group with their signature.
pub(crate) fn add_group(groups: &mut Vec<Group>, group: Group) {
    let position = groups.binary_search_by(|known| known.signature.cmp(&group.signature));
    match position {
        Err(position) => groups.insert(position, group),
        Ok(position) => {
            let known = &mut groups[position];
            for (entry, failures) in group.entries {
                *known.entries.entry(entry).or_default() += failures;
            }
            known.verdict = known.verdict.max(group.verdict);
            // The texts of the lowest seed stay, so that the order of the additions does not matter.
            if group.seeds.first() < known.seeds.first() {
                known.summary = group.summary;
            }
            known.seeds.extend(group.seeds);
            while known.seeds.len() > SEEDS_MAX {
                known.seeds.pop_last();
            }
            known.replayed = known.replayed.max(group.replayed);
            known.example = known.example.take().into_iter().chain(group.example).min();
            known.smallest = known.smallest.take().into_iter().chain(group.smallest).min();
        }
    }
}

/// Reads the history: one night per date, with its shards merged, oldest first. Reads only files with the extension `json`.
///
/// # Errors
///
/// Fails if a file cannot be read or is damaged.
pub(crate) fn read_history(history: &Path) -> Result<Vec<Night>> {
    let mut nights = BTreeMap::<String, Night>::new();
    if !history.exists() {
        return Ok(Vec::new());
    }
    let files = fs::read_dir(history).map_err(|error| Error::io("read", history, &error))?;
    let mut paths = files.filter_map(|file| Some(file.ok()?.path())).collect::<Vec<_>>();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
    paths.sort();
    for path in paths {
        let night: Night = serde_json::from_str(&file::read(&path)?)
            .map_err(|error| Error::usage(format!("{}: {error}", path.display())))?;
        match nights.get_mut(&night.night) {
            Some(known) => known.merge(night),
            None => drop(nights.insert(night.night.clone(), night)),
        }
    }
    Ok(nights.into_values().collect())
}

/// Reads the finished units of an interrupted night. Removes an incomplete last line, so that the next unit starts a new one.
pub(crate) fn read_log<T: DeserializeOwned>(path: &Path) -> Result<Vec<T>> {
    if !path.exists() {
        return Ok(Vec::new());
    }
    let text = file::read(path)?;
    let complete = &text[..text.rfind('\n').map_or(0, |end| end + 1)];
    if complete.len() < text.len() {
        file::replace(path, complete.as_bytes()).map_err(|error| Error::io("write", path, &error))?;
    }
    Ok(complete.lines().filter_map(|line| serde_json::from_str(line).ok()).collect())
}

/// Appends a finished unit to the log of the night.
pub(crate) fn append_log(path: &Path, outcome: &impl Serialize) -> Result<()> {
    let line = serde_json::to_string(outcome).expect("an outcome has string keys only") + "\n";
    let appended = OpenOptions::new().create(true).append(true).open(path).and_then(|mut log| {
        log.write_all(line.as_bytes())?;
        log.sync_data()
    });
    appended.map_err(|error| Error::io("write", path, &error))
}

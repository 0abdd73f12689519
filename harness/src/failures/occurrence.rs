//! A failure in one run, as a value that outlives the run directory.
//!
//! An acceptance may be committed weeks later, so an occurrence has everything that one can ask for.
//! Journals, the nightly state and the file `failure.toml` all contain occurrences. Unknown fields are
//! ignored and most may be missing, so that adding one needs no new format.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use checkers::Verdict;
use checkers::explain::narrative::StoryLine;
use checkers::finding::{Harm, ViolationKind};
use evidence::history::NodeId;
use evidence::text::{count, listed};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use systems::names::is_plain_name;
use systems::program::sha256_of;

use super::reproduction::Reproduction;
use super::symptom::SymptomKey;
use crate::plan::{SAFEGUARDS_OFF, SettingSet, TEST_SETTING};

/// The names of some faults, such as `kill`.
pub(crate) type FaultNames = BTreeSet<String>;

/// Violations of one run, of which the later ones can be consequences of the first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub(crate) struct Occurrence {
    /// A digest that no other occurrence has.
    pub id: String,
    /// A digest of its run's history, from which its name is derived. So every copy of that file gives the
    /// same name.
    pub history: String,
    /// The name of the system without its version, and its planted bug.
    pub system: String,
    /// The date of its night, such as `2026-12-22`.
    pub night: String,
    /// The failures that its checkout had already closed. None of their files can close it.
    pub despite: BTreeSet<String>,
    pub case: String,
    pub seed: u64,
    pub source: RunPurpose,
    /// The settings of its run, and those of them that its entry fixes.
    pub settings: SettingSet,
    pub fixed: SettingSet,
    /// Its run, relative to the directory of the current series.
    pub run: Option<PathBuf>,
    /// Whether a budget or a signal has ended that run. No replay ends at the same moment, so it is a poor
    /// example.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_cut_short: bool,
    /// Whether several tests have [shared](super::shared) the run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_shared: bool,
    /// The [suspects](SavedViolation::suspects) of the violations, until each of these tests has run alone.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub awaits: BTreeSet<String>,
    /// True if the lone runs of the suspects have shown all violations. The occurrence then belongs to no
    /// failure.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_explained: bool,
    /// Whether its night had kept enough runs of its failure, and has deleted this one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_surplus: bool,
    /// The faults of the scripts during which it happened; once it is shrunk, those of the smallest scenario.
    pub faults: FaultNames,
    /// In a search, the combinations that ran between its onset and its proof.
    pub combinations: BTreeSet<String>,
    pub shrunk: Option<Shrunk>,
    pub violations: Vec<SavedViolation>,
    pub reproduction: Reproduction,
    /// Lines from the logs of its nodes: one of each form, and one for each acceptance whose `log` matched.
    pub log: Vec<String>,
    /// The later runs of this series that it stands for. Grouping copies occurrences, and these may be many.
    #[serde(skip)]
    pub repetitions: Arc<Vec<Repetition>>,
}

/// A run that has shown nothing but what an earlier occurrence of its case has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Repetition {
    pub seed: u64,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub combinations: BTreeSet<String>,
}

impl Serialize for Occurrence {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for Occurrence {
    /// Migrates an occurrence without `history`, whose name is derived from its ID. With an empty digest, all
    /// such occurrences of one symptom would have the same name, and closing one would close all.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut occurrence = Self::deserialize(deserializer)?;
        if occurrence.history.is_empty() {
            occurrence.history.clone_from(&occurrence.id);
        }
        Ok(occurrence)
    }
}

/// A run's first violation with a given symptom. Doubts such as a failed boot count too, unless they are
/// noise.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SavedViolation {
    pub symptom: SymptomKey,
    /// The name of the failure under which a night has listed it.
    pub failure: Option<String>,
    /// The closed failure whose regression scenario was looking for it.
    pub regression: Option<String>,
    pub is_doubt: bool,
    /// Whether the node has survived it. Its symptom counts that as a crash, but reports call it a panic.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_panic: bool,
    /// Whether the symptom's message says more about the cause than the faults do, as that of a panic.
    pub is_named_by_message: bool,
    /// The faults that had taken effect before the history proved it.
    pub faults: FaultNames,
    /// Its symptom in words, one line on what happened, the timed lines that led to it, and more evidence.
    pub title: String,
    pub summary: String,
    pub story: Vec<StoryLine>,
    pub circumstances: Vec<String>,
    pub nodes: Vec<NodeId>,
    /// What the description must state if the system is correct.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// In a shared run, the cases whose lone runs can explain it. Usually, that is the one during which it
    /// has first shown.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub suspects: BTreeSet<String>,
    /// Whether it began only in the ending, and not in the situation that the scenario stages.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_in_ending: bool,
}

/// The purpose of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RunPurpose {
    Ordinary,
    Calibration,
    /// A replay, a run of the shrinker, or a run that was killed.
    #[default]
    #[serde(other)]
    Other,
}

/// The result of shrinking.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Shrunk {
    /// The violation that the smallest scenario has kept.
    pub symptom: SymptomKey,
    /// Its faults that are not shown to be necessary.
    pub untested: FaultNames,
    /// Whether more time would not change its faults.
    pub is_finished: bool,
}

impl SavedViolation {
    /// Its kind in words. The kind of a failed assertion says nothing, so its title takes that place.
    pub(crate) fn kind_in_words(&self) -> String {
        match self.symptom.kind.parse() {
            Ok(ViolationKind::OutOfBounds) => self.title.clone(),
            _ => self.symptom.title(),
        }
    }
}

impl Occurrence {
    /// The violation after which it is named. Occurrences without one are refused when they are read.
    pub(crate) fn lead(&self) -> &SavedViolation {
        &self.violations[0]
    }

    /// The seed and the combinations of its own run, and those of its repetitions.
    pub(crate) fn runs(&self) -> impl Iterator<Item = (u64, &BTreeSet<String>)> {
        let repeated = self.repetitions.iter().map(|repetition| (repetition.seed, &repetition.combinations));
        std::iter::once((self.seed, &self.combinations)).chain(repeated)
    }

    /// The test that its run has performed, such as `raft/one-vote`.
    pub(crate) fn test(&self) -> Option<&str> {
        self.settings.iter().find_map(|setting| setting.strip_prefix(TEST_SETTING))
    }

    /// Whether the test of this case has had it. A calibration or a replay may only borrow the case.
    pub(crate) fn is_of_test_in(&self, case: &str) -> bool {
        self.case == case && self.test().is_some() && self.source != RunPurpose::Calibration
    }

    /// Its kinds of violation in words, the most harmful first.
    pub(crate) fn harms(&self) -> Vec<String> {
        let mut violations: Vec<_> = self.violations.iter().collect();
        violations
            .sort_by_key(|violation| violation.symptom.kind.parse().map_or(Harm::Doubt, ViolationKind::harm));
        let mut seen = BTreeSet::new();
        violations
            .iter()
            .map(|violation| violation.kind_in_words())
            .filter(|title| seen.insert(title.clone()))
            .collect()
    }

    /// The symptom at which `explain` and the page of its example open, and then the worst other one.
    pub(crate) fn headline(&self, nodes: &str) -> String {
        let lead = self.lead();
        let first = if lead.is_panic { ViolationKind::NodePanicked.title() } else { lead.kind_in_words() };
        let mut others = self.harms();
        // Beside a lost write or a stale read, the undecided form of either says nothing new.
        let undecided = self.violations.iter().flat_map(|violation| violation.symptom.forms().split_off(1));
        let implied: Vec<_> =
            undecided.map(|symptom| symptom.title()).chain([lead.kind_in_words()]).collect();
        others.retain(|title| !implied.contains(title));
        match &others[..] {
            [] => format!("{first}{nodes}"),
            [only] => format!("{first}{nodes}, and {only}"),
            [worst, rest @ ..] => {
                format!("{first}{nodes}, {worst}, and {}", count(rest.len(), "more violation"))
            }
        }
    }

    /// The settings that a reader must know: the fixed ones, and the safeguards that were off.
    pub(crate) fn notable_settings(&self) -> Vec<&str> {
        let is_notable =
            |setting: &&String| self.fixed.contains(*setting) || SAFEGUARDS_OFF.contains(&setting.as_str());
        self.settings.iter().filter(is_notable).map(String::as_str).collect()
    }

    pub(crate) fn symptoms(&self) -> BTreeSet<SymptomKey> {
        self.violations.iter().map(|violation| violation.symptom.clone()).collect()
    }

    pub(crate) fn verdict(&self) -> Verdict {
        if self.violations.iter().all(|violation| violation.is_doubt) {
            Verdict::Unknown
        } else {
            Verdict::Invalid
        }
    }

    pub(crate) fn title(&self) -> String {
        format!("{} · {}", self.system, self.lead().title)
    }

    /// The name of its failure. It is safe for files, whatever a journal or the nightly state contains.
    pub(crate) fn name(&self) -> String {
        let listed = self.lead().failure.clone().filter(|name| is_plain_name(name));
        listed.unwrap_or_else(|| self.own_name())
    }

    /// The name that it would give to a new failure.
    pub(crate) fn own_name(&self) -> String {
        self.name_for(self.lead(), 0)
    }

    /// A name for the failure that begins with this violation. Each `attempt` gives another.
    pub(super) fn name_for(&self, SavedViolation { symptom, .. }: &SavedViolation, attempt: u32) -> String {
        let words = symptom.kind.split(|character: char| !character.is_ascii_alphanumeric());
        let kind = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
        let kind = if kind.is_empty() { "failure" } else { &kind };
        format!("{kind:.40}-{:.6}", sha256_of(format!("{} {symptom} {attempt}", self.history).as_bytes()))
    }

    /// Returns a copy with only these violations.
    pub(super) fn with(&self, violations: Vec<SavedViolation>) -> Self {
        let lead = violations.first().map(|lead| &lead.symptom);
        let shrunk = self.shrunk.clone().filter(|shrunk| Some(&shrunk.symptom) == lead);
        Self { violations, shrunk, ..self.clone() }
    }

    /// Takes the names under which another copy of this occurrence was listed, and the settings of those.
    pub(crate) fn take_names(&mut self, other: &Self) {
        if other.violations.iter().any(|listed| listed.failure.is_some() && !listed.is_named_by_message) {
            self.fixed.clone_from(&other.fixed);
        }
        for violation in &mut self.violations {
            let same = other.violations.iter().find(|listed| listed.symptom == violation.symptom);
            violation.failure = same.and_then(|listed| listed.failure.clone()).or(violation.failure.take());
        }
    }

    /// Whether each file that `accept` or `close` writes for this occurrence also deals with the other, so
    /// that the other need not be stored. This decides nothing about their failures.
    pub(crate) fn makes_redundant(&self, other: &Self) -> bool {
        let covers = |kept: &SavedViolation, dropped: &SavedViolation| {
            let is_reduced = self.is_shrunk() && self.faults.is_subset(&kept.faults);
            let required = if is_reduced { &self.faults } else { &kept.faults };
            (&kept.symptom, &kept.regression) == (&dropped.symptom, &dropped.regression)
                && (kept.is_named_by_message || required.is_subset(&dropped.faults))
        };
        (&self.system, &self.fixed, self.test()) == (&other.system, &other.fixed, other.test())
            && self.despite.is_superset(&other.despite)
            && !self.is_explained
            && other.violations.iter().all(|dropped| self.violations.iter().any(|kept| covers(kept, dropped)))
    }

    /// The occurrence with the least of this teaches most: a proven violation in the situation that its
    /// scenario stages, after few kinds of faults and few events.
    pub(crate) fn complexity(&self) -> impl Ord + use<> {
        let lead = self.lead();
        (lead.is_doubt, !self.is_shrunk(), lead.is_in_ending, lead.faults.len(), lead.story.len())
    }

    pub(crate) fn is_shrunk(&self) -> bool {
        self.shrunk.as_ref().is_some_and(|shrunk| shrunk.is_finished)
    }

    /// The faults without which it has vanished during shrinking.
    pub(crate) fn needed(&self) -> FaultNames {
        self.shrunk.as_ref().map(|shrunk| &self.faults - &shrunk.untested).unwrap_or_default()
    }

    /// Says what is known about its faults.
    pub(crate) fn cause(&self) -> String {
        let needed = in_words(&self.needed());
        let untested = in_words(&(&self.faults - &self.needed()));
        match (needed.is_empty(), untested.is_empty()) {
            (true, true) if self.shrunk.is_none() => {
                "no fault is known to have taken effect before it".to_owned()
            }
            (true, true) => "needs no fault".to_owned(),
            (false, true) => format!("needs {needed}"),
            (false, false) => format!("needs {needed}, and perhaps {untested}"),
            (true, false) => format!("occurred after {untested}; the cause is not confirmed"),
        }
    }

    /// Adds the violations of another occurrence whose symptoms this one lacks.
    pub(crate) fn add_violations(&mut self, other: &Self) {
        let known = self.symptoms();
        self.violations.extend(other.violations.iter().filter(|new| !known.contains(&new.symptom)).cloned());
    }
}

/// As in `a kill and an inbound partition`.
fn in_words(faults: &FaultNames) -> String {
    let mut phrases = Vec::new();
    for name in faults {
        let noun = nemesis::faults::noun(name);
        let article = if noun.starts_with(['a', 'e', 'i', 'o', 'u']) { "an" } else { "a" };
        phrases.push(format!("{article} {noun}"));
    }
    listed(&phrases)
}

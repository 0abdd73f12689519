//! An entry of a suite, and the cases into which its variations expand it.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value as Json, json};
use systems::error::{Error, Result, UPGRADING};

use super::expect::Expect;
use super::kind::{Comparison, Expectation, Kind, Test, require};
use crate::spec::syntax::merge;
use crate::spec::{RunKind, RunSpec};

/// One row of a suite: the options of its runs, their variations, and the question that they answer.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Entry {
    pub name: String,
    /// Why this result is expected.
    pub about: String,
    pub run: RunSpec,
    /// Changes of `run`, such as `pre-vote=off`. Each is a case, and all cases get the same seeds.
    pub vary: Vec<String>,
    /// Like `vary`, for cases that must be valid, whatever the others must show.
    pub controls: Vec<String>,
    /// The number of runs of each case. `None`: as many as fit into the budget.
    pub runs: Option<u64>,
    /// The first seed. `None`: 1, except that each night has its own.
    pub seed: Option<u64>,
    /// The share of the runs, relative to other entries.
    pub weight: Option<u32>,
    /// Whether its runs are stepped if the system and the machine allow it.
    pub prefers_stepping: bool,
    /// Whether each parameter that the user has not set gets the first of its values to `try`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub small_limits: bool,
    /// Whether the entry is a combination outside of the sample, which only [some
    /// stores](crate::series::complete_samples) need.
    #[serde(skip)]
    pub is_spare: bool,
    #[serde(flatten)]
    pub kind: Kind,
}

/// A table of `[[entries]]`, as it is written. Its fields imply its kind.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
struct EntryTable {
    name: String,
    about: String,
    run: RunSpec,
    vary: Vec<String>,
    controls: Vec<String>,
    unrelated: Vec<String>,
    expect: Option<Expect>,
    runs: Option<u64>,
    seed: Option<u64>,
    weight: Option<u32>,
    search: bool,
    counters: Vec<String>,
    compare: Vec<String>,
    faults_only: bool,
    prefers_stepping: bool,
    small_limits: bool,
}

impl From<EntryTable> for Entry {
    fn from(table: EntryTable) -> Self {
        let EntryTable { expect, unrelated, search, faults_only, counters, compare, .. } = table;
        let expectation = Expectation { expect, unrelated, search, faults_only, counters };
        let kind = if compare.is_empty() {
            Kind::Expectation(expectation)
        } else {
            Kind::Comparison(Comparison { expectation, tested: compare })
        };

        let EntryTable { name, about, run, vary, controls, runs, seed, weight, .. } = table;
        let EntryTable { prefers_stepping, small_limits, .. } = table;
        Self {
            name,
            about,
            run,
            vary,
            controls,
            runs,
            seed,
            weight,
            prefers_stepping,
            small_limits,
            is_spare: false,
            kind,
        }
    }
}

/// Reads the entry in a journal, which has the fields of a table, and those of a test.
impl<'de> Deserialize<'de> for Entry {
    fn deserialize<D: Deserializer<'de>>(stored: D) -> Result<Self, D::Error> {
        let mut fields = Map::deserialize(stored)?;
        let test = Test::deserialize(&fields).map_err(serde::de::Error::custom)?;
        for name in ["test", "combination", "tests", "requires", "features", "control", "is-built-in"] {
            fields.remove(name);
        }

        let table = EntryTable::deserialize(Json::Object(fields)).map_err(serde::de::Error::custom)?;
        let entry = Self::from(table);
        Ok(if test.rules.is_empty() { entry } else { Self { kind: Kind::Test(test.into()), ..entry } })
    }
}

/// An entry with one of its variations or controls applied.
#[derive(Clone, Debug)]
pub(crate) struct Case {
    /// The index of its entry.
    pub entry: usize,
    /// The name of the entry, followed by the variation.
    pub name: String,
    pub variation: String,
    pub spec: RunSpec,
    pub expect: Expect,
    pub faults: RunKind,
    /// Whether some runs may fail to reach what their scenario tests (`not-exercised`) without counting
    /// against the case. That is normal in a search, in a comparison, in a test, and where a bug is expected.
    pub may_be_unexercised: bool,
}

impl Case {
    pub(crate) fn is_search(&self) -> bool {
        self.faults == RunKind::Search
    }

    /// Its variation, such as `pre-vote=off`, or its name if it has none.
    pub(crate) fn label(&self) -> &str {
        if self.variation.is_empty() { &self.name } else { &self.variation }
    }

    /// Whether it looks for a planted bug, which can also keep a cluster from booting.
    pub(crate) fn expects_planted_bug(&self) -> bool {
        self.spec.cluster.bug.is_some() && self.expect.is_violation_expected()
    }

    /// The options that select its system, with the default spelled out.
    pub(crate) fn system(&self) -> RunSpec {
        RunSpec::with(|spec| {
            let own = &self.spec.cluster;
            spec.cluster.system = own.system.clone().or(Some(crate::spec::SYSTEM.to_owned()));
            spec.cluster.binary.clone_from(&own.binary);
        })
    }
}

/// Checks the entries and returns their cases. Those of an entry are adjacent, and its controls come first.
pub(crate) fn cases(entries: &[Entry]) -> Result<Vec<Case>> {
    let mut all = Vec::<Case>::new();
    for (position, entry) in entries.iter().enumerate() {
        for case in entry.cases(position)? {
            if entry.name.is_empty() || all.iter().any(|other| other.name == case.name) {
                return Err(Error::usage(format!(
                    "entry `{}`: each entry, test and variation needs its own name",
                    case.name
                )));
            }
            all.push(case);
        }
    }
    if all.is_empty() { Err(Error::usage("the file has no [[entries]]")) } else { Ok(all) }
}

impl Entry {
    /// Reads an entry from its `own` fields and the `defaults` of its file.
    pub(super) fn from_tables(defaults: Map<String, Json>, own: Map<String, Json>) -> Result<Self> {
        let name = own.get("name").and_then(Json::as_str).unwrap_or_default().to_owned();
        let refuse = |message: String| Error::usage(format!("entry {name}: {message}")).help(UPGRADING);

        let mut fields = json!({});
        let mut run = RunSpec::default();
        for mut table in [defaults, own] {
            // Options are merged as in `vary`. For example, a scenario replaces the faults.
            if let Some(options) = table.remove("run") {
                let options: RunSpec =
                    serde_json::from_value(options).map_err(|error| refuse(format!("run: {error}")))?;
                run = options.over(&run);
            }
            merge(&mut fields, table.into());
            // Expand the shorthands after each layer, so that the table of an entry can be merged into a
            // shorthand of the defaults.
            match fields["expect"].as_str() {
                Some("valid") => fields["expect"] = json!({}),
                Some("invalid") => fields["expect"] = json!({ "violations": ["any"] }),
                _ => {}
            }
        }

        let table = serde_path_to_error::deserialize(&fields).map_err(|error| refuse(error.to_string()))?;
        Ok(EntryTable { run, ..table }.into())
    }

    /// Its test, if it is one.
    pub(crate) fn test(&self) -> Option<&Test> {
        if let Kind::Test(test) = &self.kind { Some(test) } else { None }
    }

    /// Gives a test the name that begins with its folder, so that it can stand beside those of other folders.
    pub(crate) fn with_full_name(self) -> Self {
        Self { name: self.test().map_or(self.name.clone(), Test::full_name), ..self }
    }

    /// Whether it tests the harness, by looking for a bug that is planted in raft-kv.
    pub(crate) fn is_self_test(&self) -> bool {
        self.run.cluster.bug.is_some() && self.kind.expectation().is_some_and(|own| own.expect.is_none())
    }

    /// Replaces its variations. One that it does not list under `vary` becomes a control, so it must be
    /// valid. An entry without `vary`, or with a planted bug, takes all as variations, except its own
    /// controls.
    pub(super) fn vary_by(&mut self, variations: &[String]) {
        let takes_all = self.vary.is_empty() || self.run.cluster.bug.is_some();
        let is_listed =
            |text: &String| self.vary.contains(text) || takes_all && !self.controls.contains(text);
        (self.vary, self.controls) = variations.iter().cloned().partition(is_listed);

        // Only controls are left. An empty `vary` would add the unvaried case, so they become variations that
        // must be valid.
        if self.vary.is_empty() {
            self.vary = std::mem::take(&mut self.controls);
            self.kind.expect_valid_runs();
        }
    }

    pub(crate) fn cases(&self, position: usize) -> Result<Vec<Case>> {
        self.expand(position).map_err(|error| error.within(format!("entry {}", self.name)))
    }

    fn expand(&self, position: usize) -> Result<Vec<Case>> {
        self.check()?;
        let mut cases = Vec::new();
        for control in &self.controls {
            cases.push(self.case(position, control, true)?);
        }
        for variation in &self.vary {
            cases.push(self.case(position, variation, false)?);
        }
        if self.vary.is_empty() {
            cases.push(self.case(position, "", false)?);
        }
        Ok(cases)
    }

    pub(super) fn check(&self) -> Result<()> {
        self.kind.check(self.controls.len() + self.vary.len().max(1), self.controls.len())?;
        require(self.weight != Some(0) && self.runs != Some(0), "weight and runs must be at least 1")?;

        let last_seed = self.seed.unwrap_or(0).checked_add(self.runs.unwrap_or(1 << 40));
        require(last_seed.is_some_and(|seed| seed <= crate::plan::SEED_MAX), "--seed: choose a smaller seed")
    }

    /// Applies one variation to the options of the entry, and resolves the defaults of its faults and its
    /// expectation.
    fn case(&self, position: usize, variation: &str, is_control: bool) -> Result<Case> {
        let spec = RunSpec::from_settings(variation)
            .map_err(|error| error.within(format!("`{variation}`")))?
            .over(&self.run);
        let expectation = self.kind.expectation().cloned().unwrap_or_else(Expectation::valid);
        crate::spec::refuse_unused(
            "without a scenario",
            &[("faults-only", expectation.faults_only && spec.scenario.is_none())],
        )?;

        let bug = spec.cluster.bug.as_deref().and_then(raft_kv::bugs::find);
        let expected = expectation.expect.or(bug.map(Expect::from_bug));
        let mut expect = expected.filter(|_| !is_control).unwrap_or_default();
        expect.allow_unrelated(&expectation.unrelated)?;

        let (searching, may_miss) = self.kind.searching_and_may_miss();
        let faults = spec.kind(searching)?;
        let may_be_unexercised = may_miss
            || faults == RunKind::Search
            || expect.is_violation_expected()
            || self.run.cluster.bug.is_some();

        let variation = variation.to_owned();
        let name =
            if variation.is_empty() { self.name.clone() } else { format!("{}, {variation}", self.name) };
        Ok(Case { entry: position, name, variation, spec, expect, faults, may_be_unexercised })
    }
}

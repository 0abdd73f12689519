//! A suite says what a series runs and expects. This module parses it and expands its entries into cases.
//!
//! A new set of tests is thus a TOML file and needs no code. Commands such as `harness compare` build a suite
//! with one entry. `docs/suites.md` describes the format.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};
use systems::error::{Error, Result, UPGRADING};
use systems::{file, names};

use super::expect::Expect;
use super::rules::Test;
use crate::spec::syntax::merge;
use crate::spec::{ClusterSpec, RunKind, RunSpec, Searching};

/// The name and the text of the default night, which `harness init` copies.
pub(crate) const NIGHTLY: (&str, &str) = ("nightly", include_str!("../../suites/nightly.toml"));
/// The built-in suites.
const FILES: [(&str, &str); 3] = [
    NIGHTLY,
    ("pre-vote", include_str!("../../suites/pre-vote.toml")),
    ("raft", include_str!("../../suites/raft.toml")),
];
/// The counter that is not computed from the history: packets per second between nodes.
pub(crate) const PACKETS: &str = "packets_per_s";

#[derive(Clone, Debug, Default)]
pub(crate) struct Suite {
    /// The name of its directory in the results.
    pub name: String,
    pub about: String,
    /// The directory of accepted and closed failures, and of saved runs, which are checked again.
    pub saved: Option<PathBuf>,
    pub entries: Vec<SuiteEntry>,
    /// Whether it is compiled into the harness. An entry that this machine cannot run is then reported as not
    /// run, and is no usage error.
    pub is_built_in: bool,
    /// The entries that are tests of a built-in suite, each with its full name, such as `raft/one-vote`.
    pub built_in_tests: BTreeMap<String, String>,
    /// The options of each entry as its file has them, before the command line overrides any.
    pub written: BTreeMap<String, RunSpec>,
    /// The command line, if it is that of `harness suite`.
    pub command: Option<SuiteCommand>,
}

/// The arguments before and after the entries of `harness suite`, quoted for a shell.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SuiteCommand {
    pub suite: String,
    pub options: String,
}

/// One row of a suite: the options of its runs, their variations, and the expected result.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct SuiteEntry {
    pub name: String,
    /// Why this result is expected.
    pub about: String,
    pub run: RunSpec,
    /// Changes of `run`, such as `pre-vote=off`. Each is a case, and all cases get the same seeds.
    pub vary: Vec<String>,
    /// Like `vary`, for cases that must be valid, whatever `expect` says.
    pub controls: Vec<String>,
    /// The kinds of violations of another known bug. They fail no case, not even a control.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unrelated: Vec<String>,
    /// `None`: valid, unless the case has a planted bug, which must then be found.
    pub expect: Option<Expect>,
    /// The number of runs of each case. `None`: as many as fit into the budget.
    pub runs: Option<u64>,
    /// The first seed. `None`: 1, except that each night has its own.
    pub seed: Option<u64>,
    /// The share of the runs, relative to other entries.
    pub weight: Option<u32>,
    /// Whether it is a search although it names scenarios or counters.
    pub search: bool,
    /// The counters that the report shows.
    pub counters: Vec<String>,
    /// The counters in which the two cases are tested for a significant difference.
    pub compare: Vec<String>,
    /// Whether to use only the faults of the scenario and drop its expectations, which assume Raft.
    pub faults_only: bool,
    /// Whether its runs are stepped if the system and the machine allow it.
    pub prefers_stepping: bool,
    /// Whether each parameter that the user has not set gets the first of its values to `try`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub small_limits: bool,
    /// The tests that its runs decide.
    pub tests: Vec<Test>,
}

/// A suite entry with one of its variations or controls applied.
#[derive(Clone, Debug)]
pub(crate) struct SuiteCase {
    /// The index of its suite entry.
    pub entry: usize,
    /// The name of the suite entry, followed by the variation.
    pub name: String,
    pub variation: String,
    pub spec: RunSpec,
    pub expect: Expect,
    pub kind: RunKind,
    /// Whether some runs may fail to reach what their scenario tests (`not-exercised`) without counting
    /// against the case. That is normal in a search, in a comparison, in a test of rules, and where a bug is
    /// expected.
    pub may_be_unexercised: bool,
}

impl SuiteCase {
    pub(crate) fn is_search(&self) -> bool {
        self.kind == RunKind::Search
    }

    /// Its variation, such as `pre-vote=off`, or its name if it has none.
    pub(super) fn label(&self) -> &str {
        if self.variation.is_empty() { &self.name } else { &self.variation }
    }

    /// Whether it looks for a planted bug, which can also keep a cluster from booting.
    pub(super) fn expects_planted_bug(&self) -> bool {
        self.spec.cluster.bug.is_some() && self.expect.is_violation_expected()
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct SuiteFile {
    about: String,
    saved: Option<PathBuf>,
    /// The built-in suites whose tests follow the entries.
    include: Vec<String>,
    /// The fields of every entry that does not set them.
    defaults: Map<String, Json>,
    entries: Vec<Map<String, Json>>,
}

impl Suite {
    /// A suite whose one entry comes from the command line. Its runs must be valid, and have the seeds from 1
    /// on.
    pub(crate) fn single(name: &str, entry: SuiteEntry) -> Self {
        let name = name.to_owned();
        let entry =
            SuiteEntry { name: name.clone(), expect: Some(Expect::default()), seed: Some(1), ..entry };
        Self { name, entries: vec![entry], ..Self::default() }
    }

    /// Reads a file, or returns the built-in suite with this name.
    pub(crate) fn find(text: &str) -> Result<Self> {
        if let Some((_, toml)) = FILES.iter().find(|(name, _)| *name == text) {
            return Self::built_in(text, toml);
        } else if !text.contains(['.', '/']) {
            return Err(names::unknown("suite", text, Self::names(), "harness list suites"));
        }
        let name = Path::new(text).file_stem().unwrap_or_default().to_string_lossy();
        let name = if names::is_plain_name(&name) { &name } else { "suite" };
        Self::parse(name, &file::read(Path::new(text))?).map_err(|error| error.within(text))
    }

    /// The names of the built-in suites.
    pub(crate) fn names<'a>() -> impl Iterator<Item = &'a str> {
        FILES.iter().map(|(name, _)| *name)
    }

    fn built_in(name: &str, text: &str) -> Result<Self> {
        let mut suite = Self { is_built_in: true, ..Self::parse(name, text)? };
        for entry in suite.entries.iter().filter(|entry| entry.has_tests()) {
            // An included test has its full name already.
            suite.built_in_tests.entry(entry.name.clone()).or_insert(format!("{name}/{}", entry.name));
        }
        Ok(suite)
    }

    fn parse(name: &str, text: &str) -> Result<Self> {
        let help =
            "`harness init` writes an example of a suite; the description of a system belongs after --system";
        let SuiteFile { about, saved, include, defaults, entries } =
            toml::from_str(text).map_err(|error| Error::usage(error).help(format!("{help}\n{UPGRADING}")))?;
        let entries =
            entries.into_iter().map(|table| entry(defaults.clone(), table)).collect::<Result<Vec<_>>>()?;
        let written = entries.iter().map(|entry| (entry.name.clone(), entry.run.clone())).collect();
        let mut suite = Self { name: name.to_owned(), about, saved, entries, written, ..Self::default() };

        if !include.is_empty() {
            let defaults = entry(defaults, Map::new())?;
            suite.include(&include, &defaults)?;
        }
        cases(&suite.entries)?;
        Ok(suite)
    }

    /// Appends the tests of these built-in suites, for each system that the file's own entries run.
    fn include(&mut self, suites: &[String], default_entry: &SuiteEntry) -> Result<()> {
        // A test chooses its own faults, clients and sizes. From the file, it takes only what describes the
        // system.
        let defaults = &default_entry.run;
        let mut options = RunSpec {
            cluster: ClusterSpec { nodes: None, snapshot_entries: None, ..defaults.cluster.clone() },
            mode: defaults.mode,
            consistency: defaults.consistency.clone(),
            recovery_limit: defaults.recovery_limit,
            unavailable_max: defaults.unavailable_max,
            ..RunSpec::default()
        };
        let mut variations = Vec::new();
        match &self.systems(default_entry)?[..] {
            [only] => options = only.over(&options),
            several => variations.extend(several.iter().map(|system| system.to_settings().join(","))),
        }

        for name in suites {
            let with_tests: Vec<_> = Self::names().filter(|known| *known != NIGHTLY.0).collect();
            if !with_tests.contains(&name.as_str()) {
                return Err(Error::usage(format!("include: no built-in suite of tests is named `{name}`"))
                    .help(format!("these are: {}", with_tests.join(", "))));
            }

            let Self { entries, built_in_tests, .. } = Self::find(name)?;
            for test in entries.into_iter().filter(SuiteEntry::has_tests) {
                let name = built_in_tests[&test.name].clone();
                self.built_in_tests.insert(name.clone(), name.clone());
                self.written.insert(name.clone(), test.run.clone());
                // Without a seed of its own, a test gets that of the night.
                let run = options.over(&test.run);
                self.entries.push(SuiteEntry { name, run, vary: variations.clone(), seed: None, ..test });
            }
        }
        Ok(())
    }

    /// The options that select each system under test. That of a self-test is not among them. In a file
    /// without other entries, the defaults select them.
    fn systems(&self, default_entry: &SuiteEntry) -> Result<Vec<RunSpec>> {
        let mut entries: Vec<_> = self.entries.iter().filter(|entry| !entry.is_self_test()).collect();
        if entries.is_empty() {
            entries.push(default_entry);
        }

        let mut systems = Vec::new();
        for entry in entries {
            for case in entry.cases(0)? {
                let ClusterSpec { system, binary, .. } = case.spec.cluster;
                let system = system.or(Some(crate::spec::SYSTEM.to_owned()));
                let cluster = ClusterSpec { system, binary, ..ClusterSpec::default() };
                let options = RunSpec { cluster, ..RunSpec::default() };
                if !systems.contains(&options) {
                    systems.push(options);
                }
            }
        }
        Ok(systems)
    }

    /// The name by which records and acceptances know the tests of an entry, whichever suite includes them;
    /// `None` if the entry has no tests.
    pub(super) fn test_name(&self, entry: &SuiteEntry) -> Option<String> {
        entry.has_tests().then(|| self.built_in_tests.get(&entry.name).unwrap_or(&entry.name).clone())
    }

    /// Keeps the entries that have one of these names, or have it as a part between slashes. A name may end
    /// with `*`.
    pub(crate) fn select(&mut self, wanted: &[String]) -> Result<()> {
        let matches = |entry: &SuiteEntry, name: &str| match name.strip_suffix('*') {
            Some(start) => entry.name.starts_with(start),
            None => entry.name == name || entry.name.split('/').any(|part| part == name),
        };
        if let Some(name) = wanted.iter().find(|name| !self.entries.iter().any(|entry| matches(entry, name)))
        {
            let known = self.entries.iter().map(|entry| &*entry.name);
            return Err(names::unknown("entry", name, known, "--list"));
        }
        self.entries.retain(|entry| wanted.is_empty() || wanted.iter().any(|name| matches(entry, name)));
        Ok(())
    }

    /// Replaces the variations of all entries by those of `--vary`. A variation that an entry does not list
    /// under `vary` becomes a control, so it must be valid. An entry without `vary`, or with a planted bug,
    /// takes all as variations, except its own controls.
    pub(crate) fn vary(&mut self, variations: &[String]) {
        if variations.is_empty() {
            return;
        }
        for entry in &mut self.entries {
            let takes_all = entry.vary.is_empty() || entry.run.cluster.bug.is_some();
            let is_listed =
                |text: &String| entry.vary.contains(text) || takes_all && !entry.controls.contains(text);
            (entry.vary, entry.controls) = variations.iter().cloned().partition(is_listed);
            // Only controls are left. An empty `vary` would add the unvaried case, so they become variations
            // that must be valid.
            if entry.vary.is_empty() {
                entry.vary = std::mem::take(&mut entry.controls);
                entry.expect = Some(Expect::default());
            }
        }
    }
}

/// Reads an entry from its own fields and the defaults of its file.
fn entry(defaults: Map<String, Json>, own: Map<String, Json>) -> Result<SuiteEntry> {
    let name = own.get("name").and_then(Json::as_str).unwrap_or_default().to_owned();
    let mut fields = json!({});
    let mut run = RunSpec::default();
    for mut table in [defaults, own] {
        // Options have their own rules, the same as in `vary`. For example, a scenario replaces the faults.
        if let Some(options) = table.remove("run") {
            let options: RunSpec = serde_json::from_value(options)
                .map_err(|error| Error::usage(format!("entry {name}: run: {error}")).help(UPGRADING))?;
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
    let entry: SuiteEntry = serde_path_to_error::deserialize(&fields)
        .map_err(|error| Error::usage(format!("entry {name}: {error}")).help(UPGRADING))?;
    Ok(SuiteEntry { run, ..entry })
}

/// Checks the entries and returns their cases. The controls of an entry come first.
pub(crate) fn cases(entries: &[SuiteEntry]) -> Result<Vec<SuiteCase>> {
    let mut all = Vec::<SuiteCase>::new();
    for (position, entry) in entries.iter().enumerate() {
        for case in entry.cases(position)? {
            if entry.name.is_empty() || all.iter().any(|other| other.name == case.name) {
                return Err(Error::usage(format!(
                    "entry `{}`: each entry and variation needs its own name",
                    case.name
                )));
            }
            all.push(case);
        }
    }
    if all.is_empty() { Err(Error::usage("the file has no [[entries]]")) } else { Ok(all) }
}

impl SuiteEntry {
    pub(crate) fn has_tests(&self) -> bool {
        !self.tests.is_empty()
    }

    /// Whether its tests still test something if kills replace their power losses.
    pub(super) fn allows_kills(&self) -> bool {
        self.has_tests() && self.tests.iter().all(|test| test.rule_without_syncs.is_some())
    }

    fn cases(&self, position: usize) -> Result<Vec<SuiteCase>> {
        self.expand(position).map_err(|error| error.within(format!("entry {}", self.name)))
    }

    fn expand(&self, position: usize) -> Result<Vec<SuiteCase>> {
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

    fn check(&self) -> Result<()> {
        for name in self.counters.iter().chain(&self.compare) {
            names::find("counter", name, evidence::timeline::COUNTERS.iter(), |counter| counter.name)?;
        }
        self.expect.iter().try_for_each(Expect::check)?;
        self.tests.iter().try_for_each(Test::validate)?;

        let is_higher = self.expect.as_ref().is_some_and(|expect| expect.higher);
        let require = |holds: bool, rule: &str| if holds { Ok(()) } else { Err(Error::usage(rule)) };
        let rules: BTreeSet<_> = self.tests.iter().map(|test| &test.rule).collect();
        require(rules.len() == self.tests.len(), "each test needs its own rule")?;

        let is_strict = self.unrelated.is_empty() && self.expect.iter().all(|own| *own == Expect::default());
        require(
            !self.has_tests() || is_strict,
            "any violation fails a test, so an entry with `tests` can have neither `unrelated` nor an `expect` other than \"valid\"",
        )?;

        require(self.weight != Some(0) && self.runs != Some(0), "weight and runs must be at least 1")?;
        require(
            self.compare.is_empty() || self.controls.len() + self.vary.len().max(1) == 2,
            "compare needs exactly two cases",
        )?;
        require(
            self.compare.is_empty() || !self.search,
            "the cases of a search get different faults, so they cannot be compared",
        )?;

        let has_control = !self.compare.is_empty() && self.controls.len() == 1;
        require(has_control || !is_higher, "expect.higher needs compare and one control")?;

        let last_seed = self.seed.unwrap_or(0).checked_add(self.runs.unwrap_or(1 << 40));
        require(last_seed.is_some_and(|seed| seed <= crate::plan::SEED_MAX), "--seed: choose a smaller seed")
    }

    /// Applies one variation to the options of the entry, and resolves the defaults of its search and its
    /// expectation.
    fn case(&self, position: usize, variation: &str, is_control: bool) -> Result<SuiteCase> {
        let spec = RunSpec::from_settings(variation)
            .map_err(|error| error.within(format!("`{variation}`")))?
            .over(&self.run);
        crate::spec::refuse_unused(
            "without a scenario",
            &[("faults-only", self.faults_only && spec.scenario.is_none())],
        )?;

        let searching = if self.search {
            Searching::Always
        } else if self.is_measured() {
            Searching::Never
        } else {
            Searching::ByDefault
        };
        let kind = spec.kind(searching)?;

        let bug = spec.cluster.bug.as_deref().and_then(raft_kv::bugs::find);
        let mut expect = if is_control || self.has_tests() {
            Expect::default()
        } else {
            self.expect.clone().or(bug.map(Expect::from_bug)).unwrap_or_default()
        };
        expect.allow_unrelated(&self.unrelated)?;

        let name =
            if variation.is_empty() { self.name.clone() } else { format!("{}, {variation}", self.name) };
        let may_be_unexercised = kind == RunKind::Search
            || self.has_tests()
            || expect.is_violation_expected()
            || !self.compare.is_empty()
            || self.run.cluster.bug.is_some();
        Ok(SuiteCase {
            entry: position,
            may_be_unexercised,
            name,
            variation: variation.to_owned(),
            spec,
            expect,
            kind,
        })
    }

    /// Whether the entry is a comparison in which each pair of runs with an unknown verdict is replaced by
    /// another pair. An entry that expects a violation has a fixed number of runs instead.
    pub(super) fn replaces_pairs(&self) -> bool {
        !self.compare.is_empty() && self.expect.as_ref().is_none_or(|expect| !expect.is_violation_expected())
    }

    /// Whether it tests the harness, by looking for a bug that is planted in raft-kv.
    pub(crate) fn is_self_test(&self) -> bool {
        self.run.cluster.bug.is_some() && self.expect.is_none() && !self.has_tests()
    }

    /// Whether the counters of the runs are recorded. All runs then last until their time limit.
    pub(super) fn is_measured(&self) -> bool {
        !self.counters.is_empty() || !self.compare.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_built_in_test_has_a_source() {
        for name in Suite::names() {
            for test in Suite::find(name).expect(name).entries.iter().flat_map(|entry| &entry.tests) {
                assert!(!test.source.is_empty(), "{}", test.rule);
            }
        }
    }

    #[test]
    fn an_error_names_the_entry_and_the_field() {
        for (fields, error) in [
            ("run = { fault = 'kill' }", "entry a: run: there is no option `--fault`"),
            ("runs = 'many'", "entry a: runs: invalid type"),
            ("expect = { violations = ['linearisable'] }", "entry a: there is no checker `linearisable`"),
            ("vary = ['nodes=3', 'nodes=3']", "its own name"),
            ("counters = ['speed']", "there is no counter `speed`"),
            (
                "tests = [{ rule = 'r', checks = ['recovery'], needs = ['leader_chnages'] }]",
                "`leader_chnages`",
            ),
            (
                "tests = [{ rule = 'r', checks = ['recovery'] }]\nunrelated = ['crashes']",
                "any violation fails",
            ),
            ("tests = [{ rule = 'r', checks = ['recovery'] }]\nexpect = 'invalid'", "any violation fails"),
        ] {
            let message =
                Suite::parse("n", &format!("[[entries]]\nname = 'a'\n{fields}")).expect_err(fields).message;
            assert!(message.contains(error), "{message}");
        }
    }

    #[test]
    fn an_entry_keeps_the_defaults_that_it_does_not_set() {
        let defaults =
            "defaults = { expect = 'invalid', run = { system = 'quorum', param = { r = 1, w = 1 } } }";
        let entries =
            "entries = [{ name = 'a', run = {} }, { name = 'b', expect = 'valid', run.param.w = 2 }]";
        let cases =
            cases(&Suite::parse("n", &format!("{defaults}\n{entries}")).expect("it is valid").entries)
                .expect("it is valid");
        assert_eq!(
            (&*cases[0].spec.to_options().replace('\'', ""), cases[0].expect.is_violation_expected()),
            ("--system quorum --param r=1,w=1", true)
        );
        assert_eq!(
            (&*cases[1].spec.to_options().replace('\'', ""), cases[1].expect.is_violation_expected()),
            ("--system quorum --param r=1,w=2", false)
        );
    }

    #[test]
    fn included_tests_take_the_system_but_not_the_faults_or_the_load_of_their_file() {
        let defaults =
            "defaults = { runs = 99, run = { param.w = 2, nodes = 7, faults = 'kill', rate = 500 } }";
        let entries =
            "entries = [{ name = 'a', run.system = 'quorum' }, { name = 'b', run.bug = 'forget-vote' }]";
        let mut suite =
            Suite::parse("n", &format!("include = ['raft']\n{defaults}\n{entries}")).expect("it is valid");
        suite.select(&["one-vote".to_owned()]).expect("it is included");

        let own = Suite::find("raft").expect("it is built in").entries.remove(0);
        let run = RunSpec::from_settings("system=quorum,param.w=2").expect("options").over(&own.run);
        assert_eq!(suite.entries, [SuiteEntry { name: "raft/one-vote".to_owned(), run, seed: None, ..own }]);
    }

    #[test]
    fn each_system_of_a_file_gets_the_included_tests_but_no_comparison() {
        let text = "include = ['pre-vote']\nentries = [{ name = 'a' }, { name = 'b', run.system = 'etcd' }]";
        let suite = Suite::parse("n", text).expect("it is valid");
        let included = &suite.entries[2..];
        assert!(included.iter().all(|entry| entry.has_tests() && entry.compare.is_empty()));
        assert_eq!(included[0].vary, ["system=raft-kv", "system=etcd"]);

        let without_entries = "include = ['raft']\ndefaults.vary = ['system=etcd', 'system=consul']";
        let suite = Suite::parse("n", without_entries).expect("it is valid");
        assert_eq!(suite.entries[0].vary, ["system=etcd", "system=consul"]);
    }

    #[test]
    fn only_an_entry_without_faults_is_a_search() {
        let is_search = |run: &str| {
            let suite = Suite::parse("n", &format!("[[entries]]\nname = 'a'\nrun = {{ {run} }}")).expect(run);
            cases(&suite.entries).expect(run)[0].is_search()
        };
        assert_eq!(["nodes = 3", "faults = 'all'"].map(is_search), [true, false]);
    }

    #[test]
    fn an_unlisted_variation_must_be_valid() {
        let text = "[[entries]]\nname = 'a'\nvary = ['system=etcd@3.5.1']\nexpect = 'invalid'";
        let mut suite = Suite::parse("n", text).expect("it is valid");
        suite.vary(&["system=etcd@3.4.23".to_owned(), "system=etcd@3.5.1".to_owned()]);
        let cases = cases(&suite.entries).expect("they are valid");
        assert_eq!(
            cases.iter().map(|case| case.expect.is_violation_expected()).collect::<Vec<_>>(),
            [false, true]
        );
    }

    #[test]
    fn a_planted_bug_must_be_found_in_an_unlisted_variation_too() {
        let text = "[[entries]]\nname = 'a'\nrun.bug = 'forget-vote'\nvary = ['nodes=3']";
        let mut suite = Suite::parse("n", text).expect("it is valid");
        suite.vary(&["nodes=5".to_owned()]);
        assert!(cases(&suite.entries).expect("they are valid")[0].expect.is_violation_expected());
    }

    #[test]
    fn an_expected_violation_cannot_be_unrelated() {
        for (expected, unrelated) in [
            ("any", "crashes"),
            ("linearizable: stale-read", "linearizable"),
            ("linearizable", "linearizable: stale-read"),
            ("watch", "any"),
        ] {
            let text = format!(
                "[[entries]]\nname = 'a'\nexpect.violations = ['{expected}']\nunrelated = ['{unrelated}']"
            );
            let error = Suite::parse("n", &text).expect_err(&text);
            assert!(error.message.contains("overlaps"), "{}", error.message);
        }
    }

    #[test]
    fn a_control_allows_only_the_unrelated_violations() {
        let text = "[[entries]]\nname = 'a'\nvary = ['nodes=3']\nunrelated = ['crashes']\n\
            expect = { violations = ['watch'], allowed = ['linearizable'] }";
        let mut suite = Suite::parse("n", text).expect("it is valid");
        suite.vary(&["nodes=5".to_owned()]);
        let control = &cases(&suite.entries).expect("they are valid")[0].expect;
        assert_eq!(*control, Expect { allowed: vec!["crashes".to_owned()], ..Expect::default() });
    }
}

//! Reads the file of a test: the rule that it aims at, its settings, and the steps that stage it.
//! `docs/tests.md` describes the fields.
//!
//! A test is named after its folder and its file, as in `raft/half`. Its steps are a [`Scenario`] of that
//! name, so `--scenario` and the search can run them too. Whether a run has passed the test is a matter of
//! `series`.
//!
//! A file with [alternatives](super::alternatives) stands for one test per combination, with a name such as
//! `raft/in-flight/write+majority+deposed+snapshot`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use evidence::Observable;
use nemesis::faults::{KILL, POWER_LOSS};
use nemesis::script::{Line, Origin};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use systems::error::{Error, Result};
use systems::names;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::RunSpec;
use super::alternatives::{Alternatives, Combination};
use super::promise::Promise;
use super::scenario::{Scenario, SourceFile, options};

/// The files of the built-in folders of tests, each with a name such as `raft/half`.
const BUILT_IN: &[(&str, &str)] = &include!(concat!(env!("OUT_DIR"), "/test_files.rs"));

/// The name of the one file in a folder of tests that is no test.
pub(crate) const INDEX: &str = "suite";

const RULE_FIELDS: [&str; 9] = [
    "rule",
    "promise",
    "source",
    "checks",
    "needs",
    "measured-by",
    "shows",
    "must-stage",
    "rule-without-syncs",
];
const SCENARIO_FIELDS: [&str; 7] =
    ["steps", "about", "nodes", "roles", "prefers", "repeat", "each-node-leads"];
const ALTERNATIVE_FIELDS: [&str; 3] = ["parts", "alternatives", "always-run"];
const OWN_FIELDS: [&str; 7] = ["control", "scenario", "requires", "features", "runs", "small-limits", "also"];

/// Seeds after which a test counts as not staged, unless its file sets another number.
const RUNS: u64 = 3;
/// The requests per second beside step commands. A request during a wait can change which node may win,
/// so a suite sends hardly any.
const RATE_IN_SUITE: u32 = 1;
/// The same elsewhere. In a search, other scripts share the run and need requests.
const RATE_AS_SCENARIO: u32 = 5;

const HELP: &str =
    "`harness list docs tests.md` describes the fields; `harness list tests raft/half` prints an example";

/// A rule of a protocol, and what a run must show to have tested it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Rule {
    /// The rule as a statement.
    #[serde(rename = "rule")]
    pub statement: String,
    /// The promise to which the rule belongs. A test without one is a promise of its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub promise: Option<Promise>,
    /// What is left of the rule if a kill takes the place of each power loss, as it does on a machine without
    /// faulty disks. A kill keeps what was written but not synced. Without this field, the test is skipped
    /// there.
    #[serde(rename = "rule-without-syncs", skip_serializing_if = "Option::is_none")]
    pub without_syncs: Option<String>,
    /// Where the rule is stated or tested, such as a section of the Raft thesis.
    pub source: String,
    /// Checkers, or kinds of violations, of which one must have had evidence.
    pub checks: Vec<String>,
    /// The counter of an `assert` that measures the rule itself. It counts as one of the checks, and only its
    /// violation shows that this rule is broken.
    pub measured_by: Option<String>,
    /// The events that must have occurred.
    pub needs: Vec<String>,
    /// The kinds of events that the logs must show, in addition to those of its checks and its counters.
    pub shows: Vec<Observable>,
    /// Whether any correct store reaches the situation, so that its promise is not tested without it.
    pub must_stage: bool,
}

/// Something that a correct store may lack, and without which a test does not apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum StoreFeature {
    /// The harness can set the interval of snapshots.
    Snapshots,
    /// A majority confirms each read.
    ReadsWithoutLease,
    /// A follower passes the writes of its clients on to the leader.
    Forwarding,
}

/// How a test is made to fail on a correct store. Each names a line of its steps; of equal lines, the last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Control {
    /// The nodes that crash in this line lose what they have stored since the last crash or `sync`.
    ForgetsAt(String),
    /// From this line on, the clock of the leader is far slower than a lease tolerates.
    ClockSlowsAt(String),
}

impl Control {
    pub(crate) fn line(&self) -> &str {
        let (Self::ForgetsAt(line) | Self::ClockSlowsAt(line)) = self;
        line
    }

    /// Fails unless the steps have the line that the control names, so that an edit of a test cannot leave
    /// its control behind.
    fn check(&self, steps: Option<&Scenario>) -> Result<(), &'static str> {
        let steps = steps.ok_or("a test that names a `scenario` cannot have a `control`")?;
        let is_named = |origin: &Origin| origin.text == self.line() && !origin.continues;
        let position = steps.origins.iter().rposition(is_named).ok_or("the steps have no such line")?;
        let is_crash =
            |line: &Line| matches!(line, Line::Inject(it, _) if [&KILL, &POWER_LOSS].contains(&it.fault));
        match self {
            Self::ForgetsAt(_) if !steps.lines[position].iter().all(is_crash) => {
                Err("`forgets-at` must name a `restart`, a `kill` or a `power-loss`")
            }
            _ => Ok(()),
        }
    }
}

/// A parsed test.
#[derive(Clone, Debug)]
pub struct TestFile {
    /// Its folder and its file, as in `raft/half`.
    pub name: String,
    /// The names of its values, if its file has alternatives.
    pub combination: Option<String>,
    /// True if a suite runs this combination on any store, even if the command line does not name it.
    pub(crate) is_in_sample: bool,
    /// Its rule, and those of `[[also]]`, which the same runs decide.
    pub rules: Vec<Rule>,
    /// The options that a suite sets for it. They include the `--scenario` that selects its steps.
    pub(crate) requires: RunSpec,
    pub(crate) features: Vec<StoreFeature>,
    pub(crate) control: Option<Control>,
    pub(crate) runs: u64,
    pub(crate) small_limits: bool,
    /// Its steps; `None` if it names a scenario instead.
    pub(super) steps: Option<Arc<Scenario>>,
}

/// Which combinations of a file to parse.
#[derive(Clone, Copy, Debug)]
pub enum Wanted<'a> {
    /// Every one.
    All,
    /// The combinations in the sample for a store with all features.
    Sample,
    /// Every one if these names of a command line may select the file, and otherwise its sample. Parsing
    /// hundreds of combinations takes time.
    AllIfSelected(&'a [String]),
    /// The one with this name.
    Named(&'a str),
}

impl Wanted<'_> {
    /// Whether the combination with these `values` of a file is wanted.
    pub(crate) fn includes(self, file: &str, values: &str, is_in_sample: bool) -> bool {
        let may_select = |name: &String| {
            name.contains(['/', '*'])
                || name == values
                || name.parse::<Promise>().is_ok()
                || is_selected(file, name)
        };
        match self {
            Self::All => true,
            Self::Sample => is_in_sample,
            Self::AllIfSelected(names) => is_in_sample || names.is_empty() || names.iter().any(may_select),
            Self::Named(name) => values == name,
        }
    }
}

/// Whether a `name` of the command line is that of an entry, or a part of it between slashes. It may end with
/// `*`.
pub(crate) fn is_selected(entry: &str, name: &str) -> bool {
    // In a night, the name of a test begins with its folder, and may end with its combination.
    match name.strip_suffix('*') {
        Some(start) => entry.starts_with(start),
        None => format!("/{entry}/").contains(&format!("/{name}/")),
    }
}

/// The fields that belong neither to the rule nor to the scenario.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
struct OwnFields {
    scenario: Option<Spanned<String>>,
    control: Option<Spanned<Control>>,
    #[serde(deserialize_with = "options")]
    requires: RunSpec,
    features: Vec<StoreFeature>,
    runs: Option<u64>,
    small_limits: bool,
    also: Vec<Rule>,
}

/// Returns the text of a file in a built-in folder.
pub(crate) fn built_in_text(name: &str) -> Option<&'static str> {
    BUILT_IN.iter().find(|(known, _)| *known == name).map(|(_, text)| *text)
}

/// The names of the built-in tests, in alphabetical order.
pub fn built_in_names() -> impl Iterator<Item = &'static str> + Clone {
    BUILT_IN.iter().map(|(name, _)| *name).filter(|name| !Path::new(name).ends_with(INDEX))
}

/// The names of the built-in folders of tests.
pub(crate) fn built_in_folders<'a>() -> impl Iterator<Item = &'a str> {
    BUILT_IN.iter().filter_map(|(name, _)| name.strip_suffix(INDEX)?.strip_suffix('/'))
}

/// Whether a TOML text is meant as a test. Suites and scenarios have no such text at their top level.
pub(crate) fn is_test(text: &str) -> bool {
    let table: toml::Table = text.parse().unwrap_or_default();
    ["rule", "steps"].into_iter().any(|field| table.get(field).is_some_and(toml::Value::is_str))
}

/// Splits a name such as `raft/in-flight/write+unsent+stays+appends` into that of a file and its combination.
pub(crate) fn split_combination(name: &str) -> (&str, Wanted<'_>) {
    match name.rsplit_once('/') {
        Some((file, values)) if built_in_text(file).is_some() || Path::new(file).is_file() => {
            (file, Wanted::Named(values))
        }
        _ => (name, Wanted::All),
    }
}

/// The first part of the names of the tests in a folder.
pub(crate) fn folder_name(folder: &Path) -> String {
    // A path such as `.` has no name of its own.
    let named = if folder.file_name().is_some() {
        folder.to_owned()
    } else {
        folder.join(".").canonicalize().unwrap_or_default()
    };
    let name = named.file_name().unwrap_or_default().to_string_lossy();
    if names::is_plain_name(&name) { name.into_owned() } else { "tests".to_owned() }
}

impl Rule {
    /// Appends its source to a `text`, if it has one.
    pub(crate) fn cited(&self, text: &str) -> String {
        if self.source.is_empty() { text.to_owned() } else { format!("{text} ({})", self.source) }
    }
}

impl TestFile {
    /// Returns the tests of the built-in file with a name such as `raft/half`; `None` if there is no such
    /// file.
    pub fn built_in(name: &str, wanted: Wanted<'_>) -> Option<Vec<Self>> {
        let text = built_in_text(name).filter(|_| built_in_names().any(|known| known == name))?;
        let source = SourceFile { file: name, text };

        // A series asks several times for each of its hundreds of cases, so each can be found by its name.
        static PARSED: Mutex<BTreeMap<String, Vec<TestFile>>> = Mutex::new(BTreeMap::new());
        let key = |wanted: Wanted<'_>| format!("{name} {wanted:?}");
        if let Some(known) = PARSED.lock().get(&key(wanted)) {
            return Some(known.clone());
        }

        let tests = Self::parse(name, &source, wanted).expect("a test parses the built-in files");
        let mut parsed = PARSED.lock();
        for test in &tests {
            let own = test.combination.as_deref().map_or(Wanted::All, Wanted::Named);
            parsed.insert(key(own), vec![test.clone()]);
        }
        parsed.insert(key(wanted), tests.clone());
        Some(tests)
    }

    /// Parses the `text` of a user's file.
    pub(crate) fn from_file(path: &Path, text: &str, wanted: Wanted<'_>) -> Result<Vec<Self>> {
        let file = path.to_string_lossy();
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        // The options of its runs name the file in a list.
        if !names::is_plain_name(&stem) || file.contains(',') {
            return Err(Error::usage(format!("{file}: this is no usable name for a test"))
                .help("use only letters, digits and `-` in its name, and no comma in its path"));
        }

        let name = format!("{}/{stem}", folder_name(path.parent().unwrap_or(Path::new(""))));
        Self::parse(&name, &SourceFile { file: &file, text }, wanted)
    }

    fn parse(name: &str, source: &SourceFile<'_>, wanted: Wanted<'_>) -> Result<Vec<Self>> {
        let refuse = |error: toml::de::Error| source.toml_error(&error).help(HELP);
        let mut table = DeTable::parse(source.text).map_err(refuse)?;
        check_fields(table.get_ref(), source)?;

        let alternatives =
            Alternatives::deserialize(take(&mut table, &ALTERNATIVE_FIELDS)).map_err(refuse)?;
        let mut combinations = alternatives
            .combinations()
            .map_err(|message| Error::usage(format!("{}: {message}", source.file)).help(HELP))?;
        combinations
            .retain(|combination| wanted.includes(name, &combination.name(), combination.is_in_sample));

        let parse = |combination: &Combination<'_>| {
            Self::parse_combination(name, source, table.clone(), combination).map_err(|error| {
                match &*combination.name() {
                    "" => error,
                    values => error.within(format!("the combination {values}")),
                }
            })
        };
        combinations.iter().map(parse).collect()
    }

    fn parse_combination(
        name: &str,
        source: &SourceFile<'_>,
        mut table: Spanned<DeTable<'_>>,
        combination: &Combination<'_>,
    ) -> Result<Self> {
        let refuse = |error: toml::de::Error| source.toml_error(&error).help(HELP);
        fill_parts(table.get_mut(), combination, source)?;

        let rule = Rule::deserialize(take(&mut table, &RULE_FIELDS)).map_err(refuse)?;
        let mut own = OwnFields::deserialize(take(&mut table, &OWN_FIELDS)).map_err(refuse)?;
        for further in &mut own.also {
            further.promise = further.promise.or(rule.promise);
        }
        let mut test = Self {
            name: name.to_owned(),
            combination: Some(combination.name()).filter(|name| !name.is_empty()),
            is_in_sample: combination.is_in_sample,
            rules: [vec![rule], own.also].concat(),
            requires: own.requires,
            features: own.features,
            control: None,
            runs: own.runs.unwrap_or(RUNS),
            small_limits: own.small_limits,
            steps: None,
        };

        // Only the fields of the scenario are left in the table.
        match (own.scenario, table.get_ref().keys().next()) {
            (Some(_), Some(field)) => {
                let message = format!("a test that names a `scenario` cannot have `{}`", field.get_ref());
                return Err(source.error(field.span().start, &message).help(HELP));
            }
            (Some(named), None) if test.combination.is_some() => {
                let message = "a test that names a `scenario` cannot have `alternatives`";
                return Err(source.error(named.span().start, &message).help(HELP));
            }
            (Some(named), None) => test.requires.scenario = Some(beside(source.file, named.get_ref())),
            (None, _) => {
                let mut scenario = Scenario::deserialize(toml::Deserializer::from(table)).map_err(refuse)?;
                test.take_values(combination, &mut scenario);
                test.set_steps(scenario.parsed(&test.with_combination(name), source)?);
                test.requires.scenario = Some(test.with_combination(source.file));
            }
        }

        if let Some(control) = own.control {
            let refuse = |message| source.error(control.span().start, &message).help(HELP);
            control.get_ref().check(test.steps.as_deref()).map_err(refuse)?;
            test.control = Some(control.into_inner());
        }
        Ok(test)
    }

    /// Applies what the values of a combination change, apart from the parts.
    fn take_values(&mut self, combination: &Combination<'_>, scenario: &mut Scenario) {
        for value in combination.values() {
            self.runs = value.runs.unwrap_or(self.runs);
            self.features.extend(&value.features);
            self.rules[0].needs.extend_from_slice(&value.needs);
            scenario.prefers = value.prefers.over(&scenario.prefers);
            if let Some(nodes) = &value.nodes {
                scenario.nodes.clone_from(nodes);
            }
        }

        let clauses = [&*scenario.about].into_iter().filter(|own| !own.is_empty()).chain(combination.about());
        scenario.about = clauses.collect::<Vec<_>>().join("; ");
    }

    /// Appends its combination, if it has one, to a name of its file.
    pub(crate) fn with_combination(&self, file: &str) -> String {
        self.combination.as_ref().map_or(file.to_owned(), |values| format!("{file}/{values}"))
    }

    fn set_steps(&mut self, mut scenario: Scenario) {
        self.requires.rate = self.requires.rate.or(scenario.prefers.rate);
        if self.requires.rate.is_none() && scenario.has_step_commands() {
            self.requires.rate = Some(RATE_IN_SUITE);
            scenario.prefers.rate = Some(RATE_AS_SCENARIO);
        }
        self.steps = Some(Arc::new(scenario));
    }

    /// Its name within its folder, such as `half`.
    pub fn short_name(&self) -> &str {
        self.name.split_once('/').map_or(&self.name, |(_, short)| short)
    }

    /// The value of `--scenario` that runs its steps.
    pub fn scenario(&self) -> &str {
        self.requires.scenario.as_deref().unwrap_or_default()
    }
}

/// Refuses a field that no part of a test has.
fn check_fields(table: &DeTable<'_>, source: &SourceFile<'_>) -> Result<()> {
    let known = [&RULE_FIELDS[..], &SCENARIO_FIELDS, &ALTERNATIVE_FIELDS, &OWN_FIELDS].concat();
    let Some(field) = table.keys().find(|field| !known.contains(&field.get_ref().as_ref())) else {
        return Ok(());
    };

    let help = match names::nearest(field.get_ref(), &known) {
        Some(meant) => format!("did you mean `{meant}`? {HELP}"),
        None => {
            format!("each .toml file in a folder of tests is a test, so keep others in a subfolder\n{HELP}")
        }
    };
    Err(source.error(field.span().start, &format!("a test has no field `{}`", field.get_ref())).help(help))
}

/// Replaces the parts in all texts of a table, which keep their positions in the file.
fn fill_parts(table: &mut DeTable<'_>, combination: &Combination<'_>, source: &SourceFile<'_>) -> Result<()> {
    for (_, value) in table.iter_mut() {
        let start = value.span().start;
        match value.get_mut() {
            DeValue::String(text) => {
                *text = combination
                    .fill(text)
                    .map_err(|message| source.error(start, &message).help(HELP))?
                    .into();
            }
            DeValue::Table(inner) => fill_parts(inner, combination, source)?,
            _ => {}
        }
    }
    Ok(())
}

/// Moves some fields out of a table. They keep their positions in the file, which serde's `flatten` would
/// lose.
fn take<'a>(table: &mut Spanned<DeTable<'a>>, fields: &[&str]) -> toml::Deserializer<'a> {
    let taken = fields.iter().filter_map(|&field| table.get_mut().remove_entry(field)).collect();
    Spanned::new(table.span(), taken).into()
}

/// Makes the paths in a list of scenarios relative to a file.
fn beside(file: &str, list: &str) -> String {
    let mut items = Vec::new();
    for item in list.split(',').map(str::trim) {
        if super::scenario::is_path(item) {
            items.push(Path::new(file).with_file_name(item).display().to_string());
        } else {
            items.push(item.to_owned());
        }
    }
    items.join(",")
}

//! Reads scenarios: scripts with choices, and with optional expectations. `docs/scenarios.md` describes the
//! notation.
//!
//! A file has one table per scenario. To add a built-in one, add a table to
//! `harness/suites/scenarios/common.toml`. The steps of a [test](super::test_file) are a scenario too.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use nemesis::faults::{BEFORE, KILL, Needs, POWER_LOSS, Params};
use nemesis::script::{Expectation, Injection, Line, Origin, Script, alternatives};
use nemesis::targets::{Target, TargetError};
use serde::Deserialize;
use systems::error::{Error, Result};
use systems::names;
use systems::program::sha256_of;
use toml::Spanned;

use super::test_file::{self, TestFile, Wanted};
use super::{RunSpec, shorthand};
use crate::spec::Mode;

/// The scenarios that are useful on any system, in the order of their file.
pub static SCENARIOS: LazyLock<Vec<Arc<Scenario>>> =
    LazyLock::new(|| read_built_in("common.toml", include_str!("../../suites/scenarios/common.toml")));

/// The steps of the built-in tests.
static TESTS: LazyLock<Vec<Arc<Scenario>>> = LazyLock::new(|| {
    let tests = test_file::built_in_names().filter_map(|name| TestFile::built_in(name, Wanted::Sample));
    tests.flatten().filter_map(|test| test.steps).collect()
});

/// The names that the steps of tests had as scenarios of their own, each with the name of its test. The
/// coverage of earlier nights contains them.
static FORMER_NAMES: LazyLock<BTreeMap<String, String>> = LazyLock::new(|| {
    toml::from_str(include_str!("../../suites/scenarios/former-names.toml"))
        .expect("a test resolves them all")
});

/// The scenarios that reproduce one planted bug, or show one property.
pub static REPRODUCTIONS: LazyLock<Vec<Arc<Scenario>>> = LazyLock::new(|| {
    let properties = read_built_in("properties.toml", include_str!("../../suites/scenarios/properties.toml"));
    [read_built_in("bugs/scenarios.toml", raft_kv::bugs::SCENARIOS), properties].concat()
});

fn read_built_in(file: &str, text: &str) -> Vec<Arc<Scenario>> {
    read(file, text).expect("a test parses the built-in scenarios")
}

/// Returns all scenarios that `--scenario` knows by name. Each list is parsed only if it is reached.
pub fn all() -> impl Iterator<Item = &'static Arc<Scenario>> + Clone {
    [&SCENARIOS, &REPRODUCTIONS, &TESTS].into_iter().flat_map(|list| list.iter())
}

/// Returns the name that a built-in scenario has now.
pub(crate) fn present_name(name: &str) -> &str {
    FORMER_NAMES.get(name).map_or(name, String::as_str)
}

/// Returns the scenarios that are not the steps of a test, grouped by topic, in the order of their files.
pub fn by_topic() -> Vec<(&'static str, Vec<&'static Scenario>)> {
    let mut topics = Vec::<(&str, Vec<&Scenario>)>::new();
    for scenario in SCENARIOS.iter().chain(&*REPRODUCTIONS) {
        match topics.iter_mut().find(|(topic, _)| *topic == scenario.topic) {
            Some((_, scenarios)) => scenarios.push(scenario),
            None => topics.push((&scenario.topic, vec![scenario])),
        }
    }
    topics
}

/// The table that makes a file a regression scenario, which the module `failures` reads.
pub(crate) const REGRESSION: &str = "regression";
/// The limit of `repeat`.
pub(crate) const REPEAT_MAX: usize = 100;

const NOTATION: &str = "`harness list docs scenarios.md` describes the notation. An example:
[returning-leader]
steps = '''
partition leader
until successor
heal
expect truncation
'''";

/// A scenario.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table such as [my-scenario] with `steps`")]
pub struct Scenario {
    /// The name of its table.
    #[serde(skip)]
    pub name: String,
    /// The SHA-256 of its file, by which a series notices a change.
    #[serde(skip)]
    pub(crate) digest: String,
    /// The heading under which `harness list scenarios` shows a built-in scenario.
    #[serde(default)]
    topic: String,
    /// What happens, in one line.
    #[serde(default)]
    pub about: String,
    /// The defaults of options, such as `pre-vote=off`. A run leaves out those that the system or the user's
    /// options do not allow.
    #[serde(default, deserialize_with = "options")]
    pub(crate) prefers: RunSpec,
    /// The sizes of clusters for which it is drawn; by default, 3 nodes or more. The first is the default of
    /// `--nodes`.
    #[serde(default)]
    pub(crate) nodes: Vec<u16>,
    /// How many times in a row it runs; by default once.
    pub(crate) repeat: Option<usize>,
    /// Whether each node becomes the leader and is read at the end of the run, unless the replicas can be
    /// compared directly.
    #[serde(default, rename = "each-node-leads")]
    pub(crate) each_node_leads: bool,
    /// The targets from which the definition of each role is drawn.
    #[serde(default)]
    pub(crate) roles: BTreeMap<String, RoleChoice>,
    steps: Spanned<String>,
    /// The alternatives of each line, without the expectations.
    #[serde(skip)]
    pub(crate) lines: Vec<Vec<Line>>,
    /// For each line, the position of the line whose choice it follows. That is its own, except that step
    /// commands with the same text choose alike, so that a script can rehearse exactly what it does later.
    #[serde(skip)]
    pub(crate) chooses_like: Vec<usize>,
    /// For each line, the text and the place that it has in the file.
    #[serde(skip)]
    pub(crate) origins: Vec<Origin>,
    /// What a run of it must show.
    #[serde(skip)]
    pub(crate) expectations: Vec<Expectation>,
}

/// `leader`, or a choice such as `{leader|follower}`.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct RoleChoice(pub Vec<Target>);

impl TryFrom<String> for RoleChoice {
    type Error = TargetError;

    fn try_from(text: String) -> Result<Self, TargetError> {
        text.trim_matches(['{', '}']).split('|').map(str::parse).collect::<Result<_, _>>().map(Self)
    }
}

pub(crate) fn options<'de, D: serde::Deserializer<'de>>(text: D) -> Result<RunSpec, D::Error> {
    let refuse = serde::de::Error::custom;
    let spec = RunSpec::from_settings(&String::deserialize(text)?).map_err(|error| refuse(error.message))?;
    // A scenario may come from anyone, so it must not choose programs.
    let others =
        [&spec.cluster.system, &spec.cluster.binary, &spec.other_version, &spec.faults, &spec.scenario];
    if others.into_iter().any(Option::is_some) {
        return Err(refuse(
            "only the command line can choose the system, its programs or the faults".to_owned(),
        ));
    }
    Ok(spec)
}

/// Returns the scenarios that a value of `--scenario` names: built-in ones, or those in files.
///
/// # Errors
///
/// Fails if a name is unknown, or if a file has a mistake.
pub(crate) fn select(list: &str) -> Result<Vec<Arc<Scenario>>> {
    let mut selected = Vec::new();
    for name in list.split(',').map(str::trim) {
        let (file, wanted) = test_file::split_combination(name);
        let before = selected.len();
        if is_path(file) {
            selected.extend(read_file(Path::new(file), wanted)?);
        } else if let Some(tests) = TestFile::built_in(file, wanted) {
            for test in tests {
                selected
                    .extend(test.steps.clone().map_or_else(|| select(test.scenario()), |own| Ok(vec![own]))?);
            }
        } else if let Some(test) = FORMER_NAMES.get(name) {
            return Err(Error::usage(format!("the scenario `{name}` is now the test `{test}`"))
                .help(format!("write `{test}` instead")));
        } else {
            selected.push(Arc::clone(names::find("scenario", name, all(), |scenario| &scenario.name)?));
        }

        if let (Wanted::Named(values), true) = (wanted, selected.len() == before) {
            return Err(Error::usage(format!("{file} has no combination `{values}`")).help(
                "join one value of each list of its `alternatives` with `+`, in the order of the lists",
            ));
        }
    }
    Ok(selected)
}

/// Whether an item of `--scenario` is a path. The name of a built-in test only looks like one.
pub(super) fn is_path(name: &str) -> bool {
    let is_in_folder_of = |test: &str| Path::new(test).parent() == Path::new(name).parent();
    name.contains('.') || (name.contains('/') && !test_file::built_in_names().any(is_in_folder_of))
}

/// Reads the scenarios of a file, or the steps of a test.
fn read_file(path: &Path, wanted: Wanted<'_>) -> Result<Vec<Arc<Scenario>>> {
    let text = systems::file::read(path)?;
    if !test_file::is_test(&text) {
        return read(&path.to_string_lossy(), &text);
    }

    // To follow the name could lead in a circle.
    let steps = |test: TestFile| {
        test.steps.clone().ok_or_else(|| {
            Error::usage(format!("{}: this test has no steps of its own", path.display()))
                .help(format!("name its scenario instead: {}", test.scenario()))
        })
    };
    TestFile::from_file(path, &text, wanted)?.into_iter().map(steps).collect()
}

/// Parses the text of a file. An error names the file, the line and the column.
pub(crate) fn read(file: &str, text: &str) -> Result<Vec<Arc<Scenario>>> {
    let source = SourceFile { file, text };
    let tables = toml::de::DeTable::parse(text).and_then(|mut tables| {
        tables.get_mut().remove(REGRESSION);
        BTreeMap::<String, Scenario>::deserialize(toml::Deserializer::from(tables))
    });
    let mut scenarios = BTreeMap::new();
    for (name, table) in tables.map_err(|error| source.toml_error(&error))? {
        let scenario = table.parsed(&name, &source)?;
        scenarios.insert(scenario.steps.span().start, Arc::new(scenario));
    }
    if scenarios.is_empty() {
        return Err(source.error(0, &"the file has no scenario").help(NOTATION));
    }
    Ok(scenarios.into_values().collect())
}

pub(super) struct SourceFile<'a> {
    pub file: &'a str,
    pub text: &'a str,
}

impl SourceFile<'_> {
    pub(super) fn toml_error(&self, error: &toml::de::Error) -> Error {
        self.error(error.span().map_or(0, |span| span.start), &error.message())
    }

    /// An error that quotes the line, and points at the byte with this offset.
    pub(super) fn error(&self, offset: usize, message: &dyn Display) -> Error {
        let before: Vec<_> = self.text[..self.text.floor_char_boundary(offset)].split('\n').collect();
        let line = before.len();
        let column = before[line - 1].chars().count() + 1;
        let quoted = self.text.lines().nth(line - 1).unwrap_or_default();
        Error::usage(format!("{}:{line}:{column}: {message}\n{quoted}\n{:>column$}", self.file, "^"))
            .help("`harness list docs scenarios.md` describes the notation")
    }
}

/// What the parser knows about the lines before the next one.
#[derive(Default)]
struct EarlierLines {
    faults: usize,
    /// The number of the fault that has each label.
    labels: BTreeMap<String, usize>,
    /// The position at which each text has first occurred.
    positions: BTreeMap<String, usize>,
}

impl Scenario {
    /// Completes a scenario that was deserialized from `source`.
    pub(super) fn parsed(self, name: &str, source: &SourceFile<'_>) -> Result<Self> {
        let mut scenario = Self { name: name.to_owned(), digest: sha256_of(source.text.as_bytes()), ..self };
        scenario.parse_steps(source)?;
        Ok(scenario)
    }

    /// Returns the scenario with only one line, so that the line can be checked with the roles.
    pub(crate) fn with_only(&self, line: Line) -> Self {
        Self { roles: self.roles.clone(), lines: vec![vec![line]], ..Self::empty(&self.name, "") }
    }

    pub(crate) fn has_step_commands(&self) -> bool {
        self.lines.iter().flatten().any(Line::is_step_command)
    }

    /// Whether it has a line that no run can inject without this capability.
    pub fn needs(&self, needs: Needs) -> bool {
        let has_need =
            |line: &Line| matches!(line, Line::Inject(injection, _) if injection.fault.needs == needs);
        self.lines.iter().any(|alternatives| alternatives.iter().all(has_need))
    }

    /// Returns the scenario with a kill in place of each power loss, and without its other disk faults.
    pub(crate) fn without_disk_faults(&self) -> Self {
        // A series must not mix its results with those of the original.
        let mut scenario = Self { digest: format!("{} without disk faults", self.digest), ..self.clone() };
        for line in scenario.lines.iter_mut().flatten() {
            match line {
                Line::Inject(Injection { fault, target, .. }, _) if fault.name == POWER_LOSS.name => {
                    let kill = Injection { fault: &KILL, params: Params::default(), target: target.clone() };
                    *line = Line::Inject(kill, Vec::new());
                }
                Line::Inject(Injection { fault, .. }, _) if fault.needs == Needs::Disks => {
                    *line = Line::Nothing;
                }
                _ => {}
            }
        }
        scenario
    }

    /// Makes a scenario from its parts.
    pub(crate) fn generate(
        name: &str,
        roles: BTreeMap<String, RoleChoice>,
        nodes: Vec<u16>,
        prefers: RunSpec,
        steps: &str,
    ) -> Result<Self> {
        let mut scenario = Self { prefers, nodes, roles, ..Self::empty(name, steps) };
        scenario.parse_steps(&SourceFile { file: name, text: steps })?;
        Ok(scenario)
    }

    /// A scenario whose steps are not parsed yet.
    fn empty(name: &str, steps: &str) -> Self {
        Self {
            name: name.to_owned(),
            digest: String::new(),
            topic: String::new(),
            about: String::new(),
            prefers: RunSpec::default(),
            nodes: Vec::new(),
            repeat: None,
            each_node_leads: false,
            roles: BTreeMap::new(),
            steps: Spanned::new(0..steps.len(), steps.to_owned()),
            lines: Vec::new(),
            chooses_like: Vec::new(),
            origins: Vec::new(),
            expectations: Vec::new(),
        }
    }

    /// Whether it asserts something. Counters add up over a run, so such a scenario must run alone.
    pub(crate) fn has_assertions(&self) -> bool {
        self.expectations.iter().any(|expected| expected.bound.is_asserted)
    }

    /// Whether it begins with `kill:before=boot`, so that a run can have it only once.
    pub(crate) fn has_late_founder(&self) -> bool {
        let is_late = |line: &Line| matches!(line, Line::Inject(fault, _) if fault.params.optional_word(BEFORE.name).is_some());
        self.lines.first().is_some_and(|lines| lines.iter().any(is_late))
    }

    /// How often it runs in a row.
    pub(crate) fn repetitions(&self) -> u64 {
        self.repeat.unwrap_or(1) as u64
    }

    fn parse_steps(&mut self, source: &SourceFile<'_>) -> Result<()> {
        let mut end = self.steps.span().start;
        if !(1..=REPEAT_MAX as u64).contains(&self.repetitions()) {
            return Err(source.error(end, &"a scenario's `repeat` must be 1 to 100"));
        }

        let mut earlier = EarlierLines::default();
        let steps = self.steps.get_ref().clone();
        let written = source.text.get(self.steps.span()).unwrap_or_default();
        let is_verbatim = steps.lines().all(|text| written.contains(text.trim()));
        for text in steps.lines().map(str::trim) {
            // A line with escapes is not found, and gets the position of the previous one.
            // One from a part of a test stands elsewhere in the file, so the next may come before it.
            let find = |from: usize| source.text[from..].find(text).map(|distance| from + distance);
            let found = find(end).or_else(|| find(self.steps.span().start));
            let start = found.unwrap_or(end);
            end = found.map_or(end, |start| start + text.len());
            // A generated scenario has no file. Among parts, only a text that occurs once has a certain
            // place.
            let is_certain =
                !self.digest.is_empty() && (is_verbatim || source.text.matches(text).count() == 1);
            let line =
                found.filter(|_| is_certain).map(|start| source.text[..start].matches('\n').count() + 1);
            let text = text.split('#').next().unwrap_or_default().trim_end();
            if text.is_empty() {
                continue;
            }

            match shorthand::expand(text, earlier.faults).map_err(|forms| source.error(start, &forms))? {
                // The file does not have these lines, so an error points at the shorthand.
                Some(lines) => {
                    for line in lines {
                        self.add_line(&line, &mut earlier, &|_, message| source.error(start, message))?;
                    }
                }
                None => {
                    self.add_line(text, &mut earlier, &|offset, message| {
                        source.error(start + offset, message)
                    })?;
                }
            }
            let added = 0..self.lines.len() - self.origins.len();
            self.origins.extend(added.map(|nth| Origin { line, text: text.to_owned(), continues: nth > 0 }));
        }

        if self.lines.is_empty() {
            return Err(source
                .error(self.steps.span().start, &"`steps` of the scenario is empty")
                .help(NOTATION));
        }
        for lines in &self.lines {
            if let Line::Inject(injection, _) = &lines[0]
                && matches!(injection.fault.needs, Needs::Steps | Needs::Threads)
            {
                self.prefers.mode = Some(Mode::Stepped);
            }
        }
        Ok(())
    }

    /// Parses one line. `error` points at an offset within it.
    fn add_line(
        &mut self,
        text: &str,
        earlier: &mut EarlierLines,
        error: &dyn Fn(usize, &dyn Display) -> Error,
    ) -> Result<()> {
        let (label, text) = without_labels(text, &earlier.labels)
            .map_err(|(offset, label)| error(offset, &format!("no earlier fault has the label `{label}`")))?;
        let lines = alternatives(&text).map_err(|mistake| error(mistake.offset, &mistake))?;
        if let Some(label) = label
            && (!lines[0].is_fault() || earlier.labels.insert(label.to_owned(), earlier.faults + 1).is_some())
        {
            return Err(error(0, &"only a fault can have a label, and each needs its own"));
        }
        if let [Line::Expect(expectation)] = &lines[..] {
            self.expectations.push(expectation.clone());
            return Ok(());
        }

        let mut script = Script::default();
        script.roles.extend(self.roles.iter().map(|(name, choice)| (name.clone(), choice.0[0].clone())));
        for line in &lines {
            if let Some(reason) = self.misplacement(line, &lines) {
                return Err(error(0, &reason));
            }
            if let Some(step) = line.draw(nemesis::Timers::usual(1), &mut nemesis::Rng::new(0, 0)) {
                script.check(&step, earlier.faults, u16::MAX).map_err(|mistake| error(0, &mistake))?;
            }
        }
        earlier.faults += usize::from(lines[0].is_fault());

        let position = self.lines.len();
        let first = *earlier.positions.entry(text).or_insert(position);
        self.chooses_like.push(if lines.iter().any(Line::is_step_command) { first } else { position });
        self.lines.push(lines);
        Ok(())
    }

    /// Says why `line`, which is one of the `choices` for the next step, is not allowed there.
    fn misplacement(&self, line: &Line, choices: &[Line]) -> Option<&'static str> {
        let has_own_faults = |line: &Line| matches!(line, Line::Rounds(_) | Line::BareMajority);
        let is_late = line.is_fault() && self.lines.iter().any(|earlier| has_own_faults(&earlier[0]));
        if is_late || (has_own_faults(line) && choices.len() > 1) {
            return Some(
                "`rounds` and `bare-majority` have their own faults, so they cannot be alternatives, and no fault can follow them",
            );
        }
        if line.is_fault() != choices[0].is_fault() || matches!(line, Line::Expect(_)) {
            return Some("a choice is either among faults and `-`, or among heals and waits");
        }
        None
    }
}

/// Returns the label of a line such as `cut = partition leader`, and the line in the notation of plans, in
/// which a heal names faults by their `numbers`. Spaces fill the gaps, so that errors keep their columns.
/// Fails with the offset of an unknown label.
fn without_labels<'a>(
    line: &'a str,
    numbers: &BTreeMap<String, usize>,
) -> Result<(Option<&'a str>, String), (usize, &'a str)> {
    let is_label = |word: &str| {
        word.starts_with(|first: char| first.is_ascii_alphabetic())
            && word.chars().all(|character| character.is_ascii_alphanumeric() || character == '-')
    };
    let label = line.split_once(" = ").map(|(label, _)| label).filter(|label| is_label(label));
    let start = label.map_or(0, |label| label.len() + " = ".len());

    let mut plain = " ".repeat(start);
    let mut offset = start;
    let mut is_in_heal = false;
    for part in line[start..].split_inclusive([' ', '{', '|', '}']) {
        let word = part.trim_end_matches([' ', '{', '|', '}']);
        // In `{heal cut|wait 0}`, a heal ends with its alternative. In `heal {cut|kill}`, it does not.
        if is_in_heal && is_label(word) && word != "heal" {
            let number = numbers.get(word).ok_or((offset, word))?;
            plain += &format!("{number:<width$}{}", &part[word.len()..], width = word.len());
        } else {
            plain += part;
        }

        is_in_heal =
            (is_in_heal || word == "heal") && (line.starts_with("heal") || !part.ends_with(['|', '}']));
        offset += part.len();
    }
    Ok((label, plain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_built_in_scenario_has_a_common_topic_and_steps_of_its_own() {
        for (topic, scenarios) in by_topic() {
            assert!(!topic.is_empty() && scenarios.len() > 1, "the topic of {}", scenarios[0].name);
        }
        let mut names = BTreeMap::new();
        for scenario in all() {
            let Scenario { name, steps, .. } = &**scenario;
            assert_eq!(names.insert(steps.get_ref(), name), None, "{name} is a duplicate");
        }
    }

    #[test]
    fn each_former_name_is_refused_with_the_name_of_its_test() {
        assert_eq!(present_name("two-of-four"), "raft/half");
        for (former, test) in &*FORMER_NAMES {
            assert!(select(former).expect_err(former).message.contains(test), "{former}");
            assert_eq!(select(test).expect(test)[0].name, *test);
        }
    }

    fn parse(steps: &str) -> Result<String> {
        let scenario =
            read("file", &format!("[a]\nsteps = '''\n{}'''", steps.replace("; ", "\n")))?.remove(0);
        Ok(format!("{:?} {:?}", scenario.lines, scenario.chooses_like))
    }

    #[test]
    fn a_shorthand_is_the_same_as_its_lines() {
        let opening = "deliver all; elect n1; deliver all; write 1 at n1; deliver all";
        let ending = "until injected; heal down; until healed; wait 0.05";
        for (short, long) in [
            ("opening; deliver all", format!("hold all; wait 0.1; {opening}; deliver all")),
            ("restart = kill n1; heal restart", "kill n1; heal 1".to_owned()),
            ("opening synced", format!("hold all; wait 0.1; sync at all; {opening}")),
            ("pause n2; restart n1 # why", format!("pause n2; down = kill n1; {ending}")),
            (
                "optional restart {n1|n2} by power-loss:mode=strict; cut = partition n3; heal cut",
                format!("down = optional power-loss:mode=strict {{n1|n2}}; {ending}; partition n3; heal 2"),
            ),
        ] {
            assert_eq!(parse(short).expect(short), parse(&long).expect(&long));
        }
    }

    #[test]
    fn a_mistake_in_a_shorthand_points_at_its_line() {
        for (line, message) in [
            ("restart", "write `restart TARGET`"),
            ("restart @unknown", "unknown"),
            ("restart n1 by klil", "klil"),
            ("optional opening", "write `opening`"),
            ("down = restart n1", "cannot have a label"),
        ] {
            let error = parse(&format!("wait 1; {line}")).expect_err(line).message;
            assert!(error.starts_with("file:4:1: ") && error.contains(message), "{error}");
        }
    }
}

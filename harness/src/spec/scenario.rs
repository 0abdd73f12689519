//! Reads scenarios: scripts with choices, and with optional expectations. `docs/scenarios.md` describes the
//! notation.
//!
//! A file has one table per scenario. To add a built-in one, add a table to
//! `harness/suites/scenarios/common.toml`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use nemesis::faults::{BEFORE, KILL, Needs, POWER_LOSS, Params};
use nemesis::script::{Expectation, Injection, Line, Script, alternatives};
use nemesis::targets::{Target, TargetError};
use serde::Deserialize;
use systems::error::{Error, Result};
use systems::names;
use systems::program::sha256_of;
use toml::Spanned;

use super::RunSpec;
use crate::spec::Mode;

/// The built-in scenarios, in the order of their files.
pub static SCENARIOS: LazyLock<Vec<Arc<Scenario>>> = LazyLock::new(|| {
    let common = read_built_in("common.toml", include_str!("../../suites/scenarios/common.toml"));
    [common, RAFT_RULES.clone()].concat()
});

/// Those of them that stage the rules of the suite `raft`.
pub(crate) static RAFT_RULES: LazyLock<Vec<Arc<Scenario>>> =
    LazyLock::new(|| read_built_in("raft.toml", include_str!("../../suites/scenarios/raft.toml")));

/// The scenarios that reproduce one planted bug, or test one rule.
pub static REPRODUCTIONS: LazyLock<Vec<Arc<Scenario>>> = LazyLock::new(|| {
    let properties = read_built_in("properties.toml", include_str!("../../suites/scenarios/properties.toml"));
    [read_built_in("bugs/scenarios.toml", raft_kv::bugs::SCENARIOS), properties].concat()
});

fn read_built_in(file: &str, text: &str) -> Vec<Arc<Scenario>> {
    read(file, text).expect("a test parses the built-in scenarios")
}

/// Returns all scenarios that `--scenario` knows by name, grouped by topic, in the order of their files.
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

const NOTATION: &str = "docs/scenarios.md describes the notation. An example:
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
        if name.contains(['.', '/']) {
            selected.extend(read(name, &systems::file::read(Path::new(name))?)?);
        } else {
            // The reproductions are parsed only if they are needed.
            let known = SCENARIOS.iter().chain(std::iter::once(()).flat_map(|()| REPRODUCTIONS.iter()));
            selected.push(Arc::clone(names::find("scenario", name, known, |scenario| &scenario.name)?));
        }
    }
    Ok(selected)
}

/// Parses the text of a file. An error names the file, the line and the column.
pub(crate) fn read(file: &str, text: &str) -> Result<Vec<Arc<Scenario>>> {
    let source = SourceFile { file, text };
    let tables = toml::de::DeTable::parse(text).and_then(|mut tables| {
        tables.get_mut().remove(REGRESSION);
        BTreeMap::<String, Scenario>::deserialize(toml::Deserializer::from(tables))
    });
    let tables =
        tables.map_err(|error| source.error(error.span().map_or(0, |span| span.start), &error.message()))?;
    let digest = sha256_of(text.as_bytes());
    let mut scenarios = BTreeMap::new();
    for (name, table) in tables {
        let mut scenario = Scenario { name, digest: digest.clone(), ..table };
        scenario.parse_steps(&source)?;
        scenarios.insert(scenario.steps.span().start, Arc::new(scenario));
    }
    if scenarios.is_empty() {
        return Err(source.error(0, &"the file has no scenario").help(NOTATION));
    }
    Ok(scenarios.into_values().collect())
}

struct SourceFile<'a> {
    file: &'a str,
    text: &'a str,
}

impl SourceFile<'_> {
    /// An error that quotes the line, and points at the byte with this offset.
    fn error(&self, offset: usize, message: &dyn Display) -> Error {
        let before: Vec<_> = self.text[..self.text.floor_char_boundary(offset)].split('\n').collect();
        let line = before.len();
        let column = before[line - 1].chars().count() + 1;
        let quoted = self.text.lines().nth(line - 1).unwrap_or_default();
        Error::usage(format!("{}:{line}:{column}: {message}\n{quoted}\n{:>column$}", self.file, "^"))
            .help("docs/scenarios.md describes the notation")
    }
}

impl Scenario {
    /// Whether it has a line that no run can inject without this capability.
    pub fn needs(&self, needs: Needs) -> bool {
        let has_need =
            |line: &Line| matches!(line, Line::Inject(injection, _) if injection.fault.needs == needs);
        self.lines.iter().any(|alternatives| alternatives.iter().all(has_need))
    }

    /// Returns it with a kill in place of each power loss, and without its other disk faults.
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
        let mut scenario = Self {
            name: name.to_owned(),
            digest: String::new(),
            topic: String::new(),
            about: String::new(),
            prefers,
            nodes,
            repeat: None,
            each_node_leads: false,
            roles,
            steps: Spanned::new(0..steps.len(), steps.to_owned()),
            lines: Vec::new(),
            chooses_like: Vec::new(),
            expectations: Vec::new(),
        };
        scenario.parse_steps(&SourceFile { file: name, text: steps })?;
        Ok(scenario)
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
        let roles = self.roles.iter().map(|(name, choice)| (name.clone(), choice.0[0].clone()));
        let script = Script { roles: roles.collect(), ..Script::default() };
        let mut faults = 0;
        let mut labels = BTreeMap::new();
        let mut first_positions = BTreeMap::new();
        for text in self.steps.get_ref().lines().map(str::trim) {
            // A line with escapes is not found, and gets the position of the previous one.
            let found = source.text[end..].find(text).map(|distance| end + distance);
            let start = found.unwrap_or(end);
            end = found.map_or(end, |start| start + text.len());
            let text = text.split('#').next().unwrap_or_default().trim_end();
            if text.is_empty() {
                continue;
            }
            let (label, text) = without_labels(text, &labels).map_err(|(offset, label)| {
                source.error(start + offset, &format!("no earlier fault has the label `{label}`"))
            })?;
            let lines = alternatives(&text).map_err(|error| source.error(start + error.offset, &error))?;
            if let Some(label) = label
                && (!lines[0].is_fault() || labels.insert(label, faults + 1).is_some())
            {
                return Err(source.error(start, &"only a fault can have a label, and each needs its own"));
            }
            if let [Line::Expect(expectation)] = &lines[..] {
                self.expectations.push(expectation.clone());
                continue;
            }
            for line in &lines {
                if let Some(reason) = self.misplacement(line, &lines) {
                    return Err(source.error(start, &reason));
                }
                if let Some(step) = line.draw(nemesis::Timers::usual(1), &mut nemesis::Rng::new(0, 0)) {
                    script.check(&step, faults, u16::MAX).map_err(|error| source.error(start, &error))?;
                }
            }
            faults += usize::from(lines[0].is_fault());

            let position = self.lines.len();
            let first = *first_positions.entry(text).or_insert(position);
            self.chooses_like.push(if lines.iter().any(Line::is_step_command) { first } else { position });
            self.lines.push(lines);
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
    numbers: &BTreeMap<&str, usize>,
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
        let mut names = BTreeMap::new();
        for (topic, scenarios) in by_topic() {
            assert!(!topic.is_empty() && scenarios.len() > 1, "the topic of {}", scenarios[0].name);
            for Scenario { name, steps, .. } in scenarios {
                assert_eq!(names.insert(steps.get_ref(), name), None, "{name} is a duplicate");
            }
        }
    }
}

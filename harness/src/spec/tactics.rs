//! Tactics: short sequences of faults that turn a broken rule of Raft into something that clients or logs show.
//!
//! A tactic is data, with choices and ranges that are drawn anew each time. `docs/search.md` describes the notation, and
//! `tactics.toml` has the built-in ones.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::LazyLock;

use nemesis::faults::{self, FAULTS, Fault, Needs, Params};
use nemesis::schedule::trigger::{Condition, Since};
use nemesis::schedule::{Schedule, Step, Wait};
use nemesis::target::Target;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use serde::Deserialize;
use systems::names;

use super::RunSpec;
use crate::error::{Error, Result};

/// The default limits of a wait, in election timeouts.
const WAIT_MAX: f64 = 8.0;
const SUCCESSOR_MAX: f64 = 24.0;
/// The time of a wait for an event that the system does not show.
const BLIND_WAIT: f64 = 3.0;

/// The number of instances of a tactic in a file that are checked, so that a mistake in a rare choice shows.
const CHECKED_DRAWS: u32 = 200;

/// All built-in tactics, by name.
pub(crate) static TACTICS: LazyLock<Vec<Tactic>> =
    LazyLock::new(|| read(include_str!("tactics.toml"), 0).expect("a test parses the built-in tactics"));

/// One table of a file of tactics.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Tactic {
    #[serde(skip)]
    pub(crate) name: String,
    pub(crate) about: String,
    /// The options that a search sets for it if the system allows, such as `pre-vote=off`.
    pub(crate) prefers: String,
    /// Which of [`checkers::AIMS`] it brings about.
    pub(crate) aims: Vec<String>,
    /// The sizes of clusters for which it is written; by default, 3 nodes or more.
    pub(crate) nodes: Vec<u16>,
    /// How often it is drawn, relative to others; by default 1.
    pub(crate) weight: Option<f64>,
    /// How many times in a row it runs; by default once.
    pub(crate) repeat: Option<usize>,
    roles: BTreeMap<String, String>,
    steps: String,
}

/// The cluster for which a tactic is drawn.
pub(crate) struct Stage<'a> {
    pub nodes: u16,
    pub election_ms: u64,
    /// The time within which all nodes must serve again before the next tactic.
    pub recovery_ms: u64,
    /// Without it, random nodes take the roles, and fixed times replace the waits for events.
    pub shows_leader: bool,
    pub allows: &'a dyn Fn(&Fault, &Params) -> bool,
}

/// One line of a tactic, with its choices made.
enum Line {
    /// A fault, or the choice to inject none.
    Fault(Option<(&'static Fault, Params, Target)>),
    /// Heals the faults with these numbers, or all.
    Heal(Vec<usize>),
    Time(u64),
    Until(Condition, u64),
}

/// Returns the tactics that a value of `--tactics` names: `all`, built-in ones, or files.
pub(crate) fn select(list: &str) -> Result<Vec<Tactic>> {
    let item = |name: &str| match name {
        "all" => Ok(TACTICS.clone()),
        _ if name.ends_with(".toml") => {
            read(&systems::file::read(Path::new(name))?, CHECKED_DRAWS).map_err(|error| error.within(name))
        }
        _ => Ok(vec![names::find("tactic", name, TACTICS.iter(), |tactic| &tactic.name)?.clone()]),
    };
    Ok(list.split(',').map(|name| item(name.trim())).collect::<Result<Vec<_>>>()?.concat())
}

fn read(text: &str, draws: u32) -> Result<Vec<Tactic>> {
    let tables: BTreeMap<String, Tactic> = toml::from_str(text).map_err(Error::usage)?;
    let all = Vec::from_iter(tables.into_iter().map(|(name, tactic)| Tactic { name, ..tactic }));
    for tactic in &all {
        tactic.check(draws).map_err(|error| error.within(format!("tactic {}", tactic.name)))?;
    }
    if all.is_empty() { Err(Error::usage("the file has no tactic")) } else { Ok(all) }
}

impl Tactic {
    /// Checks the fields, and this number of random instances.
    fn check(&self, draws: u32) -> Result<()> {
        RunSpec::from_settings(&self.prefers)?;
        self.aims
            .iter()
            .try_for_each(|aim| names::find("aim", aim, checkers::AIMS.into_iter(), |aim| aim).map(drop))?;
        if !self.weight.is_none_or(|weight| (0.001..=1000.0).contains(&weight))
            || !(1..=100).contains(&self.repeat.unwrap_or(1))
        {
            return Err(Error::usage("weight must be 0.001 to 1000, and repeat 1 to 100"));
        }
        let nodes = self.nodes.first().copied().unwrap_or(5);
        let stage =
            Stage { nodes, election_ms: 1000, recovery_ms: 1, shows_leader: true, allows: &|_, _| true };
        let rng = &mut Pcg64Mcg::seed_from_u64(0);
        (0..draws).try_for_each(|_| {
            self.draw(&stage, rng).map_err(Error::usage)?.check(nodes.into()).map_err(Error::usage)
        })
    }

    /// Draws the choices and the times, or returns why the tactic is not possible.
    pub(crate) fn draw(&self, stage: &Stage<'_>, rng: &mut Pcg64Mcg) -> Result<Schedule, String> {
        if !(self.nodes.contains(&stage.nodes) || self.nodes.is_empty() && stage.nodes >= 3) {
            return Err("it is written for another number of nodes".to_owned());
        }
        let when = Condition::All(Vec::from_iter(
            [Condition::Serves(Target::All)]
                .into_iter()
                .chain(stage.shows_leader.then_some(Condition::LeaderKnown)),
        ));
        let start = Wait { at_ms: 0, when, within_ms: stage.recovery_ms, tactic: Some(self.name.clone()) };
        let mut drawn = Schedule { waits: vec![start], ..Schedule::default() };
        for (name, text) in &self.roles {
            let targets =
                choices(text).iter().map(|text| stage.target(text)).collect::<Result<Vec<_>, _>>()?;
            drawn.roles.extend(targets.choose(rng).map(|target| (name.clone(), target.clone())));
        }
        // The step of each fault that is in force. No two events have the same time, so their order is certain.
        let (mut in_force, mut at_ms) = (Vec::new(), 0);
        for text in self.steps.lines().map(str::trim).filter(|line| !line.is_empty()).chain(["heal"]) {
            let lines = choices(text)
                .into_iter()
                .map(|text| stage.line(&text, rng).map_err(|reason| format!("`{text}`: {reason}")));
            let mut lines = Vec::from_iter(lines.collect::<Result<Vec<_>, _>>()?.into_iter().flatten());
            if lines.is_empty() {
                return Err(format!(
                    "this system or these settings do not allow `{}`",
                    text.split([' ', ':']).next().unwrap_or(text).trim_start_matches('{')
                ));
            }
            at_ms += 1;
            match lines.swap_remove(rng.random_range(0..lines.len())) {
                Line::Fault(None) => in_force.push(None),
                Line::Fault(Some((fault, params, target))) => {
                    let params = params.complete(fault.params, &mut nemesis::Rng::new(rng.random(), 0));
                    in_force.push(Some(drawn.steps.len()));
                    let fault = fault.name.to_owned();
                    drawn.steps.push(Step {
                        at_ms,
                        duration_ms: 0,
                        fault,
                        target,
                        params,
                        trigger: None,
                        until: None,
                    });
                }
                Line::Heal(numbers) => {
                    for number in
                        if numbers.is_empty() { Vec::from_iter(1..=in_force.len()) } else { numbers }
                    {
                        let fault = in_force
                            .get_mut(number.wrapping_sub(1))
                            .ok_or(format!("`{text}`: no such fault precedes it"))?;
                        fault
                            .take()
                            .into_iter()
                            .for_each(|step| drawn.steps[step].duration_ms = at_ms - drawn.steps[step].at_ms);
                    }
                }
                Line::Time(time_ms) => at_ms += time_ms,
                Line::Until(when, within_ms) => {
                    drawn.waits.push(Wait { at_ms, when, within_ms, tactic: None });
                }
            }
        }
        if drawn.steps.is_empty() {
            Err("it has no fault, at least with some of its choices".to_owned())
        } else {
            Ok(drawn)
        }
    }
}

/// Returns the texts that result from all choices `{a|b}` in a text.
fn choices(text: &str) -> Vec<String> {
    let parts = text.split_once('{').and_then(|(before, rest)| Some((before, rest.split_once('}')?)));
    let Some((before, (options, after))) = parts else { return vec![text.to_owned()] };
    options.split('|').flat_map(|option| choices(&format!("{before}{option}{after}"))).collect()
}

/// Draws a number from a text such as `2` or `0.5..1.5`, multiplied by `unit`.
fn number(text: &str, unit: u64, rng: &mut Pcg64Mcg) -> Result<u64, String> {
    let (min, max) = text.split_once("..").unwrap_or((text, text));
    match [min, max].map(|end| {
        end.parse::<f64>().ok().filter(|end| (0.0..1e6).contains(end)).map(|end| (end * unit as f64) as u64)
    }) {
        [Some(min), Some(max)] if min <= max => Ok(rng.random_range(min..=max)),
        _ => Err(format!("`{text}` is neither a number nor a range such as 0.5..2")),
    }
}

impl Stage<'_> {
    fn target(&self, text: &str) -> Result<Target, String> {
        let mut target: Target = text.parse()?;
        for end in target.ends_mut().into_iter().filter(|end| !self.shows_leader && end.needs_leader()) {
            *end = if end.count(self.nodes.into()) == 1 {
                Target::One
            } else if *end == Target::Followers {
                Target::Rest
            } else {
                Target::Minority
            };
        }
        Ok(target)
    }

    /// Parses a line without choices. Returns `None` for a fault that is not allowed.
    fn line(&self, text: &str, rng: &mut Pcg64Mcg) -> Result<Option<Line>, String> {
        let (first, rest) = text.split_once(' ').unwrap_or((text, ""));
        let allows =
            |fault: &Fault, params: &Params| fault.nodes_min <= self.nodes && (self.allows)(fault, params);
        Ok(Some(match first {
            "-" => Line::Fault(None),
            "wait" => Line::Time(number(rest, self.election_ms, rng)?),
            "heal" => Line::Heal(
                rest.split_whitespace()
                    .map(|text| Ok(number(text, 1, rng)? as usize))
                    .collect::<Result<_, String>>()?,
            ),
            "until" => self.until(rest, rng)?,
            "any" => {
                // The other faults need more preparation or more time than a tactic gives them.
                let is_simple = |fault: &Fault| {
                    matches!(
                        fault.needs,
                        Needs::Processes
                            | Needs::Links
                            | Needs::Packets
                            | Needs::Clocks
                            | Needs::Disks
                            | Needs::Compaction
                            | Needs::Failpoints
                    )
                };
                let fits = |fault: &&Fault| {
                    is_simple(fault)
                        && fault.opt_in_reason.is_none()
                        && allows(fault, &Params::default())
                        && (rest.is_empty() || fault.targets.contains(&Target::One))
                };
                let Some(&fault) = Vec::from_iter(FAULTS.iter().copied().filter(fits)).choose(rng) else {
                    return Ok(None);
                };
                let own = fault.targets.choose(rng).map(ToString::to_string).filter(|_| rest.is_empty());
                Line::Fault(Some((fault, Params::default(), self.target(own.as_deref().unwrap_or(rest))?)))
            }
            _ => {
                let mut parts = first.split(':');
                let (fault, mut params) = (
                    faults::find(parts.next().unwrap_or_default()).map_err(|error| error.to_string())?,
                    Params::default(),
                );
                for setting in parts {
                    let (name, value) = setting.split_once('=').ok_or(format!("`{setting}` has no value"))?;
                    let drawn = match value.strip_suffix('t').filter(|_| name.ends_with("_ms")) {
                        Some(timeouts) => {
                            fault.nearest_value(name, number(timeouts, self.election_ms, rng)?).to_string()
                        }
                        None if value.contains("..") => number(value, 1, rng)?.to_string(),
                        None => value.to_owned(),
                    };
                    params.set(fault.params, name, &drawn)?;
                }
                let target = self.target(rest)?;
                return Ok(allows(fault, &params).then_some(Line::Fault(Some((fault, params, target)))));
            }
        }))
    }

    fn until(&self, text: &str, rng: &mut Pcg64Mcg) -> Result<Line, String> {
        let (condition, within) =
            text.split_once(" within ").map_or((text, None), |(condition, within)| (condition, Some(within)));
        let (event, by) =
            condition.split_once(" by ").map_or((condition, None), |(event, by)| (event, Some(by)));
        let (since, by) = (Since::Step, by.map(|by| self.target(by)).transpose()?);
        let when = match (event, event.strip_suffix(" answers"), by) {
            (_, Some(count), None) => Condition::Acknowledged { operations: number(count, 1, rng)?, since },
            ("injected", _, None) => Condition::Injected,
            ("answer", _, Some(by)) => Condition::Serves(by),
            (event, ..) if !self.shows_leader && !["packet", "sync"].contains(&event) => {
                return Ok(Line::Time((BLIND_WAIT * self.election_ms as f64) as u64));
            }
            ("successor", _, None) => Condition::OldLeaderAsked,
            ("leader", _, None) => Condition::LeaderElected { times: 1, since },
            (event, _, by) => Condition::Traced { event: event.to_owned(), by, times: 1, since },
        };
        let usual = if when == Condition::OldLeaderAsked { SUCCESSOR_MAX } else { WAIT_MAX };
        Ok(Line::Until(when, number(within.unwrap_or(&usual.to_string()), self.election_ms, rng)?))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_built_in_tactics_pass_the_checks_of_a_file() {
        super::read(include_str!("tactics.toml"), super::CHECKED_DRAWS).expect("they are valid");
    }
}

//! A candidate for the smallest failure, the edits that make it smaller, and its text as a scenario file.

use checkers::Bound;
use checkers::text::joined;
use nemesis::script::{Injection, Move, Schedule, Script, Step};
use nemesis::target::Target;
use serde::{Deserialize, Serialize};

/// A wait is not halved below this time.
const WAIT_MIN_MS: u64 = 200;

/// Everything that a scenario file says about a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Candidate {
    /// The options that differ from their defaults, such as `pre-vote=off`.
    pub options: Vec<String>,
    pub nodes: u16,
    pub schedule: Schedule,
    pub assertions: Vec<Bound>,
}

/// A smaller candidate, with a description such as `without kill leader`.
pub(super) type Edit = (String, Candidate);

impl Candidate {
    /// Returns all edits. Those that make later runs cheaper come first, and those that only make the result easier to read last.
    pub(super) fn edits(&self) -> Vec<Edit> {
        let mut edits = Vec::new();
        // An assertion is written for its steps and options. With others, a correct system may break it too.
        if !self.assertions.is_empty() {
            return edits;
        }
        let mut add = |about: String, change: &dyn Fn(&mut Self)| {
            let mut smaller = self.clone();
            change(&mut smaller);
            if smaller != *self && !smaller.schedule.0.is_empty() {
                edits.push((about, smaller));
            }
        };
        let scripts = &self.schedule.0;
        // The cause of a failure is usually shortly before it (Zeller and Hildebrandt, "Simplifying and Isolating", 2002).
        for removed in [scripts.len().saturating_sub(1), scripts.len() / 2] {
            add(format!("without the first {removed} of {} scripts", scripts.len()), &|own| {
                drop(own.schedule.0.drain(..removed));
            });
        }
        let mut different = scripts.clone();
        different.dedup();
        for script in &different {
            add(format!("without {}", script.name), &|own| own.schedule.0.retain(|other| other != script));
            let length = script.steps.len();
            let halves = [0..length / 2, length / 2..length].into_iter().filter(|half| half.len() > 3);
            for part in halves.chain((0..length).map(|position| position..position + 1)) {
                let about = format!("without `{}`", joined(&script.steps[part.clone()], "; "));
                add(about, &|own| own.replace(script, &without(script, part.clone())));
            }
        }
        // A cluster of 4 nodes tolerates no more crashes than one of 3.
        add("on 3 nodes".to_owned(), &|own| own.nodes = own.nodes.min(3));
        for option in &self.options {
            // Without these, a run would only take longer.
            if !["mode=", "speed=", "rate="].iter().any(|name| option.starts_with(name)) {
                add(format!("without {option}"), &|own| own.options.retain(|other| other != option));
            }
        }
        for script in &different {
            for (position, step) in script.steps.iter().enumerate() {
                let Some(simpler) = simpler(step) else { continue };
                let mut changed = script.clone();
                changed.steps[position] = simpler;
                add(format!("with `{}`", changed.steps[position]), &|own| own.replace(script, &changed));
            }
        }
        edits
    }

    /// Replaces a script in all its repetitions.
    fn replace(&mut self, old: &Script, new: &Script) {
        for script in self.schedule.0.iter_mut().filter(|script| *script == old) {
            script.clone_from(new);
        }
    }

    /// The text of a scenario file. Its first table has the options.
    pub(super) fn to_toml(&self) -> String {
        let mut text = String::new();
        for (position, same) in self.schedule.0.chunk_by(PartialEq::eq).enumerate() {
            let Script { name, roles, steps } = &same[0];
            let name = name.replace(|character: char| !character.is_ascii_alphanumeric(), "-");
            let mut lines: Vec<_> = steps.iter().map(Step::to_string).collect();
            if lines.is_empty() {
                // The failure needs no fault, but a scenario needs a step.
                lines.push(Step::Wait(0).to_string());
            }
            text += &format!("[{name}-{}]\n", position + 1);
            if position == 0 {
                text += &field("nodes", &[self.nodes]);
                text += &field("prefers", &(!self.options.is_empty()).then(|| self.options.join(",")));
                for Bound { counter, is_upper, value, .. } in &self.assertions {
                    lines.push(format!("assert {counter} {} {value}", if *is_upper { "<=" } else { ">=" }));
                }
            }
            let lines = lines.join("\n") + "\n";
            let mut roles = roles.clone();
            roles.retain(|name, _| lines.contains(&format!("@{name}")));
            text += &field("repeat", &(same.len() > 1).then_some(same.len()));
            text += &field("roles", &(!roles.is_empty()).then_some(roles));
            text += &field("steps", &lines);
        }
        text
    }
}

/// A line of TOML; nothing for `None`.
fn field(name: &str, value: &impl Serialize) -> String {
    toml::Value::try_from(value).map(|value| format!("{name} = {value}\n")).unwrap_or_default()
}

/// Removes the steps at these positions, and the heals of their faults.
pub(super) fn without(script: &Script, positions: std::ops::Range<usize>) -> Script {
    let faults_before =
        |end| script.steps[..end].iter().filter(|step| matches!(step, Step::Inject(_))).count();
    let mut smaller = script.clone();
    smaller.steps.drain(positions.clone());
    for number in (faults_before(positions.start) + 1..=faults_before(positions.end)).rev() {
        smaller.forget_fault(number);
    }
    smaller
}

/// Returns fewer writes, a shorter wait, or a fault on fewer nodes.
fn simpler(step: &Step) -> Option<Step> {
    let mut step = step.clone();
    match &mut step {
        Step::Move(Move::Write(times @ 2.., _)) => *times /= 2,
        Step::Wait(time_ms) if *time_ms >= 2 * WAIT_MIN_MS => *time_ms /= 2,
        Step::Inject(Injection { target: target @ (Target::LeaderAnd(_) | Target::Minority), .. }) => {
            *target = Target::Leader;
        }
        Step::Inject(Injection { target: target @ Target::SomeFollowers(2..), .. }) => {
            *target = Target::Follower;
        }
        _ => return None,
    }
    Some(step)
}

//! Draws the changes of a variant from `harness/suites/scenarios/changes.toml`, and inserts them.
//!
//! Most bugs that one fault does not expose need two at the same node, in quick succession. So each further
//! change tends to follow the last one closely, and to hit its node.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use evidence::history::NodeId;
use evidence::text::joined;
use nemesis::faults::{Needs, PAUSE_WRITES};
use nemesis::script::{Condition, FaultId, Injection, Inserted, Instruction, Script, StepCommand};
use nemesis::targets::Target;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use serde::Deserialize;

use crate::plan::ScheduleContext;
use crate::plan::scenarios::draw_optional_lines;
use crate::results::disk_use::DiskUse;

/// A variant draws its number of changes from these.
const CHANGE_COUNTS: [usize; 6] = [1, 1, 2, 2, 2, 3];
/// The steps between two changes, and those for which the faults of a change stay in force.
const DISTANCES: [usize; 6] = [0, 0, 1, 2, 4, 8];
const DURATIONS: [usize; 6] = [1, 2, 3, 5, 8, 99];
/// The share of the variants whose changes follow their test. An earlier change often keeps a long test from
/// reaching its rarest state.
const STAYS_WHOLE: f64 = 0.3;
/// The share of the variants that leave out the rest of their test.
const ENDS_EARLY: f64 = 0.25;
/// The default of `meanwhile`.
const MEANWHILE: &str = "until served\nwait 0.4";
/// How often another change is drawn in place of one that the run does not allow.
const TRIES: usize = 20;

static FILE: LazyLock<ChangesFile> = LazyLock::new(|| {
    toml::from_str(include_str!("../../../suites/scenarios/changes.toml")).expect("a test parses this file")
});

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ChangesFile {
    changes: Vec<Change>,
}

/// An element of `changes.toml`, whose comments explain the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Change {
    about: String,
    weight: f64,
    steps: String,
    #[serde(default)]
    then: String,
    #[serde(default)]
    lasts: f64,
    meanwhile: Option<String>,
    #[serde(default)]
    operations: Vec<String>,
}

/// The values of the placeholders in a change.
struct Cast {
    node: Target,
    other: Target,
    voters: Vec<NodeId>,
    file: DiskUse,
}

impl Cast {
    fn fill(&self, text: &str) -> String {
        // The name of the file comes last, because it could contain another placeholder.
        text.replace("NODE", &self.node.to_string())
            .replace("OTHER", &self.other.to_string())
            .replace("VOTERS", &joined(&self.voters, "+"))
            .replace("OPERATION", &self.file.operation)
            .replace("FILE", &self.file.path)
    }
}

/// A change whose lines are drawn.
struct DrawnChange {
    change: &'static Change,
    cast: Cast,
    /// True if the faults of the change stay in force until the end of the script.
    lasts: bool,
    steps: Script,
    /// The lines of `meanwhile` if the change lasts, and otherwise those of `then`.
    then: Script,
}

/// Makes a few changes to a script, and returns a clause about each for its name.
pub(super) fn apply(
    context: &mut ScheduleContext<'_>,
    script: &mut Script,
    disk_uses: &[DiskUse],
) -> Vec<String> {
    let earliest = if context.rng.random_bool(STAYS_WHOLE) { script.len() } else { script.opening_length() };
    let position = next_gap(script, context.rng.random_range(earliest..=script.len()));
    let mut editor = Editor {
        context,
        script,
        disk_uses,
        position,
        victim: None,
        lasting: BTreeSet::new(),
        meanwhile: Script::default(),
        clauses: Vec::new(),
    };

    if editor.context.rng.random_bool(ENDS_EARLY) {
        editor.end_early();
    }
    for _ in 0..editor.context.pick(&CHANGE_COUNTS) {
        let Some(drawn) = (0..TRIES).find_map(|_| editor.draw()) else { break };
        editor.insert(drawn);
    }
    editor.finish()
}

/// A script while it is being changed, from its beginning to its end.
struct Editor<'e, 'a> {
    context: &'e mut ScheduleContext<'a>,
    script: &'e mut Script,
    /// The files that the store was seen to use.
    disk_uses: &'e [DiskUse],
    /// Where the next change goes.
    position: usize,
    /// The node of the last change.
    victim: Option<Target>,
    /// The faults that stay in force until the end, and the lines that run under them alone.
    lasting: BTreeSet<FaultId>,
    meanwhile: Script,
    clauses: Vec<String>,
}

impl Editor<'_, '_> {
    /// Drops the rest of the test, soon after the first change.
    fn end_early(&mut self) {
        let end = next_gap(self.script, self.position + self.context.pick(&DISTANCES));
        if end < self.script.len() {
            self.script.remove(end..);
            self.clauses.push("it ends early".to_owned());
        }
    }

    /// Draws a change and its lines. Returns `None` if the run does not allow that change.
    fn draw(&mut self) -> Option<DrawnChange> {
        let change = FILE.changes.choose_weighted(&mut self.context.rng, |change| change.weight).ok()?;
        let cast = self.draw_cast(change);
        let steps = draw_optional_lines(self.context, &cast.fill(&change.steps), &self.script.roles)?;

        let lasts = self.context.rng.random_bool(change.lasts);
        let then = if lasts { change.meanwhile.as_deref().unwrap_or(MEANWHILE) } else { &change.then };
        let then = draw_optional_lines(self.context, &cast.fill(then), &self.script.roles)?;
        Some(DrawnChange { change, cast, lasts, steps, then })
    }

    fn draw_cast(&mut self, change: &Change) -> Cast {
        let rng = &mut self.context.rng;
        let mut nearby = nodes_around(self.script, self.position);
        nearby.shuffle(rng);
        let mut members = self.context.plan.topology().members();
        members.shuffle(rng);

        // Prefer the node of the last change, and then the nodes with which the test is busy.
        let mut candidates = Vec::new();
        if self.victim.is_some() && rng.random() {
            candidates.extend(self.victim.clone());
        }
        if rng.random_ratio(2, 3) {
            candidates.extend(nearby);
        }
        candidates.extend(members.iter().map(|&member| single(member)));
        let node = candidates[0].clone();
        let other = candidates.iter().find(|other| **other != node).unwrap_or(&node).clone();

        // With the vote of `node` itself, these voters are just a majority.
        let voters = members.iter().copied().filter(|&member| single(member) != node);
        let voters = voters.take(members.len() / 2).collect();

        // Without a file that the store was seen to use, any will do.
        let is_suitable = |operation: &str| change.operations.iter().any(|own| own == operation);
        let file = DiskUse::draw(self.disk_uses, is_suitable, rng).cloned().unwrap_or_else(|| DiskUse {
            path: "*".to_owned(),
            operation: change.operations.choose(rng).cloned().unwrap_or_default(),
        });
        Cast { node, other, voters, file }
    }

    fn insert(&mut self, DrawnChange { change, cast, lasts, steps, then }: DrawnChange) {
        let pauses_writes = steps.injections().any(|injection| *injection.fault == PAUSE_WRITES);
        let Inserted { end, faults } = insert_under_hold(self.script, self.position, steps);
        if pauses_writes {
            read_instead_of_writing(self.script, end);
        }

        if lasts {
            self.lasting.extend(faults);
            // A change's own lines come first, because the default lines send a write.
            let place = if change.meanwhile.is_some() { 0 } else { self.meanwhile.len() };
            self.meanwhile.insert(place, then);
        } else {
            let heal = next_gap(self.script, end + self.context.pick(&DURATIONS));
            let after_heal = self.script.insert_heal(heal, faults);
            insert_under_hold(self.script, after_heal, then);
        }

        self.clauses.push(cast.fill(&change.about));
        self.victim = Some(cast.node);
        self.position = next_gap(self.script, end + self.context.pick(&DISTANCES));
    }

    /// Lets the cluster run for a while with only the lasting faults. Returns the clauses.
    fn finish(self) -> Vec<String> {
        if !self.lasting.is_empty() {
            let end = self.script.len();
            let in_force: BTreeSet<_> = self.script.in_force(end).into_keys().collect();
            let after_heal = self.script.insert_heal(end, &in_force - &self.lasting);
            self.script.insert(after_heal, self.meanwhile);
        }
        self.clauses
    }
}

/// Inserts drawn lines. `draw_optional_lines` has put a `hold all` in front of step commands, which is
/// removed where the script holds all messages anyway.
fn insert_under_hold(script: &mut Script, position: usize, mut lines: Script) -> Inserted {
    let holds_all =
        |injection: &Injection| injection.fault.needs == Needs::Steps && injection.target == Target::All;
    let has_commands = lines.steps().any(|step| step.command().is_some());
    if has_commands && script.in_force(position).into_values().any(holds_all) {
        lines.remove(..1);
    }
    script.insert(position, lines)
}

/// Returns the first position from `start` on that does not part a fault or a heal from the wait for it.
fn next_gap(script: &Script, start: usize) -> usize {
    let is_bound =
        |step: &Instruction| matches!(step, Instruction::Until(Condition::Injected | Condition::Healed, _));
    (start..script.len()).find(|&position| !is_bound(script[position].unmarked())).unwrap_or(script.len())
}

/// Turns the writes from this position on into reads.
fn read_instead_of_writing(script: &mut Script, position: usize) {
    for step in script.steps_mut().skip(position) {
        if let Some(StepCommand::Write(_, nodes) | StepCommand::WriteAgain(nodes)) = step.command() {
            *step = Instruction::StepCommand(StepCommand::Read(nodes.clone())).optional();
        }
    }
}

/// The single nodes, and the roles of single nodes, that the steps before and after a position name.
fn nodes_around(script: &Script, position: usize) -> Vec<Target> {
    let mut targets = Vec::new();
    for step in (position.saturating_sub(1)..=position).filter_map(|position| script.get(position)) {
        targets.extend(step.injection().map(|injection| &injection.target));
        targets.extend(step.command().into_iter().flat_map(StepCommand::targets));
    }

    let mut named = Vec::new();
    for end in targets.into_iter().flat_map(Target::ends) {
        match end {
            Target::Nodes(nodes) => named.extend(nodes.iter().map(|&node| single(node))),
            Target::Role(name)
                if matches!(script.roles[name], Target::Leader | Target::Follower | Target::One) =>
            {
                named.push(end.clone());
            }
            _ => {}
        }
    }
    named
}

fn single(node: NodeId) -> Target {
    Target::Nodes([node].into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::RunSpec;
    use crate::spec::scenario::Scenario;

    #[test]
    fn every_change_is_valid() {
        for change in &FILE.changes {
            assert!(change.weight > 0.0 && (0.0..=1.0).contains(&change.lasts), "{}", change.about);

            let operations = change.operations.iter().cloned();
            for operation in operations.chain(change.operations.is_empty().then(String::new)) {
                let file = DiskUse { path: "*.log".to_owned(), operation };
                let [node, other] = ["n1", "n2"].map(|node| node.parse().unwrap());
                let cast = Cast { node, other, voters: vec![NodeId(3)], file };

                let meanwhile = change.meanwhile.as_deref().unwrap_or(MEANWHILE);
                for lines in [&change.steps, &change.then, meanwhile] {
                    // The hold in front of step commands would shift the numbers of the faults.
                    assert!(!lines.lines().any(|line| line.starts_with("heal")), "{}", change.about);
                    if !lines.is_empty() {
                        Scenario::generate("", [].into(), Vec::new(), RunSpec::default(), &cast.fill(lines))
                            .expect(&change.about);
                    }
                }
            }
        }
    }
}

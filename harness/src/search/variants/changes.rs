//! Draws the changes of a variant from `harness/suites/scenarios/changes.toml`, and inserts them.
//!
//! Most bugs that one fault does not expose need two at the same node, in quick succession. So each further
//! change tends to follow the last one closely, and to hit its node.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use evidence::history::NodeId;
use evidence::text::joined;
use nemesis::faults::PAUSE_WRITES;
use nemesis::script::{Instruction, Script};
use nemesis::targets::Target;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use serde::Deserialize;

use super::draft::Draft;
use crate::plan::{ChosenBy, ScheduleContext};
use crate::results::disk_use::DiskUse;
use crate::spec::RunSpec;
use crate::spec::scenario::Scenario;

/// A variant draws its number of changes from these.
const CHANGES: [usize; 6] = [1, 1, 2, 2, 2, 3];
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
    toml::from_str(include_str!("../../../suites/scenarios/changes.toml")).expect("a test draws every change")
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
    lasts: bool,
    steps: Vec<Instruction>,
    /// The lines of `meanwhile` if it lasts, and otherwise those of `then`.
    then: Vec<Instruction>,
}

impl ScheduleContext<'_> {
    /// Changes a draft, and returns each change as a clause.
    pub(super) fn change(&mut self, draft: &mut Draft, disk_uses: &[DiskUse]) -> Vec<String> {
        let earliest = if self.rng.random_bool(STAYS_WHOLE) { draft.len() } else { draft.opening_end() };
        let mut position = draft.next_gap(self.rng.random_range(earliest..=draft.len()));
        let mut clauses = Vec::new();
        if self.rng.random_bool(ENDS_EARLY) {
            let length = draft.next_gap(position + self.pick(&DISTANCES));
            if length < draft.len() {
                draft.truncate(length);
                clauses.push("it ends early".to_owned());
            }
        }

        let mut victim = None;
        let mut lasting = (BTreeSet::new(), Vec::new());
        for _ in 0..self.pick(&CHANGES) {
            let drawn =
                (0..TRIES).find_map(|_| self.draw_change(draft, position, victim.as_ref(), disk_uses));
            let Some(DrawnChange { change, cast, lasts, steps, then }) = drawn else { break };
            let (after, faults) = insert(draft, position, &steps);
            if steps.iter().any(|step| matches!(step, Instruction::Inject(it) if *it.fault == PAUSE_WRITES)) {
                draft.read_instead(after);
            }

            if lasts {
                lasting.0.extend(faults);
                // Lines of its own come first, because the usual ones send a write.
                let place = if change.meanwhile.is_some() { 0 } else { lasting.1.len() };
                lasting.1.splice(place..place, then);
            } else {
                let end = draft.next_gap(after + self.pick(&DURATIONS));
                let healed = draft.heal(end, faults);
                insert(draft, healed, &then);
            }
            clauses.push(cast.fill(&change.about));
            victim = Some(cast.node);
            position = draft.next_gap(after + self.pick(&DISTANCES));
        }

        let (faults, then) = lasting;
        if !faults.is_empty() {
            let active = draft.active(draft.len()).into_iter().map(|(identity, _)| identity);
            let others = active.filter(|identity| !faults.contains(identity)).collect();
            let healed = draft.heal(draft.len(), others);
            draft.insert(healed, &then);
        }
        clauses
    }

    /// Returns `None` if the run does not allow the change that was drawn.
    fn draw_change(
        &mut self,
        draft: &Draft,
        position: usize,
        victim: Option<&Target>,
        disk_uses: &[DiskUse],
    ) -> Option<DrawnChange> {
        let change = FILE.changes.choose_weighted(&mut self.rng, |change| change.weight).ok()?;
        let mut named = nodes_around(draft, position);
        named.shuffle(&mut self.rng);
        let mut members = self.plan.topology().members();
        members.shuffle(&mut self.rng);

        // Prefer the node of the last change, and then those with which the test is busy.
        let mut candidates = Vec::from_iter(victim.filter(|_| self.rng.random()).cloned());
        if self.rng.random_ratio(2, 3) {
            candidates.extend(named);
        }
        candidates.extend(members.iter().map(|&node| Target::Nodes([node].into())));
        let node = candidates[0].clone();
        let other = candidates.iter().find(|other| **other != node).unwrap_or(&node).clone();
        let quorum = members.len() / 2;
        members.retain(|&member| Target::Nodes([member].into()) != node);
        members.truncate(quorum);

        let cast = Cast { node, other, voters: members, file: self.draw_file(change, disk_uses) };
        let steps = self.draw_lines(&cast.fill(&change.steps), draft)?;
        let lasts = self.rng.random_bool(change.lasts);
        let then = if lasts { change.meanwhile.as_deref().unwrap_or(MEANWHILE) } else { &change.then };
        let then = self.draw_lines(&cast.fill(then), draft)?;
        Some(DrawnChange { change, cast, lasts, steps, then })
    }

    /// Without a file that the store was seen to use, any will do.
    fn draw_file(&mut self, change: &Change, disk_uses: &[DiskUse]) -> DiskUse {
        let seen = DiskUse::draw(
            disk_uses,
            |operation| change.operations.iter().any(|it| it == operation),
            &mut self.rng,
        );
        seen.cloned().unwrap_or_else(|| DiskUse {
            path: "*".to_owned(),
            operation: change.operations.choose(&mut self.rng).cloned().unwrap_or_default(),
        })
    }

    /// Lines with step commands get a `hold all` around them.
    pub(super) fn draw_lines(&mut self, lines: &str, draft: &Draft) -> Option<Vec<Instruction>> {
        if lines.is_empty() {
            return Some(Vec::new());
        }
        // A single node has no voters, which leaves some lines incomplete.
        let parse =
            |lines: &str| Scenario::generate("", draft.roles(), Vec::new(), RunSpec::default(), lines).ok();
        let mut scenario = parse(lines)?;
        if scenario.has_step_commands() {
            scenario = parse(&format!("held = hold all\n{lines}\nheal held"))?;
        }
        let repetition = self.rng.random::<u32>().into();
        let Script { steps, .. } = self.script(&scenario, ChosenBy::Seed, repetition).ok()?;
        Some(
            steps
                .into_iter()
                .filter(|step| *step != Instruction::Wait(0))
                .map(Instruction::optional)
                .collect(),
        )
    }
}

/// Inserts drawn lines, without their own `hold all` where the draft has one. Returns what
/// [`Draft::insert`] does.
fn insert(draft: &mut Draft, position: usize, steps: &[Instruction]) -> (usize, BTreeSet<usize>) {
    let mut script = Script { steps: steps.to_vec(), ..Script::default() };
    let has_commands = steps.iter().any(|step| matches!(step.unmarked(), Instruction::StepCommand(_)));
    if has_commands && draft.is_held(position) {
        script.steps.remove(0);
        script.forget_fault(1);
    }
    draft.insert(position, &script.steps)
}

/// The single nodes and the roles that the steps before and after a position name.
fn nodes_around(draft: &Draft, position: usize) -> Vec<Target> {
    let steps = (position.saturating_sub(1)..=position).filter_map(|position| draft.step(position));
    let targets = steps.flat_map(|step| match step {
        Instruction::Inject(injection) => vec![&injection.target],
        Instruction::StepCommand(command) => command.targets(),
        _ => Vec::new(),
    });

    let mut named = Vec::new();
    for end in targets.flat_map(Target::ends) {
        match end {
            Target::Nodes(nodes) => named.extend(nodes.iter().map(|&node| Target::Nodes([node].into()))),
            Target::Role(name) if draft.is_one_node(name) => named.push(end.clone()),
            _ => {}
        }
    }
    named
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_of_every_change_are_valid() {
        for change in &FILE.changes {
            let operations = change.operations.iter().cloned();
            for operation in operations.chain(change.operations.is_empty().then(String::new)) {
                let file = DiskUse { path: "*.log".to_owned(), operation };
                let [node, other] = ["n1", "n2"].map(|node| node.parse().unwrap());
                let lines = Cast { node, other, voters: vec![NodeId(3)], file }.fill(
                    &[&*change.steps, &change.then, change.meanwhile.as_deref().unwrap_or(MEANWHILE)]
                        .join("\n"),
                );
                Scenario::generate("", [].into(), Vec::new(), RunSpec::default(), &lines)
                    .expect(&change.about);
            }
        }
    }
}

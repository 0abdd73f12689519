//! A script into which other scripts can be inserted.
//!
//! A heal names faults by their position, which each insertion would change. In a draft, it names them by an
//! identity that stays the same.

use std::collections::{BTreeMap, BTreeSet};

use nemesis::faults::Needs;
use nemesis::script::{Condition, Injection, Instruction, Script, StepCommand};
use nemesis::targets::{Roles, Target};

use crate::spec::scenario::RoleChoice;

#[derive(Default)]
pub(super) struct Draft {
    /// Each instruction, with the identity of its fault if it is an injection. No heal is without identities.
    steps: Vec<(Instruction, usize)>,
    /// The highest identity so far.
    faults: usize,
    roles: Roles,
}

impl Draft {
    /// Begins with the steps of a script, without its ending.
    pub(super) fn new(script: &Script) -> Self {
        let is_ending = |step: &&Instruction| match step.unmarked() {
            Instruction::Heal(numbers) => numbers.is_empty(),
            other => matches!(other, Instruction::Until(Condition::Served, _)),
        };
        let length = script.steps.len() - script.steps.iter().rev().take_while(is_ending).count();
        let mut draft = Self { roles: script.roles.clone(), ..Self::default() };
        draft.insert(0, &script.steps[..length]);
        draft
    }

    /// Its roles, as a scenario defines them.
    pub(super) fn roles(&self) -> BTreeMap<String, RoleChoice> {
        self.roles.iter().map(|(name, target)| (name.clone(), RoleChoice(vec![target.clone()]))).collect()
    }

    pub(super) fn is_one_node(&self, role: &str) -> bool {
        matches!(self.roles[role], Target::Leader | Target::Follower | Target::One)
    }

    pub(super) fn len(&self) -> usize {
        self.steps.len()
    }

    pub(super) fn step(&self, position: usize) -> Option<&Instruction> {
        self.steps.get(position).map(|(step, _)| step.unmarked())
    }

    /// Inserts the steps of a script, whose heals then concern only its own faults. Returns the position
    /// after them, and the faults that they leave in force.
    pub(super) fn insert(&mut self, position: usize, steps: &[Instruction]) -> (usize, BTreeSet<usize>) {
        let earlier = self.faults;
        let mut active = BTreeSet::new();
        let mut added = Vec::new();
        for step in steps {
            let mut step = step.clone();
            match &mut step {
                Instruction::Inject(_) => {
                    self.faults += 1;
                    active.insert(self.faults);
                }
                Instruction::Heal(healed) => {
                    let named: BTreeSet<_> = healed.iter().map(|number| earlier + number).collect();
                    *healed = if named.is_empty() { active.clone() } else { &named & &active };
                    active = &active - healed;
                    if healed.is_empty() {
                        continue;
                    }
                }
                _ => {}
            }
            added.push((step, self.faults));
        }

        let end = position + added.len();
        self.steps.splice(position..position, added);
        (end, active)
    }

    /// Inserts a heal of these faults, and returns the position after it.
    pub(super) fn heal(&mut self, position: usize, faults: BTreeSet<usize>) -> usize {
        if faults.is_empty() {
            return position;
        }
        self.steps.insert(position, (Instruction::Heal(faults), 0));
        position + 1
    }

    /// The faults that are in force before this position, with their identities.
    pub(super) fn active(&self, position: usize) -> Vec<(usize, &Injection)> {
        let mut active = Vec::new();
        for (step, identity) in &self.steps[..position] {
            match step {
                Instruction::Inject(injection) => active.push((*identity, injection)),
                Instruction::Heal(healed) => active.retain(|(identity, _)| !healed.contains(identity)),
                _ => {}
            }
        }
        active
    }

    /// Whether all messages are held at this position.
    pub(super) fn is_held(&self, position: usize) -> bool {
        let holds_all = |it: &Injection| it.fault.needs == Needs::Steps && it.target == Target::All;
        self.active(position).into_iter().any(|(_, injection)| holds_all(injection))
    }

    /// Returns the first position from this one on that does not part a fault or a heal from the wait for it.
    pub(super) fn next_gap(&self, position: usize) -> usize {
        let is_bound = |&position: &usize| {
            matches!(
                self.step(position),
                Some(Instruction::Until(Condition::Injected | Condition::Healed, _))
            )
        };
        (position..self.len()).find(|position| !is_bound(position)).unwrap_or(self.len())
    }

    /// The position after its first write has settled, if it begins like most tests, or else 0.
    pub(super) fn opening_end(&self) -> usize {
        let steps = self.steps.iter().map(|(step, _)| step.clone()).collect();
        Script { steps, ..Script::default() }.opening_length()
    }

    pub(super) fn truncate(&mut self, length: usize) {
        self.steps.truncate(length);
    }

    /// Turns the writes from this position on into reads.
    pub(super) fn read_instead(&mut self, position: usize) {
        for (step, _) in &mut self.steps[position..] {
            if let Instruction::StepCommand(StepCommand::Write(_, nodes) | StepCommand::WriteAgain(nodes)) =
                step.unmarked()
            {
                *step = Instruction::StepCommand(StepCommand::Read(nodes.clone())).optional();
            }
        }
    }

    /// Returns the steps, with heals that name faults by their position.
    pub(super) fn into_steps(self) -> Vec<Instruction> {
        let injections = self.steps.iter().filter(|(step, _)| matches!(step, Instruction::Inject(_)));
        let order: Vec<_> = injections.map(|(_, identity)| *identity).collect();
        let number = |identity: &usize| Some(order.iter().position(|other| other == identity)? + 1);
        let numbered = |(step, _): (Instruction, usize)| match step {
            Instruction::Heal(healed) => Instruction::Heal(healed.iter().filter_map(number).collect()),
            other => other,
        };
        self.steps.into_iter().map(numbered).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(text: &str) -> Vec<Instruction> {
        text.split("; ").map(|line| line.parse().unwrap()).collect()
    }

    #[test]
    fn each_heal_keeps_its_own_faults() {
        let test = steps("pause n1; heal; partition n2; heal 2; wait 1ms; heal");
        let mut draft = Draft::new(&Script { steps: test, ..Script::default() });
        let (_, active) = draft.insert(0, &steps("kill n3; heal; pause n2"));
        draft.heal(draft.len(), active);
        let expected = "kill n3; heal 1; pause n2; pause n1; heal 3; partition n2; heal 4; wait 1ms; heal 2";
        assert_eq!(draft.into_steps(), steps(expected));
    }
}

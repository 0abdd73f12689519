//! The steps that extend a prefix by one observation and the additions before it.
//!
//! A step may take any open additions whose sum leads to the observed value. It may also take calls that
//! were invoked after the prefix, but then it must take every addition that had returned by then.
//!
//! Of two additions with the same amount, a step takes the one that returns first, because the other one can
//! replace it in every later step.

use std::rc::Rc;

use evidence::history::Time;

use super::prefix::{CallId, Calls, Prefix};
use crate::linearizable::shortcuts::beam::{PREFIX_WORK, Step};

/// The maximum number of open additions, and of groups of timeouts, from which one step chooses. It limits
/// the depth of the recursion.
const CHOICES_MAX: usize = 1_000;

/// Collects the extensions of the prefixes of one layer.
pub(super) struct Extension<'a> {
    calls: &'a Calls,
    /// The observation that must come next, if that is known.
    required: Option<CallId>,
    pub(super) found: Vec<Prefix>,
    /// The remaining work, in choices.
    pub(super) work: u64,
    /// Whether a step may exist that uses more timeouts than were allowed.
    pub(super) wants_timeouts: bool,
    /// The length of `found` at which the current prefix has enough extensions.
    enough: usize,

    /// The first call that was invoked after all calls of the step.
    next: CallId,
    /// The calls before `next` that need not be ordered yet, in the order of their returns.
    open: Vec<CallId>,
    /// The additions that the step has taken so far, including timeouts.
    taken: Vec<CallId>,
    /// The amounts of which the step has left an open addition.
    left: Vec<i128>,
}

/// The rest of a step that is being chosen.
#[derive(Clone, Copy)]
struct Goal<'p> {
    prefix: &'p Prefix,
    observation: CallId,
    /// The sum of the additions that are still missing, and how many of them must be timeouts.
    sum: i128,
    timeouts: usize,
}

impl<'a> Extension<'a> {
    pub(super) fn new(calls: &'a Calls, layer: usize, work: u64) -> Extension<'a> {
        Extension {
            calls,
            required: calls.order.as_ref().map(|order| order[layer]),
            found: Vec::new(),
            work,
            wants_timeouts: false,
            enough: 0,
            next: 0,
            open: Vec::new(),
            taken: Vec::new(),
            left: Vec::new(),
        }
    }

    /// Finds up to `limit` extensions of a prefix that use this number of further timeouts.
    pub(super) fn extend(&mut self, prefix: &Prefix, timeouts: usize, limit: usize) {
        let list = &self.calls.list;
        self.enough = self.found.len() + limit;
        self.next = prefix.next;
        self.open.clone_from(&prefix.open);
        self.taken.clear();

        // An open read of the current value changes nothing, so no order is lost if it comes next.
        let mut value = prefix.value;
        let is_free = |id: &&CallId| list[**id].needs == Some(value) && list[**id].amount == 0;
        if let Some(&observation) = prefix.open.iter().find(is_free)
            && self.required.is_none_or(|required| required == observation)
        {
            if timeouts == 0 {
                self.finish(Goal { prefix, observation, sum: 0, timeouts });
            }
            return;
        }

        while self.spend() {
            for place in 0..self.open.len() {
                let observation = self.open[place];
                if let Some(needs) = list[observation].needs
                    && self.required.is_none_or(|required| required == observation)
                {
                    let taken = self.taken.len();
                    self.take_newest(Goal { prefix, observation, sum: needs - value, timeouts });
                    self.taken.truncate(taken);
                }
            }

            // Open the next call. All calls that have returned by then must come before it.
            let Some(call) = list.get(self.next) else { return };
            while self.open.first().is_some_and(|&first| list[first].returned < call.invoked) {
                let first = self.open.remove(0);
                if list[first].needs.is_some() {
                    return;
                }
                self.taken.push(first);
                value += list[first].amount;
            }
            if call.returned != Time::MAX {
                let place = self.open.partition_point(|&other| list[other].returned <= call.returned);
                self.open.insert(place, self.next);
            }
            self.next += 1;
        }
    }

    /// Counts one choice. Returns false if the search must end.
    fn spend(&mut self) -> bool {
        self.work = self.work.saturating_sub(1);
        self.work > 0 && self.found.len() < self.enough
    }

    /// Takes the call that was opened last, with all equal additions that must precede it. The steps without
    /// this call were found before it was opened.
    fn take_newest(&mut self, mut goal: Goal<'_>) {
        let calls = self.calls;
        let forced = self.taken.len();
        if self.next > goal.prefix.next && self.next - 1 != goal.observation {
            let newest = &calls.list[self.next - 1];
            if newest.needs.is_some() {
                return;
            }

            for &id in &self.open {
                let call = &calls.list[id];
                if call.needs.is_none() && call.amount == newest.amount && call.returned <= newest.returned {
                    self.taken.push(id);
                }
            }
            if newest.returned == Time::MAX {
                let group = calls.timeouts.partition_point(|group| group.amount < newest.amount);
                let unused = self.unused(goal.prefix, group);
                self.wants_timeouts |= goal.timeouts < unused.len();
                let Some(others) = goal.timeouts.checked_sub(unused.len()) else { return };
                goal.timeouts = others;
                self.taken.extend(unused);
            }
            goal.sum -= newest.amount * (self.taken.len() - forced) as i128;
        }

        let Some(mut reach) = self.reach_of_timeouts(goal, calls.timeouts.len()) else { return };
        self.wants_timeouts |= calls.order.is_none() || goal.sum > reach.0;

        let mut choices = Vec::new();
        for &id in self.open.iter().take(CHOICES_MAX) {
            let call = &calls.list[id];
            if call.needs.is_none() && !self.taken[forced..].contains(&id) {
                choices.push(id);
                reach = (reach.0 + call.amount.min(0), reach.1 + call.amount.max(0));
            }
        }
        self.take_open(goal, &choices, reach);
    }

    /// Takes or leaves each of the open additions. `reach` has bounds for the sum that these and the
    /// timeouts can add.
    fn take_open(&mut self, goal: Goal<'_>, choices: &[CallId], reach: (i128, i128)) {
        if !self.spend() || goal.sum < reach.0 || goal.sum > reach.1 {
            return;
        }
        let [id, others @ ..] = choices else {
            return self.take_timeouts(goal, self.calls.timeouts.len(), CHOICES_MAX);
        };

        let amount = self.calls.list[*id].amount;
        let reach = (reach.0 - amount.min(0), reach.1 - amount.max(0));
        if !self.left.contains(&amount) {
            self.taken.push(*id);
            self.take_open(Goal { sum: goal.sum - amount, ..goal }, others, reach);
            self.taken.pop();
        }
        self.left.push(amount);
        self.take_open(goal, others, reach);
        self.left.pop();
    }

    /// Takes the missing timeouts from at most `depth` of the first `groups`. Large amounts come first,
    /// because small ones fit into more of the later steps.
    fn take_timeouts(&mut self, goal: Goal<'_>, groups: usize, depth: usize) {
        if goal.timeouts == 0 {
            if goal.sum == 0 {
                self.finish(goal);
            }
            return;
        }

        let timeouts = &self.calls.timeouts[..groups];
        let Some(lowest) = timeouts.first().filter(|_| depth > 0) else { return };
        let highest = goal.sum - lowest.amount * (goal.timeouts as i128 - 1);
        for group in (0..timeouts.partition_point(|group| group.amount <= highest)).rev() {
            if !self.spend() || self.reach_of_timeouts(goal, group + 1).is_none_or(|reach| reach.1 < goal.sum)
            {
                return;
            }

            // `take_newest` has taken either all unused timeouts of a group or none.
            let unused = self.unused(goal.prefix, group);
            if unused.last().is_some_and(|&last| last + 1 == self.next && last >= goal.prefix.next) {
                continue;
            }
            for count in (1..=unused.len().min(goal.timeouts)).rev() {
                let sum = goal.sum - timeouts[group].amount * count as i128;
                let taken = self.taken.len();
                self.taken.extend(&unused[..count]);
                self.take_timeouts(Goal { sum, timeouts: goal.timeouts - count, ..goal }, group, depth - 1);
                self.taken.truncate(taken);
            }
        }
    }

    /// Returns the open timeouts of a group.
    fn unused(&self, prefix: &Prefix, group: usize) -> &'a [CallId] {
        let unused = &self.calls.timeouts[group].calls[prefix.used[group]..];
        &unused[..unused.partition_point(|&id| id < self.next)]
    }

    /// Returns bounds for the sum of the missing timeouts, if they come from the first `groups`. Returns
    /// `None` if these have too few.
    fn reach_of_timeouts(&self, goal: Goal<'_>, groups: usize) -> Option<(i128, i128)> {
        let timeouts = &self.calls.timeouts;
        let lowest = timeouts.first().map_or(0, |group| group.amount) * goal.timeouts as i128;

        let mut highest = 0;
        let mut missing = goal.timeouts;
        let mut groups = (0..groups).rev();
        while missing > 0 {
            let group = groups.next()?;
            let count = self.unused(goal.prefix, group).len().min(missing);
            highest += timeouts[group].amount * count as i128;
            missing -= count;
        }
        Some((lowest, highest))
    }

    /// Adds the prefix that ends with the taken additions and the observation.
    fn finish(&mut self, Goal { prefix, observation, .. }: Goal<'_>) {
        self.work = self.work.saturating_sub(PREFIX_WORK);
        let mut step = Vec::with_capacity(self.taken.len() + 1);
        step.extend(&self.taken);
        step.sort_unstable();
        let is_left = |id: &CallId| *id != observation && step.binary_search(id).is_err();
        let mut open = self.open.clone();
        open.retain(is_left);
        step.push(observation);

        let mut extended = Prefix { next: self.next, open, used: prefix.used.clone(), last: None, ..*prefix };
        for call in step.iter().map(|&id| &self.calls.list[id]) {
            extended.value += call.amount;
            if call.returned == Time::MAX {
                let group = self.calls.timeouts.partition_point(|group| group.amount < call.amount);
                Rc::make_mut(&mut extended.used)[group] += 1;
                extended.timeouts += 1;
            } else {
                extended.returns.0 += 1;
                extended.returns.1 += i128::from(call.returned);
            }
        }
        extended.last = Some(Rc::new(Step { calls: step, previous: prefix.last.clone() }));
        self.found.push(extended);
    }
}

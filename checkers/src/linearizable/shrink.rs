//! Reduces a history that is not linearizable to a small core that still proves the violation.
//!
//! If a history is linearizable, it remains linearizable after every reduction step. So if the core is not
//! linearizable, the original history is not linearizable either.

use std::collections::HashSet;

use super::search::reductions::Reductions;
use super::search::{SearchOutcome, SearchResult, search};
use super::shortcuts::zones::{Zones, zones};
use crate::finding::Budget;
use crate::model::{Held, Model, ModelCall, RegisterView};

/// The maximum work to reduce a counterexample, in configurations. A check of [`CALLS_PER_CONFIGURATION`]
/// calls without a search counts as one configuration.
const WORK_MAX: u64 = 400_000;
const CALLS_PER_CONFIGURATION: u64 = 4;

/// Reduces `calls` to a core from which no reduction step can remove anything.
///
/// `calls` must not be linearizable. If the reduction needs too much work, it returns the smallest core that
/// it has found so far. This core may be larger than necessary, but it still proves the violation.
pub(crate) fn shrink<M: Model>(initial: &M, calls: &[ModelCall<M>], budget: Budget) -> Vec<ModelCall<M>> {
    shrink_from(initial, calls, None, budget)
}

/// Reduces `calls` like [`shrink`], but faster, because the caller knows that every prefix that ends before
/// `earliest` has a valid order.
pub(super) fn shrink_from<M: Model>(
    initial: &M,
    calls: &[ModelCall<M>],
    earliest: Option<u64>,
    budget: Budget,
) -> Vec<ModelCall<M>> {
    let mut probe = SubsetSearch { initial, budget, left: budget.configurations.min(WORK_MAX) };
    let core = shortest_prefix(&mut probe, calls, earliest);
    drop_all_units(&mut probe, core)
}

fn drop_all_units<M: Model>(
    probe: &mut SubsetSearch<'_, M>,
    mut core: Vec<ModelCall<M>>,
) -> Vec<ModelCall<M>> {
    let mut size = core.len().div_ceil(2).max(1);
    loop {
        let before = core.len();
        core = drop_units(probe, core, size);
        // A *unit* is a group of calls that can be dropped together. First drop many units at once, then
        // single units. Repeat the passes over single units until no unit can be dropped, because dropping
        // one unit may make another unit unnecessary.
        if size > 1 {
            size = size.div_ceil(2);
        } else if core.len() == before {
            return core;
        }
    }
}

struct SubsetSearch<'a, M> {
    initial: &'a M,
    budget: Budget,
    /// The remaining work.
    left: u64,
}

impl<M: Model> SubsetSearch<'_, M> {
    /// Returns the calls if they are still not linearizable; `None` if they are linearizable or the budget is
    /// used up.
    fn still_illegal(&mut self, calls: Vec<ModelCall<M>>) -> Option<Vec<ModelCall<M>>> {
        self.left = self.left.saturating_sub(1 + calls.len() as u64 / CALLS_PER_CONFIGURATION);
        if self.left == 0 || self.budget.is_stopped() {
            return None;
        }
        match zones(self.initial, &calls) {
            Zones::NotLinearizable(_) | Zones::Overwritten(_) => return Some(calls),
            Zones::Linearizable(_) => return None,
            Zones::NotApplicable => {}
        }
        let searched = self.search(&calls);
        match searched.outcome {
            SearchOutcome::NotLinearizable(_) => Some(calls),
            SearchOutcome::Linearizable(_) | SearchOutcome::OutOfBudget(_) => None,
        }
    }

    fn search(&mut self, calls: &[ModelCall<M>]) -> SearchResult {
        let budget = Budget { configurations: self.left, ..self.budget };
        let searched = search(self.initial, calls, budget, Reductions::ALL);
        self.left = self.left.saturating_sub(searched.configurations);
        searched
    }
}

/// Returns the shortest prefix of the history that has no valid order.
///
/// A prefix without a valid order proves the violation, because every prefix of a linearizable history is
/// linearizable. Calls that had not returned by the end of the prefix count as never returned.
fn shortest_prefix<M: Model>(
    probe: &mut SubsetSearch<'_, M>,
    calls: &[ModelCall<M>],
    earliest: Option<u64>,
) -> Vec<ModelCall<M>> {
    if let Some(core) = earliest.and_then(|end| probe.still_illegal(prefix(calls, end))) {
        return core;
    }

    let is_late = |returned: &u64| earliest.is_none_or(|earliest| *returned >= earliest);
    let mut returns: Vec<u64> = calls.iter().filter_map(|call| call.returned).filter(is_late).collect();
    returns.sort_unstable();
    returns.dedup();

    // Bisect the times of the returns.
    let mut illegal = calls.to_vec();
    let (mut low, mut high) = (0, returns.len().saturating_sub(1));
    while low < high {
        let middle = low.midpoint(high);
        match probe.still_illegal(prefix(calls, returns[middle])) {
            Some(core) => {
                illegal = core;
                high = middle;
            }
            None => low = middle + 1,
        }
    }
    illegal
}

/// Returns the calls that were invoked up to the time `end`. Calls that had not returned by the time `end`
/// count as never returned. A call that never returned is removed if it changes nothing.
fn prefix<M: Model>(calls: &[ModelCall<M>], end: u64) -> Vec<ModelCall<M>> {
    let mut prefix: Vec<ModelCall<M>> = calls.iter().filter(|call| call.invoked <= end).cloned().collect();
    for call in &mut prefix {
        if call.returned.is_some_and(|returned| returned > end) {
            call.returned = None;
            call.ret = None;
        }
    }
    prefix.retain(|call| call.returned.is_some() || !M::is_pure(&call.op, None));
    prefix
}

/// Tries to drop `size` units at a time, in one pass over all units.
fn drop_units<M: Model>(
    probe: &mut SubsetSearch<'_, M>,
    mut core: Vec<ModelCall<M>>,
    size: usize,
) -> Vec<ModelCall<M>> {
    for chunk in units(&core).chunks(size) {
        let dropped: HashSet<usize> = chunk.iter().flatten().copied().collect();
        let rest: Vec<ModelCall<M>> =
            core.iter().filter(|call| !dropped.contains(&call.id)).cloned().collect();
        if rest.len() < core.len()
            && let Some(smaller) = probe.still_illegal(rest)
        {
            core = smaller;
        }
    }
    core
}

/// Returns the units: the groups of calls that can be dropped together. Each call is given by its id.
///
/// - A single call that changes nothing.
/// - All calls that write, observe or replace a value of a register, and all calls on the values that
///   replaced this value by compare-and-set.
///
/// A valid order remains valid without such a unit. In every valid order, all calls on a chain of values lie
/// between two writes of other values, and no other call depends on them. If a failed compare-and-set did not
/// return the current value, only single calls are units. The compare-and-set may have found one of the
/// dropped values.
fn units<M: Model>(calls: &[ModelCall<M>]) -> Vec<Vec<usize>> {
    let views: Vec<RegisterView> =
        calls.iter().map(|call| M::register_view(&call.op, call.ret.as_ref())).collect();
    let mut units = Vec::new();
    let hides_value = |view: &RegisterView| matches!(view, RegisterView::Opaque | RegisterView::Differs(_));
    if !views.iter().any(hides_value) {
        let mut seen = HashSet::new();
        for value in views.iter().filter_map(|view| view.writes()) {
            if seen.insert(value) {
                units.push(value_unit(calls, &views, value));
            }
        }
    }
    let pure = calls.iter().filter(|call| call.ret.is_some() && M::is_pure(&call.op, call.ret.as_ref()));
    units.extend(pure.map(|call| vec![call.id]));
    units
}

fn value_unit<M: Model>(calls: &[ModelCall<M>], views: &[RegisterView], value: u64) -> Vec<usize> {
    let mut values: HashSet<Held> = HashSet::from([Some(value)]);
    let mut unexplored = vec![value];
    while let Some(value) = unexplored.pop() {
        for view in views {
            if let &RegisterView::Swap { from, to } = view
                && from == value
                && values.insert(Some(to))
            {
                unexplored.push(to);
            }
        }
    }
    let uses_value = |view: &RegisterView| {
        view.needs().is_some_and(|held| values.contains(&held))
            || view.writes().is_some_and(|value| values.contains(&Some(value)))
    };
    calls.iter().zip(views).filter(|(_, view)| uses_value(view)).map(|(call, _)| call.id).collect()
}

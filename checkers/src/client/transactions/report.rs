//! Judges transactions by one level and collects the anomalies, the most severe first.

use evidence::history::History;
use evidence::level::{Isolation, Level, Order};

use super::choices::Choices;
use super::cycles::{Cycle, forbidden, shortened};
use super::explain::Explainer;
use super::observed::Observations;
use super::rules::LevelRules;
use super::search::{OrderSearch, search};
use super::serial::{self, Serial};
use super::transaction::Transactions;
use super::work;
use crate::finding::{Anomaly, Budget, listed};

/// The isolation levels whose cycles have different names, from the most severe cycles to the mildest.
const REPORTED: &[Isolation] = &[
    Isolation::ReadUncommitted,
    Isolation::ReadCommitted,
    Isolation::ParallelSnapshot,
    Isolation::Snapshot,
    Isolation::Serializable,
];

/// The number of transactions from which a violation is first searched in a part of the history: if the history has
/// registers, and if it has only lists. The search for an order of the writes to registers is much more expensive.
const WHOLE_MAX: (usize, usize) = (5_000, 100_000);

/// Returns the first anomalies by which the transactions violate a level, and the number of all anomalies.
///
/// # Errors
///
/// Fails with the reason if the transactions cannot be judged.
pub(super) fn violations(
    history: &History,
    transactions: &Transactions,
    level: Level,
    budget: Budget,
) -> Result<(Vec<Anomaly>, usize), String> {
    let observed = Observations::of(transactions, level.isolation);
    let explainer = Explainer { history, transactions, observed: &observed };
    let searched = match observed.anomalies.is_empty().then(|| serial::find(transactions, &observed, budget))
    {
        None => OrderSearch::Forbidden(Vec::new()),
        Some(Serial::Found) => OrderSearch::Allowed,
        Some(Serial::StuckAt(position)) => {
            let has_lists = observed.keys.iter().any(|versions| !versions.ordered.is_empty());
            if transactions.list.len() > if has_lists { WHOLE_MAX.1 } else { WHOLE_MAX.0 }
                && level.isolation != Isolation::ReadUncommitted
                && let Some(part) = serial::excerpt(transactions, &observed, position)
                && let Ok((mut anomalies, total @ 1..)) = violations(history, &part, level, budget)
            {
                let searched = part.list.len();
                anomalies[0].text.push(format!(
                    "only the {searched} transactions around this anomaly were searched for others"
                ));
                return Ok((anomalies, total));
            }
            search(transactions, &observed, LevelRules::of(level), budget, &mut work(budget, transactions))
        }
    };
    let cases = match (searched, observed.repeated.first()) {
        (OrderSearch::Forbidden(cases), _) => cases,
        (OrderSearch::Allowed, None) => return Ok((Vec::new(), 0)),
        (OrderSearch::Allowed, Some(&(key, value))) => {
            let (value, key) = (explainer.value(value), &transactions.keys[key]);
            return Err(format!(
                "{value} was appended to {key} more than once; the order of a list is only known if its elements are unique"
            ));
        }
        (OrderSearch::OutOfBudget, _) => {
            return Err("the search reached its limit before it found an order of the writes".to_owned());
        }
    };
    let is_cheap = observed.anomalies.is_empty() || transactions.list.len() <= WHOLE_MAX.1;
    let cycles = if is_cheap { certain_cycles(transactions, &observed, level, budget) } else { Vec::new() };
    let direct =
        listed(&observed.anomalies, |anomaly| anomaly.kind).map(|anomaly| explainer.anomaly(anomaly));
    let all = direct.chain(cycles.iter().map(|cycle| explainer.cycle(&cycle.steps)));
    let anomalies: Vec<Anomaly> = listed(all, |anomaly| anomaly.kind).collect();
    Ok(match cases.as_slice() {
        _ if !anomalies.is_empty() => (anomalies, observed.anomalies.len() + cycles.len()),
        [only] => (vec![explainer.cycle(&only.cycle.steps)], 1),
        cases => (vec![explainer.cases(cases)], 1),
    })
}

/// Returns the cycles that every candidate contains. If a component contains a cycle that was already found, its other
/// cycles are left out, because they usually show the same problem.
fn certain_cycles(
    transactions: &Transactions,
    observed: &Observations,
    level: Level,
    budget: Budget,
) -> Vec<Cycle> {
    let mut work = work(budget, transactions);
    let mut choices = Choices::new(transactions, observed);
    let candidate = choices.candidate();
    let mut found: Vec<Cycle> = Vec::new();
    for order in [Order::None, Order::Session, Order::RealTime] {
        for &isolation in REPORTED {
            let weaker = Level { isolation, order };
            if !level.implies(weaker) {
                continue;
            }
            let rules = LevelRules::of(weaker);
            for cycle in forbidden(transactions, observed, &candidate, rules, &mut work) {
                let is_known = |other: &Cycle| {
                    let mut members = other.steps.iter().map(|step| step.from);
                    members.all(|member| cycle.component.binary_search(&member).is_ok())
                };
                let is_certain = choices.clause(&candidate, &cycle, rules.one_point).is_empty();
                if cycle.steps.len() > 1 && is_certain && !found.iter().any(is_known) {
                    let steps = shortened(&cycle.steps, rules.one_point);
                    found.push(Cycle { steps, ..cycle });
                }
            }
        }
    }
    found
}

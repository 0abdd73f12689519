//! Judges transactions by one level and collects the violations, the most severe first.

use std::cell::LazyCell;

use evidence::history::History;
use evidence::level::{Isolation, Level, Order};

use super::cycles::{Cycle, forbidden, shortened};
use super::decision::{Decision, decide};
use super::explain::Explainer;
use super::observed::Observations;
use super::rules::LevelRules;
use super::serial::{self, Serial};
use super::suspects::Suspects;
use super::transaction::Transactions;
use super::work;
use crate::finding::{Budget, Violation, listed};

/// The isolation levels whose cycles have different names, from the most severe cycles to the mildest.
const REPORTED: &[Isolation] = &[
    Isolation::ReadUncommitted,
    Isolation::ReadCommitted,
    Isolation::ParallelSnapshot,
    Isolation::Snapshot,
    Isolation::Serializable,
];

/// The number of transactions from which a violation is first searched in a part of the history.
const WHOLE_MAX: usize = 100_000;

/// Returns the first violations by which the transactions violate a level, and the number of all violations.
///
/// # Errors
///
/// Fails with the reason if the transactions cannot be judged.
pub(super) fn find_violations(
    history: &History,
    transactions: &Transactions,
    level: Level,
    budget: Budget,
) -> Result<(Vec<Violation>, usize), String> {
    let observed = Observations::new(transactions, level.isolation);
    let explainer = Explainer { history, transactions, observed: &observed };
    let suspects = LazyCell::new(|| Suspects::new(transactions, &observed));

    let decision = match observed.violations.is_empty().then(|| serial::find(transactions, &observed, budget))
    {
        None => None,
        Some(Serial::Found) => Some(Decision::Allowed),
        Some(Serial::StuckAt(position)) => {
            // In a long history, first look for a violation around the place at which the serial order got
            // stuck.
            if transactions.list.len() > WHOLE_MAX
                && level.isolation != Isolation::ReadUncommitted
                && let Some(part) = serial::excerpt(transactions, &observed, position)
                && let Ok((mut violations, total @ 1..)) = find_violations(history, &part, level, budget)
            {
                let searched = part.list.len();
                violations[0].text.push(format!(
                    "only the {searched} transactions around this violation were searched for others"
                ));
                return Ok((violations, total));
            }

            let rules = LevelRules::from_level(level);
            let work = &mut work(budget, transactions);
            if level == Level::STRICT_SERIALIZABLE {
                // The suspects come from the graph of this level, which need not be built twice.
                Some(match decide(&suspects.transactions, &suspects.observed, rules, budget, work) {
                    Decision::Forbidden(cycle) => Decision::Forbidden(suspects.in_whole_history(cycle)),
                    other => other,
                })
            } else {
                Some(decide(transactions, &observed, rules, budget, work))
            }
        }
    };

    let cycle = match (decision, observed.repeated.first()) {
        (None, _) => None,
        (Some(Decision::Forbidden(cycle)), _) => Some(cycle),
        (Some(Decision::Allowed), None) => return Ok((Vec::new(), 0)),
        (Some(Decision::Allowed), Some(&(key, value))) => {
            let value = explainer.value(value);
            let key = &transactions.keys[key];
            return Err(format!(
                "{value} was appended to {key} more than once; the order of a list is only known if its elements are unique"
            ));
        }
        (Some(Decision::Undecided), _) => {
            return Err("the check reached its limit, or found no order for the appends that no read returned; use Elle (elle-cli)".to_owned());
        }
    };

    let is_cheap = observed.violations.is_empty() || transactions.list.len() <= WHOLE_MAX;
    let cycles =
        if is_cheap { certain_cycles(&suspects, level, work(budget, transactions)) } else { Vec::new() };
    let direct = listed(&observed.violations, |violation| violation.kind)
        .map(|violation| explainer.violation(violation));
    let all = direct.chain(cycles.iter().map(|cycle| explainer.cycle(&cycle.edges)));
    let violations: Vec<Violation> = listed(all, |violation| violation.kind).collect();

    Ok(match cycle {
        Some(cycle) if violations.is_empty() => (vec![explainer.cycle(&cycle.edges)], 1),
        _ => (violations, observed.violations.len() + cycles.len()),
    })
}

/// Returns the cycles that need no order of unread appends. If a component contains a cycle that was already
/// found, its other cycles are left out, because they usually show the same problem.
fn certain_cycles(suspects: &Suspects, level: Level, mut work: u64) -> Vec<Cycle> {
    let mut found: Vec<Cycle> = Vec::new();
    for order in [Order::None, Order::Session, Order::RealTime] {
        for &isolation in REPORTED {
            let weaker = Level { isolation, order };
            if !level.implies(weaker) {
                continue;
            }

            let rules = LevelRules::from_level(weaker);
            for cycle in forbidden(&suspects.transactions, &suspects.observed, &[], rules, &mut work) {
                let is_known = |other: &Cycle| {
                    let mut members = other.edges.iter().map(|edge| edge.from);
                    members.all(|member| cycle.component.binary_search(&member).is_ok())
                };
                if cycle.edges.len() > 1 && !found.iter().any(is_known) {
                    let edges = shortened(&cycle.edges, rules.one_point);
                    found.push(Cycle { edges, ..cycle });
                }
            }
        }
    }
    found.into_iter().map(|cycle| suspects.in_whole_history(cycle)).collect()
}

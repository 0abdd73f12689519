//! Judges transactions by one level and collects the anomalies, the most severe first.

use super::choices::Choices;
use super::cycles::{Cycle, forbidden, shortened};
use super::explain::Explainer;
use super::level::{Isolation, Level, Order};
use super::observed::Observed;
use super::rules::Rules;
use super::search::{Searched, search};
use super::transaction::Transactions;
use super::work;
use crate::finding::{ANOMALIES_MAX, Anomaly, Budget, Finding, Verdict};

/// The judgement of transactions by one level.
pub(super) struct Report {
    verdict: Verdict,
    anomalies: Vec<Anomaly>,
    /// The number of anomalies, including those that are not in the list.
    found: usize,
    /// The reason for an unknown verdict.
    unknown: String,
}

/// The isolation levels whose cycles have different names, from the most severe cycles to the mildest.
const REPORTED: &[Isolation] = &[
    Isolation::ReadUncommitted,
    Isolation::ReadCommitted,
    Isolation::ParallelSnapshot,
    Isolation::Snapshot,
    Isolation::Serializable,
];

impl Report {
    pub(super) fn of(transactions: &Transactions, level: Level, budget: Budget) -> Report {
        let observed = Observed::of(transactions, level.isolation);
        let explainer = Explainer { transactions, observed: &observed };
        let searched = if observed.anomalies.is_empty() {
            search(transactions, &observed, Rules::of(level), budget)
        } else {
            Searched::Forbidden(Vec::new())
        };
        let mut report =
            Report { verdict: Verdict::Valid, anomalies: Vec::new(), found: 0, unknown: String::new() };
        match searched {
            Searched::Allowed => {
                if let Some(&(key, value)) = observed.repeated.first() {
                    report.verdict = Verdict::Unknown;
                    report.unknown = format!(
                        "{} was appended to {} more than once; the order of a list is only known if its elements are \
                         unique",
                        transactions.values.show(value),
                        transactions.keys[key]
                    );
                }
            }
            Searched::OutOfBudget => {
                report.verdict = Verdict::Unknown;
                "the search reached its limit before it found an order of the writes"
                    .clone_into(&mut report.unknown);
            }
            Searched::Forbidden(cases) => {
                report.verdict = Verdict::Invalid;
                report.found = observed.anomalies.len();
                let direct = observed.anomalies.iter().take(ANOMALIES_MAX);
                report.anomalies.extend(direct.map(|anomaly| explainer.anomaly(anomaly)));
                report.add_cycles(transactions, &observed, level, &explainer, budget);
                if report.found == 0 {
                    report.found = 1;
                    report.anomalies.push(match cases.as_slice() {
                        [only] => explainer.cycle(&only.cycle.steps),
                        cases => explainer.cases(cases),
                    });
                }
            }
        }
        report
    }

    /// Adds the cycles that every candidate contains. If a component contains a cycle that was already found, its other
    /// cycles are left out, because they usually show the same problem.
    fn add_cycles(
        &mut self,
        transactions: &Transactions,
        observed: &Observed,
        level: Level,
        explainer: &Explainer<'_>,
        budget: Budget,
    ) {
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
                let rules = Rules::of(weaker);
                for cycle in forbidden(transactions, observed, &candidate, rules, &mut work) {
                    let is_known = |other: &Cycle| {
                        let mut members = other.steps.iter().map(|step| step.from);
                        members.all(|member| cycle.component.binary_search(&member).is_ok())
                    };
                    let is_certain = choices.clause(&candidate, &cycle, rules.one_point).is_empty();
                    if cycle.steps.len() > 1 && is_certain && !found.iter().any(is_known) {
                        let steps = shortened(&cycle.steps, rules.one_point);
                        if found.len() < ANOMALIES_MAX {
                            self.anomalies.push(explainer.cycle(&steps));
                        }
                        found.push(cycle);
                    }
                }
            }
        }
        self.found += found.len();
    }

    /// Creates the finding. `valid` is the summary if the transactions satisfy the level.
    pub(super) fn finding(self, checker: &str, valid: String) -> Finding {
        match self.verdict {
            Verdict::Unknown => Finding::named(checker, Verdict::Unknown, self.unknown),
            Verdict::Valid | Verdict::Invalid => {
                Finding::named_from_anomalies(checker, self.anomalies, self.found, valid)
            }
        }
    }
}

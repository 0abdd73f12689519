//! Decides whether a history satisfies a level.
//!
//! The reads show the order of all elements that they returned. Most levels accept the remaining appends in
//! any order that respects the dependencies, so one graph decides them. Snapshot isolation also requires that
//! the writers of a list do not overlap. There, the order of the unread appends is guessed, and corrected
//! where it causes a cycle. A correction is never taken back, so a history with unread appends can stay
//! undecided, even one of four transactions.

use std::collections::BTreeMap;

use evidence::level::{Isolation, Level, Order};

use super::cycles::{Cycle, forbidden, shortened};
use super::dependencies::{Dependencies, Dependency, VersionPair};
use super::names::severity;
use super::observed::Observations;
use super::rules::{LevelRules, Visibility};
use super::transaction::Transactions;
use crate::client::graph::CycleEdge;
use crate::finding::Budget;

/// Whether a level allows a history.
#[derive(Debug)]
pub(super) enum Decision {
    Allowed,
    /// Every order of the unread appends has a forbidden cycle, and this is one of them.
    Forbidden(Cycle),
    Undecided,
}

/// Judges the dependencies by the rules of a level. Examines about `work` edges at most, and subtracts their
/// number.
pub(super) fn decide(
    transactions: &Transactions,
    observed: &Observations,
    rules: LevelRules,
    budget: Budget,
    work: &mut u64,
) -> Decision {
    // The levels in which transactions see others are expensive to check, and strong snapshot isolation
    // implies them all.
    if rules.sees != Visibility::Nothing {
        let stronger =
            LevelRules::from_level(Level { isolation: Isolation::Snapshot, order: Order::RealTime });
        let mut share = *work / 2;
        *work -= share;
        let decision = decide(transactions, observed, stronger, budget, &mut share);
        *work += share;
        if let Decision::Allowed = decision {
            return decision;
        }
    }

    // Each corrected pair of versions, with the cycle that the opposite order has.
    let mut corrections = BTreeMap::new();
    // Whether every correction was the only way to avoid its cycle.
    let mut is_forced = true;
    while *work > 0 && !budget.is_stopped() {
        let mut pairs: Vec<VersionPair> = corrections.keys().copied().collect();
        let mut cycles = forbidden(transactions, observed, &pairs, rules, work);
        if let Some(cycle) = cycles.first() {
            if !is_forced {
                break;
            }
            // The system can have used any of these orders, so only the mildest violation is certain.
            let opposite = unread_pairs(observed, &cycle.edges).filter_map(|pair| corrections.get(&pair));
            let mildest = opposite.chain([cycle]).max_by_key(|cycle| severity(&cycle.edges));
            return Decision::Forbidden(mildest.unwrap_or(cycle).clone());
        }

        if rules.separate_writers && observed.keys.iter().any(|versions| versions.unordered.len() > 1) {
            pairs.extend(guess(observed, &Dependencies::new(transactions, observed, &pairs, rules)));
            cycles = forbidden(transactions, observed, &pairs, rules, work);
        }
        if cycles.is_empty() && (*work > 0 || rules.sees == Visibility::Nothing) {
            return Decision::Allowed;
        }

        is_forced &= correct(observed, cycles, &mut corrections);
    }
    Decision::Undecided
}

/// Orders the unread appends to each list in a way that respects the dependencies.
fn guess(observed: &Observations, dependencies: &Dependencies) -> Vec<VersionPair> {
    let order = dependencies.graph.order().expect("the caller has found no cycles");
    let mut ranks = vec![0; order.len()];
    for (rank, node) in order.into_iter().enumerate() {
        ranks[node] = rank;
    }
    let mut pairs = Vec::new();
    for versions in &observed.keys {
        let mut unread = versions.unordered.clone();
        unread.sort_by_key(|&version| ranks[dependencies.commit(observed.versions[version].writer)]);
        pairs.extend(unread.windows(2).map(|pair| (pair[0], pair[1])));
    }
    pairs
}

/// Reverses each guessed pair that is the only guess in a cycle. If there is none, reverses another one, and
/// returns false.
fn correct(
    observed: &Observations,
    cycles: Vec<Cycle>,
    corrections: &mut BTreeMap<VersionPair, Cycle>,
) -> bool {
    let before = corrections.len();
    let mut arbitrary = None;
    for cycle in cycles {
        let edges = shortened(&cycle.edges, false);
        let guessed: Vec<_> =
            unread_pairs(observed, &edges).filter(|pair| !corrections.contains_key(pair)).collect();
        let Some(&(earlier, later)) = guessed.first() else { continue };
        if guessed.len() == 1 {
            corrections.entry((later, earlier)).or_insert(cycle);
        } else {
            arbitrary.get_or_insert(((later, earlier), cycle));
        }
    }
    let is_forced = corrections.len() > before;
    if !is_forced {
        corrections.extend(arbitrary);
    }
    is_forced
}

/// Returns the pairs of versions whose order a cycle needs, although no read shows it.
pub(super) fn unread_pairs(
    observed: &Observations,
    edges: &[CycleEdge<Dependency>],
) -> impl Iterator<Item = VersionPair> {
    edges.iter().filter_map(|edge| match edge.reason {
        Dependency::WriteWrite { earlier, later } if !observed.was_read(earlier) => Some((earlier, later)),
        _ => None,
    })
}

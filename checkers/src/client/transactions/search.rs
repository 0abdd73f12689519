//! Decides whether a history satisfies a level.
//!
//! The search guesses which version each read returned and in which order the versions were installed. If the guess has a
//! forbidden cycle, the solver excludes all guesses with this cycle, and the search tries again. So the search is exact,
//! and it needs few guesses if the first one is nearly right.

use evidence::level::{Isolation, Level, Order};

use super::choices::Choices;
use super::cycles::{Cycle, forbidden, in_graph};
use super::dependencies::Dependencies;
use super::observed::Observations;
use super::rules::{LevelRules, RealTimeRule, Sees};
use super::schedule;
use super::solver::{Literal, Solver};
use super::transaction::Transactions;
use crate::finding::Budget;

/// The result of a search.
#[derive(Debug)]
pub(super) enum OrderSearch {
    /// The candidate has no forbidden cycle.
    Allowed,
    /// Every candidate has at least one of these cycles. The list is empty if too many cycles are necessary.
    Forbidden(Vec<CycleCase>),
    OutOfBudget,
}

/// A forbidden cycle, and the choices that it depends on.
#[derive(Clone, Debug)]
pub(super) struct CycleCase {
    pub(super) cycle: Cycle,
    clause: Vec<Literal>,
}

/// The maximum number of cycles that a search keeps. They need about 100 MB of memory.
const CASES_MAX: usize = 200_000;

/// Searches for a candidate without a forbidden cycle. Examines at most `work` edges, and subtracts their number.
pub(super) fn search(
    transactions: &Transactions,
    observed: &Observations,
    rules: LevelRules,
    budget: Budget,
    work: &mut u64,
) -> OrderSearch {
    // Most histories also satisfy a stronger condition, which leaves much fewer orders to try: their transactions respect
    // real time. So if the first guesses are wrong, try stronger conditions. Checking a guess is expensive for the levels in which transactions
    // see others, so these levels first try strong snapshot isolation, which implies them.
    let strong_snapshots = LevelRules::of(Level { isolation: Isolation::Snapshot, order: Order::RealTime });
    let attempts = [
        (rules.sees != Sees::Nothing, strong_snapshots, usize::MAX),
        (rules.real_time == RealTimeRule::None, rules, GUESSES),
        (
            rules.real_time == RealTimeRule::None,
            LevelRules { real_time: RealTimeRule::All, ..rules },
            usize::MAX,
        ),
        (
            rules.real_time == RealTimeRule::None,
            LevelRules { real_time: RealTimeRule::Writers, ..rules },
            usize::MAX,
        ),
    ];
    for (_, stronger, guesses) in attempts.into_iter().filter(|(applies, ..)| *applies) {
        let mut part = *work / 2;
        let before = part;
        let searched = try_candidates(transactions, observed, stronger, budget, &mut part, guesses);
        *work -= before - part;
        match searched {
            OrderSearch::Allowed => return searched,
            OrderSearch::Forbidden(_) if stronger == rules => return searched,
            OrderSearch::Forbidden(_) | OrderSearch::OutOfBudget => {}
        }
    }
    try_candidates(transactions, observed, rules, budget, work, usize::MAX)
}

/// The number of candidates that a search tries before it tries stronger conditions.
const GUESSES: usize = 5;

fn try_candidates(
    transactions: &Transactions,
    observed: &Observations,
    rules: LevelRules,
    budget: Budget,
    work: &mut u64,
    mut guesses: usize,
) -> OrderSearch {
    let mut choices = Choices::new(transactions, observed);
    let mut cases: Vec<CycleCase> = Vec::new();
    loop {
        if budget.is_stopped() {
            return OrderSearch::OutOfBudget;
        }
        match choices.solver.solve(work) {
            None => return OrderSearch::OutOfBudget,
            Some(false) => return OrderSearch::Forbidden(core(&choices, &cases, work)),
            Some(true) => {}
        }
        let mut candidate = choices.candidate();
        let dependencies = Dependencies::of(transactions, observed, &candidate, rules);
        let mut cycles = in_graph(&dependencies, work);
        if cycles.is_empty() {
            let is_decided = candidate.is_complete() && rules.sees == Sees::Nothing;
            if is_decided {
                return OrderSearch::Allowed;
            }
            let ranks = schedule::ranks(transactions, observed, &candidate, &dependencies);
            candidate.complete(observed, &ranks);
            cycles = forbidden(transactions, observed, &candidate, rules, work);
            if cycles.is_empty() {
                return if *work == 0 { OrderSearch::OutOfBudget } else { OrderSearch::Allowed };
            }
        }
        for cycle in cycles {
            let clause = choices.clause(&candidate, &cycle, rules.one_point);
            let case = CycleCase { cycle, clause: clause.clone() };
            if clause.is_empty() {
                return OrderSearch::Forbidden(vec![case]);
            }
            choices.solver.add(clause);
            cases.push(case);
        }
        guesses -= 1;
        if *work == 0 || guesses == 0 || cases.len() > CASES_MAX {
            return OrderSearch::OutOfBudget;
        }
    }
}

/// The maximum number of cases that explain a forbidden history. A longer explanation would not be read.
const CORE_MAX: usize = 100;

/// Returns few cases that exclude every candidate together. Returns no cases if too many are necessary.
fn core(choices: &Choices<'_>, cases: &[CycleCase], work: &mut u64) -> Vec<CycleCase> {
    let solve = |chosen: &[usize], work: &mut u64| {
        let mut solver: Solver = choices.without_cycles();
        chosen.iter().for_each(|&case| solver.add(cases[case].clause.clone()));
        (solver.solve(work), solver)
    };
    // Add a violated case until no candidate is left.
    let mut chosen: Vec<usize> = Vec::new();
    loop {
        let (is_satisfiable, solver) = solve(&chosen, work);
        if is_satisfiable == Some(false) {
            break;
        }
        let is_violated = |case: &CycleCase| case.clause.iter().all(|&literal| !solver.holds(literal));
        let violated = (0..cases.len()).filter(|&case| is_violated(&cases[case]));
        let next = violated.min_by_key(|&case| (cases[case].clause.len(), cases[case].cycle.steps.len()));
        match next {
            Some(next) if is_satisfiable.is_some() && chosen.len() < CORE_MAX => chosen.push(next),
            _ => return Vec::new(),
        }
    }
    // Remove the cases that are not necessary.
    for case in chosen.clone() {
        let rest: Vec<usize> = chosen.iter().copied().filter(|other| *other != case).collect();
        if solve(&rest, work).0 == Some(false) {
            chosen = rest;
        }
    }
    chosen.into_iter().map(|case| cases[case].clone()).collect()
}

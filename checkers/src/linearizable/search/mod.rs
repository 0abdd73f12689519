//! Searches for an order of the calls of one object that respects real time and the model.
//!
//! Three engines run in turns:
//!
//! | engine | what it does quickly |
//! |---|---|
//! | [`porcupine`], a depth-first search | finds a valid order for most objects |
//! | [`delayed`], which delays writes | finds a valid order for a register |
//! | [`breadth_first`], with sets of configurations | proves that there is no valid order |
//!
//! The length of a turn is measured in work, not in time, and all engines run on one thread. So the result is
//! the same on every machine. Each engine may use half of the budget.

mod breadth_first;
mod delayed;
mod dense;
mod future;
mod layer;
mod porcupine;
pub(super) mod reductions;

use self::breadth_first::Sets;
use self::delayed::Delayed;
use self::dense::Dense;
use self::porcupine::{DepthFirst, TurnResult};
use self::reductions::Reductions;
use crate::finding::Budget;
use crate::model::{Model, ModelCall};

/// The result of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SearchOutcome {
    /// The calls have this valid order, given as positions in the list of calls.
    Linearizable(Vec<usize>),
    /// The calls have no valid order. The variant contains a long valid order of a part of the calls.
    NotLinearizable(Vec<usize>),
    /// The search used up its budget before it had a result. The variant contains a long valid order of a
    /// part of the calls.
    OutOfBudget(Vec<usize>),
}

/// The outcome of a search and its cost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SearchResult {
    /// The result of the search.
    pub outcome: SearchOutcome,
    /// The number of configurations that the search tried.
    pub configurations: u64,
    /// The time of the return at which the engine with configuration sets proved that no valid order exists.
    /// `None` if this engine did not prove it. Every prefix of the history that ends before `refuted_at` has
    /// a valid order. The prefix that ends at `refuted_at` may also have a valid order, because the engine
    /// considers which values later operations need.
    pub refuted_at: Option<u64>,
}

/// The search engines to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Engine {
    /// All engines, in turns.
    All,
    /// Only depth-first search.
    DepthFirst,
    /// Only configuration sets.
    Sets,
}

/// Searches for an order of `calls` that starts in state `initial` and contains every call that returned.
pub(crate) fn search<M: Model>(
    initial: &M,
    calls: &[ModelCall<M>],
    budget: Budget,
    reductions: Reductions,
) -> SearchResult {
    search_by(Engine::All, initial, calls, budget, reductions)
}

/// The length of one turn of the engine with configuration sets, in events.
const SETS_TURN: u64 = 2_048;

/// The length of one turn of depth-first search, in list entries. Depth-first search gets longer turns than
/// the other engine, because most histories are valid and it decides valid histories quickly.
const DEPTH_FIRST_TURN: u64 = 4 * SETS_TURN;

/// The length of one turn of the engine that delays writes, in configurations.
const DELAYED_TURN: u64 = 512;

/// Searches like [`search`], but with the given engine.
pub(crate) fn search_by<M: Model>(
    engine: Engine,
    initial: &M,
    calls: &[ModelCall<M>],
    budget: Budget,
    reductions: Reductions,
) -> SearchResult {
    let dense = Dense::new(initial, calls, reductions);
    let share = match engine {
        Engine::All => {
            Budget { configurations: budget.configurations / 2, bytes: budget.bytes / 2, ..budget }
        }
        Engine::DepthFirst | Engine::Sets => budget,
    };

    let mut sets: Option<Sets<'_, '_, M>> = None;
    let mut delayed: Option<Delayed<'_, '_, M>> = None;
    let mut depth_first: Option<DepthFirst<'_, '_, M>> = None;

    // An engine that has used up its budget stops in the middle of a step, and must not get another turn.
    let start = |is_used| if is_used { TurnResult::Searching } else { TurnResult::OutOfBudget };
    let mut depth_turn = start(engine != Engine::Sets);
    let mut sets_turn = start(engine != Engine::DepthFirst);
    let mut delayed_turn = start(engine == Engine::All);

    // The engines take turns until one engine decides or all engines have used up their budgets.
    loop {
        let is_decided = |turn: &TurnResult| matches!(turn, TurnResult::Found(_) | TurnResult::Refuted);
        if depth_turn == TurnResult::Searching {
            let engine = depth_first.get_or_insert_with(|| DepthFirst::new(&dense, share, reductions));
            depth_turn = engine.run(DEPTH_FIRST_TURN);
        }
        if delayed_turn == TurnResult::Searching && !is_decided(&depth_turn) {
            if delayed.is_none() {
                delayed = Delayed::new(&dense, share);
            }
            delayed_turn =
                delayed.as_mut().map_or(TurnResult::OutOfBudget, |engine| engine.run(DELAYED_TURN));
        }
        if sets_turn == TurnResult::Searching && !is_decided(&depth_turn) && !is_decided(&delayed_turn) {
            let engine = sets.get_or_insert_with(|| Sets::new(&dense, share, reductions));
            sets_turn = engine.run(SETS_TURN);
        }

        let configurations = delayed.as_ref().map_or(0, Delayed::configurations)
            + sets.as_ref().map_or(0, Sets::configurations)
            + depth_first.as_ref().map_or(0, DepthFirst::configurations);
        let longest_partial = || {
            let by_sets = sets.as_ref().map_or(&[][..], Sets::longest);
            let by_depth = depth_first.as_ref().map_or(&[][..], DepthFirst::longest);
            let longer = if by_sets.len() > by_depth.len() { by_sets } else { by_depth };
            dense.positions(longer.iter().copied())
        };
        let refuted_at = || {
            if sets_turn != TurnResult::Refuted {
                return None;
            }
            let call = sets.as_ref()?.last_return()?;
            Some(dense.calls[call as usize].returned)
        };

        let turns = [&delayed_turn, &sets_turn, &depth_turn];
        let found = turns.iter().find_map(|turn| match turn {
            TurnResult::Found(order) => Some(order),
            _ => None,
        });
        let outcome = if let Some(order) = found {
            SearchOutcome::Linearizable(dense.positions(order.iter().copied()))
        } else if turns.contains(&&TurnResult::Refuted) {
            SearchOutcome::NotLinearizable(longest_partial())
        } else if turns.contains(&&TurnResult::Searching) {
            continue;
        } else {
            SearchOutcome::OutOfBudget(longest_partial())
        };
        return SearchResult { outcome, configurations, refuted_at: refuted_at() };
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;
    use crate::finding::Stop;
    use crate::linearizable::replay::replay;
    use crate::model::Register;
    use evidence::history::{Op, Reply};

    fn call(
        id: usize,
        op: Op,
        ret: Option<Reply>,
        invoked: u64,
        returned: Option<u64>,
    ) -> ModelCall<Register> {
        ModelCall { id, op, ret, invoked, returned }
    }

    /// Returns a write of 1 and two later calls that are concurrent: a read of 1 and a write of 2 that never
    /// returns.
    fn calls() -> Vec<ModelCall<Register>> {
        let key = || "x".to_owned();
        vec![
            call(0, Op::Write { key: key(), value: 1 }, Some(Reply::Write), 1, Some(2)),
            call(1, Op::Read { key: key() }, Some(Reply::Read { value: Some(1) }), 3, Some(5)),
            call(2, Op::Write { key: key(), value: 2 }, None, 4, None),
        ]
    }

    #[test]
    fn replay_accepts_orders_with_and_without_calls_that_never_returned() {
        assert!(replay(&Register::default(), &calls(), &[0, 1]));
        assert!(replay(&Register::default(), &calls(), &[0, 1, 2]));
    }

    #[test]
    fn replay_rejects_orders_that_violate_the_model_or_real_time() {
        for (order, why) in [
            (&[0, 2, 1][..], "the read would see 2"),
            (&[1, 0], "the read would come before the write"),
            (&[0], "the read is missing"),
            (&[0, 0, 1], "the write occurs twice"),
        ] {
            assert!(!replay(&Register::default(), &calls(), order), "{why}");
        }
        let reads = |first: (u64, u64), second: (u64, u64)| {
            [first, second].map(|(invoked, returned)| {
                let read = Op::Read { key: "x".to_owned() };
                call(0, read, Some(Reply::Read { value: None }), invoked, Some(returned))
            })
        };
        assert!(
            !replay(&Register::default(), &reads((3, 4), (1, 2)), &[0, 1]),
            "the second returned before the first was invoked"
        );
        assert!(
            replay(&Register::default(), &reads((2, 4), (1, 2)), &[0, 1]),
            "calls with equal times are concurrent"
        );
    }

    #[test]
    fn a_stopped_search_has_no_verdict() {
        static STOPPED: AtomicBool = AtomicBool::new(false);
        let budget = Budget { stop: Some(Stop(&STOPPED)), ..Budget::default() };
        let verdict = || search(&Register::default(), &calls(), budget, Reductions::ALL).outcome;
        assert!(matches!(verdict(), SearchOutcome::Linearizable(_)));
        STOPPED.store(true, Ordering::Relaxed);
        assert!(matches!(verdict(), SearchOutcome::OutOfBudget(_)));
    }

    #[test]
    fn search_stops_at_the_memory_limit() {
        let key = || "x".to_owned();
        let calls: Vec<_> = (0..20)
            .map(|id| call(id, Op::Write { key: key(), value: id as u64 }, Some(Reply::Write), 1, Some(9)))
            .collect();
        let budget = Budget { bytes: 1_000, ..Budget::default() };
        let searched = search(&Register::default(), &calls, budget, Reductions::ALL);
        assert!(matches!(searched.outcome, SearchOutcome::OutOfBudget(_)), "{searched:?}");
    }
}

//! Compares the verdicts of the search engines on small random histories. Each engine runs with all
//! reductions, with a single reduction, with all but one reduction, and without reductions. Another test
//! checks that the comparison detects a reduction that was made unsound on purpose.

use stateright::semantics::SequentialSpec;

use crate::finding::Budget;
use crate::linearizable::hash::scatter;
use crate::linearizable::replay::replay;
use crate::linearizable::search::reductions::{REDUCTIONS, Reduction, Reductions};
use crate::linearizable::search::{Engine, SearchOutcome, search_by};
use crate::linearizable::shortcuts::zones::{Zones, zones};
use crate::linearizable::{ModelCall, ObjectJudgement, judge};
use crate::model::{Held, Model, RegisterView};

/// A register that supports every operation of [`RegisterView`], including deletes and compare-and-sets that
/// fail without returning the current value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Cell(Held);

#[derive(Clone, Copy, Debug)]
enum CellOp {
    Read,
    Write(u64),
    Swap(u64, u64),
    Clear,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum CellReply {
    Saw(Held),
    Done,
    Refused,
}

impl SequentialSpec for Cell {
    type Op = CellOp;
    type Ret = CellReply;

    fn invoke(&mut self, op: &CellOp) -> CellReply {
        match *op {
            CellOp::Read => return CellReply::Saw(self.0),
            CellOp::Write(value) => self.0 = Some(value),
            CellOp::Swap(from, to) if self.0 == Some(from) => self.0 = Some(to),
            CellOp::Swap(..) => return CellReply::Refused,
            CellOp::Clear => self.0 = None,
        }
        CellReply::Done
    }

    fn is_valid_step(&mut self, op: &CellOp, reply: &CellReply) -> bool {
        match (op, reply) {
            // A compare-and-set that failed and returned the current value.
            (CellOp::Swap(from, _), CellReply::Saw(held)) => self.0 == *held && *held != Some(*from),
            _ => self.invoke(op) == *reply,
        }
    }
}

impl Model for Cell {
    fn is_pure(op: &CellOp, reply: Option<&CellReply>) -> bool {
        matches!(op, CellOp::Read) || matches!(reply, Some(CellReply::Refused | CellReply::Saw(_)))
    }

    fn register_view(op: &CellOp, reply: Option<&CellReply>) -> RegisterView {
        match (op, reply) {
            (_, Some(&CellReply::Saw(held))) => RegisterView::Read(held),
            (&CellOp::Swap(from, _), Some(CellReply::Refused)) => RegisterView::Differs(Some(from)),
            (&CellOp::Write(value), _) => RegisterView::Write(value),
            (&CellOp::Swap(from, to), _) => RegisterView::Swap { from, to },
            (CellOp::Clear, _) => RegisterView::Clear,
            (CellOp::Read, _) => RegisterView::Opaque,
        }
    }

    fn register_value(&self) -> Option<Held> {
        Some(self.0)
    }
}

pub(crate) struct SeededRng(pub(crate) u64);

impl SeededRng {
    pub(crate) fn below(&mut self, limit: u64) -> u64 {
        self.0 += 1;
        (scatter(self.0) >> 64) as u64 % limit
    }
}

/// Generates a random history of a few concurrent clients. The function first generates a linearizable
/// history and then changes up to two replies.
fn history(seed: u64, operations_max: u64) -> Vec<ModelCall<Cell>> {
    let mut rng = SeededRng(seed << 16);
    let clients = 2 + rng.below(4) as usize;
    let operations = 3 + rng.below(operations_max - 2) as usize;
    let unique = rng.below(3) == 0;
    let values = 2 + rng.below(3);
    let info_percent = [0, 15, 40][rng.below(3) as usize];
    let returns_value = rng.below(2) == 0;
    let deletes = rng.below(4) == 0;
    let mut cell = Cell::default();
    let mut calls: Vec<ModelCall<Cell>> = Vec::new();
    // For each client, its open call, and the reply if the call has taken effect.
    let mut open: Vec<Option<(usize, Option<CellReply>)>> = vec![None; clients];
    let mut lost: Vec<usize> = Vec::new();
    let mut time = 0;
    let mut fresh = 0;
    while calls.len() < operations || open.iter().any(Option::is_some) {
        time += u64::from(rng.below(4) > 0);
        if !lost.is_empty() && rng.below(4) == 0 {
            let late = lost.swap_remove(rng.below(lost.len() as u64) as usize);
            cell.apply_unknown(&calls[late].op.clone());
        }
        let client = rng.below(clients as u64) as usize;
        match open[client] {
            None if calls.len() < operations => {
                let mut value = || {
                    fresh += 1;
                    if unique { fresh } else { 1 + rng.below(values) }
                };
                let first = value();
                let second = value();
                let op = match rng.below(if deletes { 8 } else { 7 }) {
                    0..=2 => CellOp::Read,
                    3 | 4 => CellOp::Write(first),
                    7 => CellOp::Clear,
                    // A compare-and-set with a random expected value rarely succeeds, so most
                    // compare-and-sets expect the current value.
                    _ => match cell.0 {
                        Some(current) if rng.below(3) > 0 => CellOp::Swap(current, second),
                        _ => CellOp::Swap(first, second),
                    },
                };
                open[client] = Some((calls.len(), None));
                calls.push(ModelCall { id: calls.len(), op, ret: None, invoked: time, returned: None });
            }
            None => {}
            Some((call, None)) if rng.below(100) < info_percent => {
                open[client] = None;
                if rng.below(2) == 0 {
                    lost.push(call);
                }
            }
            Some((call, None)) => {
                let before = cell.0;
                let reply = match cell.invoke(&calls[call].op) {
                    CellReply::Refused if returns_value => CellReply::Saw(before),
                    reply => reply,
                };
                open[client] = Some((call, Some(reply)));
            }
            Some((call, reply)) => {
                calls[call].ret = reply;
                calls[call].returned = Some(time);
                open[client] = None;
            }
        }
    }
    for _ in 0..rng.below(3) {
        falsify(&mut calls, &mut rng, returns_value);
    }
    calls
}

fn falsify(calls: &mut [ModelCall<Cell>], rng: &mut SeededRng, returns_value: bool) {
    let other = match calls[rng.below(calls.len() as u64) as usize].op {
        CellOp::Write(value) | CellOp::Swap(_, value) => Some(value),
        CellOp::Read | CellOp::Clear => None,
    };
    let call = &mut calls[rng.below(calls.len() as u64) as usize];
    call.ret = match (call.op, call.ret) {
        (_, None) => None,
        (CellOp::Read, _) => Some(CellReply::Saw(other)),
        (CellOp::Swap(..), Some(CellReply::Done)) if !returns_value => Some(CellReply::Refused),
        (CellOp::Swap(from, _), Some(CellReply::Done)) if other != Some(from) => Some(CellReply::Saw(other)),
        (CellOp::Swap(..), _) => Some(CellReply::Done),
        (_, reply) => reply,
    };
}

/// Returns whether the calls have a valid order that starts in the given state. Tries every order.
pub(crate) fn brute_force<M: Model>(state: &M, left: &[ModelCall<M>]) -> bool {
    let may_be_next = |call: &ModelCall<M>| {
        left.iter().all(|other| other.returned.is_none_or(|returned| returned >= call.invoked))
    };
    left.iter().all(|call| call.returned.is_none())
        || left.iter().enumerate().filter(|(_, call)| may_be_next(call)).any(|(position, call)| {
            let mut after = state.clone();
            let is_possible = match &call.ret {
                Some(reply) => after.is_valid_step(&call.op, reply),
                None => {
                    after.apply_unknown(&call.op);
                    true
                }
            };
            let mut rest = left.to_vec();
            rest.remove(position);
            is_possible && brute_force(&after, &rest)
        })
}

/// Returns whether a core proves that the calls have no valid order. The core itself must have no valid
/// order. If any single other call is added to the core, the result must not have a valid order either.
fn proves(core: &[ModelCall<Cell>], calls: &[ModelCall<Cell>]) -> bool {
    let is_legal = |calls: &[ModelCall<Cell>]| brute_force(&Cell::default(), calls);
    let mut not_applicable = calls.iter().filter(|call| core.iter().all(|kept| kept.id != call.id));
    !is_legal(core) && not_applicable.all(|call| !is_legal(&[core, std::slice::from_ref(call)].concat()))
}

/// Returns whether the engine finds the calls linearizable. If the engine returns an order, this function
/// also replays the order.
fn judge_by(engine: Engine, calls: &[ModelCall<Cell>], reductions: Reductions) -> bool {
    let searched = search_by(engine, &Cell::default(), calls, Budget::default(), reductions);
    match searched.outcome {
        SearchOutcome::Linearizable(order) => replay(&Cell::default(), calls, &order),
        SearchOutcome::NotLinearizable(_) => false,
        SearchOutcome::OutOfBudget(_) => panic!("small histories are decided: {calls:#?}"),
    }
}

const ENGINES: [Engine; 3] = [Engine::DepthFirst, Engine::Sets, Engine::All];

#[test]
fn without_reductions_the_engines_agree_with_brute_force() {
    let mut illegal = 0;
    let mut refuted_by_zones = 0;
    let histories = crate::cases(20_000);
    for seed in 0..histories {
        let calls = history(seed, 7);
        let expected = brute_force(&Cell::default(), &calls);
        illegal += u64::from(!expected);
        for engine in ENGINES {
            assert_eq!(
                judge_by(engine, &calls, Reductions::NONE),
                expected,
                "{seed}, {engine:?}: {calls:#?}"
            );
        }
        match zones(&Cell::default(), &calls) {
            Zones::Linearizable(_) => assert!(expected, "{seed}: {calls:#?}"),
            Zones::NotLinearizable(core) | Zones::Overwritten(core) => {
                let core: Vec<_> = core.into_iter().map(|position| calls[position].clone()).collect();
                assert!(!expected && proves(&core, &calls), "{seed}: {core:#?} of {calls:#?}");
                refuted_by_zones += 1;
            }
            Zones::NotApplicable => {}
        }
        match judge(&Cell::default(), &calls, Budget::default()) {
            ObjectJudgement::Linearizable => assert!(expected, "{seed}: {calls:#?}"),
            ObjectJudgement::NotLinearizable(core) => {
                assert!(
                    !expected && !brute_force(&Cell::default(), &core),
                    "{seed}: {core:#?} of {calls:#?}"
                );
            }
            ObjectJudgement::Unknown { .. } => panic!("small histories are decided: {calls:#?}"),
        }
    }
    let percent = 100 * illegal / histories;
    assert!((20..80).contains(&percent), "{percent} % are illegal: too one-sided");
    assert!(refuted_by_zones > histories / 10, "only {refuted_by_zones} were refuted by zones");
}

#[test]
fn reductions_do_not_change_the_verdict() {
    for seed in 10_000..10_000 + crate::cases(20_000) {
        let calls = history(seed, 12);
        let expected = judge_by(Engine::DepthFirst, &calls, Reductions::NONE);
        for engine in ENGINES {
            let agrees = |reductions| judge_by(engine, &calls, reductions) == expected;
            assert!(agrees(Reductions::ALL), "{seed}, {engine:?}, all: {calls:#?}");
            let reduction = REDUCTIONS[seed as usize % REDUCTIONS.len()];
            assert!(
                agrees(Reductions::NONE.with(reduction)),
                "{seed}, {engine:?}, {reduction:?} alone: {calls:#?}"
            );
            assert!(
                agrees(Reductions::ALL.without(reduction)),
                "{seed}, {engine:?}, all but {reduction:?}: {calls:#?}"
            );
        }
    }
}

/// Returns the number of histories that the tests need to detect that a reduction is unsound.
fn detected_after(engine: Engine, reduction: Reduction) -> u64 {
    let broken = Reductions::ALL.breaking(reduction);
    let disagrees = |seed: &u64| {
        let calls = history(*seed, 12);
        judge_by(engine, &calls, broken) != judge_by(engine, &calls, Reductions::ALL)
    };
    (0..200_000)
        .find(disagrees)
        .unwrap_or_else(|| panic!("{engine:?}: unsound {reduction:?} is not detected"))
        + 1
}

#[test]
fn an_unsound_reduction_is_detected() {
    use Reduction::{Antichain, DeadStores, EagerPure, Identical, LastWriter, ShortKeys, Unobservable};
    for (engine, reduction) in [
        (Engine::DepthFirst, ShortKeys),
        (Engine::DepthFirst, EagerPure),
        (Engine::DepthFirst, LastWriter),
        (Engine::DepthFirst, Unobservable),
        (Engine::Sets, LastWriter),
        (Engine::Sets, Identical),
        (Engine::Sets, Antichain),
        (Engine::Sets, Unobservable),
        (Engine::Sets, DeadStores),
    ] {
        println!("{engine:?}, {reduction:?}: after {} histories", detected_after(engine, reduction));
    }
}

//! Tests that the linearizability search decides typical histories with little work. The tests measure work
//! in configurations, not in time, so the result is the same on every machine.

use evidence::history::{Op, Reply};
use stateright::semantics::SequentialSpec;

use crate::finding::Budget;
use crate::linearizable::search::reductions::Reductions;
use crate::linearizable::search::{SearchOutcome, search};
use crate::linearizable::{ModelCall, ObjectJudgement, judge};
use crate::model::Register;

/// The pseudo-random number generator SplitMix64.
pub(crate) struct SeededRng(pub(crate) u64);

impl SeededRng {
    pub(crate) fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % limit
    }
}

/// Generates the operations of closed-loop clients on one key. `info_percent` percent of the operations never
/// return, and half of the operations that never return take effect. `values` is the number of different
/// values; `None` if each value is written once.
fn key_load(
    seed: u64,
    operations: usize,
    clients: usize,
    info_percent: u64,
    values: Option<u64>,
) -> Vec<ModelCall<Register>> {
    let mut rng = SeededRng(seed);
    let mut register = Register::default();
    // The time at which the last operation of each client returned.
    let mut free = vec![0; clients];
    let mut planned: Vec<(u64, u64, u64, bool)> = Vec::new();
    for _ in 0..operations {
        let client = (0..clients).min_by_key(|&client| free[client]).expect("there is at least one client");
        let invoked = free[client] + 1 + rng.below(20);
        let effect = invoked + 1 + rng.below(40);
        let returned = effect + 1 + rng.below(40);
        free[client] = returned;
        planned.push((effect, invoked, returned, rng.below(100) < info_percent));
    }
    planned.sort_unstable();
    let mut calls = Vec::new();
    for (id, (_, invoked, returned, lost)) in planned.into_iter().enumerate() {
        let key = String::new();
        let value = values.map_or(id as u64, |values| rng.below(values)) + 1;
        let op = match (rng.below(3), register.value) {
            (0, _) => Op::Read { key },
            (1, Some(held)) => Op::Cas { key, from: held.saturating_sub(rng.below(2)), to: value },
            _ => Op::Write { key, value },
        };
        let takes_effect = !lost || rng.below(2) == 0;
        let reply = if takes_effect { Some(register.invoke(&op)) } else { None };
        let (ret, returned) = if lost { (None, None) } else { (reply, Some(returned)) };
        calls.push(ModelCall { id, op, ret, invoked, returned });
    }
    calls
}

/// Inserts a stale read. The function changes the last read in the first `percent` percent of the history to
/// return a value that was overwritten long before.
fn plant_stale_read(calls: &mut [ModelCall<Register>], percent: usize) {
    let position = calls.len() * percent / 100;
    let stale = calls[..position / 2].iter().rev().find_map(|call| match (&call.op, &call.ret) {
        (&Op::Write { value, .. }, Some(_)) => Some(value),
        _ => None,
    });
    let read = calls[..position]
        .iter_mut()
        .rev()
        .find(|call| matches!((&call.op, &call.ret), (Op::Read { .. }, Some(_))))
        .expect("a third of all operations are reads");
    read.ret = Some(Reply::Read { value: stale });
}

fn configurations(calls: &[ModelCall<Register>]) -> (bool, u64) {
    let searched = search(&Register::default(), calls, Budget::default(), Reductions::ALL);
    match searched.outcome {
        SearchOutcome::Linearizable(_) => (true, searched.configurations),
        SearchOutcome::NotLinearizable(_) => (false, searched.configurations),
        SearchOutcome::OutOfBudget(_) => panic!("out of budget"),
    }
}

#[test]
fn a_typical_key_needs_few_configurations() {
    for seed in 0..100 {
        let calls = key_load(seed, 150, 10, 10, None);
        let (valid, cost) = configurations(&calls);
        assert!(valid && cost < 500, "seed {seed}: valid {valid} after {cost}");
        for percent in [30, 60, 95] {
            let mut calls = calls.clone();
            plant_stale_read(&mut calls, percent);
            let (valid, cost) = configurations(&calls);
            assert!(!valid && cost < 5_000, "seed {seed}, {percent} %: valid {valid} after {cost}");
        }
    }
}

#[test]
fn repeated_values_of_many_clients_need_few_configurations() {
    for seed in 0..crate::cases(10) {
        let calls = key_load(seed, 20_000, 50, 1, Some(5));
        let (valid, cost) = configurations(&calls);
        assert!(valid && cost < 1_000_000, "seed {seed}: valid {valid} after {cost}");
    }
}

#[test]
fn a_violation_in_a_hot_key_has_a_small_core() {
    for seed in 0..5 {
        let mut calls = key_load(seed, 2_000, 10, 2, None);
        plant_stale_read(&mut calls, 95);
        match judge(&Register::default(), &calls, Budget::default()) {
            ObjectJudgement::NotLinearizable(core) => assert!(core.len() <= 6, "seed {seed}: {core:#?}"),
            other => panic!("seed {seed}: {other:?}"),
        }
    }
}

/// Depth-first search uses up its budget long before the other engines end. It once continued, and corrupted
/// its list.
#[test]
fn an_engine_without_budget_gets_no_further_turn() {
    let mut calls = key_load(1, 3_000, 25, 2, None);
    plant_stale_read(&mut calls, 95);
    for &reduction in crate::linearizable::search::reductions::REDUCTIONS {
        let budget = Budget { configurations: 20_000, ..Budget::default() };
        let searched = search(&Register::default(), &calls, budget, Reductions::ALL.without(reduction));
        assert!(!matches!(searched.outcome, SearchOutcome::Linearizable(_)), "{reduction:?}");
    }
}
/// Each engine and each reduction must earn its place: without it, some history needs at least twice the
/// work. The reduction `ShortKeys` saves time and memory for each configuration, and does not change their
/// number.
#[test]
fn every_engine_and_reduction_halves_the_work_on_some_history() {
    use crate::linearizable::search::reductions::Reduction::{
        Antichain, DeadStores, EagerPure, Identical, LastWriter, Unobservable,
    };
    use crate::linearizable::search::{Engine, search_by};
    let stale = |operations, clients, info_percent, values| {
        let mut calls = key_load(1, operations, clients, info_percent, values);
        plant_stale_read(&mut calls, 95);
        calls
    };
    // Reads that change between two values more often than the writes without a reply allow.
    let call = |id: usize| {
        let key = String::new();
        let value = id as u64 % 2;
        let time = 2 * id as u64;
        let ret = (id >= 12).then_some(Reply::Read { value: Some(value) });
        let op = if ret.is_some() { Op::Read { key } } else { Op::Write { key, value } };
        ModelCall { id, op, returned: ret.is_some().then_some(time + 1), ret, invoked: time }
    };
    let few = stale(600, 10, 10, None);
    let many = stale(300, 8, 10, Some(30));
    let all = Reductions::ALL;
    for (calls, engine, reductions) in [
        (few.clone(), Engine::All, all.without(EagerPure)),
        (few.clone(), Engine::All, all.without(LastWriter)),
        (few, Engine::All, all.without(Unobservable)),
        (many.clone(), Engine::All, all.without(Antichain)),
        (stale(300, 40, 0, Some(500)), Engine::All, all.without(DeadStores)),
        ((0..26).map(call).collect(), Engine::All, all.without(Identical)),
        // Without configuration sets, and without the engine that delays writes.
        (many, Engine::DepthFirst, all),
        (key_load(1, 3_000, 50, 1, Some(5)), Engine::DepthFirst, all),
    ] {
        let (_, needed) = configurations(&calls);
        let budget = Budget { configurations: 4 * needed, ..Budget::default() };
        let searched = search_by(engine, &Register::default(), &calls, budget, reductions);
        assert!(
            searched.configurations >= 2 * needed,
            "{engine:?}, {reductions:?}: {} and {needed}",
            searched.configurations
        );
    }
}

//! Compares the linearizability checker with simpler references: brute force over all orders, and
//! stateright's tester.

use std::cell::Cell;
use std::collections::BTreeSet;

use checkers::linearizable::{ModelCall, ObjectJudgement, judge};
use checkers::model::{Register, SpecModel};
use checkers::{Budget, LINEARIZABLE, Verdict};
use evidence::history::{Completion, Event, Header, History, Op, ProcessId, Reply};
use evidence::{Evidence, Expectations};
use stateright::semantics::register::{Register as PlainRegister, RegisterOp, RegisterRet};

use crate::brute_force::{brute_force, calls, proves};
use crate::histories::draw::draw;
use crate::histories::load::{Load, perform, perform_for};
use crate::random::{Shape, cases, for_all};
use crate::tester::stateright;

fn is_linearizable(calls: &[ModelCall<Register>]) -> bool {
    match judge(&Register::default(), calls, Budget::default()) {
        ObjectJudgement::Linearizable => true,
        ObjectJudgement::NotLinearizable(core) => {
            // If a refused compare-and-set did not return the current value, the core may lack the read that
            // shows this value. This is a known gap of the checker. For such a core, check only that the core
            // itself has no valid order.
            let has_all_values = !core.iter().any(|call| call.ret == Some(Reply::Mismatch));
            let is_proof = if has_all_values { proves(&core, calls) } else { !brute_force(&core) };
            assert!(is_proof, "the core {core:?} does not prove that {calls:?} has no order");
            false
        }
        ObjectJudgement::Unknown { configurations, .. } => {
            panic!("undecided after {configurations} configurations")
        }
    }
}

fn agrees_with_brute_force(shape: Shape) {
    let illegal = Cell::new(0);
    let histories = cases(20_000);
    for_all(histories, shape, |history| {
        let calls = calls(history);
        let expected = brute_force(&calls);
        assert_eq!(is_linearizable(&calls), expected, "{calls:#?}");
        illegal.set(illegal.get() + u32::from(!expected));
    });
    let percent = 100 * illegal.get() / histories;
    assert!((5..95).contains(&percent), "{percent} % are illegal: too one-sided");
}

#[test]
fn agrees_with_brute_force_on_repeated_values() {
    agrees_with_brute_force(Shape { operations: 7, clients: 4, values: 3, ties: true });
}

#[test]
fn agrees_with_brute_force_on_nearly_unique_values() {
    agrees_with_brute_force(Shape { operations: 7, clients: 3, values: 100, ties: true });
}

/// Most histories in this test have unique values, so the fast check of the module `zones` decides them
/// without a search.
#[test]
fn agrees_with_brute_force_on_unique_values() {
    agrees_with_brute_force(Shape { operations: 8, clients: 4, values: 10_000, ties: true });
}

#[test]
fn agrees_with_the_tester_of_stateright() {
    let shape = Shape { operations: 10, clients: 3, values: 4, ties: false };
    for_all(cases(10_000), shape, |history| {
        let calls = calls(history);
        assert_eq!(is_linearizable(&calls), stateright(&calls), "{calls:#?}");
    });
}

/// The package `checkers/peers` makes the same comparison for millions of histories, with `porcupine-rs` as
/// the reference.
#[test]
fn agrees_with_brute_force_and_the_tester_on_every_kind_of_history() {
    // The histories of the last three seeds contain a rare case. A write whose value no operation needs
    // overwrites another value, and a write that never returned then restores the overwritten value.
    let mut judged = 0;
    let mut illegal = 0;
    let mut tiny = 0;
    for seed in (0..u64::from(cases(100_000))).chain([161_907, 435_352, 765_920]) {
        let calls = draw(seed);
        let expected = brute_force(&calls);
        assert_eq!(is_linearizable(&calls), expected, "seed {seed}: {calls:#?}");
        // Stateright's tester does not remember the states that it has tried, so its time grows exponentially
        // with the number of operations.
        if calls.len() <= 8 {
            assert_eq!(stateright(&calls), expected, "seed {seed}: {calls:#?}");
            tiny += 1;
        }
        judged += 1;
        illegal += u32::from(!expected);
    }
    // The comparison proves little unless both verdicts are frequent.
    assert!(illegal * 10 > judged && illegal * 2 < judged, "{illegal} of {judged} are illegal");
    assert!(tiny * 10 > judged, "only {tiny} of {judged} are tiny");
}

/// A history with an inserted violation must be illegal whatever its other operations are, because benchmarks
/// rely on the known verdict.
#[test]
fn inserted_violations_are_certain() {
    let mut inserted = 0;
    for seed in 0..500 {
        let load = Load {
            cas: seed % 2 == 0,
            values: [None, Some(2), Some(4)][seed as usize % 3],
            never_return_percent: 5,
            violation: true,
            ..Load::new(24, 2, seed)
        };
        if perform_for(load, |_, _| {}) {
            let calls = perform(load);
            assert!(!brute_force(&calls), "seed {seed}: {calls:#?}");
            let calls = perform(Load { violation: false, ..load });
            assert!(brute_force(&calls), "seed {seed} without it: {calls:#?}");
            inserted += 1;
        }
    }
    assert!(inserted > 50, "only {inserted} were inserted");
}

/// The generator must produce every kind of operation and outcome. Otherwise, the comparisons between
/// checkers prove little.
#[test]
fn the_histories_contain_every_kind_of_operation() {
    let mut seen = BTreeSet::new();
    for call in (0..2_000).flat_map(draw) {
        let op = match call.op {
            Op::Read { .. } => "read",
            Op::Write { .. } => "write",
            _ => "cas",
        };
        let outcome = match call.ret {
            None => "never returned",
            Some(Reply::Read { value: None }) => "nil",
            Some(Reply::Read { .. }) => "value",
            Some(Reply::NotSwapped { .. }) => "refused, value returned",
            Some(Reply::Mismatch) => "refused, value not returned",
            Some(_) => "done",
        };
        seen.insert((op, outcome));
    }
    let expected = [
        ("cas", "done"),
        ("cas", "never returned"),
        ("cas", "refused, value not returned"),
        ("cas", "refused, value returned"),
        ("read", "never returned"),
        ("read", "nil"),
        ("read", "value"),
        ("write", "done"),
        ("write", "never returned"),
    ];
    assert_eq!(seen.into_iter().collect::<Vec<_>>(), expected);
}

#[test]
fn every_counterexample_fits_on_a_page() {
    let shape = Shape { operations: 40, clients: 6, values: 200, ties: true };
    for_all(cases(4_000), shape, |history| {
        let evidence = Evidence {
            history: history.clone(),
            traces: Vec::new(),
            expectations: Expectations::default(),
            checker_output: None,
        };
        let finding = LINEARIZABLE.check(&evidence, Budget::default());
        assert_eq!(finding, LINEARIZABLE.check(&evidence, Budget::default()), "not deterministic");
        if finding.verdict() == Verdict::Invalid {
            let lines = finding.violations[0].text.len();
            assert!((2..=15).contains(&lines), "{lines} lines: {:#?}", finding.violations[0]);
        }
    });
}

/// The history is a cycle of compare-and-sets. Each value depends on all other values, so no operation can be
/// left out of the counterexample.
#[test]
fn a_counterexample_that_stays_large_has_a_short_text() {
    let mut events = Vec::new();
    let mut time = 0;
    let mut perform_operation = |process, op: Op, reply: Reply| {
        time += 2;
        let completion = Completion::Ok(reply);
        events.push(Event::Invoke { time, process: ProcessId(process), node: None, op });
        events.push(Event::Complete { time: time + 1, process: ProcessId(process), node: None, completion });
    };
    let key = || "x".to_owned();
    perform_operation(0, Op::Write { key: key(), value: 0 }, Reply::Write);
    for from in 0..100 {
        perform_operation(1, Op::Cas { key: key(), from: from % 10, to: (from + 1) % 10 }, Reply::Swapped);
    }
    perform_operation(2, Op::Read { key: key() }, Reply::Read { value: Some(5) });
    let header = Header { origin_ns: 0, system: "none".into(), workload: "register".into(), seed: 0 };
    let history = History::new(header, events).expect("well-formed");
    let evidence =
        Evidence { history, traces: Vec::new(), expectations: Expectations::default(), checker_output: None };
    let finding = LINEARIZABLE.check(&evidence, Budget::default());
    assert_eq!(finding.verdict(), Verdict::Invalid, "{finding:#?}");
    let longest = finding.violations[0].text.iter().map(String::len).max();
    assert!(longest < Some(500), "{:#?}", finding.violations[0].text);
}

/// The test uses an unchanged stateright specification, which gives no hints for the search.
#[test]
fn any_stateright_specification_works_unchanged() {
    let read = RegisterOp::Read;
    let call = |id, op: &RegisterOp<char>, ret: Option<RegisterRet<char>>, invoked, returned| ModelCall {
        id,
        op: op.clone(),
        ret,
        invoked,
        returned,
    };
    let write = RegisterOp::Write('B');
    let mut calls: Vec<ModelCall<SpecModel<PlainRegister<char>>>> = vec![
        call(0, &write, None, 0, None),
        call(1, &read, Some(RegisterRet::ReadOk('A')), 1, Some(2)),
        call(2, &read, Some(RegisterRet::ReadOk('B')), 3, Some(4)),
    ];
    let initial = SpecModel(PlainRegister('A'));
    assert!(matches!(judge(&initial, &calls, Budget::default()), ObjectJudgement::Linearizable));
    calls.push(call(3, &read, Some(RegisterRet::ReadOk('A')), 5, Some(6)));
    assert!(matches!(judge(&initial, &calls, Budget::default()), ObjectJudgement::NotLinearizable(_)));
}

#[test]
fn a_long_history_does_not_overflow_the_stack() {
    let read = |id: usize, value| ModelCall {
        id,
        op: Op::Read { key: "x".into() },
        ret: Some(Reply::Read { value }),
        invoked: 2 * id as u64,
        returned: Some(2 * id as u64 + 1),
    };
    let mut calls: Vec<ModelCall<Register>> = (0..200_000).map(|id| read(id, None)).collect();
    assert!(is_linearizable(&calls));
    calls.push(read(200_000, Some(1)));
    assert!(!is_linearizable(&calls));
}

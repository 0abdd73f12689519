//! Compares the checkers for transactions, sequential consistency and staleness with simpler references:
//! brute force over all orders, and a store with a known lag. The histories are small and random, but the
//! same in every run.

use std::collections::BTreeMap;

use checkers::model::{Register, SequentialSpec};
use checkers::{Budget, Checker, Finding, SEQUENTIAL, STALENESS, TRANSACTIONS, Verdict};
use evidence::history::{
    Completion, Event, Header, History, MicroOp, Op, Operation, ProcessId, Reply, Value,
};
use evidence::{Consistency, Evidence, Expectations};

use crate::histories::rng::SeededRng;
use crate::random::cases;

fn history(events: Vec<Event>) -> History {
    let header = Header { origin_ns: 0, system: "random".into(), workload: "register".into(), seed: 0 };
    History::new(header, events).expect("clients complete what they invoke")
}

fn judge(checker: &Checker, history: &History, consistency: Consistency) -> Finding {
    let expectations = Expectations { consistency, ..Expectations::default() };
    let evidence =
        Evidence { history: history.clone(), traces: Vec::new(), expectations, checker_output: None };
    assert!((checker.applies)(&evidence));
    let finding = checker.check(&evidence, Budget::default());
    assert_eq!(finding, checker.check(&evidence, Budget::default()), "not deterministic");
    for violation in &finding.violations {
        assert!((1..=15).contains(&violation.text.len()), "{:#?}", violation.text);
    }
    finding
}

/// Generates the events of concurrent clients. The clients take turns in random order. Each client invokes an
/// operation, applies it with `apply`, and completes it.
fn drive(
    rng: &mut SeededRng,
    clients: usize,
    operations: usize,
    mut draw: impl FnMut(&mut SeededRng) -> Op,
    mut apply: impl FnMut(&mut SeededRng, &Op, u64) -> Reply,
) -> Vec<Event> {
    struct Client {
        process: ProcessId,
        open: Option<(Op, Option<Reply>)>,
    }
    let mut processes = 0..;
    let mut client = || Client { process: ProcessId(processes.next().expect("endless")), open: None };
    let mut all: Vec<Client> = (0..clients).map(|_| client()).collect();
    let mut events = Vec::new();
    let mut time = 0;
    let mut invoked = 0;
    while invoked < operations || all.iter().any(|client| client.open.is_some()) {
        time += u64::from(!rng.one_in(4));
        let chosen = rng.index(clients);
        let process = all[chosen].process;
        match all[chosen].open.take() {
            None if invoked < operations => {
                invoked += 1;
                let op = draw(rng);
                events.push(Event::Invoke { time, process, node: None, op: op.clone() });
                all[chosen].open = Some((op, None));
            }
            None => {}
            Some((op, None)) if rng.one_in(12) => {
                let completion = if rng.one_in(2) {
                    Completion::Fail { reason: "no leader".into() }
                } else {
                    all[chosen] = client();
                    Completion::Info { reason: "timeout".into() }
                };
                drop(op);
                events.push(Event::Complete { time, process, node: None, completion });
            }
            Some((op, None)) => {
                let reply = apply(rng, &op, time);
                all[chosen].open = Some((op, Some(reply)));
            }
            Some((_, Some(_))) if rng.one_in(12) => {
                all[chosen] = client();
                let completion = Completion::Info { reason: "timeout".into() };
                events.push(Event::Complete { time, process, node: None, completion });
            }
            Some((_, Some(reply))) => {
                events.push(Event::Complete { time, process, node: None, completion: Completion::Ok(reply) });
            }
        }
    }
    events
}

/// Returns whether the operations have a valid order. Tries every order, with every subset of the operations
/// that never returned. The function `may_come_first(a, b)` returns whether `a` may come before `b`.
fn brute_force<S: Clone>(
    state: &S,
    left: &[&Operation],
    may_come_first: &dyn Fn(&Operation, &Operation) -> bool,
    step: &dyn Fn(&mut S, &Operation) -> bool,
) -> bool {
    left.iter().all(|operation| operation.reply().is_none())
        || left.iter().enumerate().any(|(position, next)| {
            let mut rest = left.to_vec();
            rest.remove(position);
            let mut after = state.clone();
            rest.iter().all(|other| may_come_first(next, other))
                && step(&mut after, next)
                && brute_force(&after, &rest, may_come_first, step)
        })
}

fn not_failed(history: &History) -> Vec<&Operation> {
    history.operations().iter().filter(|operation| !operation.failed()).collect()
}

/// Returns false if the same process invoked `second` before `first`.
fn in_process_order(first: &Operation, second: &Operation) -> bool {
    first.process != second.process || first.index < second.index
}

/// Returns false if `second` returned before `first` was invoked.
fn in_real_time(first: &Operation, second: &Operation) -> bool {
    second.reply().is_none() || second.completed_at.is_none_or(|over| over >= first.invoked_at)
}

type Lists = BTreeMap<String, Vec<Value>>;

/// Applies a transaction to the lists. Returns false if a read would return a different result than in the
/// history.
fn run_transaction(lists: &mut Lists, operation: &Operation) -> bool {
    let ((_, Some(Reply::Txn { ops })) | (Op::Txn { ops }, _)) = (&operation.op, operation.reply()) else {
        unreachable!("there are only transactions")
    };
    ops.iter().all(|op| match op {
        MicroOp::Append { key, value } => {
            lists.entry(key.clone()).or_default().push(*value);
            true
        }
        MicroOp::Read { key, values } => {
            values.as_ref().is_none_or(|values| *values == lists.get(key).cloned().unwrap_or_default())
        }
    })
}

/// Generates a few transactions over two lists. Some reads are stale or wrong. With `final_read`, the last
/// transaction reads the final state of both lists.
fn transactions(seed: u64, final_read: bool) -> History {
    let mut rng = SeededRng::new(seed);
    let mut values = 1..;
    let mut lists = Lists::new();
    let mut versions: Vec<Lists> = vec![Lists::new()];
    let draw = |rng: &mut SeededRng| {
        let micro_op = |rng: &mut SeededRng| {
            let key = ["x", "y"][rng.index(2)].to_owned();
            if rng.one_in(2) {
                MicroOp::Append { key, value: values.next().expect("endless") }
            } else {
                MicroOp::Read { key, values: None }
            }
        };
        let mut micro_op = micro_op;
        Op::Txn { ops: (0..=rng.index(3)).map(|_| micro_op(rng)).collect() }
    };
    let apply = |rng: &mut SeededRng, op: &Op, _| {
        let Op::Txn { ops } = op else { unreachable!("there are only transactions") };
        let is_stale = rng.one_in(4);
        let stale = versions[rng.index(versions.len())].clone();
        let mut ops = ops.clone();
        let own = ops.clone();
        for op in &mut ops {
            match op {
                MicroOp::Append { key, value } => lists.entry(key.clone()).or_default().push(*value),
                MicroOp::Read { key, values } => {
                    let source = if is_stale { &stale } else { &lists };
                    let mut seen = source.get(key).cloned().unwrap_or_default();
                    if rng.one_in(25) && seen.len() > 1 {
                        seen.swap(0, 1);
                    }
                    // Add to the result of the read an element that the same transaction appends. The result
                    // is wrong if the append comes after the read.
                    if let MicroOp::Append { key: appended_to, value } = &own[rng.index(own.len())]
                        && appended_to == key
                        && rng.one_in(10)
                    {
                        seen.push(*value);
                    }
                    *values = Some(seen);
                }
            }
        }
        versions.push(lists.clone());
        Reply::Txn { ops }
    };
    let mut events = drive(&mut rng, 3, 5, draw, apply);
    if final_read {
        let time = events.last().map_or(0, Event::time) + 1;
        let process = ProcessId(1_000);
        let read = |values: fn(&Lists, &str) -> Option<Vec<Value>>| {
            ["x", "y"].map(|key| MicroOp::Read { key: key.into(), values: values(&lists, key) }).to_vec()
        };
        let request = read(|_, _| None);
        let response = read(|lists, key| Some(lists.get(key).cloned().unwrap_or_default()));
        events.push(Event::Invoke { time, process, node: None, op: Op::Txn { ops: request } });
        let completion = Completion::Ok(Reply::Txn { ops: response });
        events.push(Event::Complete { time: time + 1, process, node: None, completion });
    }
    history(events)
}

/// Compares the verdicts of the checker and of a brute-force search on random histories.
fn compare_transactions(final_read: bool, consistency: Consistency) {
    let histories = cases(5_000);
    let mut illegal = 0;
    let mut found = 0;
    for seed in 0..histories.into() {
        let history = transactions(seed, final_read);
        let finding = judge(&TRANSACTIONS, &history, consistency);
        let realtime = consistency == Consistency::Linearizable;
        let may_come_first = |first: &Operation, second: &Operation| {
            in_process_order(first, second) && (!realtime || in_real_time(first, second))
        };
        let legal = brute_force(&Lists::new(), &not_failed(&history), &may_come_first, &run_transaction);
        match finding.verdict() {
            Verdict::Invalid => assert!(!legal, "seed {seed}: a false alarm: {finding:#?} {history:#?}"),
            Verdict::Valid => assert!(legal, "seed {seed}: missed: {history:#?}"),
            Verdict::Unknown => assert!(history.operations().iter().all(|op| op.reply().is_none())),
        }
        illegal += u32::from(!legal);
        found += u32::from(finding.verdict() == Verdict::Invalid);
    }
    let percent = 100 * illegal / histories;
    assert!((10..90).contains(&percent), "{percent} % are illegal: too one-sided");
    assert_eq!(illegal, found);
}

#[test]
fn transactions_agree_with_brute_force_when_every_list_is_read_at_the_end() {
    for consistency in [Consistency::Linearizable, Consistency::Sequential] {
        compare_transactions(true, consistency);
    }
}

/// If no transaction reads the final lists, the reads do not show the order of some appends. The checker must
/// then find out whether any order is possible.
#[test]
fn transactions_agree_with_brute_force_if_some_appends_were_never_read() {
    for consistency in [Consistency::Linearizable, Consistency::Sequential] {
        compare_transactions(false, consistency);
    }
}

/// Generates a few operations on registers. Some reads are stale.
fn registers(seed: u64, keys: usize, unique: bool) -> History {
    let mut rng = SeededRng::new(seed);
    let mut fresh = 1..;
    let mut versions: BTreeMap<String, Vec<Register>> = BTreeMap::new();
    let draw = |rng: &mut SeededRng| {
        let key = ["x", "y"][rng.index(keys)].to_owned();
        let mut value = |rng: &mut SeededRng| {
            if unique { fresh.next().expect("endless") } else { rng.below(3) }
        };
        match rng.index(6) {
            0..3 => Op::Read { key },
            3 => Op::Cas { key, from: rng.below(4), to: value(rng) },
            _ => Op::Write { key, value: value(rng) },
        }
    };
    let apply = |rng: &mut SeededRng, op: &Op, _| {
        let key = op.key().expect("operations of registers have a key").to_owned();
        let versions = versions.entry(key).or_insert_with(|| vec![Register::default()]);
        let mut now = versions.last().expect("the initial one").clone();
        if rng.one_in(3) && matches!(op, Op::Read { .. }) {
            return versions[rng.index(versions.len())].clone().invoke(op);
        }
        let reply = now.invoke(op);
        versions.push(now);
        reply
    };
    history(drive(&mut rng, 3, 8, draw, apply))
}

fn step_registers(state: &mut BTreeMap<String, Register>, operation: &Operation) -> bool {
    let key = operation.op.key().expect("operations of registers have a key").to_owned();
    let seen = state.entry(key).or_default().invoke(&operation.op);
    operation.reply().is_none_or(|reply| *reply == seen)
}

fn compare_registers(keys: usize, unique: bool) {
    let mut illegal = 0;
    let histories = cases(12_000);
    for seed in 0..u64::from(histories) {
        let history = registers(seed, keys, unique);
        let finding = judge(&SEQUENTIAL, &history, Consistency::Sequential);
        let legal = brute_force(&BTreeMap::new(), &not_failed(&history), &in_process_order, &step_registers);
        match finding.verdict() {
            Verdict::Invalid => assert!(!legal, "seed {seed}: a false alarm: {finding:#?} {history:#?}"),
            Verdict::Valid => assert!(legal, "seed {seed}: missed: {history:#?}"),
            Verdict::Unknown => assert!(history.operations().iter().all(|op| op.reply().is_none())),
        }
        illegal += u32::from(!legal);
    }
    let is_mixed = illegal * 20 >= histories && illegal * 20 < histories * 19;
    assert!(is_mixed, "{illegal} of {histories} are illegal: too one-sided");
}

#[test]
fn one_register_of_unique_values_agrees_with_brute_force() {
    compare_registers(1, true);
}

#[test]
fn one_register_of_repeated_values_agrees_with_brute_force() {
    compare_registers(1, false);
}

#[test]
fn two_registers_agree_with_brute_force() {
    compare_registers(2, true);
    compare_registers(2, false);
}

/// The run has a typical size, with many operations and processes and several keys.
#[test]
fn a_run_of_typical_size_is_decided() {
    let mut rng = SeededRng::new(1);
    let mut fresh = 1..;
    let mut registers: BTreeMap<String, Register> = BTreeMap::new();
    let draw = |rng: &mut SeededRng| {
        let key = format!("r{}", rng.index(6));
        match rng.index(4) {
            0 | 1 => Op::Read { key },
            2 => Op::Cas { key, from: rng.below(50), to: fresh.next().expect("endless") },
            _ => Op::Write { key, value: fresh.next().expect("endless") },
        }
    };
    let apply = |_: &mut SeededRng, op: &Op, _| {
        let key = op.key().expect("operations of registers have a key").to_owned();
        registers.entry(key).or_default().invoke(op)
    };
    let mut history = history(drive(&mut rng, 10, 3_000, draw, apply));
    let finding = judge(&SEQUENTIAL, &history, Consistency::Sequential);
    assert_eq!(finding.verdict(), Verdict::Valid, "{}", finding.summary);

    // Add a violation: a process writes two values to the same key and then reads the first one.
    let process = ProcessId(9_999);
    let mut events = history.to_events();
    let own = [
        (Op::Write { key: "r0".into(), value: 100_001 }, Reply::Write),
        (Op::Write { key: "r0".into(), value: 100_002 }, Reply::Write),
        (Op::Read { key: "r0".into() }, Reply::Read { value: Some(100_001) }),
    ];
    for ((op, reply), time) in own.into_iter().zip(history.last_time()..) {
        events.push(Event::Invoke { time, process, node: None, op });
        events.push(Event::Complete { time, process, node: None, completion: Completion::Ok(reply) });
    }
    history = self::history(events);
    let finding = judge(&SEQUENTIAL, &history, Consistency::Sequential);
    assert_eq!(finding.verdict(), Verdict::Invalid, "{}", finding.summary);
}

/// The reported age of a read is a lower bound, so it must never exceed the actual lag of the store. The test
/// also requires that some reads are stale.
#[test]
fn the_reported_age_of_a_read_never_exceeds_the_lag_of_the_store() {
    let mut stale = 0;
    for seed in 0..2_000 {
        let mut rng = SeededRng::new(seed);
        let lag = rng.below(30);
        let mut fresh = 1..;
        let mut versions: Vec<(u64, Register)> = vec![(0, Register::default())];
        let draw = |rng: &mut SeededRng| {
            let key = "x".to_owned();
            if rng.one_in(2) {
                Op::Read { key }
            } else {
                Op::Write { key, value: fresh.next().expect("endless") }
            }
        };
        let apply = |rng: &mut SeededRng, op: &Op, time: u64| {
            let (_, mut now) = versions.last().expect("the initial one").clone();
            if let Op::Read { .. } = op {
                let at = time.saturating_sub(rng.below(lag + 1));
                let (_, mut then) = versions
                    .iter()
                    .rfind(|(since, _)| *since <= at)
                    .expect("there is a version from time 0 on")
                    .clone();
                return then.invoke(op);
            }
            let reply = now.invoke(op);
            versions.push((time, now));
            reply
        };
        let slow = |event: Event| match event {
            Event::Invoke { time, process, node, op } => {
                Event::Invoke { time: time * 1_000_000, process, node, op }
            }
            Event::Complete { time, process, node, completion } => {
                Event::Complete { time: time * 1_000_000, process, node, completion }
            }
            other => other,
        };
        let events = drive(&mut rng, 4, 40, draw, apply);
        let history = history(events.into_iter().map(slow).collect());
        let finding = judge(&STALENESS, &history, Consistency::StaleWithinMs(lag));
        assert_eq!(finding.verdict(), Verdict::Valid, "seed {seed}: {finding:#?}");
        stale += finding.checked["stale reads"];
    }
    assert!(stale > 1_000, "{stale} stale reads are too few for this test");
}

/// The history has 100,000 transactions in sequence, and a last transaction that does not observe the first
/// one.
#[test]
fn a_long_history_is_judged_without_recursion() {
    let mut events = Vec::new();
    let mut perform = |time: u64, request: Vec<MicroOp>, response: Vec<MicroOp>| {
        let process = ProcessId((time % 7) as u32);
        events.push(Event::Invoke { time, process, node: None, op: Op::Txn { ops: request } });
        let completion = Completion::Ok(Reply::Txn { ops: response });
        events.push(Event::Complete { time: time + 1, process, node: None, completion });
    };
    let key = |number: u64| format!("k{}", number / 10);
    let length = 100_000;
    for number in 0..length {
        let before: Vec<Value> = (number / 10 * 10..number).collect();
        let append = MicroOp::Append { key: key(number), value: number };
        let read = |values| MicroOp::Read { key: key(number), values };
        perform(2 * number, vec![read(None), append.clone()], vec![read(Some(before)), append]);
    }
    let valid = judge(&TRANSACTIONS, &history(events.clone()), Consistency::Linearizable);
    assert_eq!(valid.verdict(), Verdict::Valid, "{valid:#?}");
    let read = |values| vec![MicroOp::Read { key: key(0), values }];
    let process = ProcessId(7);
    let time = 2 * length;
    events.push(Event::Invoke { time, process, node: None, op: Op::Txn { ops: read(None) } });
    let completion = Completion::Ok(Reply::Txn { ops: read(Some(Vec::new())) });
    events.push(Event::Complete { time: time + 1, process, node: None, completion });
    let invalid = judge(&TRANSACTIONS, &history(events), Consistency::Linearizable);
    assert_eq!(invalid.verdict(), Verdict::Invalid, "{invalid:#?}");
    assert!(invalid.summary.starts_with("G-single-realtime"), "{}", invalid.summary);
}

//! Properties of the generators of all workloads, for random seeds and random results of operations.

use std::collections::{BTreeSet, HashMap};

use checkers::{Budget, LINEARIZABLE, Verdict};
use evidence::history::{Event, Header, History, Object, ProcessId, Value};
use evidence::{Evidence, Expectations};
use proptest::prelude::*;
use rand::{RngExt, SeedableRng};

use super::*;

const NODES: usize = 3;
const SLOTS: u32 = 9;

/// The first 2000 operations of a generator, from all slots in turn. Every `fail_every`th operation fails,
/// the outcome of every `info_every`th operation is unknown, and all other operations succeed.
fn generate(workload: &Workload, seed: u64, fail_every: usize, info_every: usize) -> Vec<(ClientSlot, Op)> {
    let mut generator = (workload.generator)();
    let mut rng = Pcg64Mcg::seed_from_u64(seed);
    let mut operations = Vec::new();
    for turn in 0..2000 {
        let slot = ClientSlot::new(turn as u32 % SLOTS, NODES);
        let op = generator.next(slot, &mut rng);
        let reason = || "injected by the test".to_owned();
        let completion = if turn % fail_every == fail_every - 1 {
            Completion::Fail { reason: reason().into() }
        } else if turn % info_every == info_every - 1 {
            Completion::Info { reason: reason().into() }
        } else {
            Completion::Ok(reply(&op))
        };
        generator.completed(slot, &op, &completion);
        operations.push((slot, op));
    }
    operations
}

fn reply(op: &Op) -> Reply {
    match op {
        Op::Read { .. } => Reply::Read { value: None },
        Op::Write { .. } => Reply::Write,
        Op::Cas { .. } => Reply::Swapped,
        Op::Delete { .. } => Reply::Delete,
        Op::Append { .. } => Reply::Append,
        Op::Add { .. } => Reply::Add,
        Op::Enqueue { .. } => Reply::Enqueue,
        Op::Dequeue { .. } => Reply::Dequeue { value: None },
        Op::Acquire { .. } => Reply::Acquire,
        Op::Release { .. } => Reply::Release,
        Op::Campaign { .. } => Reply::Elected { token: 1 },
        Op::Resign { .. } => Reply::Resigned,
        Op::Renew { .. } => Reply::Renewed { ttl_ms: 1 },
        Op::Txn { ops } => Reply::Txn { ops: ops.clone() },
        Op::Watch { from } => Reply::Compacted { revision: from + 1 },
        Op::Drain { .. } | Op::Other(_) => unreachable!("no workload sends {op}"),
    }
}

/// Whether a process holds the object. This is the case for locks, elections and leases.
fn is_held(object: Object) -> bool {
    matches!(object, Object::Lock | Object::Election | Object::Lease)
}

/// The keys and values that an operation writes.
fn written(op: &Op) -> Vec<(String, Value)> {
    match op {
        Op::Write { key, value }
        | Op::Cas { key, to: value, .. }
        | Op::Append { key, value }
        | Op::Add { key, value }
        | Op::Enqueue { key, value } => vec![(key.clone(), *value)],
        Op::Txn { ops } => ops
            .iter()
            .filter_map(|op| match op {
                MicroOp::Append { key, value } => Some((key.clone(), *value)),
                MicroOp::Read { .. } => None,
            })
            .collect(),
        Op::Read { .. }
        | Op::Delete { .. }
        | Op::Dequeue { .. }
        | Op::Acquire { .. }
        | Op::Release { .. }
        | Op::Campaign { .. }
        | Op::Resign { .. }
        | Op::Renew { .. }
        | Op::Watch { .. }
        | Op::Drain { .. }
        | Op::Other(_) => Vec::new(),
    }
}

fn keys(op: &Op) -> Vec<String> {
    op.keys().into_iter().map(str::to_owned).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(6))]

    #[test]
    fn generators_use_all_kinds_of_operations_and_unique_values(seed: u64, fail_every in 2_usize..9, info_every in 5_usize..99) {
        for workload in built_in() {
            let name = workload.name;
            let generated = generate(workload, seed, fail_every, info_every);
            let object = workload.object;

            let kinds: BTreeSet<OpKind> = generated.iter().map(|(_, op)| op.kind()).collect();
            let expected: BTreeSet<OpKind> = workload.operation_kinds.iter().copied().collect();
            prop_assert_eq!(kinds, expected, "{}", name);

            let mut values = BTreeSet::new();
            let mut operations = HashMap::<String, u32>::new();
            for (slot, op) in &generated {
                prop_assert!(op.key().is_none() || object.supports(op, None), "{}: a {} does not support {}", name, object.name(), op);
                for (key, value) in written(op) {
                    let is_unique = values.insert((key.clone(), value));
                    prop_assert!(is_unique || name == counter::UNGUARDED_COUNTER.name, "{} writes {} to {} twice", name, value, key);
                }
                for key in keys(op) {
                    *operations.entry(key).or_default() += u32::from(!matches!(op, Op::Release { .. }));
                }
                let reads = matches!(op, Op::Read { .. } | Op::Dequeue { .. } | Op::Txn { .. } | Op::Watch { .. }) && written(op).is_empty();
                prop_assert!(slot.part == Part::Mixed || reads || is_held(object), "{}: a reader sends {}", name, op);
            }
            prop_assert!(operations.len() > 5 || name == work_queue::WORK_QUEUE.name, "{} never replaces its first keys", name);
        }
    }

    #[test]
    fn operations_depend_only_on_the_seed(seed: u64) {
        for workload in built_in().filter(|workload| workload.object != Object::Lease) {
            prop_assert_eq!(generate(workload, seed, 3, 50), generate(workload, seed, 3, 50));
            prop_assert_ne!(generate(workload, seed, 3, 50), generate(workload, seed.wrapping_add(1), 3, 50));
        }
    }

    #[test]
    fn the_number_of_operations_per_key_is_limited(seed: u64) {
        for workload in built_in().filter(|workload| workload.consistency == Consistency::Linearizable) {
            // Skip locks and elections, because the limit of operations per key does not count releases and
            // repeated attempts of the owner.
            if is_held(workload.object) {
                continue;
            }
            let mut operations = HashMap::<String, u32>::new();
            for (_, op) in generate(workload, seed, 7, 1999) {
                for key in keys(&op) {
                    *operations.entry(key).or_default() += 1;
                }
            }
            prop_assert!(operations.values().all(|&operations| operations <= 120), "{}", workload.name);
        }
    }
}

#[test]
fn the_final_reads_include_every_used_key() {
    for workload in built_in() {
        let mut generator = (workload.generator)();
        let mut rng = Pcg64Mcg::seed_from_u64(1);
        let ops = (0..500).map(|turn| generator.next(ClientSlot::new(turn % SLOTS, NODES), &mut rng));
        let used: BTreeSet<String> = ops.flat_map(|op| keys(&op)).collect();
        let read: BTreeSet<String> = generator.final_reads().iter().flat_map(keys).collect();
        // There is no read operation for locks and elections.
        let expected = if is_held(workload.object) { BTreeSet::new() } else { used };
        assert_eq!(read, expected, "{}", workload.name);
    }
}

#[test]
fn the_final_reads_empty_every_queue() {
    let mut generator = (queue::QUEUE.generator)();
    let slot = ClientSlot::new(0, 1);
    let mut rng = Pcg64Mcg::seed_from_u64(1);
    let mut waiting = HashMap::<String, usize>::new();
    for turn in 0..200 {
        let op = generator.next(slot, &mut rng);
        let Op::Enqueue { key, .. } = &op else { continue };
        let failed = turn % 2 == 0;
        *waiting.entry(key.clone()).or_default() += usize::from(!failed);
        let completion =
            if failed { Completion::Fail { reason: "no".into() } } else { Completion::Ok(Reply::Enqueue) };
        generator.completed(slot, &op, &completion);
    }
    for (key, waiting) in waiting {
        let dequeues = generator.final_reads().iter().filter(|op| op.key() == Some(&key)).count();
        assert_eq!(dequeues, waiting + 1, "{key}");
    }
}

#[test]
fn a_lock_is_released_by_its_owner_and_dropped_after_an_unknown_outcome() {
    let mut generator = (lock::LOCK.generator)();
    let owner = ClientSlot::new(0, 1);
    let other = ClientSlot::new(1, 1);
    let mut rng = Pcg64Mcg::seed_from_u64(1);
    let acquire = generator.next(owner, &mut rng);
    generator.completed(owner, &acquire, &Completion::Ok(Reply::Acquire));
    assert!((0..50).all(|_| matches!(generator.next(other, &mut rng), Op::Acquire { .. })));
    let mut ops = (0..50).map(|_| generator.next(owner, &mut rng));
    let release = ops.find(|op| matches!(op, Op::Release { .. })).expect("the owner releases it soon");
    assert_eq!(release.key(), acquire.key());
    generator.completed(owner, &release, &Completion::Info { reason: "timeout".into() });
    assert!((0..50).all(|_| matches!(generator.next(owner, &mut rng), Op::Acquire { .. })));
}

#[test]
fn a_candidate_stays_in_its_election_until_it_has_been_leader() {
    let mut generator = (election::ELECTION.generator)();
    let slot = ClientSlot::new(0, 1);
    let mut rng = Pcg64Mcg::seed_from_u64(1);
    let fail = || Completion::Fail { reason: "other candidates are first".into() };
    let mut silent = 0;
    for _ in 0..100 {
        let campaign = generator.next(slot, &mut rng);
        generator.completed(slot, &campaign, &fail());
        assert_eq!(generator.next(slot, &mut rng), campaign);
        assert_eq!(generator.silence(slot), Duration::ZERO, "only leaders become silent");
        generator.completed(slot, &campaign, &Completion::Ok(Reply::Elected { token: 7 }));
        // The sessions of candidates expire after 2 s.
        silent += u32::from(generator.silence(slot).as_secs() > 2);
        let resign = generator.next(slot, &mut rng);
        assert!(matches!(resign, Op::Resign { .. }) && resign.key() == campaign.key());
        generator.completed(slot, &resign, &fail());
        assert_eq!(generator.next(slot, &mut rng), resign, "it is still the leader");
        generator.completed(slot, &resign, &Completion::Ok(Reply::Deposed));
    }
    assert_eq!(silent, 3, "leaders 10, 50 and 90 become silent");
}

#[test]
fn half_of_the_slots_of_each_node_only_read() {
    let parts: Vec<Part> = (0..12).map(|number| ClientSlot::new(number, NODES).part).collect();
    for node in 0..NODES {
        let of_node = parts.iter().skip(node).step_by(NODES).collect::<Vec<_>>();
        assert_eq!(of_node, [&Part::Mixed, &Part::Reader, &Part::Mixed, &Part::Reader]);
    }
}

#[test]
fn the_owner_of_a_leased_lock_releases_it_once_and_sends_nothing_else() {
    let mut generator = (leased_lock::LEASED_LOCK.generator)();
    let slot = ClientSlot::new(0, 1);
    let mut rng = Pcg64Mcg::seed_from_u64(1);
    let completions = [Completion::Ok(Reply::Release), Completion::Info { reason: "timeout".into() }];
    for completion in completions {
        let acquire = generator.next(slot, &mut rng);
        assert_eq!(generator.holds(slot), None, "the lock is only requested");
        generator.completed(slot, &acquire, &Completion::Ok(Reply::Acquire));
        assert!(generator.holds(slot).is_some());
        let release = generator.next(slot, &mut rng);
        assert_eq!((release.kind(), release.key()), (OpKind::Release, acquire.key()));
        generator.completed(slot, &release, &completion);
        assert_eq!(generator.holds(slot), None);
    }
}

/// For example, the client of a queue might not support `read`, so a probe with `read` would never succeed.
#[test]
fn a_probe_uses_only_operations_of_the_workload() {
    for workload in built_in() {
        let ops = probe(workload, "boot");
        let foreign = ops.iter().find(|op| !workload.operation_kinds.contains(&op.kind()));
        assert!(foreign.is_none() && !ops.is_empty(), "{}: {foreign:?}", workload.name);
        let acquired = ops.iter().filter(|op| matches!(op, Op::Acquire { .. } | Op::Campaign { .. })).count();
        let released = ops.iter().filter(|op| matches!(op, Op::Release { .. } | Op::Resign { .. })).count();
        assert_eq!(acquired, released, "{}: the probe releases what it acquires", workload.name);
    }
}

/// Judges the history of a store in which half of the updates time out, with or without an effect. The store
/// applies each acknowledged update `copies` times. The budget is a small fraction of the usual budget.
fn judge_with_many_timeouts(workload: &Workload, copies: usize) -> Verdict {
    let mut generator = (workload.generator)();
    let mut rng = Pcg64Mcg::seed_from_u64(1);
    let mut store = HashMap::<String, Vec<Value>>::new();
    let mut events = Vec::new();
    let slot = ClientSlot::new(0, NODES);
    for round in 0..60 {
        let processes = (0..SLOTS).map(|number| ProcessId(round * SLOTS + number));
        let open = processes.map(|process| (process, generator.next(slot, &mut rng))).collect::<Vec<_>>();
        for (process, op) in open.clone() {
            events.push(Event::Invoke { time: events.len() as u64, process, node: None, op });
        }
        for (process, op) in open.into_iter().rev() {
            let applied = store.entry(keys(&op).remove(0)).or_default();
            let completion = match written(&op).pop() {
                Some((_, value)) if rng.random() => {
                    if rng.random_bool(0.5) {
                        applied.push(value);
                    }
                    Completion::Info { reason: "timeout".into() }
                }
                Some((_, value)) => {
                    applied.extend(std::iter::repeat_n(value, copies));
                    Completion::Ok(reply(&op))
                }
                None if workload.object == Object::Counter => {
                    Completion::Ok(Reply::Read { value: Some(applied.iter().sum()) })
                }
                None => Completion::Ok(Reply::ReadList { values: applied.clone() }),
            };
            generator.completed(slot, &op, &completion);
            events.push(Event::Complete { time: events.len() as u64, process, node: None, completion });
        }
    }
    let header = Header { origin_ns: 0, system: "store".into(), workload: workload.name.into(), seed: 1 };
    let history = History::new(header, events).expect("each process has one operation");
    let evidence =
        Evidence { history, traces: Vec::new(), expectations: Expectations::default(), checker_output: None };
    LINEARIZABLE.check(&evidence, Budget { configurations: 10_000, ..Budget::default() }).verdict()
}

#[test]
fn unguarded_workloads_are_decided_despite_many_timeouts_and_show_repeated_updates() {
    for workload in [&unique::UNGUARDED_APPEND, &counter::UNGUARDED_COUNTER] {
        assert_eq!(judge_with_many_timeouts(workload, 1), Verdict::Valid, "{}", workload.name);
        assert_eq!(judge_with_many_timeouts(workload, 2), Verdict::Invalid, "{}", workload.name);
    }
}

#[test]
fn a_guarded_counter_is_decided_despite_many_timeouts() {
    assert_eq!(judge_with_many_timeouts(&counter::COUNTER, 1), Verdict::Valid);
}

#[test]
fn fresh_registers_keep_many_values_until_the_end_and_are_read_where_they_were_written() {
    let kept_share = |workload| {
        let updates: Vec<_> =
            generate(workload, 1, 9999, 9999).iter().flat_map(|(_, op)| written(op)).collect();
        updates.iter().map(|(key, _)| key).collect::<BTreeSet<_>>().len() as f64 / updates.len() as f64
    };
    assert!((0.05..0.1).contains(&kept_share(&register::REGISTER)));
    assert!(kept_share(&register::FRESH_REGISTER) > 0.3);

    let mut updated = BTreeSet::new();
    for (_, op) in generate(&register::FRESH_REGISTER, 1, 9999, 9999) {
        updated.extend(written(&op).into_iter().map(|(key, _)| key));
        assert!(updated.is_empty() || updated.contains(&keys(&op)[0]), "{op}");
    }
}

/// The workloads that a built-in checker judges.
fn built_in() -> impl Iterator<Item = &'static Workload> {
    WORKLOADS.iter().copied().filter(|workload| ![CUSTOM.name, WRITES.name].contains(&workload.name))
}

#[test]
fn workloads_that_can_share_a_run_share_no_key() {
    let mut owners = std::collections::BTreeMap::new();
    for workload in WORKLOADS.iter().filter(|workload| workload.can_share_a_run()) {
        let op = (workload.generator)().next(ClientSlot::new(0, 1), &mut Pcg64Mcg::new(1));
        let key = if let Op::Txn { ops } = &op { ops[0].key() } else { op.key().expect("it is not a watch") };
        let prefix = key.split(char::is_numeric).next().unwrap_or_default().to_owned();
        assert_eq!(prefix.starts_with('w'), workload.name == "watch", "the watchers follow this prefix");
        assert_eq!(owners.insert(prefix, workload.name), None, "{}", workload.name);
    }
}

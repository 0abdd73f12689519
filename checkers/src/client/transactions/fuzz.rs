//! Compares the checker with [`oracle`](super::oracle) on small random histories, for every level. Another
//! test checks that the comparison detects rules that were broken on purpose.
//!
//! The environment variables `TRANSACTION_HISTORIES` and `TRANSACTION_SEED` set the number of histories and
//! the first seed.

use evidence::level::{Isolation, Level};

use super::decision::{Decision, decide};
use super::observed::Observations;
use super::oracle;
use super::rules::{LevelRules, SessionRule, Visibility};
use super::serial::{self, Serial};
use super::suspects::Suspects;
use super::transaction::{CommitOutcome, Transaction, Transactions, TxnMicroOp, Value};
use crate::finding::Budget;

struct SeededRng(u64);

impl SeededRng {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % limit as u64) as usize
    }

    fn one_in(&mut self, chances: usize) -> bool {
        self.below(chances) == 0
    }
}

/// The elements of both lists.
type State = [Vec<Value>; 2];

/// Generates two to five transactions with one to three micro-operations over two keys. Transactions take
/// effect one after the other, but their reads can return older states.
fn history(seed: u64) -> Transactions {
    let mut rng = SeededRng(seed.wrapping_mul(0x2545_f491_4f6c_dd1d));
    let mut transactions = Transactions { keys: vec!["x".into(), "y".into()], ..Transactions::default() };
    let mut fresh = 0;
    let mut states = vec![State::default()];
    let stale = rng.below(5);
    let split = rng.below(3);
    let count = 2 + rng.below(4).max(rng.below(4));
    for index in 0..count {
        let mut state = states.last().expect("there is an initial state").clone();
        let outcome = match rng.below(8) {
            0 => CommitOutcome::Aborted,
            1 => CommitOutcome::Unknown,
            _ => CommitOutcome::Committed,
        };
        let mut snapshot = states[states.len() - 1 - rng.below(states.len().min(stale + 1))].clone();
        let mut micro_ops = Vec::new();
        for _ in 0..=rng.below(3).max(rng.below(3)) {
            let key = rng.below(2);
            if rng.below(5) < 2 {
                fresh += 1;
                state[key].push(fresh);
                snapshot[key].push(fresh);
                micro_ops.push(TxnMicroOp::Append { key, value: fresh });
                continue;
            }
            let mut seen = snapshot[key].clone();
            if rng.below(6) < 2 * split {
                // The transaction sees a different state in each read.
                seen.clone_from(&states[rng.below(states.len())][key]);
            }
            if rng.one_in(10) && seen.len() > 1 {
                seen.swap(0, 1);
            }
            let elements = (outcome == CommitOutcome::Committed).then_some(seen);
            micro_ops.push(TxnMicroOp::ReadList { key, elements });
        }
        // An aborted transaction rarely has an effect.
        let takes_effect = match outcome {
            CommitOutcome::Committed => !rng.one_in(20),
            CommitOutcome::Aborted => rng.one_in(8),
            CommitOutcome::Unknown => rng.one_in(2),
        };
        if takes_effect {
            states.push(state);
        }
        let moment = |time: usize| time as u64;
        let invoked = 20 * (index + 3) - rng.below(50);
        let returned = 20 * (index + 3) + rng.below(50);
        transactions.list.push(Transaction {
            process: 0,
            operation: 0,
            invoked: moment(invoked),
            completed: Some(moment(returned)),
            outcome,
            micro_ops,
        });
    }
    transactions.list.sort_by_key(|transaction| transaction.invoked);
    assign_processes(&mut transactions, &mut rng);
    transactions
}

/// Assigns each transaction to a process that is idle when the transaction begins.
fn assign_processes(transactions: &mut Transactions, rng: &mut SeededRng) {
    // The time at which each process completed its last transaction. After an unknown outcome, a process
    // ends.
    let mut idle_since: Vec<Option<u64>> = Vec::new();
    for transaction in &mut transactions.list {
        let is_idle = |since: &Option<u64>| since.is_some_and(|since| since < transaction.invoked);
        let process = match idle_since.iter().position(is_idle) {
            Some(idle) if !rng.one_in(4) => idle,
            _ => idle_since.len(),
        };
        idle_since.resize(idle_since.len().max(process + 1), None);
        idle_since[process] = transaction.returned();
        transaction.process = process as u32;
    }
}

/// Returns whether the checker allows the history. `None` if the checker cannot decide.
fn is_allowed(transactions: &Transactions, observed: &Observations, rules: LevelRules) -> Option<bool> {
    let decided = decide(
        transactions,
        observed,
        rules,
        Budget::default(),
        &mut super::work(Budget::default(), transactions),
    );
    match decided {
        _ if !observed.violations.is_empty() => Some(false),
        Decision::Allowed => Some(true),
        Decision::Forbidden(_) => Some(false),
        Decision::Undecided => None,
    }
}

fn shown(transactions: &Transactions) -> String {
    transactions.list.iter().map(|transaction| format!("\n{transaction:?}")).collect::<Vec<_>>().concat()
}

fn from_environment(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().expect("the variable contains a number"))
}

#[test]
fn every_level_agrees_with_the_oracle() {
    let first = from_environment("TRANSACTION_SEED", 0);
    let count = from_environment("TRANSACTION_HISTORIES", crate::cases(3_000));
    println!("{count} histories from seed {first}");
    for level in Level::all() {
        let mut forbidden = 0;
        let mut undecided = 0;
        for seed in first..first + count {
            let transactions = history(seed);
            let expected = oracle::satisfies(&transactions, level);
            let observed = Observations::new(&transactions, level.isolation);
            match is_allowed(&transactions, &observed, LevelRules::from_level(level)) {
                Some(found) => assert_eq!(found, expected, "{level}, seed {seed}: {}", shown(&transactions)),
                None => undecided += 1,
            }
            let is_serial =
                matches!(serial::find(&transactions, &observed, Budget::default()), Serial::Found);
            assert!(
                expected || !is_serial || !observed.violations.is_empty(),
                "{level}, seed {seed}: {}",
                shown(&transactions)
            );
            if level == Level::STRICT_SERIALIZABLE {
                assert!(is_serial || !expected, "seed {seed}: {}", shown(&transactions));
            }
            forbidden += u64::from(!expected);
        }
        println!("{level:>35}: {forbidden} forbidden, {undecided} undecided");
        // The module `decision` states why a history can stay undecided. That must remain rare.
        assert!(undecided * 1000 <= count, "{level}: {undecided} of {count} are undecided");
        assert!(forbidden * 30 > count && forbidden * 10 < count * 9, "{level}: {forbidden} of {count}");
    }
}

#[test]
fn the_suspects_satisfy_the_same_levels_as_their_history() {
    for seed in 0..crate::cases(3_000) {
        let transactions = history(seed);
        for level in Level::all() {
            let observed = Observations::new(&transactions, level.isolation);
            if !observed.violations.is_empty() {
                continue;
            }

            let suspects = Suspects::new(&transactions, &observed);
            let found = is_allowed(&suspects.transactions, &suspects.observed, LevelRules::from_level(level));
            let expected = oracle::satisfies(&transactions, level);
            assert_ne!(found, Some(!expected), "{level}, seed {seed}: {}", shown(&transactions));
        }
    }
}

#[test]
fn a_history_satisfies_all_levels_that_a_satisfied_level_implies() {
    let levels: Vec<Level> = Level::all().collect();
    for seed in 0..crate::cases(1_000) {
        let transactions = history(seed);
        let satisfied = |level: &&Level| oracle::satisfies(&transactions, **level);
        let satisfied: Vec<&Level> = levels.iter().filter(satisfied).collect();
        for level in levels.iter().filter(|level| !satisfied.contains(level)) {
            let stronger = satisfied.iter().find(|stronger| stronger.implies(*level));
            assert_eq!(stronger, None, "implies {level}, seed {seed}: {}", shown(&transactions));
        }
    }
}

/// Each list is used only for a short time, so its last appends are often unread.
#[test]
fn a_long_history_without_final_reads_is_decided() {
    let mut rng = SeededRng(1);
    let mut transactions = Transactions { keys: vec!["x".into(); 412], ..Transactions::default() };
    let mut lists = vec![Vec::new(); transactions.keys.len()];
    for index in 0..2_000 {
        let mut micro_op = |_| {
            let key = index / 5 + rng.below(12);
            if rng.one_in(2) {
                let value = lists[key].len() as Value;
                lists[key].push(value);
                TxnMicroOp::Append { key, value }
            } else {
                TxnMicroOp::ReadList { key, elements: Some(lists[key].clone()) }
            }
        };
        let micro_ops = (0..3).map(&mut micro_op).collect();
        let moment = |time: usize| time as u64;
        transactions.list.push(Transaction {
            process: 0,
            operation: 0,
            invoked: moment(100 * (index + 10) - rng.below(900)),
            completed: Some(moment(100 * (index + 10) + rng.below(900))),
            outcome: CommitOutcome::Committed,
            micro_ops,
        });
    }
    transactions.list.sort_by_key(|transaction| transaction.invoked);
    assign_processes(&mut transactions, &mut rng);
    for level in Level::all() {
        let observed = Observations::new(&transactions, level.isolation);
        assert_eq!(
            is_allowed(&transactions, &observed, LevelRules::from_level(level)),
            Some(true),
            "{level}"
        );
    }
}

/// Each broken variant of a rule must give a wrong verdict for at least one history.
#[test]
fn broken_rules_are_detected() {
    let detects = |level: &str, breaks: &dyn Fn(&mut LevelRules, &mut Isolation, &mut Observations)| {
        let level: Level = level.parse().expect("the level exists");
        (0..20_000).any(|seed| {
            let transactions = history(seed);
            let mut rules = LevelRules::from_level(level);
            let mut isolation = level.isolation;
            breaks(&mut rules, &mut isolation, &mut Observations::default());
            let mut observed = Observations::new(&transactions, isolation);
            breaks(&mut rules, &mut isolation, &mut observed);
            is_allowed(&transactions, &observed, rules) == Some(!oracle::satisfies(&transactions, level))
        })
    };
    type Break = dyn Fn(&mut LevelRules, &mut Isolation, &mut Observations);
    let broken: [(&str, &str, &Break); 10] = [
        ("real time is ignored", "strict-serializable", &|rules, _, _| rules.real_time = false),
        ("sessions are ignored", "strong-session-snapshot-isolation", &|rules, _, _| {
            rules.sessions = SessionRule::default();
        }),
        ("aborted and intermediate reads are allowed", "read-committed", &|_, isolation, _| {
            *isolation = Isolation::ReadUncommitted;
        }),
        ("adjacent anti-dependencies are forbidden", "snapshot-isolation", &|rules, _, _| {
            rules.one_point = true;
        }),
        ("lost updates are allowed", "snapshot-isolation", &|rules, _, _| rules.separate_writers = false),
        ("anti-dependencies are ignored", "serializable", &|rules, _, _| rules.anti_dependencies = false),
        ("circular reads are allowed", "read-committed", &|rules, _, _| rules.reads = false),
        ("what writers saw is ignored", "causal", &|rules, _, _| rules.sees = Visibility::Writers),
        ("the order of writes is ignored", "parallel-snapshot-isolation", &|rules, _, _| {
            rules.sees = Visibility::History;
        }),
        ("two versions of a list are swapped", "serializable", &|_, _, observed| {
            for versions in observed.keys.iter_mut().filter(|versions| versions.ordered.len() > 1) {
                versions.ordered.swap(0, 1);
            }
        }),
    ];
    for (name, level, breaks) in broken {
        assert!(detects(level, breaks), "not detected: {name}");
    }
}

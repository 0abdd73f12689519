//! Random small histories. The tests compare the fast checks of the models with the general search on these
//! histories. Long histories, which the search cannot decide, come from a correct object.

use std::collections::HashMap;

use checkers::linearizable::{ModelCall, has_order};
use checkers::model::{SequentialSpec, SpecModel};
use checkers::{Budget, LINEARIZABLE, Verdict};
use evidence::history::{Edn, Event, History};
use import::{CheckOptions, MODELS, ModelName, Recording, judge};

use crate::rng::SeededRng;

#[derive(Debug, PartialEq)]
enum Outcome {
    Ok(Edn),
    Fail,
    Unknown,
}

#[derive(Debug)]
struct Generated {
    function: &'static str,
    request: Edn,
    outcome: Outcome,
    invoked: u64,
    completed: u64,
    /// Extra fields of both events.
    more: String,
}

fn recording(operations: &[Generated]) -> Recording {
    let mut events = Vec::new();
    for (process, Generated { function, request, outcome, invoked, completed, more }) in
        operations.iter().enumerate()
    {
        let completion = match outcome {
            Outcome::Ok(reply) => (completed, "ok", reply),
            Outcome::Fail => (completed, "fail", request),
            Outcome::Unknown => (completed, "info", request),
        };
        for (time, kind, value) in [(invoked, "invoke", request), completion] {
            events.push((
                time,
                format!(
                    "{{:time {time} :process {process} :type :{kind} :f :{function} :value {value} {more}}}"
                ),
            ));
        }
    }
    events.sort();
    Recording::parse(&events.into_iter().map(|(_, event)| event + "\n").collect::<String>(), "h")
        .expect("a history")
}

/// The number of histories that each test compares. With the environment variable `THOROUGH`, the tests take
/// minutes.
fn cases() -> u64 {
    if std::env::var_os("THOROUGH").is_some() { 50_000 } else { 200 }
}

/// An object whose operations and replies are EDN, like those of a recording.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Object {
    Set(Vec<Edn>),
    Counter(i128),
    Fifo(Vec<Edn>),
    Bag(Vec<Edn>),
    Text(String),
}

impl SequentialSpec for Object {
    type Op = (String, Edn);
    type Ret = Edn;

    fn invoke(&mut self, (function, value): &(String, Edn)) -> Edn {
        match (self, function.as_str()) {
            (Object::Set(elements), "read") => return Edn::Sequence(elements.clone()),
            (Object::Set(elements), _) => {
                elements.push(value.clone());
                elements.sort_unstable();
                elements.dedup();
            }
            (Object::Text(text), "read") => return Edn::Text(text.as_str().into()),
            (Object::Text(text), _) => {
                if function == "put" {
                    text.clear();
                }
                text.push_str(value.word().expect("a string"));
            }
            (Object::Counter(total), "read") => return Edn::Integer(*total),
            (Object::Counter(total), _) => {
                if let Edn::Integer(amount) = value {
                    *total += amount;
                }
            }
            (Object::Fifo(elements) | Object::Bag(elements), "dequeue") => {
                return if elements.is_empty() { Edn::Nil } else { elements.remove(0) };
            }
            (Object::Fifo(elements) | Object::Bag(elements), _) => elements.push(value.clone()),
        }
        value.clone()
    }

    fn is_valid_step(&mut self, operation: &(String, Edn), reply: &Edn) -> bool {
        match self {
            // A queue without order may return any of its elements, or none.
            Object::Bag(elements) if operation.0 == "dequeue" && *reply != Edn::Nil => {
                let found = elements.iter().position(|element| element == reply);
                found.map(|position| elements.remove(position)).is_some()
            }
            Object::Bag(_) if operation.0 == "dequeue" => true,
            object => object.invoke(operation) == *reply,
        }
    }
}

/// Generates a small history. In most histories, one reply is replaced by another one, so about half of the
/// histories are invalid.
fn history(
    rng: &mut SeededRng,
    start: &Object,
    request: impl Fn(&mut SeededRng, u64) -> (&'static str, Edn),
) -> Vec<Generated> {
    let count = 3 + rng.below(6);
    let mut operations = valid_history(rng, start, count, 40, request);
    if rng.below(3) > 0 {
        falsify(rng, &mut operations);
    }
    operations
}

/// Generates operations that begin within `span`, last about 10, and take effect at random moments of their
/// intervals. A fifth of them time out.
fn valid_history(
    rng: &mut SeededRng,
    start: &Object,
    count: u64,
    span: u64,
    request: impl Fn(&mut SeededRng, u64) -> (&'static str, Edn),
) -> Vec<Generated> {
    let mut moments = Vec::new();
    for operation in 0..count {
        let invoked = rng.below(span);
        let spread = 1 + rng.below(20);
        let effect = invoked + rng.below(spread);
        moments
            .extend([invoked, effect, effect + rng.below(spread)].into_iter().zip([operation; 3]).zip(0..3));
    }
    moments.sort_unstable_by_key(|&((time, operation), step)| (time, operation, step));
    let positions: HashMap<(u64, u64), u64> =
        moments.iter().map(|&((_, operation), step)| (operation, step)).zip(0..).collect();
    let moment = |operation: u64, step: u64| positions[&(operation, step)];

    let mut object = start.clone();
    let mut operations = Vec::new();
    for &((_, operation), _) in moments.iter().filter(|&&(_, step)| step == 1) {
        let (function, request) = request(rng, operation);
        let fate = rng.below(10);
        let mut reply = Edn::Nil;
        if fate > 1 {
            reply = object.invoke(&(function.to_owned(), request.clone()));
        }
        let outcome = match fate {
            0 => Outcome::Fail,
            1 | 2 => Outcome::Unknown,
            _ => Outcome::Ok(reply),
        };
        let invoked = moment(operation, 0);
        let completed = moment(operation, 2);
        operations.push(Generated { function, request, outcome, invoked, completed, more: String::new() });
    }
    operations
}

/// Replaces the result of a read or of a dequeue.
fn falsify(rng: &mut SeededRng, operations: &mut [Generated]) {
    let mut replies: Vec<&mut Edn> = Vec::new();
    for operation in operations {
        if let (Outcome::Ok(reply), "read" | "dequeue") = (&mut operation.outcome, operation.function) {
            replies.push(reply);
        }
    }
    if replies.is_empty() {
        return;
    }
    let mut pick = || rng.below(replies.len() as u64) as usize;
    let changed = pick();
    let other = pick();
    let other = replies[other].clone();
    let reply = &mut *replies[changed];
    *reply = match reply {
        Edn::Integer(number) if rng.below(2) == 0 => {
            Edn::Integer(number.wrapping_add(1 - 2 * i128::from(rng.below(2))))
        }
        Edn::Sequence(elements) if rng.below(2) == 0 && !elements.is_empty() => {
            elements.remove(rng.below(elements.len() as u64) as usize);
            Edn::Sequence(elements.clone())
        }
        _ => other,
    };
}

/// Compares the verdict of a model with the general search.
fn compare(
    model: ModelName,
    start: &Object,
    initial: Option<&str>,
    request: impl Fn(&mut SeededRng, u64) -> (&'static str, Edn),
) {
    let mut valid = 0;
    let mut invalid = 0;
    for seed in 0..cases() {
        let operations = history(&mut SeededRng::new(seed), start, &request);
        // Dividing the times makes some of them equal, and such operations are concurrent.
        let mut agrees = |verdict: Verdict, divisor: u64| {
            let calls =
                operations.iter().filter(|operation| operation.outcome != Outcome::Fail).map(|operation| {
                    let ret =
                        if let Outcome::Ok(reply) = &operation.outcome { Some(reply.clone()) } else { None };
                    let op = (operation.function.to_owned(), operation.request.clone());
                    let returned = operation.completed / divisor;
                    ModelCall {
                        id: 0,
                        op,
                        returned: ret.is_some().then_some(returned),
                        ret,
                        invoked: operation.invoked / divisor,
                    }
                });
            let expected =
                has_order(&SpecModel(start.clone()), &calls.collect::<Vec<_>>(), Budget::default());
            valid += u64::from(verdict == Verdict::Valid);
            invalid += u64::from(verdict == Verdict::Invalid);
            let is_right = verdict == Verdict::Unknown || Some(verdict == Verdict::Valid) == expected;
            assert!(is_right, "seed {seed}, divisor {divisor}: {verdict} for {operations:#?}");
        };
        let options = CheckOptions {
            model: Some(model),
            initial: initial.and_then(|text| text.parse().ok()),
            ..CheckOptions::default()
        };
        let outcome = judge(recording(&operations), &options).expect("the options fit");
        // A witness that cannot be replayed causes a panic, which would pass as an unknown verdict.
        assert!(!outcome.findings[0].summary.contains("panicked"), "seed {seed}: {operations:#?}");
        agrees(outcome.verdict(), 1);
        let history = outcome.evidence.history;
        if model != ModelName::UnorderedQueue && *history.values() == Default::default() {
            let mut events = history.to_events();
            for event in &mut events {
                if let Event::Invoke { time, .. } | Event::Complete { time, .. } = event {
                    *time /= 4;
                }
            }
            let run = History::new(history.header().clone(), events).expect("the history is well-formed");
            agrees(LINEARIZABLE.check(&run.into(), Budget::default()).verdict(), 4);
        }
    }
    assert!(valid.min(invalid) > cases() / 20, "{valid} valid and {invalid} invalid histories");
}

fn integer(number: u64) -> Edn {
    Edn::Integer(number.into())
}

#[test]
fn sets_agree_with_the_search() {
    compare(ModelName::Set, &Object::Set(Vec::new()), Some("[]"), |rng, _| match rng.below(2) {
        0 => ("read", Edn::Nil),
        _ => ("add", integer(rng.below(4))),
    });
}

#[test]
fn counters_agree_with_the_search() {
    for amounts in [&[1][..], &[-2], &[1, 2, 5], &[1, -1, 3]] {
        compare(ModelName::Counter, &Object::Counter(0), Some("0"), |rng, _| match rng.below(2) {
            0 => ("read", Edn::Nil),
            _ => ("add", Edn::Integer(amounts[rng.below(amounts.len() as u64) as usize])),
        });
    }
}

#[test]
fn queues_agree_with_the_search() {
    let unique = |rng: &mut SeededRng, number: u64| match rng.below(2) {
        0 => ("dequeue", Edn::Nil),
        _ => ("enqueue", integer(number)),
    };
    let repeated = |rng: &mut SeededRng, _: u64| match rng.below(2) {
        0 => ("dequeue", Edn::Nil),
        _ => ("enqueue", integer(rng.below(2))),
    };
    let partly_repeated = |rng: &mut SeededRng, number: u64| match rng.below(5) {
        0 | 1 => ("dequeue", Edn::Nil),
        2 => ("enqueue", integer(100)),
        _ => ("enqueue", integer(number)),
    };
    compare(ModelName::FifoQueue, &Object::Fifo(Vec::new()), None, unique);
    compare(ModelName::FifoQueue, &Object::Fifo(Vec::new()), None, repeated);
    compare(ModelName::FifoQueue, &Object::Fifo(Vec::new()), None, partly_repeated);
    compare(ModelName::UnorderedQueue, &Object::Bag(Vec::new()), None, unique);
    compare(ModelName::UnorderedQueue, &Object::Bag(Vec::new()), None, repeated);
}

#[test]
fn appended_strings_agree_with_the_search() {
    // One piece begins like another, and some strings can be split in two ways.
    const PIECES: [&str; 6] = ["a", "ab", "bc", "c", "é", "éé."];
    compare(ModelName::ListAppend, &Object::Text(String::new()), None, |rng, _| {
        let piece = Edn::Text(PIECES[rng.index(PIECES.len())].into());
        match rng.below(6) {
            0 => ("put", piece),
            1 | 2 => ("append", piece),
            _ => ("read", Edn::Nil),
        }
    });
}

/// Requires the verdict valid for long histories with 5 to 20 concurrent operations.
fn accepts_long_histories(
    model: ModelName,
    start: &Object,
    request: impl Fn(&mut SeededRng, u64) -> (&'static str, Edn),
) {
    const COUNT: u64 = 600;
    for seed in 0..cases() / 100 {
        let rng = &mut SeededRng::new(seed);
        let span = COUNT * 10 / (5 + rng.below(16));
        let operations = valid_history(rng, start, COUNT, span, &request);

        let options = CheckOptions { model: Some(model), ..CheckOptions::default() };
        let outcome = judge(recording(&operations), &options).expect("the options fit");
        assert_eq!(outcome.verdict(), Verdict::Valid, "seed {seed}: {}", outcome.findings[0].summary);
    }
}

#[test]
fn long_counters_with_timeouts_get_a_verdict() {
    for amounts in [&[1, 2, 3, 4, 5][..], &[-2, -7, -10], &[1, -1]] {
        accepts_long_histories(ModelName::Counter, &Object::Counter(0), |rng, _| match rng.below(2) {
            0 => ("read", Edn::Nil),
            _ => ("add", Edn::Integer(amounts[rng.index(amounts.len())])),
        });
    }
}

#[test]
fn long_queues_with_timeouts_get_a_verdict() {
    accepts_long_histories(ModelName::FifoQueue, &Object::Fifo(Vec::new()), |rng, number| {
        match rng.below(2) {
            0 => ("dequeue", Edn::Nil),
            _ => ("enqueue", integer(number)),
        }
    });
}

#[test]
fn long_queues_with_timeouts_and_repeated_elements_get_a_verdict() {
    for elements in [2, 5, 100] {
        accepts_long_histories(ModelName::FifoQueue, &Object::Fifo(Vec::new()), |rng, _| {
            match rng.below(2) {
                0 => ("dequeue", Edn::Nil),
                _ => ("enqueue", integer(rng.below(elements))),
            }
        });
    }
}

/// Generates a value of any shape.
fn value(rng: &mut SeededRng, depth: u64) -> Edn {
    const WORDS: [&str; 8] = ["r", "w", "append", "val", "sts", "amount", "2018-12-05T22:15:09.1", "1.5"];
    let word = |rng: &mut SeededRng| WORDS[rng.below(8) as usize].to_owned();
    match rng.below(if depth == 0 { 7 } else { 11 }) {
        0 => Edn::Nil,
        1..=3 => integer(rng.below(4)),
        4 => Edn::Integer([i128::MIN, i128::MAX, -1, 1 << 90][rng.below(4) as usize]),
        5 => Edn::Text(word(rng).into()),
        6 => Edn::Keyword(word(rng)),
        7..=9 => Edn::Sequence((0..rng.below(4)).map(|_| value(rng, depth - 1)).collect()),
        _ => Edn::Map((0..rng.below(4)).map(|_| (value(rng, 0), value(rng, depth - 1))).collect()),
    }
}

#[test]
fn no_value_causes_a_panic() {
    const FUNCTIONS: [&str; 12] = [
        "read", "add", "inc", "dec", "write", "enqueue", "dequeue", "drain", "generate", "transfer", "txn",
        "read-at",
    ];
    for seed in 0..cases() / 2 {
        let rng = &mut SeededRng::new(seed);
        let mut operations =
            history(rng, &Object::Bag(Vec::new()), |rng, _| (FUNCTIONS[rng.below(12) as usize], Edn::Nil));
        // Most models refuse a history with an unknown operation, so all operations get one of two names.
        let names = [0; 2].map(|_| FUNCTIONS[rng.below(12) as usize]);
        for operation in &mut operations {
            operation.function = names[rng.below(2) as usize];
            operation.request = value(rng, 3);
            let key = if rng.below(4) == 0 { value(rng, 1) } else { Edn::Nil };
            operation.more = format!(":final? {} :key {key}", rng.below(20) == 0);
            if let Outcome::Ok(reply) = &mut operation.outcome {
                *reply = if rng.below(2) == 0 { operation.request.clone() } else { value(rng, 3) };
            }
        }
        let initial = (rng.below(2) == 0).then(|| value(rng, 2).to_string().parse().expect("a value"));
        for &(model, ..) in MODELS {
            let options =
                CheckOptions { model: Some(model), initial: initial.clone(), ..CheckOptions::default() };
            if let Ok(outcome) = judge(recording(&operations), &options) {
                assert!(!outcome.findings[0].summary.contains("panicked"), "{model}: {operations:#?}");
            }
        }
    }
}

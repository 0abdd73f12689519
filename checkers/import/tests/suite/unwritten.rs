//! Tests that no history stays valid if one of its reads returns a value that was never written.

use std::collections::{BTreeMap, VecDeque};

use checkers::Verdict;
use import::Recording;
use import::{CheckOptions, ModelName, judge};

use crate::rng::SeededRng;

/// A value that no client writes.
const UNWRITTEN: u64 = 999;

/// An operation. `wrong` is its reply with the unwritten value, if it is a read.
struct Operation {
    function: &'static str,
    request: String,
    reply: String,
    wrong: Option<String>,
}

fn update(function: &'static str, value: String) -> Operation {
    Operation { function, request: value.clone(), reply: value, wrong: None }
}

/// Returns the operations of a correct store, in the order of their effects. The first operation is often a
/// read.
fn operations(model: ModelName, rng: &mut SeededRng) -> Vec<Operation> {
    let mut store: BTreeMap<u64, VecDeque<u64>> = BTreeMap::new();
    let keys = 1 + rng.below(3);
    let repeats = rng.one_in(2);
    let operation = |number: u64| {
        let key = rng.below(keys);
        let read = |function, request: String, reply: &dyn Fn(&[u64]) -> String, values: &[u64]| {
            let wrong = Some(reply(&[values, &[UNWRITTEN]].concat()));
            Operation { function, request, reply: reply(values), wrong }
        };
        let keyed = |function, reply: &dyn Fn(&[u64]) -> String, values: &[u64]| {
            read(function, format!("[{key} nil]"), &|values| format!("[{key} {}]", reply(values)), values)
        };
        let in_transaction = |reply: &dyn Fn(&[u64]) -> String, values: &[u64]| {
            read(
                "txn",
                format!("[[:r {key} nil]]"),
                &|values| format!("[[:r {key} {}]]", reply(values)),
                values,
            )
        };
        let last = |values: &[u64]| values.last().map_or("nil".to_owned(), u64::to_string);
        let all = |values: &[u64]| format!("{values:?}");
        let sum = |values: &[u64]| values.iter().sum::<u64>().to_string();
        if rng.one_in(2) {
            let values = store.entry(key).or_default();
            if matches!(model, ModelName::FifoQueue | ModelName::UnorderedQueue) {
                return keyed("dequeue", &last, values.pop_front().as_slice());
            }
            let values = values.make_contiguous();
            return match model {
                ModelName::Register => keyed("read", &last, values),
                ModelName::Counter => keyed("read", &sum, values),
                ModelName::ListAppend => in_transaction(&all, values),
                _ => keyed("read", &all, values),
            };
        }
        let can_repeat = matches!(model, ModelName::Register | ModelName::Counter);
        let value = if can_repeat && repeats { 1 + rng.below(3) } else { number + 1 };
        store.entry(key).or_default().push_back(value);
        match model {
            ModelName::Register => update("write", format!("[{key} {value}]")),
            ModelName::ListAppend => update("txn", format!("[[:append {key} {value}]]")),
            ModelName::FifoQueue | ModelName::UnorderedQueue => update("enqueue", format!("[{key} {value}]")),
            _ => update("add", format!("[{key} {value}]")),
        }
    };
    (0..16).map(operation).collect()
}

/// Returns the history in which two operations overlap at a time, and the operation `wrong` has its wrong
/// reply.
fn history(operations: &[Operation], wrong: Option<usize>) -> String {
    let mut events = Vec::new();
    for (position, operation) in operations.iter().enumerate() {
        let reply = match &operation.wrong {
            Some(wrong_reply) if wrong == Some(position) => wrong_reply,
            _ => &operation.reply,
        };
        for (kind, value) in [("invoke", &operation.request), ("ok", reply)] {
            let event = format!(
                "{{:process {}, :type :{kind}, :f :{}, :value {value}}}\n",
                position % 2,
                operation.function
            );
            events.push((position / 2, kind, event));
        }
    }
    events.sort();
    events.into_iter().map(|(.., event)| event).collect()
}

#[test]
fn no_read_of_an_unwritten_value_is_valid() {
    let models = [
        ModelName::Register,
        ModelName::ListAppend,
        ModelName::Counter,
        ModelName::Set,
        ModelName::SetFull,
        ModelName::FifoQueue,
        ModelName::UnorderedQueue,
    ];
    for model in models {
        let options = CheckOptions { model: Some(model), ..CheckOptions::default() };
        let verdict = |text: &str| {
            let recording = Recording::parse(text, "h").expect("a history");
            judge(recording, &options).expect("the options fit the model").verdict()
        };
        let mut valid = 0;
        for seed in 0..30 {
            let operations = operations(model, &mut SeededRng::new(seed));
            let correct = verdict(&history(&operations, None));
            assert_ne!(correct, Verdict::Invalid, "{model}, seed {seed}");
            valid += usize::from(correct == Verdict::Valid);
            for read in (0..operations.len()).filter(|read| operations[*read].wrong.is_some()) {
                let text = history(&operations, Some(read));
                assert_ne!(verdict(&text), Verdict::Valid, "{model}\n{text}");
            }
        }
        assert!(valid >= 25, "only {valid} histories of the model {model} are valid");
    }
}

//! Runs `porcupine-rs` on a parsed history of registers or lists.

use std::time::Duration;

use checkers::linearizable::ModelCall;
use checkers::model::Register;
use checkers_peers::others;
use evidence::history::{History, Object, Op, Operation, Reply};
use porcupine_rs::CheckResult;

use crate::by_key;

#[derive(Clone)]
struct PorcupineList;

#[derive(Clone, Debug)]
enum Step {
    Append(u64),
    Write(u64),
    Read(Vec<u64>),
}

impl porcupine_rs::Model for PorcupineList {
    type State = Vec<u64>;
    type Op = Step;
    type Metadata = ();

    fn init() -> Vec<u64> {
        Vec::new()
    }

    fn step(state: &Vec<u64>, step: &Step) -> (bool, Vec<u64>) {
        match step {
            Step::Append(element) => (true, [state.as_slice(), &[*element]].concat()),
            Step::Write(element) => (true, vec![*element]),
            Step::Read(elements) => (state == elements, state.clone()),
        }
    }
}

/// The time after which a check of one key ends without a verdict.
const LIMIT: Duration = Duration::from_secs(10);

/// Returns whether `porcupine-rs` finds the history linearizable; `None` if it has no verdict after
/// [`LIMIT`].
pub(crate) fn is_linearizable(history: &History) -> Option<bool> {
    let is_list = history.object() == Object::List;
    for operations in by_key(history).values() {
        let verdict = if is_list {
            porcupine_rs::check_operations_timeout(&list_operations(operations), LIMIT)
        } else {
            register(operations)
        };
        match verdict {
            CheckResult::Ok => {}
            CheckResult::Illegal => return Some(false),
            CheckResult::Unknown => return None,
        }
    }
    Some(true)
}

fn register(operations: &[&Operation]) -> CheckResult {
    let call = |operation: &&Operation| ModelCall::<Register> {
        id: operation.index,
        op: operation.op.clone(),
        ret: operation.reply().cloned(),
        invoked: operation.invoked_at,
        returned: operation.reply().and(operation.completed_at),
    };
    let calls: Vec<_> = operations.iter().map(call).collect();
    if others::porcupine(&others::returning(&calls)) { CheckResult::Ok } else { CheckResult::Illegal }
}

/// All operations of Porcupine's key-value histories returned.
fn list_operations(operations: &[&Operation]) -> Vec<porcupine_rs::Operation<PorcupineList>> {
    let stamp = |time: u64| i64::try_from(time).expect("the times of the histories are small");
    let operation = |operation: &&Operation| porcupine_rs::Operation {
        client_id: None,
        call_time: stamp(operation.invoked_at),
        return_time: stamp(operation.completed_at.expect("the operation returned")),
        op: match (&operation.op, operation.reply()) {
            (Op::Append { value, .. }, _) => Step::Append(*value),
            (Op::Write { value, .. }, _) => Step::Write(*value),
            (_, Some(Reply::ReadList { values })) => Step::Read(values.clone()),
            (op, reply) => panic!("a list does not support {op} with the reply {reply:?}"),
        },
        metadata: None,
    };
    operations.iter().map(operation).collect()
}

//! Finds operations that need a value that had certainly been overwritten before they began. An operation
//! *needs* a value if it read the value or replaced the value by compare-and-set. The check takes O(n log n)
//! and also works if values repeat.
//!
//! ```text
//! |- all writes of v -|   |- u writes -|   |- r needs v -|
//! ```
//!
//! The check searches for an operation r that needs value v, and for a plain write u of another value that
//! returned before r was invoked. If every write of v either returned before u was invoked or was invoked
//! after r had returned, no valid order exists. In every order, u comes before r, and no write of v can come
//! between u and r. There is no valid order either if no write of v was invoked before r returned.
//!
//! This check finds only the most frequent kind of violation. A search would need much longer for the same
//! result, because it would have to try all possible orders of the operations before the violation.

use std::collections::HashMap;

use crate::model::{Held, Model, ModelCall, RegisterView};
use rustc_hash::FxBuildHasher;

/// A time before every invocation. The initial value counts as written at this time.
const BEGINNING: u64 = 0;
/// The return time of a call that never returned.
const NEVER: u64 = u64::MAX;

/// Adds one to a time, so that [`BEGINNING`] is earlier than every time in the history.
fn at(time: u64) -> u64 {
    time.saturating_add(1).min(NEVER - 1)
}

/// Returns the positions of the overwriting write u and of the operation r that needs the overwritten value
/// v. If no write of v was invoked before r returned, returns only the position of r. If several operations
/// need overwritten values, r is the operation that returned first. Returns `None` if there is no violation,
/// or if a call is not a register operation.
///
/// The returned calls are a sufficient core: in every order of all calls, u comes before r, and no write of v
/// can come between them.
pub(super) fn overwritten<M: Model>(held: Held, calls: &[ModelCall<M>]) -> Option<Vec<usize>> {
    let mut writes = Vec::new();
    let mut writers: HashMap<Held, Vec<ValueWriter>, FxBuildHasher> = HashMap::default();
    writers.insert(held, vec![ValueWriter { invoked: BEGINNING, returned: BEGINNING }]);
    let mut needs = Vec::new();
    for (position, call) in calls.iter().enumerate() {
        if call.returned.is_none() && M::is_pure(&call.op, None) {
            continue;
        }

        let view = M::register_view(&call.op, call.ret.as_ref());
        let invoked = at(call.invoked);
        let returned = call.returned.map_or(NEVER, at);
        let written = match view {
            RegisterView::Opaque => return None,
            RegisterView::Clear => Some(None),
            RegisterView::Write(_) | RegisterView::Swap { .. } => view.writes().map(Some),
            RegisterView::Read(_) | RegisterView::Differs(_) => None,
        };
        if let Some(value) = written {
            writers.entry(value).or_default().push(ValueWriter { invoked, returned });
        }

        if returned == NEVER {
            continue;
        }
        if let RegisterView::Write(_) = view {
            writes.push(PlainWrite { invoked, returned, position });
        }
        if let Some(value) = view.needs() {
            needs.push((returned, invoked, value, position));
        }
    }

    // Give each writer the latest return among the writers of its value that were invoked up to this writer.
    for of_value in writers.values_mut() {
        of_value.sort_unstable_by_key(|writer| writer.invoked);
        let mut latest = BEGINNING;
        for writer in of_value {
            latest = latest.max(writer.returned);
            writer.returned = latest;
        }
    }

    // Give each plain write the return and the position of the write that returned first, among this write
    // and the writes that were invoked later.
    writes.sort_unstable_by_key(|write| write.invoked);
    for index in (1..writes.len()).rev() {
        if writes[index].returned < writes[index - 1].returned {
            let PlainWrite { returned, position, .. } = writes[index];
            writes[index - 1] = PlainWrite { returned, position, ..writes[index - 1] };
        }
    }

    let refuted = |&(returned, invoked, value, position): &(u64, u64, Held, usize)| {
        let of_value = writers.get(&value).map_or(&[][..], Vec::as_slice);
        let in_time = of_value.partition_point(|writer| writer.invoked <= returned);
        let Some(last) = in_time.checked_sub(1) else { return Some(vec![position]) };
        let behind_all = writes.partition_point(|write| write.invoked <= of_value[last].returned);
        let overwriter = writes.get(behind_all)?;
        (overwriter.returned < invoked).then(|| vec![overwriter.position, position])
    };
    needs.sort_unstable();
    needs.iter().find_map(refuted)
}

/// A call that writes a certain value. All writers of the value are sorted by invocation. After sorting,
/// `returned` is the latest return time of this writer and all earlier writers.
struct ValueWriter {
    invoked: u64,
    returned: u64,
}

/// A plain write. All plain writes are sorted by invocation. After sorting, `returned` and `position`
/// describe the write that returned first among this write and all later writes.
#[derive(Clone, Copy)]
struct PlainWrite {
    invoked: u64,
    returned: u64,
    position: usize,
}

//! Checks registers while a run is in progress, so that the run can stop soon after a violation.
//!
//! A violation in a prefix is a violation of the whole history, because every prefix of a linearizable
//! history is linearizable. An operation that is open at the end of the prefix counts as never returned.
//! Whatever this check misses, the check after the run finds.

use std::collections::HashMap;

use evidence::history::{Completion, Event, Op, ProcessId, Time};

use super::has_order;
use crate::finding::Budget;
use crate::model::{ModelCall, Register};

/// The time between two checks of a key, for each of its operations. A check takes about a twentieth of this
/// time.
const INTERVAL_PER_CALL_NS: Time = 3_000;

/// The number of operations at which a key is no longer checked, because a check would delay the clients.
const CALLS_MAX: usize = 50_000;

/// The work that one check may use, in configurations.
const CONFIGURATIONS_MAX: u64 = 20_000;

/// The operations of all registers so far.
#[derive(Default)]
pub struct LiveCheck {
    keys: HashMap<String, KeyCalls>,
    /// The key of the open operation of each process, and its position among the calls of the key.
    open: HashMap<ProcessId, (String, usize)>,
}

#[derive(Default)]
struct KeyCalls {
    /// `None` for an operation that failed.
    calls: Vec<Option<ModelCall<Register>>>,
    /// The earliest time of the next check; [`Time::MAX`] if the key is too expensive.
    due: Time,
}

impl LiveCheck {
    /// Adds the next event of the history. Returns a key if its operations are not linearizable.
    pub fn on_event(&mut self, event: &Event) -> Option<String> {
        if let &Event::Invoke { time, process, ref op, .. } = event
            && let Op::Read { key } | Op::Write { key, .. } | Op::Cas { key, .. } | Op::Delete { key } = op
        {
            let KeyCalls { calls, .. } = self.keys.entry(key.clone()).or_default();
            if calls.len() < CALLS_MAX {
                self.open.insert(process, (key.clone(), calls.len()));
                calls.push(Some(ModelCall {
                    id: calls.len(),
                    op: op.clone(),
                    ret: None,
                    invoked: time,
                    returned: None,
                }));
            }
        }

        let &Event::Complete { time, process, ref completion, .. } = event else { return None };
        let (key, position) = self.open.remove(&process)?;
        let KeyCalls { calls, due } = self.keys.get_mut(&key).filter(|key| key.calls.len() < CALLS_MAX)?;
        match (completion, &mut calls[position]) {
            (Completion::Ok(reply), Some(call)) => {
                call.ret = Some(reply.clone());
                call.returned = Some(time);
            }
            (Completion::Fail { .. }, call) => *call = None,
            _ => return None,
        }

        // Checks of a key become rarer as its history grows, and end once a check exceeds its budget.
        if time < *due {
            return None;
        }
        let calls: Vec<_> = calls.iter().flatten().cloned().collect();
        let budget = Budget { configurations: CONFIGURATIONS_MAX, ..Budget::default() };
        let is_valid = has_order(&Register::default(), &calls, budget);
        *due = is_valid.map_or(Time::MAX, |_| time + INTERVAL_PER_CALL_NS * calls.len() as Time);
        (is_valid == Some(false)).then_some(key)
    }
}

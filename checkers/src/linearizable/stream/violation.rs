//! The violations that the stream checker reports during a run, and their messages.

use std::fmt;

use crate::history::{ProcessId, Time, show};
use crate::model::Held;
use crate::text::seconds;

/// A violation of linearizability, with the event that made the violation certain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The key of the object.
    pub key: String,
    /// The time of the event.
    pub time: Time,
    /// The process whose operation cannot be explained.
    pub process: ProcessId,
    /// The pattern of the violation, and the value that it concerns.
    pub problem: Problem,
}

/// The pattern of a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Problem {
    /// An operation observed a value that no known operation had written. Either the value was never written, or its
    /// write failed, or the value was overwritten so long ago that the stream checker has forgotten it.
    Unwritten(Held),
    /// Two compare-and-sets both replaced the same value.
    LostUpdate(Held),
    /// An operation observed or replaced a value that had been overwritten before the operation began. The variant
    /// contains the observed value or, for a compare-and-set, the new value.
    Stale(Held),
    /// A write failed although another operation had observed its value.
    Aborted(Held),
    /// A compare-and-set found the expected value but did not replace it.
    Refused(Held),
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Violation { key, time, process: ProcessId(process), problem } = self;
        let at = seconds(*time);
        match *problem {
            Problem::Unwritten(held) => write!(
                f,
                "p{process}'s operation on {key}, which ended at {at}, observed {}, which was never written or was overwritten long before",
                show(held)
            ),
            Problem::LostUpdate(held) => {
                write!(
                    f,
                    "two compare-and-sets on {key} both replaced {}, as p{process}'s operation showed at {at}",
                    show(held)
                )
            }
            Problem::Stale(held) => write!(
                f,
                "p{process}'s operation on {key} with the value {}, which ended at {at}, used a state that had been overwritten before it began",
                show(held)
            ),
            Problem::Refused(held) => {
                write!(
                    f,
                    "p{process}'s compare-and-set on {key} was refused at {at} although {key} held the expected value {}",
                    show(held)
                )
            }
            Problem::Aborted(held) => write!(
                f,
                "p{process}'s write of {} to {key} failed at {at}, but another operation had already observed the value",
                show(held)
            ),
        }
    }
}

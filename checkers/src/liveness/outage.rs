//! Measures gaps in the service: periods in which clients sent requests but no request was served.
//!
//! This is a part of [`super::availability`], which defines *service*. This module only measures; whether a
//! gap is a violation is decided in [`super::service`].
//!
//! ```text
//! p0  |-- write 1 ------- no answer --|      |-- write 3 -- no answer …
//! p1      |-- write 2 -- fail --|                             |- write 4 ok -|
//!     |=========================== service gap ================|
//! ```
//!
//! The time between two successes would overstate an outage, for two reasons. If requests are rare, the
//! cluster may have been able to serve for most of that time. And a request can be lost when a leader fails:
//! its client then waits for the whole timeout, even if the cluster already works again.
//!
//! So each request that was not served promptly proves only a short interval without service. A gap is a
//! chain of such intervals with no success and no long pause of the clients between them.

use evidence::history::{Completion, EventIndex, Operation, Time};

/// The times by which requests are judged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientTimes {
    /// The time within which a working cluster answers a request: one election timeout.
    pub(crate) answer: Time,
    /// The time after which a client stops waiting for a reply and sends a new request.
    pub(crate) timeout: Time,
}

/// A period in which clients sent requests but no request was served.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServiceGap {
    pub(crate) from: Time,
    pub(crate) until: Time,
    /// The invocation of the first request in this period.
    pub(crate) event: EventIndex,
}

impl ServiceGap {
    pub(crate) fn length(&self) -> Time {
        self.until - self.from
    }
}

impl ClientTimes {
    /// Returns whether the request succeeded within the answer time of a working cluster.
    pub(crate) fn is_served(self, operation: &Operation) -> bool {
        operation.reply().is_some()
            && operation.completed_at.is_some_and(|at| at - operation.invoked_at <= self.answer)
    }

    /// Returns the time until which a request proves that there was no service. The caller must pass only
    /// requests that were not served promptly.
    fn shown_until(self, operation: &Operation) -> Time {
        let promptly = operation.invoked_at.saturating_add(self.answer);
        match (&operation.completion, operation.completed_at) {
            // A late success was not lost: the cluster had the request all the time, and needed this long for
            // it.
            (Some(Completion::Ok(_)), Some(at)) => at,
            // Any other request may have been lost at once, so the rest of the wait says nothing about the
            // cluster.
            (_, Some(at)) => at.min(promptly),
            (_, None) => promptly,
        }
    }

    /// Returns the longest period without service between `from` and `until`. `requests` are the requests
    /// that were not served promptly, in the order of their invocation. `served` are the times of successful
    /// operations, in order.
    pub(crate) fn longest_gap<'a>(
        self,
        requests: impl Iterator<Item = &'a Operation>,
        served: &[Time],
        (from, until): (Time, Time),
    ) -> Option<ServiceGap> {
        let mut current: Option<ServiceGap> = None;
        let mut longest: Option<ServiceGap> = None;
        for operation in requests {
            // The interval that this request proves. It ends at the next success of any request, and lies
            // within the period.
            let begin = operation.invoked_at.max(from);
            let next = served.partition_point(|at| *at <= begin);
            let next_served = served.get(next).copied().unwrap_or(Time::MAX);
            let end = self.shown_until(operation).min(next_served).min(until);
            if end <= begin {
                continue;
            }

            // The interval continues the current gap, unless a request has succeeded since the gap began, or
            // clients have paused. A client that waits for its timeout sends nothing, so only a longer
            // silence is a pause.
            let served_since = |known: &ServiceGap| next > 0 && served[next - 1] > known.from;
            let idle_since =
                |known: &ServiceGap| begin > known.until.saturating_add(self.answer + self.timeout);
            let continued = current.filter(|known| !served_since(known) && !idle_since(known));
            let mut gap =
                continued.unwrap_or(ServiceGap { from: begin, until: end, event: operation.invoke_event });
            gap.until = gap.until.max(end);

            current = Some(gap);
            if longest.is_none_or(|known| known.length() < gap.length()) {
                longest = Some(gap);
            }
        }
        longest
    }
}

//! The moments of a run: the events of its history and of all its traces, merged by time.

use std::iter;

use evidence::Evidence;
use evidence::history::trace::{Place, Trace, TraceEvent};
use evidence::history::{Event, EventIndex, EventRef, FaultPhase, History, NodeId, Recorded, Time};
use evidence::sort::OrderBy;

/// One event of the history or of a trace.
pub(super) struct RunEvent<'a> {
    /// The time of the event, on the clock of the history.
    pub(super) time: Time,
    pub(super) what: What<'a>,
    history: &'a History,
}

/// The event, by its source.
#[derive(Clone, Copy)]
pub(super) enum What<'a> {
    /// An event of the history, recorded by a client, the nemesis or the harness.
    Recorded(EventIndex, Recorded<'a>),
    /// An event of a trace, recorded by a node.
    Traced(Place<'a>, &'a TraceEvent),
}

impl<'a> RunEvent<'a> {
    /// Whether this is one of the events of normal replication, which make up most of a trace.
    pub(super) fn is_replication(&self) -> bool {
        use TraceEvent::{Append, Apply, Commit, Durable, Read};
        matches!(
            self.traced(),
            Some((_, Append { .. } | Durable { .. } | Commit { .. } | Apply { .. } | Read { .. }))
        )
    }

    /// Returns the event, if it is a fault, a death or a phase of the history.
    pub(super) fn recorded(&self) -> Option<&'a Event> {
        match self.what {
            What::Recorded(_, Recorded::Incident(event)) => Some(event),
            What::Recorded(..) | What::Traced(..) => None,
        }
    }

    /// Returns the node and the event, if the event comes from a trace.
    pub(super) fn traced(&self) -> Option<(NodeId, &'a TraceEvent)> {
        match self.what {
            What::Recorded(..) => None,
            What::Traced(place, event) => Some((place.node(), event)),
        }
    }

    pub(super) fn history(&self) -> &'a History {
        self.history
    }

    /// Returns the place of the event in the files of the run.
    pub(super) fn locate(&self) -> EventRef {
        match self.what {
            What::Recorded(index, _) => self.history.locate(index),
            What::Traced(place, _) => place.locate(),
        }
    }
}

/// Returns the events of the history and of all traces, merged by time. At equal times, the events of the history come
/// first. The events are merged lazily, because a list of all events would need more memory than the evidence.
pub(super) fn moments(evidence: &Evidence) -> impl Iterator<Item = RunEvent<'_>> {
    let history = &evidence.history;
    let recorded = in_order(history);
    let mut recorded = recorded.peekable();
    let mut traces: Vec<_> = evidence.traces.iter().map(|trace| traced(trace, history).peekable()).collect();
    iter::from_fn(move || {
        let next = traces.iter_mut().enumerate();
        let next_traced = next.filter_map(|(file, moments)| Some((moments.peek()?.time, file)));
        match (recorded.peek(), next_traced.min()) {
            (Some(next), Some((time, file))) if time < next.time => traces[file].next(),
            (None, Some((_, file))) => traces[file].next(),
            (_, _) => recorded.next(),
        }
    })
}

/// Returns the events of the history, ordered by time. A fault takes effect before its evidence is complete, so an
/// injection is placed at the time when it began.
fn in_order(history: &History) -> impl Iterator<Item = RunEvent<'_>> {
    let began = |recorded: Recorded<'_>| match recorded {
        Recorded::Incident(&Event::Fault { began, phase: FaultPhase::Inject, .. }) => Some(began),
        _ => None,
    };
    let moment =
        move |index, recorded, time| RunEvent { time, what: What::Recorded(index, recorded), history };
    let incidents = history.incidents().iter().map(|(index, event)| (*index, Recorded::Incident(event)));
    let mut injections: Vec<_> =
        incidents.filter_map(|(index, event)| Some((began(event)?, index, event))).collect();
    injections.order_by(|&(began, ..)| began);
    let mut injections = injections.into_iter().peekable();
    let mut others = history.recorded().filter(move |(_, recorded)| began(*recorded).is_none()).peekable();
    iter::from_fn(move || {
        let next = others.peek().map(|&(index, recorded)| (recorded.time(), index));
        match injections.next_if(|&(began, index, _)| next.is_none_or(|next| (began, index) < next)) {
            Some((began, index, injection)) => Some(moment(index, injection, began)),
            None => others.next().map(|(index, recorded)| moment(index, recorded, recorded.time())),
        }
    })
}

fn traced<'a>(trace: &'a Trace, history: &'a History) -> impl Iterator<Item = RunEvent<'a>> {
    let mut latest = 0;
    trace.events().map(move |(place, event)| {
        // The events keep the order of the lines in the trace, even if a timestamp is earlier than the previous
        // timestamp.
        latest = place.at_ns().saturating_sub(history.header().origin_ns).max(latest);
        RunEvent { time: latest, what: What::Traced(place, event), history }
    })
}

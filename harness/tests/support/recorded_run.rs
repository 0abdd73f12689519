//! Reads from the history and the traces what has happened in a run. A verdict alone proves little, because
//! a run that has injected nothing is valid too.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use evidence::Evidence;
use evidence::history::{Event, FaultAction, NodeId, Outcome, Time};
use evidence::trace::{Role, Term, TraceEvent};
use harness::results::evidence::read_evidence;
use harness::results::run_dir::RunDir;
use harness::workload::has_written;
use serde_json::Value as Json;

/// The files of a run.
pub(crate) struct RecordedRun(pub(crate) Evidence);

/// An installed fault.
pub(crate) struct Injection {
    pub(crate) fault: String,
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) began: Time,
    /// From the evidence of the injection until the beginning of the heal.
    pub(crate) period: Range<Time>,
}

impl RecordedRun {
    pub(crate) fn read(run: &Path) -> Self {
        Self(read_evidence(&RunDir::open(run).expect("a run directory")).expect("its files are intact").0)
    }

    pub(crate) fn injections(&self) -> Vec<Injection> {
        let mut injections = BTreeMap::new();
        for (_, event) in self.0.history.incidents() {
            let Event::Fault { time, began, fault, action, nodes, receipt, injection, .. } = event else {
                continue;
            };
            if *action == FaultAction::Inject && receipt.outcome == Outcome::Installed {
                let fault = fault.clone();
                let nodes = nodes.clone();
                injections
                    .insert(injection, Injection { fault, nodes, began: *began, period: *time..Time::MAX });
            } else if let Some(healed) = injections.get_mut(injection) {
                healed.period.end = *began;
            }
        }
        injections.into_values().collect()
    }

    /// The events of all traces, in the order of their times in the history.
    pub(crate) fn events(&self) -> Vec<(Time, NodeId, &TraceEvent)> {
        let origin_ns = self.0.history.header().origin_ns;
        let events = self.0.traces.iter().flat_map(|trace| {
            trace
                .lines()
                .iter()
                .map(move |line| (line.at_ns.saturating_sub(origin_ns), trace.node(), &line.event))
        });
        let mut events = events.collect::<Vec<_>>();
        events.sort_by_key(|(time, ..)| *time);
        events
    }

    /// The elections that were won in a period.
    pub(crate) fn leaders(&self, period: Range<Time>) -> Vec<(NodeId, Term)> {
        let won = self.events().into_iter().filter_map(|(time, node, event)| match event {
            TraceEvent::Role { role: Role::Leader, term } if period.contains(&time) => Some((node, *term)),
            _ => None,
        });
        won.collect()
    }

    /// The terms that a node entered in a period.
    pub(crate) fn terms(&self, of: NodeId, period: Range<Time>) -> Vec<Term> {
        let terms = self.events().into_iter().filter_map(|(time, node, event)| match event {
            TraceEvent::Term { term } if node == of && period.contains(&time) => Some(*term),
            _ => None,
        });
        terms.collect()
    }

    /// The nodes that acknowledged a write in a period.
    pub(crate) fn writers(&self, period: &Range<Time>, invoked_from: Time) -> Vec<NodeId> {
        let writes = self.0.history.operations().iter().filter(|operation| {
            operation.completion.as_ref().is_some_and(|ended| has_written(&operation.op, ended))
                && operation.invoked_at >= invoked_from
                && operation.completed_at.is_some_and(|time| period.contains(&time))
        });
        writes.filter_map(|operation| operation.node).collect()
    }
}

/// The directory of the run that a report or a journal names.
pub(crate) fn run_of(result: &Json) -> &str {
    result["run"].as_str().expect("a path")
}

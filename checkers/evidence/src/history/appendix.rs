//! The appendix of a history: what the harness adds to the file once it has judged the run.
//!
//! A history is often shared without the traces of its run. So it ends with the traces' election events,
//! which are enough to check that each term has one leader, and with a line that lists what the checkers
//! found in the whole run. That line is only a claim, and does not prove a violation.
//!
//! The appendix is not part of the history's events, and is ignored if the traces are available. It contains
//! neither log lines nor the text of findings, so two runs with the same events have the same appendix.

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::json::{Line, Malformed};
use super::trace::{Trace, TraceEvent, TraceLine};
use super::{History, NodeId, Time};

/// The lines that follow the events of a history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Appendix {
    /// The events about elections, in the order of the nodes. Their places are lines of the history.
    pub traces: Vec<Trace>,
    /// What kept the run from being valid, causes first.
    pub symptoms: Vec<RecordedSymptom>,
}

/// A kind of violation that a run had, or a reason for its unknown verdict.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedSymptom {
    /// The checker that reported it.
    pub checker: String,
    /// The name of its kind, such as `two-leaders-in-one-term`.
    pub kind: String,
    /// What distinguishes it from others of its kind, such as the message of a crash.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub identity: String,
    /// The affected nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeId>,
    /// The onset of its first instance, and the time at which that was proven.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub period: Option<(Time, Time)>,
}

impl Appendix {
    /// Returns the text of the appendix for a run with these traces, this verdict and these symptoms.
    pub fn text(history: &History, traces: &[Trace], verdict: &str, symptoms: &[RecordedSymptom]) -> String {
        #[derive(Serialize)]
        struct WrittenEvent<'a> {
            time: Time,
            r#type: &'static str,
            node: NodeId,
            #[serde(flatten)]
            event: &'a TraceEvent,
        }

        let mut events = Vec::new();
        for trace in traces {
            // The events of a node keep their order, even if a timestamp is earlier than the previous one.
            let mut latest = 0;
            for TraceLine { at_ns, event } in trace.lines().iter().filter(|line| Self::includes(&line.event))
            {
                let time = history.time_of(*at_ns);
                latest = time.max(latest);
                events.push((latest, WrittenEvent { time, r#type: "trace", node: trace.node(), event }));
            }
        }
        events.sort_by_key(|(latest, _)| *latest);

        let mut text = String::new();
        for (_, event) in events {
            text += &serde_json::to_string(&event).expect("an event has string keys only");
            text.push('\n');
        }

        let time = history.last_time();
        let verdict = json!(verdict);
        let symptoms = serde_json::to_string(symptoms).expect("a symptom has string keys only");
        text + &format!(r#"{{"time":{time},"type":"verdict","verdict":{verdict},"symptoms":{symptoms}}}"#)
            + "\n"
    }

    /// Whether an appendix has this event. It needs all that election safety and the intervals of leaders
    /// depend on, and the configurations, which say what a majority is.
    pub fn includes(event: &TraceEvent) -> bool {
        use TraceEvent::{GroupRole, LeaderWithoutTerm, Members, Reset, SharedTerms, StillLeads, Vote};
        event.entered_term().is_some()
            || event.ends_process()
            || matches!(event, Vote { .. } | GroupRole { .. } | Members { .. })
            || matches!(event, Reset | LeaderWithoutTerm | StillLeads | SharedTerms)
            || matches!(event, TraceEvent::UnreliableLog(_))
    }
}

/// One line of an appendix.
pub(super) enum AppendixLine {
    Trace(Time, NodeId, TraceEvent),
    Verdict(Vec<RecordedSymptom>),
}

impl AppendixLine {
    /// Reads a line with this type and time. Returns `None` if it is an event of the history.
    pub(super) fn read(line: &Line<'_>, kind: &str, time: Time) -> Result<Option<Self>, Malformed> {
        Ok(match kind {
            "trace" => Some(Self::Trace(time, line.field("node")?, super::trace::read_event(line)?)),
            "verdict" => Some(Self::Verdict(line.field("symptoms")?)),
            _ => None,
        })
    }
}

/// Collects the lines of an appendix.
#[derive(Default)]
pub(super) struct AppendixBuilder {
    appendix: Appendix,
    /// The number of lines so far.
    pub(super) lines: usize,
    /// Whether its last line, the verdict, has been read.
    pub(super) is_complete: bool,
}

impl AppendixBuilder {
    /// Adds the line with this number in the file `name`.
    pub(super) fn add(&mut self, line: AppendixLine, name: &str, number: usize, origin_ns: u64) {
        self.lines += 1;
        match line {
            AppendixLine::Trace(time, node, event) => {
                let traces = &mut self.appendix.traces;
                let position = traces.binary_search_by_key(&node, Trace::node).unwrap_or_else(|position| {
                    traces.insert(position, Trace::new(name, node, Vec::new()));
                    position
                });
                traces[position].push(TraceLine { at_ns: origin_ns.saturating_add(time), event }, number);
            }
            AppendixLine::Verdict(symptoms) => {
                self.appendix.symptoms = symptoms;
                self.is_complete = true;
            }
        }
    }

    /// Returns the appendix if it is complete. In a part of one, a missing event could cause a false alarm.
    pub(super) fn finish(self) -> Option<Appendix> {
        self.is_complete.then_some(self.appendix)
    }
}

//! The trace of a simulated node. The checkers get its events directly, without the text of a trace file.

use checkers::history::{NodeId, Time};
use checkers::trace::{Role, TraceEvent, TraceLine};
use systems::Translator;

pub(super) struct SimTracer {
    pub(super) node: NodeId,
    pub(super) lines: Vec<TraceLine>,
    /// The number of lines that survive a crash.
    flushed: usize,
    /// The events for which steps of the schedule wait, and how often each has occurred.
    pub(super) counts: Vec<(String, u64)>,
    /// The terms that the node has led.
    pub(super) led: Vec<u64>,
    /// For the black box, the reader of its log. The events of the node are then ignored.
    reader: Option<Box<dyn Translator>>,
}

impl SimTracer {
    pub(super) fn new(node: NodeId, counted: &[&str], reader: Option<Box<dyn Translator>>) -> Self {
        let counts = counted.iter().map(|&event| (event.to_owned(), 0)).collect();
        Self { node, lines: Vec::with_capacity(512), flushed: 0, counts, led: Vec::new(), reader }
    }

    /// Handles an event of the node.
    pub(super) fn trace(&mut self, at: Time, event: TraceEvent) {
        match (&mut self.reader, event) {
            (None, event) => self.push(at, event),
            (Some(reader), TraceEvent::Boot { .. }) => {
                reader.start(false).into_iter().for_each(|event| self.push(at, event));
            }
            (Some(_), _) => {}
        }
    }

    /// Handles a line of its log, which no crash loses.
    pub(super) fn log(&mut self, at: Time, line: &str) {
        let events = self.reader.as_mut().map(|reader| reader.read(line).events);
        events.into_iter().flatten().for_each(|event| self.push(at, event));
        self.flush();
    }

    pub(super) fn push(&mut self, at: Time, event: TraceEvent) {
        self.count(event.name());
        if let TraceEvent::Role { role, term } = event {
            self.count(match role {
                Role::Follower => "role follower",
                Role::PreCandidate => "role pre_candidate",
                Role::Candidate => "role candidate",
                Role::Leader => "role leader",
            });
            self.led.extend((role == Role::Leader).then_some(term));
        }
        self.lines.push(TraceLine { at_ns: at, event });
    }

    pub(super) fn flush(&mut self) {
        self.flushed = self.lines.len();
    }

    /// Records the end of the node, at this failpoint if any. The lines that it has not flushed are lost.
    pub(super) fn exit(&mut self, at: Time, failpoint: Option<&str>) {
        self.lines.truncate(self.flushed);
        if let Some(name) = failpoint {
            self.push(at, TraceEvent::Failpoint { name: name.to_owned() });
        }
        self.push(at, TraceEvent::Exit);
        self.flush();
    }

    pub(super) fn count(&mut self, name: &str) {
        self.counts.iter_mut().filter(|(counted, _)| counted == name).for_each(|(_, times)| *times += 1);
    }
}

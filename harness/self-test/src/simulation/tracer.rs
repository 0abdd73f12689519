//! The trace of a simulated node. The checkers get its events directly, without the text of a trace file.

use evidence::history::{NodeId, Time};
use evidence::timeline::{Timeline, TimelineEvent};
use evidence::trace::{Role, TraceEvent, TraceLine};
use systems::Translator;

pub(super) struct SimTracer {
    pub(super) node: NodeId,
    pub(super) lines: Vec<TraceLine>,
    /// The number of lines that survive a crash.
    flushed: usize,
    /// The number of lines that the timeline has.
    reported: usize,
    /// The numbers of messages to other nodes, and of syncs.
    pub(super) packets: u64,
    pub(super) syncs: u64,
    /// The last term that the node has led.
    pub(super) led: u64,
    /// For the black box, the reader of its log. The events of the node are then ignored.
    reader: Option<Box<dyn Translator>>,
}

impl SimTracer {
    pub(super) fn new(node: NodeId, reader: Option<Box<dyn Translator>>) -> Self {
        Self {
            node,
            lines: Vec::with_capacity(512),
            flushed: 0,
            reported: 0,
            packets: 0,
            syncs: 0,
            led: 0,
            reader,
        }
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
        if let TraceEvent::Role { role: Role::Leader, term } = event {
            self.led = term;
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

    /// Passes the new lines that no crash can lose to the timeline.
    pub(super) fn report(&mut self, timeline: &mut Timeline) {
        for line in &self.lines[self.reported..self.flushed] {
            timeline.follow(line.at_ns, TimelineEvent::Traced(self.node, &line.event));
        }
        self.reported = self.flushed;
    }
}

//! Draws leadership over time, with one panel per run. The panels show how different configurations react to the same
//! faults.
//!
//! A panel has one row per node. In the row of a node, a bar shows a period in which the node led, a tick shows a
//! campaign, and a dashed tick shows a PreVote request. The last row of a panel is filled where writes were
//! acknowledged, and empty where no write succeeded. The faults in force are shaded across all rows. All panels have
//! the same linear time scale.

use evidence::Evidence;
use evidence::disturbance::{Disturbance, disturbances};
use evidence::history::trace::{Role, Trace, TraceEvent};
use evidence::history::{NodeId, Operation, Phase, Time};
use evidence::text::joined;
use evidence::timeline::leadership_intervals;

use super::svg::{Svg, width_of};
use super::time_axis::{AxisSpan, TimeAxis, speed};
use super::{BAR, LEFT, RIGHT, ROW, WIDTH, clipped};

/// A run to draw.
#[derive(Clone, Copy, Debug)]
pub struct Panel<'a> {
    /// The title of the panel: the configuration and the measures.
    pub title: &'a str,
    /// The run.
    pub evidence: &'a Evidence,
}

/// The maximum time between two acknowledged writes for which the service counts as uninterrupted. Even without an
/// interruption, there are short gaps, because clients pause between operations.
const GAP_NS: Time = 200_000_000;
/// The maximum number of steps of the axis.
const STEPS_MAX: u64 = 14;
/// The maximum number of bars and ticks per row. More bars and ticks would not be distinguishable.
const MARKS_MAX: usize = 400;

/// Draws the panels one above the other.
pub fn leadership(title: &str, panels: &[Panel<'_>]) -> String {
    let axis = TimeAxis::new((LEFT, RIGHT), panels.iter().map(|panel| drawn_span(panel.evidence)));
    let mut svg = Svg::default();
    let mut y = 30.0;
    svg.text("title", (16.0, y), "start", title);
    y += 30.0;
    for panel in panels {
        let (span, evidence) = (drawn_span(panel.evidence), panel.evidence);
        y = PanelRows { svg: &mut svg, span, axis, evidence }.draw(panel.title, y);
    }
    y = legend(&mut svg, y);
    svg.finish(WIDTH, y)
}

/// Returns the period that a panel shows: from the start of the clients until the final reads.
fn drawn_span(evidence: &Evidence) -> AxisSpan {
    let history = &evidence.history;
    let from = history.phase_start(Phase::Drive).unwrap_or(0);
    let until = history.phase_start(Phase::FinalReads).unwrap_or_else(|| history.last_time());
    AxisSpan { from, until: until.max(from), speed: speed(evidence) }
}

/// A panel that is being drawn.
struct PanelRows<'a> {
    svg: &'a mut Svg,
    span: AxisSpan,
    axis: TimeAxis,
    evidence: &'a Evidence,
}

impl PanelRows<'_> {
    /// Draws the panel, and returns the top of the next panel.
    fn draw(&mut self, title: &str, top: f64) -> f64 {
        self.svg.text("", (16.0, top), "start", &clipped(title));
        let top = self.faults(top + 10.0);
        let mut y = top;
        for node in self.nodes() {
            self.node(node, y);
            y += ROW;
        }
        self.writes(y);
        y += ROW;
        self.shades(top, y);
        self.axis.draw(self.svg, (top, y), 0, STEPS_MAX);
        y + 48.0
    }

    fn nodes(&self) -> Vec<NodeId> {
        let mut nodes = self.evidence.traces.iter().map(Trace::node).collect::<Vec<_>>();
        nodes.sort_unstable();
        nodes
    }

    /// Draws the names of the faults above the rows of the nodes. Returns the top of the first row.
    fn faults(&mut self, y: f64) -> f64 {
        let mut free = LEFT;
        for fault in self.visible_faults() {
            let label = clipped(&format!("{} {}", fault.fault, joined(&fault.nodes, "+")));
            let left = self.place(fault.began);
            // A name that would overlap the previous name is left out, but the shading of the fault is still drawn.
            if left >= free {
                self.svg.text("faint", (left, y + 13.5), "start", &label);
                free = left + width_of(&label) + 8.0;
            }
        }
        y + ROW
    }

    fn node(&mut self, node: NodeId, y: f64) {
        self.svg.text("faint", (LEFT - 12.0, y + 13.5), "end", &node.to_string());
        let intervals = leadership_intervals(self.evidence);
        let own = intervals.iter().filter(|interval| interval.node == node);
        let visible = own.filter(|interval| interval.touches(self.span.from, self.span.until));
        for interval in visible.take(MARKS_MAX) {
            let (left, right) = (self.place(interval.from), self.place(interval.until));
            let width = (right - left).max(2.0);
            let label = interval.term_after("term ");
            self.svg.rect_with_tooltip("lead", (left, y), (width, BAR), &format!("{node} leads {label}"));
            if width_of(&label) + 8.0 < width {
                self.svg.text("", (left + 5.0, y + 13.5), "start", &label);
            }
        }
        // If a trace contains only role changes, repeated PreVote requests in the same role count as one request.
        let requests = self.evidence.of_node(node).filter(|(_, event)| {
            matches!(event, TraceEvent::PreVote { .. } | TraceEvent::Role { role: Role::PreCandidate, .. })
        });
        let requests = requests.map(|(at, _)| at).collect();
        for (class, mut times) in [("seen", requests), ("before", self.evidence.campaigns(node))] {
            times.retain(|at| (self.span.from..=self.span.until).contains(at));
            for at in times.into_iter().take(MARKS_MAX) {
                let x = self.place(at);
                self.svg.line(class, (x, y), (x, y + BAR));
            }
        }
    }

    /// Draws the row of the writes. The row is filled where acknowledged writes are at most [`GAP_NS`] apart.
    fn writes(&mut self, y: f64) {
        self.svg.text("faint", (LEFT - 12.0, y + 13.5), "end", "writes");
        let mut stretches: Vec<AxisSpan> = Vec::new();
        for at in self.acknowledged() {
            match stretches.last_mut() {
                Some(stretch) if at - stretch.until <= GAP_NS => stretch.until = at,
                _ => stretches.push(AxisSpan { from: at, until: at, ..self.span }),
            }
        }
        for stretch in stretches {
            let (left, right) = (self.place(stretch.from), self.place(stretch.until));
            self.svg.rect("ok", (left, y), ((right - left).max(2.0), BAR));
        }
    }

    /// Returns the times of the acknowledged writes, in order.
    fn acknowledged(&self) -> Vec<Time> {
        let operations = self.evidence.history.operations().iter();
        let times = operations.filter(|known| !known.op.is_read()).filter_map(Operation::returned);
        let mut times =
            times.filter(|at| (self.span.from..=self.span.until).contains(at)).collect::<Vec<_>>();
        times.sort_unstable();
        times
    }

    fn shades(&mut self, top: f64, bottom: f64) {
        for fault in self.visible_faults() {
            let (left, right) = (self.place(fault.began), self.place(fault.ended.unwrap_or(Time::MAX)));
            self.svg.shade("fault", (left, top), ((right - left).max(2.0), bottom - top));
        }
    }

    fn visible_faults(&self) -> Vec<Disturbance> {
        let mut faults = disturbances(self.evidence);
        faults.retain(|fault| fault.touches(self.span.from, self.span.until));
        faults.truncate(MARKS_MAX);
        faults
    }

    fn place(&self, time: Time) -> f64 {
        self.axis.place(self.span, time)
    }
}

fn legend(svg: &mut Svg, y: f64) -> f64 {
    let mut x = 16.0;
    for (class, label) in [("lead", "leads"), ("ok", "writes acknowledged"), ("fault", "fault in force")] {
        x = svg.legend_box(class, (x, y), 12.0, label);
    }
    for (class, label) in [("before", "campaigns"), ("seen", "requests PreVotes")] {
        svg.line(class, (x + 4.0, y - 12.0), (x + 4.0, y + 3.0));
        svg.text("faint", (x + 14.0, y), "start", label);
        x += width_of(label) + 34.0;
    }
    y + 18.0
}

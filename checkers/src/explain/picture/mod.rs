//! Draws a counterexample as an SVG timeline.
//!
//! At the top, a picture shows the violation, the leaders with their terms, and the faults in force. In the
//! middle, each process has a row with its operations, and each node has a row with its trace events. The
//! times and the explanation are at the bottom. Faults are also shaded across all rows.
//!
//! Operations of the counterexample have labels. Other operations on the same keys are faint and show their
//! description as a tooltip. Only the operation or the trace event that completes the violation is red.
//!
//! A picture depends only on evidence and finding, contains no scripts, and has at most [`BYTES_MAX`] bytes
//! for any history.

mod scale;
mod scene;
mod svg;

use std::collections::BTreeMap;

use evidence::Evidence;
use evidence::disturbance::disturbances;
use evidence::history::{Completion, NodeId, Operation, ProcessId, Time};
use evidence::text::{joined, seconds};
use evidence::timeline::leadership_intervals;

use self::scale::Scale;
use self::scene::{arrows, concurrent};
use self::svg::{Svg, width_of};
use crate::explain::counterexample::Counterexample;
use crate::finding::{Finding, Violation};

/// The maximum size of a picture, in bytes.
pub const BYTES_MAX: usize = 200_000;

const WIDTH: f64 = 1400.0;
/// The left end of the timeline. The names of the rows are to the left of the timeline.
const LEFT: f64 = 96.0;
const RIGHT: f64 = WIDTH - 24.0;
const ROW: f64 = 24.0;
const BAR: f64 = 18.0;

/// The maximum number of operations of a counterexample.
const CORE_MAX: usize = 24;
/// The maximum number of operations that are not part of the counterexample.
const CONCURRENT_MAX: usize = 300;
/// The maximum number of rows for processes. A process with an operation in the counterexample always has a
/// row.
const ROWS_MAX: usize = 14;
/// The maximum number of arrows. More arrows would be unreadable.
const ARROWS_MAX: usize = 20;
/// The maximum number of trace events in a picture. The same maximum applies to leaders and to faults.
const EVENTS_MAX: usize = 24;
/// The maximum number of characters per line of text.
const LINE_MAX: usize = 180;
/// The maximum number of lines of the explanation.
const LINES_MAX: usize = 15;

/// Draws the first violation of a finding. Returns `None` if the violation refers neither to operations nor
/// to trace events.
pub fn draw(evidence: &Evidence, finding: &Finding) -> Option<String> {
    let violation = finding.violations.first()?;
    let mut picture = Picture::new(evidence, violation)?;
    picture.title(finding, violation);
    picture.rows();
    picture.explanation(violation);
    Some(picture.finish())
}

/// Like [`draw`], but without the title and the explanation, for a page that has those as text.
pub fn draw_without_text(evidence: &Evidence, violation: &Violation) -> Option<String> {
    let mut picture = Picture::new(evidence, violation)?;
    picture.rows();
    Some(picture.finish())
}

struct Picture<'a> {
    evidence: &'a Evidence,
    core: Counterexample,
    scale: Scale,
    svg: Svg,
    /// The top of the next row.
    y: f64,
}

impl<'a> Picture<'a> {
    fn new(evidence: &'a Evidence, violation: &Violation) -> Option<Self> {
        let mut core = Counterexample::new(evidence, violation);
        // In a long counterexample, the last operations and events matter most.
        core.operations.drain(..core.operations.len().saturating_sub(CORE_MAX));
        core.trace.drain(..core.trace.len().saturating_sub(EVENTS_MAX));
        let mut important = core.times();
        // Include the last election: a stale read is easier to understand if the picture shows when the
        // leader was replaced.
        let last = important.iter().copied().max()?;
        let intervals = leadership_intervals(evidence);
        let elections = intervals.iter().map(|interval| interval.from).filter(|from| *from <= last);
        important.extend(elections.max());
        let known = disturbances(evidence);
        let mut others: Vec<Time> = known.iter().map(|known| known.began).collect();
        others.extend(known.iter().filter_map(|known| known.ended));
        others.extend(intervals.iter().flat_map(|interval| [interval.from, interval.until]));
        let scale = Scale::new(&important, &others, LEFT, RIGHT);
        Some(Picture { evidence, core, scale, svg: Svg::default(), y: 30.0 })
    }

    fn rows(&mut self) {
        self.leaders();
        let first_row = self.faults();
        let spots = self.processes();
        self.arrows(&spots);
        self.nodes();
        self.axis(first_row);
    }

    fn finish(mut self) -> String {
        self.legend();
        self.svg.finish(WIDTH, self.y + 12.0)
    }

    fn title(&mut self, finding: &Finding, violation: &Violation) {
        let title = format!("{}: {}", finding.checker, violation.title);
        self.svg.text("title", (16.0, self.y), "start", &title);
        let header = self.evidence.history.header();
        let run = format!("{} · {} · seed {}", header.system, header.workload, header.seed);
        self.svg.text("faint", (RIGHT, self.y), "end", &run);
        self.y += 22.0;
        if let Some(headline) = violation.text.first() {
            self.svg.text("", (16.0, self.y), "start", &clipped(headline));
        }
        self.y += 18.0;
    }

    /// Draws the nodes that considered themselves leader, with their terms. Leaders that overlap in time are
    /// drawn below each other.
    fn leaders(&mut self) {
        let (from, until) = self.scale.window();
        let intervals = leadership_intervals(self.evidence);
        let visible = intervals.iter().filter(|interval| interval.touches(from, until)).take(EVENTS_MAX);
        let mut lanes = Lanes::default();
        for interval in visible {
            let left = self.scale.place(interval.from);
            let right = self.scale.place(interval.until);
            let label = format!("{}{}", interval.node, interval.term_after(" · term "));
            let lane = lanes.take(left, right.max(left + width_of(&label) + 8.0));
            let y = self.y + lane as f64 * ROW;
            self.svg.rect("lead", (left, y), ((right - left).max(2.0), BAR));
            self.svg.text("", (left + 5.0, y + 13.5), "start", &label);
        }
        if lanes.count() > 0 {
            self.row_name("leader", self.y);
            self.y += lanes.count() as f64 * ROW;
        }
    }

    /// Draws the faults with their names. Returns the top of the rows below the faults, where the shading of
    /// the faults starts.
    fn faults(&mut self) -> f64 {
        let (from, until) = self.scale.window();
        let mut known = disturbances(self.evidence);
        known.retain(|known| known.touches(from, until));
        known.truncate(EVENTS_MAX);
        let mut lanes = Lanes::default();
        for fault in &known {
            let (left, right) = self.span(fault.began, fault.ended);

            let doubt = if fault.shown { "" } else { " (uncertain)" };
            let label = clipped(&format!("{} {}{doubt}", fault.fault, joined(&fault.nodes, "+")));
            let (start, end, anchor, at) = label_position(left, right, &label);
            let y = self.y + lanes.take(start, end) as f64 * ROW;
            self.svg.rect("cause", (left, y), ((right - left).max(2.0), BAR));
            self.svg.text("", (at, y + 13.5), anchor, &label);
        }
        if lanes.count() > 0 {
            self.row_name("faults", self.y);
            self.y += lanes.count() as f64 * ROW;
        }
        self.y += 8.0;
        self.y
    }

    /// Draws one row per process. Returns the position of each operation of the counterexample.
    fn processes(&mut self) -> Vec<Spot> {
        let window = self.scale.window();
        let mut rows: BTreeMap<ProcessId, Vec<Bar>> = BTreeMap::new();
        for (index, operation) in self.core.operations.iter().enumerate() {
            let ended = never_returned(operation.completion.as_ref()).then_some(window.1);
            let span = self.span(operation.invoked_ns, ended.or(operation.completed_ns));
            let whole = &self.evidence.history.operations()[operation.index];
            rows.entry(operation.process).or_default().push(self.bar(whole, Some(index), span));
        }
        for operation in concurrent(self.evidence, &self.core, window).into_iter().take(CONCURRENT_MAX) {
            if rows.len() < ROWS_MAX || rows.contains_key(&operation.process) {
                let span = self.span(operation.invoked_at, operation.completed_at);
                rows.entry(operation.process).or_default().push(self.bar(operation, None, span));
            }
        }
        let mut spots = vec![Spot::default(); self.core.operations.len()];
        for (process, bars) in rows {
            self.process(process, &bars, &mut spots);
        }
        spots
    }

    fn process(&mut self, process: ProcessId, bars: &[Bar], spots: &mut [Spot]) {
        let mut lanes = Lanes::default();
        for bar in bars {
            let (left, right) = bar.span;
            let width = (right - left).max(3.0);
            let Some(index) = bar.core else {
                let class = format!("{} aside", bar.class);
                self.svg.rect_with_tooltip(&class, (left, self.y), (width, BAR), &bar.label);
                continue;
            };
            let label = fitted(left, right, &bar.label);
            let (start, end, anchor, at) = label_position(left, right, &label);
            let y = self.y + lanes.take(start, end) as f64 * ROW;
            let is_guilty = self.core.guilty_operation() == self.core.operations.get(index);
            let class = if is_guilty { "violation" } else { bar.class };
            self.svg.rect_with_tooltip(class, (left, y), (width, BAR), &bar.label);
            self.svg.text("", (at, y + 13.5), anchor, &label);
            spots[index] = Spot { left, right: left + width, middle: y + BAR / 2.0 };
        }
        self.row_name(&format!("p{}", process.0), self.y);
        self.y += lanes.count().max(1) as f64 * ROW + 4.0;
    }

    fn arrows(&mut self, spots: &[Spot]) {
        let arrows = arrows(&self.core.operations);
        for arrow in &arrows[arrows.len().saturating_sub(ARROWS_MAX)..] {
            let (from, to) = (spots[arrow.from], spots[arrow.to]);
            let (class, begin, end) = if arrow.before {
                ("before", (from.right, from.middle), (to.left, to.middle))
            } else {
                // The arrow starts at the lower edge of the operation that wrote the value, because other
                // operations may lie on the direct line.
                ("seen", (from.left + 8.0, from.middle + BAR / 2.0), (to.left, to.middle + 4.0))
            };
            self.svg.arrow(class, begin, end);
            if let Some(value) = arrow.seen {
                let middle = (f64::midpoint(begin.0, end.0), f64::midpoint(begin.1, end.1) + 4.0);
                self.svg.text("why", middle, "middle", &format!("read {value}"));
            }
        }
    }

    /// Draws the trace events of the counterexample, with one row per node.
    fn nodes(&mut self) {
        let mut rows: BTreeMap<NodeId, Vec<(f64, &str, String)>> = BTreeMap::new();
        for (index, event) in self.core.trace.iter().enumerate() {
            let is_guilty = index + 1 == self.core.trace.len() && self.core.guilty_operation().is_none();
            let class = if is_guilty { "violation" } else { "mark" };
            let place = self.scale.place(event.time_ns);
            rows.entry(event.node).or_default().push((place, class, clipped(&event.event)));
        }
        for (node, events) in rows {
            let mut lanes = Lanes::default();
            for (at, class, label) in events {
                let label = fitted(at - 7.0, at + 7.0, &label);
                let (start, end, anchor, x) = label_position(at - 7.0, at + 7.0, &label);
                let y = self.y + lanes.take(start, end) as f64 * ROW + BAR / 2.0;
                self.svg.diamond(class, (at, y));
                self.svg.text("", (x, y + 4.5), anchor, &label);
            }
            self.row_name(&node.to_string(), self.y);
            self.y += lanes.count() as f64 * ROW + 4.0;
        }
    }

    /// Draws the times of the events, the vertical lines through the rows, and the shading of the faults.
    fn axis(&mut self, top: f64) {
        let bottom = self.y;
        let (from, until) = self.scale.window();
        for fault in disturbances(self.evidence) {
            if fault.touches(from, until) {
                let (left, right) = self.span(fault.began, fault.ended);
                self.svg.shade("fault", (left, top), ((right - left).max(2.0), bottom - top));
            }
        }

        let mut moments: Vec<_> = self.core.trace.iter().map(|event| event.time_ns).collect();
        for operation in &self.core.operations {
            moments.push(operation.invoked_ns);
            if !never_returned(operation.completion.as_ref()) {
                moments.extend(operation.completed_ns);
            }
        }
        moments.sort_unstable();

        // Every moment gets a line, but a label only if the label does not overlap the previous one.
        self.svg.line("rule", (LEFT, bottom), (RIGHT, bottom));
        let mut free = LEFT;
        for moment in moments {
            let x = self.scale.place(moment);
            self.svg.line("tick", (x, top), (x, bottom));
            let label = seconds(moment);
            let half = width_of(&label) / 2.0;
            if x - half >= free {
                self.svg.text("faint", (x, bottom + 16.0), "middle", &label);
                free = x + half + 8.0;
            }
        }

        self.row_name("time", bottom + 2.0);
        self.y = bottom + 40.0;
    }

    fn explanation(&mut self, violation: &Violation) {
        for line in violation.text.iter().skip(1).take(LINES_MAX) {
            self.svg.text("", (16.0, self.y), "start", &clipped(line));
            self.y += 17.0;
        }
        self.y += 8.0;
    }

    fn legend(&mut self) {
        let mut x = self.svg.legend_box("violation", (16.0, self.y), 12.0, "violation");
        if !self.core.operations.is_empty() {
            for (class, label) in
                [("ok", "ok"), ("fail", "fail: no effect"), ("info", "unknown, may take effect later")]
            {
                x = self.svg.legend_box(class, (x, self.y), 12.0, label);
            }
            for (class, label) in
                [("before", "returned before the other started"), ("seen", "its value was read")]
            {
                self.svg.arrow(class, (x, self.y - 4.0), (x + 34.0, self.y - 4.0));
                self.svg.text("faint", (x + 42.0, self.y), "start", label);
                x += width_of(label) + 62.0;
            }
        }
        self.svg.text("faint", (x, self.y), "start", "time is not to scale");
        self.y += 6.0;
    }

    fn row_name(&mut self, name: &str, y: f64) {
        self.svg.text("faint", (LEFT - 12.0, y + 13.5), "end", name);
    }

    /// Returns the horizontal range of a period. A period without an end reaches the edge of the picture.
    fn span(&self, from: Time, until: Option<Time>) -> (f64, f64) {
        (self.scale.place(from), self.scale.place(until.unwrap_or(Time::MAX)))
    }

    fn bar(&self, operation: &Operation, core: Option<usize>, span: (f64, f64)) -> Bar {
        let node = operation.node.map(|node| format!("  @{node}")).unwrap_or_default();
        let class = match operation.completion {
            Some(Completion::Ok(_)) => "ok",
            Some(Completion::Fail { .. }) => "fail",
            Some(Completion::Info { .. }) | None => "info",
        };
        Bar { core, span, label: clipped(&(self.evidence.history.result(operation) + &node)), class }
    }
}

/// An operation in the row of its process.
struct Bar {
    /// The position in the counterexample; `None` if the operation is not part of the counterexample.
    core: Option<usize>,
    span: (f64, f64),
    label: String,
    class: &'static str,
}

/// The position of a bar.
#[derive(Clone, Copy, Default)]
struct Spot {
    left: f64,
    right: f64,
    middle: f64,
}

/// The lanes of a row. A label that would overlap another label is placed in a lower lane.
#[derive(Default)]
struct Lanes {
    /// The horizontal position from which each lane is free.
    free: Vec<f64>,
}

impl Lanes {
    fn take(&mut self, from: f64, until: f64) -> usize {
        let lane = self.free.iter().position(|free| *free <= from).unwrap_or(self.free.len());
        self.free.resize(self.free.len().max(lane + 1), until);
        self.free[lane] = until;
        lane
    }

    fn count(&self) -> usize {
        self.free.len()
    }
}

/// Places a label inside its bar if the bar is wide enough. Otherwise, places the label to the right of the
/// bar or, at the edge of the picture, to the left. Returns the left and right end of the area that bar and
/// label cover, the anchor of the label, and the position of the label.
fn label_position(left: f64, right: f64, label: &str) -> (f64, f64, &'static str, f64) {
    let width = width_of(label) + 8.0;
    if width <= right - left {
        return (left, right + 4.0, "start", left + 5.0);
    }
    if right + width <= RIGHT + 16.0 {
        (left, right + width + 4.0, "start", right + 4.0)
    } else {
        (left - width, right + 4.0, "end", left - 4.0)
    }
}

/// Returns the part of a label that fits into the bar or next to the bar. The tooltip of the bar shows the
/// whole label.
fn fitted(left: f64, right: f64, label: &str) -> String {
    let room = (RIGHT + 16.0 - right).max(left - LEFT).max(right - left) - 8.0;
    clipped_to(label, (room / width_of("x")).max(1.0) as usize)
}

fn never_returned(completion: Option<&Completion>) -> bool {
    matches!(completion, Some(Completion::Info { .. }) | None)
}

fn clipped(text: &str) -> String {
    clipped_to(text, LINE_MAX)
}

fn clipped_to(text: &str, characters_max: usize) -> String {
    if text.chars().count() <= characters_max {
        return text.to_owned();
    }
    let mut short: String = text.chars().take(characters_max - 1).collect();
    short.push('…');
    short
}

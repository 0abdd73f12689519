//! Draws the leaders of each run as a strip. A strip shows which node led at which time, including periods without a
//! leader and periods with two leaders. In all strips, time 0 is the start of the first fault, so many systems can be
//! compared under the same fault.

use evidence::Evidence;
use evidence::disturbance::disturbances;
use evidence::history::{NodeId, Phase, Time};
use evidence::timeline::{LeadershipInterval, leadership_intervals};

use super::svg::{Svg, width_of};
use super::time_axis::{AxisSpan, SECOND_NS, TimeAxis, speed};
use super::{BAR, ROW, WIDTH, clipped};

/// Runs with the same faults.
#[derive(Clone, Debug)]
pub struct Group<'a> {
    /// A description of the faults.
    pub title: String,
    /// One strip per system.
    pub strips: Vec<Strip<'a>>,
}

/// A run to draw as a strip.
#[derive(Clone, Debug)]
pub struct Strip<'a> {
    /// The name of the system, to the left of the strip.
    pub label: &'a str,
    /// The measures of the run, to the right of the strip.
    pub measures: String,
    /// The run.
    pub evidence: &'a Evidence,
}

/// The left end of the strips. The texts next to the strips need more space than the row names of a timeline.
const LEFT: f64 = 210.0;
const RIGHT: f64 = WIDTH - 350.0;
/// The length of the period that a strip shows before the first fault.
const BEFORE_NS: Time = SECOND_NS;
/// The maximum number of steps of the axis.
const STEPS_MAX: u64 = 10;
/// The maximum number of leadership periods that a strip shows.
const STRETCHES_MAX: usize = 200;

/// Draws the groups below each other, each with its own time axis.
pub fn strips(title: &str, groups: &[Group<'_>]) -> String {
    let mut svg = Svg::default();
    svg.text("title", (16.0, 30.0), "start", title);
    let mut y = 62.0;
    for group in groups {
        let axis = TimeAxis::new((LEFT, RIGHT), group.strips.iter().map(|strip| drawn_span(strip.evidence)));
        svg.text("", (16.0, y), "start", &clipped(&group.title));
        y += 12.0;
        let top = y;
        for strip in &group.strips {
            draw(&mut svg, strip, axis, y);
            y += ROW;
        }
        axis.draw(&mut svg, (top, y), BEFORE_NS, STEPS_MAX);
        y += 50.0;
    }
    legend(&mut svg, y);
    svg.finish(WIDTH, y + 18.0)
}

/// Returns the period that a strip shows: from shortly before the first fault until the start of the recovery phase.
fn drawn_span(evidence: &Evidence) -> AxisSpan {
    let history = &evidence.history;
    let first = disturbances(evidence).iter().map(|fault| fault.began).min();
    let from = first.map_or_else(
        || history.phase_start(Phase::Drive).unwrap_or(0),
        |at| at.saturating_sub(BEFORE_NS / speed(evidence)),
    );
    let until = history.phase_start(Phase::Recovery).unwrap_or_else(|| history.last_time());
    AxisSpan { from, until: until.max(from), speed: speed(evidence) }
}

fn draw(svg: &mut Svg, strip: &Strip<'_>, axis: TimeAxis, y: f64) {
    let span = drawn_span(strip.evidence);
    let x = |time: Time| axis.place(span, time);
    svg.text("faint", (LEFT - 12.0, y + 13.5), "end", strip.label);
    svg.text("faint", (RIGHT + 12.0, y + 13.5), "start", &strip.measures);
    // The background covers the whole strip and remains visible where no node leads.
    svg.rect("rule", (x(span.from), y), (x(span.until) - x(span.from), BAR));
    let known = disturbances(strip.evidence);
    for fault in known.iter().filter(|fault| fault.touches(span.from, span.until)) {
        let (left, right) = (x(fault.began), x(fault.ended.unwrap_or(Time::MAX)));
        svg.rect("faint", (left, y + BAR + 1.5), ((right - left).max(2.0), 2.5));
    }
    for stretch in stretches(&leadership_intervals(strip.evidence), span).into_iter().take(STRETCHES_MAX) {
        let (left, right) = (x(stretch.from), x(stretch.until));
        let width = (right - left).max(1.0);
        let nodes = stretch.leaders.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" + ");
        let class = if stretch.leaders.len() > 1 { "fail" } else { "lead" };
        svg.rect_with_tooltip(class, (left, y), (width, BAR), &nodes);
        if width_of(&nodes) + 8.0 < width {
            svg.text("", (left + 5.0, y + 13.5), "start", &nodes);
        }
    }
}

/// A period in which the set of leaders does not change.
#[derive(Debug, PartialEq, Eq)]
struct Stretch {
    leaders: Vec<NodeId>,
    from: Time,
    until: Time,
}

/// Returns the periods within `span` that have at least one leader, in order. If the same leader is elected again
/// without a gap, its period continues.
fn stretches(intervals: &[LeadershipInterval], span: AxisSpan) -> Vec<Stretch> {
    let ends = intervals.iter().flat_map(|interval| [interval.from, interval.until]);
    let mut moments = ends.map(|at| at.clamp(span.from, span.until)).collect::<Vec<_>>();
    moments.sort_unstable();
    moments.dedup();
    let mut stretches: Vec<Stretch> = Vec::new();
    for pair in moments.windows(2) {
        let (from, until) = (pair[0], pair[1]);
        let leading = intervals.iter().filter(|interval| interval.from <= from && until <= interval.until);
        let mut leaders = leading.map(|interval| interval.node).collect::<Vec<_>>();
        leaders.sort_unstable();
        leaders.dedup();
        match stretches.last_mut() {
            Some(last) if last.until == from && last.leaders == leaders => last.until = until,
            _ if leaders.is_empty() => {}
            _ => stretches.push(Stretch { leaders, from, until }),
        }
    }
    stretches
}

fn legend(svg: &mut Svg, y: f64) {
    let mut x = LEFT;
    let classes = [
        ("lead", "this node leads", 12.0),
        ("fail", "two leaders at the same time", 12.0),
        ("rule", "no leader", 12.0),
        ("faint", "fault in force", 2.5),
    ];
    for (class, label, height) in classes {
        x = svg.legend_box(class, (x, y), height, label);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_strip_shows_gaps_and_overlaps() {
        let interval = |node, term, from, until| LeadershipInterval {
            node: NodeId(node),
            term,
            has_term: true,
            from,
            until,
        };
        let intervals = [
            interval(1, 1, 0, 40),
            interval(1, 2, 40, 50),
            interval(2, 3, 60, 90),
            interval(3, 3, 80, Time::MAX),
        ];
        let stretch = |leaders: &[u16], from, until| {
            let leaders = leaders.iter().copied().map(NodeId).collect();
            Stretch { leaders, from, until }
        };
        assert_eq!(
            stretches(&intervals, AxisSpan { from: 10, until: 100, speed: 1 }),
            [stretch(&[1], 10, 50), stretch(&[2], 60, 80), stretch(&[2, 3], 80, 90), stretch(&[3], 90, 100)]
        );
    }
}

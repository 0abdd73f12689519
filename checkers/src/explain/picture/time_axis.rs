//! A linear time axis that several runs share, so that the runs can be compared.
//!
//! It shows the time on the clocks of the nodes, like the counters beside it. With `--speed`, the history has shorter times.

use evidence::Evidence;
use evidence::history::Time;

use super::svg::Svg;

pub(super) const SECOND_NS: Time = 1_000_000_000;

/// The part of a run that is drawn.
#[derive(Clone, Copy)]
pub(super) struct AxisSpan {
    pub(super) from: Time,
    pub(super) until: Time,
    /// See [`speed`].
    pub(super) speed: Time,
}

impl AxisSpan {
    /// Returns the time that the nodes have seen from the start of the span until `time`, or until its end.
    fn elapsed(self, time: Time) -> Time {
        (time.clamp(self.from, self.until) - self.from).saturating_mul(self.speed)
    }
}

/// How many times faster than the clock of the history the clocks of the nodes ran.
pub(super) fn speed(evidence: &Evidence) -> Time {
    Time::from(evidence.expectations.speed.unwrap_or(1).max(1))
}

/// Maps times to positions between a left and a right edge.
#[derive(Clone, Copy)]
pub(super) struct TimeAxis {
    left: f64,
    right: f64,
    longest: Time,
}

impl TimeAxis {
    /// Creates an axis that is long enough for each of the spans. All spans start at the left edge of the axis.
    pub(super) fn new((left, right): (f64, f64), spans: impl Iterator<Item = AxisSpan>) -> Self {
        let longest = spans.map(|span| span.elapsed(span.until)).max().unwrap_or(0).max(1);
        Self { left, right, longest }
    }

    /// Returns the position of a time. A time outside the span is placed at the edge of the span.
    pub(super) fn place(self, span: AxisSpan, time: Time) -> f64 {
        self.x(span.elapsed(time))
    }

    /// Returns the position of a time that is given relative to the start of the span.
    fn x(self, since: Time) -> f64 {
        self.left + since as f64 / self.longest as f64 * (self.right - self.left)
    }

    /// Draws the axis below the area between `top` and `bottom`, with at most `steps` steps. The first step has the
    /// label `0 s` and is at the time `zero` after the start of the span.
    pub(super) fn draw(self, svg: &mut Svg, (top, bottom): (f64, f64), zero: Time, steps: u64) {
        svg.line("rule", (self.left, bottom), (self.right, bottom));
        let step = step(self.longest / steps);
        for at in (0..).map(|nth| nth * step).take_while(|at| at + zero <= self.longest) {
            let x = self.x(at + zero);
            svg.line("tick", (x, top), (x, bottom));
            svg.text("faint", (x, bottom + 16.0), "middle", &format!("{} s", at / SECOND_NS));
        }
    }
}

/// Returns the smallest of 1, 2, 5, 10, … seconds that is at least `least`.
fn step(least: Time) -> Time {
    let powers = (0..9).map(|power| SECOND_NS * 10_u64.pow(power));
    let mut steps = powers.flat_map(|power| [power, 2 * power, 5 * power]);
    steps.find(|step| *step >= least).unwrap_or(least.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_with_fast_clocks_is_drawn_in_the_time_of_its_nodes() {
        let real = AxisSpan { from: 0, until: 10 * SECOND_NS, speed: 1 };
        let fast = AxisSpan { from: 0, until: 2 * SECOND_NS, speed: 5 };
        let axis = TimeAxis::new((0.0, 100.0), [real, fast].into_iter());
        assert_eq!(axis.place(fast, SECOND_NS), axis.place(real, 5 * SECOND_NS));
    }
}

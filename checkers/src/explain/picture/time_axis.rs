//! A linear time axis that several runs share, so that the runs can be compared.

use evidence::history::Time;

use super::svg::Svg;

pub(super) const SECOND_NS: Time = 1_000_000_000;

/// The part of a run that is drawn.
#[derive(Clone, Copy)]
pub(super) struct AxisSpan {
    pub(super) from: Time,
    pub(super) until: Time,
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
        let longest = spans.map(|span| span.until - span.from).max().unwrap_or(0).max(1);
        Self { left, right, longest }
    }

    /// Returns the position of a time. A time outside the span is placed at the edge of the span.
    pub(super) fn place(self, span: AxisSpan, time: Time) -> f64 {
        self.x(time.clamp(span.from, span.until) - span.from)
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

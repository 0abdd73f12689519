//! Coverage over time, which shows whether a longer search would reach anything new.

use std::collections::BTreeMap;

use maud::html;
use serde::Serialize;

use super::covered::Dimension;
use super::journal::Record;

/// The dimensions whose growth is shown, each with its name in reports.
const SHOWN: [(Dimension, &str); 4] = [
    (Dimension::Scenarios, "scenarios"),
    (Dimension::Faults, "faults"),
    (Dimension::CrashPoints, "crash points"),
    (Dimension::Violations, "kinds of violation"),
];
/// The size of one panel of the picture, and the space around it, in pixels.
const WIDTH: f64 = 200.0;
const HEIGHT: f64 = 90.0;
const MARGIN: f64 = 30.0;

/// When the runs of a case first covered each item. All times are in seconds since the start of the series.
#[derive(Debug, Default, Serialize)]
pub(super) struct Growth {
    began_s: Option<f64>,
    ended_s: f64,
    first_s: BTreeMap<Dimension, BTreeMap<String, f64>>,
}

impl Growth {
    pub(super) fn add(&mut self, Record { ended_s, tally, .. }: &Record) {
        self.began_s = Some(self.began_s.unwrap_or(f64::MAX).min(ended_s - tally.seconds));
        self.ended_s = self.ended_s.max(*ended_s);
        for (dimension, _) in SHOWN {
            for (item, _) in
                tally.covered.0.get(&dimension).into_iter().flatten().filter(|(_, times)| **times > 0)
            {
                let first_s =
                    self.first_s.entry(dimension).or_default().entry(item.clone()).or_insert(*ended_s);
                *first_s = first_s.min(*ended_s);
            }
        }
    }

    /// The time from the start of the first run to the end of the last one.
    pub(super) fn length_s(&self) -> f64 {
        self.ended_s - self.began_s.unwrap_or(0.0)
    }

    /// The time until a run had shown this known find.
    pub(super) fn found_after_s(&self, find: &str) -> Option<f64> {
        Some(self.first_s.get(&Dimension::Violations)?.get(find)? - self.began_s?)
    }

    /// When each item was first covered, from 0 to 1, in rising order.
    fn fractions(&self, dimension: Dimension) -> Vec<f64> {
        let times = self.first_s.get(&dimension).into_iter().flat_map(BTreeMap::values);
        let mut fractions =
            Vec::from_iter(times.map(|at_s| 1.0 - (self.ended_s - at_s) / self.length_s().max(0.001)));
        fractions.sort_by(f64::total_cmp);
        fractions
    }

    /// One line, such as `After each quarter of 180 s: scenarios 30, 61, 66, 66; …`.
    pub(super) fn to_text(&self) -> String {
        let rows = SHOWN.map(|(dimension, name)| {
            let fractions = self.fractions(dimension);
            let counts =
                [0.25, 0.5, 0.75, 1.0].map(|end| fractions.partition_point(|at| *at <= end).to_string());
            format!("{name} {}", counts.join(", "))
        });
        format!("After each quarter of {:.0} s: {}", self.length_s(), rows.join("; "))
    }
}

/// Draws a row of curves for each named case, as SVG.
pub(super) fn draw(cases: &[(&str, &Growth)]) -> String {
    let row_height = HEIGHT + 3.0 * MARGIN;
    let width = SHOWN.len() as f64 * (WIDTH + MARGIN) + MARGIN;
    let height = cases.len() as f64 * row_height;
    let svg = html! { svg xmlns="http://www.w3.org/2000/svg" width=(width) height=(height) viewBox={ "0 0 " (width) " " (height) } font-family="sans-serif" font-size="12" {
        rect width="100%" height="100%" fill="white" {}
        @for (row, (case, growth)) in cases.iter().enumerate() {
            @let top = row as f64 * row_height + 2.0 * MARGIN;
            text x=(MARGIN) y=(top - 36.0) font-weight="bold" { "Coverage over time: " (checkers::plain::one_line(case)) }
            @for (column, (dimension, name)) in SHOWN.into_iter().enumerate() {
                @let fractions = growth.fractions(dimension);
                g transform={ "translate(" (MARGIN + column as f64 * (WIDTH + MARGIN)) " " (top) ")" } {
                    text y="-10" { (name) ": " (fractions.len()) }
                    path d={ "M0 0V" (HEIGHT) "H" (WIDTH) } fill="none" stroke="#999" {}
                    path d=(staircase(&fractions)) fill="none" stroke="#0969da" stroke-width="2" {}
                    text y=(HEIGHT + 15.0) fill="#666" { "0" }
                    text x=(WIDTH) y=(HEIGHT + 15.0) text-anchor="end" fill="#666" { (growth.length_s().round()) " s" }
                }
            }
        }
    } };
    svg.into_string()
}

/// The path of a curve that rises by one step at each of these fractions of the width.
fn staircase(fractions: &[f64]) -> String {
    let mut path = format!("M0 {HEIGHT}");
    for at in fractions {
        path += &format!("H{:.1}v{:.3}", at * WIDTH, -HEIGHT / fractions.len() as f64);
    }
    path + &format!("H{WIDTH}")
}

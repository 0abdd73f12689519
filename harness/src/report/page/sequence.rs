//! Draws the steps of a run as a sequence diagram: a row per step, a lane per node, and beside them what the
//! step has logged.
//!
//! A run has thousands of steps, mostly heartbeats. So equal steps share a row, and long uneventful stretches
//! are left out.

use std::collections::BTreeMap;

use evidence::history::NodeId;
use evidence::history::trace::Role;
use evidence::text::plain::one_line;
use evidence::text::{count, seconds};
use maud::{Html, html};

use crate::results::steps::{Cause, StepRecord};

const ROWS_MAX: usize = 400;
/// The number of rows without news that stay before and after each one with news.
const CONTEXT: usize = 4;
/// In pixels. The first lane is that of the clients.
const LANE: usize = 64;
const MIDDLE: usize = 11;

struct Row<'a> {
    /// The line of its first step in `steps.jsonl`.
    line: usize,
    step: &'a StepRecord,
    times: usize,
    syncs: u64,
    /// The role of each node afterwards; `None` while it is down.
    lanes: Vec<Option<Role>>,
    has_changed: bool,
    is_news: bool,
}

/// Draws the last steps up to a time. Both times are on the clock of the traces.
pub(super) fn draw(steps: &[StepRecord], nodes: usize, origin_ns: u64, until_ns: u64) -> Html {
    let all = rows(&steps[..steps.partition_point(|step| step.at_ns <= until_ns)], nodes);

    // Show the last rows, and the rows around any news.
    let is_shown = |&position: &usize| {
        position + CONTEXT >= all.len()
            || all[position.saturating_sub(CONTEXT)..=position + CONTEXT].iter().any(|row| row.is_news)
    };
    let shown: Vec<_> = (0..all.len()).filter(is_shown).map(|position| &all[position]).collect();
    let shown = &shown[shown.len().saturating_sub(ROWS_MAX)..];
    let ends = [1].into_iter().chain(shown.iter().map(|row| row.line + row.times));
    let width = LANE * (nodes + 1);

    html! {
        section #steps {
            h2 { "Steps" }
            p.note {
                "→ delivery, ✕ loss, ◷ timer, ▤ sync, ▶ start, ■ end. A leader's lane is thick, a candidate's dotted. "
                "steps.jsonl has all steps; " code { "--until STEP" } " stops a replay at one."
            }
            div tabindex="0" role="group" aria-label="Sequence diagram" {
                table {
                    thead { tr {
                        th { "Step" }
                        th { "Time" }
                        th.lanes { svg width=(width) height=(2 * MIDDLE) {
                            text x=(x(None)) y=(MIDDLE) { "clients" }
                            @for node in (1..=nodes as u16).map(NodeId) { text x=(x(Some(node))) y=(MIDDLE) { (node) } }
                        } }
                        th { "Effect" }
                    } }
                    @for (row, next) in shown.iter().zip(ends) {
                        @if row.line > next {
                            tr.cut { td colspan="2" {} td colspan="2" { "⋮ " (count(row.line - next, "step")) } }
                        }
                        @if let Some(line) = &row.step.line {
                            tr.move { td colspan="4" { code { (one_line(line)) } } }
                        }
                        (row.draw(width, origin_ns))
                    }
                }
            }
        }
    }
}

fn rows(steps: &[StepRecord], nodes: usize) -> Vec<Row<'_>> {
    let mut rows = Vec::<Row<'_>>::new();
    let mut lanes = vec![None; nodes];
    let mut states = BTreeMap::new();
    for (step, line) in steps.iter().zip(1..) {
        let Some(lane) = lanes.get_mut(usize::from(step.node.0).wrapping_sub(1)) else { continue };
        *lane = match step.cause {
            Cause::Crash => None,
            Cause::Start => step.role.or(Some(Role::Follower)),
            _ => step.role.or(*lane),
        };

        // A step without news that repeats the previous step shares its row.
        let has_changed = states.insert(step.node, (step.role, step.term)) != Some((step.role, step.term));
        let is_usual = matches!(step.cause, Cause::Delivery { .. } | Cause::Timer);
        let is_news = has_changed || !is_usual || !step.log.is_empty() || step.line.is_some();
        match rows.last_mut() {
            Some(last) if !is_news && last.step.comparison_key() == step.comparison_key() => {
                last.times += 1;
                last.syncs += step.syncs;
            }
            _ => rows.push(Row {
                line,
                step,
                times: 1,
                syncs: step.syncs,
                lanes: lanes.clone(),
                has_changed,
                is_news,
            }),
        }
    }
    rows
}

fn x(node: Option<NodeId>) -> usize {
    LANE * node.map_or(0, |node| node.0.into()) + LANE / 2
}

impl Row<'_> {
    fn draw(&self, width: usize, origin_ns: u64) -> Html {
        let step = self.step;
        let class = |role| match role {
            Role::Leader => "leads",
            Role::Follower => "follows",
            Role::PreCandidate | Role::Candidate => "seeks",
        };

        html! {
            tr {
                td { @if let Some(number) = step.number { (number) } }
                td { (seconds(step.at_ns.saturating_sub(origin_ns))) }
                td.lanes { svg width=(width) role="img" aria-label=(step) {
                    @for (role, node) in self.lanes.iter().zip(1..) {
                        @let at = x(Some(NodeId(node)));
                        @if let Some(role) = role { line class=(class(*role)) x1=(at) x2=(at) y2="100%" {} }
                    }
                    (self.cause())
                } }
                td {
                    @if self.times > 1 { span { (self.times) " times" } }
                    @if self.syncs > 0 { span { "▤ " (count(self.syncs as usize, "sync")) } }
                    @if let (true, Some(state)) = (self.has_changed, step.state()) { b { (step.node) " is " (state) } }
                    @if !step.log.is_empty() { pre { (evidence::text::plain::lines(&step.log.join("\n"))) } }
                }
            }
        }
    }

    fn cause(&self) -> Html {
        let to = x(Some(self.step.node));
        let sign = |class: &str, sign: &str| html! { circle cx=(to) cy=(MIDDLE) r="8" {} text class=(class) x=(to) y=(MIDDLE) { (sign) } };
        match self.step.cause {
            Cause::Delivery { from, .. } => {
                let back = if x(from) < to { -7 } else { 7 };
                html! { path d=(format!("M{} {MIDDLE}H{to}l{back} -3v6L{to} {MIDDLE}", x(from))) {} }
            }
            Cause::Loss { from, .. } => {
                html! { path.harm d=(format!("M{} {MIDDLE}H{to}", x(from))) {} (sign("harm", "✕")) }
            }
            Cause::Reset => sign("harm", "✕"),
            Cause::Timer => sign("timer", "◷"),
            Cause::Start => sign("start", "▶"),
            Cause::Crash => sign("harm", "■"),
        }
    }
}

//! The page's section for each node: its log at the start of the failure and at the end of the run, its most
//! repeated line during an outage, its stacks, and links to its files.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::PathBuf;

use checkers::finding::Stall;
use checkers::{Diagnosis, Finding, Verdict};
use evidence::history::{NodeId, Time};
use evidence::text::log_lines::is_logged_error;
use evidence::text::{count, identity, seconds};
use maud::{Html, html};

use super::RunPage;
use super::chart::{Chart, Placed, ns};
use super::stacks::{self, Code, StackGroup};
use crate::os::untrusted;
use crate::plan::Plan;
use crate::report::logs::{self, TimedLine, shown};
use crate::results::run_dir::RunDir;

/// The number of lines of a node around the beginning of the failure: in the timeline, and in its section.
const TIMELINE_LINES: usize = 200;
const ONSET_LINES: usize = 60;
const LAST_LINES: usize = 12;
/// The number of different stacks of a node that are shown, and of those that are not folded.
const STACKS_MAX: usize = 30;
const OPEN_STACKS: usize = 4;

/// The logs and stacks of all nodes, beginning with those that take part in the violation.
pub(super) struct NodeSections<'a> {
    page: &'a RunPage<'a>,
    run: &'a RunDir,
    nodes: Vec<NodeSection>,
    stall: Option<Stall>,
    /// When the failure began.
    onset: Time,
}

struct NodeSection {
    id: NodeId,
    is_involved: bool,
    lines: Vec<TimedLine>,
    /// The line that it repeated most during the stall, and how often.
    repeated: Option<(usize, String)>,
    stacks: Vec<StackGroup>,
}

impl<'a> NodeSections<'a> {
    pub(super) fn new(page: &'a RunPage<'a>, run: &'a RunDir, chart: &Chart) -> Self {
        let RunPage { record, evidence, findings, .. } = page;
        let shown = page.diagnosis.map(Diagnosis::violation).into_iter();
        let stall = shown
            .chain(findings.iter().flat_map(Finding::proven_violations))
            .find_map(|violation| violation.stall);
        let is_valid = checkers::verdict(findings) == Verdict::Valid;
        let involved = page.diagnosis.map_or(&[][..], |shown| &shown.nodes);
        let mut nodes = Vec::new();
        for id in record.plan.iter().flat_map(Plan::node_ids) {
            let stacks =
                stacks::group(&untrusted::read_text(run.path(), &run.stacks(id)).unwrap_or_default());
            let mut lines = logs::of_node(run, evidence, id);
            // The last dump follows the end of the run.
            lines.retain(|(at, _)| stacks.is_empty() || *at <= ns(chart.end));
            let is_involved = involved.contains(&id) || (involved.is_empty() && !is_valid);
            let repeated = stall.and_then(|stall| most_repeated(&lines, stall));
            nodes.push(NodeSection { id, is_involved, lines, repeated, stacks });
        }
        nodes.sort_by_key(|node| !node.is_involved);
        Self { page, run, nodes, stall, onset: ns(chart.onset) }
    }

    /// The lines that the script links with the timeline.
    pub(super) fn timeline_lines(&self) -> Vec<Placed> {
        let mut spans = Vec::new();
        for node in &self.nodes {
            spans.extend(
                node.around(self.onset, TIMELINE_LINES)
                    .iter()
                    .map(|(at, line)| Placed::at(*at, [node.id], &shown(line))),
            );
        }
        spans
    }

    /// For the top of the page: where threads wait for a lock or compute, and what the nodes kept logging.
    pub(super) fn hints(&self) -> Html {
        let groups = self.nodes.iter().flat_map(|node| node.stacks.iter().map(|group| (node.id, group)));
        let repeated =
            self.nodes.iter().filter_map(|node| Some((node.is_involved, node.repeated.as_ref()?, node.id)));
        let repeated = repeated.filter(|(is_involved, (_, line), _)| *is_involved || is_logged_error(line));
        html! {
            @for (node, group) in groups.filter(|(_, group)| self.stall.is_some() && group.is_suspect()).take(OPEN_STACKS) {
                p { "While the cluster was stuck, " (node) " had " (headline(group)) }
            }
            @if let Some((_, (times, line), node)) = repeated.max() {
                p { "Meanwhile, " (node) " logged " (times) " lines like this one: " code { (shown(line)) } }
            }
        }
    }

    pub(super) fn to_html(&self) -> Html {
        let run = self.run;
        html! {
            section #nodes .folded {
                h2 { "Nodes" }
                (self.links([run.history(), run.pcap(), run.log()]))
                @for node in &self.nodes {
                    details open[node.is_involved] { summary { (node.id) } (self.section(node)) }
                }
            }
        }
    }

    fn section(&self, node: &NodeSection) -> Html {
        let run = self.run;
        let further = [run.stacks(node.id), run.trace(node.id), run.disk_journal(node.id)];
        let at_onset = if self.page.diagnosis.is_some() { node.around(self.onset, ONSET_LINES) } else { &[] };
        let mut last = node.around(Time::MAX, LAST_LINES).to_vec();
        last.retain(|line| !at_onset.contains(line));

        html! {
            (self.links(run.logs(node.id).into_iter().chain(further)))
            @if !node.stacks.is_empty() {
                h3 { "Stacks while the cluster was stuck" }
                @for (position, group) in node.stacks.iter().take(STACKS_MAX).enumerate() {
                    (stack(group, position < OPEN_STACKS && (position == 0 || group.code() == Code::Own)))
                }
            } @else if self.stall.is_some() && node.is_involved {
                p.note { "No stacks: the node was down or recovered too soon, or it needs " code { "actions.stacks" } "." }
            }
            @if let (Some((times, line)), Some(stall)) = (&node.repeated, self.stall) {
                h3 { "Repeated most from " (seconds(stall.from)) " to " (seconds(stall.until)) ": " (times) " times" }
                pre { (shown(line)) }
            }
            @if !at_onset.is_empty() {
                h3 { "Log around " (seconds(self.onset)) }
                (excerpt(at_onset))
            }
            @if node.lines.is_empty() {
                p.note { "The run has no log lines from this node." }
            } @else if !last.is_empty() {
                h3 { "Last lines" }
                (excerpt(&last))
            }
        }
    }

    /// Links to those of these files that have content.
    fn links(&self, files: impl IntoIterator<Item = PathBuf>) -> Html {
        html! {
            p.note {
                @for file in files.into_iter().filter(|file| file.metadata().is_ok_and(|file| file.len() > 0)) {
                    @let path = file.strip_prefix(self.run.path()).expect("these files are in the run directory");
                    a href=(path.display()) { (path.file_name().unwrap_or_default().display()) } " "
                }
            }
        }
    }
}

impl NodeSection {
    /// Returns this number of lines, half of them from before the time if possible.
    fn around(&self, at: Time, number: usize) -> &[TimedLine] {
        let middle = self.lines.partition_point(|(logged, _)| *logged <= at);
        let end = (middle + number / 2).max(number).min(self.lines.len());
        &self.lines[end.saturating_sub(number)..end]
    }
}

/// Lines that differ only in their numbers are equal.
fn most_repeated(lines: &[TimedLine], stall: Stall) -> Option<(usize, String)> {
    let mut counts = BTreeMap::new();
    // Indented lines belong to the stack trace of an earlier one.
    for (at, line) in lines.iter().filter(|(_, line)| !line.starts_with('\t')) {
        if (stall.from..=stall.until).contains(at) {
            counts.entry(identity(line)).or_insert((0, Reverse(at), line)).0 += 1;
        }
    }
    let (times, _, line) = counts.into_values().max()?;
    (times > 2).then(|| (times, line.clone()))
}

fn excerpt(lines: &[TimedLine]) -> Html {
    html! { pre { @for (at, line) in lines { span { (format!("{:>9}", seconds(*at))) } " " (shown(line)) "\n" } } }
}

fn headline(group: &StackGroup) -> Html {
    html! {
        (count(group.threads, "thread"))
        @if !group.state.is_empty() { " (" (shown(&group.state)) ")" }
        " in " code { (shown(group.place())) }
    }
}

fn stack(group: &StackGroup, is_open: bool) -> Html {
    html! {
        details open[is_open] {
            summary { (headline(group)) }
            pre { @for (code, frame) in &group.frames { span.own[*code == Code::Own] { (shown(frame)) } "\n" } }
        }
    }
}

//! What the nodes have logged, on the clock of the history, for the page and for `explain`.

use checkers::Diagnosis;
use evidence::Evidence;
use evidence::history::{NodeId, Time};
use evidence::text::log_lines::{printable, readable};
use evidence::text::plain::one_line;
use evidence::text::seconds;

use crate::results::run_dir::RunDir;

/// The maximum length of a line, in characters.
const LINE_CHARS: usize = 400;
/// The number of lines that `explain` quotes.
const QUOTED_LINES: usize = 6;

pub(super) type TimedLine = (Time, String);

/// The output of a node in the order of time, without empty lines.
pub(super) fn of_node(run: &RunDir, evidence: &Evidence, node: NodeId) -> Vec<TimedLine> {
    let mut lines = Vec::new();
    for log in &run.logs(node)[..2] {
        for (at, line) in crate::os::logs::timed_lines(run.path(), log) {
            if !line.trim().is_empty() {
                lines.push((evidence.history.time_of(at), line));
            }
        }
    }
    lines.sort_by_key(|(at, _)| *at);
    lines
}

/// A section with the last lines of the node that completed a violation. They often show state that no
/// pattern reads, such as the commit index of a new leader.
pub(crate) fn before_violation(run: &RunDir, evidence: &Evidence, symptom: &Diagnosis) -> Option<String> {
    let (until, Some(node)) = symptom.moments(evidence).last? else { return None };
    let mut lines = of_node(run, evidence, node);
    lines.retain(|(at, _)| *at <= until);
    // The explanation of a crash already quotes the end of the log.
    if lines.is_empty() || symptom.checker == checkers::CRASHES.name {
        return None;
    }
    let mut text = format!("\nLast lines that {node} logged before the violation\n");
    for (at, line) in &lines[lines.len().saturating_sub(QUOTED_LINES)..] {
        text += &format!("  {:>10}  {}\n", seconds(*at), shown(line));
    }
    Some(text)
}

/// Makes a line short, and safe to show.
pub(super) fn shown(line: &str) -> String {
    one_line(&printable(&readable(line), LINE_CHARS)).into_owned()
}

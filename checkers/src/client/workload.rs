//! The verdict of the user's own checker, for a description with a `[workload]` table.
//!
//! This crate starts no programs. The harness runs the user's checker, and records its output as a
//! [`CheckerOutput`]. Each line has one of these forms:
//!
//! ```text
//! {"type":"checked","what":"reads of all accounts","count":120}
//! {"type":"violation","kind":"wrong-total","text":"the accounts hold 99, not 100","operations":[17]}
//! {"type":"unknown","text":"the search timed out"}
//! ```
//!
//! Silence does not mean success: the promise holds only if the program exited normally, and says that it
//! has checked something. A violation counts even if the program has crashed afterwards.

use std::collections::BTreeMap;

use evidence::history::{History, Object};
use evidence::text::log_lines::printable;
use evidence::{CheckerOutput, Evidence};
use serde::Deserialize;

use crate::finding::{
    Budget, Checker, Doubt, Finding, Opportunities, UnknownReason, Violation, ViolationKind,
};

/// Reports what the user's own checker has found.
pub const CHECKER: Checker = Checker {
    name: "workload",
    about: "the program `workload.check` of the description finds no violation",
    applies: |evidence| evidence.history.object() == Object::Custom,
    ..Checker::new(check)
};

/// The number of characters of a program's text that a finding quotes.
const QUOTED_CHARS: usize = 1000;
/// The same for a name.
const NAME_CHARS: usize = 80;
/// The number of operations that the text of a violation lists.
const LISTED_MAX: usize = 5;

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case", deny_unknown_fields)]
enum Line {
    Checked {
        what: String,
        count: u32,
    },
    Violation {
        /// The same in every run that has this bug, because failures are grouped by it.
        kind: String,
        text: String,
        /// The field `id` of the operations that prove it.
        #[serde(default)]
        operations: Vec<usize>,
    },
    Unknown {
        text: String,
    },
}

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let history = &evidence.history;
    let recorded = evidence.checker_output.as_ref();
    let Some(output) = recorded.filter(|output| output.operations == history.operations().len()) else {
        let text = "`workload.check` has not judged this history; `harness check` runs it";
        return Finding::unknown(UnknownReason::CheckerFailed, text);
    };

    let mut checked = BTreeMap::<String, usize>::new();
    let mut violations = Vec::new();
    let mut doubts = Vec::new();
    let mut failure = output.failure.clone();
    for line in output.stdout.lines().filter(|line| !line.trim().is_empty()) {
        match serde_json::from_str(line) {
            Ok(Line::Checked { what, count }) => {
                *checked.entry(printable(&what, NAME_CHARS)).or_default() += count as usize;
            }
            Ok(Line::Violation { kind, text, operations }) => {
                violations.push(violation(history, &kind, &text, &operations));
            }
            Ok(Line::Unknown { text }) => {
                doubts.push(Doubt::new(UnknownReason::Undecided, printable(&text, QUOTED_CHARS)));
            }
            Err(error) => {
                failure.get_or_insert(format!("printed `{}` ({error})", printable(line, NAME_CHARS)));
            }
        }
    }

    let total = checked.values().sum();
    let has_said_nothing = total == 0 && violations.is_empty() && doubts.is_empty();
    if let Some(failure) = failure {
        doubts.push(Doubt::new(UnknownReason::CheckerFailed, with_output(&failure, output)));
    } else if has_said_nothing {
        // After a failed boot, there is nothing to check, and that is no fault of the program.
        let has_replies = history.operations().iter().any(|operation| operation.reply().is_some());
        let reason = if has_replies { UnknownReason::CheckerFailed } else { UnknownReason::NotExercised };
        doubts.push(Doubt::new(reason, with_output("has checked nothing", output)));
    }

    let held = checked.iter().map(|(what, count)| format!("{count} {what}")).collect::<Vec<_>>().join(", ");
    let finding = Finding::new(Opportunities::new(total, "it has checked nothing"), violations, held);
    checked.iter().fold(finding, |finding, (what, count)| finding.with_checked(what, *count)).doubting(doubts)
}

fn violation(history: &History, kind: &str, text: &str, ids: &[usize]) -> Violation {
    let operations: Vec<_> = ids.iter().filter_map(|&id| history.operations().get(id)).collect();
    let mut lines = vec![printable(text, QUOTED_CHARS)];
    for operation in operations.iter().take(LISTED_MAX) {
        let node = operation.node.map(|node| format!(" at {node}")).unwrap_or_default();
        let result = history.values().result(&operation.op, operation.completion.as_ref());
        lines.push(format!("operation {}{node}: {result}{}", operation.index, operation.quoted_error()));
    }
    let events = operations.iter().map(|operation| history.locate(operation.invoke_event)).collect();
    let kind = printable(kind, NAME_CHARS);
    Violation {
        identity: kind.clone(),
        title: kind,
        ..Violation::new(ViolationKind::BrokenPromise, lines, events)
    }
}

/// Describes a failure of the program. The reason for a crash is usually at the end of its output.
fn with_output(failure: &str, output: &CheckerOutput) -> String {
    let text = if output.stderr.trim().is_empty() { &output.stdout } else { &output.stderr }.trim();
    let start = text.char_indices().rev().nth(QUOTED_CHARS).map_or(0, |(start, _)| start);
    match printable(&text[start..], QUOTED_CHARS + 1) {
        end if end.is_empty() => format!("`workload.check` {failure}, and printed nothing"),
        end => format!("`workload.check` {failure}; its output (see checker.json) ends with: {end}"),
    }
}

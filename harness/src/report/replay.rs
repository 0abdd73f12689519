//! Says whether a replay was the recorded run, and how to examine one that is frozen.

use evidence::text::log_lines::printable;
use evidence::text::{count, joined, seconds};
use systems::shell::quoted;

use crate::results::exact::{CourseEntry, Divergence, Exactness, LogLine, Logs};
use crate::run::event::{FrozenNode, FrozenRun};

/// A difference in a long line is quoted with this many characters before and after its first one.
const CONTEXT_CHARS: usize = 50;

/// Lines, each with its label.
type Lines = Vec<(String, String)>;

/// Adds some lines, of which the first has the label.
fn add(lines: &mut Lines, mut label: &str, texts: impl IntoIterator<Item = String>) {
    for text in texts {
        lines.push((std::mem::take(&mut label).to_owned(), text));
    }
}

/// Completes the sentence "The replay is …".
pub(crate) fn summary(exactness: &Exactness) -> String {
    if let Some(Divergence { time, .. }) = &exactness.divergence {
        return format!("a different run from the record, from {} on; {}", seconds(*time), cause(exactness));
    }
    let mut compared = Vec::new();
    for (number, noun) in [(exactness.operations, "operation"), (exactness.steps, "step")] {
        if number > 0 {
            compared.push(count(number, noun));
        }
    }
    if compared.is_empty() {
        return "not compared, because a run was stopped before its first operation".to_owned();
    }
    if matches!(exactness.logs, Logs::Same) {
        compared.push("identical stdout and stderr".to_owned());
    }
    let same = format!("the same run as the record ({})", compared.join(", "));
    match exactness.until {
        Some(time) => format!("{same} before {}, when one of them was stopped", seconds(time)),
        None => same,
    }
}

fn cause(exactness: &Exactness) -> String {
    if exactness.changes.is_empty() {
        return "perhaps a module or a class has changed, which the harness does not compare; or a node has read \
            something that the harness does not control, or waited for the host's disk"
            .to_owned();
    }
    joined(&exactness.changes, "; ")
}

/// The result of a comparison, with its first difference.
pub(crate) fn comparison(exactness: &Exactness) -> Lines {
    let mut lines = Lines::new();
    add(&mut lines, "exact", [summary(exactness)]);
    match (&exactness.divergence, &exactness.logs) {
        // Another run has other logs anyway.
        (Some(divergence), _) => add(&mut lines, "", both_sides(divergence)),
        (None, Logs::Different { line: Some(LogLine { file, number, recorded, replayed }), .. }) => {
            add(&mut lines, "logs", [format!("differ, as in line {number} of {}", file.display())]);
            let [one, other] = [recorded, replayed].map(|line| line.as_deref().unwrap_or("(its end)"));
            add(&mut lines, "", excerpts(one, other));
        }
        (None, Logs::Different { node, line: None }) => {
            add(
                &mut lines,
                "logs",
                [format!("differ, first at {node}; steps.jsonl has the lines of each step")],
            );
        }
        (None, Logs::Same | Logs::NotCompared) => {}
    }
    lines
}

fn both_sides(Divergence { recorded, replayed, .. }: &Divergence) -> Vec<String> {
    let [one, other] = [recorded, replayed].map(|entry| match entry {
        Some(CourseEntry { time, words, .. }) => format!("at {}, {}", seconds(*time), printable(words, 200)),
        None => "nothing of that kind follows".to_owned(),
    });
    let mut lines = Vec::new();
    if let (Some(recorded), Some(replayed)) = (recorded, replayed)
        && one == other
    {
        lines.push(format!("{one}, but the details differ"));
        lines.extend(excerpts(&recorded.data.to_string(), &replayed.data.to_string()));
    } else {
        lines.extend([format!("record: {one}"), format!("replay: {other}")]);
    }
    lines
}

/// Quotes two texts around their first difference.
fn excerpts(recorded: &str, replayed: &str) -> [String; 2] {
    let equal = recorded.chars().zip(replayed.chars()).take_while(|(one, other)| one == other).count();
    let skipped = equal.saturating_sub(CONTEXT_CHARS);
    let ellipsis = if skipped > 0 { "…" } else { "" };
    [("record", recorded), ("replay", replayed)].map(|(name, text)| {
        let rest: String = text.chars().skip(skipped).collect();
        format!("{name}: {ellipsis}{}", printable(&rest, 2 * CONTEXT_CHARS))
    })
}

/// The screen of `replay --until`.
pub(super) fn frozen(FrozenRun { time, step, exactness, nodes }: &FrozenRun) -> Lines {
    let mut lines = Lines::new();
    add(&mut lines, "frozen", [format!("at {}, after step {step}", seconds(*time))]);
    lines.extend(exactness.iter().flat_map(comparison));
    for node in nodes {
        add(&mut lines, &node.node.to_string(), [location(node)]);
    }
    let advice = [
        "in another terminal, as root: `gdb -p PID`, or for Go `dlv attach PID`",
        "You can read stacks and variables, and write a core, but not continue a node.",
    ];
    add(&mut lines, "attach", advice.map(str::to_owned));
    add(&mut lines, "stop", ["Ctrl-C".to_owned()]);
    lines
}

fn location(FrozenNode { processes, directory, .. }: &FrozenNode) -> String {
    let mut parts = Vec::new();
    for process in processes {
        let obstacle =
            if process.is_released { "" } else { " (waits in the kernel; a debugger needs another moment)" };
        let name = if processes.len() > 1 { format!(" {}", process.name) } else { String::new() };
        parts.push(format!("pid {}{name}{obstacle}", process.pid));
    }
    if parts.is_empty() {
        parts.push("down".to_owned());
    }
    let current = std::env::current_dir().unwrap_or_default();
    parts.push(quoted(directory.strip_prefix(current).unwrap_or(directory)));
    parts.join(" · ")
}

//! Progress of a run or of many runs on standard error: a progress bar on a terminal, otherwise plain lines.

use std::io::{IsTerminal, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use checkers::history::NodeId;
use checkers::plain::one_line;
use checkers::text::count;
use indicatif::{FormattedDuration, ProgressBar, ProgressStyle, WeakProgressBar};
use parking_lot::Mutex;

/// Time between two progress lines if standard error is not a terminal.
const LINE_PERIOD: Duration = Duration::from_secs(5);
/// Width of the label at the beginning of a line, in columns.
const LABEL_COLUMNS: usize = 9;

/// Maximum number of nodes in the live view.
const NODES_MAX: usize = 15;

/// The longest time without any output.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// When this process last showed progress. A stepped run has no other real clock.
static SHOWN_AT: Mutex<Option<SystemTime>> = Mutex::new(None);
/// The latest progress bar, above which all lines are printed.
static BAR: Mutex<Option<WeakProgressBar>> = Mutex::new(None);

/// Shows the progress of a run, or of many runs.
pub struct ProgressView {
    /// The progress bar. `None` if standard error is not a terminal.
    bar: Option<ProgressBar>,
    /// The number of periods of the drive phase for which a line was printed.
    printed_periods: AtomicU64,
    /// What the run is waiting for, with its label.
    waiting: Mutex<String>,
}

/// The state of the run during the drive phase.
pub(crate) struct DriveState {
    /// Time since the drive phase began.
    pub elapsed: Duration,
    /// The planned duration of the drive phase.
    pub time_limit: Duration,
    /// Number of operations that completed with `ok`.
    pub ok: u64,
    /// The current leader and its term. `None` if no leader is known.
    pub leader: Option<(NodeId, u64)>,
    /// Whether the system has terms.
    pub has_terms: bool,
    /// Number of leader changes so far.
    pub leader_changes: u64,
    /// The faults in force, each with its nodes.
    pub in_force: Vec<(String, Vec<NodeId>)>,
    /// The role and the term of each node. `None` if the node is down or its role is unknown.
    pub roles: Vec<(NodeId, Option<(String, u64)>)>,
}

impl DriveState {
    /// A line of the live view: the node, its role, its term, and the faults that affect it.
    fn node(&self, node: NodeId, role: Option<&(String, u64)>) -> String {
        let faults = self.in_force.iter().filter(|(_, nodes)| nodes.contains(&node));
        let faults = faults.map(|(fault, _)| fault.as_str()).collect::<Vec<_>>().join(", ");
        let (role, term) = match role {
            Some((role, term)) if self.has_terms => (role.as_str(), format!("term {term}")),
            Some((role, _)) => (role.as_str(), String::new()),
            None => ("-", String::new()),
        };
        let line = format!("{:LABEL_COLUMNS$}  {node:<4} {role:<13} {term:<9} {faults}", "");
        format!("\n{}", one_line(line.trim_end()))
    }
}

impl ProgressView {
    /// Creates a progress bar with a label, which is full after `parts` parts. It is drawn from its first update on.
    pub fn new(label: &str, parts: u64) -> Self {
        let bar = std::io::stderr().is_terminal().then(|| {
            let style = ProgressStyle::with_template("  {prefix:<8} {bar:24} {msg}")
                .expect("the template is a constant")
                .progress_chars("█▉ ");
            ProgressBar::new(parts).with_style(style).with_prefix(label.to_owned())
        });
        *BAR.lock() = bar.as_ref().map(ProgressBar::downgrade);
        Self { bar, printed_periods: AtomicU64::new(0), waiting: Mutex::default() }
    }

    /// Sets what [`remind`](Self::remind) says.
    pub(crate) fn waiting(&self, label: &str, text: &str) {
        *self.waiting.lock() = format!("{label:<LABEL_COLUMNS$}{text}");
    }

    /// Repeats the last phase whenever nothing has been shown for a while. Never returns.
    pub(crate) async fn remind<T>(&self) -> T {
        let began = SystemTime::now();
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            print_if_silent(|| {
                format!("{} ({} s)", self.waiting.lock(), began.elapsed().unwrap_or_default().as_secs())
            });
        }
    }

    /// Prints a line with a label.
    pub(crate) fn phase(&self, label: &str, text: &str) {
        self.waiting(label, text);
        print_progress(&self.waiting.lock());
    }

    /// Prints a warning.
    pub(crate) fn warn(&self, text: &str) {
        print_progress(&format!("{:<LABEL_COLUMNS$}{text}", "warning"));
    }

    /// Updates the position and the text of the progress bar.
    pub fn at(&self, part: u64, text: &str) {
        if let Some(bar) = &self.bar {
            bar.set_position(part);
            bar.set_message(format!("{} · {text}", FormattedDuration(bar.elapsed())));
        }
    }

    /// Shows the progress of the drive phase: updates the bar, or prints a line every few seconds.
    pub(crate) fn drive(&self, state: &DriveState) {
        let seconds = state.elapsed.as_secs_f64();
        let rate = if seconds > 0.0 { state.ok as f64 / seconds } else { 0.0 };
        let changes = count(state.leader_changes as usize, "leader change");
        let text = format!("{seconds:4.0} s · {} ops ({rate:.0}/s)", state.ok);
        let periods = state.elapsed.as_secs() / LINE_PERIOD.as_secs();
        if let Some(bar) = &self.bar {
            let nodes =
                state.roles.iter().take(NODES_MAX).map(|(node, role)| state.node(*node, role.as_ref()));
            *SHOWN_AT.lock() = Some(SystemTime::now());
            bar.set_length(state.time_limit.as_millis() as u64);
            bar.set_position(state.elapsed.as_millis() as u64);
            bar.set_message(format!("{text} · {changes}{}", nodes.collect::<String>()));
        } else if self.printed_periods.swap(periods, Ordering::Relaxed) < periods {
            let leader = leads(state.leader, state.has_terms);
            let names = |nodes: &[NodeId]| nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ");
            let faults = state.in_force.iter().map(|(fault, nodes)| format!(" · {fault} {}", names(nodes)));
            let text = format!("{text} · {leader} · {changes}{}", faults.collect::<String>());
            self.phase("running", &text);
        }
    }

    /// Removes the progress bar.
    pub fn clear(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// Prints a line to standard error. Errors such as a closed pipe are ignored, because they must not end a run.
pub fn print_progress(text: &str) {
    let text = crate::os::wrap::for_stream(&format!("  {}", one_line(text)), std::io::stderr());
    let print = || drop(writeln!(std::io::stderr(), "{text}"));
    *SHOWN_AT.lock() = Some(SystemTime::now());
    match BAR.lock().as_ref().and_then(WeakProgressBar::upgrade) {
        // `suspend` would draw an empty bar below the line if the bar has not been drawn yet.
        Some(bar) if !bar.message().is_empty() && !bar.is_finished() => bar.suspend(print),
        Some(_) | None => print(),
    }
}

/// Prints a line if this process has shown nothing for a while.
pub(crate) fn print_if_silent(text: impl FnOnce() -> String) {
    let mut shown_at = SHOWN_AT.lock();
    let silence = shown_at.get_or_insert_with(SystemTime::now).elapsed().unwrap_or_default();
    if silence >= SILENCE_MAX {
        // Other threads wait for their runs too.
        *shown_at = None;
        drop(shown_at);
        print_progress(&text());
    }
}

/// Names a leader, with its term if the system has terms.
pub(crate) fn leads(leader: Option<(NodeId, u64)>, has_terms: bool) -> String {
    match leader {
        Some((node, term)) if has_terms => format!("{node} leads term {term}"),
        Some((node, _)) => format!("{node} leads"),
        None => "no leader is known".to_owned(),
    }
}

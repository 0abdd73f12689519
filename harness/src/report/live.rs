//! The live display of every long command, on standard error.
//!
//! Results scroll by, one line each. On a terminal, a few lines below them are redrawn: one for each
//! [`Task`], and one for each run in a child process; or, if this process performs a run itself, one for each
//! node. A command that only reads and computes has one line, once it [takes long](while_busy).
//!
//! ```text
//!   nightly  ██████░░░░░░░░░░ 14 runs done · 1 failed · up to 2 min left
//!            guided, seed 7 · running: 4 of 12 s · 812 ops · n1 leads term 3 · partition n1
//! ```
//!
//! Times are taken from `SystemTime`, because a stepped run has no other real clock.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, stderr};
use std::path::Path;
use std::sync::LazyLock;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, SystemTime};

use evidence::text::plain::one_line;
use evidence::text::{count, identity, joined};
use parking_lot::Mutex;

use crate::os::wrap;
use crate::results::history_source;
use crate::run::event::{DriveState, Leader, RunEvent, Stage};

/// Without a terminal, progress is printed after a silence of this length, because CI servers end jobs that
/// print nothing: for the run of this process, for one in a child such as a calibration, and for a [`Task`].
const SILENCE_OF_RUN: Duration = Duration::from_secs(5);
const SILENCE_OF_CHILD: Duration = Duration::from_secs(20);
const SILENCE_OF_TASK: Duration = Duration::from_secs(60);
/// The maximum number of redrawn lines, which must fit on the screen.
const LINES_MAX: usize = 16;
const BAR_COLUMNS: usize = 16;
/// The time after which work without runs is displayed, and the time between two updates of its line.
const BUSY_DELAY: Duration = Duration::from_secs(2);
const BUSY_INTERVAL: Duration = Duration::from_millis(250);

static DISPLAY: LazyLock<Mutex<Display>> = LazyLock::new(Mutex::default);

#[derive(Default)]
struct Display {
    /// The redrawn lines that are on the screen.
    area: String,
    printed_at: Option<SystemTime>,
    /// A task can contain another, as a night contains the shrinking of a failure.
    tasks: Vec<TaskState>,
    /// The line of each child process, by its pid.
    jobs: BTreeMap<u32, String>,
    /// The warnings of child processes, without their numbers. Hundreds of runs may have the same one.
    warnings: BTreeSet<String>,
    /// The stage of the run of this process.
    own: Option<Stage>,
    /// The line of [`while_busy`].
    busy: Option<String>,
}

struct TaskState {
    label: String,
    began: SystemTime,
    runs_max: Option<u64>,
    budget: Option<Duration>,
    done: u64,
    failed: u64,
}

/// Work that consists of many runs. It is displayed until it is dropped.
pub struct Task(usize);

impl Task {
    /// Begins a task that ends after `runs_max` runs or after its `budget`, unless it has its answer earlier.
    pub fn begin(label: &str, runs_max: Option<u64>, budget: Option<Duration>) -> Self {
        let tasks = &mut DISPLAY.lock().tasks;
        tasks.push(TaskState {
            label: label.to_owned(),
            began: SystemTime::now(),
            runs_max,
            budget,
            done: 0,
            failed: 0,
        });
        Self(tasks.len() - 1)
    }

    /// Counts a run that has ended.
    pub fn count(&self, has_failed: bool) {
        let mut display = DISPLAY.lock();
        display.tasks[self.0].done += 1;
        display.tasks[self.0].failed += u64::from(has_failed);
        display.redraw();
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        let mut display = DISPLAY.lock();
        display.tasks.truncate(self.0);
        display.redraw();
    }
}

/// Does work on a path. If that takes long, a terminal shows the time so far, and how much of a history file
/// has been read. `work` must print nothing.
pub(crate) fn while_busy<T>(label: &str, path: &Path, work: impl FnOnce() -> T) -> T {
    if !is_live() {
        return work();
    }

    let began = SystemTime::now();
    let read_before = history_source::bytes_read();
    let line = move || {
        let seconds = began.elapsed().unwrap_or_default().as_secs();
        let read = match (history_source::bytes_read() - read_before) / 1_000_000 {
            0 => String::new(),
            megabytes => format!(" · {megabytes} MB read"),
        };
        format!("{label:<8} {seconds} s{read} · {}", path.display())
    };

    thread::scope(|scope| {
        // The channel closes when the work ends, even by a panic.
        let (_working, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            let mut wait = BUSY_DELAY;
            while ended.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
                DISPLAY.lock().set_busy(Some(line()));
                wait = BUSY_INTERVAL;
            }
            DISPLAY.lock().set_busy(None);
        });
        work()
    })
}

/// Clears the display, and keeps it clear while `exit` prints a result and ends the process.
pub(crate) fn before_exit(exit: impl FnOnce()) {
    let mut display = DISPLAY.lock();
    display.set_busy(None);
    exit();
}

/// Prints a line above the display.
pub fn print_progress(text: &str) {
    DISPLAY.lock().print(text);
}

/// Prints a line that begins with a label.
pub(crate) fn print_labelled(label: &str, text: &str) {
    print_progress(&format!("{label:<8} {text}"));
}

/// Removes what a run that has ended with an error has left on the display.
pub(crate) fn clear() {
    let mut display = DISPLAY.lock();
    display.own = None;
    display.redraw();
}

/// The listener for the events of runs.
pub(crate) fn show(event: RunEvent) {
    let mut display = DISPLAY.lock();
    match event {
        RunEvent::Stage(stage) => {
            let is_changing = matches!(stage, Stage::Booting { .. } | Stage::Driving(_));
            if !is_changing {
                for (label, text) in describe(&stage) {
                    display.print(&format!("{label:<8} {text}"));
                }
            }
            let lasts = is_changing || matches!(stage, Stage::Recovering { .. } | Stage::Reading);
            display.own = lasts.then_some(stage);
        }
        RunEvent::Warning(text) => {
            if display.jobs.is_empty() || display.warnings.insert(identity(&text)) {
                display.print(&format!("warning  {text}"));
            }
        }
        RunEvent::Calibrating { system, feature } => {
            display.print(&format!(
                "calibrating {system} (once for these settings): does it work with {feature}?"
            ));
        }
        RunEvent::Child { pid, name, seed, stage: Some(stage) } => {
            let (label, text) = describe(&stage).swap_remove(0);
            display.jobs.insert(pid, format!("{:9}{name}, seed {seed} · {label}: {text}", ""));
        }
        RunEvent::Child { pid, stage: None, .. } => drop(display.jobs.remove(&pid)),
        RunEvent::Tick | RunEvent::Ended(_) => {}
    }

    display.redraw();
}

impl Display {
    fn set_busy(&mut self, line: Option<String>) {
        self.busy = line;
        self.redraw();
    }

    fn print(&mut self, text: &str) {
        self.printed_at = Some(SystemTime::now());
        self.write(&wrap::for_stream(&format!("  {}\n", one_line(text)), stderr()), self.area.clone());
    }

    /// Replaces the redrawn lines, and puts a text above them. The cursor rests below them, where the echo of
    /// Ctrl-C cannot shift them.
    fn write(&mut self, above: &str, area: String) {
        // Move up, and erase the rest of the screen (ECMA-48, CUU and ED).
        let erase = if self.area.is_empty() {
            String::new()
        } else {
            format!("\r\x1b[{}A\x1b[J", self.area.lines().count())
        };
        systems::terminal::eprint(&format!("{erase}{above}{area}"));
        self.area = area;
    }

    fn redraw(&mut self) {
        let mut lines: Vec<_> =
            self.tasks.iter().map(TaskState::line).chain(self.jobs.values().cloned()).collect();
        lines.extend(self.busy.clone());
        lines.extend(self.own.iter().flat_map(describe).map(|(label, text)| format!("{label:<8} {text}")));
        if !is_live() {
            let silence = self.printed_at.get_or_insert_with(SystemTime::now).elapsed().unwrap_or_default();
            let silence_max = match (&self.own, &self.tasks[..]) {
                (Some(_), _) => SILENCE_OF_RUN,
                (None, []) => SILENCE_OF_CHILD,
                (None, _) => SILENCE_OF_TASK,
            };
            if silence >= silence_max
                && let Some(first) = lines.first()
            {
                self.print(first);
            }
            return;
        }
        if let Some(Stage::Driving(state)) = &self.own {
            lines = node_table(state);
        }
        let room = wrap::width(stderr()).unwrap_or(80) - 3;
        let area =
            lines.iter().take(LINES_MAX).map(|line| format!("  {:.room$}\n", one_line(line))).collect();
        if area != self.area {
            self.write("", area);
        }
    }
}

/// Whether lines can be redrawn.
fn is_live() -> bool {
    stderr().is_terminal() && std::env::var_os("TERM").is_none_or(|name| name != "dumb")
}

impl TaskState {
    fn line(&self) -> String {
        let elapsed = self.began.elapsed().unwrap_or_default();
        let by_budget = self.budget.map(|budget| budget.saturating_sub(elapsed));
        let by_runs = match self.runs_max {
            Some(all) if self.done > 0 => {
                let runs_left = all.saturating_sub(self.done);
                Some(elapsed.mul_f64(runs_left as f64 / self.done as f64))
            }
            _ => None,
        };
        let left = by_budget.into_iter().chain(by_runs).min();
        let done = match self.runs_max {
            Some(all) if all >= self.done => format!("{} of up to {}", self.done, count(all as usize, "run")),
            _ => format!("{} done", count(self.done as usize, "run")),
        };
        let time = match left.map(|left| left.as_secs()) {
            Some(seconds @ ..120) => format!(" · up to {seconds} s left"),
            Some(seconds) => format!(" · up to {} min left", seconds.div_ceil(60)),
            None => String::new(),
        };
        let bar = bar(elapsed, left.map_or(Duration::MAX, |left| elapsed + left));
        format!("{:<8} {bar}{done} · {} failed{time}", self.label, self.failed)
    }
}

/// A progress bar and a space; nothing without a terminal.
fn bar(elapsed: Duration, whole: Duration) -> String {
    let full = (elapsed.div_duration_f64(whole).min(1.0) * BAR_COLUMNS as f64) as usize;
    if is_live() { format!("{:░<BAR_COLUMNS$} ", "█".repeat(full)) } else { String::new() }
}

/// Returns the lines about a stage, each with its label.
fn describe(stage: &Stage) -> Vec<(String, String)> {
    let line = |label: &str, text: &str| (label.to_owned(), text.to_owned());
    let check = line("check", "reading and judging the run");

    vec![match stage {
        Stage::Starting => line("boot", "starting the nodes"),
        Stage::Booting { node, obstacle: None } => line("boot", &format!("waiting for {node}")),
        Stage::Booting { node, obstacle: Some(obstacle) } => {
            line("boot", &format!("waiting for {node}; {obstacle}"))
        }
        Stage::Booted { serving, nodes, after, leader } => line(
            "boot",
            &format!("{serving}/{nodes} nodes serve after {:.1} s, {}", after.as_secs_f64(), leads(*leader)),
        ),
        Stage::Driving(state) => {
            let faults =
                state.in_force.iter().map(|(fault, nodes)| format!(" · {fault} {}", joined(nodes, " ")));
            line(
                "running",
                &format!("{} · {}{}", driven(state), leads(state.leader), faults.collect::<String>()),
            )
        }
        Stage::Frozen(frozen) => return super::replay::frozen(frozen),
        Stage::Recovering { had_faults: true } => {
            line("recover", "all faults are healed; waiting until every node serves")
        }
        Stage::Recovering { had_faults: false } => line("recover", "waiting until every node serves"),
        Stage::Reading => line("read", "reading every key through every node"),
        Stage::Checking { violated_key: None } => check,
        Stage::Checking { violated_key: Some(key) } => {
            return vec![
                line("stop", &format!("the run ends early: the operations on {key} are not linearizable")),
                check,
            ];
        }
    }]
}

fn driven(DriveState { elapsed, time_limit, ok, .. }: &DriveState) -> String {
    format!("{} of {} s · {ok} ops", elapsed.as_secs(), time_limit.as_secs())
}

fn leads(leader: Option<Leader>) -> String {
    match leader {
        Some(Leader { node, term: Some(term) }) => format!("{node} leads term {term}"),
        Some(Leader { node, term: None }) => format!("{node} leads"),
        None => "no leader is known".to_owned(),
    }
}

/// The progress of a single run, and then each node with its role, its term and its faults.
fn node_table(state: &DriveState) -> Vec<String> {
    let changes = count(state.leader_changes as usize, "leader change");
    let mut lines =
        vec![format!("running  {}{} · {changes}", bar(state.elapsed, state.time_limit), driven(state))];
    for (node, role) in &state.roles {
        let faults = state.in_force.iter().filter(|(_, nodes)| nodes.contains(node));
        let faults = faults.map(|(fault, _)| fault.as_str()).collect::<Vec<_>>().join(", ");
        let (role, term) = match role {
            Some((role, term)) if state.has_terms => (role.as_str(), format!("term {term}")),
            Some((role, _)) => (role.as_str(), String::new()),
            None => ("-", String::new()),
        };
        lines.push(format!("{:9}{node:<4} {role:<13} {term:<9} {faults}", ""));
    }
    lines
}

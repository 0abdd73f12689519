//! What is known to differ between the circumstances of two stepped runs.

use std::fmt;
use std::path::{Path, PathBuf};

use evidence::history::Stepping;
use evidence::text::log_lines::printable;
use serde::Serialize;

use crate::plan::{Plan, outline};
use crate::results::argument::Record;

/// A reason why a replay may differ.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Change {
    RecordIsInexact(String),
    ReplayIsInexact(String),
    /// The contents of a program or of a script beside it.
    Program,
    /// Where a program outside the checkout is, such as an interpreter.
    Path,
    Description,
    Settings,
    Harness,
    /// The variable `PATH`, which the nodes get.
    SearchPath,
    Kernel,
    Cpu,
}

/// `stepping` is that of the replay, whose history does not have it yet if it is frozen.
pub(super) fn between(recorded: &Record, replayed: &Record, stepping: Option<&Stepping>) -> Vec<Change> {
    let mut changes = Vec::new();
    let inexact = |stepping: Option<&Stepping>| stepping?.inexact.clone();
    // No replay can repeat an inexact record, so one reason is enough.
    let of_record = inexact(recorded.stepping()).map(Change::RecordIsInexact);
    changes.extend(of_record.or_else(|| inexact(stepping).map(Change::ReplayIsInexact)));
    let mut add = |change, has_changed: bool| {
        if has_changed {
            changes.push(change);
        }
    };

    if let (Some(one), Some(other)) = (&recorded.plan, &replayed.plan) {
        add(Change::Program, hashes(one) != hashes(other));
        add(Change::Path, paths(one) != paths(other));
        add(Change::Description, !outline::changed_fields(one, other).is_empty());
        add(Change::Settings, one.settings != other.settings);
    }
    if let (Some(one), Some(other)) = (recorded.stepping(), stepping) {
        add(Change::Harness, one.harness != other.harness);
        add(Change::SearchPath, one.path != other.path);
        add(Change::Kernel, one.kernel != other.kernel);
        add(Change::Cpu, one.cpu != other.cpu);
    }
    changes
}

fn hashes(plan: &Plan) -> Vec<&String> {
    let mut hashes = Vec::new();
    for program in plan.program.iter().chain(&plan.other_program) {
        hashes.extend(program.others.values());
        hashes.push(&program.sha256);
    }
    // The files are in the order of their paths, which differ between checkouts.
    hashes.sort();
    hashes
}

/// Whatever moves with the description has a fixed path in a stepped run, and is left out.
fn paths(plan: &Plan) -> Vec<&PathBuf> {
    let here = plan.description_path().and_then(Path::parent);
    let programs = plan.program.iter().chain(&plan.other_program).map(|program| &program.path);
    programs.filter(|path| !here.is_some_and(|here| path.starts_with(here))).collect()
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RecordIsInexact(reason) => write!(f, "the record is not exact: {}", printable(reason, 200)),
            Self::ReplayIsInexact(reason) => write!(f, "the replay is not exact: {reason}"),
            Self::Program => f.write_str("the program has changed"),
            Self::Path => f.write_str("the program has another path"),
            Self::Description => f.write_str("the description has changed"),
            Self::Settings => f.write_str("the settings have changed"),
            Self::Harness => f.write_str("the harness is another build"),
            Self::SearchPath => f.write_str("PATH has changed"),
            Self::Kernel => f.write_str("the kernel is another release"),
            Self::Cpu => f.write_str("the CPU is another model"),
        }
    }
}

//! `harness explain`: explains an invalid run in a page of plain text. Starts no nodes.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use checkers::explain::explain;
use nemesis::faults::{FAULTS, Fault};
use raft_kv::bugs::BUGS;

use crate::error::Result;
use crate::report::files::judge_run;
use crate::results::evidence::read_evidence;
use crate::results::run_dir::RunDir;

#[derive(clap::Args)]
pub(super) struct Args {
    /// Run directory, such as results/latest
    #[arg(value_name = "RUN")]
    run: PathBuf,
}

pub(super) fn run(args: &Args) -> Result<ExitCode> {
    let run = RunDir::open(&args.run)?;
    let judgement = judge_run(&run)?;
    let (evidence, _) = read_evidence(&run)?;
    let mut text = explain(checkers::CHECKERS, &evidence, &judgement.findings);
    // Describe the faults, for example whether clients can still reach an isolated node.
    let faults = named(&text).map(|fault| format!("  {}: {}\n", fault.name, fault.about)).collect::<String>();
    if !faults.is_empty() {
        text.push_str(&format!("\nFaults\n{faults}"));
    }
    // Report a planted bug, so that the reader does not look for another cause.
    let bug = run.read_plan()?.settings.bug;
    if let Some(bug) = bug.and_then(|name| BUGS.iter().find(|bug| bug.name == name)) {
        text.push_str(&format!("\nPlanted bug\n  {}: {}\n", bug.name, bug.about));
    }
    super::conclude(judgement.verdict, super::print(&text))
}

/// The faults that the text mentions with their target nodes, as in `power-loss of n2`.
fn named(text: &str) -> impl Iterator<Item = &'static Fault> {
    let words = text.split_whitespace().collect::<Vec<_>>();
    // Compare whole words, because `loss` and `power-loss` are different faults.
    let mentions = words.windows(3).filter(|words| words[1] == "of" && words[2].starts_with('n'));
    let names = mentions.map(|words| words[0].to_owned()).collect::<BTreeSet<_>>();
    FAULTS.iter().copied().filter(move |fault| names.contains(fault.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_names_are_matched_as_whole_words() {
        let names = |text| named(text).map(|fault| fault.name).collect::<Vec<_>>();
        assert_eq!(names("  1.2 s  FAULT power-loss of n2+n3, uncertain"), ["power-loss"]);
        assert_eq!(names("loss of n1 was in force; kill of leadership"), ["loss"]);
    }
}

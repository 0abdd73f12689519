//! `harness explain`: explains an invalid run in a page of plain text. Starts no nodes.

use std::path::PathBuf;
use std::process::ExitCode;

use checkers::explain::explain;

use crate::error::Result;
use crate::report::files::judge_run;
use crate::results::evidence::read_evidence;
use crate::results::run_dir::RunDir;

#[derive(clap::Args)]
pub(super) struct ExplainArgs {
    /// Run directory, such as results/latest
    #[arg(value_name = "RUN")]
    run: PathBuf,
}

pub(super) fn run(args: &ExplainArgs) -> Result<ExitCode> {
    let run = RunDir::open(&args.run)?;
    let judgement = judge_run(&run)?;
    let (evidence, _) = read_evidence(&run)?;
    let mut text = explain(checkers::CHECKERS, &evidence, &judgement.findings);
    // Describe the faults, for example whether clients can still reach an isolated node.
    let injected = judgement.summary.faults.iter().filter(|fault| fault.installed + fault.indeterminate > 0);
    let faults = injected.filter_map(|fault| nemesis::faults::find(&fault.name).ok());
    let faults = faults.map(|fault| format!("  {}: {}\n", fault.name, fault.about)).collect::<String>();
    if !faults.is_empty() {
        text.push_str(&format!("\nFaults\n{faults}"));
    }
    // Report a planted bug, so that the reader does not look for another cause.
    let bug = run.read_plan()?.settings.bug;
    if let Some(bug) = bug.as_deref().and_then(raft_kv::bugs::find) {
        text.push_str(&format!("\nPlanted bug\n  {}: {}\n", bug.name, bug.about));
    }
    super::conclude(judgement.verdict, super::print(&text))
}

//! `harness explain`: explains a run in a page of plain text. Starts no nodes, and writes no file.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;

use checkers::explain::{explain, narrative};
use checkers::{Budget, Verdict};
use evidence::text::plain::one_line;
use import::CheckOptions;
use systems::error::{Error, Result};

use crate::os::wrap;
use crate::plan::settings;
use crate::report::{WITHOUT_LOGS, live};
use crate::results::argument::{LATEST, Record};
use crate::results::locate::{locate, series_at};
use crate::results::run_dir::RunDir;
use crate::series::ComparedSides;

#[derive(clap::Args)]
pub(super) struct ExplainArgs {
    /// Run, name of a failure, series (for its first failure), comparison (for both sides), or a
    /// history in any format that `check` reads
    #[arg(default_value = LATEST, value_name = "RUN")]
    run: PathBuf,
    /// Explain this symptom, by its number in the list of failures [default: the most harmful, or the one for
    /// which a series kept this run]
    #[arg(long, value_name = "NUMBER")]
    symptom: Option<NonZeroUsize>,
}

pub(super) fn run(args: &ExplainArgs) -> Result<ExitCode> {
    if args.symptom.is_none()
        && let Some(comparison) = series_at(&args.run).and_then(|series| ComparedSides::read(&series))
    {
        super::print(&wrap::prose_for_stream(&both_sides(&comparison), std::io::stdout()))?;
        // If a run has failed, its explanation follows.
        if locate(&args.run).is_err() {
            return Ok(comparison.status.into());
        }
        super::print("\n")?;
    }

    let (verdict, text) = live::while_busy("explain", &args.run, || explanation(args))?;
    super::conclude(verdict, super::print(&text))
}

/// Judges a run or history, and returns the verdict and the page.
fn explanation(args: &ExplainArgs) -> Result<(Verdict, String)> {
    let record = Record::open(&args.run, &CheckOptions::default())?;
    let judgement = record.judge(Budget::default());

    // The explanation of another tool's history begins with the name of its file.
    let mut opened = if record.is_imported() {
        String::new()
    } else {
        format!("{}\n", one_line(&super::short_path(&record.path)))
    };
    let Record { evidence, plan, run, .. } = record;
    let settings: Vec<_> = plan.iter().flat_map(settings::notable).collect();
    if !settings.is_empty() {
        opened += &format!("with {}\n", one_line(&settings.join(", ")));
    }

    let symptoms = judgement.failures.iter().flatten().count();
    if let Some(number) = args.symptom.filter(|number| number.get() > symptoms) {
        return Err(Error::usage(format!("there is no symptom {number}; the run has {symptoms}"))
            .help("omit --symptom for a list"));
    }
    let shown = args.symptom.map_or(judgement.shown, |number| number.get() - 1);

    let mut text =
        explain(checkers::CHECKERS, nemesis::faults::wording, &evidence, &judgement.findings, shown);
    if let Some(run) = &run
        && let Some(symptom) = judgement.failures.iter().flatten().nth(shown)
    {
        text.extend(crate::report::logs::before_violation(run, &evidence, symptom));
    }

    // Describe the faults, for example whether clients can still reach an isolated node.
    let injected = judgement.summary.faults.iter().filter(|fault| fault.installed + fault.indeterminate > 0);
    let faults = injected.filter_map(|fault| nemesis::faults::find(&fault.name).ok());
    let faults = faults.map(|fault| format!("  {}: {}\n", fault.name, fault.about)).collect::<String>();
    if !faults.is_empty() {
        text.push_str(&format!("\nFaults\n{faults}"));
    }

    // Report a planted bug, so that the reader does not look for another cause.
    let bug = plan.and_then(|plan| plan.settings.bug);
    if let Some(bug) = bug.as_deref().and_then(raft_kv::bugs::find) {
        text.push_str(&format!("\nPlanted bug\n  {}: {}\n", bug.name, bug.about));
    }

    if judgement.lacks_logs {
        text.push_str(&format!("\nLogs\n  {WITHOUT_LOGS}\n"));
    }

    let text = wrap::prose_for_stream(&text, std::io::stdout());
    Ok((judgement.verdict, opened + &text))
}

fn both_sides(comparison: &ComparedSides) -> String {
    let mut text = format!("ComparedSides\n  {}\n", one_line(&comparison.answer));
    for side in &comparison.sides {
        text += &format!("\nWhat happened with {} (seed {})\n", one_line(&side.label), side.seed);
        // The journal has only the story, which may be shortened. It must do if the run has been deleted.
        let mut lines: Vec<_> = side.story.iter().map(ToString::to_string).collect();
        if let Some(run) = &side.run
            && let Ok(record) = RunDir::open(run).and_then(|run| Record::from_run(&run))
        {
            let judgement = record.judge(Budget::default());
            let all = narrative::all(
                &record.evidence,
                nemesis::faults::wording,
                &judgement.failures,
                judgement.diagnosis(),
            );
            lines = vec![super::short_path(run)];
            lines.extend(all.iter().map(ToString::to_string));
        }
        for line in lines {
            text += &format!("  {}\n", one_line(&line));
        }
    }
    text
}

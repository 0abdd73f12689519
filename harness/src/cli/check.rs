//! `harness check`: checks recorded runs and history files. Starts no nodes.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::{self, ExitCode};

// Unlike the standard macro, this one does not panic if the pipe is closed.
use anstream::eprintln;
use checkers::{Finding, Verdict};
use evidence::level::Level;
use evidence::text::plain;
use import::{InitialValue, ModelName};
use systems::error::{Error, Result};

use crate::check::limits::{self, CheckLimits};
use crate::check::{Check, Judged, Progress, watch};
use crate::exit::Exit;
use crate::os::output::{Syntax, write_named};
use crate::report::{self, JudgedRun, live};
use crate::results::argument::LATEST;
use crate::results::history_source::STDIN;
use crate::results::judgement::unfinished;
use crate::results::locate::locate;
use crate::results::run_dir::RunDir;
use crate::run::reread::reread;
use crate::spec::Span;

#[derive(clap::Args)]
pub(super) struct Args {
    /// Runs, series (for their first failure), store directories of Jepsen such as store/etcd/latest, or
    /// history files in any known format, also as gzip or Zstandard; - is standard input
    #[arg(default_value = LATEST, value_name = "RUN|STORE|FILE")]
    runs: Vec<PathBuf>,
    /// Read the logs of a run again with the patterns of this description, and check a copy of the run with
    /// the new events
    #[arg(long, value_name = "FILE|NAME", conflicts_with = "watch")]
    system: Option<String>,

    /// Run the program `workload.check` of a run, although you have not run it before
    #[arg(long)]
    allow_programs: bool,
    /// Judge histories of other tools by this model, instead of the one that their operations show;
    /// `harness list models` describes the models
    #[arg(long, value_name = "MODEL")]
    model: Option<ModelName>,
    /// Consistency level that transactions must satisfy [default: that of the run, or strict-serializable];
    /// `harness list levels` describes the levels
    #[arg(long, value_name = "LEVEL")]
    consistency: Option<Level>,
    /// The value of every register, counter or set at the beginning, in EDN [default: empty]
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    initial: Option<InitialValue>,
    /// Stop checking a run or file after this time, such as 30s or 10m [default: after a fixed amount
    /// of work]
    #[arg(long, value_name = "TIME")]
    max_time: Option<Span>,
    /// Stop checking a run or file when the harness uses this much memory, such as 500M or 4G
    #[arg(long, value_name = "SIZE", value_parser = limits::bytes)]
    max_memory: Option<u64>,
    /// Check the history again while another program writes it, until it is invalid or until Ctrl-C; a
    /// history of the harness also until its end
    #[arg(long)]
    watch: bool,
    /// Also write the history to this file in Jepsen's EDN format, for Knossos and Elle; only for one run or
    /// file
    #[arg(long, value_name = "OUT")]
    export_edn: Option<PathBuf>,
    /// Also print the result of every checker, and all counters
    #[arg(long)]
    verbose: bool,
    /// Print the result of each run as one JSON object on standard output
    #[arg(long)]
    json: bool,
    /// Also draw the counterexample to this file; only for one run or file. Run directories always get a
    /// counterexample.svg
    #[arg(long, value_name = "OUT.svg")]
    picture: Option<PathBuf>,
}

pub(super) fn run(args: &Args) -> Result<ExitCode> {
    for (option, is_used) in [
        ("--picture", args.picture.is_some()),
        ("--export-edn", args.export_edn.is_some()),
        ("--watch", args.watch),
    ] {
        if is_used && args.runs.len() > 1 {
            return Err(Error::usage(format!("{option} can only be used with one run or file")));
        }
    }
    if args.watch && args.runs.iter().any(|path| path == Path::new(STDIN)) {
        return Err(Error::usage("--watch needs a file or a directory, not standard input"));
    }

    let mut runs = args.runs.clone();
    if let Some(name) = &args.system {
        let (system, _) = systems::find_version(name)?;
        for path in &mut runs {
            *path = reread(&RunDir::open(&locate(path)?)?, system)?.path().to_owned();
        }
    }

    let mut worst = Verdict::Valid;
    let mut result = Ok(());
    for path in &runs {
        let check = Check {
            path,
            model: args.model,
            initial: args.initial.clone(),
            level: args.consistency,
            limits: CheckLimits { time: args.max_time.map(Into::into), memory: args.max_memory },
            allows_programs: args.allow_programs,
            abort: &|limit| live::before_exit(|| abort(limit, path, args)),
        };

        // An error in one run must not prevent the verdicts of the others.
        let outcome = if check.limits.is_limited() && args.runs.len() > 1 {
            judge_in_child(&check, args).map(|verdict| worst = worst.max(verdict))
        } else {
            judge_here(&check, args).and_then(|judged| {
                worst = worst.max(judged.judgement.verdict);
                show(&judged, path, args)
            })
        };

        if outcome.is_err() {
            // Only one error can be returned, so the earlier ones are printed here.
            if let Err(earlier) = &result {
                super::print_error(earlier);
            }
            result = outcome;
        }
    }

    super::conclude(worst, result)
}

/// Judges a run or file in this process. A panic becomes an error, so that the next file is still judged.
fn judge_here(check: &Check<'_>, args: &Args) -> Result<Judged> {
    let judge = || {
        if args.watch {
            watch(check, show_progress)
        } else {
            live::while_busy("check", check.path, || check.judge())
        }
    };
    catch_unwind(AssertUnwindSafe(judge)).unwrap_or_else(|_| {
        let path = check.path.display();
        Err(Error::harness(format!("{path}: the check panicked; this is a bug in harness, please report it")))
    })
}

/// Judges a run or file in another process, because a limit can end the process, and because the memory of
/// one check must not count for the next one.
fn judge_in_child(check: &Check<'_>, args: &Args) -> Result<Verdict> {
    let path = check.path;
    let options = [
        args.max_time.map(|time| format!("--max-time={time}")),
        args.max_memory.map(|bytes| format!("--max-memory={}M", bytes >> 20)),
        args.consistency.map(|level| format!("--consistency={level}")),
        args.allow_programs.then(|| "--allow-programs".to_owned()),
        args.verbose.then(|| "--verbose".to_owned()),
        args.json.then(|| "--json".to_owned()),
    ];
    let options = check.history_options().chain(options.into_iter().flatten());
    let status = crate::run::child::this_program().arg("check").args(options).arg("--").arg(path).status();
    let unjudged = format!("{} was not judged", path.display());
    let status = status.map_err(|error| Error::harness(format!("{unjudged}: {error}")))?;
    match status.code().and_then(|code| Exit::from_repr(code as u8)) {
        Some(Exit::Success) => Ok(Verdict::Valid),
        Some(Exit::Invalid) => Ok(Verdict::Invalid),
        Some(Exit::Unknown) => Ok(Verdict::Unknown),
        Some(Exit::Usage) => Err(Error::usage(unjudged)),
        _ => Err(Error::harness(unjudged)),
    }
}

/// Prints the verdict, and writes the additional files that the options request.
fn show(judged: &Judged, path: &Path, args: &Args) -> Result<()> {
    let Judged { judgement, record } = judged;
    let short_path = super::short_path(record.run.as_ref().map_or(path, RunDir::path));
    let printed = if args.json {
        let run = record.plan.as_ref().map(|plan| JudgedRun { path: &short_path, plan });
        let mut object = report::object(judgement, run.as_ref());
        object["file"] = short_path.as_str().into();
        super::print(&format!("{object}\n"))
    } else {
        let next = match &record.plan {
            // No further command can read standard input again.
            Some(plan) if path != Path::new(STDIN) => super::next_steps(judgement, &record.path, plan),
            _ => report::NextSteps::default(),
        };
        let outcome = report::outcome(judgement, &next, args.verbose);
        super::print(&format!("{}\n{outcome}", plain::one_line(&short_path)))
    };

    match (&judgement.picture, &args.picture) {
        (Some(picture), Some(out)) => {
            write_named("--picture", out, picture, Syntax::Markup)?;
        }
        (None, Some(out)) => eprintln!(
            "warning: {} was not written, because there is no counterexample to draw",
            out.display()
        ),
        (_, None) => {}
    }

    if let Some(out) = &args.export_edn {
        if record.evidence.history.header().workloads().count() > 1 {
            return Err(Error::usage(
                "--export-edn: this run has several workloads, but Jepsen checks one model",
            )
            .help("record a run with a single --workload"));
        }
        let edn = import::to_edn(&record.evidence.history);
        write_named("--export-edn", out, &edn, Syntax::Foreign)?;
    }

    printed
}

fn show_progress(progress: Progress<'_>) {
    match progress {
        Progress::Waiting(error) => systems::terminal::eprint(&format!("  waiting: {}\n", error.message)),
        Progress::Judged(judgement) => {
            let operations = judgement.summary.operations;
            let count = operations.ok + operations.fail + operations.info;
            eprintln!("  {count} operations: {} so far", judgement.verdict_so_far());
        }
    }
}

/// Prints the limit that a check has reached, and ends the process.
fn abort(limit: Finding, path: &Path, args: &Args) {
    let text = if args.json {
        let mut object = report::object(&unfinished(limit), None);
        object["file"] = super::short_path(path).into();
        object.to_string()
    } else {
        let path = super::short_path(path);
        format!("{}\n  UNKNOWN  {}: {}", plain::one_line(&path), limit.checker, limit.summary)
    };
    let status = if super::print(&(text + "\n")).is_ok() { Exit::Unknown } else { Exit::Error };
    process::exit(status as i32);
}

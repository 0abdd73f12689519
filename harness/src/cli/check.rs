//! `harness check`: checks recorded runs and history files. Starts no nodes.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::{self, ExitCode};
use std::time::{Duration, Instant};

// Unlike the standard macro, this one does not panic if the pipe is closed.
use anstream::eprintln;
use checkers::{Budget, Finding, UnknownReason, Verdict};
use evidence::history::RunStage;
use evidence::level::Level;
use evidence::text::plain;
use import::{CheckOptions, InitialValue, ModelName};
use systems::error::{Error, Result};

use crate::cli::limits::{self, CheckLimits};
use crate::exit::Exit;
use crate::os::output::write_named;
use crate::os::stop::StopRequest;
use crate::plan::Plan;
use crate::report::files::judge_record;
use crate::report::{self, JudgedRun};
use crate::reproduce::local::admit_checker;
use crate::results::argument::{LATEST, Record};
use crate::results::history_source::{HistorySource, STDIN};
use crate::results::judgement::{Judgement, unfinished};
use crate::results::locate::locate;
use crate::results::run_dir::RunDir;
use crate::run::own_checker;
use crate::run::reread::reread;
use crate::spec::Span;
use crate::workload::CUSTOM;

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
    /// Stop checking a run or file after this time, such as 30s or 10m; without a limit, the work is limited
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

impl Args {
    fn limits(&self) -> CheckLimits {
        CheckLimits { time: self.max_time.map(Into::into), memory: self.max_memory }
    }

    /// Returns the options that say how to judge the history of another tool.
    fn history_options(&self) -> impl Iterator<Item = String> {
        let options = [
            self.model.map(|model| format!("--model={model}")),
            self.initial.as_ref().map(|initial| format!("--initial={initial}")),
        ];
        options.into_iter().flatten()
    }

    /// Fails if an option was given that has no effect on the runs and histories of the harness.
    fn refuse_history_options(&self, path: &Path) -> Result<()> {
        let Some(option) = self.history_options().next() else { return Ok(()) };
        let message = format!(
            "{option} has no effect on {}, because its workload determines the checks",
            path.display()
        );
        Err(Error::usage(message).help("convert the history with --export-edn, and check the result"))
    }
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
        // An error in one run must not prevent the verdicts of the others.
        let outcome = if args.limits().is_limited() && args.runs.len() > 1 {
            judge_in_child(path, args).map(|verdict| worst = worst.max(verdict))
        } else {
            judge_here(path, args).and_then(|judged| {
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
fn judge_here(path: &Path, args: &Args) -> Result<Judged> {
    let check = || if args.watch { watch(path, args) } else { judge(path, args) };
    catch_unwind(AssertUnwindSafe(check)).unwrap_or_else(|_| {
        let path = path.display();
        Err(Error::harness(format!("{path}: the check panicked; this is a bug in harness, please report it")))
    })
}

/// Judges a run or file in another process, because a limit can end the process, and because the memory of
/// one check must not count for the next one.
fn judge_in_child(path: &Path, args: &Args) -> Result<Verdict> {
    let options = [
        args.max_time.map(|time| format!("--max-time={time}")),
        args.max_memory.map(|bytes| format!("--max-memory={}M", bytes >> 20)),
        args.consistency.map(|level| format!("--consistency={level}")),
        args.allow_programs.then(|| "--allow-programs".to_owned()),
        args.verbose.then(|| "--verbose".to_owned()),
        args.json.then(|| "--json".to_owned()),
    ];
    let options = args.history_options().chain(options.into_iter().flatten());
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

/// The result for a run or file.
struct Judged {
    judgement: Judgement,
    record: Record,
}

/// Prints the verdict, and writes the additional files that the options request.
fn show(judged: &Judged, path: &Path, args: &Args) -> Result<()> {
    let Judged { judgement, record } = judged;
    let short_path = super::short_path(record.run.as_ref().map_or(path, RunDir::path));
    let printed = if args.json {
        let run = record.plan.as_ref().map(|plan| JudgedRun { path: &short_path, plan });
        super::print(&format!("{}\n", report::object(judgement, run.as_ref())))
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
            write_named("--picture", out, picture, |old| old.starts_with(b"<svg"))?;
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
        write_named("--export-edn", out, &edn, |_| false)?;
    }
    printed
}

fn judge(path: &Path, args: &Args) -> Result<Judged> {
    let reached_limit = |limit: &str| {
        Finding::unknown(
            UnknownReason::Undecided,
            format!("{limit} was reached before the check was complete"),
        )
        .by("limit")
    };
    let exit = |limit: &str| {
        let finding = reached_limit(limit);
        let text = if args.json {
            report::object(&unfinished(finding), None).to_string()
        } else {
            format!(
                "{}\n  UNKNOWN  {}: {}",
                plain::one_line(&super::short_path(path)),
                finding.checker,
                finding.summary
            )
        };
        let status = if super::print(&(text + "\n")).is_ok() { Exit::Unknown } else { Exit::Error };
        process::exit(status as i32);
    };
    let (judged, reached) = args.limits().run(|budget| judge_within(path, args, budget), exit);
    let mut judged = judged?;
    if let Some(limit) = reached
        && judged.judgement.verdict == Verdict::Unknown
    {
        judged.judgement.findings.insert(0, reached_limit(&limit));
    }
    Ok(judged)
}

fn judge_within(path: &Path, args: &Args, budget: Budget) -> Result<Judged> {
    let options =
        CheckOptions { model: args.model, level: args.consistency, initial: args.initial.clone(), budget };
    let mut record = match HistorySource::find(path) {
        Some(growing) if args.watch && !is_finished(path) => Record::of_history(&growing, &options)?,
        _ => Record::open(path, &options)?,
    };
    if !record.is_imported() {
        args.refuse_history_options(path)?;
    }
    let evidence = &mut record.evidence;
    let has_checker = |plan: &&Plan| plan.workload == CUSTOM.name && plan.system().workload.is_some();
    if let Some(plan) = record.plan.as_ref().filter(has_checker) {
        let plan = admit_checker(plan, &record.path, args.allow_programs)?;
        evidence.checker_output = own_checker::check(&plan, record.run.as_ref(), &evidence.history)?;
    }
    if let Some(level) = args.consistency {
        evidence.expectations.consistency = level.into();
    }
    // The files of a run must show the verdict for its plan, so a check by another level or with a limit
    // writes none.
    let is_as_planned = args.consistency.is_none() && budget.stop.is_none();
    let judgement = if is_as_planned { judge_record(&record, false) } else { record.judge(budget) };
    Ok(Judged { judgement, record })
}

/// The minimum time between two checks of a growing history.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// Judges a history whenever it has grown. Returns the last judgement when the history is invalid or
/// complete, or when the user presses Ctrl-C.
fn watch(path: &Path, args: &Args) -> Result<Judged> {
    let runtime = crate::os::runtime()?;
    let stop = StopRequest::on_signals(&runtime)?;
    if is_finished(path) {
        return judge(path, args);
    }
    let mut size = None;
    let mut latest: Option<Judged> = None;
    loop {
        let grown =
            HistorySource::find(path).map(|source| source.bytes()).filter(|bytes| Some(*bytes) != size);
        let started = Instant::now();
        if grown.is_some() {
            size = grown;
            match judge(path, args) {
                Ok(judged) => {
                    let verdict = judged.judgement.verdict_so_far();
                    let operations = judged.judgement.summary.operations;
                    let count = operations.ok + operations.fail + operations.info;
                    eprintln!("  {count} operations: {verdict} so far");
                    // Only the harness records the end. It adds the elections afterwards, also to an
                    // interrupted run.
                    let history = &judged.record.evidence.history;
                    let has_ended =
                        history.stage_start(RunStage::End).is_some() && !judged.record.lacks_appendix();
                    let is_complete = has_ended || history.appendix().is_some();
                    latest = Some(judged);
                    if verdict == Verdict::Invalid || is_complete {
                        break;
                    }
                }
                // The other program may not have written the first event yet.
                Err(error) if latest.is_none() => eprintln!("  waiting: {}", error.message),
                Err(error) => return Err(error),
            }
        }
        // After a long check, wait equally long, so that this program uses at most half of a core.
        let pause = WATCH_INTERVAL.max(started.elapsed());
        if !runtime.block_on(stop.sleep(pause)) {
            break;
        }
    }
    latest.ok_or_else(|| Error::usage(format!("{} contains no history yet", path.display())))
}

/// Whether the path names a run that has been judged.
fn is_finished(path: &Path) -> bool {
    locate(path).is_ok_and(|run| run.join("findings.json").is_file())
}

//! `harness suite`, also called `nightly`, and `harness init`.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::builder::NonEmptyStringValueParser;

use crate::error::{Error, Result};
use crate::series::suite::{FILES, Suite, cases};
use crate::series::{NightlyOptions, Shard};
use crate::spec::{ClusterSpec, Mode, RunSpec, Span};

/// The file that is used if none is named.
const FILE: &str = "nightly.toml";

#[derive(clap::Args)]
pub(super) struct SuiteArgs {
    /// File of a suite, or the name of a built-in one (`harness list suites`) [default: nightly.toml if it exists, or nightly]
    #[arg(value_name = "FILE|NAME", value_parser = NonEmptyStringValueParser::new())]
    suite: Option<String>,
    /// Run only these entries; `etcd-*` selects all that begin with `etcd-`
    #[arg(value_name = "ENTRY", value_parser = NonEmptyStringValueParser::new())]
    entries: Vec<String>,
    /// List the cases with their options and expectations, and exit
    #[arg(long, conflicts_with_all = ["json", "print_spec", "budget", "shard", "jobs", "keep_files"])]
    list: bool,
    /// Run the entries with these options instead of their own variations, such as system=./mykv.toml; can be repeated
    #[arg(long, value_name = "LIST", value_parser = crate::spec::list)]
    vary: Vec<String>,
    /// Run all entries in this mode
    #[arg(long)]
    mode: Option<Mode>,
    /// Allow the file to start programs that you have not run before
    #[arg(long)]
    allow_programs: bool,
    /// Date of this nightly series, from which the seeds come [default: today, UTC]
    #[arg(long, value_name = "DATE")]
    night: Option<String>,
    /// Part of the series for this machine, such as 2/8; `harness report` merges the shards
    #[arg(long, value_name = "I/N", value_parser = Shard::parse, help_heading = super::series::HEADING)]
    shard: Option<Shard>,
    /// Time for shrinking each new failure; 0 shrinks none [default: half of the budget, but 1m to 10m]
    ///
    /// Replays and shrinking together get at most a quarter of a night
    #[arg(long, value_name = "TIME", help_heading = super::series::HEADING)]
    shrink_budget: Option<Span>,
    #[command(flatten)]
    cluster: ClusterSpec,
    #[command(flatten)]
    nightly: NightlyOptions,
    #[command(flatten)]
    series: super::series::SeriesArgs,
}

#[derive(clap::Args)]
pub(super) struct Init {
    /// File for the suite; it must not exist
    #[arg(default_value = FILE, value_name = "FILE")]
    file: PathBuf,
    /// Description file, which is written unless it exists, or the name of a system
    #[arg(long, default_value = "mykv.toml", value_name = "FILE|NAME", value_parser = NonEmptyStringValueParser::new())]
    system: String,
}

impl SuiteArgs {
    pub(super) fn suite(&self) -> Result<Suite> {
        let default = if Path::new(FILE).exists() { FILE } else { FILES[0].0 };
        let mut suite = Suite::find(self.suite.as_deref().unwrap_or(default))?;
        suite.select(&self.entries)?;
        suite.vary(&self.vary);
        let given = RunSpec { cluster: self.cluster.clone(), mode: self.mode, ..RunSpec::default() };
        suite.is_changed |= given != RunSpec::default() || self.series.seed.is_some();
        for entry in &mut suite.entries {
            entry.run = given.over(&entry.run);
        }
        Ok(suite)
    }
}

pub(super) fn run(args: &SuiteArgs) -> Result<ExitCode> {
    let suite = args.suite()?;
    if args.list {
        let lines = cases(&suite.entries)?.into_iter().map(|case| {
            let (search, about) =
                (if case.is_search() { " (as a search)" } else { "" }, &suite.entries[case.entry].about);
            format!(
                "  {}\n    harness test {}{search}\n    {}",
                case.name,
                case.spec.to_options(),
                format!("{}; {about}", case.expect.to_text()).trim_end_matches("; ")
            )
        });
        return super::print_wrapped(&(lines.collect::<Vec<_>>().join("\n") + "\n"))
            .map(|()| ExitCode::SUCCESS);
    }
    let has_seeds = args.series.seed.is_some() || suite.entries.iter().all(|entry| entry.seed.is_some());
    super::refuse_unused("with fixed seeds", &[("--night", has_seeds && args.night.is_some())])?;
    args.nightly.check("with fixed seeds, or for a part of a suite", suite.is_night())?;
    let mut options = args.series.options();
    options.night = args.night.clone().unwrap_or(options.night);
    options.allows_programs = args.allow_programs || suite.is_built_in;
    options.shard = args.shard.unwrap_or(Shard::WHOLE);
    options.shrink_budget = args.shrink_budget.map(Into::into);
    options.nightly = args.nightly.clone();
    args.series.run(suite, &options)
}

pub(super) fn init(args: &Init) -> Result<ExitCode> {
    let create = |path: &Path, text: &str| {
        File::create_new(path).and_then(|mut file| file.write_all(text.as_bytes())).map_err(|error| {
            Error::usage(format!("cannot write {}: {error}", path.display()))
                .help("choose a file that does not exist")
        })
    };
    let (description, suite) = (Path::new(&args.system), super::short_path(&args.file));
    let is_new =
        description.extension().is_some_and(|extension| extension == "toml") && !description.exists();
    if !is_new {
        systems::find_version(&args.system)?;
    }
    create(
        &args.file,
        &include_str!("init/suite.toml")
            .replace("\"mykv.toml\"", &toml::Value::from(&*args.system).to_string()),
    )?;
    if is_new {
        let name = description
            .file_stem()
            .and_then(|stem| stem.to_str())
            .filter(|name| systems::names::is_plain_name(name));
        create(description, &include_str!("init/description.toml").replace("mykv", name.unwrap_or("mykv")))?;
        let file = super::path_argument(description);
        super::print(&format!(
            "  {file} was written; edit it until `harness doctor --system {file}` boots your system\n"
        ))?;
    }
    super::print(&format!("  {suite} was written; `harness nightly {suite}` runs it\n"))
        .map(|()| ExitCode::SUCCESS)
}

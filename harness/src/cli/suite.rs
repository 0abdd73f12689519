//! `harness suite`, `harness nightly` and `harness init`.
//!
//! `suite` and `nightly` both run a suite. A night always tracks failures, whatever its options, and `suite`
//! never does.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::SystemTime;

use clap::builder::NonEmptyStringValueParser;
use evidence::Observable;
use systems::error::{Error, Result};
use systems::shell::quoted;

use crate::results::run_dir::date;
use crate::series::suite::{NIGHTLY, Suite, SuiteCommand, cases};
use crate::series::{NightlyOptions, SeriesOptions, Shard};
use crate::spec::{ClusterSpec, Mode, RunSpec};

/// The suite of a night, unless another is named.
const FILE: &str = "nightly.toml";

#[derive(clap::Args)]
pub(super) struct SuiteArgs {
    /// Folder of tests, one test, file of a suite, or the name of a built-in suite (`harness list suites`)
    #[arg(value_name = "PATH|NAME", value_parser = NonEmptyStringValueParser::new())]
    suite: String,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(clap::Args)]
pub(super) struct NightlyArgs {
    /// File of a suite [default: nightly.toml; with --system, the suite that `harness init` writes]
    #[arg(value_name = "FILE", value_parser = NonEmptyStringValueParser::new())]
    file: Option<String>,
    /// Date of this night, from which the seeds come [default: today, UTC]
    #[arg(long, value_name = "DATE")]
    night: Option<String>,
    #[command(flatten)]
    nightly: NightlyOptions,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(clap::Args)]
struct CommonArgs {
    /// Run only these entries, or the tests of these promises; `etcd-*` selects all that begin with `etcd-`
    #[arg(value_name = "ENTRY", value_parser = NonEmptyStringValueParser::new())]
    entries: Vec<String>,
    /// List the cases with their options and expectations, and exit
    #[arg(long, conflicts_with_all = ["json", "print_spec", "budget", "shard", "jobs", "keep_files"])]
    list: bool,
    /// Run the entries with these options instead of their own variations, such as system=./mykv.toml; can be
    /// repeated. If an entry lists other variations, these must be valid
    #[arg(long, value_name = "LIST", value_parser = crate::spec::list)]
    vary: Vec<String>,
    /// Run all entries in this mode
    #[arg(long)]
    mode: Option<Mode>,
    /// Allow the file to start programs that you have not run before
    #[arg(long)]
    allow_programs: bool,
    /// Part of the series for this machine, such as 2/8; `harness report` merges the shards
    #[arg(long, value_name = "I/N", value_parser = Shard::parse, help_heading = super::series::HEADING)]
    shard: Option<Shard>,
    #[command(flatten)]
    cluster: ClusterSpec,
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
        let mut suite = self.common.suite(&self.suite)?;
        if suite.entries.iter().any(|entry| entry.test().is_some()) {
            suite.command =
                Some(SuiteCommand { suite: quoted(&self.suite), options: self.common.run_options() });
        }
        Ok(suite)
    }
}

impl NightlyArgs {
    fn suite(&self) -> Result<Suite> {
        match (&self.file, &self.common.cluster.system) {
            (Some(file), _) => self.common.suite(file),
            (None, Some(system)) => {
                let mut suite = self.common.suite(NIGHTLY.0)?;
                if lacks_elections(system) && self.common.entries.is_empty() {
                    suite.entries.retain(|entry| entry.test().is_none());
                }
                Ok(suite)
            }
            (None, None) if Path::new(FILE).exists() => self.common.suite(FILE),
            (None, None) => Err(Error::usage(format!(
                "this directory has no {FILE}, so there is nothing to test"
            ))
            .help("name the file of a suite, or a system with --system; `harness init` writes a suite")),
        }
    }
}

impl CommonArgs {
    /// Reads a suite, and applies the options to it.
    fn suite(&self, name: &str) -> Result<Suite> {
        let mut suite = Suite::find_entries(name, &self.entries)?;
        suite.vary(&self.vary);
        suite.set_options(&self.given());
        crate::series::complete_samples(&mut suite)?;
        Ok(suite)
    }

    fn given(&self) -> RunSpec {
        RunSpec { cluster: self.cluster.clone(), mode: self.mode, ..RunSpec::default() }
    }

    /// The options that determine the runs, as words for a shell.
    fn run_options(&self) -> String {
        let mut words = vec![self.given().to_options()];
        words.extend(self.vary.iter().map(|variation| format!("--vary {}", quoted(variation))));
        words.extend(self.series.seed.map(|seed| format!("--seed {seed}")));
        words.extend(self.series.runs.map(|runs| format!("--runs {runs}")));
        words.extend(self.allow_programs.then(|| "--allow-programs".to_owned()));
        words.join(" ").trim_start().to_owned()
    }

    fn options(&self, suite: &Suite) -> SeriesOptions {
        SeriesOptions {
            allows_programs: self.allow_programs || !suite.may_name_programs,
            shard: self.shard.unwrap_or(Shard::WHOLE),
            ..self.series.options()
        }
    }
}

pub(super) fn run(args: &SuiteArgs) -> Result<ExitCode> {
    let suite = args.suite()?;
    if args.common.list {
        return list(&suite);
    }
    let options = args.common.options(&suite);
    args.common.series.run(suite, &options)
}

pub(super) fn nightly(args: &NightlyArgs) -> Result<ExitCode> {
    // All nights have one directory, so that renaming the file of the suite loses no failure.
    let suite = Suite { name: NIGHTLY.0.to_owned(), ..args.suite()? };
    if args.common.list {
        return list(&suite);
    }
    let options = SeriesOptions { nightly: args.nightly.clone(), ..args.common.options(&suite) };
    let date = args.night.clone().unwrap_or_else(|| date(SystemTime::now()));
    args.common
        .series
        .run_with(suite, &options, |suite, options| crate::series::run_night(suite, options, &date))
}

/// Whether the logs of a system show no Raft elections, so that the built-in tests are not for it.
fn lacks_elections(system: &str) -> bool {
    let cluster = ClusterSpec { system: Some(system.to_owned()), ..ClusterSpec::default() };
    cluster.system().is_ok_and(|(system, _)| !system.shown.contains(Observable::Role))
}

fn list(suite: &Suite) -> Result<ExitCode> {
    let mut text = String::new();
    for case in cases(&suite.entries)? {
        let search = if case.is_search() { " (as a search)" } else { "" };
        let expected = format!("{}; {}", case.expect.to_text(), suite.entries[case.entry].about);
        text += &format!(
            "  {}\n    harness test {}{search}\n    {}\n",
            case.name,
            case.spec.to_options(),
            expected.trim_end_matches("; ")
        );
        for rule in suite.entries[case.entry].test().iter().flat_map(|test| &test.rules) {
            text += &format!("    aims at: {}\n", rule.cited(&rule.statement));
        }
    }
    super::print_wrapped(&text).map(|()| ExitCode::SUCCESS)
}

pub(super) fn init(args: &Init) -> Result<ExitCode> {
    let create = |path: &Path, text: &str| {
        File::create_new(path).and_then(|mut file| file.write_all(text.as_bytes())).map_err(|error| {
            Error::usage(format!("cannot write {}: {error}", path.display()))
                .help("choose a file that does not exist")
        })
    };

    let description = Path::new(&args.system);
    let suite = super::short_path(&args.file);
    let is_new =
        description.extension().is_some_and(|extension| extension == "toml") && !description.exists();
    if !is_new {
        systems::find_version(&args.system)?;
    }

    let system = format!("{} # the system", toml::Value::from(&*args.system));
    let mut text = NIGHTLY.1.replace("\"raft-kv\" # the system", &system);
    if !is_new && lacks_elections(&args.system) {
        text = text.replace("\ninclude = ", "\n# include = ");
    }
    create(&args.file, &text)?;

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

    super::print(&format!("  {suite} was written; `harness nightly {suite} --allow-programs` runs it\n"))
        .map(|()| ExitCode::SUCCESS)
}

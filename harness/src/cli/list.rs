//! `harness list`: prints the names and descriptions of faults, checkers, counters, systems, workloads,
//! scenarios, tests, bugs, models of recorded histories, and consistency levels. It also prints the file of a
//! built-in test, or a page of the manual.

use std::path::Path;
use std::process::ExitCode;

use clap::ValueEnum;
use clap::builder::NonEmptyStringValueParser;
use evidence::level::Level;
use import::MODELS;
use nemesis::faults::FAULTS;
use nemesis::faults::selection::GROUPS;
use systems::error::{Error, Result};
use systems::parameters::Parameter;
use systems::{System, names};

use crate::series::suite::{Entry, Suite};
use crate::spec::faults::{check_machine, check_support, machine, opt_in_reason};
use crate::spec::{scenario, test_file};
use crate::workload::WORKLOADS;

/// A page of the manual. Messages name pages, and an installed program has no checkout to find them in.
#[derive(Debug)]
pub struct Page {
    /// The file name, by which `harness list docs` selects the page.
    pub name: &'static str,
    /// Its subject, for the list of pages.
    pub about: &'static str,
    /// The content of the file.
    pub text: &'static str,
}

#[derive(clap::Args)]
pub(super) struct ListArgs {
    /// What to list; without it, the choices are shown
    #[arg(value_name = "KIND")]
    kind: Option<ListKind>,
    /// For `tests` and `docs`: print this test or page, such as raft/half or description.md
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// For `faults` and `parameters`: the system whose faults or parameters are shown
    #[arg(long, default_value = "raft-kv", value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    system: String,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ListKind {
    /// what the nemesis can do, with the settings of each fault
    Faults,
    /// names for several faults, for --faults
    Groups,
    /// the nodes that a fault can hit
    Targets,
    /// the promises that are checked
    Checkers,
    /// what a run counts, and a scenario can wait for
    Counters,
    /// the systems that come with the harness
    Systems,
    /// their releases, and which of them are downloaded
    Versions,
    /// the settings of a system, for --param
    Parameters,
    /// what the clients can do
    Workloads,
    /// named sequences of faults, and the phases of the search
    Scenarios,
    /// tables of runs, for `harness suite`
    Suites,
    /// the built-in tests; with a name, the file of that test
    Tests,
    /// what --bug can plant in raft-kv
    Bugs,
    /// the data types of other tools' histories, for `harness check`
    Models,
    /// the levels of consistency and isolation
    Levels,
    /// the pages of the manual; with a name, that page
    Docs,
}

pub(super) fn run(args: &ListArgs, book: &[Page]) -> Result<ExitCode> {
    let (system, _) = systems::find_version(&args.system)?;
    let is_general = !matches!(args.kind, Some(ListKind::Faults | ListKind::Parameters));
    super::refuse_unused("on this list", &[("--system", is_general && args.system != "raft-kv")])?;
    if let Some(name) = &args.name {
        let has_texts = matches!(args.kind, Some(ListKind::Tests | ListKind::Docs));
        super::refuse_unused("on this list", &[(name, !has_texts)])?;
        let text = if args.kind == Some(ListKind::Docs) { page_text(name, book)? } else { test_text(name)? };
        return super::print(text).map(|()| ExitCode::SUCCESS);
    }

    let rows = match args.kind {
        Some(ListKind::Faults) => {
            super::print(FAULTS_HELP)?;
            // A defect of the probe is an error, and no missing capability.
            machine()?;
            items(ListKind::Faults, system, book)
        }
        Some(kind) => items(kind, system, book),
        None => {
            super::print("Choose a subject, as in `harness list faults`:\n\n")?;
            let kinds = ListKind::value_variants().iter().filter_map(ValueEnum::to_possible_value);
            kinds
                .map(|kind| {
                    item(kind.get_name(), &kind.get_help().map(ToString::to_string).unwrap_or_default())
                })
                .collect()
        }
    };
    super::print_wrapped(&table(&rows)).map(|()| ExitCode::SUCCESS)
}

const FAULTS_HELP: &str = "Select faults with --faults NAME[:TARGET][:SETTING=VALUE],…, for example --faults kill,delay:leader:delay_ms=100.\n\
    Without a target or setting, each injection chooses one of those listed here at random.\n\n";

/// Formats names and their descriptions as two columns. A name that ends with a colon is a heading.
fn table(rows: &[(String, String)]) -> String {
    let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let row = |(name, about): &(String, String)| {
        if name.ends_with(':') { format!("\n{name}\n") } else { format!("  {name:<width$}  {about}\n") }
    };
    rows.iter().map(row).collect()
}

/// Lists each fault with its group, its targets and its settings, and shows which faults this machine or this
/// system does not support.
fn faults(system: &System) -> Vec<(String, String)> {
    let mut rows = Vec::new();
    for fault in FAULTS {
        let mut line = |name: &str, value: &str| rows.push((name.to_owned(), value.to_owned()));
        line(fault.name, fault.about);
        if let Err(Error { message: reason, .. }) = check_support(fault, system).and(check_machine(fault)) {
            line("", &format!("NOT SUPPORTED HERE: {reason}"));
        }
        match opt_in_reason(fault, system) {
            Some(reason) => line("", &format!("in no group: {reason}")),
            None => line("", &format!("group: {}", fault.group)),
        }
        let targets = fault.targets.iter().map(ToString::to_string).collect::<Vec<_>>();
        line("", &format!("targets: {}", targets.join(", ")));
        for parameter in fault.params {
            line("", &format!("{}: {} ({})", parameter.name, parameter.about, parameter.range));
        }
    }
    rows
}

/// The description of a system, with the versions that can be downloaded.
fn about(system: &System) -> String {
    match &system.download[..] {
        [] => system.about.to_owned(),
        packages => {
            let versions = packages.iter().map(|package| package.version.as_str()).collect::<Vec<_>>();
            format!("{} ({})", system.about, versions.join(", "))
        }
    }
}

fn items(kind: ListKind, system: &System, book: &[Page]) -> Vec<(String, String)> {
    match kind {
        ListKind::Faults => faults(system),
        ListKind::Groups => GROUPS.iter().map(|(name, about)| item(name, about)).collect(),
        ListKind::Targets => nemesis::targets::ABOUT.iter().map(|(name, about)| item(name, about)).collect(),
        ListKind::Checkers => {
            checkers::CHECKERS.iter().map(|checker| item(checker.name, checker.about)).collect()
        }
        ListKind::Counters => {
            evidence::timeline::COUNTERS.iter().map(|counter| item(counter.name, counter.about)).collect()
        }
        ListKind::Systems => systems::all().map(|system| item(&system.name, &about(system))).collect(),
        ListKind::Versions => versions(),
        ListKind::Suites => {
            Suite::names().filter_map(|name| Some(item(name, &Suite::find(name).ok()?.about))).collect()
        }
        ListKind::Tests => tests(),
        ListKind::Parameters => parameters(system),
        ListKind::Workloads => WORKLOADS.iter().map(|workload| item(workload.name, workload.about)).collect(),
        ListKind::Scenarios => scenarios(),
        ListKind::Bugs => raft_kv::bugs::BUGS
            .iter()
            .map(|bug| item(bug.name, &format!("{} (breaks {})", bug.about, bug.breaks.join(", "))))
            .collect(),
        ListKind::Models => MODELS.iter().map(|(_, name, _, about)| item(name, about)).collect(),
        ListKind::Levels => Level::all().map(|level| item(&level.name(), &level.about())).collect(),
        ListKind::Docs => book.iter().map(|page| item(page.name, page.about)).collect(),
    }
}

fn item(name: &str, about: &str) -> (String, String) {
    (name.to_owned(), about.to_owned())
}

/// Lists each version that can be downloaded, with its place in the cache.
fn versions() -> Vec<(String, String)> {
    let mut rows = Vec::new();
    for system in systems::all() {
        for package in &system.download {
            let place = match systems::fetch::cached(system, package) {
                Ok(Some(program)) => program.path.display().to_string(),
                Ok(None) => "not downloaded".to_owned(),
                Err(error) => format!("damaged: {}", error.message),
            };
            rows.push((
                format!("{}@{}", system.name, package.version),
                format!("{}; {place}", package.source()),
            ));
        }
    }
    rows
}

fn parameters(system: &System) -> Vec<(String, String)> {
    if system.parameters.is_empty() {
        return vec![item(&system.name, "has no parameters; choose a system with --system")];
    }
    let mut rows = Vec::new();
    for (name, Parameter { about, values, default, tries }) in &system.parameters {
        let tried = tries.iter().map(|value| &*value.0).collect::<Vec<_>>().join(", ");
        let tried = if tried.is_empty() { tried } else { format!("; a search tries {tried}") };
        rows.push(item(name, &format!("{about} ({values}; default: {}{tried})", default.0)));
    }
    rows
}

fn scenarios() -> Vec<(String, String)> {
    let mut rows = Vec::new();
    for (topic, scenarios) in scenario::by_topic() {
        rows.push(item(&format!("{topic}:"), ""));
        rows.extend(scenarios.iter().map(|scenario| item(&scenario.name, &scenario.about)));
    }
    rows.push(item("steps of tests:", ""));
    rows.push(item("SUITE/TEST", "such as raft/half; `harness list tests` shows all"));
    rows.push(item("phases of the search:", ""));
    rows.extend(crate::search::phases().map(|(phase, about)| item(&format!("{phase}+FAULT"), about)));
    rows
}

fn tests() -> Vec<(String, String)> {
    let mut rows = Vec::new();
    for suite in test_file::built_in_folders().flat_map(Suite::find) {
        rows.push(item(&format!("{}:", suite.name), ""));
        let mut tests: Vec<_> = suite.entries.iter().filter_map(Entry::test).collect();
        tests.dedup_by_key(|test| &test.test);
        for test in tests {
            let names = std::iter::once(&*test.test).chain(std::iter::repeat(""));
            rows.extend(names.zip(&test.rules).map(|(name, rule)| item(name, &rule.statement)));
        }
    }
    rows
}

/// Returns the file of a built-in test. Its name may lack the suite, if only one suite has such a test.
fn test_text(wanted: &str) -> Result<&'static str> {
    let is_wanted = |name: &&str| Path::new(name).ends_with(wanted);
    match test_file::built_in_names().filter(is_wanted).collect::<Vec<_>>()[..] {
        [] => Err(names::unknown("test", wanted, test_file::built_in_names(), "harness list tests")),
        [name] => Ok(test_file::built_in_text(name).expect("it is built in")),
        [one, other, ..] => Err(Error::usage(format!("several tests are named `{wanted}`"))
            .help(format!("name {one} or {other}"))),
    }
}

/// Returns a page of the manual. Its name may lack the extension, or be a path as in the links between pages.
fn page_text(wanted: &str, book: &[Page]) -> Result<&'static str> {
    let stem = Path::new(wanted).file_stem();
    let page = book.iter().find(|page| Path::new(page.name).file_stem() == stem);
    page.map(|page| page.text)
        .ok_or_else(|| names::unknown("page", wanted, book.iter().map(|page| page.name), "harness list docs"))
}

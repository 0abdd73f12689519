//! Checks every command line in the documentation and in the suites: its options, and their names and values.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Parser;
use systems::error::{Error, Result};

use super::{Cli, Command};
use crate::failures::Saved;
use crate::plan::Planner;
use crate::plan::consent::Admitted;
use crate::search::selection;
use crate::series::suite::{Suite, cases};
use crate::spec::faults::this_machine;
use crate::spec::{RunSpec, Searching};

/// The directories of the finds. The archive of a release lacks the second.
const FINDS: [&str; 2] = ["docs/finds", "docs/finds/embargoed"];

/// Tests run in the directory of their crate.
fn in_repository(path: &str) -> String {
    format!("../{path}")
}

/// Whether a word names a suite or a scenario in the repository, and not a file of the reader.
fn is_ours(word: &str) -> bool {
    word.starts_with("harness/suites/") || word.starts_with("docs/")
}

/// The files with this extension in a directory of the repository.
fn files(directory: &str, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(in_repository(directory)).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.extension() == Some(extension.as_ref())).collect()
}

/// The arguments of every `harness` command in a page. Words in capitals and words with `…` are placeholders.
fn commands(page: &str) -> Vec<Vec<&str>> {
    let shells = page.lines().filter_map(|line| line.trim_start().strip_prefix("$ "));
    let inline = page
        .lines()
        .filter(|line| !line.starts_with("$ "))
        .flat_map(|line| line.split('`').skip(1).step_by(2));
    let commands = shells.chain(inline).filter_map(|command| {
        let command = command.split(" #").next()?.split(" | ").next()?.split(" > ").next()?;
        let arguments = ["harness ", "cargo run -- "].iter().find_map(|start| command.strip_prefix(start))?;
        // Every second part is in quotes, and is one word.
        let parts = arguments.split('\'').enumerate();
        let words: Vec<_> = parts
            .flat_map(|(position, part)| match position % 2 {
                0 => part.split_whitespace().collect(),
                _ => vec![part],
            })
            .collect();
        let is_placeholder = |word: &&str| {
            word.contains('…') || word.chars().all(|c| c.is_ascii_uppercase() || "_@|".contains(c))
        };
        (!words.iter().any(is_placeholder) && words[0] != "raft-kv").then_some(words)
    });
    commands.collect()
}

fn check(words: &[&str]) -> Result<()> {
    use clap::error::ErrorKind::{DisplayHelp, DisplayVersion, InvalidValue, MissingRequiredArgument};
    let cli = match Cli::try_parse_from(["harness"].iter().chain(words)) {
        Ok(cli) => cli,
        // A sentence may name a command, or one of its options, without the arguments.
        Err(error) if matches!(error.kind(), DisplayHelp | DisplayVersion | MissingRequiredArgument) => {
            return Ok(());
        }
        Err(error) if error.kind() == InvalidValue && words[words.len() - 1].starts_with("--") => {
            return Ok(());
        }
        Err(error) => return Err(Error::usage(error)),
    };

    let suite = match cli.command {
        Command::Test(args) => args.suite(),
        Command::Compare(args) => args.suite(),
        Command::Suite(_) if words.get(1).is_some_and(|file| is_ours(file)) => {
            let entries = words[2..].iter().take_while(|word| !word.starts_with("--"));
            let entries: Vec<_> = entries.map(ToString::to_string).collect();
            return Suite::find_entries(&in_repository(words[1]), &entries).map(drop);
        }
        Command::Suite(_) if words.iter().any(|word| word.ends_with(".toml") || word.starts_with("./")) => {
            return Ok(());
        }
        Command::Suite(args) => args.suite()?,
        Command::Doctor(args) => {
            return args.fetch.iter().try_for_each(|name| check(&["test", "--system", name]));
        }
        _ => return Ok(()),
    };

    cases(&suite.entries)?.into_iter().try_for_each(|case| check_spec(case.spec))
}

/// Checks what can be checked without a download, and without the files of the reader.
fn check_spec(mut spec: RunSpec) -> Result<()> {
    let is_file = |text: &mut String| text.contains(".toml");
    if let Some(find) = spec.scenario.take_if(|file| is_ours(file)) {
        spec.scenario = Some(in_repository(&find));
        // An example server would have to be built first.
        if !spec.cluster.system.as_mut().is_some_and(is_file) {
            let source = selection::source(&spec, &spec.kind(Searching::ByDefault)?)?;
            return Planner::check_offline(&Admitted::spec(spec, true)?, source, |_, _| Ok(()));
        }
    } else {
        spec.scenario.take_if(is_file);
    }

    spec.other_version.take_if(|version| version.contains('/'));
    let is_described = spec.cluster.system.take_if(is_file).is_some();
    let (system, version) = spec.cluster.system()?;
    let packages = &system.download;

    if system.is_built_in && !is_described {
        // A test has threads, so it cannot probe the machine.
        let spec = Admitted::spec(spec, true)?;
        let planner = selection::planner(&spec, &spec.kind(Searching::ByDefault)?, this_machine);
        return match planner.and_then(|planner| planner.plan(1)) {
            Err(error) if error.origin == systems::error::ErrorOrigin::Usage => Err(error),
            _ => Ok(()),
        };
    }

    let mut versions = version.into_iter().chain(spec.other_version.as_deref());
    if let Some(unknown) = versions.find(|version| packages.iter().all(|package| package.version != *version))
    {
        return Err(Error::usage(format!("{} has no version {unknown}", system.name)));
    }
    if !is_described && let Some(param) = &spec.cluster.param {
        param.check(system, spec.cluster.nodes(system))?;
    }

    spec.scenario.as_deref().map(|list| crate::search::select(list, system)).transpose()?;
    spec.workload.as_deref().map(crate::workload::find_all).transpose()?;
    spec.faults.as_deref().map(nemesis::faults::selection::parse).transpose().map(drop).map_err(Error::usage)
}

#[test]
fn every_command_in_the_documentation_is_valid() {
    let directories =
        ["", "docs", "results", "checkers", "cluster-under-test/systems/bundled"].into_iter().chain(FINDS);
    let pages = directories.flat_map(|directory| files(directory, "md"));
    let mut count = 0;
    let mut errors = Vec::new();
    for page in pages {
        for words in commands(&fs::read_to_string(&page).expect("the page can be read")) {
            count += 1;
            errors.extend(
                check(&words).err().map(|error| {
                    format!("{}: harness {}: {}", page.display(), words.join(" "), error.message)
                }),
            );
        }
    }
    assert!(errors.is_empty() && count > 100, "{count} commands\n{}", errors.join("\n"));
}

#[test]
fn every_built_in_suite_is_valid() {
    Suite::names().for_each(|name| check(&["suite", name]).expect(name));
}

#[test]
fn every_suite_file_and_every_scenario_of_a_find_is_valid() {
    let mut suites = files("harness/suites", "toml");
    assert!(!suites.is_empty());
    for path in FINDS.into_iter().flat_map(|directory| files(directory, "toml")) {
        if path.ends_with("finds.toml") {
            suites.push(path);
        } else {
            crate::spec::scenario::select(&path.to_string_lossy()).expect("a scenario");
        }
    }
    for path in suites {
        let suite = Suite::find(&path.to_string_lossy()).expect("a suite");
        for case in cases(&suite.entries).expect("its cases") {
            check_spec(case.spec).expect(&case.name);
        }
    }
}

#[test]
fn every_find_has_a_listed_page_with_the_command_of_its_suite() {
    let read = |path: &str| fs::read_to_string(in_repository(path)).expect(path);
    for entry in Suite::find(&in_repository("docs/finds/finds.toml")).expect("a suite").entries {
        let link = format!("finds/{}.md", entry.name);
        let page = read(&format!("docs/{link}"));
        let shown = RunSpec::from_words(&commands(&page)[0][1..].join(" ")).expect(&link);
        assert_eq!(shown, RunSpec::from_settings(&entry.vary[0]).expect(&link).over(&entry.run));
        assert!(read("docs/finds.md").contains(&link), "docs/finds.md lacks {link}");
    }
}

#[test]
fn the_example_acceptances_name_only_known_kinds_and_faults() {
    let saved = Saved::read(Path::new(&in_repository("examples/accepted"))).expect("the examples");
    assert!(!saved.acceptances.is_empty());
    assert_eq!(saved.unknown_names(), []);
}

#[test]
fn wrong_names_and_values_are_noticed() {
    for command in [
        "test --scenario nonsense",
        "test --faults nonsense",
        "test --nodes 0",
        "test --system etcd@1.2.3",
        "test --system etcd --workload nonsense",
        "test --system redis --param nonsense=1",
        "test --bug nonsense",
        "compare --a pre-vote=maybe --b pre-vote=on",
        "suite docs/finds/finds.toml nonsense",
        "test --system etcd --scenario docs/finds/nonsense.toml",
        "test --system nats --scenario docs/finds/etcd-forgotten-promotion.toml",
        "suite nonsense",
        "test --mode simulated",
    ] {
        assert!(check(&command.split(' ').collect::<Vec<_>>()).is_err(), "{command}");
    }
}

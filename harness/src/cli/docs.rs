//! Checks every command line in the documentation and in the built-in suites: its options, and their names and values.

use std::fs;
use std::path::Path;

use clap::Parser;

use super::{Cli, Command};
use crate::error::{Error, Result};
use crate::plan::Planner;
use crate::plan::consent::Admitted;
use crate::series::suite::{Suite, cases};
use crate::spec::RunSpec;

/// The arguments of every `harness` command in a page. Words in capitals and words with `…` are placeholders.
fn commands(page: &str) -> Vec<Vec<&str>> {
    let shells = page.lines().filter_map(|line| line.trim_start().strip_prefix("$ "));
    let inline = page
        .lines()
        .filter(|line| !line.starts_with("$ "))
        .flat_map(|line| line.split('`').skip(1).step_by(2));
    let commands = shells.chain(inline).filter_map(|command| {
        let command = command.split(" #").next()?.split(" | ").next()?;
        let arguments = ["harness ", "cargo run -- "].iter().find_map(|start| command.strip_prefix(start))?;
        let words = arguments.split_whitespace().map(|word| word.trim_matches('\'')).collect::<Vec<_>>();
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
        Command::Suite(_) if words.iter().any(|word| word.ends_with(".toml")) => return Ok(()),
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
    spec.scenario.take_if(is_file);
    spec.other_version.take_if(|version| version.contains('/'));
    let is_described = spec.cluster.system.take_if(is_file).is_some();
    let (system, version) = spec.cluster.system()?;
    let packages = &system.download;
    if system.is_built_in && !is_described {
        // A test has threads, so it cannot probe the machine.
        return match Planner::new(&Admitted::spec(spec, true)?, false).and_then(|planner| planner.plan(1)) {
            Err(error) if error.origin == crate::error::ErrorOrigin::Usage => Err(error),
            _ => Ok(()),
        };
    }
    let mut versions = version.into_iter().chain(spec.other_version.as_deref());
    if let Some(unknown) = versions.find(|version| packages.iter().all(|package| package.version != *version))
    {
        return Err(Error::usage(format!("{} has no version {unknown}", system.name)));
    }
    spec.cluster
        .param
        .iter()
        .filter(|_| !is_described)
        .try_for_each(|param| param.check(system, spec.cluster.nodes()))?;
    spec.scenario.as_deref().map(|list| crate::search::select(list, system)).transpose()?;
    spec.workload.as_deref().map(crate::workload::find_all).transpose()?;
    spec.faults.as_deref().map(nemesis::faults::selection::parse).transpose().map(drop).map_err(Error::usage)
}

#[test]
fn every_command_in_the_documentation_is_valid() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let files = ["", "docs", "docs/finds", "results", "checkers"]
        .map(|name| fs::read_dir(root.join(name)).expect(name));
    let pages = files
        .into_iter()
        .flatten()
        .flatten()
        .map(|file| file.path())
        .filter(|path| path.extension() == Some("md".as_ref()));
    let (mut count, mut errors) = (0, Vec::new());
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
        "suite finds nonsense",
        "suite nonsense",
        "test --mode simulated",
    ] {
        assert!(check(&command.split(' ').collect::<Vec<_>>()).is_err(), "{command}");
    }
}

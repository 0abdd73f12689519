//! Reads a folder of tests as a suite. The built-in folders and a user's go through the same code.
//!
//! Each `.toml` file in the folder is a test, except an optional `suite.toml`. Subfolders are not read, so
//! they can hold the scenarios that several tests share.

use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::{Map, Value as Json};
use systems::error::{Error, Result};
use systems::{file, names};

use super::Suite;
use super::entry::{Entry, cases};
use super::kind::{Kind, Test};
use crate::spec::scenario;
use crate::spec::test_file::{self, INDEX, TestFile, Wanted};

/// The content of `suite.toml`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Index {
    about: String,
    /// The tests that come first. The others follow in alphabetical order.
    order: Vec<String>,
    /// Entries of other kinds, which follow the tests.
    entries: Vec<Map<String, Json>>,
}

/// Returns the suite of a built-in folder, or of a folder or a single test at a path relative to `directory`.
/// `None` if `text` names none of these. Of a test with alternatives, it has the `wanted` combinations.
pub(super) fn find(text: &str, directory: &Path, wanted: Wanted<'_>) -> Result<Option<Suite>> {
    if let Some(index) = test_file::built_in_text(&format!("{text}/{INDEX}")) {
        return built_in(text, index, wanted).map(Some);
    }

    // Collecting the components removes each `.` but the first.
    let path: PathBuf = directory.join(text).components().collect();
    if path.is_dir() {
        return read(&path, wanted).map(Some);
    }
    // A pipe can be read only once, but each run of a test reads its file.
    if !path.is_file() || !test_file::is_test(&file::read(&path)?) {
        return Ok(None);
    }
    let name = test_file::folder_name(&path.with_file_name(""));
    Ok(Some(Suite { name, entries: read_test(&path, wanted)?, ..Suite::default() }))
}

fn built_in(name: &str, index: &str, wanted: Wanted<'_>) -> Result<Suite> {
    let own = test_file::built_in_names().filter(|test| Path::new(test).starts_with(name));
    let tests = own.filter_map(|name| TestFile::built_in(name, wanted)).flatten();
    let tests = tests.map(|test| entry(test, true)).collect();
    Ok(Suite { is_built_in: true, may_name_programs: false, ..assemble(name, index, tests)? })
}

fn read(folder: &Path, wanted: Wanted<'_>) -> Result<Suite> {
    let unreadable = |error| Error::usage(format!("cannot read {}: {error}", folder.display()));
    let index_file = folder.join(INDEX).with_extension("toml");
    let mut files = Vec::new();
    for item in fs::read_dir(folder).map_err(unreadable)? {
        let item = item.map_err(unreadable)?;
        // Editors keep their locks in hidden files.
        let is_hidden = item.file_name().as_encoded_bytes().starts_with(b".");
        let is_toml = item.path().extension().is_some_and(|extension| extension.eq_ignore_ascii_case("toml"));
        if is_toml && !is_hidden && item.path() != index_file {
            files.push(item.path());
        }
    }
    files.sort();
    if files.is_empty() {
        return Err(Error::usage(format!("the folder {} has no test", folder.display())).help(
            "each test is a .toml file directly in it; `harness list tests raft/half` prints an example",
        ));
    }

    let tests = files.iter().map(|path| read_test(path, wanted)).collect::<Result<Vec<_>>>()?.concat();
    cases(&tests).map_err(|error| error.within(folder.display()))?;
    let index = if index_file.exists() { file::read(&index_file)? } else { String::new() };
    assemble(&test_file::folder_name(folder), &index, tests)
        .map_err(|error| error.within(index_file.display()))
}

/// Reads a user's test. Its mistakes must show now, or a system that skips the test would hide them.
fn read_test(path: &Path, wanted: Wanted<'_>) -> Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for test in TestFile::from_file(path, &file::read(path)?, Wanted::All)? {
        let steps =
            if test.combination.is_none() { scenario::select(test.scenario()) } else { Ok(Vec::new()) };
        let is_wanted =
            wanted.includes(&test.name, test.combination.as_deref().unwrap_or_default(), test.is_in_sample);
        let entry = entry(test, false);
        steps.and(entry.check()).map_err(|error| error.within(path.display()))?;
        entries.extend(is_wanted.then_some(entry));
    }
    Ok(entries)
}

fn entry(file: TestFile, is_built_in: bool) -> Entry {
    let name = file.with_combination(file.short_name());
    let is_spare = !file.is_in_sample;
    let TestFile { name: test, combination, rules, requires, features, control, runs, small_limits, .. } =
        file;
    Entry {
        name,
        run: requires.clone(),
        runs: Some(runs),
        // In stepped time, one late or missing timeout is a proof.
        prefers_stepping: true,
        small_limits,
        is_spare,
        kind: Kind::Test(Test { test, combination, rules, requires, features, control, is_built_in }.into()),
        ..Entry::default()
    }
}

/// Orders the tests as the text of the `index` says, and appends its entries.
fn assemble(name: &str, index: &str, mut entries: Vec<Entry>) -> Result<Suite> {
    let Index { about, order, entries: tables } = toml::from_str(index).map_err(Error::usage)?;
    if let Some(missing) = order.iter().find(|name| entries.iter().all(|entry| file_name(entry) != *name)) {
        let known = entries.iter().map(file_name);
        return Err(names::unknown("test", missing, known, "ls").within("order"));
    }
    entries
        .sort_by_key(|entry| order.iter().position(|name| name == file_name(entry)).unwrap_or(order.len()));

    let may_name_programs = !tables.is_empty();
    for table in tables {
        entries.push(Entry::from_tables(Map::new(), table)?);
    }
    cases(&entries)?;
    Ok(Suite { name: name.to_owned(), about, entries, may_name_programs, ..Suite::default() })
}

/// The name of a test without its combination.
fn file_name(entry: &Entry) -> &str {
    entry.name.split('/').next().unwrap_or_default()
}

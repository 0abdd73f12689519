//! Tests the documentation: the generated pages match the code, and all links lead somewhere.
//! `released/book.rs` runs the commands of two pages.

use std::fs;
use std::path::{Path, PathBuf};

use checkers::CHECKERS;
use evidence::level::Level;
use evidence::timeline::COUNTERS;
use evidence::{Exception, Quirk};
use harness::spec::scenario::{self, by_topic};
use harness::spec::test_file::{TestFile, Wanted, built_in_names};
use harness::workload::WORKLOADS;
use import::MODELS;
use nemesis::faults::{FAULTS, Needs};
use raft_kv::bugs::BUGS;
use regex::Regex;

use crate::support::{Checkout, assert_contains, repository};

/// The width at which the prose of all pages is wrapped.
const PROSE_COLUMNS: usize = 120;

/// Formats a section with a table in Markdown. The first row is the table header.
fn table(title: &str, intro: &str, rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let options = textwrap::Options::new(PROSE_COLUMNS).word_splitter(textwrap::WordSplitter::NoHyphenation);
    let mut text = format!("\n## {title}\n\n{}\n\n", textwrap::fill(intro, options));
    for (number, row) in rows.into_iter().enumerate() {
        let cells = row.iter().map(|cell| cell.replace('|', "\\|")).collect::<Vec<_>>();
        text.push_str(&format!("| {} |\n", cells.join(" | ")));
        if number == 0 {
            text.push_str(&format!("|{}\n", "---|".repeat(row.len())));
        }
    }
    text
}

fn head(words: &[&str]) -> std::iter::Once<Vec<String>> {
    std::iter::once(words.iter().map(ToString::to_string).collect())
}

fn code(word: impl std::fmt::Display) -> String {
    format!("`{word}`")
}

fn codes(words: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    words.into_iter().map(code).collect::<Vec<_>>().join(", ")
}

fn reference() -> String {
    let mut text = "# Reference\n\nThis page is generated from the code; `harness list` prints the same for your version.\n".to_owned();
    let faults = FAULTS.iter().map(|fault| {
        let group = fault.opt_in_reason.map_or_else(|| code(fault.group), |_| "opt-in".to_owned());
        let params = fault.params.iter().map(|parameter| parameter.name);
        vec![code(fault.name), fault.about.to_owned(), group, codes(fault.targets), codes(params)]
    });
    text += &table(
        "Faults",
        "`--faults kill,pause:leader,delay:one:delay_ms=100` lists faults, each with a target and settings, or groups of them. Faults marked as opt-in can break a correct system and must be named.",
        head(&["fault", "effect", "group", "targets", "settings"]).chain(faults),
    );
    let checkers = CHECKERS.iter().map(|checker| vec![code(checker.name), checker.about.to_owned()]);
    text += &table(
        "Checkers",
        "Each checker judges every run that has the evidence it needs.",
        head(&["checker", "promise"]).chain(checkers),
    );
    let counters = COUNTERS.iter().map(|counter| vec![code(counter.name), counter.about.to_owned()]);
    text += &table(
        "Counters",
        "[Scenarios](scenarios.md) wait for them and expect them, reports show them, and `harness compare` compares them.",
        head(&["counter", "what it counts"]).chain(counters),
    );
    let scenarios = by_topic().into_iter().flat_map(|(topic, scenarios)| {
        let rows = scenarios.into_iter().map(|scenario| vec![code(&scenario.name), scenario.about.clone()]);
        head(&[&format!("**{topic}**"), ""]).chain(rows)
    });
    text += &table(
        "Scenarios",
        "`--scenario NAME` runs one. It also runs the steps of a [test](tests.md), such as `raft/half`.",
        head(&["scenario", "what happens"]).chain(scenarios),
    );
    let phases = harness::search::phases().map(|(name, about)| vec![code(name), about.to_owned()]);
    text += &table(
        "Phases",
        "A [search](nightly.md#the-search) combines them with faults. `--scenario PHASE+FAULT` runs one such script.",
        head(&["phase", "what happens"]).chain(phases),
    );
    let workloads = WORKLOADS.iter().map(|workload| {
        let kinds = workload.operation_kinds.iter().map(|kind| kind.name());
        vec![code(workload.name), workload.about.to_owned(), codes(kinds)]
    });
    text += &table(
        "Workloads",
        "`--workload NAME` selects what clients do.",
        head(&["workload", "data", "operations"]).chain(workloads),
    );
    let systems = systems::all().map(|system| {
        vec![
            code(&system.name),
            system.about.clone(),
            codes(system.download.iter().map(|package| package.version.as_str())),
        ]
    });
    text += &table(
        "Systems",
        "`--system NAME@VERSION` selects one; a [description file](own-system.md) adds yours.",
        head(&["system", "what it is", "versions"]).chain(systems),
    );
    let bugs = BUGS.iter().map(|bug| {
        vec![
            code(bug.name),
            bug.about.to_owned(),
            bug.source.to_owned(),
            codes(bug.breaks),
            code(bug.exposed_by),
        ]
    });
    text += &table(
        "Planted bugs",
        "`--bug NAME` switches one on in raft-kv. The last column has the options of `harness test` that expose it. The [self-test](../CONTRIBUTING.md#test-the-harness-itself) searches for each.",
        head(&["bug", "what goes wrong", "source", "found by", "exposed by"]).chain(bugs),
    );
    let models = MODELS
        .iter()
        .map(|(_, name, others, about)| vec![code(name), codes(others.iter().copied()), (*about).to_owned()]);
    text += &table(
        "Models of recorded histories",
        "`harness check --model NAME` judges a history of another tool by one of them.",
        head(&["model", "other names", "what the system promises"]).chain(models),
    );
    let levels = Level::all().map(|level| vec![code(level.name()), level.about()]);
    text += &table(
        "Consistency levels",
        "`harness check --consistency NAME` judges recorded transactions by one of them. `strong-session-` adds the order of each process, and `strong-` also the real-time order.",
        head(&["level", "what the system promises"]).chain(levels),
    );
    text + &tests_of_raft() + &exceptions()
}

pub(crate) fn require_generated(page: &str, generated: &str) {
    let path = repository().join(page);
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, generated).expect("the documentation can be written");
    }
    let written = fs::read_to_string(&path).unwrap_or_default();
    assert!(written == generated, "{page} is out of date: run `UPDATE_DOCS=1 cargo test --test commands`");
}

#[apply(case)]
fn the_reference_matches_the_code() {
    require_generated("docs/reference.md", &reference());
}

/// The most common real bug that an exception can hide. A new exception does not compile without one.
fn hidden_by(exception: Exception) -> &'static str {
    match exception {
        Exception::FailedElections => {
            "candidates that keep splitting the vote, because their timeouts are hardly random"
        }
        Exception::UnhealthyPeriod => {
            "a slow leader that cannot commit, but whose heartbeats prevent an election"
        }
        Exception::Load => "a timer that fires late only now and then; stepped runs show it",
        Exception::Overload => "a node that hangs while the machine happens to be busy",
        Exception::Shortage => "a node that never recovers from a disk that was full for a moment",
        Exception::FailedHeal => "none that passes: such a run fails a night",
        Exception::UnfinishedRun => "a lost write in a run that was interrupted",
        Exception::AmbiguousEvidence => "none that passes: such a run fails a night",
        Exception::ExpectedExit => {
            "a node that stops after a harmless disk error, which it should have retried"
        }
        Exception::OptionalStep => "an operator action that sometimes has no effect",
        Exception::Quirk => {
            "see the next table; without a pattern for transfers, a campaign that skips PreVote"
        }
    }
}

fn hidden_by_quirk(quirk: Quirk) -> &'static str {
    match quirk {
        Quirk::PartialPartition => "two nodes that depose each other forever, although PreVote is on",
        Quirk::FaultyDisk => "a leader that ignores an error of its disk, and keeps its role",
        Quirk::TimeOfDay => "no election after NTP has set the clock back",
        Quirk::LateFounder => "a node that has lost its state, and begins again in term 1",
        Quirk::TermAfterResignation => "an old leader that skips PreVote once, and so deposes its successor",
        Quirk::ResumedLeader => {
            "a restarted leader that has lost the end of its log, and reuses those indexes"
        }
        Quirk::LateStepDown => "a leader that overwrites its own entries just after a newer election",
        Quirk::SampledLog => "PreVotes of several rounds that are added up",
    }
}

fn exceptions() -> String {
    let rows = Exception::ALL.iter().map(|exception| {
        vec![code(exception), exception.about().to_owned(), hidden_by(*exception).to_owned()]
    });
    let exceptions = table(
        "Exceptions",
        "The checkers excuse these cases, and [count each use](run.md#exceptions).",
        head(&["exception", "what is excused", "a bug that it can hide"]).chain(rows),
    );
    let rows = Quirk::ALL
        .iter()
        .map(|quirk| vec![code(quirk), quirk.about().to_owned(), hidden_by_quirk(*quirk).to_owned()]);
    let quirks = table(
        "Quirks",
        "Each holds only for a system that [declares it](run.md#exceptions).",
        head(&["quirk", "what is excused", "a bug that it can hide"]).chain(rows),
    );
    exceptions + &quirks
}

/// Returns the lines of a page that are outside of its code blocks.
fn prose(page: &Path) -> String {
    let text = fs::read_to_string(page).expect("a page");
    text.split("\n```").step_by(2).collect()
}

/// Returns the anchor that GitHub and mdBook derive from a heading.
fn anchor(heading: &str) -> String {
    let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    words.chars().filter(|&character| character.is_alphanumeric() || "-_".contains(character)).collect()
}

/// Returns the book, and the pages beside the code.
fn pages() -> Vec<PathBuf> {
    let mut pages = Vec::new();
    for name in [
        "",
        "docs",
        "docs/finds",
        "results",
        "checkers",
        "harness/suites",
        "cluster-under-test/systems/bundled",
    ] {
        let files = fs::read_dir(repository().join(name)).expect(name);
        let paths = files.map(|entry| entry.expect("an entry").path());
        pages.extend(paths.filter(|path| path.extension() == Some("md".as_ref())));
    }
    pages
}

#[apply(case)]
fn every_relative_link_leads_to_a_file_and_a_heading() {
    // Links with a colon lead to other sites.
    let link = Regex::new(r"\]\(([^):#\s]*)(?:#([^)\s]+))?\)").expect("a pattern");
    let mut broken = Vec::new();
    for page in pages() {
        for found in link.captures_iter(&prose(&page)) {
            let target = if found[1].is_empty() { page.clone() } else { page.with_file_name(&found[1]) };
            let has_heading = |wanted: regex::Match<'_>| {
                prose(&target).lines().any(|line| line.starts_with('#') && anchor(line) == wanted.as_str())
            };
            if !(target.exists() && found.get(2).is_none_or(has_heading)) {
                broken.push(format!("{}: {}", page.display(), &found[0]));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[apply(case)]
fn prose_is_wrapped_at_one_width() {
    // Markdown cannot break a row of a table, and a single link or command should stay whole.
    let unbreakable = Regex::new(r"^\s*(\|.*|(- )?\S*(\[.*\]\(\S*\)|`[^`]*`)\S*)$").expect("a pattern");
    let mut too_wide = Vec::new();
    for page in pages() {
        for line in prose(&page).lines() {
            if line.chars().count() > PROSE_COLUMNS && !unbreakable.is_match(line) {
                too_wide.push(format!("{}: {line}", page.display()));
            }
        }
    }
    assert!(too_wide.is_empty(), "wrap these lines at {PROSE_COLUMNS} columns: {too_wide:#?}");
}

fn tests_of_raft() -> String {
    let index: serde_json::Value =
        toml::from_str(include_str!("../../suites/raft/suite.toml")).expect("TOML");
    let order = index["order"].as_array().expect("a list");
    let of_raft = built_in_names().filter(|name| name.starts_with("raft/"));
    let mut files: Vec<_> =
        of_raft.filter_map(|name| TestFile::built_in(name, Wanted::Sample)?.into_iter().next()).collect();
    files.sort_by_key(|test| order.iter().position(|name| name == test.short_name()).unwrap_or(order.len()));

    let mut rows = Vec::new();
    for test in files {
        let steps = scenario::all().find(|scenario| scenario.name == test.scenario());
        let needs_disk = steps.expect("it is built in").needs(Needs::Disks);
        for rule in &test.rules {
            let without_disk = match &rule.without_syncs {
                Some(weaker) => format!("only: {weaker}"),
                None if needs_disk => "skipped".to_owned(),
                None => String::new(),
            };
            rows.push(vec![
                code(test.short_name()),
                code(<&str>::from(rule.promise.expect("each built-in rule belongs to a promise"))),
                rule.statement.clone(),
                rule.source.clone(),
                without_disk,
            ]);
        }
    }
    table(
        "Tests of Raft",
        "`harness suite raft` runs these [files](../harness/suites/raft), and `harness list tests` also shows those of PreVote. The sources are parts of the extended Raft paper, or of Ongaro's thesis.",
        head(&["test", "promise", "rule", "source", "without privileges"]).chain(rows),
    )
}

#[apply(case)]
fn the_program_prints_each_page_without_a_checkout() {
    let checkout = Checkout::new();
    let list = checkout.run(0, "list docs");
    let book = repository().join("docs");
    for page in pages().iter().filter(|page| page.parent() == Some(&*book) && !page.ends_with("SUMMARY.md")) {
        let name = page.file_name().expect("a file").to_string_lossy();
        assert_contains(&list, &[&format!("  {name} ")]);
        let text = prose(page);
        assert_contains(
            &checkout.run(0, &format!("list docs {name}")),
            &[text.lines().next().expect("a title")],
        );
    }
    assert_contains(&checkout.run(254, "list docs descripton.md"), &["did you mean `description.md`?"]);
}

#[apply(case)]
fn the_command_in_an_error_prints_the_page_that_explains_it() {
    let checkout = Checkout::new();
    checkout.write("mykv.toml", "nmae = 'mykv'");
    let error = checkout.run(254, "doctor --system ./mykv.toml");
    let command = Regex::new("`harness (list docs [^`]+)`").expect("a pattern");
    let pages: String = command.captures_iter(&error).map(|found| checkout.run(0, &found[1])).collect();
    assert_contains(&pages, &["# Description files", "# Upgrading"]);
}

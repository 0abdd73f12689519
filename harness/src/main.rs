//! The command line program. Its code is in the library of this package.
//!
//! The manual is embedded here and not in the library, so that an edit of a page compiles only this file
//! again. The folder `book` has a symbolic link to each page, because a package contains only files below its
//! own folder.

use harness::cli::Page;

macro_rules! page {
    ($name:literal, $about:literal) => {
        Page { name: $name, about: $about, text: include_str!(concat!("../book/", $name)) }
    };
}

const BOOK: &[Page] = &[
    page!("own-system.md", "describe your store"),
    page!("raft-rules.md", "test Raft and PreVote"),
    page!("tests.md", "write a test"),
    page!("nightly.md", "run every night, and search for bugs"),
    page!("reproduce.md", "reproduce a failure"),
    page!("description.md", "all fields of a description"),
    page!("own-workload.md", "add your own workload and checker"),
    page!("scenarios.md", "the notation of scenarios and steps"),
    page!("run.md", "runs and verdicts"),
    page!("suites.md", "suite files and series"),
    page!("check.md", "check a recorded history"),
    page!("machines.md", "privileges, containers and downloads"),
    page!("reference.md", "faults, checkers, tests, exceptions and other lists"),
    page!("terms.md", "the glossary"),
    page!("limits.md", "what a test cannot see"),
    page!("measurements.md", "what the tests find, and what they cost"),
    page!("finds.md", "bugs found in released software"),
    page!("HISTORY.md", "the formats of histories and traces"),
    page!("CHANGELOG.md", "what has changed, and how to upgrade"),
    page!("accepted-etcd.toml", "acceptances for etcd's open bugs"),
    page!("accepted-hashicorp-raft.toml", "the same for hashicorp/raft"),
];

fn main() -> std::process::ExitCode {
    harness::cli::main(BOOK)
}

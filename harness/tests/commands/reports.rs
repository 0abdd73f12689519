//! Compares the whole reports of recorded series with the files beside their journals, in `tests/series/`.
//!
//! The journals come from real series, without the logs and the paths of their runs.
//!
//! After a change of the wording, `UPDATE_DOCS=1` rewrites these files. Read their difference as a new user
//! would.

use std::fs;

use crate::docs::require_generated;
use crate::support::{Checkout, printed, repository};

/// Requires the exit status, the text for the terminal, and these extra files.
fn require_reports(name: &str, status: i32, files: &[&str]) {
    let checkout = Checkout::new();
    let output = checkout
        .command("report")
        .arg(repository().join("harness/tests/series").join(name))
        .env_clear()
        .output()
        .expect("the harness starts");
    assert_eq!(output.status.code(), Some(status), "{}", printed(&output));
    let text = String::from_utf8(output.stdout).expect("text");
    require_generated(&format!("harness/tests/series/{name}/terminal.txt"), &text);
    let page = checkout.root().join(text.split_whitespace().next_back().expect("the path of the page"));
    for file in files {
        let written = fs::read_to_string(page.with_file_name(file)).expect(file);
        require_generated(&format!("harness/tests/series/{name}/{file}"), &written);
    }
}

#[apply(case)]
fn a_green_night() {
    require_reports("green-night", 0, &["summary.md", "junit.xml"]);
}

#[apply(case)]
fn a_red_night() {
    require_reports("red-night", 1, &["summary.md", "junit.xml"]);
}

#[apply(case)]
fn a_search() {
    require_reports("search", 1, &["summary.md"]);
}

#[apply(case)]
fn a_comparison() {
    require_reports("comparison", 0, &["summary.md"]);
}

#[apply(case)]
fn the_pre_vote_suite() {
    require_reports("pre-vote", 0, &["summary.md"]);
}

#[apply(case)]
fn an_interrupted_night() {
    require_reports("interrupted", 255, &[]);
}

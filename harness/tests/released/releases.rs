//! Downloads and boots every version of every system, and every description in `examples/`.

use std::fs;

use crate::support::{Checkout, assert_contains, repository};

/// A single client cannot observe the violations that some systems allow even without faults.
const WITHOUT_FAULTS: &str = "test --nodes 3 --faults none --seed 1 --time-limit 8 --rate 30 --concurrency 1";

/// Returns the values of `--system` for all versions and examples.
fn versions_and_examples() -> Vec<String> {
    let mut names = Vec::new();
    for system in systems::all() {
        names.push(system.name.clone());
        for package in system.download.iter().skip(1) {
            names.push(format!("{}@{}", system.name, package.version));
        }
    }
    // The descriptions in subdirectories need a build or other preparation.
    for entry in fs::read_dir(repository().join("examples")).expect("a directory") {
        let name = format!("examples/{}", entry.expect("an entry").file_name().display());
        if name.ends_with(".toml") {
            names.push(name);
        }
    }
    names
}

#[apply(case)]
#[each(versions_and_examples())]
fn every_version_and_every_example_is_valid_without_faults(system: &str) {
    let checkout = Checkout::new().with_downloads();
    std::os::unix::fs::symlink(repository().join("examples"), checkout.path("examples")).expect("a link");
    checkout.run(0, &format!("{WITHOUT_FAULTS} --system {system}"));
}

#[apply(case)]
fn a_bundled_description_needs_no_consent_on_another_machine_and_its_recorded_copy_never_runs() {
    let checkout = Checkout::new().with_downloads();
    checkout.run(0, &format!("{WITHOUT_FAULTS} --system dqlite"));
    checkout.write("plan.json", &checkout.edited("results/latest/plan.json", "go-dqlite", "untrusted"));
    let empty_cache = checkout.path("cache");
    let text = checkout.env("HARNESS_CACHE", empty_cache).run(0, "test --plan plan.json");
    assert_contains(&text, &["`download` in the description has changed"]);
    assert!(text.contains("go-dqlite/sid") && !text.contains("untrusted"), "{text}");
}

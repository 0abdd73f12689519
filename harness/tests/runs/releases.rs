//! Downloads and boots every version of every system, and every description in `examples/`.

use std::fs;
use std::path::Path;

use crate::support::{Checkout, assert_contains, printed};

/// Runs a system without faults, and returns the output unless the run is valid.
fn failure(checkout: &Checkout, system: &str) -> Option<String> {
    // A single client cannot observe the violations that some systems allow even without faults.
    let test = "test --nodes 3 --faults none --seed 1 --time-limit 8 --rate 30 --concurrency 1";
    let output = checkout.command(test).args(["--system", system]).output().expect("the harness starts");
    (!output.status.success()).then(|| format!("{system}: {}\n", printed(&output)))
}

#[apply(case)]
#[ignore = "downloads a system"]
fn every_version_and_every_example_is_valid_without_faults() {
    let mut names = Vec::new();
    for system in systems::all() {
        let (name, packages) = (&system.name, &system.download);
        names.push(name.to_owned());
        names.extend(packages.iter().skip(1).map(|package| format!("{name}@{}", package.version)));
    }
    // The descriptions in subdirectories need a build or other preparation.
    let examples =
        fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples")).expect("a directory");
    let paths = examples.map(|entry| entry.expect("an entry").path());
    let descriptions = paths.filter(|path| path.extension().is_some_and(|extension| extension == "toml"));
    names.extend(descriptions.map(|path| path.display().to_string()));

    let checkout = Checkout::new().with_downloads();
    let failures = names.iter().filter_map(|name| failure(&checkout, name)).collect::<String>();
    assert!(failures.is_empty(), "{failures}");
}

#[apply(case)]
#[ignore = "downloads a system"]
fn a_bundled_description_needs_no_consent_on_another_machine_and_its_recorded_copy_never_runs() {
    let checkout = Checkout::new().with_downloads();
    assert_eq!(failure(&checkout, "dqlite"), None);
    checkout.write("plan.json", &checkout.edited("results/latest/plan.json", "go-dqlite", "untrusted"));
    let empty_cache = checkout.path("cache");
    let text = checkout.env("HARNESS_CACHE", empty_cache).run(0, "test --plan plan.json");
    assert_contains(&text, &["`download` in the description has changed"]);
    assert!(text.contains("go-dqlite/sid") && !text.contains("untrusted"), "{text}");
}

//! Downloads and boots every version of every system, and every description in `examples/`.

use std::fs;
use std::path::Path;

use crate::common::{Scratch, harness, shown};

/// Runs a system without faults, and returns the output unless the run is valid.
fn failure(scratch: &Scratch, system: &str) -> Option<String> {
    let args = ["test", "--system", system, "--nodes", "3", "--faults", "none", "--seed", "1"];
    // A single client cannot observe the anomalies that some systems allow even without faults.
    let load = ["--time-limit", "8", "--rate", "30", "--concurrency", "1"];
    let mut command = harness(scratch.path(), &[&args[..], &load].concat());
    let output = command.current_dir(scratch.path()).output().expect("the harness starts");
    (!output.status.success()).then(|| format!("{system}: {}\n", shown(&output)))
}

#[apply(case)]
#[ignore = "downloads systems; runs every night"]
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

    let scratch = Scratch::new("releases");
    let failures = names.iter().filter_map(|name| failure(&scratch, name)).collect::<String>();
    assert!(failures.is_empty(), "{failures}");
}

#[apply(case)]
#[ignore = "downloads a system; runs every night"]
fn a_bundled_description_needs_no_consent_on_another_machine_and_its_recorded_copy_never_runs() {
    let scratch = Scratch::new("bundled");
    assert_eq!(failure(&scratch, "dqlite"), None);
    let plan = fs::read_to_string(scratch.path().join("latest/plan.json")).expect("the run has a plan");
    let cache = scratch.path().join("cache");
    let run = |plan: &str| {
        fs::write(scratch.path().join("plan.json"), plan).expect("a temporary file");
        let mut command = harness(scratch.path(), &["test", "--plan", "plan.json"]);
        command.current_dir(scratch.path()).env("HARNESS_CACHE", &cache).output().expect("the harness starts")
    };
    let changed = run(&plan.replace("go-dqlite", "untrusted"));
    let text = shown(&changed);
    assert!(changed.status.success() && text.contains("`download` in the description has changed"), "{text}");
    assert!(text.contains("go-dqlite/sid") && !text.contains("untrusted"), "{text}");
}

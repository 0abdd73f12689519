//! Finds the revision of the source, for `harness --version`.

use std::process::Command;

/// Git replaces this in an archive, such as the one from which the GitHub action is built.
const ARCHIVED_REVISION: &str = "$Format:%h$";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if !ARCHIVED_REVISION.starts_with('$') {
        println!("cargo::rustc-env=HARNESS_REVISION={ARCHIVED_REVISION}");
        return;
    }

    // A debug build does without, or each commit would compile the crate again.
    let is_release = std::env::var("PROFILE").is_ok_and(|profile| profile == "release");
    // An unpacked package may be somewhere inside another repository.
    if is_release
        && git(&["ls-files", "--error-unmatch", "build.rs"]).is_some()
        && let Some(revision) = git(&["rev-parse", "--short=8", "HEAD"])
    {
        println!("cargo::rustc-env=HARNESS_REVISION={revision}");
        for file in
            ["HEAD", "logs/HEAD"].into_iter().filter_map(|name| git(&["rev-parse", "--git-path", name]))
        {
            println!("cargo::rerun-if-changed={file}");
        }
    }
}

fn git(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

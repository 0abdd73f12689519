//! Lists the files of the built-in tests, and finds the revision of the source, for `harness --version`.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// The folders in `suites` whose files are compiled into the program.
const FOLDERS_OF_TESTS: [&str; 2] = ["pre-vote", "raft"];

/// Git replaces this in an archive, such as the one from which the GitHub action is built.
const ARCHIVED_REVISION: &str = "$Format:%h$";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    list_test_files();
    find_revision();
}

/// Writes an array with the name and the text of each file, so that a new test needs no line of Rust.
fn list_test_files() {
    let mut items = Vec::new();
    for folder in FOLDERS_OF_TESTS {
        println!("cargo::rerun-if-changed=suites/{folder}");
        for entry in fs::read_dir(Path::new("suites").join(folder)).expect("the package has this folder") {
            let file = entry.expect("the folder can be listed").file_name().to_string_lossy().into_owned();
            if let Some(stem) = file.strip_suffix(".toml").filter(|stem| !stem.starts_with('.')) {
                let path = format!(r#"concat!(env!("CARGO_MANIFEST_DIR"), "/suites/{folder}/{file}")"#);
                items.push(format!(r#"("{folder}/{stem}", include_str!({path}))"#));
            }
        }
    }
    items.sort();

    let list = Path::new(&env::var_os("OUT_DIR").expect("Cargo sets it")).join("test_files.rs");
    fs::write(list, format!("[{}]", items.join(",\n"))).expect("the build directory is writable");
}

fn find_revision() {
    if !ARCHIVED_REVISION.starts_with('$') {
        println!("cargo::rustc-env=HARNESS_REVISION={ARCHIVED_REVISION}");
        return;
    }

    // A debug build does without, or each commit would compile the crate again.
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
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

//! Rules for the source code of all crates: modules without cycles, and no decision by a text that is meant
//! for people.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use regex::Regex;
use serde_json::Value as Json;

use crate::support::repository;

const CRATES: [&str; 9] = [
    "checkers",
    "checkers/evidence",
    "checkers/import",
    "nemesis",
    "nemesis/sandbox",
    "cluster-under-test/raft-kv",
    "cluster-under-test/systems",
    "harness",
    "harness/self-test",
];

fn source(member: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(member).join("src")
}

/// Returns the files below a path with their code, without comments and tests.
fn code(path: &Path) -> Vec<(PathBuf, String)> {
    if path.is_dir() {
        assert!(!path.with_extension("rs").exists(), "move {}.rs to mod.rs in its folder", path.display());
        return fs::read_dir(path)
            .expect("a folder")
            .flat_map(|entry| code(&entry.expect("an entry").path()))
            .collect();
    }
    let is_test =
        ["tests.rs", "fuzz.rs", "oracle.rs", "effort.rs", "docs.rs"].iter().any(|name| path.ends_with(name));
    if is_test || path.extension().is_none_or(|extension| extension != "rs") {
        return Vec::new();
    }
    let text = fs::read_to_string(path).expect("a source file");
    let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines = product.lines().filter(|line| !line.trim_start().starts_with("//"));
    vec![(path.to_owned(), lines.collect::<Vec<_>>().join("\n"))]
}

#[apply(case)]
fn no_crate_has_an_import_cycle() {
    for member in CRATES {
        refuse_cycles(member, imports(&source(member), "crate"));
    }
    let of_harness = imports(&source("harness"), "crate");
    assert!(!of_harness["run"].contains("report"), "a run only emits events");
    assert!(!of_harness["plan"].contains("search"), "the search passes its scripts to the planner");
    // The rule also holds among the files of these large modules.
    for (member, module) in [("harness", "series"), ("cluster-under-test/systems", "description")] {
        refuse_cycles(module, imports(&source(member).join(module), &format!("(?:super|crate::{module})")));
    }
}

/// Returns the modules in a folder, each with the names that it imports through this prefix.
fn imports(root: &Path, prefix: &str) -> BTreeMap<String, BTreeSet<String>> {
    let import = Regex::new(&format!(r"\b{prefix}::(\w+|\{{[^;]*)")).expect("a pattern");
    let mut imports = BTreeMap::<String, BTreeSet<String>>::new();
    for (path, text) in code(root) {
        let top = path.strip_prefix(root).expect("a file of the crate").iter().next().expect("a name");
        let top = top.to_string_lossy().trim_end_matches(".rs").to_owned();
        let paths =
            import.captures_iter(&text).map(|found| found[1].to_owned()).collect::<Vec<_>>().join(",");
        let firsts = paths.split([',', '{', '}']).filter_map(|path| path.trim().split("::").next());
        imports.entry(top.clone()).or_default().extend(firsts.filter(|name| *name != top).map(str::to_owned));
    }
    imports.retain(|name, _| !["lib", "main", "bin"].contains(&name.as_str()));
    imports
}

fn refuse_cycles(member: &str, mut imports: BTreeMap<String, BTreeSet<String>>) {
    // A module that imports none of the remaining ones is in no cycle.
    while let Some((free, _)) =
        imports.iter().find(|(_, used)| used.iter().all(|name| !imports.contains_key(name)))
    {
        imports.remove(&free.clone());
    }
    assert!(imports.is_empty(), "{member} has an import cycle among {:?}", imports.keys());
}

/// These fields contain sentences. Code may show them, but must not search or compare them.
#[apply(case)]
fn no_code_reads_a_message() {
    let fields = "summary|title|message|help|reason|problem|missing|promise|about|cause|seen|subject|judged_as|headline";
    let searches =
        "starts_with|ends_with|contains|strip_prefix|strip_suffix|split_once|split|find|replace|matches";
    // Lists have such methods too, so the argument must be a text: a literal, a constant, or the result of
    // `format!`.
    let text = r#"("|'|[A-Z][A-Z_]+\b|&?format!)"#;
    let owner = format!(r"(\b({fields})|\.text(\[\w+\])?)(\.as_str\(\))?");
    let reads = Regex::new(&format!(r"{owner}\s*(\.({searches})\(\s*|[=!]= ){text}.*")).expect("a pattern");
    for mistake in [
        r#"if finding.summary.starts_with("lost")"#,
        "violation.title == STALE_READ",
        "fault.text.contains(NOT_DUE)",
    ] {
        assert!(reads.is_match(mistake), "{mistake}");
    }
    let files = CRATES.into_iter().flat_map(|member| code(&source(member)));
    // Clients read the messages of other programs.
    let is_foreign = |path: &Path| path.iter().any(|part| part == "protocol");
    let files = files.filter(|(path, _)| !is_foreign(path));
    let in_file = |(path, code): (PathBuf, String)| {
        reads
            .find_iter(&code)
            .map(|found| format!("{}: {}", path.display(), found.as_str()))
            .collect::<Vec<_>>()
    };
    // This place only decides whether a sentence begins with a capital letter.
    let is_typography = |found: &String| found.contains("explain/diagnosis.rs: headline.split(' ')");
    let found: Vec<String> = files.flat_map(in_file).filter(|found| !is_typography(found)).collect();
    assert!(found.is_empty(), "give these cases a typed kind: {found:#?}");
}

/// An installed program has no checkout, so a path in the repository would lead nowhere.
#[apply(case)]
fn messages_name_a_page_by_the_command_that_prints_it() {
    let path_of_page = Regex::new(r"\b(docs|checkers)/[\w-]+\.md").expect("a pattern");
    let command = Regex::new("`harness list docs ([^`]+)`").expect("a pattern");
    for (path, code) in CRATES.into_iter().flat_map(|member| code(&source(member))) {
        assert!(!path_of_page.is_match(&code), "{}: write `harness list docs PAGE`", path.display());
        for found in command.captures_iter(&code) {
            let page = repository().join("harness/book").join(&found[1]);
            assert!(page.exists(), "{}: {} prints nothing", path.display(), &found[0]);
        }
    }
}

/// The compiler does not notice if a checker is renamed, and a comparison with its old name stays behind.
#[apply(case)]
fn no_code_compares_a_checker_with_a_literal() {
    let compares = Regex::new(r#"\bchecker(\.name)? [=!]= ".*"#).expect("a pattern");
    for (path, code) in CRATES.into_iter().flat_map(|member| code(&source(member))) {
        if let Some(found) = compares.find(&code) {
            panic!("{}: use the constant of the checker in {}", path.display(), found.as_str());
        }
    }
}

/// A later edit would have to know all that the planner has derived from the old value.
#[apply(case)]
fn no_code_edits_the_expectations_of_a_plan() {
    let edits = Regex::new(r"&mut \w*plan\.expectations|plan\.expectations[.\w]*( [|&+-]?= |\.(clear|push|retain|extend|insert|drain)\()").expect("a pattern");
    assert!(
        edits.is_match("plan.expectations.successor = true")
            && edits.is_match("plan.expectations.faults.clear()")
    );
    for (path, code) in code(&source("harness")) {
        assert!(!edits.is_match(&code), "{}: give the run a `Purpose` instead", path.display());
    }
}

/// One file then shows all that a type can do. A file with a job of its own has functions or a type for it.
#[apply(case)]
fn the_methods_of_plans_and_scripts_stand_beside_their_types() {
    let block = Regex::new(r"(?m)^impl(?:<.*?>)? (\w+)(?:<.*>)? \{").expect("a pattern");
    for folder in
        [source("harness").join("plan"), source("harness").join("search"), source("nemesis").join("script")]
    {
        for (path, code) in code(&folder) {
            for found in block.captures_iter(&code) {
                let is_here =
                    ["struct", "enum"].iter().any(|kind| code.contains(&format!("{kind} {}", &found[1])));
                assert!(is_here, "{}: {} is defined elsewhere", path.display(), &found[1]);
            }
        }
    }
}

/// rustfmt keeps code within `max_width`, but leaves comments alone.
#[apply(case)]
fn comments_fit_the_width_of_the_code() {
    let settings = fs::read_to_string(repository().join("rustfmt.toml")).expect("a committed file");
    let width = toml::from_str::<Json>(&settings).expect("TOML")["max_width"].as_u64().expect("a number");
    let mut too_wide = Vec::new();
    for folder in ["checkers", "cluster-under-test", "harness", "nemesis"] {
        for path in rust_files(&repository().join(folder)) {
            for (index, line) in fs::read_to_string(&path).expect("a source file").lines().enumerate() {
                if line.trim_start().starts_with("//") && line.chars().count() as u64 > width {
                    too_wide.push(format!("{}:{}", path.display(), index + 1));
                }
            }
        }
    }
    assert!(too_wide.is_empty(), "wrap these comments at {width} columns: {too_wide:#?}");
}

/// Returns the Rust files below a path, except for those that a build has generated.
fn rust_files(path: &Path) -> Vec<PathBuf> {
    if path.extension().is_some_and(|extension| extension == "rs") {
        return vec![path.to_owned()];
    }
    if !path.is_dir() || path.ends_with("target") {
        return Vec::new();
    }
    let entries = fs::read_dir(path).expect("a folder");
    entries.flat_map(|entry| rust_files(&entry.expect("an entry").path())).collect()
}

#[apply(case)]
fn only_the_file_of_tiers_leaves_a_test_out() {
    // Our own runner would never run a test with the attribute of libtest.
    let with_own_runner = [
        "harness/tests",
        "harness/self-test/tests",
        "nemesis/tests/sandbox",
        "cluster-under-test/raft-kv/tests",
    ];

    for folder in ["checkers", "cluster-under-test", "harness", "nemesis"] {
        for path in rust_files(&repository().join(folder)) {
            let has_own_runner =
                with_own_runner.iter().any(|tests| path.starts_with(repository().join(tests)));
            for line in fs::read_to_string(&path).expect("a source file").lines().map(str::trim) {
                assert!(!line.starts_with("#[ignore"), "{}: use .ci/tiers.toml", path.display());
                assert!(!has_own_runner || line != "#[test]", "{}: use #[apply(case)]", path.display());
            }
        }
    }
    for member in CRATES {
        let text = fs::read_to_string(repository().join(member).join("Cargo.toml")).expect(member);
        let manifest: Json = toml::from_str(&text).expect(member);
        for program in manifest["test"].as_array().into_iter().flatten() {
            assert!(program["test"] != false, "{member}: use .ci/tiers.toml for {}", program["name"]);
        }
    }
}

#[apply(case)]
fn workspace_members_have_only_allowed_dependencies() {
    let members = [
        ("evidence", "checkers/evidence", &[][..]),
        ("checkers", "checkers", &["evidence"]),
        ("import", "checkers/import", &["checkers", "evidence"]),
        ("raft-kv", "cluster-under-test/raft-kv", &["evidence"]),
        ("sandbox", "nemesis/sandbox", &["evidence"]),
        ("nemesis", "nemesis", &["evidence", "sandbox"]),
        ("systems", "cluster-under-test/systems", &["evidence", "nemesis", "raft-kv", "sandbox"]),
        (
            "harness",
            "harness",
            &["checkers", "evidence", "import", "nemesis", "raft-kv", "sandbox", "systems"],
        ),
        (
            "self-test",
            "harness/self-test",
            &["checkers", "evidence", "harness", "nemesis", "raft-kv", "sandbox", "systems"],
        ),
    ];
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace");
    for (member, directory, allowed) in members {
        let manifest = workspace.join(directory).join("Cargo.toml");
        let text = fs::read_to_string(manifest).expect("every member has a manifest");
        let depends = |other: &str| {
            // Match only dependencies. Benchmarks without libtest have the line `harness = false`, which is
            // no dependency.
            let line = |line: &str| {
                line.starts_with(&format!("{other}.workspace")) || line.starts_with(&format!("{other} = {{"))
            };
            text.lines().take_while(|line| *line != "[dev-dependencies]").any(line)
        };
        let others = members.map(|(name, ..)| name).into_iter().filter(|other| *other != member);
        for other in others.filter(|other| depends(other)) {
            assert!(allowed.contains(&other), "{member} must not depend on {other}");
        }
    }
}

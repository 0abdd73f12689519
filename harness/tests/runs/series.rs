//! Tests series of runs through `test`, `compare`, `suite` and `report`. The assertions read journals, plans and summaries.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value as Json, json};
use test_runner::{Needs, require};

use crate::common::{Scratch, object, shown, wait_for};

/// The options of a short, valid run on real processes.
const CALM: &str = "faults=none,nodes=3,time-limit=2s,rate=30";
const CALM_WORDS: &str = "--faults none --nodes 3 --time-limit 2s --rate 30";
const NIGHT: &str = "nightly --night 2026-12-05 --runs 3 --shrink-budget 0";
/// Every leader has voted for itself, so these runs fail with every seed.
const FAILING: &str = "mode = 'stepped', heartbeat = '250ms', bug = 'forget-vote', faults = 'kill:leader', nodes = 3, time-limit = '5s', rate = 10";
const KILLS: &str = "mode = 'stepped', heartbeat = '250ms', faults = 'kill:follower', nodes = 3, time-limit = '5s', rate = 10";

/// A working directory with its own cache, so that no consent is known.
struct Place(Scratch);

impl Place {
    fn new(name: &str) -> Self {
        Self(Scratch::new(&format!("series-{name}")))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().expect("a parent")).expect("the directory is ours");
        fs::write(self.path(name), text).expect("the directory is ours");
    }

    /// Writes a `nightly.toml` with one entry.
    fn entry(&self, run: &str) {
        self.write("nightly.toml", &format!("[[entries]]\nname = 'a'\nrun = {{ {run} }}\n"));
    }

    /// Writes a `nightly.toml` whose entry has a violation that it does not expect.
    fn failing_entry(&self) {
        self.entry(FAILING);
        self.write("nightly.toml", &(self.read("nightly.toml") + "expect = 'valid'\n"));
    }

    fn start_as(&self, program: &Path, words: &str) -> Child {
        let mut command = Command::new(program);
        command
            .args(words.split_whitespace())
            .current_dir(self.0.path())
            .env("HARNESS_CACHE", self.path("cache"));
        command
            .env_remove("GITHUB_STEP_SUMMARY")
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the harness starts")
    }

    fn start(&self, words: &str) -> Child {
        self.start_as(env!("CARGO_BIN_EXE_harness").as_ref(), words)
    }

    /// Runs a command, which must end with this status and print this text.
    #[track_caller]
    fn ends(&self, words: &str, status: i32, text: &str) -> Output {
        ends(self.start(words), status, text)
    }

    /// The files with this name in all subdirectories, sorted.
    fn find(&self, name: &str) -> Vec<PathBuf> {
        let (mut open, mut found) = (vec![self.path("results")], Vec::new());
        while let Some(path) = open.pop() {
            open.extend(
                fs::read_dir(&path)
                    .into_iter()
                    .flatten()
                    .flatten()
                    .filter(|file| !file.path().is_symlink())
                    .map(|file| file.path()),
            );
            found.extend(path.ends_with(name).then_some(path));
        }
        found.sort();
        found
    }

    /// The finished units in all journals.
    fn units(&self) -> Vec<Json> {
        let texts = self
            .find("journal.jsonl")
            .into_iter()
            .filter_map(|path| fs::read_to_string(path).ok())
            .collect::<Vec<_>>();
        let lines = texts
            .iter()
            .flat_map(|text| text.lines())
            .filter_map(|line| serde_json::from_str::<Json>(line).ok());
        lines.filter_map(|line| line.get("work").cloned()).collect()
    }

    fn plans(&self) -> Vec<Json> {
        self.find("plan.json")
            .iter()
            .filter(|path| !path.iter().any(|part| part == "calibration"))
            .map(|path| serde_json::from_slice(&fs::read(path).expect("a plan")).expect("JSON"))
            .collect()
    }
}

#[track_caller]
fn ends(child: Child, status: i32, text: &str) -> Output {
    let output = child.wait_with_output().expect("it is our child");
    assert!(
        output.status.code() == Some(status) && shown(&output).contains(text),
        "{status}, {text}: {}",
        shown(&output)
    );
    output
}

/// One field of each case in a summary.
fn column(summary: &Json, field: &str) -> Json {
    summary["cases"].as_array().expect("a list").iter().map(|case| case[field].clone()).collect()
}

/// Interrupts one of two shards, continues it, and merges both. Each of the `cases` must have got its four seeds once.
fn interrupt_resume_shard_and_merge(place: &Place, command: &str, cases: usize) -> Json {
    let shard = |number| format!("{command} --runs 4 --jobs 1 --shard {number}/2");
    let first = place.start(&shard(1));
    wait_for("a finished run", || !place.units().is_empty());
    kill(Pid::from_raw(first.id().cast_signed()), Signal::SIGINT).expect("it is our child");
    ends(first, 255, "interrupted; so far no failure");
    let done = place.units();
    place.ends(&shard(2), 0, "  VALID");
    let journals = place.find("journal.jsonl");
    let shards = journals
        .iter()
        .map(|path| path.parent().expect("a directory").display().to_string())
        .collect::<Vec<_>>();
    let merge = format!("report {} --results merged", shards.join(" "));
    place.ends(&merge, 255, "shard 1of2 has not ended");

    // A killed process can leave an incomplete last line.
    fs::write(&journals[0], fs::read_to_string(&journals[0]).expect("a journal") + "{\"work\":{\"ca")
        .expect("it is ours");
    place.ends(&shard(1), 0, "continuing after");
    assert!(place.units().starts_with(&done), "finished runs are not repeated");
    let summary = object(&place.ends(&format!("{merge} --json"), 0, ""));
    assert_eq!(column(&summary, "runs"), json!(vec![4; cases]));
    let mut units =
        place.units().iter().map(|unit| (unit["case"].as_u64(), unit["seed"].as_u64())).collect::<Vec<_>>();
    units.sort_unstable();
    assert!(units.windows(2).all(|pair| pair[0] != pair[1]), "{units:?}");
    let merged = format!(
        "merged/{}/{}",
        summary["suite"].as_str().expect("a name"),
        summary["label"].as_str().expect("a name")
    );
    for file in ["index.html", "junit.xml", "summary.md"] {
        assert!(place.read(&format!("{merged}/{file}")).contains("runs by checker"), "{file}");
    }
    summary
}

#[apply(case)]
#[ignore = "second tier"]
fn a_night_is_interrupted_resumed_sharded_and_merged() {
    require(Needs::Steps);
    let place = Place::new("night");
    place.write("nightly.toml", &format!("[[entries]]\nname = 'real'\nvary = ['{CALM}']\n[[entries]]\nname = 'stepped'\nrun = {{ {KILLS} }}"));
    interrupt_resume_shard_and_merge(&place, "nightly --night 2026-12-05", 2);
    assert!(place.path("merged/nightly/history/2026-12-05.json").exists());
}

#[apply(case)]
#[ignore = "second tier"]
fn a_built_in_suite_is_interrupted_resumed_sharded_and_merged() {
    interrupt_resume_shard_and_merge(
        &Place::new("built-in"),
        &format!("suite conformance raft-kv-crashes --vary {CALM}"),
        1,
    );
}

#[apply(case)]
#[ignore = "second tier"]
fn a_comparison_is_interrupted_resumed_sharded_and_merged_and_its_runs_are_cleaned() {
    let place = Place::new("comparison");
    let summary = interrupt_resume_shard_and_merge(
        &place,
        &format!("compare --a pre-vote=off --b pre-vote=on {CALM_WORDS}"),
        2,
    );
    let rise = summary["comparisons"]["compare"]
        .as_array()
        .expect("a list")
        .iter()
        .find(|row| row["counter"] == "term_rise");
    assert_eq!(rise.map(|row| (&row["pairs"], &row["differs"])), Some((&json!(4), &json!(false))));
    let plan = |side: usize| {
        let run = summary["cases"][side]["samples"]["3"]["run"].as_str().expect("a path");
        let mut plan: Json = serde_json::from_str(
            &fs::read_to_string(format!("{run}/plan.json")).expect("every run has a plan"),
        )
        .expect("JSON");
        // The limits of the checkers depend on PreVote.
        plan["expectations"].take();
        format!("{plan:#}")
    };
    assert_eq!(
        plan(0)
            .replace("\"pre_vote\": false", "\"pre_vote\": true")
            .replace("\"pre-vote\": \"off\"", "\"pre-vote\": \"on\""),
        plan(1)
    );
    assert!(
        place
            .read(&format!("merged/compare/{}/index.html", summary["label"].as_str().expect("a name")))
            .contains("pre-vote=off: a typical run")
    );
    place.ends("clean --keep 1", 0, "7 runs deleted");
}

#[apply(case)]
#[ignore = "second tier"]
fn a_comparison_ends_when_it_has_its_answer_and_its_report_fits_the_terminal() {
    require(Needs::Steps);
    let place = Place::new("answer");
    place.write("away.toml", "[away]\nnodes = [3]\nsteps = '''partition follower\nwait 3'''");
    let command = "compare --mode stepped --a pre-vote=off --b pre-vote=on --scenario away.toml --heartbeat 250ms --rate 20 --jobs 1 --verbose";
    let words = format!("COLUMNS=80 {} {command}", env!("CARGO_BIN_EXE_harness"));
    let text =
        String::from_utf8(ends(place.start_as("env".as_ref(), &words), 0, "pre-vote=on was better").stdout)
            .expect("text");
    assert_eq!(place.units().len(), 2 * 9, "{text}");
    assert!(
        text.matches("term_rise").count() > 1 && text.lines().all(|line| line.chars().count() <= 80),
        "{text}"
    );
}

#[apply(case)]
#[ignore = "second tier"]
fn the_kill_matrix_runs_on_real_processes_as_a_suite() {
    use self_test::matrix::{Search, suite};

    let place = Place::new("matrix");
    for search in [Search::BlackBox, Search::AllFaults, Search::Exposing] {
        place.write("bugs.toml", &suite(&raft_kv::bugs::BUGS, search, &[]));
        place.ends("suite bugs.toml --list", 0, "--bug forget-vote");
    }
    require(Needs::Steps);
    let summary = object(&place.ends("suite bugs.toml forget-vote --mode stepped --runs 1 --json", 0, ""));
    assert_eq!(column(&summary, "invalid"), json!([0, 1]), "the control comes first");
}

#[apply(case)]
fn each_side_of_a_comparison_runs_its_own_scenario() {
    let place = Place::new("sides");
    for (name, node) in [("a", "n1"), ("b", "n3")] {
        place.write(
            &format!("{name}.toml"),
            &format!("[a]\nnodes = [3]\nsteps = '''partition {node}\nwait 2'''"),
        );
    }
    let compared =
        place.start("compare --a scenario=./a.toml --b scenario=./b.toml --runs 1 --rate 30 --jobs 2");
    assert!(shown(&compared.wait_with_output().expect("it is our child")).contains("undecided after 1 pair"));
    let targets = place
        .plans()
        .into_iter()
        .map(|plan| format!("{} {}", plan["spec"]["scenario"], plan["schedule"][0]["steps"][0]));
    let targets = targets.collect::<std::collections::BTreeSet<_>>();
    assert_eq!(Vec::from_iter(targets), [r#""./a.toml" "partition n1""#, r#""./b.toml" "partition n3""#]);
    place.ends("clean --keep 1", 0, "1 run deleted");
    assert_eq!(place.plans().len(), 1);
}

#[apply(case)]
#[ignore = "second tier"]
fn shards_have_the_result_of_the_whole_night_and_the_next_night_knows_its_failures() {
    require(Needs::Steps);
    let place = Place::new("whole");
    place.failing_entry();
    let result = |output: Output| {
        let summary = object(&output);
        let failures = summary["failures"].as_array().expect("a list").iter();
        (
            column(&summary, "invalid"),
            Vec::from_iter(failures.map(|failure| json!([failure["violations"][0]["key"], failure["hits"]]))),
        )
    };
    let whole = result(place.ends(&format!("{NIGHT} --json --results whole"), 1, "durable-votes"));
    for shard in 1..=3 {
        place.start(&format!("{NIGHT} --shard {shard}/3")).wait_with_output().expect("it is our child");
    }
    let shards = [3, 1, 2].map(|shard| format!("results/nightly/2026-12-05-{shard}of3")).join(" ");
    assert_eq!(result(place.ends(&format!("report {shards} --json"), 1, "")), whole);
    let example = place
        .find("report.html")
        .into_iter()
        .find(|path| path.starts_with(place.path("results/nightly/2026-12-05/examples")));
    place.ends(
        &format!("replay {}", example.expect("it was copied").parent().expect("a run").display()),
        1,
        "has recurred",
    );
    place.ends("nightly --night 2026-12-06 --runs 1 --shrink-budget 0", 1, "open since 2026-12-05");
    // Neither a night without any run nor the repetition of a date forgets it.
    place.ends("nightly --night 2026-12-06 --budget 0", 1, "no time left");
}

#[apply(case)]
fn a_missing_repeated_foreign_or_killed_shard_is_never_green() {
    require(Needs::Steps);
    let place = Place::new("shards");
    place.entry(KILLS);
    for shard in 1..=2 {
        place.ends(&format!("{NIGHT} --shard {shard}/2"), 0, "no failure");
    }
    let [first, second] = ["results/nightly/2026-12-05-1of2", "results/nightly/2026-12-05-2of2"];
    let both = format!("report {first} {second} --results merged");
    place.ends(&both, 0, "no failure in 3 runs");
    place.ends(&format!("report {first} --results merged"), 255, "shard 2of2 is missing");
    assert!(place.read("merged/nightly/2026-12-05/junit.xml").contains("<error"));
    place.ends(&format!("report {first} {second} {first}"), 254, "named twice");

    let file = format!("{second}/journal.jsonl");
    let original = place.read(&file);
    for (from, to, reason) in [
        (r#""label":"2026-12-05""#, r#""label":"../../../x""#, "is not a shard"),
        (r#""suite":"nightly""#, r#""suite":"../../x""#, "is not a shard"),
        (r#""case":0"#, r#""case":7"#, "is not a shard"),
        (r#""case":0"#, r#""case":"#, "line 3 is damaged"),
        ("2026-12-05", "2026-12-06", "in the night"),
        (r#""of":2"#, r#""of":3"#, "number of shards"),
        ("kill:follower", "pause", "in the entries"),
        (r#""harness":""#, r#""harness":"0"#, "build of the harness"),
        (r#""the description":""#, r#""the description":"0"#, "in the description"),
    ] {
        place.write(&file, &original.replacen(from, to, 1));
        place.ends(&both, 254, reason);
    }
    place.write(&file, &original[..original.find("{\"end\"").expect("it has ended")]);
    place.ends(&both, 255, "shard 2of2 has not ended");
    fs::remove_file(place.path(&file)).expect("the file is ours");
    place.ends(&both, 255, "contains no journal");
    place.ends(&format!("report {second}"), 255, "contains no journal");
}

#[apply(case)]
#[ignore = "second tier"]
fn a_night_with_other_entries_starts_anew() {
    require(Needs::Steps);
    let place = Place::new("anew");
    place.entry(KILLS);
    place.ends(NIGHT, 0, "no failure");
    place.failing_entry();
    place.ends(NIGHT, 1, "the entries changed, so the series starts anew");
    assert!(place.path("results/nightly/replaced/2026-12-05-1of1/summary.md").exists());
}

#[apply(case)]
fn an_entry_without_a_run_is_not_green() {
    require(Needs::Steps);
    let place = Place::new("no-run");
    place.write("nightly.toml", &format!("[[entries]]\nname = 'long'\nbudget = '1s'\nrun = {{ faults = 'kill', time-limit = '10m' }}\n[[entries]]\nname = 'b'\nruns = 1\nrun = {{ {KILLS} }}"));
    let summary = object(&place.ends("nightly --jobs 1 --json", 2, ""));
    assert_eq!(column(&summary, "outcome"), json!(["untested", "as-expected"]));
    place.entry("faults = 'kill'");
    let words = format!("HARNESS_TUN=/nonexistent/tun {} nightly --runs 1", env!("CARGO_BIN_EXE_harness"));
    ends(place.start_as("env".as_ref(), &words), 2, "failed to open the TUN device");
}

#[apply(case)]
fn a_mistake_in_the_file_ends_the_night_at_once() {
    let place = Place::new("mistake");
    place.entry("faults = 'kil'");
    place.ends(NIGHT, 254, "entry a: ");
    assert!(!place.path("results").exists());
}

#[apply(case)]
#[ignore = "second tier"]
fn agreements_false_alarms_and_misses_are_distinguished() {
    require(Needs::Steps);
    let place = Place::new("expect");
    let entries = [
        ("calm", KILLS, "expect = 'valid'"),
        ("alarm", FAILING, "expect = 'valid'"),
        ("found", FAILING, "expect.violations = ['durable-votes']"),
        ("other-fault", FAILING, "expect = { violations = ['durable-votes'], faults = ['partition'] }"),
        ("missed", KILLS, "expect = 'invalid'"),
    ];
    let entries = entries
        .map(|(name, run, expect)| format!("[[entries]]\nname = '{name}'\nrun = {{ {run} }}\n{expect}\n"));
    place.write("mine.toml", &format!("defaults = {{ seed = 1, runs = 2 }}\n{}", entries.concat()));
    let summary = object(&place.ends("suite mine.toml --json", 1, ""));
    assert_eq!(
        column(&summary, "outcome"),
        json!(["as-expected", "violated", "as-expected", "violated", "missed"])
    );
    place.ends("suite mine.toml calm found", 0, "self-test passed");
    place.ends("suite mine.toml missed", 2, "did not show in 2 runs");
}

/// An isolated follower of Raft has no majority. With the Bully algorithm, it considers all others dead and becomes leader.
#[apply(case)]
#[ignore = "second tier"]
fn only_bully_has_two_leaders_at_once() {
    let place = Place::new("elections");
    let command =
        "suite elections isolated-follower-returns --vary system=raft-kv --vary system=bully --runs 1 --json";
    let summary = object(&place.ends(command, 0, ""));
    let value = |case: usize, name: &str| {
        summary["cases"][case]["samples"]["1"]["values"][name].as_f64().expect(name)
    };
    assert!(value(0, "packets_per_s") > 10.0 && value(1, "packets_per_s") > 10.0, "{summary}");
    assert!(value(0, "two_leaders_ms") == 0.0 && value(1, "two_leaders_ms") > 500.0, "{summary}");
    assert_eq!(column(&summary, "invalid"), json!([0, 1]));
    let page = fs::read_to_string(&place.find("index.html")[0]).expect("it was written");
    assert!(page.contains("system=bully: a typical run"));
}

const FOREIGN: &str = "name = 'foreign'\nabout = ''\n[node]\ncommand = ['/bin/sh', '{here}/marker.sh']\nboot_limit_s = 1\n[client.http-kv]\nport = 47001\n";

fn write_marker(place: &Place, comment: &str) {
    place.write("marker.sh", &format!("#!/bin/sh\ntouch {} # {comment}\n", place.path("ran").display()));
    fs::set_permissions(place.path("marker.sh"), fs::Permissions::from_mode(0o755))
        .expect("the file is ours");
    place.write("foreign.toml", FOREIGN);
}

#[apply(case)]
fn a_suite_starts_no_program_without_consent() {
    let place = Place::new("consent");
    write_marker(&place, "");
    let etcd = |option| format!("system = 'etcd@3.5.1', faults = 'change-version', {option} = './marker.sh'");
    let runs = [
        etcd("binary"),
        etcd("other-version"),
        "system = './foreign.toml', faults = 'none', nodes = 1".to_owned(),
    ];
    for run in runs {
        place.entry(&run);
        place.ends("nightly --print-spec", 254, "--allow-programs");
        place.ends("nightly", 254, "marker.sh");
    }
    place.write("varied.toml", "[[entries]]\nname = 'a'\ncontrols = ['system=./foreign.toml']");
    place.ends("suite varied.toml", 254, "--allow-programs");
    assert!(!place.path("ran").exists());

    // The consent is remembered, and covers a new version of the script. The journal does not.
    place.ends("nightly --night 2026-12-05 --runs 1 --allow-programs", 2, "ended while booting");
    assert!(place.path("ran").exists());
    write_marker(&place, "changed");
    place.ends("nightly --night 2026-12-05 --runs 1", 2, "the file marker.sh changed");
}

#[apply(case)]
fn the_file_of_a_failure_starts_no_other_program() {
    let place = Place::new("shrink");
    write_marker(&place, "");
    let header = "system = 'foreign'\nviolations = ['lost-write']\nclosed = 2027-01-01\nreason = 'x'";
    place.write(
        "forged.toml",
        &format!("[regression]\n{header}\nprograms.system = './foreign.toml'\n[a]\nsteps = 'kill n1'"),
    );
    for command in ["shrink", "replay"] {
        place.ends(&format!("{command} forged.toml"), 254, "--allow-programs");
    }
    assert!(!place.path("ran").exists());
}

#[apply(case)]
#[ignore = "second tier"]
fn a_series_survives_a_rebuild_of_the_harness() {
    let place = Place::new("rebuilt");
    // A copy by this process could still be open for writing in a child that another test forks.
    let copied = Command::new("cp").arg(env!("CARGO_BIN_EXE_harness")).arg(place.path("harness")).status();
    assert!(copied.is_ok_and(|status| status.success()));
    let series = place.start_as(&place.path("harness"), &format!("test --runs 2 --jobs 1 {CALM_WORDS}"));
    wait_for("the first run", || !place.find("history.jsonl").is_empty());
    place.write("new", "another build");
    fs::rename(place.path("new"), place.path("harness")).expect("the files are ours");
    ends(series, 0, "no failure in 2 runs");
}

#[apply(case)]
#[ignore = "takes two minutes"]
fn an_entry_without_faults_gets_the_guided_search_which_finds_a_planted_bug() {
    let place = Place::new("guided");
    place.entry("bug = 'stale-read'");
    let summary = object(&place.ends("nightly --budget 3m --json", 0, ""));
    assert!(
        summary["cases"][0]["hits"].as_u64() > Some(0)
            && summary["cases"][0]["search"]["combinations"].is_object(),
        "{summary}"
    );
}

//! The command line: its help, its lists, and errors that name the mistake and the solution.

use evidence::timeline::COUNTERS;
use regex::Regex;

use crate::support::{Checkout, assert_contains, finish, printed};

/// Requires that each command is a usage error, with this text on standard error and nothing on standard
/// output.
#[track_caller]
fn assert_refused(checkout: &Checkout, cases: &[(&str, &str)]) {
    for (command, error) in cases {
        let output = checkout.command(command).output().expect("the harness starts");
        assert!(output.status.code() == Some(254) && output.stdout.is_empty(), "{command}: {output:?}");
        assert_contains(&printed(&output), &[error]);
    }
}

#[apply(case)]
fn mistyped_names_and_the_words_of_jepsen_get_a_hint() {
    let cases = [
        ("test --faults kil", "no fault `kil`, did you mean `kill`?"),
        ("test --bug stale-raed", "did you mean `stale-read`?"),
        ("test --system raftkv", "did you mean `raft-kv`?"),
        ("test --workload registers", "did you mean `register`?"),
        ("test --fault kill", "--faults"),
        ("run", "'test'"),
        ("nigthly", "'nightly'"),
        ("list scenario", "exists: 'scenarios'"),
        ("test --nemesis partition", "'--faults'"),
        ("test --duration=10", "'--time-limit'"),
        ("test --test-count 3", "'--runs'"),
        ("up --node-count 3", "'--nodes'"),
        ("test --faults skew", "`clock`"),
        ("test --faults bridge", "`partition-bridge`"),
        ("test --bug two-leaders", "`half-quorum`"),
        ("test mykv.toml", "'--system mykv.toml'"),
        ("doctor mykv.toml", "'--system mykv.toml'"),
        ("test --scenario prevote", "`follower-returns`"),
        ("check missing/run", "results/latest"),
    ];
    assert_refused(&Checkout::new(), &cases);
}

#[apply(case)]
fn nothing_unrelated_is_suggested() {
    for command in
        ["status", "test --ratio 1", "clean --nemesis", "test --faults dns", "test --bug slow-leader"]
    {
        let text = Checkout::new().run(254, command);
        assert!(["similar", "did you mean", "--rate"].iter().all(|hint| !text.contains(hint)), "{text}");
    }
}

#[apply(case)]
fn impossible_settings_and_options_without_effect_are_refused() {
    let cases = [
        ("test --election-timeout 100ms", "too short for --heartbeat"),
        ("test --time-limit 1", "--time-limit"),
        ("test --nodes 1 --faults partition", "at least 2 nodes"),
        ("test --workload set --consistency stale-ms=100", "only for registers"),
        ("test --plan plan.json --nodes 3", "has no effect"),
        ("test --jobs 3", "has no effect"),
        ("test --scenario all", "needs a search"),
        ("test --param lease_margin=50", "has no effect"),
    ];
    assert_refused(&Checkout::new(), &cases);
}

#[apply(case)]
fn usage_errors_come_before_downloads() {
    let cases = [
        ("test --system etcd --bug stale-read --print-spec", "no planted bugs"),
        ("test --system etcd --nodes 0", "choose 1 to 99"),
        ("test --system etcd --workload nonsense", "no workload"),
        ("test --system etcd --param nonsense=1", "no parameter"),
        ("test --system etcd --faults kill:n9", "n9"),
        ("test --system etcd --scenario half-split --time-limit 2", "--time-limit"),
        ("test --system etcd --other-version 1.2.3", "cannot be downloaded"),
        ("test --system etcd@3.4.23 --reads lease", "--reads: "),
        ("test --system redis --workload txn", "--workload txn"),
        ("test --system redis --heartbeat 50ms", "does not pass this setting"),
        ("test --system zookeeper --pre-vote off", "--pre-vote: "),
        ("test --system zookeeper --election-timeout 1050ms", "a multiple of --heartbeat"),
        ("test --system zookeeper --workload guarded-txn", "compare ranges"),
        ("test --system zookeeper --workload unguarded-append", "guards every update"),
    ];
    // Without its tools, a download fails with another error.
    assert_refused(&Checkout::new().env("PATH", ""), &cases);
}

#[apply(case)]
fn an_unwritable_results_directory_is_an_error() {
    let checkout = Checkout::new();
    checkout.write("results", "not a directory");
    assert_contains(&checkout.run(255, "test"), &["failed to create"]);
}

#[apply(case)]
fn the_lists_have_all_kinds_the_scenarios_of_all_files_and_every_counter() {
    let checkout = Checkout::new();
    let subjects = checkout.run(0, "list");
    assert!(subjects.lines().count() < 24, "{subjects}");
    for (subject, name) in [
        ("faults", "partition-ring"),
        ("targets", "leader"),
        ("checkers", "linearizable"),
        ("systems", "raft-kv"),
        ("workloads", "register"),
        ("bugs", "forget-vote"),
    ] {
        assert_contains(&subjects, &[&format!("  {subject} ")]);
        assert_contains(&checkout.run(0, &format!("list {subject}")), &[&format!("  {name} ")]);
    }
    let scenarios = ["old leaders:\n  returning-leader ", "lease-outlives-pause", "raft/half"];
    assert_contains(&checkout.run(0, "list scenarios"), &scenarios);
    let counters: Vec<_> = COUNTERS.iter().map(|counter| counter.name).collect();
    assert_contains(&checkout.run(0, "list counters"), &counters);
}

#[apply(case)]
fn faults_that_a_system_is_known_not_to_survive_are_opt_in() {
    let left_out = |system: &str| {
        Checkout::new().run(0, &format!("list faults --system {system}")).matches("in no group: ").count()
    };
    assert_eq!(left_out("zookeeper"), left_out("raft-kv") + 3, "what forgets unsynced names is left out");
    assert_eq!(left_out("etcd"), left_out("raft-kv") + 1, "a failed fsync is left out");
}

#[apply(case)]
fn list_and_doctor_agree_on_the_supported_faults() {
    let checkout = Checkout::new();
    let list = checkout.run(0, "list faults");
    let doctor = checkout.output("doctor");
    assert!(list.contains("period_ms: the time between two restarts"), "{list}");
    assert!(list.contains("in no group: "), "{list}");
    for fault in nemesis::faults::FAULTS {
        assert!(list.contains(&format!("  {} ", fault.name)), "{} in\n{list}", fault.name);
        let item = list.split(&format!("\n  {} ", fault.name)).nth(1).expect("it is listed");
        let is_unsupported = item
            .lines()
            .skip(1)
            .take_while(|line| line.starts_with("    "))
            // `doctor` examines the machine, and does not know what a system lacks.
            .any(|line| line.contains("NOT SUPPORTED") && !line.contains("raft-kv has"));
        let needs = fault.needs;
        let refused = |line: &str| line.contains(&format!("faults on {needs} ")) && line.contains("NO ");
        assert_eq!(is_unsupported, doctor.lines().any(refused), "{}\n{list}\n{doctor}", fault.name);
    }
}

#[apply(case)]
fn test_suite_and_compare_print_the_same_specification() {
    let checkout = Checkout::new();
    checkout.write_suite("scenario = 'half-split'");
    let spec = |command: &str| checkout.run(0, &format!("{command} --mode real-time --print-spec"));
    let scenario = spec("test --scenario half-split");
    assert!(scenario.contains("nodes = 4\n"), "{scenario}");
    assert_eq!(spec("suite nightly.toml"), format!("# a\n{scenario}"));
    let sides = spec("compare --scenario half-split --a nodes=4 --b nodes=5");
    assert!(sides.starts_with(&format!("# compare, nodes=4\n{scenario}\n# compare, nodes=5\n")), "{sides}");
}

#[apply(case)]
fn the_help_stays_short() {
    let checkout = Checkout::new();
    let count =
        |pattern, command| Regex::new(pattern).expect(pattern).find_iter(&checkout.run(0, command)).count();
    assert_eq!(count(r"(?m)^  \w", "help"), 17, "sixteen commands, and `help`");
    let options = count(r"(?m)^  (-\w,|   ) --", "help test");
    assert!((30..=40).contains(&options), "{options}");
    let short = checkout.run(0, "test -h");
    assert!(short.lines().count() <= 24 && short.lines().all(|line| line.len() <= 80), "{short}");
    assert_contains(&short, &["--budget"]);
}

#[apply(case)]
fn the_completions_and_the_manual_page_name_the_commands() {
    for command in ["completions bash", "man"] {
        assert_contains(&Checkout::new().run(0, command), &["shrink"]);
    }
}

#[apply(case)]
fn a_closed_output_pipe_is_not_an_error() {
    let checkout = Checkout::new();
    let mut child = checkout.start("list");
    drop(child.stdout.take());
    assert_eq!(finish(0, child), "");
}

#[apply(case)]
fn a_seed_that_a_regression_scenario_could_not_keep_is_refused() {
    assert!(Checkout::new().run(254, "test --seed 18000000000000000000").contains("--seed"));
}

#[apply(case)]
fn an_option_without_a_value_can_be_compared() {
    let checkout = crate::support::with_toy("node.env.NO_FSYNC = '{unsafe_no_fsync}'", "");
    checkout.write("steps.toml", "[unsynced]\nprefers = 'unsafe-no-fsync=true'\nsteps = 'kill n1'");
    for both in ["", "--unsafe-no-fsync", "--scenario ./steps.toml"] {
        let sides = "--a unsafe-no-fsync=true --b unsafe-no-fsync=false";
        let text = checkout.run(0, &format!("compare --system mine.toml {sides} --print-spec {both}"));
        assert_eq!(text.matches("unsafe-no-fsync = true").count(), 1, "{text}");
    }
}

#[apply(case)]
fn the_scenario_of_an_entry_replaces_the_default_faults() {
    let checkout = Checkout::new();
    let defaults = "defaults.run = { faults = 'kill', rate = 7 }";
    checkout.write("mine.toml", &format!("{defaults}\n[[entries]]\nname = 'a'\nrun.scenario = 'all-crash'"));
    let text = checkout.run(0, "suite ./mine.toml --print-spec");
    assert!(text.contains("rate = 7") && text.contains("all-crash") && !text.contains("kill"), "{text}");
}

#[apply(case)]
fn dqlite_is_refused_with_more_nodes_than_voters() {
    assert!(Checkout::new().run(254, "test --system dqlite --nodes 5").contains("three nodes voters"));
}

#[apply(case)]
fn a_printed_test_is_a_suite_and_a_scenario_of_the_user() {
    let checkout = Checkout::new();
    assert_contains(&checkout.run(0, "list tests"), &["raft/half", "pre-vote/minority"]);
    assert_contains(&checkout.run(254, "list tests minority"), &["name pre-vote/minority or raft/minority"]);
    assert_contains(&checkout.run(254, "list tests raft/hlaf"), &["did you mean `raft/half`?"]);

    checkout.write("mine/copy.toml", &checkout.run(0, "list tests half"));
    checkout.edit("mine/copy.toml", "source = \"section 5.2\"\n", "");
    let listed = checkout.run(0, "suite mine --list");
    assert!(listed.ends_with("aims at: the votes of half of the nodes are no majority\n"), "{listed}");
    assert_contains(&listed, &["harness test --scenario mine/copy.toml"]);
}

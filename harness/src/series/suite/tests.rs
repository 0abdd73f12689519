//! Parses suite files and folders of tests, with and without mistakes.

use super::{selection, *};

fn parse(text: &str) -> Result<Suite> {
    file::parse("n", text, Path::new(""), Wanted::Sample)
}

#[test]
fn every_built_in_test_has_a_source() {
    for name in Suite::names() {
        let suite = Suite::find(name).expect(name);
        for rule in suite.entries.iter().filter_map(Entry::test).flat_map(|test| &test.rules) {
            assert!(!rule.source.is_empty(), "{}", rule.statement);
        }
    }
}

#[test]
fn an_error_names_the_entry_and_the_field() {
    for (fields, error) in [
        ("run = { fault = 'kill' }", "entry a: run: there is no option `--fault`"),
        ("runs = 'many'", "entry a: runs: invalid type"),
        ("expect = { violations = ['linearisable'] }", "entry a: there is no checker `linearisable`"),
        ("vary = ['nodes=3', 'nodes=3']", "its own name"),
        ("counters = ['speed']", "there is no counter `speed`"),
        ("tests = [{ rule = 'r', checks = ['recovery'] }]", "unknown field `tests`"),
    ] {
        let message = parse(&format!("[[entries]]\nname = 'a'\n{fields}")).expect_err(fields).message;
        assert!(message.contains(error), "{message}");
    }
}

#[test]
fn an_entry_keeps_the_defaults_that_it_does_not_set() {
    let defaults = "defaults = { expect = 'invalid', run = { system = 'quorum', param = { r = 1, w = 1 } } }";
    let entries = "entries = [{ name = 'a', run = {} }, { name = 'b', expect = 'valid', run.param.w = 2 }]";
    let cases =
        cases(&parse(&format!("{defaults}\n{entries}")).expect("it is valid").entries).expect("it is valid");
    assert_eq!(
        (&*cases[0].spec.to_options().replace('\'', ""), cases[0].expect.is_violation_expected()),
        ("--system quorum --param r=1,w=1", true)
    );
    assert_eq!(
        (&*cases[1].spec.to_options().replace('\'', ""), cases[1].expect.is_violation_expected()),
        ("--system quorum --param r=1,w=2", false)
    );
}

#[test]
fn included_tests_take_the_system_but_not_the_faults_or_the_load_of_their_file() {
    let defaults = "defaults = { runs = 99, run = { param.w = 2, nodes = 7, faults = 'kill', rate = 500 } }";
    let entries =
        "entries = [{ name = 'a', run.system = 'quorum' }, { name = 'b', run.bug = 'forget-vote' }]";
    let mut suite = parse(&format!("include = ['raft']\n{defaults}\n{entries}")).expect("it is valid");
    selection::select(&mut suite, &["one-vote".to_owned()]).expect("it is included");

    let own = Suite::find("raft").expect("it is built in").entries.remove(0);
    let run = RunSpec::from_settings("system=quorum,param.w=2").expect("options").over(&own.run);
    assert_eq!(suite.entries, [Entry { name: "raft/one-vote".to_owned(), run, ..own }]);
}

#[test]
fn each_system_of_a_file_gets_the_included_tests_but_no_comparison() {
    let text = "include = ['pre-vote']\nentries = [{ name = 'a' }, { name = 'b', run.system = 'etcd' }]";
    let suite = parse(text).expect("it is valid");
    let included = &suite.entries[2..];
    assert!(included.iter().all(|entry| entry.test().is_some()));
    assert_eq!(included[0].vary, ["system=raft-kv", "system=etcd"]);

    let without_entries = "include = ['raft']\ndefaults.vary = ['system=etcd', 'system=consul']";
    let suite = parse(without_entries).expect("it is valid");
    assert_eq!(suite.entries[0].vary, ["system=etcd", "system=consul"]);
}

#[test]
fn only_an_entry_without_faults_is_a_search() {
    let is_search = |run: &str| {
        let suite = parse(&format!("[[entries]]\nname = 'a'\nrun = {{ {run} }}")).expect(run);
        cases(&suite.entries).expect(run)[0].is_search()
    };
    assert_eq!(["nodes = 3", "faults = 'all'"].map(is_search), [true, false]);
}

#[test]
fn an_unlisted_variation_must_be_valid() {
    let text = "[[entries]]\nname = 'a'\nvary = ['system=etcd@3.5.1']\nexpect = 'invalid'";
    let mut suite = parse(text).expect("it is valid");
    suite.vary(&["system=etcd@3.4.23".to_owned(), "system=etcd@3.5.1".to_owned()]);
    let cases = cases(&suite.entries).expect("they are valid");
    assert_eq!(
        cases.iter().map(|case| case.expect.is_violation_expected()).collect::<Vec<_>>(),
        [false, true]
    );
}

#[test]
fn a_planted_bug_must_be_found_in_an_unlisted_variation_too() {
    let text = "[[entries]]\nname = 'a'\nrun.bug = 'forget-vote'\nvary = ['nodes=3']";
    let mut suite = parse(text).expect("it is valid");
    suite.vary(&["nodes=5".to_owned()]);
    assert!(cases(&suite.entries).expect("they are valid")[0].expect.is_violation_expected());
}

#[test]
fn an_expected_violation_cannot_be_unrelated() {
    for (expected, unrelated) in [
        ("any", "crashes"),
        ("linearizable: stale-read", "linearizable"),
        ("linearizable", "linearizable: stale-read"),
        ("watch", "any"),
    ] {
        let text = format!(
            "[[entries]]\nname = 'a'\nexpect.violations = ['{expected}']\nunrelated = ['{unrelated}']"
        );
        let error = parse(&text).expect_err(&text);
        assert!(error.message.contains("overlaps"), "{}", error.message);
    }
}

#[test]
fn a_control_allows_only_the_unrelated_violations() {
    let text = "[[entries]]\nname = 'a'\nvary = ['nodes=3']\nunrelated = ['crashes']\n\
        expect = { violations = ['watch'], allowed = ['linearizable'] }";
    let mut suite = parse(text).expect("it is valid");
    suite.vary(&["nodes=5".to_owned()]);
    let control = &cases(&suite.entries).expect("they are valid")[0].expect;
    assert_eq!(*control, Expect { allowed: vec!["crashes".to_owned()], ..Expect::default() });
}

const TEST: &str = "rule = 'a rule'\nchecks = ['recovery']\nsteps = '''\nopening\nrestart n2\n'''\n";

/// Writes files into a new directory, and reads the suite at a path in it.
fn read(files: &[(&str, &str)], path: &str) -> Result<Suite> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for (name, text) in files {
        crate::os::write(&directory.path().join(name), text).expect(name);
    }
    Suite::find(&directory.path().join(path).to_string_lossy())
}

fn names(suite: &Suite) -> Vec<&str> {
    suite.entries.iter().map(|entry| &*entry.name).collect()
}

#[test]
fn a_folder_has_its_tests_in_the_order_of_its_index_and_then_by_name() {
    let files = [
        ("mine/a.toml", TEST),
        ("mine/b.toml", &format!("\u{feff}{}", TEST.replace('\n', "\r\n"))),
        ("mine/c.toml", "rule = 'a rule'\nchecks = ['recovery']\nscenario = 'shared/steps.toml'"),
        ("mine/shared/steps.toml", "[steps]\nsteps = 'kill leader'"),
        ("mine/suite.toml", "order = ['c']"),
        ("mine/.#a.toml", "a lock"),
        ("mine/README.md", "notes"),
        ("ci/night.toml", "include = ['../mine', '../other/a.toml']"),
        ("other/a.toml", TEST),
    ];
    let folder = read(&files, "mine/").expect("it is valid");
    assert_eq!((&*folder.name, names(&folder)), ("mine", vec!["c", "a", "b"]));
    assert!(!folder.may_name_programs);

    let night = read(&files, "ci/night.toml").expect("it is valid");
    assert_eq!(names(&night), ["mine/c", "mine/a", "mine/b", "other/a"]);
    let single = read(&files, "other/a.toml").expect("it is valid");
    assert_eq!(single.entries[0].test().expect("a test").test, "other/a");
}

const ALTERNATIVES: &str = "rule = 'a rule'\nchecks = ['recovery']\nsteps = '<fault> <victim>'
[[alternatives]]
killed = { parts.fault = 'kill' }
paused = { parts.fault = 'pause' }
[[alternatives]]
leader = { parts.victim = 'leader' }
follower = { parts.victim = 'follower' }
[[alternatives]]
three = { nodes = [3] }
five = { nodes = [5] }
";

#[test]
fn a_test_with_alternatives_has_its_sample_and_any_combination_by_name() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    crate::os::write(&directory.path().join("mine/a.toml"), ALTERNATIVES).expect("it is writable");
    let folder = directory.path().join("mine").to_string_lossy().into_owned();
    let selected = |name: &str| {
        let mut suite = Suite::find_entries(&folder, &[name.to_owned()])?;
        crate::series::complete_samples(&mut suite).map(|()| suite.entries)
    };

    let (sample, all) = (selected("a").expect("it is valid"), selected("a/*").expect("it is valid"));
    assert!((4..8).contains(&sample.len()) && all.len() == 8, "{} of {}", sample.len(), all.len());
    for entry in &all {
        assert_eq!(selected(&entry.name).expect("it exists"), std::slice::from_ref(entry));
    }
    assert!(selected("a/killed+five").is_err());

    let steps = all[7].run.scenario.as_deref().map(crate::spec::scenario::select).expect("it has steps");
    let steps = steps.expect("they are found");
    assert_eq!(
        (&*steps[0].name, &*steps[0].about),
        ("mine/a/paused+follower+five", "paused; follower; five")
    );
    assert_eq!((steps.len(), &steps[0].nodes[..]), (1, &[5][..]));
}

#[test]
fn a_mistake_in_any_combination_is_named() {
    for (from, to, message) in [
        ("'pause'", "'puase'", "the combination paused+leader+three"),
        ("parts.victim = 'follower'", "", "nothing sets the part `<victim>`"),
        ("'pause'", "'<fault><fault><fault>'", "a part contains itself"),
        ("steps =", "always-run = ['killed']\nsteps =", "`always-run` names `killed`"),
        ("three =", "leader =", "`leader` needs a name of its own"),
        ("nodes = [3]", "node = [3]", "unknown field `node`"),
        ("nodes = [3]", "not-with = ['stopped']", "`not-with` names `stopped`"),
        ("three = { nodes = [3] }\nfive = { nodes = [5] }", "", "has no combination"),
    ] {
        let error = read(&[("mine/a.toml", &ALTERNATIVES.replace(from, to))], "mine").expect_err(to).message;
        assert!(error.contains("mine/a.toml") && error.contains(message), "{error}");
    }
}

#[test]
fn a_mistake_in_a_test_names_its_file() {
    for (from, to, message) in [
        ("checks", "chekcs", "a.toml:2:1: a test has no field `chekcs`"),
        ("'recovery'", "'recovry'", "a.toml: there is no checker `recovry`"),
        ("['recovery']", "3", "a.toml:2:10: invalid type"),
        ("rule = 'a rule'", "", "needs a `rule`"),
        ("restart n2", "restart", "a.toml:5:1: write `restart TARGET`"),
        ("steps", "needs = ['leader_chnages']\nsteps", "a.toml: needs: there is no counter"),
        ("steps", "runs = 0\nsteps", "at least 1"),
        ("steps", "requires = 'binary=./program'\nsteps", "only the command line can choose"),
        ("steps", "scenario = 'all-crash'\nsteps", "names a `scenario` cannot have `steps`"),
        ("steps", "also = [{ rule = 'a rule', checks = ['recovery'] }]\nsteps", "its own words"),
        ("steps = '''\nopening\nrestart n2\n'''", "", "missing field `steps`"),
        ("steps = '''\nopening\nrestart n2\n'''", "scenario = 'a.toml'", "no steps of its own"),
        ("steps = '''\nopening\nrestart n2\n'''", "scenario = 'al-crash'", "no scenario `al-crash`"),
    ] {
        let error = read(&[("mine/a.toml", &TEST.replace(from, to))], "mine").expect_err(to).message;
        assert!(error.contains("mine/a.toml") && error.contains(message), "{error}");
    }
}

#[test]
fn a_mistake_in_a_folder_or_in_its_inclusion_is_named() {
    let twice = "include = ['one/mine', 'two/mine']";
    for (files, path, message) in [
        (&[("mine/a.tml", TEST)][..], "mine", "has no test"),
        (&[("mine/a b.toml", TEST)], "mine", "no usable name"),
        (&[("mine/a.toml", TEST), ("mine/a.TOML", TEST)], "mine", "needs its own name"),
        (
            &[("mine/a.toml", TEST), ("mine/suite.toml", "order = ['b']")],
            "mine",
            "order: there is no test `b`",
        ),
        (&[("one/mine/a.toml", TEST), ("two/mine/a.toml", TEST), ("n.toml", twice)], "n.toml", "`mine/a`"),
        (&[("n.toml", "include = ['./mine']")], "n.toml", "neither a folder of tests nor a test"),
        (&[("n.toml", "include = ['nightly']")], "n.toml", "no suite of tests `nightly`"),
    ] {
        let error = read(files, path).expect_err(message).message;
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn an_entry_of_each_kind_is_read_back_from_a_journal() {
    let measured =
        "[[entries]]\nname = 'a'\ncounters = ['term_rise']\nunrelated = ['crashes']\nsearch = true";
    for suite in Suite::names().map(Suite::find).chain([parse(measured)]) {
        let entries = suite.expect("it is valid").entries;
        let stored = serde_json::to_string(&entries).expect("JSON");
        assert_eq!(serde_json::from_str::<Vec<Entry>>(&stored).expect(&stored), entries);
    }
}

#[test]
fn the_sample_has_each_pair_that_applies_to_the_store() {
    let system = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/ordinary/kv.toml");
    let mut suite = Suite::find_entries("raft", &["in-flight".to_owned()]).expect("it is built in");
    suite.set_options(&RunSpec::with(|spec| spec.cluster.system = Some(system.to_owned())));
    crate::series::complete_samples(&mut suite).expect("its cases are valid");

    // The store has neither snapshots nor changes of members.
    for progress in ["unsent", "minority", "majority"] {
        let name = format!("in-flight/write+{progress}+deposed+appends");
        assert!(suite.entries.iter().any(|entry| entry.name == name), "{name}");
    }
}

#[test]
fn a_promise_selects_its_tests_and_a_selection_counts_the_others() {
    let left_out = |name: &str| {
        let suite = Suite::find_entries("raft", &[name.to_owned()]).expect("it is built in");
        let selection = selection::of(&suite).expect("its cases are valid").expect("others are left out");
        (
            suite.entries.len(),
            selection.left_out(&cases(&suite.entries).expect("valid")[0].system(), "durable-votes"),
        )
    };
    let (all, missing) = left_out("durable-votes");
    assert!(all > 5 && missing == 0);
    assert_eq!(left_out("durable-vote"), (1, all - 1));
}

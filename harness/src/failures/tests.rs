//! The states of violations under committed files, on made-up occurrences and on the runs in `tests/records`.

use std::path::Path;
use std::slice;

use super::*;
use crate::reproduce::named::Named;

const TONIGHT: &str = "2027-01-05";

/// An occurrence of the system `mykv` in the case `a`, after these faults.
pub(crate) fn occurrence(night: &str, symptoms: &[&str], faults: &[&str]) -> Occurrence {
    let faults: FaultNames = faults.iter().map(ToString::to_string).collect();
    let violation = |text: &&str| {
        let symptom = SymptomKey::from(text.to_string());
        let is_named_by_message = !symptom.message.is_empty();
        SavedViolation {
            title: symptom.to_string(),
            symptom,
            is_named_by_message,
            faults: faults.clone(),
            ..SavedViolation::default()
        }
    };
    Occurrence {
        id: format!("{night} {symptoms:?} {faults:?}"),
        history: format!("{night} {symptoms:?} {faults:?}"),
        system: "mykv".to_owned(),
        night: night.to_owned(),
        case: "a".to_owned(),
        violations: symptoms.iter().map(violation).collect(),
        faults,
        ..Occurrence::default()
    }
}

fn recorded(name: &str) -> Occurrence {
    let run = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/records").join(name);
    Named::open(&run).expect(name).occurrence().expect(name).clone()
}

/// Returns what a directory has after its only file was written.
fn committed<T>(write: impl FnOnce(&Path) -> systems::error::Result<T>) -> systems::error::Result<Saved> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    write(directory.path())?;
    Saved::read(directory.path())
}

fn accepted(occurrence: &Occurrence) -> Saved {
    committed(|directory| accept(directory, slice::from_ref(occurrence), "a reason", false))
        .expect("it has a message or a fault")
}

fn closed(example: &Occurrence) -> Saved {
    committed(|directory| close(directory, example, "fixed")).expect("a new file")
}

fn file(text: &str) -> systems::error::Result<Saved> {
    committed(|directory| crate::os::write(&directory.join("one.toml"), text))
}

fn acceptance(fields: &str) -> systems::error::Result<Saved> {
    file(&format!("[[accept]]\nsystem = 'mykv'\nreason = 'x'\n{fields}"))
}

/// A lost write that is shrunk to this fault.
fn needing(fault: &str) -> Occurrence {
    let lost = occurrence("2027-01-01", &["lost-write"], &[fault]);
    let symptom = lost.lead().symptom.clone();
    Occurrence { shrunk: Some(Shrunk { symptom, untested: [].into(), is_finished: true }), ..lost }
}

/// Returns the failures that a night without committed files lists.
fn listed(occurrences: &[Occurrence]) -> Vec<Failure> {
    failures(&Saved::default(), occurrences.iter(), [].iter(), TONIGHT)
}

/// Returns the occurrences of some failures as the nightly state has them, with their names.
fn stored(failures: &[Failure]) -> Vec<Occurrence> {
    failures.iter().flat_map(Failure::occurrences).cloned().collect()
}

fn exit_status(saved: &Saved, earlier: &[Occurrence], new: &[Occurrence]) -> u8 {
    let new: Vec<_> =
        new.iter().map(|occurrence| Occurrence { despite: saved.closed(), ..occurrence.clone() }).collect();
    let failures = &failures(saved, earlier.iter(), new.iter(), TONIGHT);
    status(&Facts { failures, ..Facts::default() }).1 as u8
}

#[test]
fn the_acceptance_for_a_recorded_run_accepts_it_but_not_without_any_one_of_its_kinds() {
    for name in ["etcd-failed-fsync", "zookeeper-lost-write", "forget-vote", "power-loss-without-fsync"] {
        let run = [recorded(name)];
        let saved = accepted(&run[0]);
        assert_eq!(exit_status(&saved, &[], &run), 0, "{name}");
        for symptom in run[0].symptoms() {
            let mut narrower = saved.clone();
            narrower
                .acceptances
                .iter_mut()
                .for_each(|(_, acceptance)| acceptance.kinds.retain(|kind| *kind != symptom.kind));
            assert_ne!(exit_status(&narrower, &[], &run), 0, "{name} without {symptom}");
        }
    }
}

#[test]
fn a_recorded_power_loss_counts_as_a_kill_and_not_as_a_partition() {
    assert_eq!(
        recorded("power-loss-without-fsync").lead().faults.iter().collect::<Vec<_>>(),
        ["kill", "power-loss"]
    );
}

#[test]
fn a_panic_is_accepted_under_any_fault_and_entry_but_only_with_its_message() {
    let panic = "node-crashed: panic: no ID at (*Cluster).Local";
    let saved = accepted(&occurrence("2027-01-01", &[panic], &["kill", "pause"]));
    let renamed = Occurrence { case: "b".to_owned(), ..occurrence(TONIGHT, &[panic], &["stop"]) };
    assert_eq!(exit_status(&saved, &[], &[renamed]), 0);
    assert_eq!(exit_status(&saved, &[], &[occurrence(TONIGHT, &[&format!("{panic}Learner")], &["kill"])]), 1);
}

#[test]
fn an_accepted_violation_does_not_cover_what_follows_it() {
    let saved = accepted(&occurrence("2027-01-01", &["term-lost-at-a-restart"], &["kill"]));
    let both = occurrence(TONIGHT, &["term-lost-at-a-restart", "lost-write"], &["kill"]);
    assert_eq!(exit_status(&saved, &[], &[both]), 1);
}

#[test]
fn each_condition_of_a_acceptance_is_reported_when_it_is_not_met() {
    let lost = Occurrence {
        log: vec!["wal: torn record 7".to_owned()],
        ..occurrence(TONIGHT, &["lost-write"], &["kill"])
    };
    for (fields, expected) in [
        ("faults = ['kill']\nlog = 'torn record \\d'\nexpires = 2027-01-05", None),
        ("faults = ['kill', 'pause']", Some(Mismatch::Faults(["pause".to_owned()].into()))),
        ("settings = ['pre-vote=off']", Some(Mismatch::Settings(["pre-vote=off".to_owned()].into()))),
        ("log = 'snapshot'", Some(Mismatch::Log)),
        ("message = 'torn'", Some(Mismatch::Message)),
        ("expires = '2027-01-04'", Some(Mismatch::Expired("2027-01-04".to_owned()))),
    ] {
        let saved = acceptance(&format!("kinds = ['lost-write']\n{fields}")).expect(fields);
        assert_eq!(
            saved.acceptances[0].1.mismatches(&lost, lost.lead(), TONIGHT),
            expected.into_iter().collect::<Vec<_>>()
        );
    }
}

#[test]
fn a_mistake_that_would_widen_a_acceptance_is_an_error() {
    for fields in ["fault = ['kill']", "expires = '2027-1-4'", "expires = 'soon'", "message = '('"] {
        let error = acceptance(&format!("kinds = ['lost-write']\n{fields}")).expect_err(fields);
        assert!(error.message.contains("one.toml") && error.message.contains(fields), "{error}");
    }
}

#[test]
fn a_acceptance_for_a_whole_kind_is_written_only_on_request() {
    let lost = occurrence(TONIGHT, &["node-crashed: panic", "lost-write"], &[]);
    let is_written = |is_asked| {
        committed(|directory| accept(directory, slice::from_ref(&lost), "a reason", is_asked)).is_ok()
    };
    assert_eq!([false, true].map(is_written), [false, true]);
}

#[test]
fn a_file_that_would_be_read_only_in_part_is_an_error() {
    let regression = "[regression]\nfailure = 'x'\nsystem = 'mykv'\nreason = 'x'\n";
    for text in [
        "[[acept]]".to_owned(),
        "accept = []\n[regresion]".to_owned(),
        format!("{regression}violations = []"),
        format!("{regression}violations = ['lost-write']\nfault = ['kill']"),
    ] {
        assert!(file(&text).expect_err(&text).message.contains("one.toml"));
    }
}

#[test]
fn a_regression_scenario_closes_what_ran_without_it_whatever_the_date() {
    let lost = |night| [occurrence(night, &["lost-write"], &["kill"])];
    let saved = closed(&lost("2027-01-03")[0]);
    for night in ["2027-01-02", "2027-01-03", "2027-01-04"] {
        assert_eq!([exit_status(&saved, &lost(night), &[]), exit_status(&saved, &[], &lost(night))], [0, 1]);
    }
    assert_eq!(exit_status(&saved, &[occurrence("2027-01-02", &["stale-read"], &["kill"])], &[]), 1);
}

#[test]
fn closing_one_of_two_failures_of_a_kind_leaves_the_other_open() {
    // Nothing is known about the cause of the second, so its signature also matches the first.
    let both = listed(&[needing("stop"), occurrence("2027-01-01", &["lost-write"], &["power-loss"])]);
    assert_eq!(both.len(), 2);
    for failure in &both {
        assert_eq!(exit_status(&closed(&failure.example), &stored(&both), &[]), 1, "{}", failure.name);
    }
}

#[test]
fn a_failure_keeps_its_name_when_a_later_night_shrinks_it_and_splits_off_another() {
    let first = listed(&["kill", "stop"].map(|fault| occurrence("2027-01-01", &["lost-write"], &[fault])));
    assert_eq!(first.len(), 1);
    for (fault, position) in [("kill", 0), ("stop", 1)] {
        let replay = Occurrence { id: "a replay".to_owned(), ..needing(fault) };
        let second = listed(&[stored(&first), vec![replay]].concat());
        assert_eq!(second[position].name, first[0].name, "the name stays with the kill");
        assert_ne!(second[0].name, second[1].name);
    }
}

#[test]
fn an_ambiguous_symptom_does_not_lead_a_lost_write_into_a_stale_read() {
    let mut failures = Vec::new();
    for (symptom, expected) in [("stale-read", 1), ("stale-read-or-lost-write", 1), ("lost-write", 2)] {
        failures = listed(&[stored(&failures), vec![occurrence(TONIGHT, &[symptom], &["kill"])]].concat());
        assert_eq!(failures.len(), expected, "after {symptom}");
    }
}

#[test]
fn a_name_never_grows_by_another_symptom_other_settings_or_a_regression() {
    let off = ["pre-vote=off".to_owned()];
    let first = Occurrence { settings: off.clone().into(), fixed: off.into(), ..needing("kill") };
    let mut returned = Occurrence { id: "returned".to_owned(), ..first.clone() };
    returned.violations[0].regression = Some("lost-write-3fa2c1".to_owned());
    let with_panic = occurrence(TONIGHT, &["lost-write", "node-crashed: panic"], &["kill"]);
    let with_panic = Occurrence { settings: first.settings.clone(), ..with_panic };
    let with_pre_vote = Occurrence { id: "on".to_owned(), ..needing("kill") };

    let before = listed(&[first]);
    for later in [returned, with_panic, with_pre_vote] {
        let after = listed(&[stored(&before), vec![later.clone()]].concat());
        let same = after.iter().find(|failure| failure.name == before[0].name).expect("the name stays");
        assert_eq!(after.len(), 2, "{}", later.id);
        assert_eq!(
            Signature::from_example(&same.example),
            Signature::from_example(&before[0].example),
            "{}",
            later.id
        );
    }
}

#[test]
fn a_acceptance_requires_the_settings_that_its_entry_fixes() {
    let with = |setting: &str| Occurrence { settings: [setting.to_owned()].into(), ..needing("kill") };
    let unsafe_entry = Occurrence { fixed: ["param.sync=no".to_owned()].into(), ..with("param.sync=no") };
    let saved = accepted(&unsafe_entry);
    assert_eq!(
        ["param.sync=no", "param.sync=yes"].map(|setting| exit_status(&saved, &[], &[with(setting)])),
        [0, 1]
    );
}

/// A lost write in a run of this test.
fn in_test(test: &str) -> Occurrence {
    let lost = occurrence(TONIGHT, &["lost-write"], &["hold"]);
    Occurrence {
        id: test.to_owned(),
        history: test.to_owned(),
        settings: [format!("test={test}")].into(),
        ..lost
    }
}

#[test]
fn a_acceptance_applies_in_a_test_only_if_it_names_the_test_or_quotes_the_system() {
    let failed = [Occurrence { log: vec!["torn record".to_owned()], ..in_test("raft/a") }];
    let of_search = occurrence(TONIGHT, &["lost-write"], &["hold"]);
    let by_log = acceptance("kinds = ['lost-write']\nlog = 'torn'").expect("a valid rule");
    let acceptances =
        [accepted(&in_test("raft/a")), accepted(&in_test("raft/b")), accepted(&of_search), by_log];
    assert_eq!(acceptances.map(|saved| exit_status(&saved, &[], &failed)), [0, 1, 1, 0]);
}

#[test]
fn a_test_is_the_example_of_a_failure_that_a_search_has_shrunk_too() {
    let both = [needing("hold"), in_test("raft/a")];
    let listed = failures(&Saved::default(), [].iter(), both.iter(), TONIGHT);
    assert_eq!(listed.iter().map(|failure| &failure.name).collect::<Vec<_>>(), [&both[1].own_name()]);
}

#[test]
fn the_history_of_any_run_of_a_failure_closes_all_of_it() {
    let with_consequence = occurrence("2027-01-01", &["lost-write", "stale-read"], &["hold"]);
    let plain = occurrence("2027-01-02", &["lost-write"], &["hold"]);
    let failure = listed(&[with_consequence, plain.clone()]);
    assert_ne!(failure[0].name, plain.name());
    assert_eq!(exit_status(&closed(&plain), &stored(&failure), &[]), 0);

    // A stepped run can repeat that history exactly, after the fix was reverted.
    let again = Occurrence { id: "again".to_owned(), despite: closed(&plain).closed(), ..plain.clone() };
    let returned = failures(&closed(&plain), [].iter(), [again].iter(), TONIGHT);
    assert_eq!(exit_status(&closed(&plain), &stored(&returned), &[]), 1);
}

#[test]
fn a_acceptance_accepts_a_regression_only_by_name() {
    let mut returned = needing("kill");
    returned.violations[0].regression = Some("lost-write-3fa2c1".to_owned());
    let acceptances = [accepted(&needing("kill")), accepted(&returned)];
    assert_eq!(acceptances.map(|saved| exit_status(&saved, &[], slice::from_ref(&returned))), [1, 0]);
}

#[test]
fn a_acceptance_goes_with_the_last_failure_that_needs_it_and_the_rest_of_its_file_stays() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let saved = directory.path();
    let lost = needing("kill");
    let other = Occurrence { id: "another".to_owned(), history: "another".to_owned(), ..needing("kill") };
    let (path, acceptance) = accept(saved, slice::from_ref(&lost), "a reason", false).expect("a new file");
    let own = "# Our own.\n[[accept]]\nsystem = 'mykv'\nkinds = ['stale-read']\nreason = 'x'\n";
    crate::os::write(&path, &format!("{acceptance}\n{own}")).expect("our own file");

    let kept =
        remove_acceptances(saved, &lost.name(), slice::from_ref(&other), TONIGHT).expect("our own file");
    assert_eq!(kept, [(path.clone(), Some(other.name()))]);
    assert_eq!(
        remove_acceptances(saved, &other.name(), &[], TONIGHT).expect("our own file"),
        [(path.clone(), None)]
    );
    assert_eq!(std::fs::read_to_string(path).expect("it still has a rule"), own);
}

#[test]
fn a_recorded_run_is_closed_by_a_scenario_without_paths_or_plans() {
    let mut run = recorded("zookeeper-lost-write");
    run.reproduction.programs.cluster.binary = Some("/opt/server".to_owned());
    let saved = closed(&run);
    let text = &saved.regressions[&format!("closed-{}.toml", run.name())].reproduction.scenario;
    assert!(!text.contains("\"/") && !text.contains("expectations"), "{text}");
    crate::spec::scenario::read("one.toml", text).expect(text);
}

#[test]
fn a_night_allows_a_third_of_inconclusive_runs_and_needs_a_conclusive_one() {
    let of = |noise| status(&Facts { noise: Some(noise), ..Facts::default() }).1 as u8;
    assert_eq!([(1, 3000), (1, 3), (2, 5), (1, 1), (0, 0)].map(of), [0, 0, 2, 2, 2]);
}

#[test]
fn the_same_damage_recurs_under_another_name() {
    let are_alike =
        |one: &str, other: &str| SymptomKey::from(one.to_owned()).is_same_damage(&other.to_owned().into());
    assert!(are_alike("stale-read-or-lost-write", "lost-update"));
    assert!(are_alike("lost-update", "lost-write"));
    assert!(are_alike("writes-did-not-recover", "writes-did-not-recover-in-time"));
    assert!(!are_alike("stale-read", "lost-write"));
    assert!(!are_alike("node-panicked: a", "node-panicked: b"));
}

#[test]
fn a_calibration_stands_for_its_case_only_if_no_other_run_has_the_failure() {
    let ordinary = occurrence(TONIGHT, &["lost-write"], &[]);
    let calibration =
        Occurrence { case: "b".to_owned(), source: RunPurpose::Calibration, ..ordinary.clone() };
    for (new, case) in [(vec![calibration.clone(), ordinary.clone()], "a"), (vec![calibration], "b")] {
        let example = ordinary.clone();
        let failure = Failure { name: String::new(), state: State::Open, example, earlier: Vec::new(), new };
        assert_eq!(failure.occurrences_in_cases().map(|it| &it.case).collect::<Vec<_>>(), [case]);
    }
}

/// An occurrence of the test in the case `a`; if that has `shared` a cluster, one that awaits its lone run.
fn of_test(night: &str, symptoms: &[&str], is_shared: bool) -> Occurrence {
    let test = if is_shared { "test=shared/mine/a" } else { "test=mine/a" };
    let mut found = occurrence(night, symptoms, &["kill"]);
    found
        .violations
        .iter_mut()
        .for_each(|violation| violation.suspects.extend(is_shared.then(|| "a".to_owned())));
    Occurrence {
        id: format!("{test} {symptoms:?}"),
        settings: [test.to_owned()].into(),
        is_shared,
        awaits: is_shared.then(|| "a".to_owned()).into_iter().collect(),
        ..found
    }
}

#[test]
fn a_shared_run_keeps_each_violation_that_no_lone_run_has_shown() {
    let alone = of_test(TONIGHT, &["lost-write"], false);
    let kinds = |saved: &Saved, shared: &[&str], alone: &Occurrence| {
        let all = [of_test(TONIGHT, shared, true), alone.clone()];
        let text = |failure: &Failure| {
            let kinds: Vec<_> = failure.example.symptoms().iter().map(ToString::to_string).collect();
            format!("{} {} in {}", failure.state, kinds.join("+"), failure.new.len())
        };
        failures(saved, [].iter(), all.iter(), TONIGHT).iter().map(text).collect::<Vec<_>>().join(", ")
    };

    let (none, known) = (Saved::default(), accepted(&alone));
    assert_eq!(kinds(&none, &["stale-read-or-lost-write"], &alone), "open lost-write in 1");
    assert_eq!(kinds(&known, &["lost-write"], &alone), "accepted lost-write in 1");
    assert_eq!(kinds(&none, &["lost-write", "aborted-read"], &alone), "open aborted-read+lost-write in 2");
    assert_eq!(
        kinds(&known, &["lost-write", "aborted-read"], &alone),
        "open aborted-read in 1, accepted lost-write in 1"
    );

    // Neither an earlier night nor another test stands in for the lone run.
    for other in [of_test("2027-01-04", &["lost-write"], false), Occurrence { case: "b".to_owned(), ..alone }]
    {
        assert_eq!(kinds(&known, &["lost-write"], &other), "open lost-write in 1, accepted lost-write in 1");
    }
}

//! The states of violations under committed files, on made-up occurrences and on the runs in `tests/records`.

use std::path::Path;

use super::*;
use crate::reproduce::named::Named;

const TONIGHT: &str = "2027-01-05";

/// An occurrence of the system `mykv` in the case `a`, after these faults.
pub(crate) fn occurrence(night: &str, symptoms: &[&str], faults: &[&str]) -> Occurrence {
    let faults = FaultNames::from_iter(faults.iter().map(ToString::to_string));
    let violation = |text: &&str| {
        let symptom = SavedSymptom::from(text.to_string());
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
fn committed<T>(write: impl FnOnce(&Path) -> crate::error::Result<T>) -> crate::error::Result<Saved> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    write(&directory.path().join("one.toml"))?;
    Saved::read(directory.path())
}

fn accepted(occurrence: &Occurrence) -> Saved {
    committed(|file| accept(file, occurrence, "a reason", false)).expect("it has a message or a fault")
}

fn rule(fields: &str) -> crate::error::Result<Saved> {
    committed(|file| crate::os::write(file, &format!("[[accept]]\nsystem = 'mykv'\nreason = 'x'\n{fields}")))
}

fn exit_status(saved: &Saved, earlier: &[Occurrence], new: &[Occurrence]) -> u8 {
    let new =
        Vec::from_iter(new.iter().map(|own| Occurrence { despite: saved.closures(own), ..own.clone() }));
    let failures = &failures(saved, earlier.iter(), new.iter(), TONIGHT);
    status(&Facts { failures, ..Facts::default() }).1
}

#[test]
fn the_rule_for_a_recorded_run_accepts_it_but_not_without_any_one_of_its_kinds() {
    for name in ["etcd-failed-fsync", "zookeeper-lost-write", "forget-vote", "power-loss-without-fsync"] {
        let run = [recorded(name)];
        let saved = accepted(&run[0]);
        assert_eq!(exit_status(&saved, &[], &run), 0, "{name}");
        for symptom in run[0].symptoms() {
            let mut narrower = saved.clone();
            narrower.rules.iter_mut().for_each(|(_, rule)| rule.kinds.retain(|kind| *kind != symptom.kind));
            assert_ne!(exit_status(&narrower, &[], &run), 0, "{name} without {symptom}");
        }
    }
}

#[test]
fn a_recorded_power_loss_counts_as_a_kill_and_not_as_a_partition() {
    assert_eq!(Vec::from_iter(&recorded("power-loss-without-fsync").lead().faults), ["kill", "power-loss"]);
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
fn each_condition_of_a_rule_is_reported_when_it_is_not_met() {
    let lost = Occurrence {
        log: vec!["wal: torn record 7".to_owned()],
        ..occurrence(TONIGHT, &["lost-write"], &["kill"])
    };
    for (fields, expected) in [
        ("faults = ['kill']\nlog = 'torn record \\d'\nexpires = 2027-01-05", None),
        ("faults = ['kill', 'pause']", Some(Mismatch::Faults(["pause".to_owned()].into()))),
        ("log = 'snapshot'", Some(Mismatch::Log)),
        ("message = 'torn'", Some(Mismatch::Message)),
        ("expires = '2027-01-04'", Some(Mismatch::Expired("2027-01-04".to_owned()))),
    ] {
        let saved = rule(&format!("kinds = ['lost-write']\n{fields}")).expect(fields);
        assert_eq!(saved.rules[0].1.mismatches(&lost, lost.lead(), TONIGHT), Vec::from_iter(expected));
    }
}

#[test]
fn a_mistake_that_would_widen_a_rule_is_an_error() {
    for fields in ["fault = ['kill']", "expires = '2027-1-4'", "expires = 'soon'", "message = '('"] {
        let error = rule(&format!("kinds = ['lost-write']\n{fields}")).expect_err(fields);
        assert!(error.message.contains("one.toml") && error.message.contains(fields), "{error}");
    }
}

#[test]
fn a_rule_for_a_whole_kind_is_written_only_on_request() {
    let lost = occurrence(TONIGHT, &["node-crashed: panic", "lost-write"], &[]);
    let is_written = |is_asked| committed(|file| accept(file, &lost, "a reason", is_asked)).is_ok();
    assert_eq!([false, true].map(is_written), [false, true]);
}

#[test]
fn a_regression_scenario_closes_only_its_keys_up_to_its_night() {
    let lost = |night| [occurrence(night, &["lost-write"], &["kill"])];
    let saved = committed(|file| close(file, &lost("2027-01-03")[0], "fixed")).expect("a new file");
    assert_eq!(
        ["2027-01-02", "2027-01-03", "2027-01-04"].map(|night| exit_status(&saved, &lost(night), &[])),
        [0, 0, 1]
    );
    assert_eq!(exit_status(&saved, &[], &lost("2027-01-03")), 1, "the night was repeated after the commit");
    assert_eq!(exit_status(&saved, &[occurrence("2027-01-02", &["stale-read"], &["kill"])], &[]), 1);
}

#[test]
fn a_recorded_run_is_closed_by_a_scenario_without_paths_or_plans() {
    let mut run = recorded("zookeeper-lost-write");
    run.reproduction.programs.cluster.binary = Some("/opt/server".to_owned());
    let saved = committed(|file| close(file, &run, "fixed")).expect("a new file");
    let text = &saved.regressions["one.toml"].reproduction.scenario;
    assert!(!text.contains("\"/") && !text.contains("expectations"), "{text}");
    crate::spec::scenario::read("one.toml", text).expect(text);
}

#[test]
fn a_night_allows_a_third_of_inconclusive_runs_and_needs_a_conclusive_one() {
    let of = |noise| status(&Facts { noise: Some(noise), ..Facts::default() }).1;
    assert_eq!([(1, 3000), (1, 3), (2, 5), (1, 1), (0, 0)].map(of), [0, 0, 2, 2, 2]);
}

#[test]
fn the_same_damage_recurs_under_another_name() {
    let are_alike =
        |one: &str, other: &str| SavedSymptom::from(one.to_owned()).is_like(&other.to_owned().into());
    assert!(are_alike("stale-read-or-lost-write", "lost-update"));
    assert!(are_alike("lost-update", "lost-write"));
    assert!(are_alike("writes-did-not-recover", "writes-did-not-recover-in-time"));
    assert!(!are_alike("stale-read", "lost-write"));
    assert!(!are_alike("node-panicked: a", "node-panicked: b"));
}

//! Recognizes the known bugs of released systems (the entries of the suite `finds`) by their symptoms.
//!
//! A *find* is such a known bug; a *finding* is the result of one checker. A [`Signature`] is one kind of violation or of unknown
//! verdict among the findings of a run. The [parent module](super) defines suites and their entries.
//!
//! A match is a resemblance and not a diagnosis: another bug can have the same symptoms.

use super::expect::Expect;
use super::suite::{FINDS, SuiteEntry};
use crate::plan::Plan;
use crate::results::{
    run_dir::RunDir,
    signature::{Signature, signatures},
};
use checkers::{Evidence, Finding};

/// Returns the name of the first known bug that may explain this signature of a run.
pub(super) fn known_find(
    plan: &Plan,
    signature: &Signature,
    findings: &[Finding],
    evidence: &Evidence,
    run: &RunDir,
) -> Option<&'static str> {
    let variation = format!("system={}", plan.system_label());
    let set = plan.settings.parameters.to_string();
    // In the suite `finds`, `vary` lists affected versions and `controls` fixed ones. Any version of the system that is not
    // listed as fixed may have the bug, provided that the run has the parameters that the bug needs. A variation has the form
    // `system=NAME@VERSION,param.KEY=VALUE`, and `set` has the form `KEY=VALUE,KEY=VALUE`.
    let is_affected = |affected: &String| {
        affected.split('@').next() == variation.split('@').next()
            && affected.split(",param.").skip(1).all(|needed| set.split(',').any(|one| one == needed))
    };
    let is_possible =
        |find: &&SuiteEntry| find.vary.iter().any(is_affected) && !find.controls.contains(&variation);
    let all = signatures(findings);
    let explains = |expect: &Expect| {
        // `allowed` lists the consequences of the bug. Its wildcard `any` is ignored, because it would match every signature.
        let related = expect.allowed.iter().filter(|kind| *kind != "any").chain(&expect.violations);
        // The signature must be the violation of the bug or one of its listed consequences, and the run must show that violation.
        // The further conditions of the bug, such as a preceding fault, are tried at two times, and either is enough: at the
        // first expected violation (`fits`), and at this signature (`fits_before`). The second is needed because the first
        // violation may come from another bug.
        signature.is_of_kind(&related.cloned().collect::<Vec<_>>())
            && all.iter().any(|(other, _)| other.is_of_kind(&expect.violations))
            && (expect.fits(findings, evidence, run)
                || expect.fits_before(&|other| other == signature, findings, evidence, run))
    };
    let mut possible = FINDS.iter().filter(is_possible);
    possible.find(|find| find.expect.as_ref().is_some_and(explains)).map(|find| &*find.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_failures_resemble_only_their_finds() {
        let find_in = |name: &str, edit: &dyn Fn(&mut Plan)| {
            let run = RunDir::open(format!("{}/tests/records/{name}", env!("CARGO_MANIFEST_DIR")).as_ref())
                .expect(name);
            let (evidence, _) = crate::results::evidence::read_evidence(&run).expect(name);
            let mut plan = run.read_plan().expect(name);
            edit(&mut plan);
            let findings = crate::results::findings::read_findings(run.path()).expect(name).findings;
            signatures(&findings)
                .iter()
                .find_map(|(signature, _)| known_find(&plan, signature, &findings, &evidence, &run))
        };
        let find = |name| find_in(name, &|_| ());
        // To test the matching of parameters, relabel a saved run whose symptoms happen to fit a bug of Vault. That bug needs
        // `unseal=repeat`.
        for (parameters, expected) in [("unseal=repeat", Some("vault-stays-active")), ("unseal=once", None)] {
            let as_vault = |plan: &mut Plan| {
                plan.system = "vault".to_owned();
                plan.settings.parameters = parameters.parse().expect("it has a value");
            };
            assert_eq!(find_in("zookeeper-lost-write", &as_vault), expected);
        }
        // The known bug `ovsdb-repeated-transaction` violates `logged-once`, and may break linearizability as a consequence.
        // This run has only the consequence, so it must not match.
        assert_eq!(find_in("zookeeper-lost-write", &|plan| plan.system = "ovsdb".to_owned()), None);
        assert_eq!(find("etcd-failed-fsync"), Some("etcd-failed-fsync"));
        assert_eq!(find("zookeeper-lost-write"), Some("zookeeper-lost-write"));
        assert_eq!(find("power-loss-without-fsync"), None);
    }
}

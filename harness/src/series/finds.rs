//! The known finds that a failure resembles. The same symptoms do not prove the same cause.

use super::expect::Expect;
use super::suite::{FINDS, SuiteEntry};
use crate::plan::Plan;
use crate::results::{
    run_dir::RunDir,
    signature::{Problem, problems},
};
use checkers::{Evidence, Finding};

/// The first find whose symptoms a problem has, unless the plan has a fixed version or lacks the parameters of the find.
pub(super) fn known_find(
    plan: &Plan,
    problem: &Problem,
    findings: &[Finding],
    evidence: &Evidence,
    run: &RunDir,
) -> Option<&'static str> {
    let variation = format!("system={}", plan.system_label());
    let set = plan.settings.parameters.to_string();
    let is_affected = |affected: &String| {
        affected.split('@').next() == variation.split('@').next()
            && affected.split(",param.").skip(1).all(|needed| set.split(',').any(|one| one == needed))
    };
    let is_possible =
        |find: &&SuiteEntry| find.vary.iter().any(is_affected) && !find.controls.contains(&variation);
    let all = problems(findings);
    let explains = |expect: &Expect| {
        let related = expect.allowed.iter().filter(|kind| *kind != "any").chain(&expect.violations);
        // The problem follows from the first violation of its run, or is that of a second bug.
        problem.is_of_kind(&related.cloned().collect::<Vec<_>>())
            && all.iter().any(|(other, _)| other.is_of_kind(&expect.violations))
            && (expect.fits(findings, evidence, run)
                || expect.fits_before(&|other| other == problem, findings, evidence, run))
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
            let run =
                RunDir::open(format!("{}/../results/saved/{name}", env!("CARGO_MANIFEST_DIR")).as_ref())
                    .expect(name);
            let (evidence, _) = crate::results::evidence::read_evidence(&run).expect(name);
            let mut plan = run.read_plan().expect(name);
            edit(&mut plan);
            let findings = crate::results::findings::read_findings(run.path()).expect(name).findings;
            problems(&findings)
                .iter()
                .find_map(|(problem, _)| known_find(&plan, problem, &findings, &evidence, &run))
        };
        let find = |name| find_in(name, &|_| ());
        for (parameters, expected) in [("unseal=repeat", Some("vault-stays-active")), ("unseal=once", None)] {
            let as_vault = |plan: &mut Plan| {
                plan.system = "vault".to_owned();
                plan.settings.parameters = parameters.parse().expect("it has a value");
            };
            assert_eq!(find_in("zookeeper-lost-write", &as_vault), expected);
        }
        // A consequence of the repeated transaction does not show that transaction.
        assert_eq!(find_in("zookeeper-lost-write", &|plan| plan.system = "ovsdb".to_owned()), None);
        assert_eq!(find("etcd-failed-fsync"), Some("etcd-failed-fsync"));
        assert_eq!(find("zookeeper-lost-write"), Some("zookeeper-lost-write"));
        assert_eq!(find("power-loss-without-fsync"), None);
    }
}

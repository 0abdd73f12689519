//! Tests the plans of a search on systems that are not installed.

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;

use systems::program::Program;
use tempfile::TempDir;

use super::Search;
use crate::plan::consent::Admitted;
use crate::plan::{FaultSource, Plan, Planner};
use crate::spec::RunSpec;

/// Returns a directory that stands in for a download. Nothing is started, but the planner checks that the
/// programs exist, and Kubernetes also needs its etcd.
fn fake_download() -> TempDir {
    let root = TempDir::new().expect("a temporary directory");
    for name in ["server", "etcd"] {
        symlink("/bin/true", root.path().join(name)).expect("it is writable");
    }
    root
}

/// A search on a machine that supports everything. Of all systems, etcd promises the most workloads.
fn search(system: &str, root: &TempDir) -> Search {
    let program = Program { version: "3.7.4".into(), path: root.path().join("server"), ..Program::default() };
    let described = systems::find(system).expect("it is bundled").recorded().cloned();
    let programs = Plan { system: system.into(), described, program: Some(program), ..Plan::default() };
    Planner::for_programs(
        &Admitted::for_test(programs),
        &RunSpec::default(),
        FaultSource::Supplied,
        |_, _| Ok(()),
    )
    .and_then(Search::new)
    .expect("a search")
}

#[test]
fn each_shard_has_both_endings_and_both_modes() {
    let root = fake_download();
    let search = search("etcd", &root);
    for shards in [2, 7] {
        let night = || search.first_plans(1, shards, 2400).map(|plan| plan.expect("a plan"));
        let ending = |plan: Plan| plan.schedule.0.last().expect("a script").name.clone();
        let endings: BTreeSet<_> = night().take(2).map(ending).collect();
        assert_eq!(endings.len(), 2, "{endings:?}");
        assert!(night().any(|plan| plan.stepped) && night().any(|plan| !plan.stepped));
    }
}

#[test]
fn what_is_computed_to_be_possible_can_be_planned() {
    let root = fake_download();
    let runs = if std::env::var_os("THOROUGH").is_some() { 150 } else { 4 };
    for system in ["etcd", "zookeeper", "quorum", "kubernetes", "redis"] {
        let plans: Result<Vec<_>, _> = search(system, &root).first_plans(0, 1, runs).collect();
        assert_eq!(plans.expect(system).len() as u64, runs);
    }
}

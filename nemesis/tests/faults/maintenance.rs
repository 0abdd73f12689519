//! Tests of compactions and changes of version.

use evidence::history::{NodeId, Outcome};
use nemesis::cluster::{Answer, ClusterError, Compacted, Maintenance, VersionChange};

use crate::cluster::{Flaw, TestCluster};
use crate::common::{assert_outcome, healed, injected};

pub(crate) const OTHER_PROGRAM: &str = "/store-2.0/program";

impl TestCluster {
    fn unless_refused<T>(&self, node: NodeId, answer: T) -> Result<T, ClusterError> {
        let refusal = ClusterError::Refused { action: "maintain", node, reason: "not supported".to_owned() };
        if self.flaw == Flaw::MaintenanceRefused { Err(refusal) } else { Ok(answer) }
    }
}

impl Maintenance for TestCluster {
    fn compact(&mut self, asked: NodeId) -> Answer<Compacted> {
        let response = if self.flaw == Flaw::MaintenanceIgnored {
            Compacted::Contradicted("still possible".into())
        } else {
            Compacted::Confirmed("compacted".into())
        };
        Answer::known(self.unless_refused(asked, response))
    }

    fn defragment(&mut self, asked: NodeId) -> Answer<()> {
        Answer::known(self.unless_refused(asked, ()))
    }

    fn back_up(&mut self, asked: NodeId) -> Answer<()> {
        Answer::known(self.unless_refused(asked, ()))
    }

    fn change_version(&mut self, node: NodeId) -> Result<VersionChange, ClusterError> {
        if self.flaw != Flaw::MaintenanceIgnored {
            self.upgraded.insert(node);
        }
        self.unless_refused(
            node,
            VersionChange { from: "1.0".into(), to: "2.0".into(), location: "/store-2.0".into() },
        )
    }
}

#[test]
fn a_compaction_is_proven_by_a_refused_read() {
    let (receipt, _) = injected(&mut TestCluster::new(1), "compact", &[1]);
    assert_outcome(&receipt, Outcome::Installed, "compaction: compacted");
    let (receipt, _) = injected(&mut TestCluster::new(1).with(Flaw::MaintenanceIgnored), "compact", &[1]);
    assert_outcome(&receipt, Outcome::Indeterminate, "still possible");
}

#[test]
fn a_change_of_version_is_proven_by_the_new_process() {
    let cases = [
        (Flaw::None, Outcome::Installed, "version 2.0"),
        (Flaw::MaintenanceIgnored, Outcome::Indeterminate, "no process uses /store-2.0"),
    ];
    for (flaw, outcome, seen) in cases {
        let mut cluster = TestCluster::new(2).with(flaw);
        let (_, mut active) = injected(&mut cluster, "change-version", &[2]);
        assert_eq!(cluster.states(), "n1 up, n2 down");
        assert_outcome(&healed(&mut cluster, &mut active), outcome, seen);
        assert_eq!(cluster.states(), "n1 up, n2 up");
    }
}

#[test]
fn a_refused_procedure_changes_nothing() {
    let mut cluster = TestCluster::new(1).with(Flaw::MaintenanceRefused);
    for fault in ["compact", "change-version"] {
        let (receipt, active) = injected(&mut cluster, fault, &[1]);
        assert_outcome(&receipt, Outcome::Skipped, "not supported");
        assert!(active.is_empty() && cluster.states() == "n1 up", "{fault}");
    }
}

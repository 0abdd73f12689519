//! Kills nodes and restarts them as another version of the system, with their data.
//!
//! A run has two versions, and each injection moves its targets to the version that they do not run. The heal does not
//! undo this change, so later faults act on a cluster of mixed versions. If the system does not support a change, the
//! node keeps running. The evidence is that `/proc` shows the new program in a process of the node.

use std::fs;
use std::path::Path;
use std::time::Duration;

use checkers::history::Receipt;
use nix::unistd::Pid;

use super::kill::{kill, start};
use super::process::{heal_each, running};
use super::proof::Proof;
use super::wait::wait_for;
use super::{Fault, FaultError, InjectionParams, Needs, maintenance};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster};
use crate::os::proc::Identity;
use crate::target::Target;

/// Kills the targets. The heal starts them as the other version.
pub(super) struct ChangeVersion;

/// The time within which a node must run its program. A script may prepare the node first.
const RUNS_WITHIN: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(10);

impl Fault for ChangeVersion {
    fn name(&self) -> &'static str {
        "change-version"
    }

    fn about(&self) -> &'static str {
        "kill the target nodes, then restart them as the other version (`--other-version`, `--other-binary`)"
    }

    fn needs(&self) -> Needs {
        Needs::Versions
    }

    fn targets(&self) -> &'static [Target] {
        &[Target::One, Target::Leader, Target::Minority]
    }

    fn is_simulated(&self) -> bool {
        false
    }

    fn takes_down(&self) -> bool {
        true
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        _rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        for &node in injection.targets {
            let Some((pid, stat)) = running(cluster, node)? else {
                proof.note("processes", Some(node), "already down");
                continue;
            };
            match maintenance(cluster)?.change_version(node) {
                Ok(change) => {
                    proof.note(
                        "nemesis",
                        Some(node),
                        format!("changes from {} to {}", change.from, change.to),
                    );
                    let identity = Identity { pid, start_ticks: stat.start_ticks };
                    active.versions.insert(node, change);
                    active.killed.insert(node, identity);
                    kill(cluster, node, identity, &mut proof)?;
                }
                Err(refusal) => proof.note("nemesis", None, refusal.to_string()),
            }
        }
        Ok(if active.killed.is_empty() { proof.skipped() } else { proof.receipt() })
    }

    fn heal(
        &self,
        cluster: &mut dyn Cluster,
        active: &mut ActiveFault,
        others: &ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        heal_each(&mut active.killed, &others.killed, "stays down", &mut proof, |node, killed, proof| {
            start(cluster, node, Some(killed), proof)
        })?;
        let changes = std::mem::take(&mut active.versions).into_iter();
        for (node, change) in changes.filter(|(node, _)| !others.killed.contains_key(node)) {
            let found = wait_for(cluster, active, RUNS_WITHIN, POLL, |cluster| {
                Ok(cluster.processes().pids(node)?.into_iter().find_map(|pid| uses(pid, &change.location)))
            })?;
            match found {
                Some((source, path)) => {
                    proof.note(source, Some(node), format!("version {}: {path}", change.to));
                }
                None => proof.require(
                    false,
                    "/proc",
                    Some(node),
                    format!("no process uses {}", change.location.display()),
                ),
            }
        }
        Ok(proof.receipt())
    }
}

/// Finds a path at or below `location` that the process uses. Returns the file in `/proc` that shows it, and the path.
/// The program of an interpreter is not its executable, but an argument or a part of a search path.
fn uses(pid: Pid, location: &Path) -> Option<(String, String)> {
    ["exe", "cmdline", "environ"].into_iter().find_map(|name| {
        let source = format!("/proc/{pid}/{name}");
        let text = match name {
            "exe" => fs::read_link(&source).ok()?.display().to_string(),
            _ => String::from_utf8_lossy(&fs::read(&source).ok()?).into_owned(),
        };
        let mut paths = text.split(['\0', ':', '=']).chain(text.split('\0'));
        paths.find(|path| Path::new(path).starts_with(location)).map(|path| (source, path.to_owned()))
    })
}

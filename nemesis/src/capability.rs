//! Determines which kinds of faults this machine supports. `harness doctor`, `harness list faults` and every
//! run use this module, so their results agree.
//!
//! A capability, such as skewing a clock, is tested by using it with the same code as in a run. Asking the
//! kernel whether it would permit an operation is not reliable.

use std::path::Path;
use std::sync::OnceLock;

use nix::unistd::Pid;
use sandbox::net::doctor;
use sandbox::os::{Defect, MissingCapability, ProbeError, may_fork, proc};
use sandbox::{disk, time};

use crate::faults::Needs;

/// A function that tests one capability. The argument is the result of the sandbox test.
type Trial = fn(&doctor::Report) -> Result<String, ProbeError>;

/// The test of each capability, in the order in which `harness doctor` shows the results. Capabilities that
/// depend on the system under test are not included.
const TRIALS: &[(Needs, Trial)] = &[
    (Needs::Processes, processes),
    (Needs::Links, links),
    (Needs::Packets, packets),
    (Needs::Clocks, clocks),
    (Needs::Disks, disks),
    (Needs::Steps, steps),
    (Needs::Threads, threads),
];

/// The capabilities of this machine.
#[derive(Clone, Debug)]
pub struct Capabilities {
    /// The result of the sandbox test, with one line per check.
    pub sandbox: doctor::Report,
    found: Vec<(Needs, Result<String, MissingCapability>)>,
}

impl Capabilities {
    /// Tests all capabilities. `tun` is the path of the TUN device.
    ///
    /// # Errors
    ///
    /// Fails if a test shows a defect of the harness, or if the process has several threads, because the
    /// tests fork.
    pub fn probe(tun: &Path) -> Result<Self, Defect> {
        may_fork()?;
        let sandbox = doctor::probe(tun);
        let found = TRIALS.iter().map(|(needs, trial)| match trial(&sandbox) {
            Ok(how) => Ok((*needs, Ok(how))),
            Err(ProbeError::Missing(missing)) => Ok((*needs, Err(missing))),
            Err(ProbeError::Defect(defect)) => Err(defect),
        });
        Ok(Self { found: found.collect::<Result<_, _>>()?, sandbox })
    }

    /// Steps a process, and corrects the capabilities that need stepping if that fails. Only `harness doctor`
    /// spends the time for this. Other commands meet the same error in their first stepped run.
    #[must_use]
    pub fn after_trying_steps(&self) -> Self {
        let mut tried = self.clone();
        if self.missing(Needs::Steps).is_none()
            && let Err(ProbeError::Missing(missing)) = time::probe::test_stepping()
        {
            for (needs, found) in &mut tried.found {
                if matches!(needs, Needs::Steps | Needs::Threads) {
                    *found = Err(missing.clone());
                }
            }
        }
        tried
    }

    /// Each capability with the result of its test.
    pub fn all(&self) -> impl Iterator<Item = (Needs, &Result<String, MissingCapability>)> {
        self.found.iter().map(|(needs, found)| (*needs, found))
    }

    /// Why the machine does not support this kind of fault. `None` if the machine supports the fault, or if
    /// the support depends only on the system under test.
    pub fn missing(&self, needs: Needs) -> Option<&MissingCapability> {
        self.found.iter().find(|(other, _)| *other == needs)?.1.as_ref().err()
    }

    /// Whether nodes can run from container images.
    ///
    /// # Errors
    ///
    /// The machine refuses namespaces or `pivot_root`.
    pub fn images(&self) -> Result<(), MissingCapability> {
        require_namespaces(&self.sandbox)?;
        self.sandbox.no_pivot_root.clone().map_or(Ok(()), Err)
    }
}

fn processes(_sandbox: &doctor::Report) -> Result<String, ProbeError> {
    match proc::stat(Pid::this()) {
        Ok(Some(_)) => Ok("signals, and /proc for evidence".to_owned()),
        Ok(None) => Err(MissingCapability::new(&"/proc does not contain this process", "mount /proc").into()),
        Err(error) => {
            Err(MissingCapability::new(&format!("/proc cannot be read: {error}"), "mount /proc").into())
        }
    }
}

fn disks(sandbox: &doctor::Report) -> Result<String, ProbeError> {
    require_namespaces(sandbox)?;
    disk::self_test().map(|()| "a FUSE file system that can discard unsynced data".to_owned())
}

fn links(sandbox: &doctor::Report) -> Result<String, ProbeError> {
    Ok(format!("a sandbox {}", sandbox.kind.clone()?))
}

fn packets(sandbox: &doctor::Report) -> Result<String, ProbeError> {
    require_namespaces(sandbox)?;
    Ok("a switch between network namespaces".to_owned())
}

fn steps(sandbox: &doctor::Report) -> Result<String, ProbeError> {
    links(sandbox)?;
    sandbox.no_stepping.clone().map_or(Ok(()), Err)?;
    clocks(sandbox).map(|_| "clocks and messages that the harness controls".to_owned())
}

fn require_namespaces(sandbox: &doctor::Report) -> Result<(), MissingCapability> {
    if sandbox.kind.clone()?.has_namespaces() { Ok(()) } else { Err(sandbox.refusals[0].1.clone()) }
}

fn threads(sandbox: &doctor::Report) -> Result<String, ProbeError> {
    // This comes first, because no privilege helps with it.
    time::stepper::check_breakpoints()?;
    steps(sandbox).map(|_| "breakpoints in the nodes of a stepped run".to_owned())
}

/// Tests whether the clocks REALTIME and MONOTONIC can be skewed, together with the waits that depend on
/// them. Both clocks are tested, because the clock to skew is drawn at random. If a clock is skewed but waits
/// are not, even correct programs fail.
fn clocks(_sandbox: &doctor::Report) -> Result<String, ProbeError> {
    // Stepping needs this result too, and the test starts two processes.
    static TRIED: OnceLock<Result<(), ProbeError>> = OnceLock::new();
    let tried = TRIED.get_or_init(|| time::test(time::ClockLevel::Waits)).clone();
    tried.map(|()| "a replaced vDSO, and waits traced with ptrace and seccomp".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_beside_another_thread_is_a_defect_and_not_a_missing_capability() {
        let probed = std::thread::spawn(|| (Capabilities::probe("/dev/net/tun".as_ref()), disk::self_test()));
        let (machine, disk) = probed.join().expect("the probe does not panic");
        assert!(machine.is_err(), "{machine:?}");
        assert!(matches!(disk, Err(ProbeError::Defect(_))), "{disk:?}");
    }
}

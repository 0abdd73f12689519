//! Tests whether this machine can create a sandbox, as root and as an ordinary user. In both cases, the test creates a
//! complete sandbox and sends packets in this sandbox.
//!
//! It is not enough to check whether the kernel permits the first step of creating a sandbox. With AppArmor, for
//! instance, `unshare` succeeds, but the following mount fails. So a child process creates the sandbox with the same
//! code as a run. The child process sends a packet that the switch must deliver and a packet that a rule must block. If
//! a step fails, the child process reports this step.

use std::path::{Path, PathBuf};
use std::time::Duration;

use checkers::history::NodeId;
use nix::sys::utsname::uname;
use nix::unistd::{geteuid, mkdtemp};
use serde::{Deserialize, Serialize};

use super::network::NetworkOptions;
use super::rule::Rule;
use super::sandbox::{self, Privileges, Request, Sandbox};
use super::{NetworkError, interface};
use crate::os::{MissingCapability, in_child};

/// The first Linux version with `epoll_pwait2`. The switch needs the nanosecond resolution of this system call for
/// short delays.
const KERNEL_MIN: (u32, u32) = (5, 11);
/// The time limit for a packet that must arrive. 2 s are long enough even on a busy machine.
const ARRIVAL: Duration = Duration::from_secs(2);
/// How long to wait for a packet that must not arrive.
const SILENCE: Duration = Duration::from_millis(50);

/// The result of the tests.
#[derive(Clone, Debug)]
pub struct Report {
    /// The privileges with which runs create the sandbox on this machine; `None` if no sandbox can be created.
    pub privileges: Option<Privileges>,
    /// One line per check.
    pub checks: Vec<DoctorLine>,
}

impl Report {
    /// Why the sandbox does not work: one line per failed check, with possible solutions.
    pub fn reasons(&self) -> Vec<String> {
        let failed = self.checks.iter().filter(|check| !check.ok);
        failed
            .map(|check| {
                let help = check.help.as_deref().map(|help| format!("; {help}")).unwrap_or_default();
                format!("{}: {}{help}", check.name, check.detail)
            })
            .collect()
    }
}

/// One line of the report.
#[derive(Clone, Debug)]
pub struct DoctorLine {
    /// The name of the check.
    pub name: &'static str,
    /// Whether the result meets the requirements of a run.
    pub ok: bool,
    /// The result as text.
    pub detail: String,
    /// How the user can solve the problem. `None` if the check found no problem.
    pub help: Option<String>,
}

impl DoctorLine {
    fn good(name: &'static str, detail: impl Into<String>) -> Self {
        Self { name, ok: true, detail: detail.into(), help: None }
    }

    fn bad(name: &'static str, detail: impl Into<String>, help: impl Into<String>) -> Self {
        Self { name, ok: false, detail: detail.into(), help: Some(help.into()) }
    }
}

/// Tests the sandbox as root, if this process runs as root, and as an ordinary user. `tun` is the path of the TUN
/// device.
///
/// Like [`enter`](super::enter), this function forks. So call this function while the process has only one thread.
pub fn probe(tun: &Path) -> Report {
    let as_root = geteuid().is_root().then(|| trial(Privileges::Root, tun));
    let as_user = trial(Privileges::User, tun);
    let privileges = match (&as_root, &as_user) {
        (Some(Ok(_)), _) => Some(Privileges::Root),
        (_, Ok(_)) => Some(Privileges::User),
        _ => None,
    };
    let mut checks = vec![kernel(), tun_device(tun)];
    checks.push(match &as_root {
        Some(outcome) => sandbox_check("sandbox as root", outcome),
        None => DoctorLine::bad(
            "sandbox as root",
            format!("the harness does not run as root, but with uid {}", geteuid()),
            "not needed if the sandbox works as a user; otherwise run as root",
        ),
    });
    checks.push(sandbox_check("sandbox as a user", &as_user));
    // Report the following checks only for the sandbox that runs use.
    if let Some(Ok(found)) = as_root.iter().chain([&as_user]).find(|outcome| outcome.is_ok()) {
        checks.push(match &found.warnings[..] {
            [] => DoctorLine::good("/proc", "the sandbox has its own /proc"),
            // The `/proc` outside the sandbox is sufficient, because the harness translates the pids.
            warnings => DoctorLine::good("/proc", warnings.join("; ")),
        });
        let help = "runs work, but write no packet capture; check that the disk has free space";
        checks.push(match &found.no_capture {
            None => DoctorLine::good(
                "pcap",
                "the switch writes a packet capture, which Wireshark and tcpdump can read",
            ),
            Some(reason) => DoctorLine::bad("pcap", reason, help),
        });
    }
    Report { privileges, checks }
}

/// The restrictions of a sandbox that works.
#[derive(Serialize, Deserialize)]
struct CheckResult {
    /// Why the switch cannot capture packets. `None` if the switch can capture packets.
    no_capture: Option<String>,
    warnings: Vec<String>,
}

type Outcome = Result<CheckResult, MissingCapability>;

/// Creates and uses a sandbox in a child process.
fn trial(privileges: Privileges, tun: &Path) -> Outcome {
    sandbox::single_threaded().map_err(|error| MissingCapability::new(&error, error.help()))?;
    // To enter the sandbox, `use_sandbox` forks twice. It returns in only one of the resulting three processes.
    let result = in_child(|| use_sandbox(privileges, tun)).map_err(|error| {
        let detail = format!("failed to test it in a child process: {error}");
        MissingCapability::new(&detail, "try again when the machine is less busy")
    })?;
    result.ok_or_else(|| {
        MissingCapability::new(&"the sandbox process ended without a result", "see the kernel log")
    })?
}

fn use_sandbox(privileges: Privileges, tun: &Path) -> Outcome {
    let request = Request { tun: tun.to_owned(), host_listeners: Vec::new() };
    let sandbox = sandbox::enter_as(&[privileges], &request)
        .map_err(|error| MissingCapability::new(&error, error.help()))?;
    // The capture is written to a private directory. In the shared temporary directory, another user could have created
    // a symbolic link with the same name.
    let own = mkdtemp(&std::env::temp_dir().join("harness-doctor-XXXXXX"));
    let no_capture = exchange(&sandbox, own.as_ref().ok().map(|own| own.join("network.pcap")));
    let no_directory = own.map(std::fs::remove_dir_all).err();
    let no_capture =
        no_capture?.or(no_directory.map(|errno| format!("failed to create a temporary directory: {errno}")));
    Ok(CheckResult { no_capture, warnings: sandbox.warnings })
}

/// Sends one packet that must arrive and one packet that a rule must block. Returns why the packets were not captured.
fn exchange(sandbox: &Sandbox, pcap: Option<PathBuf>) -> Result<Option<String>, MissingCapability> {
    let (n1, n2) = (NodeId(1), NodeId(2));
    let network = match sandbox.network(&[n1, n2], NetworkOptions { pcap, ..NetworkOptions::default() }) {
        Err(error @ NetworkError::Capture { .. }) => {
            return exchange(sandbox, None).map(|_| Some(error.to_string()));
        }
        network => network.map_err(|error| MissingCapability::new(&error, error.help()))?,
    };
    let failed =
        |what: &str| MissingCapability::new(&what, "check the load of the machine and the kernel log");
    let unsent = |error| failed(&format!("failed to send a packet from n1 to n2: {error}"));
    if !network.probe(n1, n2, ARRIVAL).map_err(unsent)? {
        return Err(failed(&format!("a packet from n1 did not reach n2 within {ARRIVAL:?}")));
    }
    network.set(n1, n2, Rule::BLOCK);
    if network.probe(n1, n2, SILENCE).map_err(unsent)? || network.counters(n1, n2).blocked == 0 {
        return Err(failed("a blocked packet from n1 to n2 was not stopped by the switch"));
    }
    let empty = network.capture().filter(|state| state.packets == 0);
    Ok(empty.map(|state| state.error.unwrap_or_else(|| "no packet reached the capture".to_owned())))
}

fn kernel() -> DoctorLine {
    const NAME: &str = "kernel";
    let release = match uname() {
        Ok(name) => name.release().to_string_lossy().into_owned(),
        Err(errno) => {
            return DoctorLine::bad(NAME, format!("failed to read its version: {errno}"), "use Linux");
        }
    };
    match version(&release) {
        Some(version) if version < KERNEL_MIN => DoctorLine::bad(
            NAME,
            format!("Linux {release} is too old"),
            format!("Linux {}.{} or later is needed, for epoll_pwait2", KERNEL_MIN.0, KERNEL_MIN.1),
        ),
        Some(_) | None => DoctorLine::good(NAME, format!("Linux {release}")),
    }
}

fn version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

fn tun_device(tun: &Path) -> DoctorLine {
    const NAME: &str = "tun device";
    match interface::open_tun(tun) {
        Ok(_) => DoctorLine::good(NAME, format!("{} opens for uid {}", tun.display(), geteuid())),
        Err(error) => DoctorLine::bad(NAME, format!("{}: {}", tun.display(), error.source), error.help()),
    }
}

fn sandbox_check(name: &'static str, outcome: &Outcome) -> DoctorLine {
    match outcome {
        Ok(_) => DoctorLine::good(name, "works: the switch delivered a packet, and a rule blocked another"),
        Err(missing) => DoctorLine::bad(name, &missing.reason, &missing.help),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        assert_eq!(version("6.18.44-fc"), Some((6, 18)));
        assert!(version("5.4.0").expect("a version") < KERNEL_MIN);
        assert!(version("5.15.0").expect("a version") > KERNEL_MIN);
        assert_eq!(version("unknown"), None);
    }
}

//! Tests which kind of sandbox this machine permits, and whether it works.
//!
//! A child process creates the sandbox with the same code as a run. It sends a packet that must be delivered
//! and a packet that a rule must block. If a stage of the setup fails, the child process reports it.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use evidence::history::NodeId;
use nix::sys::utsname::uname;
use serde::{Deserialize, Serialize};

use super::NetworkError;
use super::network::NetworkOptions;
use super::rule::Rule;
use super::rules::Link;
use super::sandbox::{self, Request, Sandbox, SandboxKind};
use super::tcp::Tcp;
use crate::os::{MissingCapability, in_child, remedy};

/// The first Linux version with `epoll_pwait2`. The switch needs the nanosecond resolution of this system
/// call for short delays.
const KERNEL_MIN: (u32, u32) = (5, 11);
/// The time limit for a packet that must arrive. 2 s are long enough even on a busy machine.
const ARRIVAL: Duration = Duration::from_secs(2);
/// How long to wait for a packet that must not arrive.
const SILENCE: Duration = Duration::from_millis(50);

/// The result of the tests.
#[derive(Clone, Debug)]
pub struct Report {
    /// The kind of sandbox that runs get on this machine, or why none works.
    pub kind: Result<SandboxKind, MissingCapability>,
    /// The better kinds, each with the reason why the machine refuses it.
    pub refusals: Vec<(SandboxKind, MissingCapability)>,
    /// Why the network of a stepped run cannot be built, although that of other runs can.
    pub no_stepping: Option<MissingCapability>,
    /// Why a node cannot change its root directory in this sandbox.
    pub no_pivot_root: Option<MissingCapability>,
    /// One line per check.
    pub checks: Vec<DoctorLine>,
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

/// Tests the sandbox. `tun` is the path of the TUN device.
///
/// Like [`enter`](super::enter), this function forks. So call this function while the process has only one
/// thread.
pub fn probe(tun: &Path) -> Report {
    let mut checks = vec![kernel()];
    let (kind, refusals) = match sandbox::choose(tun) {
        Ok(chosen) => chosen,
        Err(error) => {
            return Report {
                kind: Err(MissingCapability::new(&error, error.help())),
                refusals: Vec::new(),
                no_stepping: None,
                no_pivot_root: None,
                checks,
            };
        }
    };

    let outcome = trial(kind, tun);
    checks.extend(refusals.iter().map(|(kind, missing)| sandbox_check(*kind, &Err(missing.clone()))));
    checks.push(sandbox_check(kind, &outcome));

    if let Ok(found) = &outcome
        && kind.has_namespaces()
    {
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

    let no_stepping = outcome.as_ref().ok().and_then(|found| found.no_stepping.clone());
    let no_pivot_root = outcome.as_ref().ok().and_then(|found| found.no_pivot_root.clone());
    Report { kind: outcome.map(|_| kind), refusals, no_stepping, no_pivot_root, checks }
}

/// The restrictions of a sandbox that works.
#[derive(Serialize, Deserialize)]
struct CheckResult {
    /// Why the switch cannot capture packets. `None` if the switch can capture packets.
    no_capture: Option<String>,
    no_stepping: Option<MissingCapability>,
    no_pivot_root: Option<MissingCapability>,
    warnings: Vec<String>,
}

type Outcome = Result<CheckResult, MissingCapability>;

/// Creates and uses a sandbox in a child process.
fn trial(kind: SandboxKind, tun: &Path) -> Outcome {
    sandbox::single_threaded().map_err(|error| MissingCapability::new(&error, error.help()))?;
    // To enter the sandbox, `use_sandbox` forks twice. It returns in only one of the resulting three
    // processes.
    let result = in_child(|| use_sandbox(kind, tun)).map_err(|error| {
        let detail = format!("failed to test it in a child process: {error}");
        MissingCapability::new(&detail, "try again when the machine is less busy")
    })?;
    result.ok_or_else(|| {
        MissingCapability::new(&"the sandbox process ended without a result", "see the kernel log")
    })?
}

fn use_sandbox(kind: SandboxKind, tun: &Path) -> Outcome {
    let request = Request { tun: tun.to_owned(), host_listeners: Vec::new() };
    let sandbox =
        sandbox::enter_as(kind, &request).map_err(|error| MissingCapability::new(&error, error.help()))?;
    // The capture is written to a private directory. In the shared temporary directory, another user could
    // have created a symbolic link with the same name.
    let own = tempfile::Builder::new().permissions(PermissionsExt::from_mode(0o700)).tempdir();
    let no_capture =
        exchange(&sandbox, own.as_ref().ok().map(|directory| directory.path().join("network.pcap")));
    let no_capture =
        no_capture?.or(own.err().map(|error| format!("failed to create a temporary directory: {error}")));
    let stepped = NetworkOptions { tcp: Tcp::stepped(), ..NetworkOptions::default() };
    let refusal = kind.has_namespaces().then(|| sandbox.network(&[NodeId(1)], stepped).err()).flatten();
    let no_stepping = refusal.map(|error| MissingCapability::new(&error, error.help()));
    Ok(CheckResult { no_capture, no_stepping, no_pivot_root: no_pivot_root(), warnings: sandbox.warnings })
}

/// Docker's seccomp profile forbids this call even with `CAP_SYS_ADMIN`. Where it is allowed, the kernel only
/// objects to the empty paths.
fn no_pivot_root() -> Option<MissingCapability> {
    let errno = nix::unistd::pivot_root("", "").err().filter(|&errno| errno != nix::Error::ENOENT)?;
    Some(MissingCapability::new(&format!("failed to call pivot_root: {}", errno.desc()), remedy()))
}

/// Sends one packet that must arrive and one packet that a rule must block. Returns why the packets were not
/// captured.
fn exchange(sandbox: &Sandbox, pcap: Option<PathBuf>) -> Result<Option<String>, MissingCapability> {
    let n1 = NodeId(1);
    let n2 = NodeId(2);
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

    network.set(Link::new(n1, n2), Rule::BLOCK);
    let arrived = network.probe(n1, n2, SILENCE).map_err(unsent)?;
    let began = Instant::now();
    while !arrived && network.counters(Link::new(n1, n2)).blocked == 0 && began.elapsed() < ARRIVAL {
        std::thread::sleep(SILENCE);
    }
    if arrived || network.counters(Link::new(n1, n2)).blocked == 0 {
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

fn sandbox_check(kind: SandboxKind, outcome: &Outcome) -> DoctorLine {
    let name = match kind {
        SandboxKind::Root => "sandbox as root",
        SandboxKind::User => "sandbox as a user",
        SandboxKind::Loopback => "sandbox on loopback",
        SandboxKind::Cooperative => "sandbox for raft-kv",
    };
    match outcome {
        Ok(_) => DoctorLine::good(name, "works: a packet was delivered, and a cut link blocked another"),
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

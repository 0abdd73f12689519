//! Tests whether this machine can create a sandbox, as root and as an ordinary user. In both cases, the test creates a
//! complete sandbox and sends packets in this sandbox.
//!
//! It is not enough to check whether the kernel permits the first step of creating a sandbox. With AppArmor, for
//! instance, `unshare` succeeds, but the following mount fails. So a child process creates the sandbox with the same
//! code as a run. The child process sends a packet that the switch must deliver and a packet that a rule must block. If
//! a step fails, the child process reports this step.

use std::io::{self, Read, Write};
use std::path::Path;
use std::time::Duration;

use checkers::history::NodeId;
use nix::sys::utsname::uname;
use nix::sys::wait::waitpid;
use nix::unistd::{ForkResult, fork, geteuid, mkdtemp};

use super::network::NetworkOptions;
use super::rule::Rule;
use super::sandbox::{self, Privileges, Request, Sandbox};
use super::{NetworkError, interface};
use crate::os::MissingCapability;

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
    pub checks: Vec<Check>,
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
pub struct Check {
    /// The name of the check.
    pub name: &'static str,
    /// Whether the result meets the requirements of a run.
    pub ok: bool,
    /// The result as text.
    pub detail: String,
    /// How the user can solve the problem. `None` if the check found no problem.
    pub help: Option<String>,
}

impl Check {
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
        None => Check::bad(
            "sandbox as root",
            format!("the harness does not run as root, but with uid {}", geteuid()),
            "not needed if the sandbox works as a user; otherwise run as root",
        ),
    });
    checks.push(sandbox_check("sandbox as a user", &as_user));
    // Report the following checks only for the sandbox that runs use.
    if let Some(Ok(found)) = as_root.iter().chain([&as_user]).find(|outcome| outcome.is_ok()) {
        checks.push(proc_check(found));
        checks.push(capture_check(found));
    }
    Report { privileges, checks }
}

/// The restrictions of a sandbox that works.
#[derive(Debug, Default, PartialEq, Eq)]
struct Found {
    /// Why the switch cannot capture packets. The text is empty if the switch can capture packets.
    no_capture: String,
    warnings: Vec<String>,
}

type Outcome = Result<Found, MissingCapability>;

/// Creates and uses a sandbox in a child process. The child process sends the result through a pipe.
fn trial(privileges: Privileges, tun: &Path) -> Outcome {
    in_child(privileges, tun).unwrap_or_else(|error| {
        let detail = format!("failed to test it in a child process: {error}");
        Err(MissingCapability::new(&detail, "try again when the machine is less busy"))
    })
}

fn in_child(privileges: Privileges, tun: &Path) -> io::Result<Outcome> {
    if let Err(error) = sandbox::single_threaded() {
        return Ok(Err(MissingCapability::new(&error, error.help())));
    }
    let (mut reader, mut writer) = io::pipe()?;
    io::stdout().flush()?;
    // SAFETY: the process has only one thread, so the child may run any code.
    match unsafe { fork() }? {
        ForkResult::Child => {
            drop(reader);
            // To enter the sandbox, `use_sandbox` forks twice. `use_sandbox` returns in only one of the resulting three
            // processes.
            let written = writer.write_all(encode(&use_sandbox(privileges, tun)).as_bytes());
            std::process::exit(i32::from(written.is_err()))
        }
        ForkResult::Parent { child } => {
            drop(writer);
            let mut text = String::new();
            reader.read_to_string(&mut text)?;
            let status = waitpid(child, None)?;
            Ok(decode(&text).unwrap_or_else(|| {
                let detail = format!("the sandbox process ended without a result: {status:?}");
                Err(MissingCapability::new(&detail, "see the kernel log"))
            }))
        }
    }
}

fn use_sandbox(privileges: Privileges, tun: &Path) -> Outcome {
    let request = Request { tun: tun.to_owned(), host_listeners: Vec::new() };
    let sandbox = sandbox::enter_as(&[privileges], &request)
        .map_err(|error| MissingCapability::new(&error, error.help()))?;
    // The capture is written to a private directory. In the shared temporary directory, another user could have created
    // a symbolic link with the same name.
    let own = mkdtemp(&std::env::temp_dir().join("harness-doctor-XXXXXX"));
    let captured = match &own {
        Ok(own) => exchange(&sandbox, Some(&own.join("network.pcap"))),
        Err(errno) => Err(ProbeFailure::Capture(format!("failed to create a temporary directory: {errno}"))),
    };
    // An error is ignored here. If the directory could not be created, `no_capture` contains the reason.
    let _ = own.map(std::fs::remove_dir_all);
    let no_capture = match captured {
        Ok(()) => String::new(),
        Err(ProbeFailure::Capture(error)) => {
            exchange(&sandbox, None).map_err(ProbeFailure::refused)?;
            error
        }
        Err(error) => return Err(error.refused()),
    };
    Ok(Found { no_capture, warnings: sandbox.warnings })
}

enum ProbeFailure {
    Network(NetworkError),
    Capture(String),
    Switch(String),
}

impl ProbeFailure {
    fn refused(self) -> MissingCapability {
        match self {
            Self::Network(error) => MissingCapability::new(&error, error.help()),
            Self::Capture(detail) | Self::Switch(detail) => {
                MissingCapability::new(&detail, "check the load of the machine and the kernel log")
            }
        }
    }
}

/// Sends one packet that must arrive and one packet that a rule must block.
fn exchange(sandbox: &Sandbox, pcap: Option<&Path>) -> Result<(), ProbeFailure> {
    let (n1, n2) = (NodeId(1), NodeId(2));
    let options = NetworkOptions { pcap: pcap.map(Path::to_owned), ..NetworkOptions::default() };
    let network = sandbox.network(&[n1, n2], options).map_err(|error| match error {
        NetworkError::Capture { .. } => ProbeFailure::Capture(error.to_string()),
        NetworkError::Node(_) | NetworkError::Mtu(_) | NetworkError::Step { .. } => {
            ProbeFailure::Network(error)
        }
    })?;
    let probe = |wait| {
        let sent = network.probe(n1, n2, wait);
        sent.map_err(|error| ProbeFailure::Switch(format!("failed to send a packet from n1 to n2: {error}")))
    };
    if !probe(ARRIVAL)? {
        return Err(ProbeFailure::Switch(format!("a packet from n1 did not reach n2 within {ARRIVAL:?}")));
    }
    network.set(n1, n2, Rule::BLOCK);
    if probe(SILENCE)? || network.counters(n1, n2).blocked == 0 {
        return Err(ProbeFailure::Switch(
            "a blocked packet from n1 to n2 was not stopped by the switch".to_owned(),
        ));
    }
    match network.capture() {
        Some(state) if state.packets == 0 => Err(ProbeFailure::Capture(
            state.error.unwrap_or_else(|| "no packet reached the capture".to_owned()),
        )),
        Some(_) | None => Ok(()),
    }
}

/// Encodes an outcome as lines of text. The first line is `works` or `refused`.
fn encode(outcome: &Outcome) -> String {
    match outcome {
        Ok(found) => {
            let mut lines = vec!["works", found.no_capture.as_str()];
            lines.extend(found.warnings.iter().map(String::as_str));
            lines.join("\n")
        }
        Err(missing) => ["refused", &missing.reason, &missing.help].join("\n"),
    }
}

fn decode(text: &str) -> Option<Outcome> {
    let mut lines = text.split('\n').map(str::to_owned);
    match lines.next()?.as_str() {
        "works" => Some(Ok(Found { no_capture: lines.next()?, warnings: lines.collect() })),
        "refused" => Some(Err(MissingCapability { reason: lines.next()?, help: lines.next()? })),
        _ => None,
    }
}

fn kernel() -> Check {
    const NAME: &str = "kernel";
    let release = match uname() {
        Ok(name) => name.release().to_string_lossy().into_owned(),
        Err(errno) => {
            return Check::bad(NAME, format!("failed to read its version: {errno}"), "use Linux");
        }
    };
    match version(&release) {
        Some(version) if version < KERNEL_MIN => Check::bad(
            NAME,
            format!("Linux {release} is too old"),
            format!("Linux {}.{} or later is needed, for epoll_pwait2", KERNEL_MIN.0, KERNEL_MIN.1),
        ),
        Some(_) | None => Check::good(NAME, format!("Linux {release}")),
    }
}

fn version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

fn tun_device(tun: &Path) -> Check {
    const NAME: &str = "tun device";
    match interface::open_tun(tun) {
        Ok(_) => Check::good(NAME, format!("{} opens for uid {}", tun.display(), geteuid())),
        Err(error) => Check::bad(NAME, format!("{}: {}", tun.display(), error.source), error.help()),
    }
}

fn sandbox_check(name: &'static str, outcome: &Outcome) -> Check {
    match outcome {
        Ok(_) => Check::good(name, "works: the switch delivered a packet, and a rule blocked another"),
        Err(missing) => Check::bad(name, &missing.reason, &missing.help),
    }
}

fn proc_check(found: &Found) -> Check {
    const NAME: &str = "/proc";
    if found.warnings.is_empty() {
        return Check::good(NAME, "the sandbox has its own /proc");
    }
    // The `/proc` outside the sandbox is sufficient, because the harness translates the pids.
    Check::good(NAME, found.warnings.join("; "))
}

fn capture_check(found: &Found) -> Check {
    const NAME: &str = "pcap";
    if found.no_capture.is_empty() {
        return Check::good(NAME, "the switch writes a packet capture, which Wireshark and tcpdump can read");
    }
    Check::bad(
        NAME,
        &found.no_capture,
        "runs work, but write no packet capture; check that the disk has free space",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_are_decoded_as_they_were_encoded() {
        let outcomes = [
            Ok(Found::default()),
            Ok(Found { no_capture: "no space".into(), warnings: vec!["one".into(), "two".into()] }),
            Err(MissingCapability::new(&"failed to fork", "wait")),
        ];
        for outcome in outcomes {
            assert_eq!(decode(&encode(&outcome)), Some(outcome));
        }
        assert_eq!(decode(""), None);
    }

    #[test]
    fn versions_are_compared_as_numbers() {
        assert_eq!(version("6.18.44-fc"), Some((6, 18)));
        assert!(version("5.4.0").expect("a version") < KERNEL_MIN);
        assert!(version("5.15.0").expect("a version") > KERNEL_MIN);
        assert_eq!(version("unknown"), None);
    }
}

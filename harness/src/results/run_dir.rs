//! The directory of one run.
//!
//! ```text
//! results/latest -> raft-kv-register/20261124T101500-1
//! results/raft-kv-register/20261124T101500-1/
//!     plan.json        the plan, saved before any process starts
//!     history.jsonl    operations and faults, written during the run; then elections and the verdict
//!     steps.jsonl      the steps of a stepped run
//!     findings.json    findings of the checkers
//!     report.html      the report for people (if the run is not valid, or on request)
//!     traffic.json     the nodes' packets until the last heal, their CPU time and their files
//!     harness.log      the stages, the starts and exits of nodes, the faults and the verdict
//!     network.pcap     packet capture (kept on failure or on request)
//!     nodes/n1/        stdout.log  stderr.log  trace.jsonl  data/ (kept on failure, as sparse files)
//!                      disk.log (requests to the disk, if disk faults were injected; kept on failure)
//! ```

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::SystemTime;

use evidence::history::NodeId;
use regex::Regex;
use serde::de::DeserializeOwned;
use serde_json::json;
use systems::error::{Error, Result};

use super::disk_use::DiskUse;
use super::locate::FAILURE;
use crate::os::logs::times_path;
use crate::os::untrusted;
use crate::plan::{Plan, plan_file};

/// The purpose of a run directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A run that the checkers judge.
    Test,
    /// A cluster for manual use, started by `harness up`.
    Up,
}

/// The directory of one run.
#[derive(Clone, Debug)]
pub struct RunDir {
    path: PathBuf,
}

/// The path of the compressed file, if only that exists, as in a saved failure.
pub(crate) fn stored(path: PathBuf) -> PathBuf {
    let compressed = path.with_added_extension("gz");
    if !path.exists() && compressed.exists() { compressed } else { path }
}

impl RunDir {
    /// Creates a new directory for a run of this plan and saves the plan in it.
    pub fn create(results: &Path, plan: &Plan, purpose: Purpose) -> Result<Self> {
        let kind = match purpose {
            Purpose::Test => plan.main_workload().name,
            Purpose::Up => "up",
        };
        let name = match &plan.settings.bug {
            Some(bug) => format!("{}-{kind}-{bug}", plan.system_label()),
            None => format!("{}-{kind}", plan.system_label()),
        };
        let run = Self { path: dated_directory(&results.join(&name), plan.seed)? };
        for node in plan.node_ids() {
            let data = run.data(node);
            fs::create_dir_all(&data).map_err(|error| Error::io("create", &data, &error))?;
        }
        plan_file::write(plan, &run.plan())?;
        Ok(run)
    }

    /// The directory at this path, which is not checked.
    pub(crate) fn at(path: &Path) -> Self {
        Self { path: path.to_owned() }
    }

    /// Opens the directory of an earlier run.
    pub fn open(path: &Path) -> Result<Self> {
        // Resolve links: messages must show the run itself, because `results/latest` may refer to another run
        // later.
        let path = path.canonicalize().map_err(|error| {
            Error::usage(format!("cannot open the run {}: {error}", path.display()))
                .help("name a run directory or a history; `harness test` records a run as results/latest")
        })?;
        let run = Self { path };
        if !run.history().is_file() {
            let help = if run.path.join(FAILURE).exists() {
                "it has only the scenario of a failure; `harness replay` runs that, and names the new run"
            } else {
                "name a run, a series or a history"
            };
            return Err(Error::usage(format!("{} has no history.jsonl", run.path.display())).help(help));
        }
        Ok(run)
    }

    /// Deletes the directory and its content.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be deleted.
    pub(crate) fn remove(self) -> Result<()> {
        fs::remove_dir_all(&self.path).map_err(|error| Error::io("remove", &self.path, &error))
    }

    /// Frees the space that the nodes have allocated but not used. Call this function only after the nodes
    /// have ended.
    pub(crate) fn free_space(&self, plan: &Plan) {
        for node in plan.node_ids() {
            crate::os::sparse::punch_holes(&self.node(node));
        }
    }

    /// The paths of the logs and of what belongs to them. No checker reads these files, and some may be
    /// missing.
    pub(crate) fn diagnostics(&self, plan: &Plan) -> Vec<PathBuf> {
        let mut paths = vec![self.log()];
        for node in plan.node_ids() {
            for log in self.logs(node).into_iter().chain([self.status_log(node)]) {
                paths.extend([times_path(&log), log]);
            }
            paths.extend([self.stacks(node), self.lives(node), self.disk_journal(node)]);
        }
        paths
    }

    /// Like [`diagnostics`](Self::diagnostics), for the files that quote the description: the log of its
    /// startup commands and actions, and the packets. They may contain its secrets, so no published copy of a
    /// run has them.
    pub(crate) fn confidential(&self, plan: &Plan) -> Vec<PathBuf> {
        let logs = plan.node_ids().into_iter().map(|node| self.node(node).join("steps.log"));
        logs.chain([self.pcap()]).collect()
    }

    /// Copies those of these files that exist into another directory.
    pub(crate) fn share(&self, files: impl IntoIterator<Item = PathBuf>, place: &Path) -> Result<()> {
        for from in files.into_iter().filter(|file| file.exists()) {
            let to = place.join(from.strip_prefix(&self.path).expect("these files are in the run directory"));
            untrusted::copy(&self.path, &from, &to)?;
        }
        Ok(())
    }

    /// Saves what the nodes have sent to each other, computed and stored.
    pub(crate) fn write_traffic(
        &self,
        packets: u64,
        nodes_cpu: std::time::Duration,
        disk_uses: &BTreeSet<DiskUse>,
    ) -> Result<()> {
        let nodes_cpu_s = nodes_cpu.as_secs_f64();
        let traffic =
            json!({ "format": 1, "packets": packets, "nodes_cpu_s": nodes_cpu_s, "disk_uses": disk_uses });
        crate::os::write(&self.path.join("traffic.json"), &format!("{traffic}\n"))
    }

    /// A field of `traffic.json`. `None` if the run ended before it could count them.
    pub(crate) fn read_traffic<T: DeserializeOwned>(&self, field: &str) -> Option<T> {
        let text = untrusted::read_text(&self.path, &self.path.join("traffic.json")).ok()?;
        T::deserialize(&serde_json::from_str::<serde_json::Value>(&text).ok()?[field]).ok()
    }

    /// Whether it is a copy from `report --save`, which belongs to the user. Only those are compressed.
    pub(crate) fn is_saved(&self) -> bool {
        self.history().extension() == Some("gz".as_ref())
    }

    /// Reads the plan of the run, [as far as this version can](plan_file::parse_recorded).
    pub fn read_plan(&self) -> Result<Plan> {
        plan_file::parse_recorded(&untrusted::read_text(&self.path, &self.plan())?, &self.plan())
    }

    /// The path of the run directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The path of `plan.json`.
    pub(crate) fn plan(&self) -> PathBuf {
        self.path.join("plan.json")
    }

    /// The path of `history.jsonl`.
    pub fn history(&self) -> PathBuf {
        stored(self.path.join("history.jsonl"))
    }

    /// The path of `steps.jsonl`.
    pub(crate) fn steps(&self) -> PathBuf {
        stored(self.path.join("steps.jsonl"))
    }

    /// The path of `findings.json`.
    pub(crate) fn findings(&self) -> PathBuf {
        self.path.join("findings.json")
    }

    /// The path of `checker.json`, which has the output of the program `workload.check`.
    pub(crate) fn checker_output(&self) -> PathBuf {
        self.path.join("checker.json")
    }

    /// The path of `counterexample.svg`.
    pub(crate) fn picture(&self) -> PathBuf {
        self.path.join("counterexample.svg")
    }

    /// The path of `report.html`.
    pub(crate) fn report(&self) -> PathBuf {
        self.path.join("report.html")
    }

    /// The path of `harness.log`.
    pub(crate) fn log(&self) -> PathBuf {
        self.path.join("harness.log")
    }

    /// The path of `network.pcap`.
    pub(crate) fn pcap(&self) -> PathBuf {
        self.path.join("network.pcap")
    }

    /// The directory of a node.
    pub fn node(&self, node: NodeId) -> PathBuf {
        self.path.join("nodes").join(node.to_string())
    }

    /// The paths of a node's logs: its standard output, its standard error, and the standard error of its
    /// client program.
    pub(crate) fn logs(&self, node: NodeId) -> [PathBuf; 3] {
        ["stdout.log", "stderr.log", "client.log"].map(|name| self.node(node).join(name))
    }

    /// The path of a node's `status.log`, which has the responses to `leader.status`.
    pub(crate) fn status_log(&self, node: NodeId) -> PathBuf {
        self.node(node).join("status.log")
    }

    /// The path of a node's `stacks.txt`, which only a stuck cluster has.
    pub(crate) fn stacks(&self, node: NodeId) -> PathBuf {
        self.node(node).join("stacks.txt")
    }

    /// The path of a node's `lives.jsonl`, which says when it started and ended.
    pub(crate) fn lives(&self, node: NodeId) -> PathBuf {
        self.node(node).join("lives.jsonl")
    }

    /// The file that replaces `/etc/hosts` in the sandbox.
    pub(crate) fn hosts(&self) -> PathBuf {
        self.path().join("nodes/hosts")
    }

    /// The path of a node's `trace.jsonl`.
    pub(crate) fn trace(&self, node: NodeId) -> PathBuf {
        stored(self.node(node).join("trace.jsonl"))
    }

    /// The mount point of a node's disk during a run with disk faults.
    pub(crate) fn mount_point(&self, node: NodeId) -> PathBuf {
        self.node(node).join("disk")
    }

    /// The path of a node's `disk.log`.
    pub(crate) fn disk_journal(&self, node: NodeId) -> PathBuf {
        self.node(node).join("disk.log")
    }

    /// The data directory of a node.
    pub(crate) fn data(&self, node: NodeId) -> PathBuf {
        self.node(node).join("data")
    }
}

/// The date and time of a run in UTC, for example `2026-11-24 10:15`, from the name of its directory. Empty
/// if the directory was renamed.
pub(crate) fn date_of(run: &Path) -> String {
    let name = run.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let digits = name.split('-').next().unwrap_or_default();
    match (digits.get(..8), digits.get(8..9), digits.get(9..13)) {
        (Some(date), Some("T"), Some(time))
            if date.bytes().chain(time.bytes()).all(|byte| byte.is_ascii_digit()) =>
        {
            format!("{}-{}-{} {}:{} UTC", &date[..4], &date[4..6], &date[6..], &time[..2], &time[2..])
        }
        _ => String::new(),
    }
}

/// Whether a directory still has the name that the harness has given to a run.
pub(crate) fn has_dated_name(run: &Path) -> bool {
    static NAME: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"^[0-9]{8}T[0-9]{6}(-[0-9]+|-reread)+$").expect("the pattern is valid"));
    run.file_name().is_some_and(|name| NAME.is_match(&name.to_string_lossy()))
}

/// Creates a new directory for a run in `parent`, whose name has the current time and the seed.
pub fn dated_directory(parent: &Path, seed: u64) -> Result<PathBuf> {
    fresh_directory(parent, &format!("{}-{seed}", timestamp(SystemTime::now())))
}

/// Creates a new directory in `parent`. If the name exists, a number is appended to it.
///
/// # Errors
///
/// Fails if the directory cannot be created.
pub(crate) fn fresh_directory(parent: &Path, name: &str) -> Result<PathBuf> {
    fs::create_dir_all(parent).map_err(|error| Error::io("create", parent, &error))?;
    for attempt in 1.. {
        let path = parent.join(if attempt == 1 { name.to_owned() } else { format!("{name}-{attempt}") });
        match fs::create_dir(&path) {
            Ok(()) => return Ok(path),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => return Err(Error::io("create", &path, &error)),
        }
    }
    unreachable!("the disk is full before the numbers overflow")
}

/// The date in UTC, for example `2026-11-24`.
pub(crate) fn date(time: SystemTime) -> String {
    humantime::format_rfc3339_seconds(time).to_string()[..10].to_owned()
}

/// The reverse of [`date`]; `None` if the text is not a valid date.
pub(crate) fn start_of_day(date: &str) -> Option<SystemTime> {
    humantime::parse_rfc3339(&format!("{date}T00:00:00Z")).ok().filter(|time| self::date(*time) == date)
}

/// The time in UTC, for example `20261124T101500`.
fn timestamp(time: SystemTime) -> String {
    humantime::format_rfc3339_seconds(time).to_string().replace(['-', ':', 'Z'], "")
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn timestamps_are_utc_dates() {
        let at = |seconds| timestamp(UNIX_EPOCH + Duration::from_secs(seconds));
        assert_eq!(at(0), "19700101T000000");
        assert_eq!(at(951_782_400), "20000229T000000");
        assert_eq!(at(1_709_251_199), "20240229T235959");
        assert_eq!(at(1_795_515_300), "20261124T101500");
        assert_eq!(date(UNIX_EPOCH + Duration::from_secs(951_782_400)), "2000-02-29");
    }
}

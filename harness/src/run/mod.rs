//! Executes a complete run: boot, drive, judge.

pub mod boot;
pub(crate) mod child;
pub mod cluster;
pub(crate) mod drive;
mod ledger;
mod observer;
mod overload;
mod recorder;

use std::path::PathBuf;
use std::sync::Arc;

use checkers::history::Header;
use checkers::model::Object;
use checkers::{Consistency, Verdict};
use nemesis::capability::DEFECT_HELP;
use nemesis::faults::Needs;
use nemesis::net::{Network, NetworkOptions, Sandbox};

use crate::error::{Error, Result};
use crate::os::clock::monotonic_ns;
use crate::os::stop::StopRequest;
use crate::plan::Plan;
use crate::plan::consent::Admitted;
use crate::report::ProgressView;
use crate::report::files::report;
use crate::results::evidence::{read_plan_and_history, with_traces};
use crate::results::judgement::Judgement;
use crate::results::run_dir::RunDir;
use crate::run::boot::boot;
use crate::run::ledger::Ledger;
use crate::run::recorder::Recorder;
use crate::spec::left_out::{LeftOut, Omitted};

/// Options of a run that are not part of the plan.
#[derive(Clone, Copy, Debug)]
pub struct RunOptions {
    /// Whether the packet capture and long logs are kept even if the run is valid.
    pub keep_pcap: bool,
    /// Whether the run continues until its time limit even if a violation has been found. Otherwise, the violation ends
    /// the run.
    pub keep_going: bool,
    /// Whether a valid run gets a report page too.
    pub always_reports: bool,
}

/// Runs a plan in a sandbox and judges the run. After Ctrl-C, the events recorded so far are judged.
pub async fn run(
    plan: &Admitted<Plan>,
    run: &RunDir,
    sandbox: &Sandbox,
    options: RunOptions,
    progress: &ProgressView,
    stop: &StopRequest,
) -> Result<Judgement> {
    let (planned, plan) = (plan, &plan.admit(plan.in_real_time())?);
    let network = network(plan, sandbox, Some(run.pcap()))?;
    let header = Header {
        origin_ns: monotonic_ns(),
        system: plan.system_label(),
        workload: plan.workload.clone(),
        seed: plan.seed,
    };
    let recorder = Arc::new(Recorder::create(&run.history(), &header, stop.clone())?);
    let cluster = boot(plan, run, network, progress, stop).await.map_err(|error| match plan.speed() {
        1 => error,
        speed => Error {
            message: format!("{} (the clocks ran {speed} times faster; try --speed 1)", error.message),
            ..error
        },
    })?;
    cluster.sync_disks()?;
    // Only linearizability of registers can be checked during the run, and only if no restoration discards writes.
    let is_restored = plan.schedule.needs(Needs::Backups);
    let is_judged_live = crate::workload::find(&plan.workload)?.object == Object::Register
        && plan.expectations.consistency == Consistency::Linearizable;
    if is_judged_live && !is_restored && !options.keep_going {
        recorder.judge_live();
    }

    let supervisor = cluster.supervise(Arc::clone(&recorder))?;
    let driver = drive::Driver {
        plan: Plan::clone(plan),
        duration: planned.duration(),
        cluster: cluster.clone(),
        recorder: Arc::clone(&recorder),
        generator: (crate::workload::find(&plan.workload)?.generator)().into(),
        stop: stop.clone(),
    };
    let driven = Arc::new(driver).drive(progress).await;

    for (endpoint, packets) in cluster.network().interface_drops() {
        tracing::warn!(%endpoint, packets, "a network interface dropped packets without a fault");
    }
    let switch_is_running = cluster.network().is_running();
    if driven.is_ok() {
        cluster.record_states()?;
        cluster.record_real_time()?;
        cluster.record_requests(progress)?;
        // A trace has the members already.
        if cluster.system().facts().described.is_some_and(|file| file.has(systems::Action::Members))
            && !stop.requested()
        {
            cluster.record_configurations()?;
        }
    }
    // A node can also crash while it answers the requests above.
    drop(supervisor);
    cluster.stop_all();
    let mut completed = Plan::clone(planned);
    completed.left_out.set_features(&cluster.unsupported());
    completed.left_out.extend(&lacking(sandbox));
    if completed.left_out != plan.left_out {
        completed.write(&run.plan()).unwrap_or_else(|error| progress.warn(&error.message));
    }
    let observed = cluster
        .observer()
        .finish()
        .map_err(|error| Error::harness(format!("failed to write the traces of the nodes: {error}")));
    let full_disks = cluster.copy_disks_to_run_dir();
    drop(cluster);
    for node in plan.node_ids() {
        // The mount point exists only if the plan contains disk faults.
        let _ = std::fs::remove_dir(run.mount_point(node));
    }
    progress.clear();
    // Only warn about errors in files that the checkers do not need: a full disk must not hide the verdict.
    let warn = |error: Error| progress.warn(&error.message);
    for node in full_disks.map_err(warn).unwrap_or_default() {
        let capacity_mib = nemesis::disk::CAPACITY_BYTES >> 20;
        progress.warn(&format!(
            "the disk of {node} was full without a fault; its capacity is {capacity_mib} MiB"
        ));
    }
    let driven = driven.map(|packets| run.write_traffic(packets).unwrap_or_else(warn));
    if let Some(key) = recorder.violation() {
        progress.phase("stop", &format!("the run ends early: the operations on {key} are not linearizable"));
    }
    if !switch_is_running {
        return Err(Error::harness(
            "the switch or the relay ended unexpectedly, which cut all links; the run cannot be judged",
        )
        .help(format!("the cause may be in {}", run.log().display())));
    }
    // A warning is enough, because the verdict is never `valid` if the end of the history is missing. Such a
    // history cannot agree with the ledger.
    let ledger = recorder.finish().map_err(warn).is_ok().then_some(&recorder.ledger);

    progress.phase("check", "reading and judging the run");
    let judgement = judge_new_run(run, ledger, options.always_reports)?;
    match driven.and(observed) {
        // A warning is enough, because the recorded events already prove a violation.
        Err(error) if judgement.verdict == Verdict::Invalid => warn(error),
        ended => ended?,
    }
    if judgement.verdict == Verdict::Valid {
        remove_unneeded_files(run, plan, options.keep_pcap).unwrap_or_else(warn);
    }
    Ok(judgement)
}

/// What a sandbox without namespaces lacks, and how to get it.
fn lacking(sandbox: &Sandbox) -> LeftOut {
    let mut lacking = LeftOut::default();
    if let Some((_, missing)) = sandbox.refusals.first().filter(|_| !sandbox.kind().has_namespaces()) {
        let features = "packet and disk faults, packet capture, a host name and /tmp per node";
        lacking.add(Omitted::Feature, features, format!("{missing}; {}", missing.help));
    }
    lacking
}

/// Creates the network of a plan.
pub fn network(plan: &Plan, sandbox: &Sandbox, pcap: Option<PathBuf>) -> Result<Network> {
    let options = NetworkOptions {
        seed: plan.streams.packets,
        pcap,
        tcp: plan.tcp.clone(),
        ..NetworkOptions::default()
    };
    sandbox.network(&plan.node_ids(), options).map_err(|error| Error::harness(&error).help(error.help()))
}

/// Maximum size of a node's log that is kept after a valid run, in bytes. Larger logs are deleted, but the traces still
/// contain the events that were derived from these logs.
const KEPT_LOG_BYTES_MAX: u64 = 1 << 20;

/// Deletes files that are needed only to analyze a failure: the data and the long logs of the nodes, and the packet
/// capture. With `keep_pcap`, deletes only the data.
fn remove_unneeded_files(run: &RunDir, plan: &Plan, keep_pcap: bool) -> Result<()> {
    for node in plan.node_ids() {
        let data = run.data(node);
        std::fs::remove_dir_all(&data).map_err(|error| Error::io("remove", &data, &error))?;
        let _ = std::fs::remove_file(run.disk_journal(node));
        for log in run.logs(node) {
            if std::fs::metadata(&log).is_ok_and(|log| log.len() > KEPT_LOG_BYTES_MAX && !keep_pcap) {
                std::fs::remove_file(&log).map_err(|error| Error::io("remove", &log, &error))?;
            }
        }
    }
    if !keep_pcap && run.pcap().exists() {
        std::fs::remove_file(run.pcap()).map_err(|error| Error::io("remove", &run.pcap(), &error))?;
    }
    Ok(())
}

/// Like [`crate::report::files::judge_run`], for the run that this process has just recorded. If the history is damaged or differs from the
/// ledger of the clients, the harness is at fault, and the run is not judged.
fn judge_new_run(run: &RunDir, ledger: Option<&Ledger>, always_reports: bool) -> Result<Judgement> {
    let wrong = |what: String| {
        Error::harness(format!("the harness recorded a wrong history: {what}")).help(DEFECT_HELP)
    };
    let (plan, history, warnings) = read_plan_and_history(run).map_err(|error| wrong(error.message))?;
    ledger.map_or(Ok(()), |ledger| ledger.compare(&history)).map_err(wrong)?;
    report(run, with_traces(run, plan, history, warnings)?, always_reports)
}

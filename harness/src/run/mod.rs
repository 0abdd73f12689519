//! Executes one plan on real processes: boots the cluster, drives clients and faults, stops the nodes, and
//! reads the record.
//!
//! A run can end in many ways, such as a failed boot, a violation or Ctrl-C, and each of them may have left
//! evidence of a bug. So the nodes are always stopped and the recorded events are checked. The checkers read
//! the files of the run, and not the memory of this process, so `harness check` later reaches the same
//! verdict.

pub mod boot;
pub(crate) mod calibrate;
pub(crate) mod child;
pub mod cluster;
mod drive;
pub(crate) mod event;
pub(crate) mod freeze;
mod step_controller;
pub use drive::{PROBE_PERIOD, RETRY_DELAY};
mod history_writer;
mod kinds;
mod ledger;
mod observer;
mod overload;
pub(crate) mod own_checker;
pub(crate) mod reread;
mod stepping;
mod watch;
pub(crate) use stepping::on_seeded_thread;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use evidence::Consistency;
use evidence::history::{Header, Object};
use sandbox::net::{Network, NetworkOptions, Sandbox, Tcp};
use sandbox::os::DEFECT_HELP;
use systems::error::{Error, Result};

use crate::os::clock::monotonic_ns;
use crate::os::stop::StopRequest;
use crate::plan::consent::Admitted;
use crate::plan::{Plan, RandomStream};
use crate::results::argument::Record;
use crate::results::evidence::{read_plan_and_history, with_traces};
use crate::results::run_dir::RunDir;
use crate::results::symptom::Symptom;
use crate::run::boot::boot;
use crate::run::cluster::{Intrusion, RunningCluster, SpinWatch};
use crate::run::event::Stage;
use crate::run::freeze::FreezeRequest;
use crate::run::history_writer::Recorder;
use crate::run::step_controller::StepController;
use crate::spec::left_out::{LeftOut, Omitted};

/// Options of a run that are not part of the plan.
#[derive(Clone, Copy)]
pub(crate) struct RunOptions<'a> {
    /// Whether the run continues until its time limit even if a violation has been found. Otherwise, the
    /// violation ends the run.
    pub keep_going: bool,
    /// A violation that ends the run as soon as a [watch] sees it.
    pub until: Option<&'a Symptom>,
    /// For `replay --until`: where the run stops for a debugger.
    pub freeze: Option<&'a FreezeRequest>,
}

/// A run that has ended.
pub(crate) struct EndedRun {
    pub record: Record,
    /// What has gone wrong while it was booted, driven or stopped. The record may prove a violation
    /// nevertheless.
    pub error: Option<Error>,
}

/// Runs a plan in a sandbox. Whatever ends it early, such as Ctrl-C or a failed boot, the events recorded so
/// far are returned.
pub(crate) async fn run(
    plan: &Admitted<Plan>,
    run: &RunDir,
    sandbox: &Sandbox,
    options: RunOptions<'_>,
    stop: &StopRequest,
) -> Result<EndedRun> {
    let began = Instant::now();
    let header = Header {
        origin_ns: monotonic_ns(),
        system: plan.system_label(),
        workload: plan.workload.clone(),
        seed: plan.seed,
    };
    let recorder = Arc::new(Recorder::create(&run.history(), &header, plan, stop.clone())?);
    let (seen_by_nodes, inexact) =
        match plan.stepped.then(|| stepping::at_fixed_path(run, sandbox, plan.seed)) {
            Some(Ok(fixed)) => (fixed, None),
            Some(Err(reason)) => (run.clone(), Some(reason)),
            None => (run.clone(), None),
        };
    let context = RunContext { plan, run, sandbox, options, stop, recorder, inexact };
    let cluster = RunningCluster::new(plan, &seen_by_nodes, network(plan, sandbox, Some(run.pcap()))?)?;
    if let Some(freeze) = options.freeze {
        freeze.clone().arrange(&cluster, run, began, header.origin_ns);
    }
    let monitor = || overload::monitor(Arc::clone(&context.recorder), &run.history());
    let monitor = (!plan.stepped).then(monitor).transpose()?;
    let driven = match context.boot(&cluster).await {
        Ok(()) if !cluster.cannot_be_stepped() => tokio::select! {
            biased;
            error = cluster.tracer_failure() => Err(error),
            driven = context.drive(&cluster) => driven,
            never = event::tick() => never,
        },
        booted => cluster.record_failed_boot(Arc::clone(&context.recorder)).and(booted),
    };
    drop(monitor);
    let has_switch = cluster.network().is_running();
    if driven.is_err() {
        // The harness itself may have been refused a resource.
        cluster.record_shortages(&context.recorder, &[]);
    }
    let stopped = context.stop(cluster);
    if !has_switch {
        return Err(Error::harness(
            "the switch or the relay ended unexpectedly, which cut all links; the run cannot be judged",
        )
        .help(format!("the cause may be in {}", run.log().display())));
    }
    let error = driven.and(stopped).err().map(|error| stepping::with_outer_paths(error, &seen_by_nodes, run));
    Ok(EndedRun { record: context.read_record()?, error })
}

/// What the parts of a run (boot, drive, stop, check) share.
struct RunContext<'a> {
    plan: &'a Admitted<Plan>,
    run: &'a RunDir,
    sandbox: &'a Sandbox,
    options: RunOptions<'a>,
    stop: &'a StopRequest,
    recorder: Arc<Recorder>,
    /// Why the sandbox keeps a stepped run from being exact.
    inexact: Option<String>,
}

impl RunContext<'_> {
    /// Starts the nodes, and waits until all serve, or until they turn out not to be steppable.
    async fn boot(&self, cluster: &RunningCluster) -> Result<()> {
        let booted = tokio::select! {
            biased;
            () = cluster.await_obstacle_to_stepping(), if self.plan.stepped => return Ok(()),
            booted = boot(self.plan, cluster, self.stop) => booted,
        };
        if let Err(mut error) = booted {
            if self.plan.stepped {
                // A certificate or a licence may not be valid on that day.
                let date = UNIX_EPOCH + Duration::from_secs(self.plan.date.min(u32::MAX.into()));
                let date = humantime::format_rfc3339_seconds(date);
                error.message += &format!(" (the run was stepped, and its clocks began at {date})");
            }
            return Err(error);
        }
        if cluster.system().of_each_group().any(|group| group.node.sync_after_boot) {
            cluster.sync_disks()?;
        }
        cluster.measure_normal_usage();
        Ok(())
    }

    /// Runs the clients and the nemesis, and then asks the nodes for their final states.
    async fn drive(&self, cluster: &RunningCluster) -> Result<()> {
        let workload = self.plan.main_workload();
        // Only linearizability of registers can be checked during the run.
        let can_judge = workload.object == Object::Register
            && self.plan.expectations.consistency == Consistency::Linearizable;
        if can_judge && !self.options.keep_going {
            self.recorder.judge_live();
        }
        let watch =
            |sought: &Symptom| watch::start(self.run.clone(), sought.clone(), Arc::clone(&self.recorder));
        let watch = self.options.until.map(watch).transpose()?;
        // A node can also crash while it answers the last requests.
        let supervisor = cluster.supervise(Arc::clone(&self.recorder))?;
        let spins = SpinWatch::start(cluster, &self.recorder)?;
        let queries = cluster.working_queries();
        let mut generators = Vec::new();
        for workload in self.plan.workloads() {
            generators.push(self.plan.start_generator(workload)?.into());
        }
        let driver = drive::Driver {
            plan: Plan::clone(self.plan),
            duration: self.plan.duration(),
            run: self.run.clone(),
            cluster: cluster.clone(),
            recorder: Arc::clone(&self.recorder),
            generators,
            stop: self.stop.clone(),
            last_acknowledged: Default::default(),
            kinds: Default::default(),
        };
        let drive::DriveOutcome { packets, has_recovered, mut is_stuck } = Arc::new(driver).drive().await?;
        drop(watch);
        warn(self.run.write_traffic(packets, cluster.processor_time()));
        // A node that does not serve has been waited for already.
        if has_recovered {
            is_stuck |= cluster.record_stuck_nodes(&queries, self.stop)?;
        }
        cluster.record_states(!is_stuck && !self.stop.requested())?;
        cluster.record_requests()?;
        if cluster.system().file.has(systems::Action::Members) && !self.stop.requested() {
            cluster.record_configurations()?;
        }
        let spinning = spins.finish(self.stop).await;
        // A Go program exits when it dumps its stacks. Stop the supervisor first, so that this is not
        // recorded as a crash.
        drop(supervisor);
        if is_stuck || !spinning.is_empty() {
            warn(cluster.record_stacks(Intrusion::Abort, &spinning));
        }
        Ok(())
    }

    /// Ends the nodes, and completes the files of the run.
    fn stop(&self, cluster: RunningCluster) -> Result<()> {
        for (endpoint, packets) in cluster.network().interface_drops() {
            tracing::warn!(%endpoint, packets, "a network interface dropped packets without a fault");
        }
        let steps_recorded = cluster.step_controller().map_or(Ok(()), StepController::finish);
        cluster.stop_all();
        let mut completed = Plan::clone(self.plan);
        completed.left_out.set_features(&cluster.unsupported());
        completed.left_out.extend(&lacking(self.sandbox));
        if completed.left_out != self.plan.left_out {
            warn(completed.write(&self.run.plan()));
        }
        let observed = cluster.observer().finish().and(steps_recorded);
        if self.plan.stepped {
            let stopped = self.recorder.stopped_at();
            self.recorder.stepping(stepping::finish(self.inexact.clone(), stopped, self.options));
        }
        warn(cluster.copy_disks_to_run_dir());
        drop(cluster);
        for node in self.plan.node_ids() {
            // The mount point exists only if the plan contains disk faults.
            let _ = std::fs::remove_dir(self.run.mount_point(node));
        }
        observed.map_err(|error| Error::harness(format!("failed to write the traces of the nodes: {error}")))
    }

    /// Reads the files of the run. If the history is damaged or differs from the ledger of the clients, the
    /// harness is at fault, and the run must not be judged.
    fn read_record(&self) -> Result<Record> {
        event::enter(Stage::Checking { violated_key: self.recorder.violation() });
        // A history that could not be written completely is never valid, and comparing it with the ledger
        // would be pointless.
        let ledger = warn(self.recorder.finish()).and(Some(&self.recorder.ledger));
        let wrong = |error: Error| {
            Error::harness(format!("the harness recorded a wrong history: {}", error.message))
                .help(DEFECT_HELP)
        };
        let (plan, history, warnings) = read_plan_and_history(self.run).map_err(wrong)?;
        ledger.map_or(Ok(()), |ledger| ledger.compare(&history)).map_err(wrong)?;
        let (mut evidence, warnings) = with_traces(self.run, &plan, history, warnings)?;
        // If the user's checker program fails to run, its missing output makes the verdict unknown.
        evidence.checker_output =
            warn(own_checker::check(self.plan, Some(self.run), &evidence.history)).flatten();
        Ok(Record::with_evidence(self.run, plan, evidence, warnings))
    }
}

/// Turns an error into a warning. A full disk must not hide the verdict.
pub(crate) fn warn<T>(result: Result<T>) -> Option<T> {
    result.map_err(|error| event::warn(error.message)).ok()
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
    let mut options = NetworkOptions {
        seed: plan.seed_of(RandomStream::Packets),
        pcap,
        tcp: plan.tcp.clone(),
        ports: plan.schedule.injections().filter_map(|injection| injection.params.port()).collect(),
        ..NetworkOptions::default()
    };
    if plan.stepped && sandbox.kind().has_namespaces() {
        options.tcp = Tcp::stepped();
        // Most messages then fit into one segment.
        options.mtu = 60_000;
    }
    sandbox.network(&plan.node_ids(), options).map_err(|error| Error::harness(&error).help(error.help()))
}

/// Maximum size of a node's log that is kept after a valid run, in bytes. Larger logs are deleted, but the
/// traces still contain the events that were derived from these logs.
const KEPT_LOG_BYTES_MAX: u64 = 1 << 20;

/// Deletes files that are needed only to analyze a failure: the data and the long logs of the nodes, and the
/// packet capture. With `keep_pcap`, deletes only the data.
pub(crate) fn remove_unneeded_files(run: &RunDir, plan: &Plan, keep_pcap: bool) -> Result<()> {
    for node in plan.node_ids() {
        let data = run.data(node);
        std::fs::remove_dir_all(&data).map_err(|error| Error::io("remove", &data, &error))?;
        let _ = std::fs::remove_file(run.stacks(node));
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

//! Makes the clients only read for a while.
//!
//! A write cures a leader that cannot answer reads before it has committed an entry of its own term (Raft
//! paper, §8). So a workload that keeps writing never meets that outage. The writes that a script asks for,
//! as with `until served`, are still sent.

use evidence::history::Source::Nemesis;
use evidence::text::wording::Wording;

use crate::Rng;
use crate::cluster::ActiveFault;
use crate::faults::context::FaultContext;
use crate::faults::error::FaultResult;
use crate::faults::{Fault, InjectionParams, Mechanism, Needs};
use crate::targets::Target;

/// The fault that leaves only the reads of the workloads.
pub const PAUSE_WRITES: Fault = Fault {
    name: "pause-writes",
    noun: "time without writes",
    about: "make all clients only read, so that no write cures a leader that cannot answer reads",
    wording: Wording::new("the clients began to send only reads", "the clients began to write again"),
    group: "process",
    targets: &[Target::All],
    affected_nodes: |_, _| 0,
    mechanism: Mechanism::Custom(pause, None),
    ..Fault::on(Needs::Links)
};

#[expect(clippy::unnecessary_wraps, reason = "every mechanism has this signature")]
fn pause(cx: &mut FaultContext<'_>, _: &InjectionParams<'_>, _: &mut Rng) -> FaultResult {
    let Some(clients) = cx.cluster.clients() else {
        cx.proof.note(Nemesis.saw("this cluster has no clients whose writes can be paused"));
        return Ok(());
    };
    cx.active.pauses_writes = true;
    clients.set_only_reads(true);
    cx.proof.require(true, Nemesis.saw("the clients draw only reads, as the history shows"));
    Ok(())
}

#[expect(clippy::unnecessary_wraps, reason = "every part of a heal has this signature")]
pub(in crate::faults) fn restore(cx: &mut FaultContext<'_>, others: &ActiveFault) -> FaultResult {
    if std::mem::take(&mut cx.active.pauses_writes)
        && let Some(clients) = cx.cluster.clients()
    {
        clients.set_only_reads(others.pauses_writes);
        cx.proof.note(Nemesis.saw("this fault no longer keeps the clients from writing"));
    }
    Ok(())
}

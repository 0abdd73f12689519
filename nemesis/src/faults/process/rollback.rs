//! Gives nodes back an earlier copy of their data, as an operator does who restores an old backup.
//!
//! Raft does not tolerate that, because the node has forgotten what it has promised since. The controls of a
//! suite use it on a machine without faulty disks.

use evidence::history::Source::{DiskLoss, File};
use evidence::text::wording::Wording;

use super::PROCESS;
use super::kill::kill;
use crate::Rng;
use crate::cluster::ActiveFault;
use crate::faults::context::FaultContext;
use crate::faults::error::FaultResult;
use crate::faults::{Fault, InjectionParams, Mechanism, Param, Range};
use crate::targets::Target;

/// Copies the data of nodes, and restores that copy at its heal.
pub const ROLLBACK: Fault = Fault {
    name: "rollback",
    noun: "restored old copy",
    about: "copy the data of the target nodes; the heal kills them, and restarts them with that copy",
    wording: Wording::new("the data of NODES was copied", "NODES got that copy back"),
    opt_in_reason: Some("a node with old data has lost votes and acknowledged entries"),
    targets: &[Target::One],
    params: &[ONLY],
    takes_down: true,
    mechanism: Mechanism::Custom(copy, None),
    ..PROCESS
};

const ONLY: Param = Param::new("only", Range::OptionalWord(&["down"]))
    .about("only the nodes that another fault has taken down get their copy back");

fn copy(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, _: &mut Rng) -> FaultResult {
    for &node in injection.targets {
        let bytes = cx.cluster.processes().copy_data(node)?;
        cx.active.copied.insert(node, injection.params.optional_word(ONLY.name).is_some());
        cx.proof.require(bytes > 0, File.saw(format!("{bytes} bytes were archived")).on(node));
    }
    Ok(())
}

/// Restores the copies. A node that was running is left to the heal of kills, which starts it.
pub(in crate::faults) fn restore(cx: &mut FaultContext<'_>, others: &ActiveFault) -> FaultResult {
    while let Some((node, only_if_down)) = cx.active.copied.pop_first() {
        if !others.killed.contains_key(&node) {
            if only_if_down {
                continue;
            }
            kill(cx, node)?;
        }
        if cx.cluster.processes().restore_data(node)? {
            cx.proof.note(DiskLoss.saw("its files had changed since the copy").about("data").on(node));
        } else {
            cx.proof.note(File.saw("no file had changed since the copy").on(node));
        }
    }
    Ok(())
}

//! Which faults this machine and a system support.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::OnceLock;

use nemesis::capability::Capabilities;
use nemesis::faults::{Fault, Needs, Params};
use sandbox::os::{DEFECT_HELP, Defect, check_kernel};
use systems::error::{Error, Result};
use systems::{Action, System};

/// The TUN device. `HARNESS_TUN` names another one than the usual.
pub(crate) fn tun() -> PathBuf {
    std::env::var_os("HARNESS_TUN").unwrap_or_else(|| "/dev/net/tun".into()).into()
}

/// The capabilities of this machine. The first call probes the machine, and later calls return the same
/// result.
///
/// # Errors
///
/// Fails if the probe shows a defect of the harness. A first call after the start of a thread is such a
/// defect. Also fails on a kernel on which no run can work.
pub(crate) fn machine() -> Result<&'static Capabilities> {
    static MACHINE: OnceLock<Result<Capabilities, Defect>> = OnceLock::new();
    if MACHINE.get().is_none() {
        check_kernel().map_err(|missing| Error::harness(&missing).help(&missing.help))?;
    }
    let probed = MACHINE.get_or_init(|| Capabilities::probe(&tun()));
    probed.as_ref().map_err(|defect| Error::harness(defect).help(DEFECT_HELP))
}

/// Fails with the reason why this machine cannot inject a fault, and with what the user can do.
pub(crate) fn check_machine(fault: &Fault) -> Result<()> {
    match machine()?.missing(fault.needs) {
        Some(missing) => Err(Error::harness(&missing.reason).help(&missing.help)),
        None => Ok(()),
    }
}

/// Like [`check_machine`], for drawing a plan. It probes the machine only for capabilities that a run can do
/// without.
pub(crate) fn this_machine(fault: &Fault, _: &Params) -> Result<()> {
    // No run starts without processes and links, and the other faults depend only on the system.
    let is_optional =
        matches!(fault.needs, Needs::Packets | Needs::Clocks | Needs::Disks | Needs::Steps | Needs::Threads);
    if is_optional { check_machine(fault) } else { Ok(()) }
}

/// Fails with the reason why a fault cannot be injected into a system, and with what the user can do.
pub(crate) fn check_support(fault: &Fault, system: &System) -> Result<()> {
    let name = &system.name;
    if let Some((listed, reason)) = listing(fault, &system.excluded_faults) {
        return Err(Error::harness(format!("the description of {name} excludes {listed}: {reason}"))
            .help(format!("to inject it, remove {listed} from [excluded_faults] in the description file")));
    }

    let (action, missing) = match fault.needs {
        Needs::Failpoints if system.failpoints.is_none() => {
            return Err(Error::harness(format!("{name} has no failpoints"))
                .help("add [failpoints] to its description"));
        }
        Needs::Versions if system.is_built_in => {
            return Err(Error::harness(format!("{name} has only one version")));
        }
        Needs::Membership if fault.replaces_members() => {
            (Action::Replace, "has no replacement of voters that the harness can request")
        }
        Needs::Membership if fault.removes_members() => {
            (Action::Remove, "has no membership change that the harness can request")
        }
        Needs::Membership => (Action::Transfer, "has no leadership transfer that the harness can request"),
        Needs::Compaction => (Action::Compact, "has no compaction that the harness can request"),
        Needs::Defragmentation => (Action::Defragment, "has no defragmentation that the harness can request"),
        Needs::Backups => (Action::Backup, "has no backup procedure that the harness knows"),
        _ => return Ok(()),
    };

    if system.file.has(action) {
        return Ok(());
    }
    Err(Error::harness(format!("{name} {missing}")).help(format!("add `{action}` to its description")))
}

/// Fails if these settings of a fault make a node a learner, but the system has no learners.
pub(crate) fn check_learners(params: &Params, system: &System) -> Result<()> {
    if params.has_word("stay", "learner") && !system.file.has(Action::Promote) {
        return Err(Error::usage(format!("the harness cannot promote a learner of {}", system.name))
            .help("add `actions.add` and `actions.promote` to its description"));
    }
    Ok(())
}

/// Returns why a correct system, or this one, may fail under the fault. Such a fault is injected only by
/// name.
pub(crate) fn opt_in_reason<'a>(fault: &Fault, system: &'a System) -> Option<&'a str> {
    fault.opt_in_reason.or_else(|| Some(listing(fault, &system.opt_in_faults)?.1))
}

/// Returns the name under which a table of a description lists a fault, and the reason. A store that does
/// not survive `kill` survives no other fault that ends its processes.
fn listing<'a>(fault: &Fault, table: &'a BTreeMap<String, String>) -> Option<(&'a str, &'a str)> {
    let as_kill = table.get_key_value("kill").filter(|_| fault.takes_down);
    table.get_key_value(fault.name).or(as_kill).map(|(name, reason)| (&**name, &**reason))
}

//! Selects the faults of a run: the requested faults that this machine and this system support.
//!
//! If a fault is requested by name and not supported, the run is rejected before any process starts. `all` and the
//! other groups of faults omit unsupported faults, and faults under which even a correct system may fail. The report
//! contains the reason for each omitted fault.

use std::path::Path;
use std::sync::OnceLock;

use nemesis::capability::{Capabilities, DEFECT_HELP, Defect};
use nemesis::faults::selection::{self, Choice};
use nemesis::faults::{FAULTS, Fault, Needs, find};
use systems::{Action, System};

use crate::error::{Error, Result};
use crate::spec::left_out::{LeftOut, Omitted};

/// The capabilities of this machine. The first call probes the machine, and later calls return the same result.
///
/// # Errors
///
/// Fails if the probe shows a defect of the harness. A first call after the start of a thread is such a defect.
pub(crate) fn machine(tun: &Path) -> Result<&'static Capabilities> {
    static MACHINE: OnceLock<std::result::Result<Capabilities, Defect>> = OnceLock::new();
    let probed = MACHINE.get_or_init(|| Capabilities::probe(tun));
    probed.as_ref().map_err(|defect| Error::harness(defect).help(DEFECT_HELP))
}

/// The faults of a run.
#[derive(Clone, Debug)]
pub(crate) struct SelectedFaults {
    /// The selected faults, each with the requested target and parameters.
    pub faults: Vec<Choice>,
    /// Whether `all` was requested. With `all`, a run may contain only some of the selected faults.
    pub is_all: bool,
    /// The faults of requested groups that were omitted.
    pub left_out: LeftOut,
}

impl SelectedFaults {
    /// Omits the change of version if the run has only one version, unless the list `text` names this fault.
    ///
    /// # Errors
    ///
    /// Fails if the run has another version that no fault uses.
    pub(crate) fn match_versions(&mut self, text: &str, has_other_version: bool) -> Result<()> {
        const NAME: &str = "change-version";
        let is_selected = self.faults.iter().any(|choice| choice.fault == NAME);
        if has_other_version && !is_selected {
            return Err(Error::usage(
                "--other-version, --other-binary: no fault of the run changes the version",
            )
            .help(format!("add {NAME} to --faults, or use --scenario rolling-upgrade")));
        }
        if is_selected && !has_other_version && !text.contains(NAME) && self.faults.len() > 1 {
            self.faults.retain(|choice| choice.fault != NAME);
            self.left_out.add(Omitted::Fault, NAME, "it needs --other-version or --other-binary");
        }
        Ok(())
    }
}

/// Selects the faults from the list on the command line. The machine is probed only if a fault needs more than processes
/// and links, without which no run starts. `tun` is `None` for the simulation, which needs nothing from the machine.
///
/// # Errors
///
/// Fails if a requested fault does not exist, or if a fault that was requested by name is not supported.
pub(crate) fn choose(text: &str, system: &dyn System, tun: Option<&Path>) -> Result<SelectedFaults> {
    let (all, requested) = text.split(',').map(str::trim).partition::<Vec<_>, _>(|item| *item == "all");
    let requested =
        selection::parse(&requested.join(",")).map_err(|error| Error::usage(error.to_string()))?;
    let requested_faults = requested
        .iter()
        .map(|choice| find(&choice.fault).expect("`selection::parse` accepts only existing faults"));
    let is_all = !all.is_empty();
    let all = if is_all { FAULTS } else { &[] };

    let is_special = |fault: &Fault| !matches!(fault.needs, Needs::Processes | Needs::Links);
    let needs_probe = requested_faults.clone().chain(all.iter().copied()).any(is_special);
    let machine = tun.filter(|_| needs_probe).map(machine).transpose()?;
    // Every run needs these capabilities. If their test has failed only by chance, runs would pass without their faults.
    let mut basics = [Needs::Processes, Needs::Links].into_iter();
    if let Some(missing) = basics.find_map(|needs| machine?.missing(needs)) {
        return Err(
            Error::harness(format!("this machine cannot run a cluster: {missing}")).help(&missing.help)
        );
    }
    let unsupported_reason = |fault: &Fault| unsupported_reason(fault, machine, system);
    let opt_in_reason = |fault: &Fault| opt_in_reason(fault, system);
    let is_supported = |choice: &Choice| {
        unsupported_reason(find(&choice.fault).expect("`selection::parse` accepts only existing faults"))
            .is_none()
    };
    // An unsupported fault of a group is omitted if another fault of the group is supported.
    let can_be_omitted = |choice: &Choice| {
        choice.group.is_some()
            && requested.iter().any(|other| other.group == choice.group && is_supported(other))
    };
    let mut selected = SelectedFaults { is_all, faults: Vec::new(), left_out: LeftOut::default() };
    for choice in &requested {
        let fault = find(&choice.fault).expect("`selection::parse` accepts only existing faults");
        match unsupported_reason(fault) {
            None if choice.group.is_some() && opt_in_reason(fault).is_some() => (),
            None => selected.faults.push(choice.clone()),
            Some((reason, _)) if can_be_omitted(choice) => {
                selected.left_out.add(Omitted::Fault, fault.name, reason);
            }
            Some((reason, help)) => {
                let error = Error::harness(format!("{} cannot be injected: {reason}", fault.name));
                let can_simulate = fault.is_simulated() && system.name() == super::SYSTEM;
                return Err(error.help(if can_simulate {
                    format!("{help}\nor add --simulated, which needs nothing from the machine")
                } else {
                    help
                }));
            }
        }
    }
    for fault in
        FAULTS.iter().filter(|fault| requested.iter().any(|choice| choice.group == Some(fault.group)))
    {
        let is_requested = selected.faults.iter().any(|choice| choice.fault == fault.name);
        if let Some(reason) = opt_in_reason(fault).filter(|_| !is_requested) {
            selected.left_out.add(Omitted::Fault, fault.name, reason);
        }
    }
    for fault in all {
        let choice = Choice::any(fault);
        let reason = unsupported_reason(fault).map(|(reason, _)| reason);
        match reason.or_else(|| opt_in_reason(fault).map(str::to_owned)) {
            _ if selected.faults.contains(&choice) => (),
            Some(reason) => selected.left_out.add(Omitted::Fault, fault.name, reason),
            None => selected.faults.push(choice),
        }
    }
    Ok(selected)
}

/// Returns why a fault cannot be injected, and what the user can do. Returns `None` if the fault can be injected.
pub(crate) fn unsupported_reason(
    fault: &Fault,
    machine: Option<&Capabilities>,
    system: &dyn System,
) -> Option<(String, String)> {
    let needs = fault.needs;
    let facts = system.facts();
    if let Some(reason) = facts.excluded_faults.get(fault.name) {
        let help = "to inject it, remove it from [excluded_faults] in the description file".to_owned();
        return Some((format!("the description of {} excludes this fault: {reason}", system.name()), help));
    }
    if let Some(missing) = machine.and_then(|machine| machine.missing(needs)) {
        return Some((missing.reason.clone(), missing.help.clone()));
    }
    let (action, missing) = match needs {
        Needs::Failpoints if facts.failpoints.is_none() => (None, "has no failpoints"),
        Needs::Versions if facts.described.is_none() => (None, "has only one version"),
        Needs::Membership if fault.takes_links => {
            (Some(Action::Transfer), "does not support leadership transfers")
        }
        Needs::Membership => (Some(Action::Remove), "does not support membership changes"),
        Needs::Compaction => (Some(Action::Compact), "has no compaction that the harness can request"),
        Needs::Backups => (Some(Action::Backup), "has no backup procedure that the harness knows"),
        _ => return None,
    };
    let help = match action {
        Some(action) if facts.action(action).is_some() => return None,
        Some(action) if facts.described.is_some() => format!("add `{action}` to its description"),
        _ => "select other faults with --faults, or another system with --system".to_owned(),
    };
    Some((format!("{} {missing}", system.name()), help))
}

/// Returns why a correct system, or this one, may fail under the fault. Such a fault is injected only by name.
pub(crate) fn opt_in_reason(fault: &Fault, system: &dyn System) -> Option<&'static str> {
    fault.opt_in_reason.or_else(|| system.facts().opt_in_faults.get(fault.name).map(String::as_str))
}
#[cfg(test)]
mod tests {
    use systems::RaftKv;

    use super::*;

    /// A probe would fail, because tests have several threads.
    fn choose(text: &str, system: &dyn System) -> Result<SelectedFaults> {
        super::choose(text, system, None)
    }

    #[test]
    fn faults_of_processes_and_links_are_selected_without_probing_the_machine() {
        let selected = super::choose("kill,partition:minority", &RaftKv, Some("/dev/net/tun".as_ref()))
            .expect("they exist");
        let names = selected.faults.iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!((names.join(" ").as_str(), selected.is_all), ("kill partition:minority", false));
    }

    #[test]
    fn a_group_reports_its_omitted_faults() {
        let selected = choose("packets", &RaftKv).expect("a group");
        assert!(selected.faults.iter().all(|choice| choice.group == Some("packets")));
        let mut lines = selected.left_out.lines();
        lines.sort();
        let [data, tcp] = &lines[..] else { panic!("{lines:?}") };
        assert!(data.starts_with("corrupt-data: ") && tcp.starts_with("slow-tcp: "), "{data}; {tcp}");
        let selected = choose("packets,corrupt-data,slow-tcp", &RaftKv).expect("a group and two faults");
        assert!(selected.faults.iter().any(|choice| choice.fault == "corrupt-data"));
        assert!(selected.left_out.is_empty(), "they were requested by name: {:?}", selected.left_out);
    }

    #[test]
    fn a_mistyped_name_is_a_usage_error() {
        let error = choose("kill,alll", &RaftKv).expect_err("no such fault");
        assert!(error.message.contains("no fault `alll`, did you mean `all`?"), "{error}");
    }

    #[test]
    fn a_fault_that_needs_an_operator_is_omitted_from_groups_and_rejected_by_name() {
        let file = std::env::temp_dir().join(format!("attended-{}.toml", std::process::id()));
        let text = "name = 'attended'\nabout = 'a store'\n[excluded_faults]\ndelay = 'its sessions are deleted by hand'\n\
                    [node]\ncommand = ['sh']\n[client.http-kv]\nport = 1\n";
        std::fs::write(&file, text).expect("a temporary file");
        let (system, _) = systems::find_version(file.to_str().expect("a path of ours")).expect("well-formed");
        std::fs::remove_file(file).expect("it is ours");

        let selected = choose("packets", system).expect("the group has other faults");
        assert!(selected.faults.iter().all(|choice| choice.fault != "delay"), "{selected:?}");
        let left_out = selected.left_out.lines().into_iter().find(|reason| reason.starts_with("delay: "));
        assert!(left_out.is_some_and(|reason| reason.contains("deleted by hand")), "{selected:?}");
        let error = choose("delay", system).expect_err("it is excluded");
        assert!(error.message.contains("its sessions are deleted by hand"), "{error}");
    }
}

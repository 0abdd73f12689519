//! The faults that a series' machine cannot inject. Unless a report names them, a team can run green nights
//! for months without one power loss.

use std::collections::BTreeSet;
use std::fmt;

use nemesis::capability::Capabilities;
use nemesis::faults::{FAULTS, Needs};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct MissingFaults {
    /// Their kinds, such as `disk faults`.
    kinds: Vec<String>,
    /// Their number, and that of all faults.
    count: usize,
    of: usize,
    help: BTreeSet<String>,
}

impl MissingFaults {
    /// Returns `None` if the machine has all faults.
    pub(crate) fn new(machine: &Capabilities) -> Option<Self> {
        let count = FAULTS.iter().filter(|fault| machine.missing(fault.needs).is_some()).count();
        let mut faults = Self { count, of: FAULTS.len(), ..Self::default() };
        // Without stepped runs, their faults are not listed one by one.
        let of_stepping = match machine.missing(Needs::Steps) {
            Some(_) => (Needs::Steps, "stepped runs"),
            None => (Needs::Threads, "thread pauses"),
        };
        for (needs, kind) in [
            (Needs::Processes, "process faults"),
            (Needs::Links, "partitions"),
            (Needs::Disks, "disk faults"),
            (Needs::Packets, "packet faults"),
            (Needs::Clocks, "clock faults"),
            of_stepping,
        ] {
            if let Some(missing) = machine.missing(needs) {
                faults.kinds.push(kind.to_owned());
                faults.help.insert(missing.help.clone());
            }
        }
        (count > 0).then_some(faults)
    }
}

impl fmt::Display for MissingFaults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kinds, count, of, help } = self;
        write!(f, "{count} of {of} faults, which the machine lacks ({})", kinds.join(", "))?;
        help.iter().try_for_each(|help| write!(f, "; {help}"))
    }
}

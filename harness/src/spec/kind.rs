//! Decides where the faults of a run come from. Every command and every suite entry asks [`RunSpec::kind`].

use systems::error::{Error, Result};

use super::RunSpec;

/// Where the faults of a run come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunKind {
    /// The tour of the basic faults, which is the same on every system.
    Tour,
    /// The faults in this list, at random times.
    Faults(String),
    /// The scenarios in this list, in order.
    Scenarios(String),
    /// A search chooses the scripts of each run.
    Search,
}

/// Whether the caller can or must search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Searching {
    /// A single run, or runs whose counters must be comparable.
    Never,
    /// A series, which searches unless its options name the faults.
    ByDefault,
    /// A suite entry with `search = true`, whose scenarios only narrow the search.
    Always,
}

impl RunSpec {
    /// Returns the kind of run that these options ask for. Only `--faults` and `--scenario` matter.
    ///
    /// # Errors
    ///
    /// Fails if they contradict each other or `searching`.
    pub fn kind(&self, searching: Searching) -> Result<RunKind> {
        let is_of_search =
            |list: &str| list.split(',').any(|name| ["all", "variants"].contains(&name.trim()));
        match (&self.faults, &self.scenario, searching) {
            (Some(_), Some(_), _) => Err(Error::usage("--scenario cannot be used with --faults")),
            (Some(_), None, Searching::Always) => {
                Err(Error::usage("a search chooses its faults itself").help("remove `faults` or `search`"))
            }
            (Some(list), None, _) => Ok(RunKind::Faults(list.clone())),
            (None, Some(list), Searching::Never | Searching::ByDefault) if !is_of_search(list) => {
                Ok(RunKind::Scenarios(list.clone()))
            }
            (None, Some(list), Searching::Never) => {
                Err(Error::usage(format!("--scenario {list} needs a search"))
                    .help("start one with `harness test --budget 10m`, or use --faults all"))
            }
            (None, None, Searching::Never) => Ok(RunKind::Tour),
            (None, _, Searching::ByDefault | Searching::Always) => Ok(RunKind::Search),
        }
    }
}

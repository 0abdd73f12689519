//! Looks up the faults and scenarios that the user has named, and creates their planner.
//!
//! This belongs to the search because `--scenario` can name its combinations, such as `installing+kill`. The
//! planner receives them as ordinary scenarios.

use nemesis::faults::selection;
use systems::error::{Error, Result};

use super::{Combination, select};
use crate::plan::consent::Admitted;
use crate::plan::{FaultSource, FaultSupport, Planner};
use crate::spec::faults::this_machine;
use crate::spec::{RunKind, RunSpec, Searching};

/// Returns the planner for this kind of run. `support` says which faults the machine can inject.
///
/// # Errors
///
/// Fails if an option is invalid or the system is not available. A usage error names the invalid option.
pub fn planner(given: &Admitted<RunSpec>, kind: &RunKind, support: FaultSupport) -> Result<Planner> {
    Planner::new(given, source(given, kind)?, support)
}

/// Looks up the names in the options.
pub(crate) fn source(given: &RunSpec, kind: &RunKind) -> Result<FaultSource> {
    let (system, _) = given.cluster.system()?;
    Ok(match kind {
        RunKind::Tour => FaultSource::Tour,
        RunKind::Faults(list) => FaultSource::Random(selection::parse(list).map_err(Error::usage)?),
        RunKind::Scenarios(list) => {
            let scenarios: Option<_> =
                select(list, system)?.iter().map(|combination| combination.scenario(None, 0)).collect();
            FaultSource::Named(scenarios.ok_or_else(|| {
                Error::usage("--scenario: only a search has the row `overlapping`").help("use --faults all")
            })?)
        }
        RunKind::Search => {
            // Report a wrong name before the download.
            given.scenario.as_deref().map(|list| select(list, system)).transpose()?;
            FaultSource::Supplied
        }
    })
}

/// Returns the planner for a single run on this machine.
///
/// # Errors
///
/// As for [`planner`].
pub fn single_run_planner(given: &Admitted<RunSpec>) -> Result<Planner> {
    planner(given, &given.kind(Searching::Never)?, this_machine)
}

/// Returns the planner for options of `harness test`, such as `--nodes 3 --bug stale-read`.
///
/// It assumes that every fault can be injected. Probing the machine needs a process with a single thread,
/// which a test or a benchmark may not be.
///
/// # Errors
///
/// As for [`planner`].
pub fn planner_from_words(options: &str) -> Result<Planner> {
    let given = Admitted::spec(RunSpec::from_words(options)?, false)?;
    planner(&given, &given.kind(Searching::Never)?, |_, _| Ok(()))
}

/// Returns the combinations among which a search with this planner chooses.
pub(crate) fn combinations(planner: &Planner) -> Result<Vec<Combination>> {
    let mut selected = select(planner.given.scenario.as_deref().unwrap_or("all"), planner.base.system())?;
    selected.extend(selected.iter().filter_map(Combination::varied).collect::<Vec<_>>());
    Ok(selected)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_process_with_threads_can_plan_a_clock_fault() {
        let planner = super::planner_from_words("--faults clock-rate").expect("the options are valid");
        let plan = planner.plan(1).expect("the fault is possible");
        assert!(plan.schedule.injections().any(|injection| injection.fault.name == "clock-rate"));
    }
}

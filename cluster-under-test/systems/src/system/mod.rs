//! A system under test: its description, and what follows from it without a running node.

mod lookup;
mod nodes;
mod options;

use crate::description::Description;
use crate::{Action, DescriptionFile, Settings};
use evidence::{Expectations, Observable, TraceCoverage};
use std::collections::BTreeSet;
use std::ops::Deref;

pub use lookup::{all, find, find_version, of, rules};

/// The default time for a failover, in election timeouts: six for the election, and six for the nodes to reconnect.
const FAILOVER_TIMEOUTS: u64 = 12;

/// A system under test. It dereferences to its description.
#[derive(Debug)]
pub struct System {
    /// The description with its path.
    pub file: DescriptionFile,
    /// Whether the nodes are part of this build of the harness. A plan then contains neither description nor program.
    pub is_built_in: bool,
    /// The events about leaders, terms and logs that the traces of the nodes contain.
    pub trace_coverage: TraceCoverage,
    /// What the logs and the responses show in addition.
    observables: BTreeSet<Observable>,
    /// Whether the harness can observe which node leads, so that faults can target the leader.
    pub shows_leader: bool,
    /// The settings of the nodes, unless options change them.
    pub default_settings: Settings,
    /// The placeholders that the description uses.
    placeholders: BTreeSet<String>,
}

impl Deref for System {
    type Target = Description;

    fn deref(&self) -> &Description {
        &self.file.description
    }
}

impl System {
    fn new(file: DescriptionFile, is_built_in: bool) -> Self {
        let description = &file.description;
        let leader = description.leader_table();
        let placeholders = description.placeholders();
        let is_traced = placeholders.contains("trace");
        Self {
            is_built_in,
            trace_coverage: match &leader {
                Some(leader) => leader.trace_coverage(),
                None if is_traced => description.node.trace.unwrap_or_default(),
                None => TraceCoverage::Nothing,
            },
            observables: description.observables(),
            shows_leader: leader.is_some() || is_traced,
            default_settings: description.default_settings(),
            placeholders,
            file,
        }
    }

    /// Whether the leaders have terms. If not, the harness numbers them for itself.
    pub fn has_terms(&self) -> bool {
        self.trace_coverage.has_terms()
    }

    /// Returns the description that a plan must contain.
    pub fn recorded(&self) -> Option<&DescriptionFile> {
        (!self.is_built_in).then_some(&self.file)
    }

    /// Returns whether a command, a file or a request contains this placeholder.
    pub fn passes(&self, placeholder: &str) -> bool {
        self.placeholders.contains(placeholder)
    }

    /// Returns the description, if it has this action.
    pub fn action(&self, action: Action) -> Option<&DescriptionFile> {
        self.file.has(action).then_some(&self.file)
    }

    /// Returns the time within which a connected majority serves again; `None` if the description promises none.
    pub fn failover_ms(&self, election_ms: u64) -> Option<u64> {
        let has_timeout = self.settings.election_ms.is_some() || self.passes("election_ms");
        let timeouts = self.settings.failover_timeouts.unwrap_or(FAILOVER_TIMEOUTS);
        self.settings
            .failover_ms
            .or((has_timeout && timeouts > 0).then_some(election_ms.saturating_mul(timeouts)))
    }

    /// Returns what the runs of this system show to the checkers, with defaults for all other expectations.
    pub fn evidence(&self) -> Expectations {
        Expectations {
            trace_coverage: self.trace_coverage,
            observables: self.observables.clone(),
            ..Expectations::default()
        }
    }
}

//! How to provoke a failure again. Both an occurrence and a regression scenario contain this.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::rate::Rate;
use crate::spec::RunSpec;

/// All that is needed to provoke a failure again. Unlike a plan, it holds for any build, machine and
/// checkout.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Reproduction {
    /// The options that a scenario cannot have: `system`, `binary`, `other-version` and `bug`.
    pub programs: RunSpec,
    pub seed: u64,
    /// The faults of the scenario that need not take effect, because the failure occurred without them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub optional_faults: BTreeSet<String>,
    /// Whether outages that Raft has without PreVote or CheckQuorum are excused, as in the search that drew
    /// these faults.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub excuses_disruption: bool,
    /// How often the scenario has failed with new randomness, if shrinking has measured that.
    pub rate: Option<Rate>,
    /// True if no night can replay the failure, as when its system has left the suite. A night may then pass
    /// without a replay.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub retired: bool,
    /// The text of a scenario file, with the other options.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub scenario: String,
}

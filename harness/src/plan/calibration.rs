//! What short calibration runs have shown about one system on one machine. `run::calibrate` performs them.
//!
//! A series must choose a mode and a number of nodes, and only running the system shows which of them work.
//! If it learned that from the runs of a search, the plan of a seed would depend on the runs before it. So
//! the calibration comes first, and its result is an input of every plan, like the options.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Measured;

/// A calibration run: a short run that answers one question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Trial {
    /// How much CPU and memory does a run in real time need? This affects no plan, only how many run at once.
    #[strum(to_string = "real time")]
    RealTime,
    /// Does the system work in stepped time? For Raft, this run also measures the
    /// timers.
    #[strum(to_string = "stepped time")]
    Stepping,
    /// Does a cluster of one node serve?
    #[strum(to_string = "1 node")]
    OneNode,
    /// Does a cluster of two nodes serve?
    #[strum(to_string = "2 nodes")]
    TwoNodes,
}

impl Trial {
    /// All trials, in the order in which they run.
    pub(crate) const ALL: [Self; 4] = [Self::RealTime, Self::Stepping, Self::OneNode, Self::TwoNodes];

    /// What a description can say if its system cannot even boot this way.
    pub(crate) fn way_out(self) -> &'static str {
        match self {
            Self::RealTime | Self::Stepping => {
                "if the system boots on an ordinary disk, raise `node.boot_limit_s`, or list the disk faults under [excluded_faults]"
            }
            Self::OneNode | Self::TwoNodes => {
                "if the system needs more nodes, write `\"nodes > 2\" = \"the reason\"` under [requires] in its description, or use --nodes"
            }
        }
    }

    /// The size of the cluster, if that is the question.
    pub(crate) fn nodes(self) -> Option<u16> {
        match self {
            Self::OneNode => Some(1),
            Self::TwoNodes => Some(2),
            Self::RealTime | Self::Stepping => None,
        }
    }
}

/// The limits within which the planner chooses. They never apply to an option that the user has given.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Calibration {
    /// What each trial has shown: `None` if the system works that way, or else why it does not.
    pub(crate) obstacles: BTreeMap<Trial, Option<String>>,
    /// The timers, if [`Trial::Stepping`] has measured them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) measured: Option<Measured>,
}

impl Calibration {
    /// Why the system did not work in this trial.
    pub(crate) fn obstacle(&self, trial: Trial) -> Option<&str> {
        self.obstacles.get(&trial)?.as_deref()
    }

    /// Why a cluster of this size did not work.
    pub(crate) fn obstacle_to_size(&self, nodes: u16) -> Option<&str> {
        self.obstacle(Trial::ALL.into_iter().find(|trial| trial.nodes() == Some(nodes))?)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.obstacles.is_empty() && self.measured.is_none()
    }
}

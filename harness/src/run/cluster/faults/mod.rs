//! What the nemesis changes. Most of these parts implement one of its traits.

pub(super) mod clients;
pub(super) mod clock_faults;
pub(super) mod clocks;
pub(super) mod disks;
pub(super) mod failpoints;
pub(super) mod links;
pub(super) mod maintenance;
pub(super) mod members;
pub(super) mod redirects;
pub(super) mod removals;
pub(super) mod steps;

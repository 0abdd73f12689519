//! Replaces `node/mod.rs` on machines other than x86-64, where clocks cannot be skewed.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::process::Command;

use nix::unistd::Pid;

use super::{Child, Clock, ClockChange, ClockLevel, ClusterTime};

/// The clocks of a node. On machines other than x86-64, no value of this type can exist.
#[derive(Debug)]
pub struct NodeClock(Infallible);

#[allow(missing_docs, reason = "documented in `node/mod.rs`")]
impl NodeClock {
    pub fn new(_level: ClockLevel) -> io::Result<Self> {
        Err(io::Error::other(super::probe::UNSUPPORTED))
    }

    pub fn with_time(level: ClockLevel, _time: ClusterTime) -> io::Result<Self> {
        Self::new(level)
    }

    pub(super) fn time(&self) -> ClusterTime {
        match self.0 {}
    }

    pub fn spawn(&self, _command: Command) -> io::Result<Child> {
        match self.0 {}
    }

    pub fn spawn_with_same_clocks(&self, _command: Command) -> io::Result<Child> {
        match self.0 {}
    }

    pub fn skew(&self, _clock: Clock, _change: ClockChange) -> io::Result<()> {
        match self.0 {}
    }

    pub fn restore(&self, _clock: Clock) -> io::Result<()> {
        match self.0 {}
    }

    pub fn advance(&self, _time: std::time::Duration) {
        match self.0 {}
    }

    pub fn show(&self, _time: ClusterTime) -> io::Result<()> {
        match self.0 {}
    }

    pub fn is_skewed(&self, _clock: Clock) -> bool {
        match self.0 {}
    }

    pub fn unreached_by_speed(&self, _processes: &[Pid]) -> BTreeSet<String> {
        match self.0 {}
    }

    pub fn unreached_by_faults(&self, _processes: &[Pid]) -> BTreeSet<String> {
        match self.0 {}
    }

    pub fn notices(&self) -> Vec<super::Notice> {
        match self.0 {}
    }

    pub fn busy(&self) -> std::time::Duration {
        match self.0 {}
    }

    pub fn is_mapped_by(&self, _pid: Pid) -> io::Result<bool> {
        match self.0 {}
    }
}

/// No run is stepped on this machine.
#[allow(missing_docs, reason = "documented in `stepped/mod.rs`")]
pub mod stepped {
    pub fn enter(_nodes: usize, _seed: u64, _date: u64, _has_disks: bool) -> std::io::Result<()> {
        Err(std::io::Error::other(crate::clock::probe::UNSUPPORTED))
    }

    pub fn is_on() -> bool {
        false
    }

    pub fn stamp_ns() -> Option<u64> {
        None
    }

    pub fn wait_until_idle() {}

    pub fn freeze_time() {}

    pub fn limit_to_real_time(_is_limited: bool) {}

    pub fn set_alarm(_due: std::time::Instant) {}

    pub fn clear_alarm() {}

    pub fn await_alarm() {}

    pub fn runs(_node: usize) -> u64 {
        0
    }

    pub(crate) fn add_withheld_replies(_replies: i64) {}

    pub(crate) fn reading_ns(_machine: usize, _id: i32) -> Option<i64> {
        None
    }

    pub(crate) fn now_ns(_id: i32) -> Option<i64> {
        None
    }
}

//! Turns the readings of a clock into ticks, so that an idle node can sleep through those that do nothing.
//!
//! In a stepped run, each wake-up costs several context switches. A wake-up for every tick would be a third
//! of the CPU time of a test.

use std::time::Duration;

use super::{Node, TICK};
use crate::raft::Input;

/// The ticks of one node. Times are readings of its monotonic clock.
pub struct Ticker {
    /// The time of the next tick.
    next: Duration,
    /// The number of ticks that can be skipped before the node must step, and its limit.
    idle: u32,
    idle_max: u32,
}

impl Ticker {
    /// Creates a ticker whose first tick is at `first`, and that skips at most `idle_max` ticks in a row.
    pub fn new(node: &Node, first: Duration, idle_max: u32) -> Ticker {
        Ticker { next: first, idle: node.raft.idle_ticks().min(idle_max), idle_max }
    }

    /// Returns the time at which the node must step, even without other inputs.
    pub fn deadline(&self) -> Duration {
        self.next + TICK * self.idle
    }

    /// Skips the idle ticks up to `now`, and adds the first other tick to the inputs. Later ticks were
    /// missed, and are dropped. Returns whether any tick was due.
    pub fn advance(&mut self, node: &mut Node, now: Duration, inputs: &mut Vec<Input>) -> bool {
        let Some(late) = now.checked_sub(self.next) else { return false };
        let due = late.as_nanos() / TICK.as_nanos() + 1;
        self.next = now + TICK - Duration::from_nanos((late.as_nanos() % TICK.as_nanos()) as u64);

        let skipped = due.min(self.idle.into()) as u32;
        self.idle -= skipped;
        node.ticks += u64::from(skipped);
        node.raft.skip_ticks(skipped);
        if due > skipped.into() {
            inputs.push(Input::Tick);
        }
        true
    }

    /// Drops the ticks before `now`, for a host that knows that the node was paused.
    pub fn resume(&mut self, now: Duration) {
        self.next = self.next.max(now);
    }

    /// Notes the timers that a step of the node has set.
    pub fn after_step(&mut self, node: &Node) {
        self.idle = node.raft.idle_ticks().min(self.idle_max);
    }
}

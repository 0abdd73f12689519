//! What the harness is for, shown on clusters of real processes:
//!
//! 1. [`faults`]: it partitions, kills and clock-skews nodes, and a correct cluster survives that.
//! 2. [`old_leader`]: a deposed leader returns, and rejoins as a follower.
//! 3. [`pre_vote`]: a returning follower deposes the leader only if PreVote is off.
//! 4. [`violations`]: the checkers catch two leaders in one term, and a stale read.
//! 5. [`replay`]: a failure is reproduced from its history.
//! 6. [`night`]: a failure makes the nightly job red.
//!
//! Only the exact replay needs privileges. The scenarios wait for events, so they also work in real time on a
//! busy machine. Everyone waits for this program in `cargo test`, so further cases belong in `runs`.

#[macro_use]
extern crate test_runner;

#[path = "../support/mod.rs"]
mod support;

mod faults;
mod night;
mod old_leader;
mod pre_vote;
mod replay;
mod violations;

use nemesis::faults::Needs;

use crate::support::recorded_run::RecordedRun;
use crate::support::{Checkout, QUICK};

/// The exit statuses of `harness`.
const VALID: i32 = 0;
const INVALID: i32 = 1;

fn main() -> std::process::ExitCode {
    test_runner::main(support::run_role)
}

/// Returns a checkout whose `steps.toml` is a scenario for three nodes. In its steps, `@old` is the first
/// leader, and `@away` one of its followers.
fn with_scenario(steps: &str) -> Checkout {
    let checkout = Checkout::new();
    checkout.write_steps(3, steps);
    checkout.append("steps.toml", "roles = { old = 'leader', away = 'follower' }");
    checkout
}

/// Runs `steps.toml` on raft-kv, and requires this exit status. The run is stepped if the machine allows
/// that.
#[track_caller]
fn run_scenario(checkout: &Checkout, status: i32, options: &str) -> RecordedRun {
    let in_real_time =
        "test --scenario ./steps.toml --mode real-time --seed 1 --heartbeat 200ms --workload set --rate 20";
    let command = if test_runner::has(Needs::Steps) { QUICK } else { in_real_time };
    checkout.run(status, &format!("{command} {options}"));
    RecordedRun::read(&checkout.path("results/latest"))
}

/// Runs a scenario on a correct cluster, and requires a valid run.
#[track_caller]
fn play(steps: &str, options: &str) -> RecordedRun {
    run_scenario(&with_scenario(steps), VALID, options)
}

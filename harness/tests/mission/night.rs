//! `harness nightly` fails the CI job for a violation, and later nights do not forget it.

use crate::replay::LEADER_RESTARTS;
use crate::support::{assert_contains, column};
use crate::{INVALID, with_scenario};

#[apply(case)]
fn a_failure_makes_the_night_red_and_stays_open() {
    let checkout = with_scenario(LEADER_RESTARTS);
    checkout.write_suite("scenario = './steps.toml', bug = 'forget-vote', workload = 'set', rate = 20");
    // Otherwise, a suite expects that a planted bug is found.
    checkout.append("nightly.toml", "expect = 'valid'");

    let first = checkout.json(INVALID, "nightly --night 2027-01-01 --runs 1 --jobs 1 --shrink-budget 0");
    assert_eq!(first["cases"][0]["covered"]["faults"]["kill"], 1, "{first}");
    assert_eq!(column(&first["failures"], "state"), ["open"], "{first}");
    let junit = checkout.read("results/nightly/2027-01-01-1of1/junit.xml");
    assert_contains(&junit, &["<failure", "durable-votes"]);

    // This night has no time for a run, so only the open failure can make it red.
    let second = checkout.json(INVALID, "nightly --night 2027-01-02 --budget 0 --shrink-budget 0");
    assert_eq!(column(&second["failures"], "state"), ["open"], "{second}");
}

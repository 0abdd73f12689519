//! Outages and late timers, which a heal must not hide, and which a fault excuses only if it can cause them.

use nemesis::faults::Needs;
use serde_json::Value as Json;
use test_runner::require;

use crate::support::{Checkout, QUICK, assert_contains, with_store, with_subclass};

fn time(event: &Json, field: &str) -> u64 {
    event[field].as_u64().expect("a time")
}

#[track_caller]
fn assert_outage(checkout: &Checkout) {
    let finding = checkout.finding("availability");
    assert_eq!(finding["violations"][0]["kind"], "no-service-by-a-connected-majority", "{finding}");
}

#[apply(case)]
fn a_leader_that_is_never_replaced_stays_cut_off_until_availability_fails() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    let test = "test --seed 1 --system no-failover.toml --mode stepped --nodes 3 --rate 10 --scenario ./kill-then-cut.toml";
    checkout.run(1, test);
    assert_outage(&checkout);
    let partition = checkout.events_of("partition");
    assert!(time(&partition[1], "began") - time(&partition[0], "time") > 3_600_000_000, "{partition:?}");
}

/// Without CheckQuorum, the heartbeats of a deaf leader prevent every election.
#[apply(case)]
fn random_faults_and_fixed_waits_last_until_the_failover_too() {
    let checkout = Checkout::new();
    checkout.write("deaf.toml", "[deaf]\nsteps = \"partition-deaf leader\\nwait 2.1\"");
    for faults in ["--faults partition-deaf:leader", "--scenario ./deaf.toml"] {
        let test = format!("--nodes 3 --rate 20 --time-limit 8 {faults}");
        checkout.simulate(0, &test);
        assert!(checkout.finding("availability")["checked"]["failovers"].as_u64() > Some(0));
        checkout.simulate(1, &format!("{test} --bug no-check-quorum"));
        assert_outage(&checkout);
    }
}

#[apply(case)]
fn a_slight_delay_excuses_no_outage() {
    let checkout = Checkout::new();
    let test = "--rate 10 --scenario outage-under-delay.toml";
    checkout.simulate(0, test);
    checkout.simulate(1, &format!("{test} --check-quorum off"));
    assert_outage(&checkout);
    assert_eq!(checkout.events_of("delay")[0]["effect"]["packet_delay_ms"], 10);
}

#[apply(case)]
fn a_small_step_of_the_time_of_day_does_not_excuse_a_long_outage() {
    let checkout = Checkout::new();
    checkout.simulate(1, "--rate 10 --scenario outage-under-clock-step.toml --check-quorum off");
    assert_eq!(checkout.finding("availability")["verdict"], "invalid");
    checkout.simulate(0, "--rate 10 --scenario outage-under-clock-step.toml");
}

#[apply(case)]
fn a_write_is_a_failover_only_after_the_loss_of_the_leader() {
    for (target, failovers) in [("follower", 0), ("leader", 1)] {
        let checkout = Checkout::new();
        checkout.write_steps(3, &format!("partition {target}; until served; heal; wait 2"));
        checkout.simulate(0, "--rate 10 --scenario steps.toml");
        assert_eq!(checkout.finding("availability")["checked"]["failovers"].as_u64().unwrap_or(0), failovers);
    }
}

#[apply(case)]
fn one_late_timer_is_a_violation_in_stepped_time_and_a_healed_hold_does_not_excuse_it() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write_steps(3, "hold n1->n2; heal; wait 2; partition leader; wait 6; heal; wait 1");
    let test = &format!("{QUICK} --system black-box");
    checkout.run(0, test);
    assert!(checkout.finding("stable-leader")["checked"]["campaigns"].as_u64() > Some(0));
    checkout.run(1, &format!("{test} --bug no-check-quorum"));
    assert_eq!(checkout.violations("check-quorum"), ["leader-without-a-quorum"]);
}

#[apply(case)]
fn a_leader_that_reaches_only_a_learner_must_step_down() {
    let checkout = Checkout::new();
    let test = "--system black-box --nodes 4 --rate 10 \
                --scenario ./leader-stays-with-a-learner.toml";
    checkout.simulate(0, test);
    assert!(checkout.finding("check-quorum")["opportunities"].as_u64() > Some(0));
    checkout.simulate(1, &format!("{test} --bug no-check-quorum"));
    assert_eq!(checkout.finding("check-quorum")["violations"][0]["kind"], "leader-without-a-quorum");
}

#[apply(case)]
fn a_learner_must_catch_up() {
    let checkout = Checkout::new();
    let test = "--system black-box --nodes 3 --rate 10 \
                --snapshot-entries 2 --scenario ./learner-stays.toml";
    checkout.simulate(0, test);
    checkout.simulate(1, &format!("{test} --bug no-snapshot-for-laggard"));
    let finding = checkout.finding("replication");
    assert!(finding["summary"].to_string().contains("the learner"), "{finding}");
}

#[apply(case)]
fn a_node_that_only_reads_after_its_restart_has_not_recovered() {
    let checkout = with_store(2, r"flaws = ['read-only']; log('error: no quorum\n')");
    checkout.run(1, "test --system store.toml --scenario one-kill.toml --mode stepped --seed 1 --rate 20 --recovery-limit 3");
    assert_eq!(checkout.symptoms("results/latest")[0][0]["checker"], "recovery");
    assert_contains(
        &checkout.run(1, "check --verbose"),
        &["n1 served 0 of", "the leader n1 was", "error: no quorum", "not the leader"],
    );
}

#[apply(case)]
fn a_slow_boot_does_not_excuse_a_node_that_never_recovers() {
    require(Needs::Steps);
    let script = "time.sleep(9999 if os.path.exists('started') else 32)\nopen('started', 'w')";
    let checkout = crate::support::with_toy("node.boot_limit_s = 60", script);
    checkout.write_steps(1, "wait 1; kill n1");
    checkout.write_suite("system = './mine.toml', scenario = './steps.toml', mode = 'stepped', rate = 5, recovery-limit = '2s'");
    let text = checkout.run(1, "nightly --runs 1 --jobs 1 --shrink-budget 0 --allow-programs");
    assert!(text.contains("did not recover"), "{text}");
}

#[apply(case)]
fn the_boot_does_not_wait_for_a_dropped_request() {
    require(Needs::Steps);
    let script = "delays = iter([9999])\ntoy.refuses = lambda: time.sleep(next(delays, 0))";
    let checkout = crate::support::with_toy("", script);
    checkout.run(0, &format!("{} --operation-timeout 20s", crate::support::STEPPED_ALONE));
    assert!(time(&checkout.events("invoke")[0], "time") < 5_000_000_000);
}

#[apply(case)]
fn a_failover_may_be_slow_but_must_end() {
    for (warm_up_timeouts, status) in [(7, 0), (10_000, 1)] {
        let checkout = with_subclass(&format!(
            "
def lead(self):
    self.ready_at = monotonic() + (self.term > 1) * {warm_up_timeouts} * self.timeout
    super().lead()
async def execute(self, *request):
    is_cold = self.role == 'leader' and monotonic() < self.ready_at
    return NOT_LEADER if is_cold else await super().execute(*request)"
        ));
        checkout.write_steps(3, "wait 2; kill leader; wait 20");
        let test = "test --system kv.toml --scenario ./steps.toml --mode stepped --seed 1 --rate 10";
        checkout.run(status, &format!("{test} --election-timeout 500ms --recovery-limit 10s"));

        if status == 0 {
            assert_contains(&checkout.finding("availability").to_string(), &["the longest failover took"]);
        } else {
            assert_outage(&checkout);
        }
    }
}

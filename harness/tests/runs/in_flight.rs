//! An entry is on its way when something happens to its leader.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, assert_contains, require_exactness, with_bundled, with_subclass};

#[apply(case)]
fn a_removal_whose_outcome_is_open_may_commit_or_get_lost() {
    require_exactness();
    let tests = "in-flight/removal+unsent+deposed+appends in-flight/removal+minority+deposed+appends";
    let text = Checkout::new().run(0, &format!("suite raft {tests} --system black-box --jobs 1 --runs 1"));
    assert_contains(&text, &["2 tests passed"]);
}

#[apply(case)]
fn a_wait_for_a_write_goes_on_while_a_majority_may_exist() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let removal = "remove-member:ask=once:expect=abandoned follower";
    checkout.write_steps(3, &format!("cut = partition leader; {removal}; wait 0.2; until served; heal cut"));
    checkout.run(0, "test --system black-box --scenario ./steps.toml --mode stepped --rate 5 --seed 1");
}

#[apply(case)]
fn a_node_that_returns_empty_stays_down_until_the_heal_of_its_kill() {
    require(Needs::Steps);
    let checkout = with_bundled("black-box");
    checkout.edit("mine.toml", "[node]\n", "[node]\nrejoins_empty = true\n");
    checkout.write_steps(
        3,
        "kill n3; remove-member:stay=learner n3; until injected; wait 2s; heal 1; until healed",
    );
    // The verdict does not matter, because raft-kv cannot return with an empty disk.
    checkout.output("test --system mine.toml --scenario ./steps.toml --mode stepped --rate 5 --seed 1 --keep-files --recovery-limit 2s");

    let lives = checkout.read("results/latest/nodes/n3/lives.jsonl");
    let time =
        |line| serde_json::from_str::<serde_json::Value>(line).expect(line)["at"].as_u64().expect(line);
    let times: Vec<u64> = lives.lines().map(time).collect();
    let [_, killed, started, ..] = times[..] else { panic!("{lives}") };
    assert!(started - killed >= 2_000_000_000, "{lives}");
}

#[apply(case)]
fn a_node_returns_under_a_new_replica_id() {
    require(Needs::Steps);
    let checkout = with_bundled("black-box");
    // raft-kv keeps its IDs, so the commands only report the placeholders.
    let report = |what: &str| format!("['sh', '-c', 'echo {what} >> {{shared}}/ids']");
    let text = checkout.read("mine.toml");
    let add = text.lines().find_map(|line| line.strip_prefix("add = ")).expect("it can add members");
    checkout.edit(
        "mine.toml",
        add,
        &format!("[{{ command = {} }}, {add}]", report("add {target_replica_id}")),
    );
    checkout.append(
        "mine.toml",
        &format!("[[steps]]\neach_start = true\ncommand = {}", report("start {replica_id}")),
    );
    checkout.write_steps(3, "remove-member n3; until injected; heal; until healed; until served");
    // The verdict does not matter, because raft-kv cannot return with an empty disk.
    checkout.output("test --system mine.toml --scenario ./steps.toml --mode stepped --rate 5 --seed 1 --keep-files --recovery-limit 2s");

    let ids = checkout.read(&checkout.find("results", "ids").remove(0));
    assert_contains(&ids, &["add 103", "start 103"]);
}

#[apply(case)]
fn an_election_by_the_remaining_voters_ends_no_run_while_the_removal_is_unconfirmed() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let fields = "rule = 'a removed node does not count'\nchecks = ['elections']\nnodes = [4]\nruns = 1";
    // Behind the partition, the harness gets no report of the removal, which has no record meanwhile.
    let steps = "opening; remove-member:ask=blindly n4; wait 30ms; cut = partition clients<->all; heal 1; \
        wait 1; kill n1; wait 7; heal cut; until injected; heal; until served";
    checkout.write_test("removal", fields, steps);
    assert_contains(&checkout.run(0, "suite ./mine --system black-box --jobs 1"), &["1 test passed"]);
}

#[apply(case)]
fn a_wait_for_a_doubtful_majority_does_not_outlast_the_heal_of_a_removal() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    // The leader needs the killed node, both to commit the removal and to undo it.
    checkout.write_steps(
        3,
        "held = hold all; deliver all; elect n1; deliver all; write 1 at n1; deliver all; heal held; \
        down = kill n2; removal = remove-member:ask=blindly n3; wait 0.1; heal removal; \
        optional until served within 2; heal down; until healed; until served",
    );
    // With these timers, the limit of an outage is longer than that of the heal.
    let timers = "--election-timeout 5s --heartbeat 1s";
    checkout.run(0, &format!("test --system black-box --scenario ./steps.toml {timers} --rate 1 --seed 1"));
}

/// A store that counts its quorum among the nodes of the boot stops serving.
#[apply(case)]
#[each(["voters", "boot"])]
fn an_outage_is_judged_although_the_member_list_shows_the_removal_late(quorum_of: &str) {
    let checkout = with_subclass(&format!(
        r"listed_from = None
def boot(self): return {{self.address, *self.peers}}
def voters(self):
    changes = [entry.value for entry in self.log if entry.method == 'VOTERS']
    return set(changes[-1].split(',')) if changes else self.boot()
def is_majority_with(self, peers):
    return 2 * len({{self.address, *peers}} & self.voters()) > len(self.{quorum_of}())
def has_quorum(self): return True
def apply(self, entry): return (200, '') if entry.method == 'VOTERS' else super().apply(entry)
async def execute(self, method, key, value):
    if key != 'members': return await super().execute(method, key, value)
    if method == 'GET':
        if self.voters() != self.boot(): self.listed_from = self.listed_from or monotonic() + 3
        is_late = self.listed_from and monotonic() < self.listed_from
        return 200, '\n'.join(self.boot() if is_late else self.voters())
    if self.role != 'leader': return NOT_LEADER
    voters = self.voters() - {{value}} if method == 'DELETE' else self.voters() | {{value}}
    if voters != self.voters(): self.propose(Entry(self.term, 'VOTERS', '', ','.join(sorted(voters))))
    return 200, ''"
    ));
    let actions = "[actions]\nmembers = 'GET /members'\nremove = 'DELETE /members/{target_address}'\n\
        add = 'POST /members/{target_address}'\n[leader]";
    checkout.edit("kv.toml", "[leader]", actions);
    checkout.edit("kv.toml", "check_quorum = true", "check_quorum = false");
    checkout.write_steps(
        4,
        "held = hold all; deliver all; elect n1; deliver all; write 1 at n1; deliver all; heal held; \
        removal = remove-member n4; wait 0.1; down = kill n3+n4; optional until served within 1; \
        heal down; until served; until injected within 40; heal removal; until healed within 40",
    );

    let command = "test --system kv.toml --scenario ./steps.toml --election-timeout 300ms --rate 10 --seed 1";
    let text = checkout.run(i32::from(quorum_of == "boot"), command);
    assert_eq!(text.contains("are a connected majority"), quorum_of == "boot", "{text}");
}

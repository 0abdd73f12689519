//! A suite or a night is green only for the promises that it has tested, with tests that could have failed.

use nemesis::faults::Needs;
use serde_json::Value as Json;
use test_runner::require;

use crate::support::{Checkout, assert_contains, column, require_exactness, with_ordinary, with_subclass};

const OPTIONS: &str = "--system kv.toml --jobs 1 --election-timeout 500ms --shrink-budget 0";

/// Returns the state and the control of the only promise of the latest series.
#[track_caller]
fn promise(checkout: &Checkout) -> (Json, Json) {
    let summary = checkout.read_json("results/latest/summary.json");
    let [only] = &summary["promises"].as_array().expect("a list")[..] else {
        panic!("{}", summary["promises"])
    };
    (only["state"].clone(), only["control"].clone())
}

#[apply(case)]
#[each(["durable-vote-with-pre-vote", "durable-entries", "durable-snapshot", "lease-slow-clock"])]
fn a_control_is_caught_and_is_no_failure(test: &str) {
    require_exactness();
    let checkout = Checkout::new();
    let summary = checkout.json(0, &format!("suite raft {test} --jobs 1"));
    assert_eq!(promise(&checkout), ("held".into(), "caught".into()));
    assert_eq!(summary["failures"], Json::Array(Vec::new()));
    assert_contains(&checkout.read("results/latest/junit.xml"), &[r#"tests="1" failures="0" errors="0""#]);
}

#[apply(case)]
fn a_test_has_no_power_on_a_store_whose_state_is_elsewhere() {
    require_exactness();
    let checkout = with_subclass(
        "def __init__(self, address, members, data, election_ms):
    self.debug = open(f'{data}/debug.log', 'a', buffering=1)
    os.makedirs(journal := os.environ['STORE'] + address, exist_ok=True)
    super().__init__(address, members, journal, election_ms)
def send(self, *message):
    print('sending', file=self.debug)
    super().send(*message)",
    );
    checkout.edit("kv.toml", "\ncommand = ", "\nenv.STORE = '{shared}/'\ncommand = ");
    let text = checkout.run(2, &format!("suite raft durable-entries {OPTIONS}"));
    assert_contains(&text, &["1 promise not tested", "could not have failed"]);
    assert_eq!(promise(&checkout), ("not-tested".into(), Json::Null));
}

#[apply(case)]
fn a_violation_breaks_the_promise_that_it_contradicts_although_no_test_of_that_has_run() {
    require_exactness();
    let checkout = with_ordinary("correct");
    checkout.edit("kv.py", "self.storage.save_term(self.term, peer)", "self.storage.vote = peer");
    let text = checkout.run(1, &format!("suite raft durable-vote {OPTIONS}"));
    assert_contains(
        &text,
        &["broken   one leader per term", "broken   votes survive a crash", "more tests not selected"],
    );
}

#[apply(case)]
#[each(["kill", "power-loss"])]
fn a_control_damages_the_node_that_crashes_and_credits_only_its_own_rule(fault: &str) {
    require_exactness();
    let checkout = Checkout::new();
    let test = include_str!("../judged/tests/k-control.toml");
    checkout.write("mine/a.toml", &test.replace("restart leader", &format!("restart leader by {fault}")));
    let summary = checkout.json(0, "suite ./mine --system black-box --jobs 1");
    assert_eq!(column(&summary["cases"][0]["tests"], "control"), ["caught".into(), Json::Null]);
}

#[apply(case)]
fn a_socket_among_the_data_does_not_spoil_a_control() {
    require_exactness();
    let checkout = with_subclass(
        "def __init__(self, address, members, data, election_ms):
    import socket
    if not os.path.exists(f'{data}/admin'): os.chdir(data); socket.socket(socket.AF_UNIX).bind('admin')
    super().__init__(address, members, data, election_ms)",
    );
    checkout.write(
        "mine/a.toml",
        include_str!("../judged/tests/k-control.toml").replace("sync at all\n", "").as_str(),
    );
    checkout.run(0, &format!("suite ./mine {OPTIONS}"));
    assert_eq!(promise(&checkout), ("held".into(), "caught".into()));
}

#[apply(case)]
fn a_night_of_selected_entries_retires_no_system() {
    require_exactness();
    let checkout = Checkout::new();
    checkout.write_steps(3, "partition leader; until successor; heal");
    checkout.write(
        "nightly.toml",
        "defaults = { runs = 1, run = { scenario = './steps.toml', mode = 'stepped', rate = 20 } }
        entries = [{ name = 'plain' }, { name = 'buggy', run.bug = 'ack-before-commit', expect = {} }]",
    );
    let night = "nightly nightly.toml --jobs 1 --shrink-budget 0 --allow-programs --night";
    checkout.run(1, &format!("{night} 2027-01-01 buggy"));

    let names = column(&checkout.json(1, &format!("{night} 2027-01-02 plain"))["failures"], "name");
    for name in names.iter().filter_map(Json::as_str) {
        checkout.run(0, &format!("close {name} fixed"));
        assert!(!checkout.read(&format!("results/saved/closed-{name}.toml")).contains("retired"));
    }
    checkout.run(0, &format!("{night} 2027-01-03 plain"));
}

#[apply(case)]
fn a_node_that_notices_its_loss_and_refuses_to_start_has_defended_itself() {
    require_exactness();
    let checkout = with_subclass(
        "def __init__(self, address, *arguments):
    super().__init__(address, *arguments)
    mark = os.environ['STORE'] + address
    if os.path.exists(mark) and os.path.getsize(mark) > self.storage.file.tell():
        sys.exit('the journal has shrunk')
    def save(*change, save=self.storage.save):
        save(*change)
        open(mark, 'wb').truncate(self.storage.file.tell())
    self.storage.save = save",
    );
    checkout.edit("kv.toml", "\ncommand = ", "\nenv.STORE = '{shared}/'\ncommand = ");
    checkout.run(0, &format!("suite raft durable-entries {OPTIONS}"));
    assert_eq!(promise(&checkout), ("held".into(), "defended".into()));
}

#[apply(case)]
fn a_crashed_node_is_read_although_the_test_does_not_ask_for_that() {
    require_exactness();
    // After a restart, the node takes its log for applied, so it has no keys. Followers answer no reads.
    let checkout = with_subclass(
        "def __init__(self, *arguments):
    super().__init__(*arguments)
    self.known = len(self.log) - 1
def apply(self, entry):
    self.known -= 1
    return super().apply(entry if self.known < 0 else Entry(entry.term))",
    );
    let fields = "rule = 'a rule'\nchecks = ['linearizable']\nnodes = [3]\nrequires = 'workload=fresh-register,rate=5'";
    checkout.write_test("a", fields, "wait 3; restart follower; until served");
    assert_contains(
        &checkout.run(1, &format!("suite ./mine --mode stepped {OPTIONS}")),
        &["lost write", "the ending, in which each node is made to lead"],
    );
}

#[apply(case)]
fn a_disk_error_does_not_excuse_a_mistake_in_its_handler() {
    require_exactness();
    require(Needs::Disks);
    let checkout = with_ordinary("correct");
    checkout.run(0, &format!("suite raft failed-sync {OPTIONS}"));

    let handler = "try:\n                self.reopn()\n            except AttributeError:\n                sys.excepthook(*sys.exc_info())";
    checkout.edit("kv.py", r#"print(f"cannot write the journal: {error}", file=sys.stderr)"#, handler);
    assert_contains(&checkout.run(2, &format!("suite raft failed-sync {OPTIONS}")), &["AttributeError"]);
}

#[apply(case)]
fn a_night_is_red_for_an_untested_promise_until_it_is_accepted_or_tested() {
    require_exactness();
    let checkout = Checkout::new();
    let calm =
        "{ name = 'calm', runs = 1, run = { nodes = 1, faults = 'none', time-limit = 1, mode = 'stepped' } }";
    checkout.write(
        "nightly.toml",
        &format!("include = ['raft']\nentries = [{calm}]\ndefaults.run.mode = 'real-time'"),
    );
    let night = |day| format!("nightly nightly.toml one-vote calm --jobs 1 --night 2027-01-0{day}");

    let names = column(&checkout.json(2, &night(1))["failures"], "name");
    let [Json::String(name)] = &names[..] else { panic!("{names:?}") };
    assert_contains(&checkout.run(254, &format!("close {name} fixed")), &["harness accept"]);
    checkout.run(0, &format!("accept {name} later"));
    assert_contains(&checkout.run(0, &night(2)), &["KNOWN"]);

    std::fs::remove_dir_all(checkout.path("results/saved")).expect("it has the acceptance");
    checkout.run(2, &night(3));
    checkout.edit("nightly.toml", "real-time", "stepped");
    assert_contains(&checkout.run(0, &night(4)), &["VALID", "1 test passed"]);
}

#[apply(case)]
fn one_unlucky_seed_makes_no_night_red_but_two_nights_do() {
    require_exactness();
    let checkout = Checkout::new();
    let rule = "rule = 'a rule'\nchecks = ['linearizable']\nnodes = [3]\nruns = 1";
    checkout.write_test("a", rule, "opening; write 1 at n1; deliver n1<->n2 until commit; elect n3 by n2");
    checkout.write_test("b", rule, "opening; heal; until served");
    checkout.write("nightly.toml", "include = ['./mine']");

    checkout.run(0, "nightly --jobs 1 --night 2027-01-01");
    assert_contains(&checkout.run(2, "nightly --jobs 1 --night 2027-01-02"), &["“a rule” was not tested"]);
}

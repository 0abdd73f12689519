//! Ordinary stores: deletes, local reads, and what a restart can break without an outage.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, assert_contains, with_toy};

const TEST: &str =
    "test --system mine.toml --mode stepped --seed 1 --rate 60 --recovery-limit 3 --scenario ./steps.toml";

/// One node with deletes that is killed once. It runs `after_restart` at its second start.
fn with_restart(fields: &str, after_restart: &str) -> Checkout {
    require(Needs::Steps);
    let script = format!(
        "
import glob
keys = glob.glob(sys.argv[1] + '/[rf]*')
def do_DELETE(self):
    os.rename(sys.argv[1] + self.path, sys.argv[1] + self.path + '.deleted')
    self.wfile.write(b'HTTP/1.1 204 -\\r\\n\\r\\n')
toy.Handler.do_DELETE = do_DELETE
if keys:
    {after_restart}"
    );
    let checkout = with_toy(&format!("client.http-kv.delete = 'DELETE /{{key}}'\n{fields}"), &script);
    checkout.write_steps(1, "wait 4s; kill n1; heal");
    checkout
}

#[apply(case)]
fn a_deleted_key_must_not_return() {
    let checkout = with_restart("", "pass");
    checkout.run(0, TEST);
    checkout.edit("mine.py", "pass", "for key in keys: os.rename(key, key.removesuffix('.deleted'))");
    checkout.run(1, TEST);
    assert_eq!(checkout.finding("linearizable")["verdict"], "invalid");
}

#[apply(case)]
fn a_kind_of_operation_that_fails_after_a_restart_has_not_recovered() {
    let checkout = with_restart("", "toy.Handler.do_DELETE = lambda self: None");
    assert_contains(&checkout.run(1, TEST), &["each `delete` failed"]);
    assert_eq!(checkout.violations("recovery"), ["node-did-not-recover"]);
}

#[apply(case)]
fn local_reads_may_be_stale_but_lose_no_write() {
    let hide = "[os.rename(key, key + '.hidden') for key in keys]";
    let show = "[os.path.exists(key) or os.rename(key + '.hidden', key) for key in keys]";
    let checkout = with_restart(
        "defaults.consistency = 'stale'",
        &format!("{hide}; threading.Timer(2, lambda: {show}).start()"),
    );
    let test = format!("{TEST} --workload fresh-register");
    checkout.run(0, &test);
    assert!(checkout.finding("staleness")["checked"]["stale reads"].as_u64() > Some(0));
    checkout.edit("mine.py", ".start()", "");
    checkout.run(1, &format!("{test} --consistency stale-ms=600000"));
    assert_eq!(checkout.violations("lost-writes"), ["lost-write"]);
}

//! Nodes that panic, die or stop on purpose.

use super::Checkout;

#[test]
fn a_failed_assertion_is_a_crash() {
    let checkout = Checkout::new("assertion");
    checkout.write("flaws", "assert-commit");
    checkout.run(1, "test --seed 1 --rate 100 --system store.toml --scenario one-kill.toml");
    assert_eq!(checkout.events("death").len(), 1);
    assert_eq!(checkout.finding("crashes")["anomalies"][0]["kind"], "node-crashed");
}

//! The bundled store without a leader, whose reads and writes wait for quorums.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::Checkout;

#[apply(case)]
fn only_quorums_that_overlap_are_linearizable() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    let test = "test --system quorum --mode stepped --nodes 3 --seed 1 --rate 30";
    checkout.run(0, &format!("{test} --param w=all,r=1 --faults none --time-limit 2"));
    checkout.write_steps(3, "partition n1; wait 3s");
    checkout.run(1, &format!("{test} --param w=1,r=1 --scenario ./steps.toml"));
    checkout.assert_verdicts("invalid", &["linearizable"]);
}

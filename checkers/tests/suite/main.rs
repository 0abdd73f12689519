//! Tests of the public interface of the checkers, in one program. The command `cargo test --workspace --test suite
//! stories::watch` runs only the tests of the stories in the folder `testdata/watch`.
//!
//! With the environment variable `THOROUGH=1`, the slowest tests try five times as many random histories. Only the
//! nightly run sets this variable, because far fewer histories are sufficient to detect most mistakes.

mod brute_force;
mod conformance;
mod consistency;
mod expected;
mod formats;
#[allow(unreachable_pub, reason = "the library of the package `checkers/peers` also contains these modules")]
mod histories;
mod leadership;
mod live;
mod oracle;
mod picture;
mod random;
mod restorations;
mod situations;
mod stories;
mod story;
#[allow(unreachable_pub, reason = "as for `histories`")]
mod tester;
mod trace_coverage;

//! Tests of the public interface of the checkers, in one program.
//!
//! With the environment variable `THOROUGH=1`, the slowest tests try twenty times as many random histories.
//! Only the nightly job sets this variable, because far fewer histories are sufficient to detect most
//! mistakes.

mod brute_force;
mod conformance;
mod consistency;

mod formats;
#[allow(unreachable_pub, reason = "the library of the package `checkers/peers` also contains these modules")]
mod histories;
mod leadership;
mod live;
mod observables;
mod oracle;
mod overload;
mod picture;
mod random;

mod stories;
mod story;
#[allow(unreachable_pub, reason = "as for `histories`")]
mod tester;

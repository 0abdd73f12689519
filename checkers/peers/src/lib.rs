//! Code that the fuzzer and the benchmark share: the random histories from the tests of `checkers`, and the
//! interfaces to other linearizability checkers.

pub mod compare;
#[path = "../../tests/suite/histories/mod.rs"]
pub mod histories;
pub mod others;
#[path = "../../tests/suite/tester.rs"]
pub mod tester;

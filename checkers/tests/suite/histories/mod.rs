//! Random histories of one register, for the tests and for the package `checkers/peers`.

pub mod draw;
pub mod load;
pub mod rng;

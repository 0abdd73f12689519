//! Clocks, signals, threads, files and sockets. These modules know nothing about plans or runs.

pub(crate) mod clock;
pub(crate) mod forward;
pub(crate) mod logs;
pub mod output;
pub(crate) mod pool;
pub(crate) mod sparse;
pub mod stop;

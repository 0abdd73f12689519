//! What can be done with a failed run: repeat it, find a smaller plan that still fails, or save it as a regression test.

pub(crate) mod local;
pub mod replay;
pub mod saved;
pub mod shrink;

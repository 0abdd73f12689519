//! Tests of the readers, the models and the export, through the public interface.

mod imports;
#[path = "../../../tests/suite/histories/rng.rs"]
#[allow(unreachable_pub, dead_code, reason = "shared with the tests of the checkers")]
mod rng;

mod models;
mod random;
mod recordings;
#[path = "../../../tests/suite/random.rs"]
mod registers;
mod transactions;
mod unwritten;

use evidence::history::History;
use evidence::history::json::{Malformed, Warning};
use import::Recording;

fn parse(text: &str, name: &str) -> Result<(History, Vec<Warning>), Malformed> {
    Recording::parse(text, name).map(|recording| (recording.to_history(), recording.warnings))
}

//! Compares the verdicts of several linearizability checkers on random histories. Run `cargo run --release --
//! --histories 1000000 --seed 1` in `checkers/peers`.
//!
//! The program prints the seeds on which the checkers disagree, the histories of the first five seeds, and
//! the totals. The exit status is 1 if the checkers disagree on any history.

use std::process::ExitCode;

use checkers_peers::compare::{Tally, compare};
use checkers_peers::histories::draw::draw;

/// The number of histories between two progress reports.
const ROUND: u64 = 100_000;

fn main() -> ExitCode {
    let mut histories: u64 = 1_000_000;
    let mut seed: u64 = 0;
    let mut arguments = std::env::args().skip(1);
    while let Some(name) = arguments.next() {
        let number = arguments.next().and_then(|text| text.parse().ok());
        match (name.as_str(), number) {
            ("--histories", Some(number)) => histories = number,
            ("--seed", Some(number)) => seed = number,
            _ => {
                eprintln!("usage: checkers-peers [--histories N] [--seed N]");
                return ExitCode::from(254);
            }
        }
    }
    let mut total = Tally::default();
    while total.histories < histories {
        let round = compare(seed + total.histories, ROUND.min(histories - total.histories));
        total.histories += round.histories;
        total.illegal += round.illegal;
        total.tiny += round.tiny;
        for (seed, problem) in &round.disagreements {
            println!("seed {seed}: {problem}");
            if total.disagreements.len() < 5 {
                draw(*seed).iter().for_each(|call| println!("  {call:?}"));
            }
            total.disagreements.push((*seed, problem.clone()));
        }
        eprintln!("{} of {histories}", total.histories);
    }
    println!(
        "{} histories starting at seed {seed}: {} illegal, {} also judged by stateright, {} disagreements",
        total.histories,
        total.illegal,
        total.tiny,
        total.disagreements.len()
    );
    ExitCode::from(u8::from(!total.disagreements.is_empty()))
}

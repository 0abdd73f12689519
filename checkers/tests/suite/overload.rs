//! How an overloaded machine extends time limits.

use evidence::overload::{counted_between, was_severe};

use crate::story::Story;

const SECOND: u64 = 1_000_000_000;

#[test]
fn only_the_part_of_an_overload_within_a_period_counts() {
    let history = Story::read("overload", "@20 overload 10 15").evidence.history;
    for (from, until, counted, is_severe) in [
        (0, 10, 10, false),
        (0, 15, 11, false),
        (0, 30, 22, false),
        (15, 25, 6, true),
        (15, 30, 11, false),
        (20, 30, 10, false),
    ] {
        let (from, until) = (from * SECOND, until * SECOND);
        assert_eq!(counted_between(&history, from, until), counted * SECOND, "{from}..{until}");
        assert_eq!(was_severe(&history, from, until), is_severe, "{from}..{until}");
    }
}

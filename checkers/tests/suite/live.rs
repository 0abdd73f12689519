//! Compares the check during a run with a brute-force search on each prefix of a history.

use checkers::linearizable::LiveCheck;
use evidence::history::{Event, History};

use crate::brute_force::{brute_force, calls};
use crate::random::{Shape, cases, for_all};

#[test]
fn the_live_check_reports_a_violation_at_the_first_event_that_proves_it() {
    for_all(cases(2_000), Shape { operations: 7, clients: 3, values: 4, ties: false }, |history| {
        // With a second between the events, every completion is checked.
        let mut events = history.to_events();
        for (second, event) in (0..).zip(&mut events) {
            if let Event::Invoke { time, .. } | Event::Complete { time, .. } = event {
                *time = second * 1_000_000_000;
            }
        }
        let mut live = LiveCheck::default();
        let reported = events.iter().position(|event| live.on_event(event).is_some());
        let prefix =
            |last: usize| History::new(history.header().clone(), events[..=last].to_vec()).expect("a prefix");
        assert_eq!(
            reported,
            (0..events.len()).find(|&last| !brute_force(&calls(&prefix(last)))),
            "{events:#?}"
        );
    });
}

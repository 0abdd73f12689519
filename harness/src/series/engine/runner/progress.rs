//! The progress that a series prints while its runs go on.

use checkers::Verdict;

use super::SeriesRunner;
use crate::report::print_labelled;
use crate::series::engine::prepare::PreparedCase;
use crate::series::journal::tally::Tally;

impl SeriesRunner<'_> {
    /// Prints the story of a failed test, so that its user need not wait for the other tests. Returns whether
    /// there was a story to print. A night prints none, because no user watches it.
    pub(super) fn tell_failure(&self, case: usize) -> bool {
        let PreparedCase { case, conduct, .. } = &self.cases[case];
        let observed = self.worker.journal.observations();
        let own = observed.new.values().find(|occurrence| {
            occurrence.case == case.name && !occurrence.is_shared && occurrence.verdict() == Verdict::Invalid
        });
        let Some(occurrence) =
            own.filter(|_| conduct.test.is_some() && !self.worker.journal.header.is_night())
        else {
            return false;
        };
        print_labelled(
            "so far",
            &format!("{} in {}; the other tests go on", occurrence.headline(""), case.name),
        );
        occurrence.lead().story.iter().for_each(|line| print_labelled("", &line.to_string()));
        true
    }

    pub(super) fn is_usually_one_run(&self, case: usize) -> bool {
        self.cases[case].conduct.retries && !self.worker.options.is_exhaustive
    }

    /// The runs that the display of the progress counts; `None` if only the budget limits them.
    pub(super) fn runs_left(&self) -> Option<u64> {
        let state = self.state();
        let left = |case: usize| match self.worker.entry(case).runs {
            _ if self.next_seed(&state, case).is_none() => Some(0),
            _ if self.is_usually_one_run(case) => Some(u64::from(state.tallies[case].runs == 0)),
            Some(runs) if self.cases[case].conduct.retries => {
                Some(runs.saturating_sub(state.tallies[case].runs))
            }
            runs => {
                Some(runs?.div_ceil(self.worker.options.shard.of).saturating_sub(state.tallies[case].runs))
            }
        };
        (0..self.cases.len()).map(left).sum()
    }
}

/// Returns the result of one run as a word, and what it has shown.
pub(super) fn result(tally: &Tally) -> (&'static str, Option<String>) {
    if let Some(error) = tally.errors.first() {
        return ("error", error.lines().next().map(str::to_owned));
    }
    if tally.cut_short > 0 {
        return ("stopped", Some("no failure until then".to_owned()));
    }
    if !tally.control.is_empty() && tally.failures.is_empty() {
        let outcome = tally.control.outcome.map_or("not caught".to_owned(), |outcome| outcome.to_string());
        return ("control", Some(format!("the planted bug was {outcome}")));
    }
    let groups = if tally.failures.is_empty() { &tally.allowed } else { &tally.failures };
    // Show the worst verdict, and among equal ones the kind that is declared first.
    let Some(worst) =
        groups.iter().max_by_key(|group| (group.verdict, std::cmp::Reverse(group.id.symptom.kind)))
    else {
        return ("valid", None);
    };
    let label = match (worst.is_violation(), tally.failures.is_empty()) {
        (false, _) => "unknown",
        (true, false) => "invalid",
        (true, true) if tally.hits > 0 => "expected",
        (true, true) => "allowed",
    };
    let more = if groups.len() > 1 { format!(", and {} more", groups.len() - 1) } else { String::new() };
    (label, Some(worst.id.symptom.phrase() + &more))
}

//! Runs that must be valid, or of which one must show a known violation, with the medians of any counters.
//! Comparisons build on these answers, because their runs must meet an expectation too.

use super::medians::{TIMELINE_COUNTER, sample, typical_seed};
use super::{
    CaseOutcome, CaseReport, Conduct, EntryReport, EntryRuns, JudgedRun, Need, NextRun, Pairing, Priority,
    Progress, Questions,
};
use crate::plan::SchedulePurpose;
use crate::series::journal::Shard;
use crate::series::journal::tally::Tally;
use crate::series::suite::{Entry, Expectation};

impl Questions for Expectation {
    fn conduct(&self, entry: &Entry) -> Conduct {
        // If the first run of a self-test misses its bug, the others take turns with the search.
        let priority = if entry.is_self_test() { Priority::OneRunFirst } else { Priority::Ordinary };
        let is_measured = self.has_medians();
        let pairing = if is_measured { Pairing::WithinSystem } else { Pairing::None };
        let purpose = if self.faults_only { SchedulePurpose::FaultsOnly } else { SchedulePurpose::Ordinary };
        Conduct { priority, purpose, pairing, is_measured, keeps_runs: is_measured, ..Conduct::default() }
    }

    fn need(&self, runs: &EntryRuns<'_>, side: usize, _: &Progress<'_>) -> Need {
        // The medians need all runs, even after an expected violation.
        if self.has_medians() {
            return Need::default();
        }

        let sides = runs.cases.iter().zip(runs.tallies);
        let mut expecting = sides.filter(|(case, _)| case.expect.is_violation_expected()).peekable();
        let next_run = if runs.tallies[side].hits > 0 {
            NextRun::Unneeded
        } else if expecting.peek().is_some() && expecting.all(|(_, tally)| tally.hits > 0) {
            NextRun::EndsRound
        } else {
            NextRun::Needed
        };
        Need { next_run, ..Need::default() }
    }

    fn judge_run(&self, judged: &JudgedRun<'_>, tally: &mut Tally) {
        if self.has_medians() {
            tally.samples.insert(judged.plan.seed, sample(judged));
        }
    }

    fn outcome(&self, runs: &EntryRuns<'_>, side: usize, is_unfinished: bool) -> CaseOutcome {
        outcome(runs, side, is_unfinished, has_enough_results(runs, side))
    }

    fn report(&self, runs: &EntryRuns<'_>) -> EntryReport {
        if !self.has_medians() {
            return EntryReport::default();
        }

        let case = |own| CaseReport { typical: typical_seed(own), ..CaseReport::default() };
        EntryReport {
            cases: runs.tallies.chunks(1).map(case).collect(),
            columns: self.counters.clone(),
            leads_with_cases: true,
            has_timelines: self.counters.iter().any(|name| name == TIMELINE_COUNTER),
            ..EntryReport::default()
        }
    }
}

/// Compares the runs of a case with its expectation.
pub(super) fn outcome(
    runs: &EntryRuns<'_>,
    side: usize,
    is_unfinished: bool,
    is_enough: bool,
) -> CaseOutcome {
    let tally = &runs.tallies[side];
    let is_violation_expected = runs.cases[side].expect.is_violation_expected();
    let is_left_to_others = runs.header.shard != Shard::WHOLE && (is_violation_expected || tally.runs == 0);

    if !runs.applies(side) {
        CaseOutcome::DoesNotApply
    } else if tally.hits > 0 {
        CaseOutcome::AsExpected
    } else if is_left_to_others && !is_unfinished {
        CaseOutcome::Undecided
    } else if tally.runs > 0 && is_violation_expected {
        CaseOutcome::Missed
    } else if tally.runs == 0 || is_unfinished || !is_enough {
        CaseOutcome::Untested
    } else {
        CaseOutcome::AsExpected
    }
}

/// Normally, most runs must have a result. One is enough if the runs of the case may miss what their scenario
/// tests. An example is the control of a planted bug (the same case without the bug): it gets only as many
/// runs as the bug needs to show, which may be very few. A search may miss phases too, but still needs a
/// majority.
pub(super) fn has_enough_results(runs: &EntryRuns<'_>, side: usize) -> bool {
    let case = &runs.cases[side];
    let tally = &runs.tallies[side];
    if runs.header.is_night() {
        // A night limits the share of its inconclusive runs as a whole, when all shards are merged.
        tally.inconclusive < tally.runs || runs.header.shard != Shard::WHOLE
    } else if case.may_be_unexercised && !case.is_search() {
        tally.inconclusive < tally.runs
    } else {
        2 * tally.inconclusive < tally.runs
    }
}

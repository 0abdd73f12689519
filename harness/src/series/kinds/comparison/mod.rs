//! Two cases that get the same faults, and are tested for a difference in some counters.

mod pairs;
mod words;

use checkers::explain::narrative::{self, Topic};
use evidence::text::count;
pub(crate) use pairs::{CounterRow, PairCounts};
pub(crate) use words::DECISIVE;

use super::medians::{TIMELINE_COUNTER, sample, typical_seed};
use super::{
    CaseOutcome, CaseReport, Conduct, EntryReport, EntryRuns, JudgedRun, Need, NextRun, Pairing, Progress,
    Questions, Skip, expectation, skip,
};
use crate::report::series::{Item, Section};
use crate::series::journal::tally::{Tally, first_pair};
use crate::series::suite::{Case, Comparison, Entry, Expect};
use crate::spec::RunSpec;

impl Questions for Comparison {
    fn conduct(&self, entry: &Entry) -> Conduct {
        Conduct { pairing: Pairing::Strict, is_measured: true, ..self.expectation.conduct(entry) }
    }

    fn can_run(&self, cases: &[Case], side: usize, is_for_any_system: bool) -> Result<RunSpec, Skip> {
        // In the user's own comparison, an option that the system lacks is a mistake.
        if is_for_any_system {
            // One side is of no use without the other.
            cases
                .iter()
                .try_for_each(|case| skip::check_switches(case).and_then(|()| skip::check_faults(case)))?;
        }
        Ok(cases[side].spec.clone())
    }

    fn need(&self, runs: &EntryRuns<'_>, side: usize, progress: &Progress<'_>) -> Need {
        let mut need = self.expectation.need(runs, side, progress);

        // The sequential test may use only the seeds below the lowest one that still runs. How long a run
        // takes depends on its result, so the pairs that happen to end first are a biased sample.
        if pairs::differs(self, runs.tallies, progress.running_seed.unwrap_or(u64::MAX)) {
            need.next_run = need.next_run.max(NextRun::EndsRound);
        }
        need.extra_runs = self.pair_counts(runs).map_or(0, |pairs| pairs.replacements(runs.entry().runs));
        need
    }

    fn judge_run(&self, judged: &JudgedRun<'_>, tally: &mut Tally) {
        let JudgedRun { plan, evidence, found, .. } = *judged;
        let failures = checkers::diagnose(evidence, &found.findings);
        let worst = failures.first().map(|failure| checkers::headline(failure)[0]);
        let lines = narrative::all(evidence, nemesis::faults::wording, &[], None);

        // The report also shows what happened on each side.
        let mut sample = sample(judged);
        sample.story = narrative::story(evidence, nemesis::faults::wording, &failures, worst);
        sample.has_deposal = lines.iter().any(|line| matches!(line.topic, Topic::Deposal(_)));
        tally.samples.insert(plan.seed, sample);
    }

    fn outcome(&self, runs: &EntryRuns<'_>, side: usize, is_unfinished: bool) -> CaseOutcome {
        // The control is the first side.
        let is_higher = pairs::rows(self, runs.tallies).iter().any(|row| row.is_higher(1));
        if runs.cases[side].expect.higher && is_higher {
            return CaseOutcome::AsExpected;
        }

        let is_enough = match self.pair_counts(runs) {
            Some(pairs) => pairs.are_enough(),
            None => expectation::has_enough_results(runs, side),
        };
        expectation::outcome(runs, side, is_unfinished, is_enough)
    }

    fn report(&self, runs: &EntryRuns<'_>) -> EntryReport {
        let typical = typical_seed(runs.tallies);
        let case = |_| CaseReport { pairs: self.pair_counts(runs), typical, ..CaseReport::default() };
        let mut report = EntryReport {
            cases: runs.cases.iter().map(case).collect(),
            leads_with_cases: self.expectation.has_medians(),
            has_timelines: self.expectation.counters.iter().any(|name| name == TIMELINE_COUNTER),
            hides_gaps: true,
            ..EntryReport::default()
        };
        if !runs.applies(0) {
            return report;
        }

        let labels = [0, 1].map(|side| runs.cases[side].label());
        let rows = pairs::rows(self, runs.tallies);
        let pairs = self.pair_counts(runs).unwrap_or_default();
        // A single pair proves nothing, but what its runs did is worth seeing.
        let only_pair = first_pair(runs.tallies).filter(|_| pairs.used == 1);
        let events = only_pair.and_then(|samples| words::one_pair(labels, samples));

        report.note = events.is_some().then_some("this was one pair of runs, too few to rule out chance");
        report.answer = Some(events.unwrap_or_else(|| words::answer(labels, &rows)) + &caveats(pairs));
        report.table = words::medians(labels, &rows);
        report.details = Some(Section {
            title: format!("{}: all counters, and a typical pair of runs", runs.entry().name),
            table: words::all_counters(labels, &rows),
            items: typical.map(|seed| stories(runs, seed)).unwrap_or_default(),
        });
        report.rows = Some(rows);
        report
    }
}

impl Comparison {
    /// Counts the pairs, if each one with an unknown verdict is replaced by another. An entry that expects a
    /// violation has a fixed number of runs instead.
    fn pair_counts(&self, runs: &EntryRuns<'_>) -> Option<PairCounts> {
        let expects_violation = self.expectation.expect.as_ref().is_some_and(Expect::is_violation_expected);
        (!expects_violation).then(|| PairCounts::from_tallies(runs.tallies))
    }
}

/// The clauses that qualify an answer.
fn caveats(pairs: PairCounts) -> String {
    let mut text = String::new();
    if pairs.replaced > 0 {
        text += &format!("; {} with an unknown run replaced", count(pairs.replaced as usize, "pair"));
    }
    if pairs.unequal > 0 {
        text += &format!("; the sides had different faults in {}", count(pairs.unequal as usize, "pair"));
    }
    text
}

/// What happened on each side with this seed.
fn stories(runs: &EntryRuns<'_>, seed: u64) -> Vec<Item> {
    let story = |(case, tally): (&Case, &Tally)| Item {
        title: format!("{}, seed {seed}", case.label()),
        story: tally.samples[&seed].story.clone(),
        ..Item::default()
    };
    runs.cases.iter().zip(runs.tallies).map(story).collect()
}

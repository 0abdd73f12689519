//! The tables of a report, and the sections that only `--verbose` and the files have.

use std::collections::BTreeSet;
use std::path::Path;

use evidence::text::count;

use crate::report::series::{Item, Section, Table, TypicalRun};
use crate::report::statistics::median;
use crate::results::evidence::read_evidence;
use crate::results::run_dir::RunDir;
use crate::series::journal::examples;
use crate::series::journal::tally::{RunGroup, Tally};
use crate::series::kinds::{CaseOutcome, MEDIANS, interval};
use crate::series::night::books::AcceptanceResult;
use crate::series::report::summary::{CaseResult, SeriesSummary};

/// With more cases than this, allowed violations appear only in the table of cases and in `summary.json`.
const ALLOWED_CASES_MAX: usize = 100;
const NIGHTS_MAX: usize = 30;

impl SeriesSummary {
    pub(super) fn details(&self, directory: &Path) -> Vec<Section> {
        let table = |title: &str, table| Section { title: title.to_owned(), table, items: Vec::new() };
        let list = |title: &str, items| Section { title: title.to_owned(), table: None, items };
        let mut sections = vec![table("Cases", self.case_table())];
        sections.extend(self.entry_reports.iter().filter_map(|entry| entry.details.clone()));

        let mut groups = Vec::new();
        for case in &self.cases {
            groups.extend(case.tally.doubts());
            if self.cases.len() <= ALLOWED_CASES_MAX {
                groups.extend(&case.tally.allowed);
            }
        }
        let (allowed, doubts): (Vec<_>, Vec<_>) = groups.into_iter().partition(|group| group.is_violation());
        for (title, groups) in
            [("Inconclusive runs", doubts), ("Violations that the suite expects or allows", allowed)]
        {
            sections
                .push(list(title, groups.iter().map(|group| self.group_item(directory, group)).collect()));
        }

        sections.push(list("Committed files", self.committed_items()));
        sections.extend([
            list("What was tested, and all gaps", self.tested_items()),
            table("Nights", self.trend()),
        ]);

        sections.retain(|section| section.table.is_some() || !section.items.is_empty());
        sections
    }

    /// The table for the first screen: the one that goes with the headline, or that of all cases.
    pub(super) fn medians(&self) -> Option<Table> {
        match &self.entry_reports[..] {
            [only] if only.answer.is_some() => only.table.clone(),
            all if all.iter().all(|entry| entry.leads_with_cases) => self.case_table(),
            _ => None,
        }
    }

    /// A shard that was copied from another machine may lack its runs.
    pub(super) fn typical_runs(&self) -> Vec<TypicalRun> {
        let has_timeline = |case: &&CaseResult| self.entry_reports[case.case.entry].has_timelines;
        let run = |case: &CaseResult| {
            let (seed, sample) = case.typical()?;
            let (evidence, _) = read_evidence(&RunDir::open(sample.run.as_ref()?).ok()?).ok()?;
            let name = if self.header.entries.len() == 1 { case.case.label() } else { &case.name };
            let which = if case.tally.samples.len() == 1 { "the only run" } else { "a typical run" };
            Some(TypicalRun { title: format!("{name}: {which} (seed {seed})"), evidence })
        };
        self.cases.iter().filter(has_timeline).filter_map(run).collect()
    }

    /// The matches of each acceptance, and the result of each regression scenario.
    fn committed_items(&self) -> Vec<Item> {
        let mut items = Vec::new();
        for AcceptanceResult { file, acceptance, matches } in &self.books.acceptances {
            let result = match acceptance.expired(&self.books.tonight.night) {
                Some(date) => format!("expired on {date}"),
                None => format!("matched in {}", count(*matches, "run")),
            };
            items.push(Item::new(
                format!("{file}: {}", acceptance.reason),
                vec![format!("{}: {result}", acceptance.kinds.join(", "))],
            ));
        }
        for (file, replays) in &self.books.regressions {
            items.push(Item::new(format!("{file}: regression scenario"), replays.lines()));
        }
        items
    }

    /// Describes a symptom that is not a failure: an allowed one, or noise.
    fn group_item(&self, directory: &Path, group: &RunGroup) -> Item {
        let mut item = Item::new(group.id.to_string(), vec![group.summary.clone()]);
        item.example = examples::linked(directory, &group.id.directory_name());
        if let Some((name, seed)) = group.seeds.first() {
            let runs = count(group.cases.values().sum::<u64>() as usize, "run");
            item.lines.push(format!("in {runs} of {name}, such as seed {seed}"));
            let case = self.cases.iter().find(|result| result.name == *name && !result.case.is_search());
            item.commands
                .extend(case.map(|case| ("run", format!("harness test {} --seed {seed}", case.options))));
        }
        item
    }

    /// One row per case, with the medians of the measured counters.
    fn case_table(&self) -> Option<Table> {
        let mut counters = Vec::<&str>::new();
        for counter in self.entry_reports.iter().flat_map(|entry| &entry.columns).map(String::as_str) {
            if !counters.contains(&counter) {
                counters.push(counter);
            }
        }

        let row = |case: &CaseResult| {
            let Tally { runs, invalid, unknown, samples, failures, allowed, .. } = &case.tally;
            let mut cells = vec![case.name.clone(), result(case)];
            cells.extend(
                [runs, &runs.saturating_sub(invalid + unknown), invalid, unknown].map(u64::to_string),
            );
            for &counter in &counters {
                let values = samples.values().filter_map(|sample| sample.values.get(counter).copied());
                cells.push(median(&values.collect::<Vec<_>>()).map_or("–".to_owned(), interval));
            }
            let violations = failures.iter().chain(allowed).filter(|group| group.is_violation());
            let checkers: BTreeSet<_> = violations.map(|group| &*group.id.symptom.checker).collect();
            cells.push(checkers.into_iter().collect::<Vec<_>>().join(", "));
            (case.has_verdict().then(|| case.outcome.verdict()), cells)
        };

        let head =
            [&["case", "result", "runs", "valid", "invalid", "unknown"], &*counters, &["violated"]].concat();
        let table = Table::new(&head, self.cases.iter().map(row).collect())?;
        Some(Table { note: (!counters.is_empty()).then_some(MEDIANS), ..table })
    }

    fn trend(&self) -> Option<Table> {
        let nights =
            [&self.books.tonight].into_iter().chain(self.books.earlier.nights.iter().rev()).take(NIGHTS_MAX);
        let rows = nights.map(|night| {
            let runs: u64 = night.runs.values().sum();
            (None, vec![night.night.clone(), runs.to_string(), night.failures.len().to_string()])
        });
        Table::new(&["night", "runs", "open failures"], rows.collect()).filter(|table| table.rows.len() > 1)
    }
}

/// The outcome of a case in a few words.
fn result(case: &CaseResult) -> String {
    let Tally { hits, runs, .. } = case.tally;
    let words = match case.outcome {
        CaseOutcome::AsExpected if hits > 0 => return format!("passed: found in {hits} of {runs}"),
        CaseOutcome::AsExpected => "passed",
        CaseOutcome::Known => "accepted failures",
        CaseOutcome::Violated => "failed",
        CaseOutcome::Unknown => "unknown",
        CaseOutcome::Missed => "expected, but not found",
        CaseOutcome::Untested if runs == 0 => "not run",
        CaseOutcome::Untested => "too few results",
        CaseOutcome::Undecided if runs == 0 => "in other shards",
        CaseOutcome::Undecided => "not found",
        CaseOutcome::DoesNotApply => "does not apply",
        CaseOutcome::NoTestPassed => "skipped or not staged",
    };
    words.to_owned()
}

//! The tables of a report, and the sections that only `--verbose` and the files have.

use std::collections::BTreeSet;
use std::path::Path;

use evidence::text::count;

use crate::report::series::{Item, Section, Table, TypicalRun};
use crate::report::statistics::{Estimate, median};
use crate::results::evidence::read_evidence;
use crate::results::run_dir::RunDir;
use crate::series::compare::{CounterRow, DECISIVE, duration, number};
use crate::series::examples;
use crate::series::summary::{AcceptanceResult, CaseResult, SeriesSummary};
use crate::series::tally::{Sample, SymptomTally, Tally};
use crate::series::verdict::CaseOutcome;

/// With more cases than this, allowed violations appear only in the table of cases and in `summary.json`.
const ALLOWED_CASES_MAX: usize = 100;
const NIGHTS_MAX: usize = 30;
/// The page has the timeline of the cases that measure this counter. Its median makes a run typical.
const TIMELINE_COUNTER: &str = "leaderless_ms";
const MEDIANS: &str = "Counters are medians, with their 95 % confidence interval, or their range in fewer than 6 runs; see `harness list counters`.";

impl SeriesSummary {
    pub(super) fn details(&self, directory: &Path) -> Vec<Section> {
        let table = |title: &str, table| Section { title: title.to_owned(), table, items: Vec::new() };
        let list = |title: &str, items| Section { title: title.to_owned(), table: None, items };
        let mut sections = vec![table("Cases", self.case_table())];

        for (position, entry) in self.header.entries.iter().enumerate() {
            let Some(rows) = self.comparisons.get(&entry.name) else { continue };
            let story = |case: &CaseResult| {
                let (seed, sample) = self.typical(case)?;
                let title = format!("{}, seed {seed}", case.case.label());
                Some(Item { title, story: sample.story.clone(), ..Item::default() })
            };
            sections.push(Section {
                title: format!("{}: all counters, and a typical pair of runs", entry.name),
                table: comparison_table(self.labels(position), rows),
                items: self.cases_of(position).into_iter().filter_map(story).collect(),
            });
        }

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

    /// The table for the first screen: the tested counters of a single comparison, or all counters of a suite
    /// that only measures.
    pub(super) fn medians(&self) -> Option<Table> {
        let entries = &self.header.entries;
        let rows = match self.comparisons.get(&entries[0].name) {
            Some(rows) if entries.len() == 1 => rows,
            _ if entries.iter().all(|entry| !entry.counters.is_empty()) => return self.case_table(),
            _ => return None,
        };
        let mut head = vec!["median per run".to_owned()];
        let mut sides = self.labels(0).map(|label| (None, vec![label.to_owned()]));
        for row in rows.iter().filter(|row| row.differs.is_some()) {
            let is_time = row.counter.ends_with("_ms");
            head.push(match DECISIVE.iter().find(|(name, _)| *name == row.counter) {
                Some((_, phrase)) => format!("{phrase}{}", if is_time { "" } else { "s" }),
                None => row.counter.clone(),
            });
            for ((_, cells), value) in sides.iter_mut().zip([row.a.value, row.b.value]) {
                cells.push(if is_time { duration(value) } else { number(value) });
            }
        }
        let note = Some("Times omit outages that the faults force, as by cutting off all clients.");
        (head.len() > 1).then(|| Table { head, rows: sides.into(), note })
    }

    /// The typical run of a case, with its seed. Both sides of a comparison have the seed of the first.
    pub(in crate::series) fn typical<'a>(&'a self, case: &'a CaseResult) -> Option<(u64, &'a Sample)> {
        let entry = case.case.entry;
        let sides =
            if self.header.entries[entry].compare.is_empty() { vec![case] } else { self.cases_of(entry) };
        let is_usable = |seed| {
            sides.iter().all(|side| side.tally.samples.get(seed).is_some_and(|sample| sample.is_usable))
        };
        let mut samples: Vec<_> =
            sides[0].tally.samples.iter().filter(|(seed, _)| is_usable(*seed)).collect();
        samples.sort_by_key(|(_, sample)| sample.values.get(TIMELINE_COUNTER).map(|&ms| ms as u64));
        let (&seed, _) = *samples.get(samples.len() / 2)?;
        Some((seed, &case.tally.samples[&seed]))
    }

    /// A shard that was copied from another machine may lack its runs.
    pub(super) fn typical_runs(&self) -> Vec<TypicalRun> {
        let has_timeline = |case: &&CaseResult| {
            self.header.entries[case.case.entry].counters.iter().any(|name| name == TIMELINE_COUNTER)
        };
        let run = |case| {
            let (seed, sample) = self.typical(case)?;
            let (evidence, _) = read_evidence(&RunDir::open(sample.run.as_ref()?).ok()?).ok()?;
            let name = if self.header.entries.len() == 1 { case.case.label() } else { &case.name };
            let which = if case.tally.samples.len() == 1 { "the only run" } else { "a typical run" };
            Some(TypicalRun { title: format!("{name}: {which} (seed {seed})"), evidence })
        };
        self.cases.iter().filter(has_timeline).filter_map(run).collect()
    }

    /// The matches of each rule, and the result of each regression scenario.
    fn committed_items(&self) -> Vec<Item> {
        let mut items = Vec::new();
        for AcceptanceResult { file, rule, matches } in &self.acceptances {
            let result = match rule.expired(&self.night.night) {
                Some(date) => format!("expired on {date}"),
                None => format!("matched in {}", count(*matches, "run")),
            };
            items.push(Item::new(
                format!("{file}: {}", rule.reason),
                vec![format!("{}: {result}", rule.kinds.join(", "))],
            ));
        }
        for (file, replays) in &self.regressions {
            items.push(Item::new(format!("{file}: regression scenario"), replays.lines()));
        }
        items
    }

    /// Describes a symptom that is not a failure: an allowed one, or noise.
    fn group_item(&self, directory: &Path, group: &SymptomTally) -> Item {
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

    /// One row per case, with the medians of the counters that no comparison shows.
    fn case_table(&self) -> Option<Table> {
        let mut counters = Vec::<&str>::new();
        let uncompared = self.header.entries.iter().filter(|entry| entry.compare.is_empty());
        for counter in uncompared.flat_map(|entry| &entry.counters).map(String::as_str) {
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
        let nights = [&self.night].into_iter().chain(self.nightly_state.nights.iter().rev()).take(NIGHTS_MAX);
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

fn comparison_table([a, b]: [&str; 2], rows: &[CounterRow]) -> Option<Table> {
    let row = |row: &CounterRow| {
        let mut cells = vec![row.counter.clone(), interval(row.a), interval(row.b), interval(row.difference)];
        cells.extend(row.higher.map(|pairs| format!("{pairs}/{}", row.pairs)));
        cells.push(
            row.differs.map_or("", |differs| if differs { "significant" } else { "undecided" }).to_owned(),
        );
        (None, cells)
    };
    let head =
        ["counter", a, b, "second − first, within pairs", "first higher", "second higher", "sign test"];
    Some(Table { note: Some(MEDIANS), ..Table::new(&head, rows.iter().map(row).collect())? })
}

/// Formats a median with its interval, as in `5 [3, 8]`.
fn interval(Estimate { value, low, high }: Estimate) -> String {
    if low == high { number(value) } else { format!("{} [{}, {}]", number(value), number(low), number(high)) }
}

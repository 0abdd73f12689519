//! The reports of a series. All forms are made from its [`SeriesSummary`].

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use checkers::picture::{self, Panel, Strip};
use checkers::plain::one_line;
use checkers::text::count;
use maud::html;

use super::compare::{self, answer, number};
use super::document::{self, ReportBlock};
use super::history::{Recurrence, TrackedFailure};
use super::journal::Shard;
use super::summary::{CaseOutcome, CaseResult, Judging, SeriesSummary, SeriesVerdict};
use super::tally::{Dimension, FailureGroup, Sample, Tally};
use super::{examples, work};
use crate::error::{Error, Result};
use crate::report::statistics::{Estimate, median, rate};
use crate::results::evidence::read_evidence;
use crate::results::run_dir::RunDir;
use crate::spec::left_out::LeftOut;

pub(super) const FILES: [&str; 4] = ["summary.md", "junit.xml", "index.html", "summary.json"];
const PICTURE: &str = "leaders.svg";
/// The terminal shows what each case has tested for up to this many cases, and otherwise their sum.
const DETAILED_CASES_MAX: usize = 4;
/// With more cases, only the table names the tolerated violations, and only `summary.json` describes them.
const TOLERATED_CASES_MAX: usize = 100;
/// Number of nights in the trend.
const NIGHTS_MAX: usize = 30;

/// The result of a series.
pub(crate) struct Finished {
    /// The report for the terminal.
    pub text: String,
    pub json: String,
    pub status: u8,
}

/// Writes all reports into the directory of the one `own` shard, or of the merged series. They name the shards that are
/// missing or have not ended. Fails if a journal is damaged, or if the shards are not those of one series.
pub(crate) fn write(
    shards: &[PathBuf],
    own: Option<&Path>,
    results: &Path,
    judging: &Judging,
) -> Result<Finished> {
    let mut summary = SeriesSummary::of(shards, own.is_none(), results, judging)?;
    let header = &summary.header;
    let directory = &own.map_or_else(|| results.join(&header.suite).join(&header.label), Path::to_owned);
    for case in &summary.cases {
        for FailureGroup { signature, .. } in case.tally.failures.iter().chain(&case.tally.tolerated) {
            if let Err(error) = examples::gather(shards, signature, directory) {
                summary.remarks.push((signature.clone(), format!("no example: {}", error.message)));
            }
        }
    }
    let (drawn, mut blocks) = (draw(&summary), blocks(&summary, directory));
    blocks.extend(drawn.as_ref().map(|_| ReportBlock::Picture(PICTURE)));
    let is_brief = summary.cases.len() > DETAILED_CASES_MAX;
    let shown = directory.display().to_string();
    let mut text =
        document::text(&blocks, &shown) + &document::text(&tested(&summary, is_brief), &shown) + "\n";
    if text.lines().count() > 30 {
        text += &document::text(&blocks[..1], &shown);
    }
    text += &format!("  report   {shown}/index.html\n");
    blocks.extend(tested(&summary, false).into_iter().chain(trend(&summary)));
    let shard =
        if header.shard == Shard::WHOLE { String::new() } else { format!(", shard {}", header.shard) };
    let page = document::page(&format!("{} {}{shard}", header.suite, header.label), &blocks);
    let texts = [document::markdown(&blocks), junit(&summary), page, super::json(&summary) + "\n"];
    // The failures of a single shard would hide those of the others.
    if let Some(night) =
        summary.nights.last().filter(|_| header.night().is_some() && header.shard == Shard::WHOLE)
    {
        night.write(&judging.history(results, &header.suite))?;
    }
    for (name, text) in FILES.into_iter().zip(&texts).chain(drawn.iter().map(|svg| (PICTURE, svg))) {
        crate::os::write(&directory.join(name), text)?;
    }
    let [markdown, _, _, json] = texts;
    if let Some(path) = std::env::var_os("GITHUB_STEP_SUMMARY").map(PathBuf::from) {
        let appended = fs::File::options().create(true).append(true).open(&path);
        appended
            .and_then(|mut file| file.write_all(markdown.as_bytes()))
            .map_err(|error| Error::io("write", &path, &error))?;
    }
    Ok(Finished { text, json, status: summary.status })
}

impl SeriesSummary {
    fn cases_of(&self, entry: usize) -> Vec<&CaseResult> {
        self.cases.iter().filter(|result| result.case.entry == entry).collect()
    }

    /// The answer of an entry that is a comparison.
    fn answer(&self, entry: usize) -> Option<String> {
        let rows = self.comparisons.get(&self.header.entries[entry].name)?;
        let mut text = answer(self.labels(entry), rows);
        let pairs = self.cases_of(entry)[0].pairs.unwrap_or_default();
        if pairs.replaced > 0 {
            text += &format!("; {} with an unknown run replaced", count(pairs.replaced as usize, "pair"));
        }
        if pairs.unequal > 0 {
            text += &format!("; the sides had different faults in {}", count(pairs.unequal as usize, "pair"));
        }
        Some(text)
    }

    /// The names of the two cases of a comparison.
    fn labels(&self, entry: usize) -> [&str; 2] {
        [0, 1].map(|side| self.cases_of(entry)[side].label())
    }

    fn headline(&self) -> String {
        let of = |state| self.failures.iter().filter(|row| row.state == state && row.is_news).count() as u64;
        let (new, known, gone) = (of(Recurrence::New), of(Recurrence::Known), of(Recurrence::Gone));
        let runs = count(self.cases.iter().map(|case| case.tally.runs).sum::<u64>() as usize, "run");
        let with = |outcome| self.cases.iter().filter(move |case| case.outcome == outcome);
        let found =
            with(CaseOutcome::AsExpected).filter(|result| result.case.expect.is_flaw()).count() as u64;
        let missed = with(CaseOutcome::Missed).count() as u64;
        let untested = self.cases.iter().filter(|case| case.is_incomplete).count() as u64 - missed;
        let allowed = self
            .cases
            .iter()
            .flat_map(|case| &case.tally.tolerated)
            .filter(|group| group.is_violation())
            .count();
        let unjudged = self
            .cases
            .iter()
            .filter(|case| case.pairs.is_none())
            .map(|case| case.tally.unjudged)
            .sum::<u64>();
        let parts = [
            (!self.problems.is_empty()).then(|| "INCOMPLETE".to_owned()),
            self.answer(0).filter(|_| self.header.entries.len() == 1),
            Some(match (new + known + gone, self.header.night()) {
                (0, _) => format!("no failure in {runs}"),
                (_, Some(_)) => format!("{new} new, {known} known, {gone} gone in {runs}"),
                (_, None) => format!("{} of failure in {runs}", count(new as usize, "kind")),
            }),
            (found + missed > 0)
                .then(|| format!("{found} of {} found", count((found + missed) as usize, "expected flaw"))),
            self.cases.iter().any(|case| case.tally.client_hits.is_some()).then(|| {
                format!(
                    "{} by the clients alone",
                    self.cases.iter().filter(|case| case.tally.client_hits > Some(0)).count()
                )
            }),
            (found == 0 && allowed > 0).then(|| format!("{} of violation allowed", count(allowed, "kind"))),
            (unjudged > 0).then(|| format!("{} without a result", count(unjudged as usize, "run"))),
            (untested > 0).then(|| format!("{} not tested enough", count(untested as usize, "case"))),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }
}

impl CaseResult {
    fn label(&self) -> &str {
        if self.case.variation.is_empty() { &self.name } else { &self.case.variation }
    }

    fn result(&self) -> String {
        let Tally { hits, runs, .. } = self.tally;
        let words = match self.outcome {
            CaseOutcome::AsExpected if hits > 0 => return format!("found in {hits} of {runs}"),
            CaseOutcome::AsExpected => "as expected",
            CaseOutcome::Known => "known failures",
            CaseOutcome::Violated => "INVALID",
            CaseOutcome::Unknown => "UNKNOWN",
            CaseOutcome::Missed => "MISSED",
            CaseOutcome::Untested if runs == 0 => "NOT RUN",
            CaseOutcome::Untested => "TOO FEW RESULTS",
            CaseOutcome::Open if runs == 0 => "in other shards",
            CaseOutcome::Open => "not found",
        };
        words.to_owned()
    }

    fn expectation(&self, summary: &SeriesSummary) -> Vec<String> {
        let about = &summary.header.entries[self.case.entry].about;
        let expected =
            format!("expected: {}{}{about}", self.case.expect, if about.is_empty() { "" } else { "; " });
        let errors = self.tally.errors.iter().filter(|_| self.case.spec.cluster.bug.is_some());
        [expected].into_iter().chain(self.unfinished.iter().chain(errors).cloned()).collect()
    }
}

fn interval(Estimate { value, low, high }: Estimate) -> String {
    if low == high { number(value) } else { format!("{} [{}, {}]", number(value), number(low), number(high)) }
}

fn blocks(summary: &SeriesSummary, directory: &Path) -> Vec<ReportBlock> {
    let mut blocks = vec![ReportBlock::Title(summary.verdict, summary.headline())];
    for line in summary.problems.iter().flat_map(|problem| problem.lines().enumerate()) {
        blocks.push(ReportBlock::Text(match line {
            (0, first) => format!("error: {first}"),
            (_, further) => further.to_owned(),
        }));
    }
    let mut section = |title: &str, items: Vec<ReportBlock>| {
        blocks.extend((!items.is_empty()).then(|| ReportBlock::Heading(title.to_owned())));
        blocks.extend(items);
    };
    let item = |group: &FailureGroup, mut lines: Vec<String>| {
        let FailureGroup { signature, seeds, .. } = group;
        lines.insert(0, group.summary.clone());
        for (name, seed) in seeds.iter().take(1) {
            let options = summary.cases.iter().find(|result| result.name == *name && !result.case.is_guided);
            let command = options.map(|result| format!(": harness test {} --seed {seed}", result.options));
            lines.push(format!("seed {seed} of {name}{}", command.unwrap_or_default()));
        }
        let remarks = summary.remarks.iter().filter(|(known, _)| known == signature);
        lines.extend(remarks.map(|(_, remark)| remark.clone()));
        let example =
            examples::exists(directory, signature).then(|| examples::path(signature).display().to_string());
        ReportBlock::Item(format!("{}: {signature}", group.verdict), lines, example)
    };
    let new = if summary.header.night().is_some() { "New failures" } else { "Failures" };
    for (title, state) in
        [(new, Recurrence::New), ("Known failures", Recurrence::Known), ("Gone", Recurrence::Gone)]
    {
        let is_shown =
            |row: &&TrackedFailure| row.state == state && (row.is_news || state == Recurrence::Known);
        let items = summary.failures.iter().filter(is_shown).map(|row| {
            let mut line = format!("in {} of {}", row.failures, count(row.runs as usize, "run"));
            if let Some(share) = rate(row.failures.min(row.runs) as usize, row.runs as usize) {
                line += &format!(" ({:.1} % to {:.1} %)", share.low * 100.0, share.high * 100.0);
            }
            if summary.header.night().is_some() {
                line += &format!(", first on {}, last on {}", row.first, row.last);
            }
            item(&row.group, vec![line])
        });
        section(title, items.collect());
    }
    let unclear = summary.cases.iter().filter(|case| case.is_incomplete);
    section(
        "Not shown",
        unclear.map(|case| ReportBlock::Item(case.name.clone(), case.expectation(summary), None)).collect(),
    );
    let tolerated = summary
        .cases
        .iter()
        .flat_map(|case| &case.tally.tolerated)
        .filter(|_| summary.cases.len() <= TOLERATED_CASES_MAX);
    let runs = |group: &FailureGroup| {
        vec![format!("in {}", count(group.cases.values().sum::<u64>() as usize, "run"))]
    };
    section("Expected or tolerated", tolerated.map(|group| item(group, runs(group))).collect());
    section("Cases", vec![case_table(summary)]);
    for (position, entry) in summary.header.entries.iter().enumerate() {
        if let Some(answer) = summary.answer(position) {
            let table = comparison_table(summary.labels(position), &summary.comparisons[&entry.name]);
            section(&format!("{}: {answer}", entry.name), vec![table]);
        }
    }
    if summary.header.entries.iter().any(super::suite::SuiteEntry::is_measured) {
        let note = "Measures are medians, with their 95 % confidence interval, or their range in fewer than 6 runs; see `harness list measures`.";
        blocks.push(ReportBlock::Text(note.to_owned()));
    }
    blocks
}

fn comparison_table([a, b]: [&str; 2], rows: &[compare::MeasureRow]) -> ReportBlock {
    let row = |row: &compare::MeasureRow| {
        let test =
            row.differs.map_or("not tested", |differs| if differs { "significant" } else { "undecided" });
        let mut cells = vec![row.measure.clone(), interval(row.a), interval(row.b), interval(row.difference)];
        cells.extend(row.higher.map(|pairs| format!("{pairs}/{}", row.pairs)));
        cells.push(test.to_owned());
        (None, cells)
    };
    let head =
        ["measure", a, b, "second − first, within pairs", "first higher", "second higher", "difference"];
    ReportBlock::table(&head, rows.iter().map(row).collect())
}

/// One row per case, with the medians of the measures that no comparison shows.
fn case_table(summary: &SeriesSummary) -> ReportBlock {
    let mut measures = Vec::<&str>::new();
    let uncompared = summary.header.entries.iter().filter(|entry| entry.compare.is_empty());
    for measure in uncompared.flat_map(|entry| &entry.measures).map(String::as_str) {
        measures.extend((!measures.contains(&measure)).then_some(measure));
    }
    let is_black_box = summary.cases.iter().any(|case| case.tally.client_hits.is_some());
    let row = |case: &CaseResult| {
        let Tally { runs, invalid, unknown, samples, failures, tolerated, .. } = &case.tally;
        let verdict = (case.outcome != CaseOutcome::Open).then(|| case.outcome.verdict());
        let mut cells = vec![case.name.clone(), case.result()];
        cells.extend([runs, &runs.saturating_sub(invalid + unknown), invalid, unknown].map(u64::to_string));
        for &measure in &measures {
            let values = samples.values().filter_map(|sample| sample.values.get(measure).copied());
            cells.push(median(&values.collect::<Vec<_>>()).map_or("–".to_owned(), interval));
        }
        if is_black_box {
            let by_clients = case.tally.client_hits.map_or("–", |hits| if hits > 0 { "found" } else { "no" });
            cells.extend([
                format!("{:.0}", case.tally.seconds),
                format!("{:.0}", case.tally.cpu_s),
                by_clients.to_owned(),
            ]);
        }
        let violations = failures.iter().chain(tolerated).filter(|group| group.is_violation());
        let mut checkers = violations.map(|group| &*group.signature.problem.checker).collect::<Vec<_>>();
        checkers.sort_unstable();
        checkers.dedup();
        cells.push(checkers.join(", "));
        (verdict, cells)
    };
    let times: &[_] = if is_black_box { &["seconds", "processor seconds", "clients only"] } else { &[] };
    let head =
        [&["case", "result", "runs", "valid", "invalid", "unknown"], &*measures, times, &["violations"]]
            .concat();
    ReportBlock::table(&head, summary.cases.iter().map(row).collect())
}

/// What each case has tested and what not, or the sum of all cases.
fn tested(summary: &SeriesSummary, is_brief: bool) -> Vec<ReportBlock> {
    let cases = summary.cases.iter().filter(|case| case.tally.runs > 0 || !case.tally.slow_boots.is_empty());
    let mut blocks = vec![ReportBlock::Heading("What was tested".to_owned())];
    if is_brief {
        let (mut sum, mut left_out) = (Tally::default(), LeftOut::default());
        cases.clone().flat_map(|case| &case.tally.left_out).for_each(|own| left_out.extend(own));
        cases.for_each(|case| sum.add(case.tally.clone()));
        let is_simulated = summary.cases.iter().any(|result| result.case.spec.simulated);
        let lines = details(&Tally { left_out: Some(left_out), ..sum }, is_simulated);
        blocks.push(ReportBlock::Item("all cases together; the report has each one".to_owned(), lines, None));
    } else {
        let lines = |case: &CaseResult| {
            [vec![format!("Options: {}", case.options)], details(&case.tally, case.case.spec.simulated)]
                .concat()
        };
        blocks.extend(cases.map(|case| ReportBlock::Item(case.name.clone(), lines(case), None)));
    }
    blocks
}

fn details(tally: &Tally, is_simulated: bool) -> Vec<String> {
    let items = |kind| tally.covered.0.get(&kind).into_iter().flatten();
    let counts = |kind| {
        let covered = items(kind).filter(|(_, times)| **times > 0);
        covered.map(|(name, times)| format!("{name} {times}")).collect::<Vec<_>>().join(", ")
    };
    let mut lines = Vec::new();
    let mut add = |label: &str, text: &str| {
        lines.extend((!text.is_empty()).then(|| format!("{label}: {}", one_line(text))));
    };
    let installed = counts(Dimension::Faults);
    add("Installed faults", if installed.is_empty() { "none" } else { &installed });
    add("Planned, but never installed", &Vec::from_iter(tally.covered.never(Dimension::Faults)).join(", "));
    add("Exercised", &counts(Dimension::Exercised));
    add("Not exercised", &Vec::from_iter(tally.covered.never(Dimension::Exercised)).join(", "));
    let speeds =
        items(Dimension::Speeds).map(|(speed, runs)| format!("{speed} in {}", count(*runs as usize, "run")));
    add("Speed", &Vec::from_iter(speeds).join(", "));
    add("Leader changes", &tally.leader_changes.to_string());
    add("Runs by tactic", &counts(Dimension::Tactics));
    add("Runs by workload", &counts(Dimension::Workloads));
    let sample = (is_simulated && tally.runs > work::OBSERVED_RUNS)
        .then(|| format!(" (simulated: of the first {})", work::OBSERVED_RUNS));
    add(&format!("Runs by situation{}", sample.unwrap_or_default()), &counts(Dimension::Situations));
    let judged = tally
        .checkers
        .iter()
        .filter(|(_, checker)| checker.runs > 0)
        .map(|(name, checker)| format!("{name} {}", checker.runs));
    add("Runs by checker", &Vec::from_iter(judged).join(", "));
    add("Not checked in any run", &tally.not_checked().join("; "));
    add("Excused", &counts(Dimension::Exceptions));
    tally.left_out.iter().flat_map(LeftOut::lines).for_each(|line| add("Left out", &line));
    tally.slow_boots.iter().for_each(|error| add("Attempted twice", error));
    if !tally.errors.is_empty() {
        add("Runs without a verdict", &tally.errors.len().to_string());
    }
    lines
}

fn trend(SeriesSummary { nights, .. }: &SeriesSummary) -> Vec<ReportBlock> {
    let rows = nights.iter().rev().take(NIGHTS_MAX).map(|night| {
        let violations = night.failures.iter().filter(|group| group.is_violation()).count();
        let counts =
            [night.runs.values().sum::<u64>() as usize, violations, night.failures.len() - violations];
        (None, [night.night.clone()].into_iter().chain(counts.map(|count| count.to_string())).collect())
    });
    let table = ReportBlock::table(
        &["night", "runs", "different violations", "different unknown results"],
        rows.collect(),
    );
    if nights.len() > 1 { vec![ReportBlock::Heading("Nights".to_owned()), table] } else { Vec::new() }
}

/// The JUnit XML, with one test case per case. The names are the same every night, so that CI servers can show a history.
/// It has a failure or an error exactly if the exit status is not 0. A case with only known failures is skipped.
fn junit(summary: &SeriesSummary) -> String {
    let suite = &summary.header.suite;
    let cases = summary.cases.iter().filter(|case| case.outcome != CaseOutcome::Open).collect::<Vec<_>>();
    let with = |verdict| cases.iter().filter(|case| case.outcome.verdict() == verdict).count();
    let (tests, errors) =
        (cases.len() + summary.problems.len(), with(SeriesVerdict::Unknown) + summary.problems.len());
    // XML does not allow control characters.
    let text = |lines: &[String]| lines.iter().map(|line| one_line(line)).collect::<Vec<_>>().join("\n");
    let xml = html! { testsuites name="harness" { testsuite name=(suite) tests=(tests) failures=(with(SeriesVerdict::Invalid)) errors=(errors) skipped=(with(SeriesVerdict::Known)) {
        @for case in &cases { testcase name=(one_line(&case.name)) classname=(suite) time=(format!("{:.3}", case.tally.seconds)) {
            @let failures = case.tally.failures.iter().map(|group| format!("{}: {}", group.signature, group.summary)).collect::<Vec<_>>();
            @match case.outcome.verdict() {
                SeriesVerdict::Invalid => failure message=(text(&failures[..1])) { (text(&failures)) },
                SeriesVerdict::Unknown => error message=(case.result()) { (text(&[failures, case.expectation(summary)].concat())) },
                SeriesVerdict::Known => skipped message={ "known: " (text(&failures[..1])) } { (text(&failures)) },
                SeriesVerdict::Valid => {},
            }
            system-out { (text(&details(&case.tally, case.case.spec.simulated))) }
        } }
        @for (nth, message) in summary.problems.iter().enumerate() {
            testcase name={ "error " (nth + 1) } classname=(suite) { error message=(one_line(message)) {} }
        }
    } } };
    format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n{}\n", xml.into_string())
}

/// Draws the leaders over time in a typical run of each case that measures the time without a leader. The cases of a
/// comparison show the same seed.
fn draw(summary: &SeriesSummary) -> Option<String> {
    const MEASURE: &str = "leaderless_ms";
    let value = |sample: &Sample, measure: &str| sample.values.get(measure).copied();
    let typical = |case: &CaseResult| {
        let samples = case.tally.samples.iter().filter(|(_, sample)| sample.is_usable);
        let seeds = samples
            .filter_map(|(seed, sample)| Some((value(sample, MEASURE)? as u64, *seed)))
            .collect::<BTreeSet<_>>();
        seeds.iter().nth(seeds.len() / 2).map(|(_, seed)| *seed)
    };
    let mut entries = Vec::new();
    for (position, entry) in summary.header.entries.iter().enumerate() {
        let cases = summary.cases_of(position);
        let runs =
            cases.iter().filter(|_| entry.measures.iter().any(|name| name == MEASURE)).filter_map(|case| {
                let seed = typical(if entry.compare.is_empty() { case } else { cases[0] })?;
                let sample = case.tally.samples.get(&seed)?;
                let (evidence, _) = read_evidence(&RunDir::open(sample.run.as_ref()?).ok()?).ok()?;
                let changes = count(value(sample, "leader_changes")? as usize, "leader change");
                let measures = format!(
                    "no leader for {:.1} s · {changes} · seed {seed}",
                    value(sample, MEASURE)? / 1000.0
                );
                Some((case.label().trim_start_matches("system="), measures, evidence))
            });
        entries.extend(Some((entry, runs.collect::<Vec<_>>())).filter(|(_, runs)| !runs.is_empty()));
    }
    match &entries[..] {
        [] => None,
        [(entry, runs)] if !entry.compare.is_empty() => {
            let titles =
                runs.iter().map(|(label, measures, _)| format!("{label} · {measures}")).collect::<Vec<_>>();
            let panels = titles.iter().zip(runs).map(|(title, (.., evidence))| Panel { title, evidence });
            Some(picture::leadership("Leaders over time in a typical pair", &panels.collect::<Vec<_>>()))
        }
        entries => {
            let groups = entries.iter().map(|(entry, runs)| picture::Group {
                title: format!("{}: {}", entry.name, entry.about),
                strips: runs
                    .iter()
                    .map(|(label, measures, evidence)| Strip { label, measures: measures.clone(), evidence })
                    .collect(),
            });
            Some(picture::strips("Leaders over time, from the first fault on", &groups.collect::<Vec<_>>()))
        }
    }
}

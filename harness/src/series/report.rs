//! Builds and writes the reports of a series: terminal text, Markdown, HTML, JUnit and JSON.
//!
//! The [parent module](super) defines the terms. A *series* is many runs with one report, a *case* is one variation of a test
//! in a suite, and a *night* is the nightly series of one date. A night is *whole* if it is not just one shard.
//! [`super::summary`] contrasts the kinds of results that appear here, such as allowed and accepted, or unknown and inconclusive.
//!
//! All are made from one [`SeriesSummary`], so they agree with each other and with the exit status. Writing the report of a
//! night also updates the history.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use checkers::text::count;
use systems::shell::quoted;

use super::compare::{self, answer, number};
use super::document::{self, ReportBlock};
use super::examples;
use super::journal::{REPORTS, Shard};
use super::junit::junit;
use super::picture::draw;
use super::rules::RuleState;
use super::summary::{AcceptanceResult, CaseOutcome, CaseResult, SeriesSummary};
use super::tally::{FailureGroup, Tally};
use super::wording::{details, title};
use crate::error::{Error, Result};
use crate::failures::{self, Failure, SeriesVerdict, State};
use crate::report::statistics::{Estimate, median};
use crate::series::HistoryOptions;
use crate::spec::left_out::LeftOut;

/// The terminal shows what each case has tested for up to this many cases, and otherwise their sum.
const DETAILED_CASES_MAX: usize = 4;
/// With more cases than this, allowed violations appear only in the table of cases and in `summary.json`.
const TOLERATED_CASES_MAX: usize = 100;
/// Number of nights in the trend.
const NIGHTS_MAX: usize = 30;

/// The result of a series.
pub(crate) struct SeriesOutput {
    /// The report for the terminal.
    pub text: String,
    pub json: String,
    pub status: u8,
}

/// Writes all reports. A shard that reports on itself passes its directory as `own`, and gets them there. With `None`, the
/// `shards` are merged, and the reports go into the directory of the whole series.
///
/// Shards that are missing or have not ended are named in the report. Fails if a journal is damaged, or if the shards belong to
/// different series.
pub(crate) fn write(
    shards: &[PathBuf],
    own: Option<&Path>,
    results: &Path,
    history_options: &HistoryOptions,
) -> Result<SeriesOutput> {
    let summary = SeriesSummary::of(shards, own.is_none(), results, history_options)?;
    let header = &summary.header;
    let directory = &own.map_or_else(|| results.join(&header.suite).join(&header.label), Path::to_owned);
    if header.night().is_some() {
        summary.history.write_open(&summary.failures)?;
        // The counts of one shard would overwrite those of the others.
        if header.shard == Shard::WHOLE {
            summary.history.write_night(&summary.night)?;
        }
    }
    write_examples(&summary, shards, directory);
    let mut pictures =
        Vec::from_iter(draw(&summary).map(|svg| ("leaders.svg".to_owned(), "Leaders over time", svg)));
    for (nth, case) in summary.searches().enumerate() {
        let (grid, earlier) = case.grid.as_ref().expect("a search has a grid");
        let file = if nth == 0 { "coverage.svg".to_owned() } else { format!("coverage-{}.svg", nth + 1) };
        let svg = grid.draw(&case.name, &case.time_spent().unwrap_or_default(), &case.tally.search, earlier);
        pictures.push((file, "The combinations of phases and faults that the search has covered", svg));
    }
    let mut blocks = blocks(&summary, directory, results);
    for (file, about, _) in &pictures {
        // The picture of the leaders shows the main result of a comparison, so it follows the title. The others come last.
        let position = if file == "leaders.svg" { 1 } else { blocks.len() };
        blocks.insert(position, ReportBlock::Picture(file.clone(), about));
    }
    let shown = directory.display().to_string();
    let stories = stories(&summary);
    let mut text = document::text(&blocks, &shown) + &document::text(&tested(&summary, false), &shown);
    text += &(document::text(&stories, &shown) + "\n");
    blocks.extend(stories);
    // Repeat the verdict at the end if it may have scrolled out of view.
    if text.lines().count() > 30 {
        text += &document::text(&blocks[..1], &shown);
    }
    text += &format!("  report   {shown}/index.html\n");
    blocks.extend(tested(&summary, true).into_iter().chain(trend(&summary)));
    let shard =
        if header.shard == Shard::WHOLE { String::new() } else { format!(", shard {}", header.shard) };
    let page = document::page(&format!("{} {}{shard}", header.suite, header.label), &blocks);
    // In the order of `REPORTS`.
    let texts = [document::markdown(&blocks), junit(&summary), page, super::encode::json(&summary) + "\n"];
    for (name, text) in
        REPORTS.into_iter().zip(&texts).chain(pictures.iter().map(|(file, _, svg)| (&**file, svg)))
    {
        crate::os::write(&directory.join(name), text)?;
    }
    let [markdown, _, _, json] = texts;
    if let Some(path) = std::env::var_os("GITHUB_STEP_SUMMARY").map(PathBuf::from) {
        let appended = fs::File::options().create(true).append(true).open(&path);
        appended
            .and_then(|mut file| file.write_all(markdown.as_bytes()))
            .map_err(|error| Error::io("write", &path, &error))?;
    }
    Ok(SeriesOutput { text, json, status: summary.status })
}

/// Writes an example of each failure, and gathers the others from the shards. An error does not prevent the report.
fn write_examples(summary: &SeriesSummary, shards: &[PathBuf], directory: &Path) {
    let mut written = Vec::new();
    for failure in summary.failures.iter().filter(|failure| failure.state != State::Closed) {
        written.push(examples::write(shards, failure, directory));
    }
    for group in summary.cases.iter().flat_map(|case| case.tally.doubts().chain(&case.tally.tolerated)) {
        let path = examples::path(&group.signature.directory_name());
        written.push(examples::gather(shards, &path, &group.key(), &directory.join(&path)));
    }
    for error in written.into_iter().filter_map(Result::err) {
        crate::report::print_progress(&format!("warning  no example: {}", error.message));
    }
}

impl SeriesSummary {
    /// The cases that have searched for unknown bugs. A search for an expected violation stops when it finds it, so its
    /// coverage means nothing.
    fn searches(&self) -> impl Iterator<Item = &CaseResult> {
        self.cases.iter().filter(|case| case.grid.is_some() && !case.case.expect.is_violation_expected())
    }

    /// The sentence that says which side is better; `None` if the entry is no comparison.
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

    /// The first line of every report: the result in a few clauses, with all caveats.
    fn headline(&self) -> String {
        let runs = count(self.cases.iter().map(|case| case.tally.runs).sum::<u64>() as usize, "run");
        let with = |outcome| self.cases.iter().filter(move |case| case.outcome == outcome);
        // An expected violation counts as found even if another run makes the outcome of its case unknown.
        let is_found = |result: &&CaseResult| {
            result.case.expect.is_violation_expected()
                && (result.outcome == CaseOutcome::AsExpected || result.tally.hits > 0)
        };
        let found = self.cases.iter().filter(is_found).count() as u64;
        let missed = with(CaseOutcome::Missed).count() as u64;
        let untested = self.cases.iter().filter(|case| case.is_incomplete).count() as u64 - missed;
        let allowed = self
            .cases
            .iter()
            .flat_map(|case| &case.tally.tolerated)
            .filter(|group| group.is_violation())
            .count();
        // A comparison replaces pairs that have an unknown run, and its answer counts those, so they are not counted here.
        let inconclusive = self
            .cases
            .iter()
            .filter(|case| case.pairs.is_none())
            .map(|case| case.tally.inconclusive)
            .sum::<u64>();
        let mut parts = Vec::new();
        if !self.problems.is_empty() {
            parts.push("INCOMPLETE".to_owned());
        }
        let rules = Vec::from_iter(self.cases.iter().flat_map(|case| &case.rules));
        for state in [RuleState::Broken, RuleState::Held, RuleState::NotChecked] {
            // Several entries may show that the same promise is broken.
            let with_state = rules.iter().filter(|rule| rule.state == state);
            let number = BTreeSet::from_iter(with_state.map(|rule| &rule.about)).len();
            parts.extend((number > 0).then(|| format!("{} {state}", count(number, "rule"))));
        }
        match rules.iter().filter(|rule| rule.state == RuleState::DoesNotApply).count() {
            0 => {}
            1 => parts.push("1 rule does not apply".to_owned()),
            number => parts.push(format!("{number} rules do not apply")),
        }
        if self.header.entries.len() == 1 || !rules.is_empty() {
            parts.extend((0..self.header.entries.len()).filter_map(|entry| self.answer(entry)));
        }
        let states = self.failures.chunk_by(|one, other| one.state == other.state);
        let states = Vec::from_iter(states.map(|same| format!("{} {}", same.len(), same[0].state)));
        parts.push(match (self.failures.len(), self.header.night()) {
            (0, _) => format!("no failure in {runs}"),
            (_, Some(_)) => format!("{} in {runs}", states.join(", ")),
            (failures, None) => format!("{} in {runs}", count(failures, "failure")),
        });
        let searches = Vec::from_iter(self.searches());
        if let [only] = searches[..] {
            parts.extend(only.coverage());
        } else if !searches.is_empty() {
            let counts = searches.iter().filter_map(|case| case.combinations);
            let (covered, all) = counts.fold((0, 0), |sum, (covered, all)| (sum.0 + covered, sum.1 + all));
            parts.push(format!("{covered} of {all} combinations covered in {} searches", searches.len()));
        }
        // An action is an operator command, such as a compaction, that the description of the system defines.
        let broken = self.cases.iter().map(|case| case.tally.search.broken_actions().len()).sum::<usize>();
        if broken > 0 {
            parts.push(format!("{} of the description always failed", count(broken, "action")));
        }
        if self.header.night().is_some() && self.history.nights.is_empty() {
            parts.push("no history of earlier nights".to_owned());
        } else if !self.history.losses.is_empty() {
            parts.push("part of the history is lost".to_owned());
        }
        if !self.lost_faults.is_empty() {
            parts.push(format!(
                "{} no longer possible on this machine",
                count(self.lost_faults.len(), "fault")
            ));
        }
        if found + missed > 0 && rules.is_empty() {
            parts
                .push(format!("{found} of {} found", count((found + missed) as usize, "expected violation")));
        }
        for (is_guided, method) in [(true, "the search"), (false, "chosen faults")] {
            let finds = Vec::from_iter(
                self.cases
                    .iter()
                    .filter(|result| result.case.is_guided == is_guided)
                    .flat_map(CaseResult::finds),
            );
            if !finds.is_empty() {
                let shown = finds.iter().filter(|(_, after_s)| after_s.is_some()).count();
                parts.push(format!("{shown} of {} found by {method}", count(finds.len(), "known bug")));
            }
        }
        // This continues the clause "… found": how many of these planted bugs the operations of the clients prove, without logs
        // or traces.
        if self.cases.iter().any(|case| case.tally.client_hits.is_some()) {
            let seen = self.cases.iter().filter(|case| case.tally.client_hits > Some(0)).count();
            parts.push(format!("{seen} by the clients alone"));
        }
        if found == 0 && allowed > 0 {
            parts.push(format!("{} of violation allowed", count(allowed, "kind")));
        }
        if inconclusive > 0 {
            parts.push(count(inconclusive as usize, "inconclusive run"));
        }
        if untested > 0 {
            parts.push(format!("{} not tested enough", count(untested as usize, "case")));
        }
        parts.join("; ")
    }
}

/// Formats a median with its interval, as in `5 [3, 8]`.
fn interval(Estimate { value, low, high }: Estimate) -> String {
    if low == high { number(value) } else { format!("{} [{}, {}]", number(value), number(low), number(high)) }
}

/// The body of the report: the verdict and errors first, then rules and failures, then the tables.
fn blocks(summary: &SeriesSummary, directory: &Path, results: &Path) -> Vec<ReportBlock> {
    let mut blocks = vec![ReportBlock::Title(summary.verdict, summary.headline())];
    for line in summary.problems.iter().chain(&summary.gaps()).flat_map(|problem| problem.lines().enumerate())
    {
        blocks.push(ReportBlock::Text(match line {
            (0, first) => format!("error: {first}"),
            (_, further) => further.to_owned(),
        }));
    }
    blocks.extend(summary.warnings().iter().map(|line| ReportBlock::Text(format!("warning: {line}"))));
    let mut section = |title: &str, items: Vec<ReportBlock>| {
        if !items.is_empty() {
            blocks.push(ReportBlock::Heading(title.to_owned()));
        }
        blocks.extend(items);
    };
    section("Rules", Vec::from_iter(rule_table(summary)));
    let open = if summary.header.night().is_some() { "Open failures" } else { "Failures" };
    for (state, title) in [(State::Open, open), (State::Accepted, "Accepted failures")] {
        let failures = summary.failures.iter().filter(|failure| failure.state == state);
        section(title, failures.map(|failure| failure_item(summary, failure, directory, results)).collect());
    }
    section("Committed files", committed_items(summary));
    let item = |group| group_item(summary, directory, group);
    section(
        "Runs with an unknown verdict",
        summary.cases.iter().flat_map(|case| case.tally.doubts()).map(item).collect(),
    );
    let broken = summary
        .cases
        .iter()
        .map(|case| (case, case.tally.search.broken_actions()))
        .filter(|(_, lines)| !lines.is_empty());
    let advice = "either the system or this action in its description is broken".to_owned();
    section(
        "Actions that always fail",
        broken
            .map(|(case, lines)| {
                ReportBlock::Item(case.name.clone(), [lines, vec![advice.clone()]].concat(), None)
            })
            .collect(),
    );
    let unclear = summary.cases.iter().filter(|case| case.is_incomplete);
    section(
        "Expected but not found, or not tested enough",
        unclear.map(|case| ReportBlock::Item(case.name.clone(), case.expectation(summary), None)).collect(),
    );
    let tolerated = summary
        .cases
        .iter()
        .flat_map(|case| &case.tally.tolerated)
        .filter(|_| summary.cases.len() <= TOLERATED_CASES_MAX);
    section("Expected or allowed", tolerated.map(item).collect());
    section("Known bugs", Vec::from_iter(find_table(summary)));
    section("Cases", vec![case_table(summary)]);
    for (position, entry) in summary.header.entries.iter().enumerate() {
        if let Some(answer) = summary.answer(position) {
            let table = comparison_table(summary.labels(position), &summary.comparisons[&entry.name]);
            section(&format!("{}: {answer}", entry.name), vec![table]);
        }
    }
    if summary.header.entries.iter().any(super::suite::SuiteEntry::is_measured) {
        let note = "Counters are medians, with their 95 % confidence interval, or their range in fewer than 6 runs; see `harness list counters`.";
        blocks.push(ReportBlock::Text(note.to_owned()));
    }
    blocks
}

/// What happened on each side of the first pair, if the series is one comparison.
fn stories(summary: &SeriesSummary) -> Vec<ReportBlock> {
    let ([_], [a, b]) = (&summary.header.entries[..], &summary.cases[..]) else { return Vec::new() };
    let pair = compare::first_pair(&a.tally, &b.tally).filter(|(_, [first, _])| !first.story.is_empty());
    let Some((seed, samples)) = pair else { return Vec::new() };
    let mut blocks = vec![ReportBlock::Heading(format!("What happened with seed {seed}"))];
    for (case, sample) in [a, b].into_iter().zip(samples) {
        blocks.push(ReportBlock::Item(case.label().to_owned(), sample.story.clone(), None));
    }
    blocks
}

/// Describes a failure, with the commands that a person needs next.
fn failure_item(summary: &SeriesSummary, failure: &Failure, directory: &Path, results: &Path) -> ReportBlock {
    let name = failure.name();
    let example = quoted(directory.join(examples::path(&name)));
    let mut lines = summary.describe(failure);
    let is_open = failure.state == State::Open;
    if is_open {
        let can_shrink = !failure.example.is_shrunk() && !failure.example.lead().is_doubt;
        let (command, purpose) =
            if can_shrink { ("shrink", "which faults it needs") } else { ("replay", "a fix") };
        lines.push(format!("$ harness {command} {example}  # tests {purpose}"));
    }
    if summary.header.night().is_some() {
        let saved = summary.header.saved.clone().unwrap_or(results.join(failures::DIRECTORY));
        let save = |prefix| {
            format!(
                "$ harness report {example} --save {}",
                quoted(saved.join(format!("{prefix}-{name}.toml")))
            )
        };
        lines.push(format!("{} --close REASON", save("closed")));
        if is_open {
            lines.push(format!("{} --accept REASON", save("accepted")));
            if let others @ 1.. = failure.beyond_draft() {
                lines.push(format!(
                    "that rule would not match {} with other faults",
                    count(others, "occurrence")
                ));
            }
        }
    }
    ReportBlock::Item(title(failure), lines, example_of(directory, &name))
}

/// The matches of each rule, and the result of each regression scenario.
fn committed_items(summary: &SeriesSummary) -> Vec<ReportBlock> {
    let mut items = Vec::new();
    for AcceptanceResult { file, rule, matches } in &summary.acceptances {
        let result = match rule.expired(&summary.night.night) {
            Some(date) => format!("expired on {date}"),
            None => format!("matched in {}", count(*matches, "run")),
        };
        items.push(ReportBlock::Item(
            format!("{file}: {}", rule.reason),
            vec![format!("{}: {result}", rule.kinds.join(", "))],
            None,
        ));
    }
    for (file, replays) in &summary.regressions {
        items.push(ReportBlock::Item(format!("{file}: regression scenario"), replays.lines(), None));
    }
    items
}

fn example_of(directory: &Path, name: &str) -> Option<String> {
    examples::has_run(&directory.join(examples::path(name)))
        .then(|| examples::path(name).display().to_string())
}

/// Describes a problem that is no failure: an allowed one, or noise.
fn group_item(summary: &SeriesSummary, directory: &Path, group: &FailureGroup) -> ReportBlock {
    let FailureGroup { signature, seeds, .. } = group;
    let mut lines = vec![
        group.summary.clone(),
        format!("in {}", count(group.cases.values().sum::<u64>() as usize, "run")),
    ];
    for (name, seed) in seeds.iter().take(1) {
        let options = summary.cases.iter().find(|result| result.name == *name && !result.case.is_guided);
        let command = options.map(|result| format!(": harness test {} --seed {seed}", result.options));
        lines.push(format!("seed {seed} of {name}{}", command.unwrap_or_default()));
    }
    let example = example_of(directory, &signature.directory_name());
    ReportBlock::Item(format!("{}: {signature}", group.verdict), lines, example)
}

fn comparison_table([a, b]: [&str; 2], rows: &[compare::CounterRow]) -> ReportBlock {
    let row = |row: &compare::CounterRow| {
        let test =
            row.differs.map_or("not tested", |differs| if differs { "significant" } else { "undecided" });
        let mut cells = vec![row.counter.clone(), interval(row.a), interval(row.b), interval(row.difference)];
        cells.extend(row.higher.map(|pairs| format!("{pairs}/{}", row.pairs)));
        cells.push(test.to_owned());
        (None, cells)
    };
    let head =
        ["counter", a, b, "second − first, within pairs", "first higher", "second higher", "difference"];
    ReportBlock::table(&head, rows.iter().map(row).collect())
}

fn rule_table(summary: &SeriesSummary) -> Option<ReportBlock> {
    let mut rows = Vec::new();
    for rule in summary.cases.iter().flat_map(|case| &case.rules) {
        let verdict = match rule.state {
            RuleState::Held => Some(SeriesVerdict::Valid),
            RuleState::Broken => Some(SeriesVerdict::Invalid),
            RuleState::NotChecked => Some(SeriesVerdict::Unknown),
            RuleState::DoesNotApply => None,
        };
        let cells = [&rule.about, &rule.state.to_string(), &rule.evidence, &rule.source];
        rows.push((verdict, cells.map(String::clone).into()));
    }
    (!rows.is_empty()).then(|| ReportBlock::table(&["rule", "result", "evidence", "source"], rows))
}

/// One row for each known bug that a case lists.
fn find_table(summary: &SeriesSummary) -> Option<ReportBlock> {
    let mut rows = Vec::new();
    for case in &summary.cases {
        for (find, after_s) in case.finds() {
            let missed = if case.tally.runs == 0 { "not run" } else { "missed" };
            let result = after_s.map_or(missed.to_owned(), |after_s| format!("after {after_s:.0} s"));
            rows.push((None, vec![find.clone(), result, case.name.clone()]));
        }
    }
    (!rows.is_empty()).then(|| ReportBlock::table(&["known bug", "found", "case"], rows))
}

/// One row per case, with the medians of the counters that no comparison shows.
fn case_table(summary: &SeriesSummary) -> ReportBlock {
    let mut counters = Vec::<&str>::new();
    let uncompared = summary.header.entries.iter().filter(|entry| entry.compare.is_empty());
    for counter in uncompared.flat_map(|entry| &entry.counters).map(String::as_str) {
        if !counters.contains(&counter) {
            counters.push(counter);
        }
    }
    // Whether the suite looks for planted bugs in a system that runs from a description. Its table also shows the cost of each
    // case, and whether the operations of the clients alone prove the bug.
    let is_black_box = summary.cases.iter().any(|case| case.tally.client_hits.is_some());
    let row = |case: &CaseResult| {
        let Tally { runs, invalid, unknown, samples, failures, tolerated, .. } = &case.tally;
        let has_verdict = !matches!(case.outcome, CaseOutcome::Undecided | CaseOutcome::DoesNotApply);
        let verdict = has_verdict.then(|| case.outcome.verdict());
        let mut cells = vec![case.name.clone(), case.result()];
        cells.extend([runs, &runs.saturating_sub(invalid + unknown), invalid, unknown].map(u64::to_string));
        for &counter in &counters {
            let values = samples.values().filter_map(|sample| sample.values.get(counter).copied());
            cells.push(median(&values.collect::<Vec<_>>()).map_or("–".to_owned(), interval));
        }
        if is_black_box {
            let by_clients = case.tally.client_hits.map_or("–", |hits| if hits > 0 { "found" } else { "no" });
            cells.extend([
                format!("{:.0}", case.discovery_times.length_s()),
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
    let times: &[_] = if is_black_box { &["seconds", "CPU seconds", "clients only"] } else { &[] };
    let head =
        [&["case", "result", "runs", "valid", "invalid", "unknown"], &*counters, times, &["violations"]]
            .concat();
    ReportBlock::table(&head, summary.cases.iter().map(row).collect())
}

/// What each case has tested and what not, or the sum of all cases.
/// The report files are `verbose`, and the terminal is not.
fn tested(summary: &SeriesSummary, verbose: bool) -> Vec<ReportBlock> {
    let cases = summary.cases.iter().filter(|case| case.tally.runs > 0 || case.tally.cut_short > 0);
    let mut blocks = vec![ReportBlock::Heading("What was tested".to_owned())];
    if !verbose && summary.cases.len() > DETAILED_CASES_MAX {
        let mut sum = Tally::default();
        let mut left_out = LeftOut::default();
        for own in cases.clone().flat_map(|case| &case.tally.left_out) {
            left_out.extend(own);
        }
        for case in cases {
            sum.add(case.tally.clone());
        }

        let lines = details(&Tally { left_out: Some(left_out), ..sum }, false);
        blocks.push(ReportBlock::Item("all cases together; the report has each one".to_owned(), lines, None));
    } else {
        let lines =
            |case: &CaseResult| [vec![format!("Options: {}", case.options)], case.details(verbose)].concat();
        blocks.extend(cases.map(|case| ReportBlock::Item(case.name.clone(), lines(case), None)));
    }
    blocks
}

/// A table of the latest nights; empty for the first night, and for a series that is no night.
fn trend(SeriesSummary { history, night, .. }: &SeriesSummary) -> Vec<ReportBlock> {
    let earlier = history.nights.iter().rev();
    let rows = Vec::from_iter([night].into_iter().chain(earlier).take(NIGHTS_MAX).map(|night| {
        let runs: u64 = night.runs.values().sum();
        (None, vec![night.night.clone(), runs.to_string(), night.failures.len().to_string()])
    }));
    if rows.len() == 1 {
        return Vec::new();
    }
    vec![
        ReportBlock::Heading("Nights".to_owned()),
        ReportBlock::table(&["night", "runs", "open failures"], rows),
    ]
}

//! The reports of a series. All forms are made from its [`Summary`].

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use checkers::Verdict;
use checkers::picture::{self, Panel, Strip};
use checkers::plain::one_line;
use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};
use systems::file;

use super::compare::{answer, number};
use super::document::{self, Block};
use super::history::State;
use super::journal::Shard;
use super::summary::{CaseResult, Judging, Outcome, Summary};
use super::tally::{Group, Kind, Sample, Tally};
use super::{examples, work};
use crate::error::Error;
use crate::error::Result;
use crate::report::statistics::{Estimate, median, rate};
use crate::results::evidence::read_evidence;
use crate::results::run_dir::RunDir;
use checkers::text::count;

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

/// Writes all reports into the directory of the one `own` shard, or of the merged series.
pub(super) fn write(
    shards: &[PathBuf],
    own: Option<&Path>,
    results: &Path,
    judging: &Judging,
) -> Result<Finished> {
    let mut summary = Summary::of(shards, own.is_none(), results, judging)?;
    let header = &summary.header;
    let directory = &own.map_or_else(|| results.join(&header.suite).join(&header.label), Path::to_owned);
    fs::create_dir_all(directory).map_err(|error| Error::io("create", directory, &error))?;
    let mut remarks = Vec::new();
    let groups =
        summary.cases.iter().flat_map(|case| case.tally.failures.iter().chain(&case.tally.tolerated));
    for Group { signature, .. } in groups.filter(|group| !examples::exists(directory, &group.signature)) {
        if let Some(shard) = shards.iter().find(|shard| examples::exists(shard, signature)) {
            let path = examples::path(signature);
            let copied =
                RunDir::open(&shard.join(&path)).and_then(|run| examples::copy(&run, &directory.join(path)));
            remarks.extend(
                copied.err().map(|error| (signature.clone(), format!("no example: {}", error.message))),
            );
        }
    }
    summary.remarks.extend(remarks);
    let (drawn, mut blocks) = (draw(&summary), blocks(&summary, directory));
    blocks.extend(drawn.as_ref().map(|_| Block::Picture(PICTURE)));
    let is_brief = summary.cases.len() > DETAILED_CASES_MAX;
    let shown = directory.display().to_string();
    let mut text =
        document::text(&blocks, &shown) + &document::text(&tested(&summary, is_brief), &shown) + "\n";
    if text.lines().count() > 30 {
        text += &document::text(&blocks[..1], &shown);
    }
    text += &format!("  report   {shown}/index.html\n");
    blocks.extend(tested(&summary, false).into_iter().chain(trend(&summary)));
    let title = format!(
        "{} {}{}",
        header.suite,
        header.label,
        if header.shard == Shard::WHOLE { String::new() } else { format!(", shard {}", header.shard) }
    );
    let junit = junit(&summary)
        .to_string()
        .map_err(|error| Error::harness(format!("failed to write junit.xml: {error}")))?;
    let texts =
        [document::markdown(&blocks), junit, document::page(&title, &blocks), super::json(&summary) + "\n"];
    for (name, text) in FILES.into_iter().zip(&texts).chain(drawn.iter().map(|svg| (PICTURE, svg))) {
        let path = directory.join(name);
        file::replace(&path, text.as_bytes()).map_err(|error| Error::io("write", &path, &error))?;
    }
    // The failures of a single shard would hide those of the others.
    if let Some(night) =
        summary.nights.last().filter(|_| header.night().is_some() && header.shard == Shard::WHOLE)
    {
        night.write(&judging.history(results, &header.suite))?;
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

impl Summary {
    fn cases_of(&self, entry: usize) -> Vec<&CaseResult> {
        self.cases.iter().filter(|result| result.case.entry == entry).collect()
    }

    /// The answer of an entry that is a comparison.
    fn answer(&self, entry: usize) -> Option<String> {
        let (rows, cases) = (self.comparisons.get(&self.header.entries[entry].name)?, self.cases_of(entry));
        Some(answer([0, 1].map(|side| cases[side].label()), rows))
    }

    fn headline(&self) -> String {
        let of = |state| self.failures.iter().filter(|row| row.state == state && row.is_news).count() as u64;
        let (new, known, gone) = (of(State::New), of(State::Known), of(State::Gone));
        let runs = count(self.cases.iter().map(|case| case.tally.runs).sum::<u64>() as usize, "run");
        let with = |outcome| self.cases.iter().filter(move |case| case.outcome == outcome);
        let found = with(Outcome::AsExpected).filter(|result| result.case.expect.is_flaw()).count() as u64;
        let missed = with(Outcome::Missed).count() as u64;
        let untested = self.cases.iter().filter(|case| case.is_incomplete).count() as u64 - missed;
        let parts = [
            (!self.trouble.is_empty()).then(|| "INCOMPLETE".to_owned()),
            self.answer(0).filter(|_| self.header.entries.len() == 1),
            Some(match (new + known + gone, self.header.night()) {
                (0, _) => format!("no failure in {runs}"),
                (_, Some(_)) => format!("{new} new, {known} known, {gone} gone in {runs}"),
                (_, None) => format!("{} of failure in {runs}", count(new as usize, "kind")),
            }),
            (found + missed > 0)
                .then(|| format!("{found} of {} found", count((found + missed) as usize, "expected flaw"))),
            (untested > 0).then(|| format!("{} not tested enough", count(untested as usize, "case"))),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }
}

impl CaseResult {
    fn label(&self) -> &str {
        if self.case.variation.is_empty() { &self.name } else { &self.case.variation }
    }

    fn result(&self) -> (Option<Verdict>, String) {
        let Tally { hits, runs, .. } = self.tally;
        match self.outcome {
            Outcome::AsExpected if hits > 0 => (Some(Verdict::Valid), format!("found in {hits} of {runs}")),
            Outcome::AsExpected => (Some(Verdict::Valid), "as expected".to_owned()),
            Outcome::Violated => (Some(Verdict::Invalid), "INVALID".to_owned()),
            Outcome::Unknown => (Some(Verdict::Unknown), "UNKNOWN".to_owned()),
            Outcome::Missed => (Some(Verdict::Unknown), "MISSED".to_owned()),
            Outcome::Untested => {
                (Some(Verdict::Unknown), if runs == 0 { "NOT RUN" } else { "TOO FEW RESULTS" }.to_owned())
            }
            Outcome::Open => (None, if runs == 0 { "in other shards" } else { "not found" }.to_owned()),
        }
    }

    fn expectation(&self, summary: &Summary) -> Vec<String> {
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

fn blocks(summary: &Summary, directory: &Path) -> Vec<Block> {
    let mut blocks = vec![Block::Title(summary.verdict, summary.headline())];
    blocks.extend(summary.trouble.iter().map(|trouble| Block::Text(format!("trouble: {trouble}"))));
    let mut section = |title: &str, items: Vec<Block>| {
        blocks.extend((!items.is_empty()).then(|| Block::Heading(title.to_owned())));
        blocks.extend(items);
    };
    let item = |group: &Group, mut lines: Vec<String>| {
        let Group { signature, seeds, .. } = group;
        lines.insert(0, group.summary.clone());
        for (name, seed) in seeds.iter().take(1) {
            let options = summary.cases.iter().find(|result| result.name == *name && !result.case.is_guided);
            lines.push(format!(
                "seed {seed} of {name}{}",
                options
                    .map(|result| format!(": harness test {} --seed {seed}", result.options))
                    .unwrap_or_default()
            ));
        }
        lines.extend(
            summary.remarks.iter().filter(|(known, _)| known == signature).map(|(_, remark)| remark.clone()),
        );
        let example =
            examples::exists(directory, signature).then(|| examples::path(signature).display().to_string());
        Block::Item(format!("{}: {signature}", group.verdict), lines, example)
    };
    let new = if summary.header.night().is_some() { "New failures" } else { "Failures" };
    for (title, state) in [(new, State::New), ("Known failures", State::Known), ("Gone", State::Gone)] {
        let rows = summary
            .failures
            .iter()
            .filter(|row| row.state == state && (row.is_news || state == State::Known));
        let items = rows.map(|row| {
            let share = rate(row.failures.min(row.runs) as usize, row.runs as usize);
            let share = share
                .map(|share| format!(" ({:.1} % to {:.1} %)", share.low * 100.0, share.high * 100.0))
                .unwrap_or_default();
            let seen = summary
                .header
                .night()
                .map(|_| format!(", first on {}, last on {}", row.first, row.last))
                .unwrap_or_default();
            item(
                &row.group,
                vec![format!("in {} of {}{share}{seen}", row.failures, count(row.runs as usize, "run"))],
            )
        });
        section(title, items.collect());
    }
    let unclear = summary.cases.iter().filter(|case| case.is_incomplete);
    section(
        "Not shown",
        unclear.map(|case| Block::Item(case.name.clone(), case.expectation(summary), None)).collect(),
    );
    let tolerated = summary
        .cases
        .iter()
        .flat_map(|case| &case.tally.tolerated)
        .filter(|_| summary.cases.len() <= TOLERATED_CASES_MAX);
    let runs =
        |group: &Group| vec![format!("in {}", count(group.cases.values().sum::<u64>() as usize, "run"))];
    section("Expected or tolerated", tolerated.map(|group| item(group, runs(group))).collect());
    section("Cases", table(summary));
    for (position, entry) in summary.header.entries.iter().enumerate() {
        let (Some(rows), Some(answer), cases) =
            (summary.comparisons.get(&entry.name), summary.answer(position), summary.cases_of(position))
        else {
            continue;
        };
        let head = [
            "measure",
            cases[0].label(),
            cases[1].label(),
            "second − first, within pairs",
            "first higher",
            "second higher",
            "difference",
        ];
        let rows = rows.iter().map(|row| {
            let test =
                row.differs.map_or("not tested", |differs| if differs { "significant" } else { "undecided" });
            let [first, second] = row.higher.map(|pairs| format!("{pairs}/{}", row.pairs));
            (
                None,
                vec![
                    row.measure.clone(),
                    interval(row.a),
                    interval(row.b),
                    interval(row.difference),
                    first,
                    second,
                    test.to_owned(),
                ],
            )
        });
        section(
            &format!("{}: {answer}", entry.name),
            vec![Block::Table([(None, head.map(str::to_owned).into())].into_iter().chain(rows).collect())],
        );
    }
    if summary.header.entries.iter().any(super::suite::Entry::is_measured) {
        let note = "Measures are medians, with their 95 % confidence interval, or their range in fewer than 6 runs; see `harness list measures`.";
        blocks.push(Block::Text(note.to_owned()));
    }
    blocks
}

fn table(summary: &Summary) -> Vec<Block> {
    let mut measures = Vec::<&String>::new();
    for measure in summary
        .header
        .entries
        .iter()
        .filter(|entry| entry.compare.is_empty())
        .flat_map(|entry| &entry.measures)
    {
        measures.extend((!measures.contains(&measure)).then_some(measure));
    }
    let head = ["case", "result", "runs", "valid", "invalid", "unknown"]
        .map(str::to_owned)
        .into_iter()
        .chain(measures.iter().copied().cloned());
    let rows = summary.cases.iter().map(|case| {
        let (Tally { runs, invalid, unknown, samples, failures, tolerated, .. }, (verdict, result)) =
            (&case.tally, case.result());
        let counts =
            [*runs, runs.saturating_sub(invalid + unknown), *invalid, *unknown].map(|runs| runs.to_string());
        let medians = measures.iter().map(|measure| {
            let values = samples
                .values()
                .filter_map(|sample| sample.values.get(*measure).copied())
                .collect::<Vec<_>>();
            median(&values).map_or("–".to_owned(), interval)
        });
        let mut by = failures
            .iter()
            .chain(tolerated)
            .filter(|group| examples::is_violation(group))
            .map(|group| &*group.signature.checker)
            .collect::<Vec<_>>();
        by.dedup();
        (
            verdict,
            [case.name.clone(), result]
                .into_iter()
                .chain(counts)
                .chain(medians)
                .chain([by.join(", ")])
                .collect(),
        )
    });
    vec![Block::Table(
        [(None, head.chain(["violations".to_owned()]).collect())].into_iter().chain(rows).collect(),
    )]
}

/// What each case has tested and what not, or the sum of all cases.
fn tested(summary: &Summary, is_brief: bool) -> Vec<Block> {
    let cases =
        summary.cases.iter().filter(|case| case.tally.runs > 0 || !case.tally.first_errors.is_empty());
    let mut blocks = vec![Block::Heading("What was tested".to_owned())];
    if is_brief {
        let (mut sum, mut left_out) = (Tally::default(), crate::spec::left_out::LeftOut::default());
        cases.clone().flat_map(|case| &case.tally.left_out).for_each(|own| left_out.extend(own));
        cases.for_each(|case| sum.add(case.tally.clone()));
        let lines = details(
            &Tally { left_out: Some(left_out), ..sum },
            summary.cases.iter().any(|result| result.case.spec.simulated),
        );
        blocks.push(Block::Item("all cases together; the report has each one".to_owned(), lines, None));
    } else {
        let lines = |case: &CaseResult| {
            [vec![format!("Options: {}", case.options)], details(&case.tally, case.case.spec.simulated)]
                .concat()
        };
        blocks.extend(cases.map(|case| Block::Item(case.name.clone(), lines(case), None)));
    }
    blocks
}

fn details(tally: &Tally, is_simulated: bool) -> Vec<String> {
    let items = |kind| tally.covered.0.get(&kind).into_iter().flatten();
    let counts = |kind| {
        items(kind)
            .filter(|(_, times)| **times > 0)
            .map(|(name, times)| format!("{name} {times}"))
            .collect::<Vec<_>>()
            .join(", ")
    };
    let never =
        items(Kind::Faults).filter(|(_, times)| **times == 0).map(|(name, _)| &**name).collect::<Vec<_>>();
    let sample = if is_simulated && tally.runs > work::OBSERVED_RUNS {
        format!(" (simulated: of the first {})", work::OBSERVED_RUNS)
    } else {
        String::new()
    };
    let lines = [
        (
            "Installed faults",
            Some(counts(Kind::Faults)).filter(|text| !text.is_empty()).unwrap_or("none".to_owned()),
        ),
        ("Planned, but never installed", never.join(", ")),
        ("Leader changes", tally.leader_changes.to_string()),
        ("Runs by tactic", counts(Kind::Tactics)),
        ("Runs by workload", counts(Kind::Workloads)),
        (&format!("Runs by situation{sample}"), counts(Kind::Situations)),
        ("Runs that have not checked", counts(Kind::NotChecked)),
    ];
    let left_out =
        tally.left_out.iter().flat_map(crate::spec::left_out::LeftOut::lines).map(|line| ("Left out", line));
    let lines = lines
        .into_iter()
        .chain(left_out)
        .chain(tally.first_errors.iter().map(|error| ("Attempted twice", error.clone())));
    lines
        .filter(|(_, text)| !text.is_empty())
        .map(|(label, text)| format!("{label}: {}", one_line(&text)))
        .collect()
}

fn trend(Summary { nights, .. }: &Summary) -> Vec<Block> {
    let rows = nights.iter().rev().take(NIGHTS_MAX).map(|night| {
        let violations = night.failures.iter().filter(|group| examples::is_violation(group)).count();
        let counts =
            [night.runs.values().sum::<u64>() as usize, violations, night.failures.len() - violations];
        (None, [night.night.clone()].into_iter().chain(counts.map(|count| count.to_string())).collect())
    });
    let head = (
        None,
        ["night", "runs", "different violations", "different unknown results"].map(str::to_owned).into(),
    );
    let blocks =
        vec![Block::Heading("Nights".to_owned()), Block::Table([head].into_iter().chain(rows).collect())];
    if nights.len() > 1 { blocks } else { Vec::new() }
}

/// One test case per case. The names are the same every night, so that CI servers can show a history.
fn junit(summary: &Summary) -> Report {
    let mut suite = TestSuite::new(&*summary.header.suite);
    let mut add = |name: &str,
                   failure: Option<(NonSuccessKind, Vec<String>)>,
                   tally: &Tally,
                   is_simulated| {
        let status = failure.map_or_else(TestCaseStatus::success, |(kind, lines)| {
            let mut status = TestCaseStatus::non_success(kind);
            status.set_message(lines.first().cloned().unwrap_or_default()).set_description(lines.join("\n"));
            status
        });
        let mut case = TestCase::new(name, status);
        case.set_classname(&*summary.header.suite)
            .set_time(Duration::try_from_secs_f64(tally.seconds).unwrap_or_default());
        case.set_system_out(details(tally, is_simulated).join("\n"));
        suite.add_test_case(case);
    };
    for case in summary.cases.iter().filter(|case| case.outcome != Outcome::Open) {
        let failures =
            case.tally.failures.iter().map(|group| format!("{}: {}", group.signature, group.summary));
        let failure = match case.result() {
            (Some(Verdict::Invalid), _) => Some((NonSuccessKind::Failure, failures.collect())),
            (Some(Verdict::Unknown), result) => Some((
                NonSuccessKind::Error,
                [result].into_iter().chain(failures).chain(case.expectation(summary)).collect(),
            )),
            _ => None,
        };
        add(&case.name, failure, &case.tally, case.case.spec.simulated);
    }
    for (nth, trouble) in summary.trouble.iter().enumerate() {
        add(
            &format!("trouble {}", nth + 1),
            Some((NonSuccessKind::Error, vec![trouble.clone()])),
            &Tally::default(),
            false,
        );
    }
    let mut report = Report::new("harness");
    report.add_test_suite(suite);
    report
}

/// Draws the leaders over time in a typical run of each case that measures the time without a leader. The cases of a
/// comparison show the same seed.
fn draw(summary: &Summary) -> Option<String> {
    const MEASURE: &str = "leaderless_ms";
    let value = |sample: &Sample, measure: &str| sample.values.get(measure).copied();
    let typical = |case: &CaseResult| {
        let mut seeds = case
            .tally
            .samples
            .iter()
            .filter_map(|(seed, sample)| Some((value(sample, MEASURE)? as u64, *seed)))
            .collect::<Vec<_>>();
        seeds.sort_unstable();
        seeds.get(seeds.len() / 2).map(|(_, seed)| *seed)
    };
    let entries = summary
        .header
        .entries
        .iter()
        .enumerate()
        .filter(|(_, entry)| entry.measures.iter().any(|name| name == MEASURE));
    let entries = entries.map(|(position, entry)| {
        let cases = summary.cases_of(position);
        let runs = cases.iter().filter_map(|case| {
            let seed = typical(if entry.compare.is_empty() { case } else { cases[0] })?;
            let sample = case.tally.samples.get(&seed)?;
            let (evidence, _) = read_evidence(&RunDir::open(sample.run.as_ref()?).ok()?).ok()?;
            let changes = count(value(sample, "leader_changes")? as usize, "leader change");
            Some((
                case.label().trim_start_matches("system="),
                format!("no leader for {:.1} s · {changes} · seed {seed}", value(sample, MEASURE)? / 1000.0),
                evidence,
            ))
        });
        (entry, runs.collect::<Vec<_>>())
    });
    match &entries.filter(|(_, runs)| !runs.is_empty()).collect::<Vec<_>>()[..] {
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

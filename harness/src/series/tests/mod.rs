//! A generated test of the path from the findings of runs to the exit status and the reports of their series.
//!
//! It draws a series that is green (exit status 0), adds one symptom to one of its runs, and requires that
//! the series is no longer green and that every format names the addition. Only the runs themselves are made
//! up.

mod nights;

use std::fs;
use std::path::{Path, PathBuf};

use checkers::finding::{Doubt, Opportunities, Violation, ViolationKind};
use checkers::{Finding, UnknownReason, Verdict};
use evidence::Evidence;
use evidence::history::{Header, History};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::engine::draw::omitted_faults;
use super::journal::observations::Observation;
use super::journal::tally::{Sample, Tally};
use super::journal::{JournalLine, REPORTS, RunEntry, SeriesEnd, Shard};
use super::suite::{Comparison, Entry, Expect, Expectation, Kind, cases};
use super::{NightlyOptions, SeriesOutput, write_report};
use crate::failures::{self, Saved};
use crate::plan::consent::Admitted;
use crate::results::findings::SavedFindings;
use crate::results::symptom::{Symptom, SymptomKind};
use crate::search::{self, Search};
use crate::spec::RunSpec;

const RUNS: u64 = 6;
const CHECKERS: [&str; 3] = ["linearizable", "crashes", "coverage"];
const ADDITION: &str = "the added symptom";

/// What happens to each shard before its last run.
#[derive(Clone, Copy, Debug)]
enum Interruption {
    None,
    Resumed,
    /// It is killed, and starts over with another build, in which the addition does not recur.
    Rebuilt,
}

/// A series that is green.
#[derive(Debug)]
struct GreenSeries {
    entry: Entry,
    /// A failure of the second run, which is allowed, expected, or accepted after the first night.
    usual: Option<Symptom>,
    shards: u64,
    interruption: Interruption,
}

fn draw(added: &Symptom, rng: &mut Pcg64Mcg) -> GreenSeries {
    // The usual failure is as similar to the addition as it can be, or anything else.
    let mut usual = Symptom { identity: "usual".to_owned(), ..added.clone() };
    if !usual.is_of_system() || rng.random() {
        let kinds: Vec<_> = violations().filter(|kind| *kind != added.kind).collect();
        usual = Symptom {
            checker: CHECKERS.choose(rng).expect("a checker").to_string(),
            kind: *kinds.choose(rng).expect("a kind"),
            identity: added.identity.clone(),
        };
    }
    let mut entry = Entry { name: "a".to_owned(), ..Entry::default() };
    let kinds: Vec<_> = (usual.verdict() == Verdict::Invalid)
        .then(|| format!("{}: {}", usual.checker, failures::SymptomKey::from_symptom(&usual)))
        .into_iter()
        .collect();
    let mut expectation = Expectation::default();
    let mut has_usual = true;
    match rng.random_range(0..5) {
        0 => expectation.expect = Some(Expect { allowed: kinds, ..Expect::default() }),
        1 => expectation.expect = Some(Expect { violations: kinds, ..Expect::default() }),
        2 => has_usual = false,
        _ => {}
    }
    entry.kind = match rng.random_range(0..3) {
        0 => Kind::Expectation(Expectation { search: true, ..expectation }),
        1 if usual.verdict() == Verdict::Invalid => {
            entry.vary = vec!["pre-vote=off".to_owned(), "pre-vote=on".to_owned()];
            Kind::Comparison(Comparison { expectation, tested: vec!["term_rise".to_owned()] })
        }
        _ => Kind::Expectation(expectation),
    };
    let interruptions = [Interruption::None, Interruption::Resumed, Interruption::Rebuilt];
    let interruption = interruptions[rng.random_range(0..3)];
    GreenSeries { entry, usual: has_usual.then_some(usual), shards: rng.random_range(1..=2), interruption }
}

fn violations() -> impl Iterator<Item = SymptomKind> {
    ViolationKind::ALL.iter().copied().filter(|kind| kind.is_violation()).map(SymptomKind::Violation)
}

/// Returns the findings of a run with these symptoms, as a series reads them from `findings.json`.
fn findings(symptoms: &[(&Symptom, &str)]) -> SavedFindings {
    let findings = CHECKERS.map(|checker| {
        let mut violations = Vec::new();
        let mut doubts = Vec::new();
        for (symptom, text) in symptoms.iter().filter(|(symptom, _)| symptom.checker == checker) {
            let identity = symptom.identity.clone();
            match symptom.kind {
                SymptomKind::Violation(kind) => {
                    let mut violation = Violation::new(kind, vec![text.to_string()], Vec::new());
                    violation.identity = identity;
                    violations.push(violation);
                }
                SymptomKind::Unknown(reason) => {
                    doubts.push(Doubt { reason, identity, text: text.to_string(), exception: None });
                }
            }
        }
        Finding::new(Opportunities::new(1, ""), violations, "held").doubting(doubts).by(checker)
    });
    let header = Header { origin_ns: 0, system: "mykv".into(), workload: "register".into(), seed: 0 };
    let evidence = Evidence::from(History::new(header, Vec::new()).expect("an empty history"));
    serde_json::from_str(&checkers::explain::to_json(&findings, &evidence)).expect("our own format")
}

impl GreenSeries {
    /// Returns the journal lines of one seed in all cases. Seed 0 does not exercise its scenario, and the
    /// last case gets the addition.
    fn work(&self, date: &str, seed: u64, addition: Option<(u64, &Symptom)>) -> Vec<JournalLine> {
        let missed = Symptom {
            checker: "coverage".to_owned(),
            kind: SymptomKind::Unknown(UnknownReason::NotExercised),
            identity: String::new(),
        };
        let cases = cases(std::slice::from_ref(&self.entry)).expect("a valid entry");
        let mut lines = Vec::new();
        for (position, case) in cases.iter().enumerate() {
            let usual = match seed {
                0 => Some(&missed),
                1 => self.usual.as_ref(),
                _ => None,
            };
            // A finding lists only ten violations of a kind.
            let mut symptoms =
                usual.map(|usual| (usual, "as usual")).into_iter().collect::<Vec<_>>().repeat(11);
            if let Some((at, added)) = addition
                && at == seed
                && position + 1 == cases.len()
            {
                symptoms.push((added, ADDITION));
            }
            let found = findings(&symptoms);
            let mut tally = Tally::from_run(case, seed, &found, true, "mykv");
            for group in tally.failures.iter().filter(|group| !group.id.symptom.is_noise()) {
                let mut occurrence =
                    failures::tests::occurrence(date, &[&group.symptom_key().to_string()], &["kill"]);
                occurrence.id += &case.name;
                occurrence.case.clone_from(&case.name);
                occurrence.violations[0].summary.clone_from(&group.summary);
                occurrence.violations[0].is_doubt = !group.is_violation();
                lines.push(JournalLine::Failures(Observation::Occurred(occurrence.into())));
            }
            tally.hits = found.shows(&case.expect.violations).into();
            tally.samples.insert(
                seed,
                Sample {
                    verdict: found.verdict,
                    is_usable: seed > 0,
                    story: Vec::new(),
                    has_deposal: false,
                    run: None,
                    values: [].into(),
                    schedule: String::new(),
                },
            );
            lines.push(JournalLine::Run(
                RunEntry { case: position, unit: Some(seed), seed, run: None, ended_s: 0.0, tally }.into(),
            ));
        }
        lines
    }

    /// Writes the journals and the report of a night. Returns the directory of the report too.
    fn night(
        &self,
        results: &Path,
        date: &str,
        addition: Option<(u64, &Symptom)>,
    ) -> (SeriesOutput, PathBuf) {
        let mut directories = Vec::new();
        for number in 1..=self.shards {
            let shard = Shard { number, of: self.shards };
            let directory = results.join(format!("nightly/{date}-{shard}"));
            let attempt = |build: &str, seeds: &[u64], addition| {
                let journal = nights::open(results, date, shard, build, self.entry.clone());
                for line in seeds.iter().flat_map(|seed| self.work(date, *seed, addition)) {
                    journal.append(&line).expect("a line");
                }
                journal
            };
            let seeds: Vec<_> = (0..RUNS).filter(|seed| shard.has(0, *seed)).collect();
            let journal = match self.interruption {
                Interruption::None => attempt("old", &seeds, addition),
                Interruption::Resumed => {
                    drop(attempt("old", &seeds[..1], addition));
                    attempt("old", &seeds[1..], addition)
                }
                Interruption::Rebuilt => {
                    drop(attempt("old", &seeds, addition));
                    attempt("new", &seeds, None)
                }
            };
            journal.append(&JournalLine::End(SeriesEnd::default())).expect("a line");
            directories.push(directory);
        }
        let own = (self.shards == 1).then(|| directories[0].clone());
        let finished = write_report(&directories, own.as_deref(), results, &NightlyOptions::default())
            .expect("a report");
        (finished, own.unwrap_or_else(|| results.join("nightly").join(date)))
    }
}

/// Requires that all formats agree with the exit status, and name the addition exactly if it is not 0.
fn require(status: u8, (finished, directory): &(SeriesOutput, PathBuf), context: &str) {
    assert_eq!(finished.status as u8, status, "{context}\n{}", finished.text);
    let files = REPORTS.map(|name| fs::read_to_string(directory.join(name)).expect(name));
    for text in files.iter().chain([&finished.text]) {
        assert_eq!(text.contains(ADDITION), status != 0, "{context}\n{text}");
    }
    let [markdown, junit, page, json] = files;
    let word = finished.text.split_whitespace().next().expect("a verdict");
    assert!(
        [&["VALID", "KNOWN"][..], &["INVALID"], &["UNKNOWN"]][usize::from(status)].contains(&word),
        "{context}: {word}"
    );
    assert!(markdown.starts_with(&format!("# {word}")), "{context}");
    assert!(page.contains(&format!("<header class=\"{}\"", word.to_lowercase())), "{context}");
    assert!(
        json.contains(&format!("\"verdict\":\"{}\",\"status\":{status}", word.to_lowercase())),
        "{context}"
    );
    assert_eq!(junit.contains("<failure"), status == 1, "{context}\n{junit}");
    assert_eq!(junit.contains("<failure") || junit.contains("<error"), status != 0, "{context}\n{junit}");
}

#[test]
fn no_series_stays_green_after_one_more_violation_or_exit() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let results = scratch.path().join("results");
    let rng = &mut Pcg64Mcg::seed_from_u64(1);
    let reasons = UnknownReason::ALL.iter().copied();
    let reasons = reasons.chain([UnknownReason::UnexpectedExit; 10]);
    // A series treats all kinds of violations alike, so the gate takes a sample.
    let stride = if std::env::var_os("THOROUGH").is_some() { 1 } else { 8 };
    for kind in violations().step_by(stride).chain(reasons.map(SymptomKind::Unknown)) {
        let added = Symptom {
            checker: CHECKERS.choose(rng).expect("a checker").to_string(),
            kind,
            identity: "added".to_owned(),
        };
        if added.is_noise() {
            continue;
        }
        let series = draw(&added, rng);
        // A failure can explain the other reasons for an unknown verdict, so those are added to seed 0, which
        // has no failure.

        let seed = if added.is_of_system() || added.always_counts() { rng.random_range(0..RUNS) } else { 0 };
        let context = format!("{added:?} in seed {seed} of {series:?}");
        let status = if added.verdict() == Verdict::Invalid { 1 } else { 2 };

        let (_, first) = series.night(&results, "2027-01-01", None);
        for example in crate::os::untrusted::list(&first.join("examples")).expect("our own files") {
            failures::accept(&results.join("saved"), &[nights::example(&example)], "as usual", false)
                .expect(&context);
        }
        require(0, &series.night(&results, "2027-01-02", None), &context);
        require(status, &series.night(&results, "2027-01-03", Some((seed, &added))), &context);
        // Nothing turns green by itself.
        require(status, &series.night(&results, "2027-01-04", None), &context);
        fs::remove_dir_all(&results).expect("the directory is ours");
    }
}

#[test]
fn no_night_passes_after_the_record_of_an_open_failure_is_lost_until_a_commit_closes_the_loss() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let results = scratch.path();
    let kind = violations().next().expect("a kind");
    let symptom = Symptom { checker: "linearizable".to_owned(), kind, identity: String::new() };
    let entry = Entry { name: "a".to_owned(), ..Entry::default() };
    let series = GreenSeries { entry, usual: None, shards: 1, interruption: Interruption::None };
    let (_, first) = series.night(results, "2027-01-01", Some((1, &symptom)));
    for directory in [first, results.join("nightly/history/failures")] {
        fs::remove_dir_all(directory).expect("the directory is ours");
    }
    let (SeriesOutput { text, status, .. }, second) = series.night(results, "2027-01-02", None);
    assert!(
        status as u8 == 2 && text.contains("was open on 2027-01-01, but its record is missing"),
        "{text}"
    );
    assert_eq!(series.night(results, "2027-01-03", None).0.status as u8, 2);
    let examples = crate::os::untrusted::list(&second.join("examples")).expect("our own files");
    failures::close(&results.join("saved"), &nights::example(&examples[0]), "seen").expect("a new file");
    assert_eq!(series.night(results, "2027-01-04", None).0.status as u8, 0);
}

#[test]
fn noise_is_counted_and_fails_a_night_only_above_its_share() {
    use UnknownReason::{Incomplete, NotExercised, Overload, Undecided};
    for reason in [Incomplete, NotExercised, Overload, Undecided] {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let noise = Symptom {
            checker: "coverage".to_owned(),
            kind: SymptomKind::Unknown(reason),
            identity: String::new(),
        };
        let entry = Entry { name: "a".to_owned(), ..Entry::default() };
        let series =
            GreenSeries { entry, usual: Some(noise.clone()), shards: 2, interruption: Interruption::None };
        let (above, _) = series.night(scratch.path(), "2027-01-01", Some((2, &noise)));
        assert!(above.status as u8 == 2 && above.json.contains(r#""noise":[3,6]"#), "{}", above.text);
        let (within, _) = series.night(scratch.path(), "2027-01-02", None);
        assert!(within.status as u8 == 0 && within.json.contains(r#""noise":[2,"#), "{}", within.text);
    }
}

#[test]
fn half_of_the_runs_of_a_search_omit_a_fault_of_each_acceptance() {
    let acceptance = |faults| {
        toml::from_str(&format!(
            "system = 'raft-kv'\nkinds = ['lost-write']\nreason = 'x'\nfaults = {faults}"
        ))
        .expect("a rule")
    };
    let acceptances =
        ["['kill', 'pause']", "['partition']"].map(|faults| (String::new(), acceptance(faults)));
    let saved = Saved { acceptances: acceptances.into(), ..Saved::default() };
    // These are the seeds of one of two shards.
    let mut omissions: Vec<_> =
        (0..400).step_by(2).map(|seed| omitted_faults(&saved, "raft-kv", "2027-01-01", seed)).collect();
    omissions.retain(|omitted| !omitted.is_empty());
    assert!((80..120).contains(&omissions.len()), "{}", omissions.len());

    let spec = Admitted::spec(RunSpec::default(), false).expect("it is built in");
    let search = search::planner(&spec, &crate::spec::RunKind::Search, |_, _| Ok(()))
        .and_then(Search::new)
        .expect("a search");
    let mut queue = search.queue(&Default::default(), 0, 1, 1);
    for (seed, omitted) in (0..8).zip(omissions) {
        assert!(
            omitted.contains(&"partition-no-majority")
                && omitted.contains(&"pause") != omitted.contains(&"power-loss")
        );
        let search = search.omitting(omitted.clone());
        let plan = search.plan_batch(&search.next_batch(&queue), seed).expect("a plan");
        assert!(
            plan.schedule.injections().all(|injection| !omitted.contains(&injection.fault.name)),
            "{}",
            plan.schedule
        );
        queue.start(&plan.search);
    }
}

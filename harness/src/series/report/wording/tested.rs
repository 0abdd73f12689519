//! What a series has tested, and what it has not. A pass is worth only as much as these lines say.

use std::collections::BTreeSet;
use std::path::Path;

use checkers::Verdict;
use evidence::Exception;
use evidence::text::count;
use evidence::timeline::Counter;
use systems::shell::quoted;

use crate::failures::State;
use crate::failures::{Failure, RunPurpose, SeriesVerdict};
use crate::os::short_path;
use crate::report::series::{Item, Labelled, SearchGrid};
use crate::search::Gap;
use crate::series::journal::covered::Dimension;
use crate::series::journal::examples;
use crate::series::journal::tally::Tally;
use crate::series::kinds::CaseOutcome;
use crate::series::report::summary::{CaseResult, SeriesSummary};
use crate::spec::left_out::LeftOut;

/// More kinds of faults than this are only counted.
const KINDS_NAMED: usize = 3;

impl SeriesSummary {
    /// The last lines of the report.
    pub(super) fn facts(&self, directory: &Path) -> Vec<Labelled> {
        let mut facts = Vec::new();
        let is_single = self.header.entries.len() == 1;
        // The answer of a single valid comparison is its headline.
        let is_headline = is_single && self.verdict == SeriesVerdict::Valid;
        for (entry, report) in self.header.entries.iter().zip(&self.entry_reports) {
            if !is_headline && let Some(answer) = &report.answer {
                facts.push(("compared", format!("{}: {answer}", entry.name)));
            }
        }
        let notes: BTreeSet<_> = self.entry_reports.iter().filter_map(|report| report.note).collect();
        facts.extend(notes.into_iter().map(|note| ("note", note.to_owned())));

        facts.extend(self.expected().into_iter().map(|text| ("found", text)));
        if is_single {
            let mut example_paths = BTreeSet::new();
            for (case, group) in self.reproductions() {
                facts.push(("found", format!("{}: {}", case.case.label(), group.summary)));
                // A run with several of the expected violations is saved as the example of only one.
                let mut groups = std::iter::once(group).chain(case.expected_violations());
                let example =
                    groups.find_map(|group| examples::linked(directory, &group.id.directory_name()));
                // The versions of one system share their examples.
                let example = example.filter(|path| example_paths.insert(path.clone()));
                facts.extend(example.map(|path| {
                    ("explain", format!("harness explain {}", quoted(short_path(&directory.join(path)))))
                }));
            }
        }

        facts.push(("tested", self.amount(&self.sum())));
        facts.extend(self.missing_faults.iter().map(|missing| ("left out", missing.to_string())));
        facts.extend(self.largest_gap().map(|gap| ("gap", gap)));
        if self.header.is_night() && self.is_first_night() {
            let history = self.books.earlier.directory.display();
            facts.push(("nights", format!("the history in {history} begins with this night")));
        }
        facts.extend(self.reruns(directory));
        facts.extend(self.next_step());
        facts
    }

    /// The gap for the first screen. The details have all.
    fn largest_gap(&self) -> Option<String> {
        // A night or a search always leaves many gaps, and no single one stands for them.
        if self.header.is_night() || !self.searches().is_empty() || self.is_interrupted {
            return None;
        }
        if self.entry_reports.iter().any(|report| report.hides_gaps) {
            return None;
        }
        let mut gaps = self.gaps();
        for promise in self.sum().not_checked() {
            gaps.push(format!("no run had the evidence to check “{promise}”"));
        }
        let more = if gaps.len() > 1 { " (more in the details of the report)" } else { "" };
        Some(format!("{}{more}", gaps.first()?))
    }

    /// A night that is repeated, or has stored a failure early, finds its own files in the history.
    fn is_first_night(&self) -> bool {
        let mut occurrences = self.failures.iter().flat_map(Failure::occurrences);
        self.books.earlier.nights.is_empty()
            && !self.books.earlier.has_losses()
            && occurrences.all(|occurrence| occurrence.night == self.books.tonight.night)
    }

    /// The runs of all cases, without those of self-tests.
    fn sum(&self) -> Tally {
        let mut sum = Tally::default();
        for case in self.subjects() {
            sum.add(case.tally.clone());
        }
        sum
    }

    /// The violations that are not failures, because the suite expects or allows them.
    fn expected(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let is_expecting =
            |case: &&CaseResult| case.case.expect.is_violation_expected() && !case.case.expect.higher;
        let expecting: Vec<_> =
            self.cases.iter().filter(is_expecting).filter(|case| case.has_verdict()).collect();
        // An expected violation counts as found even if another run makes the outcome of its case unknown.
        let found = expecting
            .iter()
            .filter(|case| case.outcome == CaseOutcome::AsExpected || case.tally.hits > 0)
            .count();

        let bug = expecting.first().and_then(|case| case.case.spec.cluster.bug.as_ref());
        match (found, expecting.len(), bug) {
            (0, ..) => {}
            (_, 1, Some(bug)) => {
                lines.push(format!("the bug {bug}, planted in separate runs: the self-test passed"));
            }
            (_, all, _) => {
                lines.push(format!("{found} of {} that the suite expects", count(all, "violation")));
            }
        }

        let allowed =
            self.cases.iter().filter(|case| !is_expecting(case)).flat_map(|case| &case.tally.allowed);
        let allowed: BTreeSet<_> =
            allowed.filter(|group| group.is_violation()).map(|group| group.id.symptom.phrase()).collect();
        lines.extend(allowed.first().map(|first| {
            format!("{} of violation that the suite allows, such as {first}", count(allowed.len(), "kind"))
        }));
        lines
    }

    /// The clause with the share of its combinations that a search has covered; empty beside a failure.
    pub(super) fn covered(&self) -> String {
        let counts = self
            .subjects()
            .into_iter()
            .filter_map(|case| Some(case.grid.as_ref()?.0.count(&case.tally.search)));
        match counts.fold((0, 0), |sum, own| (sum.0 + own.0, sum.1 + own.1)) {
            (covered, all @ 1..) if self.with_state(State::Open).is_empty() => {
                format!("; {covered} of {} covered", count(all as usize, "combination"))
            }
            _ => String::new(),
        }
    }

    /// How much the runs have done, without those of self-tests.
    fn amount(&self, sum: &Tally) -> String {
        let faults: Vec<_> = sum.covered.items(Dimension::Faults).filter(|(_, times)| *times > 0).collect();
        let mut parts = vec![count((sum.runs - sum.shared) as usize, "run")];
        if sum.inconclusive > 0 {
            parts[0].push_str(&format!(" ({} inconclusive)", sum.inconclusive));
        }

        let kinds = match faults.len() {
            1..=KINDS_NAMED => {
                format!(
                    "({})",
                    faults.iter().map(|(name, _)| nemesis::faults::noun(name)).collect::<Vec<_>>().join(", ")
                )
            }
            kinds => format!("of {}", count(kinds, "kind")),
        };
        parts.push(match faults.iter().map(|(_, times)| *times as usize).sum() {
            0 => "no fault".to_owned(),
            all => format!("{} {kinds}", count(all, "fault")),
        });

        // Without logs, the leaders are unknown.
        if sum.leader_changes > 0 {
            parts.push(count(sum.leader_changes as usize, "leader change"));
        }
        let replayed = self.books.regressions.values().filter(|replays| replays.is_conclusive()).count();
        if replayed > 0 {
            parts.push(count(replayed, "regression scenario"));
        }
        parts.join(" · ")
    }

    /// The gaps of the whole series, and then what each case has tested.
    pub(super) fn tested_items(&self) -> Vec<Item> {
        let gaps = self.gaps();
        let mut items = vec![
            Item::new("gaps of the whole series", gaps.clone()),
            Item::new("promises that no run had the evidence to check", self.sum().not_checked()),
        ];
        for case in self.cases.iter().filter(|case| case.outcome != CaseOutcome::DoesNotApply) {
            let mut lines = case.details();
            lines.retain(|line| !gaps.contains(line));
            items.push(Item::new(&case.name, lines));
        }
        items.retain(|item| !item.lines.is_empty());
        items
    }

    /// The faults and cases that the series has not tested, the largest gap first.
    fn gaps(&self) -> Vec<String> {
        let mut gaps = self.sum().gaps();
        gaps.extend(
            self.header.inapplicable.iter().map(|(case, reason)| format!("{case} does not apply: {reason}")),
        );
        gaps
    }

    /// The cases that have searched for unknown bugs. A search for an expected violation stops when it finds
    /// it, so its coverage means nothing.
    fn searches(&self) -> Vec<&CaseResult> {
        self.cases
            .iter()
            .filter(|case| case.grid.is_some() && !case.case.expect.is_violation_expected())
            .collect()
    }

    pub(super) fn grids(&self) -> Vec<SearchGrid<'_>> {
        let mut grids = Vec::new();
        for case in self.searches() {
            let name = if self.cases.len() > 1 { format!(" by {}", case.name) } else { String::new() };
            let title = format!("Tested{name}: {}", coverage(case).unwrap_or_default());
            let mut found: Vec<_> = self.failures.iter().flat_map(|failure| &failure.new).collect();
            // Replays and the shrinker's runs have other scripts than the search gave them.
            found.retain(|occurrence| {
                occurrence.case == case.name
                    && occurrence.source == RunPurpose::Ordinary
                    && occurrence.verdict() == Verdict::Invalid
            });
            grids.extend(case.grid.as_ref().map(|(grid, earlier)| SearchGrid {
                title,
                grid,
                covered: &case.tally.search,
                earlier,
                found,
            }));
        }
        grids
    }
}

/// Says how many combinations a case has covered; `None` if it is not a search.
fn coverage(case: &CaseResult) -> Option<String> {
    let (grid, mut with_earlier) = case.grid.clone()?;
    with_earlier.add(&case.tally.search);
    let (covered, all) = grid.count(&case.tally.search);
    let (ever, _) = grid.count(&with_earlier);
    let earlier = if ever > covered { format!(" ({ever} in all nights)") } else { String::new() };
    (all > 0)
        .then(|| format!("{covered} of {} of phase and fault{earlier}", count(all as usize, "combination")))
}

impl CaseResult {
    /// Names the rows of its grid that are empty. These sentences speak only of this search: another case may
    /// have tested the same phase.
    fn search_gaps(&self) -> Vec<String> {
        let mut gaps = Vec::new();
        for (reason, rows) in self.grid.iter().flat_map(|(grid, _)| grid.gaps(&self.tally.search)) {
            let number = count(rows.len(), "phase");
            let sentence = match reason {
                Gap::Untried => format!("this search needs a higher --budget to try {number}"),
                Gap::Missed => format!("the search has no proof that its faults hit {number}"),
                Gap::Invisible(fields) => format!("the description needs {fields} to show {number}"),
            };
            let names: Vec<_> = rows.iter().map(|row| &*row.name).collect();
            gaps.push(format!("{sentence}: {}", names.join(", ")));
        }
        gaps
    }

    /// All that its runs have tested, and the faults and phases that they have missed.
    pub(super) fn details(&self) -> Vec<String> {
        let tally = &self.tally;
        let counts = |kind, phrase: &dyn Fn(&str) -> Option<String>| {
            let mut items = Vec::new();
            for (name, times) in tally.covered.items(kind) {
                if times > 0
                    && let Some(phrase) = phrase(name)
                {
                    items.push(format!("{phrase} ×{times}"));
                }
            }
            items.join(" · ")
        };
        let named = |kind| counts(kind, &|name| Some(name.to_owned()));
        let event = |name: &str| Counter::find(name)?.phrase.map(str::to_owned);
        let exception = |name: &str| {
            Some(Exception::ALL.iter().find(|exception| exception.to_string() == name)?.phrase().to_owned())
        };

        let never = tally.covered.never(Dimension::Counters).into_iter().filter_map(event);
        let checkers = tally.checkers.iter().filter(|(_, checker)| checker.runs > 0);
        let first_error = tally.errors.first().and_then(|error| error.lines().next());
        let lines = [
            ("options", self.options.clone()),
            ("search", coverage(self).unwrap_or_default()),
            ("faults that took effect", named(Dimension::Faults)),
            ("counters", named(Dimension::Counters)),
            ("observed", counts(Dimension::Counters, &event)),
            ("never observed", never.into_iter().collect::<Vec<_>>().join(" · ")),
            ("runs by number of nodes", named(Dimension::Sizes)),
            ("runs by mode", named(Dimension::Modes)),
            ("runs by workload", named(Dimension::Workloads)),
            (
                "runs by checker",
                checkers
                    .map(|(name, checker)| format!("{name} ×{}", checker.runs))
                    .collect::<Vec<_>>()
                    .join(" · "),
            ),
            ("ignored", counts(Dimension::Exceptions, &exception)),
            (
                "runs stopped early, without a failure until then",
                if tally.cut_short > 0 { tally.cut_short.to_string() } else { String::new() },
            ),
            (
                "runs that ended with an error",
                first_error
                    .map(|first| format!("{}, such as {first}", tally.errors.len()))
                    .unwrap_or_default(),
            ),
        ];

        let mut details = Vec::new();
        for (label, text) in lines {
            if !text.is_empty() {
                details.push(format!("{label}: {text}"));
            }
        }
        details.extend(self.search_gaps());
        details.extend(tally.gaps());
        details
    }
}

impl Tally {
    fn gaps(&self) -> Vec<String> {
        let mut gaps = Vec::new();
        if let faults @ [_, ..] = &self.covered.never(Dimension::Faults)[..] {
            gaps.push(format!("planned, but never took effect: {}", faults.join(", ")));
        }
        gaps.extend(self.left_out.iter().flat_map(LeftOut::lines).map(|line| format!("left out {line}")));
        gaps
    }
}

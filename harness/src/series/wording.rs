//! The sentences about one case and about one failure, which the terminal, Markdown, HTML and JUnit reports share.
//!
//! The [parent module](super) defines the terms. A *case* is one variation of a test in a suite, and a *failure* collects the
//! *occurrences*, in single runs, of what seems to be one bug. [`super::summary`] contrasts the kinds of results, and `tracker`
//! explains replays, similar runs and what proves a fix.

use std::collections::BTreeSet;

use super::covered::Dimension;
use super::summary::{CaseOutcome, CaseResult, SeriesSummary};
use super::tally::Tally;
use super::tracker::{Source, State, TrackedFailure};
use crate::reproduce::record::FailureRecord;
use crate::spec::left_out::LeftOut;
use checkers::Exception;
use checkers::plain::one_line;
use checkers::text::{count, joined};
use checkers::timeline::Counter;

impl CaseResult {
    /// Its variation, such as `pre-vote=off`, or its name if it has none.
    pub(super) fn label(&self) -> &str {
        if self.case.variation.is_empty() { &self.name } else { &self.case.variation }
    }

    /// For a search: how many combinations it has covered, and its biggest gap. A combination is one fault in one phase, a
    /// situation of the cluster such as installing a snapshot.
    pub(super) fn coverage(&self) -> Option<String> {
        // `grid` has the possible combinations, `earlier` what earlier nights have covered, and `tally.search` what this series
        // has. `count` returns the number of covered combinations, and then the total.
        let (grid, earlier) = self.grid.as_ref()?;
        let mut text = grid.headline(&self.tally.search);
        if !earlier.is_empty() {
            let mut all = earlier.clone();
            all.add(&self.tally.search);
            text += &format!(" ({} with earlier nights)", grid.count(&all).0);
        }
        Some(text)
    }

    /// Says where the CPU time of a search went. It splits the same total in two independent ways: by process (the nodes or
    /// not), and by part of the run (the scripts, or startup and final checks). The second is an estimate from their durations.
    pub(super) fn time_spent(&self) -> Option<String> {
        let (grid, _) = self.grid.as_ref()?;
        let Tally { cpu_s, nodes_cpu_s, search, .. } = &self.tally;
        let percent = |part_s: f64| (100.0 * part_s / cpu_s.max(0.001)).min(100.0);
        let scripts = percent(grid.cpu_ms(search).sum::<u64>() as f64 / 1000.0);
        Some(format!(
            "{cpu_s:.0} CPU seconds, {:.0} % of them in the nodes; about {scripts:.0} % in the scenarios, the rest in startup and final checks",
            percent(*nodes_cpu_s)
        ))
    }

    /// What its runs have tested, and what not.
    pub(super) fn details(&self, verbose: bool) -> Vec<String> {
        let mut lines = Vec::new();
        lines.extend(self.coverage().map(|text| format!("Search: {text}")));
        for (label, text) in self.grid.iter().flat_map(|(grid, _)| grid.gaps(&self.tally.search)) {
            lines.extend((!text.is_empty()).then(|| format!("{label}: {text}")));
        }
        lines.extend(self.time_spent().map(|text| format!("Time: {text}")));
        [lines, details(&self.tally, verbose)].concat()
    }

    /// The known bugs that the case lists, each with the seconds until a run showed it.
    pub(super) fn finds(&self) -> impl Iterator<Item = (&String, Option<f64>)> {
        self.case.expect.finds.iter().flatten().map(|find| (find, self.discovery_times.found_after_s(find)))
    }

    /// Its outcome in a few words, for the table of cases. `hits` counts the runs with the expected violation.
    pub(super) fn result(&self) -> String {
        let Tally { hits, runs, .. } = self.tally;
        let words = match self.outcome {
            CaseOutcome::AsExpected if hits > 0 => return format!("found in {hits} of {runs}"),
            CaseOutcome::AsExpected => "as expected",
            CaseOutcome::Known => "accepted failures",
            CaseOutcome::Violated => "INVALID",
            CaseOutcome::Unknown => "UNKNOWN",
            CaseOutcome::Missed => "MISSED",
            CaseOutcome::Untested if runs == 0 => "NOT RUN",
            CaseOutcome::Untested => "TOO FEW RESULTS",
            // This is no error: the expected violation is optional, or this is one shard and the others may show it.
            CaseOutcome::Undecided if runs == 0 => "in other shards",
            CaseOutcome::Undecided => "not found",
            CaseOutcome::DoesNotApply => "does not apply",
        };
        words.to_owned()
    }

    /// Explains a case that has not met its expectation: what was expected, and why it has not got all its runs, if it has not.
    pub(super) fn expectation(&self, summary: &SeriesSummary) -> Vec<String> {
        let about = &summary.header.entries[self.case.entry].about;
        let expected =
            format!("expected: {}{}{about}", self.case.expect, if about.is_empty() { "" } else { "; " });
        // A planted bug can keep a cluster from booting, so the errors of such a case need not count as errors of the series,
        // and are shown here. Those of other cases are at the top of the report.
        let errors = self.tally.errors.iter().filter(|_| self.case.spec.cluster.bug.is_some());
        [expected].into_iter().chain(self.unfinished.iter().chain(errors).cloned()).collect()
    }
}

impl TrackedFailure {
    /// The verdict of an unresolved failure or the state of a resolved one, and then its system and its first symptom.
    pub(super) fn title(&self) -> String {
        let label =
            if self.state.fails_series() { self.verdict().to_string() } else { self.state.to_string() };
        format!("{label}: {}", self.record.failure.signature)
    }

    /// Describes the failure: its cause and the affected nodes, then what happened, and then the results of its replays.
    pub(super) fn lines(&self, summary: &SeriesSummary) -> Vec<String> {
        let FailureRecord { failure, nights, decision, .. } = &self.record;
        // The title names the first symptom of the failure, so take the details from an occurrence that begins with the same
        // one.
        let mut members = self.members.iter().map(|&member| &summary.tracker.occurrences[member]);
        let member = members.find(|member| member.failure.first_symptom() == failure.first_symptom());
        let example = member.map_or(failure, |member| &member.failure);
        let mut lines = vec![failure.cause()];
        // The details matter only while the bug is taken to be present: in every state but closed and fixed.
        if self.state <= State::Accepted {
            if !example.nodes.is_empty() {
                lines[0] += &format!("; affects {}", joined(&example.nodes, ", "));
            }
            lines.push(example.summary.clone());
            lines.extend(example.story.iter().cloned());
            lines.extend(failure.followed.iter().map(|symptom| format!("also: {symptom}")));
            let mut similar = BTreeSet::from_iter(self.record.similar.iter().flat_map(|run| &run.symptoms));
            similar.retain(|symptom| failure.symptoms().all(|own| own != *symptom));
            lines.extend(similar.iter().map(|symptom| format!("in a similar run: {symptom}")));
            // `self.search` here and `failure.rate` below are rates, which print as "3 of 20".
            lines.push(format!("in {} runs of this series", self.search));
        }
        lines.extend(member.map(|member| match member.source {
            // A short run without faults before the ordinary runs, which measures what the system supports.
            Source::Calibration => format!("in a calibration run of {}", member.case),
            _ => format!("seed {} of {}", example.seed, member.case),
        }));
        if failure.shrunk.is_some() && failure.rate.runs > 0 {
            lines.push(format!("its smallest scenario has failed in {} runs", failure.rate));
        }
        if summary.header.night().is_some() {
            let fixed = nights.fixed.as_ref().map(|date| format!(", fixed on {date}")).unwrap_or_default();
            lines.push(format!("first on {}, last on {}{fixed}", nights.first, nights.last));
        }
        lines.extend(decision.iter().map(|decision| format!("reason: {}", decision.reason)));
        lines.extend(self.replays.lines().iter().map(|line| format!("replay {line}")));
        lines.extend(
            self.why_not_fixed(summary.tracker.has_history).map(|reason| format!("not fixed: {reason}")),
        );
        [lines, self.remarks.clone()].concat()
    }

    /// Why a failure that has not occurred tonight does not count as fixed; `None` if it has occurred, or is closed or fixed.
    /// The reasons mirror the conditions for a fix in `Tracker::after_replays`.
    fn why_not_fixed(&self, has_history: bool) -> Option<String> {
        let FailureRecord { failure, nights, .. } = &self.record;
        if self.state > State::Accepted || !self.members.is_empty() || self.replays.has_recurred() {
            return None;
        }
        let reason = match failure.rate.passes_for_fix() {
            // A fix needs a replay of the recorded plan with its original seed, and a conclusive replay with a new seed.
            _ if !self.replays.has_recorded_and_varied() => "too few of its replays have ended with a result",
            None => {
                // Only replays with a new seed ("new randomness") measure the rate. Without a hit, it may be arbitrarily low,
                // so no number of passes is enough.
                "it has never recurred with new randomness, so replays cannot prove a fix; a person can close it"
            }
            // The description and its files, including the programs, are the build. An unchanged build still has the bug.
            _ if !self.has_changed => "neither the description nor a file that it names has changed",
            _ if !has_history => {
                "without the state of earlier nights (--history), no failure counts as fixed"
            }
            // The only condition left concerns the runs that were grouped with this failure by resemblance alone.
            Some(needed) if nights.passes >= needed => "the plans of its similar runs have not passed yet",
            Some(needed) => &format!(
                "{} of the {needed} replays that its failure rate requires have passed",
                nights.passes
            ),
        };
        Some(reason.to_owned())
    }
}

/// Says what the runs have tested, and what not. `verbose` adds all counters and checkers by their identifiers.
pub(super) fn details(tally: &Tally, verbose: bool) -> Vec<String> {
    let items = |kind| tally.covered.0.get(&kind).into_iter().flatten();
    let counts = |kind| {
        let covered = items(kind).filter(|(_, times)| **times > 0);
        covered.map(|(name, times)| format!("{name} {times}")).collect::<Vec<_>>().join(", ")
    };
    let mut lines = Vec::new();
    let mut add = |label: &str, text: &str| {
        if !text.is_empty() {
            lines.push(format!("{label}: {}", one_line(text)));
        }
    };
    let installed = counts(Dimension::Faults);
    add("Faults that took effect", if installed.is_empty() { "none" } else { &installed });
    add("Planned, but never took effect", &tally.covered.never(Dimension::Faults).join(", "));
    let (mut observed, mut never) = (Vec::new(), Vec::new());
    for (name, &times) in items(Dimension::Counters) {
        match Counter::find(name).and_then(|counter| counter.phrase) {
            Some(phrase) if times > 0 => observed.push(format!("{phrase} ×{times}")),
            Some(phrase) => never.push(phrase),
            None => {}
        }
    }
    add("Observed", &observed.join(" · "));
    add("Never observed", &never.join(" · "));
    let speeds = items(Dimension::Speeds).map(|(speed, runs)| {
        let unit = if speed == "stepped" { "" } else { "× speed" };
        format!("{speed}{unit} in {}", count(*runs as usize, "run"))
    });
    add("Clocks", &Vec::from_iter(speeds).join(", "));
    let sizes = items(Dimension::Sizes).map(|(nodes, runs)| {
        format!("{} in {}", count(nodes.parse().unwrap_or(0), "node"), count(*runs as usize, "run"))
    });
    add("Cluster size", &Vec::from_iter(sizes).join(", "));
    add("Runs by workload", &counts(Dimension::Workloads));
    if verbose {
        add("Counters (`harness list counters`)", &counts(Dimension::Counters));
        add("Counters that stayed 0", &tally.covered.never(Dimension::Counters).join(", "));
        let judged = tally
            .checkers
            .iter()
            .filter(|(_, checker)| checker.runs > 0)
            .map(|(name, checker)| format!("{name} {}", checker.runs));
        add("Runs by checker", &Vec::from_iter(judged).join(", "));
    }
    add("Not checked in any run", &tally.not_checked().join("; "));
    let ignored = Exception::ALL.iter().filter_map(|exception| {
        let times = tally.covered.times(Dimension::Exceptions, &exception.to_string());
        (times > 0).then(|| format!("{} ×{times}", exception.phrase()))
    });
    add("Ignored", &Vec::from_iter(ignored).join(" · "));
    for line in tally.left_out.iter().flat_map(LeftOut::lines) {
        add("Left out", &line);
    }
    if tally.cut_short > 0 {
        add("Runs stopped early, without a failure until then", &tally.cut_short.to_string());
    }
    if !tally.errors.is_empty() {
        add("Runs that ended with an error", &tally.errors.len().to_string());
    }
    lines
}

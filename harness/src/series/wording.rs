//! What all reports say about one case, and about one failure.

use std::collections::BTreeSet;

use super::covered::Dimension;
use super::summary::{CaseOutcome, CaseResult, SeriesSummary};
use super::tally::Tally;
use super::tracker::{Entry, Source, State};
use crate::reproduce::record::FailureRecord;
use crate::spec::left_out::LeftOut;
use checkers::plain::one_line;
use checkers::text::{count, joined};

impl CaseResult {
    pub(super) fn label(&self) -> &str {
        if self.case.variation.is_empty() { &self.name } else { &self.case.variation }
    }

    /// For a search: how much it has covered, and what is missing most.
    pub(super) fn coverage(&self) -> Option<String> {
        let (grid, earlier) = self.grid.as_ref()?;
        let mut text = grid.headline(&self.tally.search);
        if !earlier.is_empty() {
            let mut all = earlier.clone();
            all.add(&self.tally.search);
            text += &format!(" ({} with earlier nights)", grid.count(&all).0);
        }
        Some(text)
    }

    /// Says where the processor time of a search went.
    pub(super) fn time_spent(&self) -> Option<String> {
        let (grid, _) = self.grid.as_ref()?;
        let Tally { cpu_s, nodes_cpu_s, search, .. } = &self.tally;
        let percent = |part_s: f64| (100.0 * part_s / cpu_s.max(0.001)).min(100.0);
        let scripts = percent(grid.cpu_ms(search).sum::<u64>() as f64 / 1000.0);
        Some(format!(
            "{cpu_s:.0} processor seconds, {:.0} % of them in the nodes; about {scripts:.0} % in the scripts, and the rest in boots, endings and final reads",
            percent(*nodes_cpu_s)
        ))
    }

    /// What its runs have tested, and what not.
    pub(super) fn details(&self) -> Vec<String> {
        let mut lines = Vec::new();
        lines.extend(self.coverage().map(|text| format!("Search: {text}")));
        for (label, text) in self.grid.iter().flat_map(|(grid, _)| grid.gaps(&self.tally.search)) {
            lines.extend((!text.is_empty()).then(|| format!("{label}: {text}")));
        }
        lines.extend(self.time_spent().map(|text| format!("Time: {text}")));
        [lines, details(&self.tally)].concat()
    }

    /// The finds that the system is known to have, each with the seconds until it was shown.
    pub(super) fn finds(&self) -> impl Iterator<Item = (&String, Option<f64>)> {
        self.case.expect.finds.iter().flatten().map(|find| (find, self.growth.found_after_s(find)))
    }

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
            CaseOutcome::Open if runs == 0 => "in other shards",
            CaseOutcome::Open => "not found",
        };
        words.to_owned()
    }

    pub(super) fn expectation(&self, summary: &SeriesSummary) -> Vec<String> {
        let about = &summary.header.entries[self.case.entry].about;
        let expected =
            format!("expected: {}{}{about}", self.case.expect, if about.is_empty() { "" } else { "; " });
        let errors = self.tally.errors.iter().filter(|_| self.case.spec.cluster.bug.is_some());
        [expected].into_iter().chain(self.unfinished.iter().chain(errors).cloned()).collect()
    }
}

impl Entry {
    pub(super) fn title(&self) -> String {
        let label = if self.state.is_red() { self.verdict().to_string() } else { self.state.to_string() };
        format!("{label}: {}", self.record.failure.signature)
    }

    /// Its cause and its nodes come first, then what happened, and then what the series has done about it.
    pub(super) fn lines(&self, summary: &SeriesSummary) -> Vec<String> {
        let FailureRecord { failure, nights, decision, .. } = &self.record;
        // The text below the title must be about the same symptom.
        let mut members = self.members.iter().map(|&member| &summary.tracker.occurrences[member]);
        let member = members.find(|member| member.failure.lead() == failure.lead());
        let example = member.map_or(failure, |member| &member.failure);
        let mut lines = vec![failure.cause()];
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
            lines.push(format!("in {} runs of this series", self.search));
        }
        lines.extend(member.map(|member| match member.source {
            Source::Trial => format!("in a trial of the calibration of {}", member.case),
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

    /// Why a failure that has not occurred tonight does not count as fixed.
    fn why_not_fixed(&self, has_history: bool) -> Option<String> {
        let FailureRecord { failure, nights, .. } = &self.record;
        if self.state > State::Accepted || !self.members.is_empty() || self.replays.has_recurred() {
            return None;
        }
        let reason = match failure.rate.passes_for_fix() {
            _ if !self.replays.have_both_kinds() => "too few of its replays have ended with a result",
            None => {
                "it has never recurred with new randomness, so replays cannot prove a fix; a person can close it"
            }
            _ if !self.has_changed => "neither the description nor a file that it names has changed",
            _ if !has_history => "a night without a history calls nothing fixed",
            Some(needed) if nights.passes >= needed => "the plans of its similar runs have not passed yet",
            Some(needed) => {
                &format!("{} of the {needed} replays that its rate requires have passed", nights.passes)
            }
        };
        Some(reason.to_owned())
    }
}

pub(super) fn details(tally: &Tally) -> Vec<String> {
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
    add("Installed faults", if installed.is_empty() { "none" } else { &installed });
    add("Planned, but never installed", &tally.covered.never(Dimension::Faults).join(", "));
    add("Covered", &counts(Dimension::Counters));
    add("Never covered", &tally.covered.never(Dimension::Counters).join(", "));
    let speeds =
        items(Dimension::Speeds).map(|(speed, runs)| format!("{speed} in {}", count(*runs as usize, "run")));
    add("Speed", &Vec::from_iter(speeds).join(", "));

    let sizes =
        items(Dimension::Sizes).map(|(nodes, runs)| format!("{nodes} in {}", count(*runs as usize, "run")));
    add("Nodes", &Vec::from_iter(sizes).join(", "));
    add("Runs by workload", &counts(Dimension::Workloads));

    let judged = tally
        .checkers
        .iter()
        .filter(|(_, checker)| checker.runs > 0)
        .map(|(name, checker)| format!("{name} {}", checker.runs));
    add("Runs by checker", &Vec::from_iter(judged).join(", "));
    add("Not checked in any run", &tally.not_checked().join("; "));
    add("Excused", &counts(Dimension::Exceptions));
    for line in tally.left_out.iter().flat_map(LeftOut::lines) {
        add("Not covered", &line);
    }
    if tally.cut_short > 0 {
        add("Runs cut short, without a failure until then", &tally.cut_short.to_string());
    }
    if !tally.errors.is_empty() {
        add("Runs without a verdict", &tally.errors.len().to_string());
    }
    lines
}

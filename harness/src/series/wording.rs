//! The sentences about one case and about one failure, which the terminal, Markdown, HTML and JUnit reports share.
//!
//! The [parent module](super) defines the terms. A *case* is one variation of a test in a suite, and a *failure* collects the
//! *occurrences*, in single runs, of what seems to be one bug. [`super::summary`] contrasts the kinds of results.

use std::collections::BTreeSet;
use std::time::Duration;

use super::covered::Dimension;
use super::summary::{CaseOutcome, CaseResult, SeriesSummary, hits};
use super::tally::Tally;
use crate::failures::{Failure, Mismatch, Source, State, is_too_noisy};
use crate::results::run_dir::start_of_day;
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

/// The verdict of an open failure or else its state, and then its system and its first violation.
pub(super) fn title(Failure { state, example, .. }: &Failure) -> String {
    let label = if *state == State::Open { example.verdict().to_string() } else { state.to_string() };
    format!("{label}: {}", example.title())
}

impl SeriesSummary {
    /// Describes a failure: its cause, what happened, how often, and why it is open.
    pub(super) fn describe(&self, failure: &Failure) -> Vec<String> {
        let (example, lead) = (&failure.example, failure.example.lead());
        let mut lines = vec![example.cause(), lead.summary.clone()];
        if !lead.nodes.is_empty() {
            lines[0] += &format!("; affects {}", joined(&lead.nodes, ", "));
        }
        lines.extend(lead.story.iter().cloned());
        lines.extend(example.violations[1..].iter().map(|violation| format!("also: {}", violation.title)));
        let runs: u64 = self.cases.iter().map(|case| case.tally.runs).sum();
        lines.push(format!("in {} of {runs} runs of this series", hits(failure)));
        lines.push(match example.source {
            Source::Calibration => format!("in a calibration run of {}", example.case),
            Source::Ordinary | Source::Other => format!("seed {} of {}", example.seed, example.case),
        });
        lines.extend(
            example.reproduction.rate.map(|rate| format!("its smallest scenario has failed in {rate} runs")),
        );
        lines.extend(failure.occurrences().filter_map(|own| self.observations.remarks.get(&own.id)).cloned());
        if self.header.night().is_some() && failure.state == State::Open {
            let first = failure.occurrences().map(|own| &own.night).min().unwrap_or(&example.night);
            lines.push(format!("first on {first}, last on {}", example.night));
            lines.extend(self.replay_lines(failure));
            lines.extend(self.near_misses(failure));
        }
        lines
    }

    fn replay_lines(&self, failure: &Failure) -> Vec<String> {
        // Shrinking may have given the failure another example since its replays.
        let replays =
            failure.earlier.iter().flat_map(|own| self.observations.replays_of(&own.name()).lines());
        let mut lines = Vec::from_iter(replays.map(|line| format!("replay {line}")));
        if !failure.new.is_empty() {
            return lines;
        }
        if lines.is_empty() {
            lines.push("not replayed: there was no time left, or another shard replays it".to_owned());
        }
        let last = &failure.example.night;
        let since = self.history.nights.iter().filter(|night| night.night > *last).chain([&self.night]);
        let passes: usize =
            since.filter_map(|night| night.passes.get(&failure.name())).map(|&own| own as usize).sum();
        if passes > 0 {
            let caveat = if failure.example.reproduction.rate.is_none() {
                ", but its failure rate was never measured"
            } else {
                ""
            };
            lines.push(format!(
                "passed {} since {last}{caveat}; if you have fixed it, close it",
                count(passes, "replay")
            ));
        }
        lines
    }

    /// Says why the committed files that nearly apply to an open failure do not.
    fn near_misses(&self, failure: &Failure) -> BTreeSet<String> {
        let saved = &self.observations.saved;
        let mut lines = BTreeSet::new();
        for occurrence in failure.occurrences() {
            for violation in &occurrence.violations {
                let key = &violation.key;
                for (file, regression) in saved.regressions_of(occurrence, violation) {
                    lines.insert(format!(
                        "{file} has closed it up to {}, and it has occurred again",
                        regression.closed.0
                    ));
                }
                for (file, rule) in &saved.rules {
                    let reason = match &rule.mismatches(occurrence, violation, &self.night.night)[..] {
                        [Mismatch::System] => format!("it names the system {}", rule.system),
                        [Mismatch::Kind] => format!("it does not list the kind {}", key.kind),
                        [] | [Mismatch::System | Mismatch::Kind, ..] => continue,
                        [Mismatch::Message, ..] => {
                            format!("the message of {} is `{}`", key.kind, key.message)
                        }
                        [Mismatch::Log, ..] => "no kept line of the logs has its pattern".to_owned(),
                        [Mismatch::Faults(missing), ..] => format!(
                            "{} had not taken effect before",
                            joined(&Vec::from_iter(missing), " and ")
                        ),
                        [Mismatch::Expired(date), ..] => format!("it expired on {date}"),
                    };
                    lines.insert(format!("the rule in {file} does not match: {reason}"));
                }
            }
        }
        lines
    }

    /// The reasons, apart from its failures and its cases, why a night cannot be green.
    pub(super) fn gaps(&self) -> Vec<String> {
        let mut gaps = Vec::new();
        for (file, replays) in self.regressions.iter().filter(|(_, replays)| !replays.is_conclusive()) {
            let reason = replays.lines().into_iter().next().unwrap_or("it has not run".to_owned());
            gaps.push(format!("the regression scenario {file} has tested nothing ({reason}); edit it, or replace it by a rule"));
        }
        match self.noise.filter(|noise| is_too_noisy(*noise)) {
            Some((_, 0)) => gaps.push("no run has ended; raise --budget, or shorten the runs".to_owned()),
            Some((inconclusive, runs)) => gaps
                .push(format!("{inconclusive} of {runs} runs were inconclusive, and a night allows a third")),
            None => {}
        }
        gaps
    }

    /// What a reader of a night must know, although it does not change the status.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(
            self.history.losses.iter().map(|loss| format!("part of the history is lost: {loss}")),
        );
        if let Some(last) = self.history.nights.last()
            && start_of_day(&last.night).map(|day| day + Duration::from_hours(24))
                < start_of_day(&self.night.night)
        {
            lines.push(format!(
                "the history ends on {}; it lacks the failures of any night since",
                last.night
            ));
        }
        if !self.lost_faults.is_empty() {
            let faults = joined(&Vec::from_iter(&self.lost_faults), ", ");
            lines.push(format!(
                "earlier nights could inject {faults}; `harness doctor` says why this machine cannot"
            ));
        }
        for (file, rule) in &self.observations.saved.rules {
            lines.extend(
                rule.unknown_names().iter().map(|name| format!("{file}: there is no kind or fault `{name}`")),
            );
        }
        lines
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
    if let Some(first) = tally.errors.first().and_then(|error| error.lines().next()) {
        add("Runs that ended with an error", &format!("{}, such as {first}", tally.errors.len()));
    }
    lines
}

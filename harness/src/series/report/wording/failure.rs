//! What a report says about one failure: what happened, why, how often, and what a person can do next.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use checkers::Verdict;
use evidence::text::{count, joined};
use systems::shell::quoted;

use super::Reader;
use crate::failures::{Failure, Mismatch, Occurrence, RunPurpose, SeriesVerdict, State, SymptomKey};
use crate::report::series::{Item, Labelled};
use crate::reproduce::listing::is_in_checkout;
use crate::series::journal::{Shard, examples};
use crate::series::night::books::{count_runs, hits};
use crate::series::report::summary::SeriesSummary;

/// The number of nights for which the page shows whether a failure has occurred.
const NIGHTS_SHOWN: usize = 10;

impl SeriesSummary {
    pub(super) fn failure_item(&self, failure: &Failure, directory: &Path, reader: Reader<'_>) -> Item {
        let example = &failure.example;
        let lead = failure.example.lead();
        let caption = if example.is_shrunk() { "Smallest scenario" } else { "All steps before the failure" };
        if lead.symptom == SymptomKey::lost_history() {
            return self.loss_item(failure, reader);
        }
        if lead.symptom.is_untested_promise() {
            return self.untested_item(failure, reader);
        }

        let mut item = Item {
            verdict: Some(match (failure.state, example.verdict()) {
                (State::Open, Verdict::Invalid) => SeriesVerdict::Invalid,
                (State::Open, _) => SeriesVerdict::Unknown,
                _ => SeriesVerdict::Known,
            }),
            title: self.failure_title(failure),
            lines: vec![lead.summary.clone()],
            story_title: String::new(),
            story: lead.story.clone(),
            more: self.failure_details(failure),
            commands: self.commands(failure, directory, reader),
            scenario: Some((caption, example.reproduction.scenario.clone()))
                .filter(|(_, text)| !text.is_empty()),
            nights: Vec::new(),
            example: examples::linked(directory, &failure.name),
        };

        // If the failure has also occurred without the reason for a hint, that is not its explanation.
        if failure.occurrences().all(|occurrence| occurrence.lead().hint.is_some()) {
            item.lines.extend(lead.hint.clone());
        }
        item.more.retain(|line| Some(line) != lead.hint.as_ref());

        let mut earlier = self.failures.iter().take_while(|other| other.name != failure.name);
        if let Some(twin) =
            earlier.find(|other| other.state == failure.state && are_twins(&other.example, example))
        {
            item.lines.push(format!("it shrinks to the same faults and harm as {}", twin.name));
            item.story.clear();
            item.scenario = None;
        }

        if example.test().is_some() {
            item.story_title = self.story_title(failure);
        }
        if self.is_of_tests() {
            item.commands.sort_by_key(|(purpose, _)| *purpose != "explain");
        }
        if self.header.is_night() && failure.state == State::Open {
            self.add_nights(failure, &mut item);
        }
        item
    }

    /// Describes what is lost of the history. There is no run to replay, and no acceptance may accept it.
    fn loss_item(&self, failure: &Failure, reader: Reader<'_>) -> Item {
        let losses = failure.occurrences().map(|occurrence| occurrence.lead().summary.clone());
        let advice =
            "a failure may have been forgotten: look for it in the earlier reports, and then close this one";
        Item {
            verdict: Some(SeriesVerdict::Unknown),
            commands: vec![self.settle("close", failure, reader)],
            ..Item::new("part of the history is lost", losses.take(3).chain([advice.to_owned()]).collect())
        }
    }

    /// Describes a promise that a night could not test. It has no run, and ends by itself when it is tested.
    fn untested_item(&self, failure: &Failure, reader: Reader<'_>) -> Item {
        let is_open = failure.state == State::Open;
        let lead = failure.example.lead();
        Item {
            verdict: Some(if is_open { SeriesVerdict::Unknown } else { SeriesVerdict::Known }),
            commands: is_open.then(|| self.settle("accept", failure, reader)).into_iter().collect(),
            ..Item::new(format!("{}: {}", failure.example.system, lead.title), vec![lead.summary.clone()])
        }
    }

    fn failure_title(&self, failure: &Failure) -> String {
        let system = &failure.example.system;
        let title = match failure.example.test() {
            Some(_) => self.title_in_tests(failure),
            None => self.title_with_cause(failure),
        };
        if self.systems() == *system { title } else { format!("{system}: {title}") }
    }

    /// One line: what has failed, why, and how often.
    fn title_with_cause(&self, failure: &Failure) -> String {
        let example = &failure.example;
        let lead = failure.example.lead();
        let on =
            if lead.nodes.is_empty() { String::new() } else { format!(" on {}", joined(&lead.nodes, ", ")) };

        let seen = match hits(failure) {
            // The history has only the first occurrence of an accepted failure.
            0 if failure.new.is_empty() && failure.state == State::Accepted => "not seen tonight".to_owned(),
            0 if failure.new.is_empty() => format!("last seen on {}", example.night),
            0 if example.source == RunPurpose::Calibration => "seen in a calibration run".to_owned(),
            0 => "seen only in replays, shrinking or stopped runs".to_owned(),
            hits => format!("seen in {hits} of {}", self.runs()),
        };

        let cause = if example.is_shrunk() || lead.is_doubt || !example.needed().is_empty() {
            example.cause()
        } else if example.shrunk.is_some() {
            "partly shrunk".to_owned()
        } else {
            "not shrunk".to_owned()
        };
        let settings = match &example.notable_settings()[..] {
            [] => String::new(),
            settings => format!(" · with {}", settings.join(", ")),
        };

        format!("{}{settings} · {cause} · {seen}", example.headline(&on))
    }

    fn failure_details(&self, failure: &Failure) -> Vec<String> {
        let example = &failure.example;
        let lead = failure.example.lead();
        let mut lines = lead.circumstances.clone();
        for violation in &example.violations[1..] {
            lines.push(format!("also: {}", violation.title));
        }
        lines.push(format!("symptom: {}", lead.symptom));
        let scenario = if example.shrunk.is_some() { "the shrunk scenario of " } else { "" };
        lines.push(format!("seed {} of {scenario}{}", example.seed, example.case));
        if let Some(calibration) =
            failure.new.iter().find(|occurrence| occurrence.source == RunPurpose::Calibration)
        {
            lines.push(format!("it has occurred in a calibration run of {}", calibration.case));
        }
        if let Some(rate) = example.reproduction.rate {
            lines.push(format!("its smallest scenario has failed in {rate} runs"));
        }
        for occurrence in failure.occurrences() {
            lines.extend(self.observations.remarks.get(&occurrence.id).cloned());
        }
        lines
    }

    /// Adds since when a failure is open, and why it still is.
    fn add_nights(&self, failure: &Failure, item: &mut Item) {
        let first = failure
            .occurrences()
            .map(|occurrence| &occurrence.night)
            .min()
            .unwrap_or(&self.books.tonight.night);
        if *first != self.books.tonight.night {
            item.title += &format!(" · open since {first}");
        } else if !self.books.earlier.nights.is_empty() {
            item.title += " · new tonight";
        }

        let replays = self.observations.replays_of_failure(failure).lines();
        let replays: Vec<_> = replays.iter().map(|line| format!("replay {line}")).collect();
        if failure.new.is_empty() {
            let system = &failure.example.system;
            let without_replay = if self.observations.retired.contains(system) {
                format!("not replayed: no entry runs {system}")
            } else if self.observations.unselected.contains(system) {
                format!("not replayed: none of the selected entries runs {system}")
            } else if failure.example.reproduction.retired {
                "not replayed: it has no scenario that a correct store would pass".to_owned()
            } else if !failure.example.awaits.is_empty() {
                "not replayed: its tests have not all run alone yet".to_owned()
            } else {
                "not replayed: there was no time left, or another shard replays it".to_owned()
            };
            item.lines.push(self.passes(failure).or(replays.last().cloned()).unwrap_or(without_replay));
        }
        for occurrence in &failure.new {
            let Some(comparison) = self.observations.comparisons.get(&occurrence.id) else { continue };
            // The commands of the report name the example, which can be a run in real time.
            let subject = if occurrence.id == failure.example.id { "" } else { "another run had it too; " };
            // Without privileges, each failure would have the same remark.
            let mut earlier = self
                .failures
                .iter()
                .take_while(|other| other.name != failure.name)
                .flat_map(|other| &other.new);
            let is_new =
                earlier.all(|other| self.observations.comparisons.get(&other.id) != Some(comparison));
            if is_new { &mut item.lines } else { &mut item.more }.push(format!("{subject}{comparison}"));
        }
        item.more.extend(replays.into_iter().filter(|line| !item.lines.contains(line)));
        item.lines.extend(self.near_misses(failure));

        // The number of failed ordinary runs in each night; `None` if the failure has not occurred at all.
        let mut nights = BTreeMap::new();
        for night in failure.occurrences().map(|occurrence| &occurrence.night).collect::<BTreeSet<_>>() {
            let ordinary =
                failure.occurrences().filter(|occurrence| occurrence.source == RunPurpose::Ordinary);
            nights.insert(night, Some(count_runs(ordinary.filter(|occurrence| occurrence.night == *night))));
        }
        for summary in self.books.earlier.nights.iter().chain([&self.books.tonight]) {
            let runs = nights.entry(&summary.night).or_default();
            *runs = summary.hits.get(&failure.name).copied().max(*runs);
        }
        for (&night, runs) in nights.iter().skip(nights.len().saturating_sub(NIGHTS_SHOWN)) {
            let occurred = runs.map(|runs| if runs == 0 { "seen".to_owned() } else { count(runs, "run") });
            item.nights.push((night.clone(), occurred));
        }
    }

    /// Says how many replays have passed since the last occurrence, if any have.
    fn passes(&self, failure: &Failure) -> Option<String> {
        let last = &failure.example.night;
        let since =
            self.books.earlier.nights.iter().filter(|night| night.night > *last).chain([&self.books.tonight]);
        let passes: u32 = since.filter_map(|night| night.passes.get(&failure.name)).sum();
        let caveat = if failure.example.reproduction.rate.is_none() {
            ", but its failure rate was never measured"
        } else {
            ""
        };
        let replays = count(passes as usize, "replay");
        (passes > 0).then(|| format!("passed {replays} since {last}{caveat}; if you have fixed it, close it"))
    }

    /// In a night, the second command is the likely way to make the next night pass.
    fn commands(&self, failure: &Failure, directory: &Path, reader: Reader<'_>) -> Vec<Labelled> {
        // The names of a shard are not final.
        let is_whole = self.header.shard == Shard::WHOLE;
        let example = match reader {
            Reader::Here(results) if !is_whole || results != Path::new("results") => {
                quoted(directory.join(examples::path(&failure.name)))
            }
            Reader::Here(_) | Reader::Anywhere => failure.name.clone(),
        };
        let plain = |command| (command, format!("harness {command} {example}"));
        let mut commands = vec![plain("replay")];
        if is_whole && self.header.is_night() {
            let [accept, close] = ["accept", "close"].map(|command| self.settle(command, failure, reader));
            commands.extend(match failure.state {
                State::Open if failure.new.is_empty() => vec![close, accept],
                State::Open => vec![accept, close],
                State::Accepted | State::Closed => vec![close],
            });
        }
        if !failure.example.is_shrunk() && !failure.example.lead().is_doubt {
            commands.push(plain("shrink"));
        }
        commands.extend(examples::linked(directory, &failure.name).map(|_| plain("explain")));
        commands
    }

    /// The command `accept` or `close` for a failure.
    fn settle(&self, command: &'static str, failure: &Failure, reader: Reader<'_>) -> Labelled {
        let mut text = format!("harness {command} {} REASON", failure.name);
        if let Reader::Here(results) = reader
            && results != Path::new("results")
        {
            text += &format!(" --results {}", quoted(results));
        }
        if !is_in_checkout(self.saved()) {
            text += &format!(" --saved {}", quoted(self.saved()));
        }
        (command, text)
    }

    /// Says why the committed files that nearly apply to an open failure do not.
    fn near_misses(&self, failure: &Failure) -> BTreeSet<String> {
        let saved = &self.observations.saved;
        let mut lines = BTreeSet::new();
        for occurrence in failure.occurrences() {
            for violation in &occurrence.violations {
                let symptom = &violation.symptom;
                for (file, regression) in &saved.regressions {
                    let has_recurred = violation.regression.as_ref() == Some(&regression.failure);
                    let is_alike = regression.signature.matches(occurrence, violation);
                    if has_recurred {
                        lines.insert(format!("the regression scenario {file} has failed"));
                    } else if is_alike && occurrence.despite.contains(&regression.failure) {
                        lines.insert(format!(
                            "{file} closed a failure like this one, but it has occurred again"
                        ));
                    } else if is_alike {
                        lines.insert(format!("{file} closes only {}", regression.failure));
                    }
                }

                for (file, acceptance) in &saved.acceptances {
                    let reason =
                        match &acceptance.mismatches(occurrence, violation, &self.books.tonight.night)[..] {
                            [Mismatch::System] => format!("it names the system {}", acceptance.system),
                            [Mismatch::Kind] => format!("it does not list the kind {}", symptom.kind),
                            [] | [Mismatch::System | Mismatch::Kind, ..] => continue,
                            [Mismatch::Message, ..] => {
                                format!("the message of {} is `{}`", symptom.kind, symptom.message)
                            }
                            [Mismatch::Log, ..] => {
                                "none of the saved log lines matches its pattern".to_owned()
                            }
                            [Mismatch::Faults(missing), ..] => format!(
                                "{} had not taken effect before",
                                joined(&missing.iter().collect::<Vec<_>>(), " and ")
                            ),
                            [Mismatch::Settings(missing), ..] => {
                                format!(
                                    "the run did not have {}",
                                    joined(&missing.iter().collect::<Vec<_>>(), " and ")
                                )
                            }
                            [Mismatch::Test(name), ..] => format!("its `settings` do not have test={name}"),
                            [Mismatch::Regression(name), ..] => {
                                format!("its `regressions` do not list {name}")
                            }
                            [Mismatch::Expired(date), ..] => format!("it expired on {date}"),
                        };
                    lines.insert(format!("the acceptance in {file} does not match: {reason}"));
                }
            }
        }
        lines
    }
}

/// Whether two shrunk failures would tell the same story.
fn are_twins(one: &Occurrence, other: &Occurrence) -> bool {
    let essence = |it: &Occurrence| (it.system.clone(), it.faults.clone(), it.lead().symptom.clone());
    one.is_shrunk() && other.is_shrunk() && essence(one) == essence(other)
}

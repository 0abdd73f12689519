//! Measures: numbers about a run that can be compared between runs, such as the rise of the term, the number of
//! leader changes, or the longest time without a write.
//!
//! A measure is not a verdict. The measured time begins when the clients and the nemesis start, after the setup of the
//! cluster.

use evidence::Evidence;
use evidence::Observable;
use evidence::TraceCoverage;
use evidence::disturbance::disturbances;
use evidence::gaps;
use evidence::history::trace::Place;
use evidence::history::trace::{Role, TraceEvent};
use evidence::history::{Completion, Phase, Time, is_write};
use evidence::leadership::leadership_intervals;
use serde::{Deserialize, Serialize};

use crate::client::lost_writes::CHECKER as LOST_WRITES;
use crate::finding::Budget;

/// One number about a run.
#[derive(Clone, Copy, Debug)]
pub struct Measure {
    /// The name of the measure in tables and JSON. If the measure has a unit, the name ends with the unit.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// Computes the value; `None` if the run does not contain the data.
    of: fn(&MeasuredRun<'_>) -> Option<f64>,
}

/// All measures, in the order in which tables show them.
pub const MEASURES: &[Measure] = &[
    Measure {
        name: "term_rise",
        about: "increase of the highest term of any node",
        of: |run| {
            let has_terms = run.evidence.expectations.trace_coverage != TraceCoverage::LeadersWithoutTerms;
            run.traced(MeasuredRun::term_rise).filter(|_| has_terms)
        },
    },
    Measure {
        name: "leader_changes",
        about: "elections won",
        of: |run| {
            run.traced(|run| run.count(|event| matches!(event, TraceEvent::Role { role: Role::Leader, .. })))
        },
    },
    Measure {
        name: "elections",
        about: "campaigns: votes of nodes for themselves",
        of: |run| run.voted(MeasuredRun::elections),
    },
    Measure {
        name: "votes",
        about: "votes, including those of candidates for themselves",
        of: |run| {
            // Some logs show only the campaigns.
            let is_foreign = |(place, event): (Place<'_>, &TraceEvent)| matches!(event, TraceEvent::Vote { candidate, .. } if *candidate != place.node());
            let has_all = run.evidence.expectations.trace_coverage.is_everything()
                || run.evidence.events().any(is_foreign);
            run.traced(|run| run.count(is_vote)).filter(|_| has_all)
        },
    },
    Measure {
        name: "leaderless_ms",
        about: "time without a running node that considers itself leader, until the final heal",
        of: |run| run.traced(MeasuredRun::leaderless_ms),
    },
    Measure {
        name: "two_leaders_ms",
        about: "time with several running nodes that consider themselves leader, until the final heal",
        of: |run| run.traced(MeasuredRun::two_leaders_ms),
    },
    Measure {
        name: "write_gap_ms",
        about: "the longest time without an acknowledged write on any node",
        of: |run| Some(run.write_gap_ms(run.began)),
    },
    Measure {
        name: "outage_ms",
        about: "like write_gap_ms, but without the gaps that ended before the first fault",
        of: |run| {
            let first_fault = disturbances(run.evidence).iter().map(|known| known.began).min()?;
            Some(run.write_gap_ms(first_fault))
        },
    },
    Measure {
        name: "stable_after_ms",
        about: "time from the last heal to the last won election; 0 if there was no election after the heal",
        of: |run| run.traced(MeasuredRun::stable_after_ms),
    },
    Measure { name: "ok_operations", about: "acknowledged operations", of: |run| Some(run.ok_operations()) },
    Measure {
        name: "checked_writes",
        about: "acknowledged writes whose keys were read at the end",
        of: |run| run.writes("acknowledged writes"),
    },
    Measure {
        name: "lost_writes",
        about: "checked writes that the final reads through all nodes missed",
        of: |run| run.writes("lost writes"),
    },
];

/// Returns the measure called `name`.
pub fn find(name: &str) -> Option<&'static Measure> {
    MEASURES.iter().find(|measure| measure.name == name)
}

/// A measure and its value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Measured {
    /// The name of the measure.
    pub measure: String,
    /// The value; `None` if the run does not contain the data, for example without traces.
    pub value: Option<f64>,
}

/// Computes every measure of a run, in time linear in the size of the evidence.
pub fn measure(evidence: &Evidence) -> Vec<Measured> {
    let history = &evidence.history;
    let began = history.phase_start(Phase::Drive).unwrap_or(0);
    let ended = history.phase_start(Phase::FinalReads).unwrap_or_else(|| history.last_time());
    let is_traced = evidence.shows_leaders() && gaps::in_logs(evidence).is_none();
    let run = MeasuredRun { evidence, began, ended, is_traced };
    MEASURES
        .iter()
        .map(|measure| Measured { measure: measure.name.to_owned(), value: (measure.of)(&run) })
        .collect()
}

/// A run, and the period in which the run is measured.
struct MeasuredRun<'a> {
    evidence: &'a Evidence,
    began: Time,
    ended: Time,
    /// Whether the traces show the leaders, completely and in time.
    is_traced: bool,
}

impl MeasuredRun<'_> {
    /// Computes a value from the traces. Without traces, the value is unknown (`None`) instead of 0.
    fn traced(&self, of: fn(&Self) -> f64) -> Option<f64> {
        if !self.is_traced {
            return None;
        }
        let mut began = self.began;
        // The first election belongs to the boot, even if its line is read after the first request.
        if self.evidence.expectations.trace_coverage == TraceCoverage::Leadership
            && let Some(first) = leadership_intervals(self.evidence).first()
        {
            began = began.max(first.from + 1).min(self.ended);
        }
        Some(of(&Self { began, ..*self }))
    }

    /// Computes a value from the votes in the traces. If the traces contain no votes, the value is unknown (`None`)
    /// instead of 0.
    fn voted(&self, of: fn(&Self) -> f64) -> Option<f64> {
        let shows_votes = self.evidence.expectations.trace_coverage.is_everything()
            || self.evidence.expectations.observables.contains(&Observable::Candidate)
            || self.events().any(|(_, event)| is_vote(event));
        self.traced(of).filter(|_| shows_votes)
    }

    /// Returns all trace events with their times.
    fn events(&self) -> impl Iterator<Item = (Time, &TraceEvent)> {
        self.evidence.traces.iter().flat_map(|trace| self.evidence.timed(trace))
    }

    fn count(&self, matches: fn(&TraceEvent) -> bool) -> f64 {
        let within = self.events().filter(|(at, _)| (self.began..=self.ended).contains(at));
        within.filter(|(_, event)| matches(event)).count() as f64
    }

    fn elections(&self) -> f64 {
        let times = self.evidence.traces.iter().flat_map(|trace| self.evidence.campaigns(trace.node()));
        times.filter(|at| (self.began..=self.ended).contains(at)).count() as f64
    }

    fn term_rise(&self) -> f64 {
        let highest = |until: Time| {
            let terms =
                self.events().filter(|(at, _)| *at <= until).filter_map(|(_, event)| event.entered_term());
            terms.max().unwrap_or(0)
        };
        (highest(self.ended) - highest(self.began)) as f64
    }

    fn leaderless_ms(&self) -> f64 {
        let until = self.evidence.history.phase_start(Phase::Recovery).unwrap_or(self.ended);
        let intervals = leadership_intervals(self.evidence);
        let (mut led_until, mut leaderless) = (self.began, 0);
        for interval in intervals {
            let (from, end) = (interval.from.min(until), interval.until.min(until));
            leaderless += from.saturating_sub(led_until);
            led_until = led_until.max(end);
        }
        millis(leaderless + until.saturating_sub(led_until))
    }

    fn two_leaders_ms(&self) -> f64 {
        let until = self.evidence.history.phase_start(Phase::Recovery).unwrap_or(self.ended);
        let (mut led_until, mut shared_until, mut shared) = (0, self.began, 0);
        for interval in leadership_intervals(self.evidence) {
            // Count the part of this interval during which an earlier leader still led, without the time that was
            // already counted.
            let (from, end) = (interval.from.max(shared_until), interval.until.min(led_until).min(until));
            shared += end.saturating_sub(from);
            shared_until = shared_until.max(end);
            led_until = led_until.max(interval.until);
        }
        millis(shared)
    }

    /// Returns the longest gap between acknowledged writes that ends at `since` or later.
    fn write_gap_ms(&self, since: Time) -> f64 {
        let mut acknowledged = vec![self.began];
        let writes = self.evidence.history.operations().iter().filter(|operation| is_write(operation));
        acknowledged.extend(writes.filter_map(|operation| operation.completed_at));
        acknowledged.retain(|at| (self.began..=self.ended).contains(at));
        acknowledged.push(self.ended);
        acknowledged.sort_unstable();
        let gaps = acknowledged.windows(2).filter(|pair| pair[1] >= since);
        millis(gaps.map(|pair| pair[1] - pair[0]).max().unwrap_or(0))
    }

    fn stable_after_ms(&self) -> f64 {
        let healed = disturbances(self.evidence).iter().filter_map(|known| known.ended).max();
        let Some(healed) = healed else { return 0.0 };
        let won = self.events().filter(|(at, event)| {
            matches!(event, TraceEvent::Role { role: Role::Leader, .. }) && *at <= self.ended
        });
        let last = won.map(|(at, _)| at).max().unwrap_or(0);
        millis(last.saturating_sub(healed))
    }

    /// Returns a count of the checker `lost-writes`, or `None` if this checker cannot judge the run.
    fn writes(&self, kind: &str) -> Option<f64> {
        let finding = (LOST_WRITES.applies)(self.evidence)
            .then(|| LOST_WRITES.check(self.evidence, Budget::default()))?;
        finding.checked.get(kind).map(|&count| count as f64)
    }

    fn ok_operations(&self) -> f64 {
        let operations = self.evidence.history.operations().iter();
        operations.filter(|operation| matches!(operation.completion, Some(Completion::Ok(_)))).count() as f64
    }
}

fn is_vote(event: &TraceEvent) -> bool {
    matches!(event, TraceEvent::Vote { .. })
}

fn millis(time: Time) -> f64 {
    time as f64 / 1e6
}

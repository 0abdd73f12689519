//! What had happened to the affected nodes before a symptom.
//!
//! One run cannot show which fault a failure needs; that takes more runs without the fault. So these
//! sentences state facts, and do not name a cause.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use evidence::LEASE_RATE_PERCENT;
use evidence::disturbance::Disturbance;
use evidence::history::trace::{PreVoteAnswer, SnapshotOrigin, TraceEvent};
use evidence::history::{Event, NodeId, RunStage, Source, Time};
use evidence::text::log_lines::{is_logged_error, is_warning, printable, readable};
use evidence::text::{count, names, seconds};

use super::ViolationCase;
use super::counterexample::describe;
use super::narrative::{links, settings};
use crate::finding::{DamageKind, Extent, Violation, ViolationKind};

/// The maximum number of faults, files or nodes that are named. The others are counted.
const NAMED_MAX: usize = 3;
/// Maximum length of a quoted error, in characters.
const QUOTE_CHARS: usize = 240;
/// A refusal leaves nothing behind, so it is listed only from this time before the onset.
const RECENT_NS: Time = 2_000_000_000;

/// A violation with its surroundings.
pub(super) struct Circumstances<'a> {
    pub(super) case: &'a ViolationCase<'a>,
    pub(super) violation: &'a Violation,
    pub(super) extent: &'a Extent,
}

impl Circumstances<'_> {
    /// Returns the sentences, the most telling first.
    pub(super) fn sentences(&self) -> Vec<String> {
        let Some(&node) = self.extent.nodes.first() else { return Vec::new() };
        let error = self.last_error(node);
        let mut sentences: Vec<_> = self.milestones(node).into_iter().collect();

        // The violation of a crash already quotes its message.
        if self.violation.kind.damage_kind() != DamageKind::Crash
            && let Some((at, text)) = error
        {
            sentences.push(format!(
                "Last {} of {node}, by {}: {}",
                if is_warning(text) { "warning" } else { "error" },
                seconds(at),
                printable(&readable(text), QUOTE_CHARS)
            ));
        }

        if let Some((is_telling, damage)) = self.damage(node, error.map_or("", |(_, text)| text)) {
            sentences.insert(if is_telling { 0 } else { sentences.len() }, damage);
        } else {
            // A voter that loses a file makes other nodes fail.
            let members = self.case.evidence.expectations.nodes.iter();
            sentences.extend(members.filter_map(|&other| Some(self.damage(other, "")?.1)).take(NAMED_MAX));
        }

        sentences.extend(self.drift());
        sentences.extend(self.client_error());
        sentences.extend(
            self.extent.nodes.iter().take(NAMED_MAX).skip(1).filter_map(|&other| self.milestones(other)),
        );
        sentences
    }

    /// Lists the faults in force at the proof, and then those that had ended. Those since the onset come
    /// first, then those that hit the affected node, and among them the nearest to the onset.
    pub(super) fn faults(&self) -> Vec<String> {
        let Extent { ref nodes, onset_ns, proven_ns } = *self.extent;
        let near = self.near();
        let mut faults: Vec<_> = self
            .case
            .faults
            .iter()
            .filter(|fault| !fault.is_unexpected_exit() && fault.began <= proven_ns)
            .collect();
        faults.sort_by_key(|fault| {
            let hits = !fault.effect.is_empty() && fault.nodes.iter().any(|node| nodes.contains(node));
            let distance = fault.ended.filter(|ended| *ended < near).unwrap_or(fault.began).abs_diff(near);
            (!fault.touches(onset_ns, proven_ns), !hits, distance)
        });
        let (during, before): (Vec<_>, _) =
            faults.into_iter().partition(|fault| fault.touches(proven_ns, proven_ns));
        let mut sentences = Vec::new();
        for (label, faults) in [("Active faults", during), ("Earlier faults", before)] {
            let phrases = faults.into_iter().map(|fault| self.fault(fault));
            sentences.extend(list(phrases.collect()).map(|list| format!("{label}: {list}.")));
        }
        sentences
    }

    /// Says that a clock fault has broken an assumption of the system, such as that of its leases.
    fn drift(&self) -> Option<String> {
        let is_drift = |fault: &Disturbance| {
            fault.touches(self.extent.onset_ns, self.extent.proven_ns)
                && !fault.effect.skewed.is_empty()
                && fault.effect.impaired.is_empty()
                && !fault.effect.only_time_of_day
                && !is_tolerable(fault)
        };
        (self.case.evidence.expectations.relies_on_clocks && self.case.faults.iter().any(is_drift))
            .then(|| "The system assumes a bound on clock drift, and a fault exceeded that bound.".to_owned())
    }

    /// Says how to declare a lease, if one would explain the violation: a leader has answered a stale read
    /// after its successor was elected while the harness moved their clocks apart.
    pub(super) fn undeclared_lease(&self) -> Option<String> {
        let kind = self.violation.kind;
        let is_stale = matches!(kind, ViolationKind::StaleRead | ViolationKind::StaleReadOrLostWrite);
        let expected = &self.case.evidence.expectations;
        // The calibration would have found a lease.
        let was_measured = expected.raft.is_some_and(|raft| raft.longest_election_ms.is_some());
        if !is_stale || expected.relies_on_clocks || was_measured {
            return None;
        }
        let read = self.case.last_read()?;
        let read_at = read.invoked_ns;
        // A leader answers by itself, but a follower may have forwarded the read to the oldest one.
        let leaders = self.case.leaders_between(read_at, read_at);
        let old = *leaders.iter().find(|leader| Some(leader.node) == read.node).or(leaders.first())?;
        let new = self.case.leaders.iter().find(|new| new.term > old.term && new.from <= read_at)?;
        let is_drift = |fault: &Disturbance| {
            !fault.effect.skewed.is_empty()
                && !fault.effect.only_time_of_day
                && !is_tolerable(fault)
                && fault.touches(new.from, read_at)
        };
        self.case.faults.iter().any(is_drift).then(|| {
            "The harness had moved the clocks apart, which no lease survives. If your store means to serve reads \
             under a lease, add `lease_reads = true` to `settings` in the description, because this run did not \
             measure the lease. A timeout after which a leader steps down is no lease."
                .to_owned()
        })
    }

    /// The onset, or the time of the proof if the onset is unknown.
    fn near(&self) -> Time {
        if self.extent.onset_ns == 0 { self.extent.proven_ns } else { self.extent.onset_ns }
    }

    fn fault(&self, fault: &Disturbance) -> String {
        let has_led = self
            .case
            .leaders_between(fault.began, fault.began)
            .iter()
            .any(|leader| fault.nodes == [leader.node]);
        let role = if has_led { "the leader " } else { "" };
        let end = fault
            .ended
            .filter(|ended| *ended < self.extent.proven_ns)
            .map(|ended| format!(" to {}", seconds(ended)));
        // A partition that involves every node is identified only by its links.
        let hits_all = fault.nodes.len() == self.case.evidence.expectations.topology().all().len();
        let target = match links(&fault.effect.cut) {
            Some(cut) if hits_all => format!("on {cut}"),
            _ => format!("of {role}{}", names(&fault.nodes)),
        };
        format!(
            "{} {target} from {}{}",
            settings(self.case.evidence, fault),
            seconds(fault.began),
            end.unwrap_or_default()
        )
    }

    /// Describes the last power loss that damaged a file which the node's error names, or else the last one
    /// that damaged any. Also returns whether it is telling: most power losses damage a file that the node
    /// can do without.
    fn damage(&self, node: NodeId, error: &str) -> Option<(bool, String)> {
        let mut losses = Vec::new();
        for (_, event) in self.case.evidence.history.incidents() {
            let Event::Fault { began, fault, receipt, effect, .. } = event else { continue };
            if *began > self.extent.proven_ns {
                continue;
            }
            if effect.wiped.contains(&node) {
                losses.clear();
            }

            let files = receipt
                .evidence
                .iter()
                .filter(|seen| seen.source == Source::DiskLoss && seen.node == Some(node));
            losses.extend(files.map(|file| (mentions(error, &file.subject), *began, fault, file)));
        }

        // Prefer a file that the error mentions, and then the latest loss.
        losses.sort_by_key(|&(mentions, began, ..)| Reverse((mentions, began)));
        let &(mentions, began, fault, _) = losses.first()?;
        let what = if mentions > 0 {
            format!("a file that the error of {node} mentions")
        } else {
            format!("files of {node}")
        };
        let same = losses.iter().filter(|loss| loss.1 == began);
        let files = list(same.map(|(.., file)| format!("{} ({})", file.subject, file.seen)).collect())?;

        let mut answered =
            self.case.evidence.history.operations().iter().filter(|operation| operation.reply().is_some());
        let has_served_since = answered.any(|operation| {
            operation.node == Some(node) && (began..self.extent.onset_ns).contains(&operation.invoked_at)
        });

        Some((
            mentions > 0 || !has_served_since,
            format!("The {fault} at {} damaged {what}: {}.", seconds(began), files.trim()),
        ))
    }

    /// Lists the last event of each kind that changes what a node can do, the latest first.
    fn milestones(&self, node: NodeId) -> Option<String> {
        let evidence = self.case.evidence;
        let mut kinds = BTreeMap::new();
        let mut has_started = false;
        let mut members = None;

        // The first election has refusals too, but they say nothing about the faults.
        let start = evidence.history.stage_start(RunStage::Drive).unwrap_or(0);
        let recent = self.near().saturating_sub(RECENT_NS).max(start);

        for (place, event) in
            evidence.events().filter(|(place, _)| evidence.time(*place) <= self.extent.proven_ns)
        {
            let by = place.node();
            let mut is_installed = false;
            let is_old = evidence.time(place) < recent;
            let text = match *event {
                TraceEvent::VoteRefused { .. } | TraceEvent::PreVoteAnswer { .. } if is_old => continue,
                TraceEvent::VoteRefused { candidate } if candidate == node => {
                    format!("is refused a vote by {by}")
                }
                TraceEvent::PreVoteAnswer { candidate, answer, .. }
                    if candidate == Some(node) && answer != PreVoteAnswer::Granted =>
                {
                    format!("is refused a PreVote by {by}")
                }
                TraceEvent::SnapshotSent { to, .. } if to == node => format!("is sent a snapshot by {by}"),
                _ if by != node => continue,
                TraceEvent::Boot { .. } if std::mem::replace(&mut has_started, true) => "restarts".to_owned(),
                TraceEvent::Snapshot { index, origin, .. } => {
                    is_installed = origin == SnapshotOrigin::Installed;
                    // A log may not show the index.
                    let end = if index == 0 { String::new() } else { format!(" up to {index}") };
                    format!("{} a snapshot{end}", if is_installed { "installs" } else { "takes" })
                }
                TraceEvent::PreVoteAnswer { candidate, answer, .. } if answer != PreVoteAnswer::Granted => {
                    candidate
                        .map_or("refuses a PreVote".to_owned(), |to| format!("refuses a PreVote to {to}"))
                }
                TraceEvent::VoteRefused { .. } | TraceEvent::Truncate { .. } | TraceEvent::Reset => {
                    describe(evidence, event)
                }
                // Each boot repeats the configuration, and the first one builds it.
                TraceEvent::Members { .. } | TraceEvent::Voters { .. }
                    if members.replace(event) != Some(event)
                        && self.may_change_members(evidence.time(place)) =>
                {
                    describe(evidence, event)
                }
                _ => continue,
            };

            kinds
                .entry((event.name(), by == node, is_installed))
                .or_insert_with(Vec::new)
                .push((evidence.time(place), text));
        }

        let mut last: Vec<_> =
            kinds.values().filter_map(|all| Some((all.iter().max()?, all.len()))).collect();
        last.sort();
        let phrases = last.into_iter().rev().map(|((at, text), times)| match times {
            1 => format!("{text} at {}", seconds(*at)),
            _ => format!("{text} at {} (the last of {times})", seconds(*at)),
        });
        phrases.reduce(|all, next| format!("{all}; {next}")).map(|all| format!("{node} {all}."))
    }

    fn may_change_members(&self, at: Time) -> bool {
        self.case.faults.iter().any(|fault| fault.began <= at && !fault.effect.removed.is_empty())
    }

    /// Returns the fatal message or the last error of the process that the node had when the violation was
    /// proven.
    fn last_error(&self, node: NodeId) -> Option<(Time, &str)> {
        let evidence = self.case.evidence;
        let proven = self.extent.proven_ns;
        let boots = evidence
            .of_node(node)
            .filter(|(_, event)| matches!(event, TraceEvent::Boot { .. }))
            .map(|(at, _)| at);

        // A process may have died before it traced its boot.
        let kills = self
            .case
            .faults
            .iter()
            .filter(|fault| !fault.is_unexpected_exit() && fault.effect.down.contains(&node))
            .map(|fault| fault.began);
        let started = boots.chain(kills).filter(|at| *at <= proven).max().unwrap_or(0);

        // A node has served despite its warnings before the first fault, such as those about the settings of
        // the kernel.
        let first_fault =
            self.case.faults.iter().find(|fault| !fault.is_unexpected_exit()).map_or(0, |fault| fault.began);
        let errors = evidence.history.incidents().iter().filter_map(|(_, event)| match event {
            Event::NodeError { time, panic: false, text, .. } if *time < first_fault && is_warning(text) => {
                None
            }
            Event::NodeError { time, node: of, panic, text }
                if *of == node && (*panic || is_logged_error(text)) =>
            {
                Some((*time, &**text))
            }
            Event::UnexpectedExit { time, node: of, cause, .. } if *of == node && !cause.is_empty() => {
                Some((*time, &**cause))
            }
            _ => None,
        });
        errors.rev().find(|(at, _)| (started..=proven).contains(at))
    }

    /// Quotes the most frequent error of the clients during a stall. The errors of a node under a fault say
    /// nothing.
    fn client_error(&self) -> Option<String> {
        let stall = self.violation.stall?;
        let mut errors = BTreeMap::<&str, usize>::new();
        for operation in self.case.evidence.history.operations() {
            if let (Some(reason), Some(node), Some(at)) =
                (operation.reason(), operation.node, operation.completed_at)
                && self.extent.nodes.contains(&node)
                && (stall.from..=stall.until).contains(&at)
                && !self.case.is_under_fault(node, operation.invoked_at)
            {
                *errors.entry(&reason.text).or_default() += 1;
            }
        }
        let (reason, times) = errors.into_iter().max_by_key(|&(_, times)| times)?;
        Some(format!(
            "Most frequent error of the clients, {}: {}",
            count(times, "time"),
            printable(reason, QUOTE_CHARS)
        ))
    }
}

/// Returns how many of the last parts of a path are words of a node's message. A node may know its files by
/// other directories than the disk does, and the files of several directories may have the same name.
fn mentions(text: &str, path: &str) -> usize {
    let words = text
        .split(|c: char| !c.is_alphanumeric() && !"-_.".contains(c))
        .map(|word| word.trim_end_matches('.'));
    path.rsplit('/').take_while(|part| !part.is_empty() && words.clone().any(|word| word == *part)).count()
}

fn list(mut items: Vec<String>) -> Option<String> {
    let more = items.split_off(items.len().min(NAMED_MAX)).len();
    if more > 0 {
        items.push(format!("and {more} more"));
    }
    (!items.is_empty()).then(|| items.join("; "))
}

/// Whether a fault only slows clocks by an amount that every lease must tolerate.
fn is_tolerable(fault: &Disturbance) -> bool {
    fault.effect.clock_rate_percent.is_some_and(|percent| (LEASE_RATE_PERCENT..=100).contains(&percent))
}

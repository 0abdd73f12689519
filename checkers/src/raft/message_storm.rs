//! Message storms: a node sends another node far more messages than their work explains.
//!
//! Two nodes that answer each other endlessly violate no safety rule and may even serve clients. The checker compares
//! the `messages` events of each link with a generous estimate for the same period.

use std::collections::{BTreeMap, BTreeSet};

use evidence::history::trace::{Place, Trace, TraceEvent, TraceLine};
use evidence::history::{NodeId, Time};
use evidence::text::seconds;
use evidence::{Evidence, Exception, TraceCoverage};

use super::conditions::{Conditions, SECOND, Window, affects_link};
use super::{Anomalies, without_settings};
use crate::finding::{AnomalyKind, Budget, Checker, Finding, Opportunities, Symptom};

/// The numbers of consecutive messages that are judged together. The larger ones outweigh snapshots and backlogs.
const WINDOWS: [u64; 3] = [800, 3000, FLOOD];
/// In a simulated run, nothing explains this many messages within a second.
const FLOOD: u64 = 9000;

/// Messages that are always allowed, for elections and for the search for the place where two logs match.
const BASE: u64 = 300;
const PER_HEARTBEAT: u64 = 3;
const PER_OPERATION: u64 = 2;
const PER_READ: u64 = 2;
const PER_ENTRY: u64 = 3;
const PER_SNAPSHOT: u64 = 800;
/// The factor for links that lose, reorder or duplicate messages.
const IMPAIRED_FACTOR: u64 = 8;
/// The factor for heartbeats under a skewed clock. The history does not record the rate of the clock.
const SKEWED_FACTOR: u64 = 100;

pub(crate) const CHECKER: Checker = Checker {
    name: "message-storm",
    about: "no node sends far more messages than heartbeats, operations, entries and snapshots explain",
    promise: Some("no message storm"),
    symptom: Symptom::NeedlessMessages,
    needs: TraceCoverage::Everything,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let Some(run) = &Conditions::exact(evidence) else { return without_settings(evidence) };
    let mut anomalies = Anomalies::new(evidence);
    let mut reported = BTreeSet::new();
    let links = links(evidence);
    for (&(from, to), marks) in &links {
        let one = from.min(to);
        let other = from.max(to);
        let mut needs_fault = false;
        let found = storm(run, [from, to], marks, &mut needs_fault);
        if needs_fault && found.is_none() {
            anomalies.excuse(Exception::MessagesUnderFault, 1);
        }
        if let Some((first, last)) = found
            && reported.insert((one, other))
        {
            let until = seconds(last.at);
            let sent = last.sent - first.sent;
            let text = vec![
                format!("message storm between {one} and {other} from {}", seconds(first.at)),
                format!(
                    "until {until}, {from} sent {sent} messages to {to}, far more than heartbeats, operations, entries and snapshots explain"
                ),
            ];
            anomalies.add_text(AnomalyKind::EndlessExchange, None, &[first.place, last.place], text);
        }
    }
    anomalies
        .finding(
            Opportunities::new(links.len(), "no node counted its messages"),
            "no message storm".to_owned(),
        )
        .with_checked("links", links.len())
}

/// A `messages` event, with the number of messages on its link so far.
#[derive(Clone, Copy)]
struct SentSoFar<'a> {
    place: Place<'a>,
    at: Time,
    sent: u64,
}

/// Returns the marks of each pair of sender and receiver.
fn links(evidence: &Evidence) -> BTreeMap<(NodeId, NodeId), Vec<SentSoFar<'_>>> {
    let mut links = BTreeMap::<_, Vec<SentSoFar<'_>>>::new();
    for (place, event) in evidence.events() {
        if let TraceEvent::Messages { to, count } = *event {
            let marks = links.entry((place.node(), to)).or_default();
            let sent = marks.last().map_or(0, |mark| mark.sent).saturating_add(count);
            marks.push(SentSoFar { place, at: evidence.time(place), sent });
        }
    }
    links
}

/// Returns the ends of the first window of a link that contains too many messages.
fn storm<'a>(
    run: &Conditions<'_>,
    link: [NodeId; 2],
    marks: &[SentSoFar<'a>],
    needs_fault: &mut bool,
) -> Option<(SentSoFar<'a>, SentSoFar<'a>)> {
    let mut windows = (0..marks.len()).flat_map(|end| {
        WINDOWS.into_iter().filter_map(move |size| {
            let start =
                marks[..end].partition_point(|mark| marks[end].sent - mark.sent >= size).checked_sub(1)?;
            Some((marks[start], marks[end], &marks[start..=end]))
        })
    });
    let (first, last, window) = windows.find(|(first, last, _)| {
        !is_explained(
            run,
            link,
            Window { from: first.at, until: last.at },
            last.sent - first.sent,
            needs_fault,
        )
    })?;
    // The window may begin with the slower traffic before the storm.
    let gap_mean = last.at.saturating_sub(first.at) / (window.len() as u64 - 1);
    let onset = window.windows(2).find(|pair| pair[1].at <= pair[0].at + gap_mean);
    Some((onset.map_or(first, |pair| pair[0]), last))
}

/// Returns whether a correct node can send `sent` messages in the period. Tries the cheapest explanations first.
/// Sets `needs_fault` if the usual work does not explain them.
fn is_explained(
    run: &Conditions<'_>,
    link: [NodeId; 2],
    period: Window,
    sent: u64,
    needs_fault: &mut bool,
) -> bool {
    if run.settings.simulated && sent >= FLOOD && period.until <= period.from + SECOND {
        return false;
    }
    let heartbeats =
        |period: Window| PER_HEARTBEAT * (period.until.saturating_sub(period.from) / run.heartbeat);
    let routine = |period| BASE + heartbeats(period) + PER_OPERATION * run.operations(period).len() as u64;
    let mut period = Window { from: period.from.saturating_sub(run.slack), ..period };
    if sent <= routine(period) || sent <= routine(period) + work(run, link, period) {
        return true;
    }
    // A node answers all messages at once that a fault, or a series of faults, has held back.
    let faults = |period| run.faults(period).filter(|fault| affects_link(fault, link[0], link[1]));
    while let Some(earlier) = faults(period).find(|fault| fault.began < period.from) {
        period.from = earlier.began;
    }
    let concerns = |nodes: &BTreeSet<NodeId>| link.iter().any(|node| nodes.contains(node));
    let mut explained = routine(period) + work(run, link, period);
    *needs_fault |= sent > explained;
    if faults(period).any(|fault| concerns(&fault.effect.skewed)) {
        explained += SKEWED_FACTOR * heartbeats(period);
    }
    if faults(period).any(|fault| concerns(&fault.effect.impaired)) {
        explained *= IMPAIRED_FACTOR;
    }
    sent <= explained
}

/// Returns the number of messages that the reads of all nodes, and the entries and snapshots of the link explain.
fn work(run: &Conditions<'_>, link: [NodeId; 2], period: Window) -> u64 {
    let mut reads = 0;
    let mut entries_max = 0;
    for trace in &run.evidence.traces {
        let mut appended = 0;
        for line in run.lines(trace, period) {
            match &line.event {
                TraceEvent::Read { .. } => reads += 1,
                TraceEvent::Append { entries, .. } if link.contains(&trace.node()) => {
                    appended += entries.len() as u64;
                }
                _ => {}
            }
        }
        entries_max = entries_max.max(appended);
    }
    let sent = match link.map(|node| run.evidence.traces.iter().find(|trace| trace.node() == node)) {
        [Some(one), Some(other)] => snapshots(run, one, other, period) + snapshots(run, other, one, period),
        _ => 0,
    };
    PER_READ * reads + PER_ENTRY * entries_max + PER_SNAPSHOT * sent
}

/// Returns how often `sender` can have sent a snapshot to `receiver` in the period. A transfer starts again with each
/// newer snapshot, term or boot. Further `snapshot_sent` events do not count, because a storm can consist of them.
fn snapshots<'a>(run: &Conditions<'a>, sender: &'a Trace, receiver: &'a Trace, period: Window) -> u64 {
    let begins = |line: &&TraceLine| matches!(line.event, TraceEvent::SnapshotSent { to, .. } if to == receiver.node());
    let Some(latest) = run.lines(sender, Window { from: 0, ..period }).iter().rfind(begins) else { return 0 };
    let before = run.lines(receiver, Window { from: run.time(latest), until: period.from });
    let mut installed = before.iter().skip_while(|line| !matches!(line.event, TraceEvent::Restore { .. }));
    if installed.any(|line| matches!(line.event, TraceEvent::Append { .. })) {
        return 0;
    }
    let newer =
        run.lines(sender, period).iter().filter(|line| matches!(line.event, TraceEvent::Snapshot { .. }));
    let resets = |line: &&TraceLine| matches!(line.event, TraceEvent::Boot { .. } | TraceEvent::Term { .. });
    1 + newer.chain(run.lines(receiver, period).iter().filter(resets)).count() as u64
}

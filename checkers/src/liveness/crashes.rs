//! Crashes: no node may exit on its own.
//!
//! If a node panics, the run is invalid, even if its process keeps running. A node often panics because another violation
//! has corrupted its state. If a node exits for another reason, for example because the machine has no memory left, the run
//! proves nothing about the node, and the verdict is unknown.
//!
//! A node may shut itself down while a fault makes its disk fail: after a failed sync, the node cannot know what the disk
//! contains. The history states whether such an end was deliberate or a crash.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use crate::evidence::Evidence;
use crate::evidence::disturbance::disturbances;
use crate::finding::{ANOMALIES_MAX, Anomaly, AnomalyKind, Budget, Checker, Finding, Suspect, Symptom};
use crate::history::{Event, NodeId, Time};
use crate::text::log_lines::{is_error, printable};
use crate::text::{count, seconds};

/// The time that a node may need to stop after an error of its disk. It may print a backtrace first.
pub const STOP_AFTER_DISK_ERROR_NS: Time = 5_000_000_000;
/// The maximum length of a log line in the summary.
const QUOTE_CHARS: usize = 160;

pub(crate) const CHECKER: Checker = Checker {
    name: "crashes",
    about: "no node panics, crashes or exits on its own",
    symptom: Symptom::Crash,
    suspect: Some(Suspect::SkewedClock),
    needs_plan: false,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let mut crashes = Vec::new();
    let mut others = Vec::new();
    let mut exited = BTreeSet::new();
    let mut stopped = 0;
    let known = LazyCell::new(|| disturbances(evidence));
    for &(index, ref event) in evidence.history.incidents() {
        if let Event::NodeError { time, node, panic: true, text } = event
            && !is_fatal(evidence, *node, *time)
        {
            // A panic after a disk error is first recorded as an error, in case the node stops on purpose.
            let is_same = |event: &Event| matches!(event, Event::NodeError { node: of, text: line, .. } if of == node && line == text);
            let (index, first) = evidence
                .history
                .incidents()
                .iter()
                .find(|(_, event)| is_same(event))
                .map_or((index, event), |(index, event)| (*index, event));
            let text = vec![format!("{node} panicked at {}: {text}", seconds(first.time()))];
            let events = vec![evidence.history.locate(index)];
            crashes.push(Anomaly {
                at: Some(first.time()),
                ..Anomaly::new(AnomalyKind::NodePanicked, text, events)
            });
        }
        let Event::Death { time, node, status, crash, log } = event else { continue };
        // The harness may notice the death of a node only after a disk fault was healed. So use the time at which
        // the node died.
        let died = known.iter().find(|death| death.event == index).map_or(*time, |death| death.began);
        let mut on_its_disk = known
            .iter()
            .filter(|fault| fault.effect.faulty_disk.contains(node) && fault.effect.sync_delay_ms.is_none());
        if !*crash
            && on_its_disk.any(|fault| fault.touches(died.saturating_sub(STOP_AFTER_DISK_ERROR_NS), died))
        {
            stopped += 1;
            continue;
        }
        let mut text = vec![format!("{node} died at {} with {status}", seconds(*time))];
        text.extend(log.iter().map(|line| format!("{node}: {line}")));
        let kind = if *crash { AnomalyKind::NodeCrashed } else { AnomalyKind::NodeExitedWithoutACrash };
        let anomaly =
            Anomaly { at: Some(*time), ..Anomaly::new(kind, text, vec![evidence.history.locate(index)]) };
        exited.insert(node);
        if *crash { crashes.push(anomaly) } else { others.push(anomaly) }
    }
    let deaths = crashes.len() + others.len();
    let finding = if crashes.is_empty() && !others.is_empty() {
        let (death, log) = others[0].text.split_first().expect("the first line describes the death");
        let reason = log.iter().rfind(|line| is_error(line)).or(log.last());
        let reason =
            reason.map(|line| format!("; log of {}", printable(line, QUOTE_CHARS))).unwrap_or_default();
        let summary = format!("{} exited without a crash: {death}{reason}", count(exited.len(), "node"));
        others.truncate(ANOMALIES_MAX);
        Finding { anomalies: others, ..Finding::unknown(summary) }
    } else {
        Finding::from_all(crashes, "no node crashed")
    };
    finding.with_checked("deaths", deaths).with_checked("nodes stopped by their disks", stopped)
}

/// Returns whether the node crashed when it logged a panic. The crash is then reported instead of the panic.
fn is_fatal(evidence: &Evidence, panicked: NodeId, at: Time) -> bool {
    evidence.history.incidents().iter().any(|(_, event)| {
        matches!(*event, Event::Death { time, node, crash: true, .. } if node == panicked && time.abs_diff(at) <= STOP_AFTER_DISK_ERROR_NS)
    })
}

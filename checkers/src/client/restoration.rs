//! Restoration: a cluster that was restored from a backup has every write that was acknowledged before the backup began.
//!
//! The updates after the backup are lost by design. This checker counts them, and measures the time until the restored
//! cluster acknowledges an update. The checkers `availability` and `recovery` limit this time.
//!
//! This checker detects missing writes in registers, sets and lists. The checkers of consistency detect them in all
//! objects, because [`evidence::restorations`] gives them the history of each cluster.

use evidence::Evidence;
use evidence::history::{History, Object, Operation, Time, by_key, is_write};
use evidence::restorations::{Restored, restorations, view};
use evidence::text::{count, seconds};

use crate::client::lost_writes::{Shown, written};
use crate::finding::{
    Budget, Checker, Finding, Opportunities, UnknownReason, Violation, ViolationKind, Workloads,
};

pub(crate) const CHECKER: Checker = Checker {
    name: "restoration",
    about: "a restored cluster has every write that was acknowledged before its backup began; later updates are counted as lost",
    applies: |evidence| !restorations(&evidence.history).is_empty(),
    workloads: Workloads::Each,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let history = &evidence.history;
    let all = restorations(history);
    let Some(last) = all.last() else {
        return Finding::unknown(UnknownReason::NotExercised, "not checked: the cluster was not restored");
    };
    let of_cluster = |(index, restored)| missing_write(&view(history, &all, index + 1), restored);
    let violations = all.iter().enumerate().filter_map(of_cluster).collect::<Vec<_>>();

    let updates = || history.operations().iter().filter(|operation| is_write(operation));
    let (mut kept, mut uncertain, mut lost) = (0, 0, 0);
    for update in updates().filter(|update| update.invoked_at <= last.ended) {
        if all.iter().any(|restored| restored.discards(update)) {
            lost += 1;
        } else if all.iter().any(|restored| restored.overlaps(restored.backup_began, update)) {
            uncertain += 1;
        } else {
            kept += 1;
        }
    }
    let resumed = |restored: &Restored| {
        let later = updates().filter(|update| update.invoked_at > restored.ended);
        Some(later.filter_map(|update| update.completed_at).min()? - restored.began)
    };
    if violations.is_empty() && (kept == 0 || resumed(last).is_none()) {
        let when = if kept == 0 { "before the backup" } else { "after the restoration" };
        return Finding::unknown(
            UnknownReason::NotExercised,
            format!("not checked: no update succeeded {when}"),
        );
    }
    let slowest = all.iter().filter_map(resumed).max().unwrap_or(0);
    let valid = format!(
        "{}, with service after {}; acknowledged updates: {kept} before a backup (kept), {uncertain} during one (may be \
         lost), {lost} after one (lost)",
        count(all.len(), "restoration"),
        seconds(slowest),
    );
    Finding::new(Opportunities::new(kept, "no update preceded a backup"), violations, valid)
        .with_checked("updates before a backup", kept)
        .with_checked("updates during a backup", uncertain)
        .with_checked("updates lost after a backup", lost)
        .with_checked("served after ms", (slowest / 1_000_000) as usize)
}

/// Compares the first read of each key in the view of a restored cluster with the writes before the backup.
fn missing_write(view: &History, restored: &Restored) -> Option<Violation> {
    if !matches!(view.object(), Object::Register | Object::Set | Object::List) {
        return None;
    }
    let acknowledged = |operation: &Operation| operation.completed_at.unwrap_or(Time::MAX);
    let mut missing = Vec::new();
    for operations in by_key(view.operations()).values() {
        let mut later = operations.iter().filter(|operation| operation.invoked_at > restored.ended);
        let Some((read, shown)) = later.find_map(|&read| Some((read, Shown::by(read, operations)?))) else {
            continue;
        };
        let promised = operations.iter().copied().filter(|write| acknowledged(write) < restored.backup_began);
        let lacking =
            promised.filter(|write| written(write).is_some_and(|value| shown.lacks((write, value))));
        missing.extend(lacking.map(|write| (write, read)));
    }
    let &(write, read) = missing.iter().min_by_key(|(write, _)| acknowledged(write))?;
    let text = vec![
        format!(
            "the restored cluster lacks {} from before its backup, which began at {}",
            count(missing.len(), "acknowledged write"),
            seconds(restored.backup_began),
        ),
        format!(
            "the first: p{}'s {} on {}, acknowledged at {}",
            write.process.0,
            write.op,
            write.op.key().unwrap_or_default(),
            seconds(acknowledged(write)),
        ),
        format!("after the restoration at {}: {}", seconds(restored.ended), view.result(read)),
    ];
    let events = [write.complete_event, read.complete_event].into_iter().flatten();
    let kind = ViolationKind::WriteMissingAfterARestoration;
    Some(Violation::new(kind, text, events.map(|event| view.locate(event)).collect()))
}

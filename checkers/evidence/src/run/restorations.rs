//! Divides a run into the clusters before and after each restoration from a backup.
//!
//! A restored cluster continues from its backup, so the whole history is not linearizable. Instead, each cluster gets its
//! own view of the history, in which the successful operations have these outcomes:
//!
//! ```text
//!                          |- backup -|        |- restoration -|
//! old cluster        ok         ok        ok        info           fail
//! restored cluster   ok        info      fail       info            ok
//! ```

use super::Evidence;
use crate::history::trace::{Place, TraceEvent};
use crate::history::{Completion, Event, FaultAction, History, Operation, Time};
use crate::text::seconds;

/// The times of one restoration.
#[derive(Clone, Copy)]
pub struct Restored {
    /// The start of the backup, which contains all earlier writes.
    pub backup_began: Time,
    pub(crate) backup_ended: Time,
    /// Until this time, only nodes of the old cluster ran.
    pub began: Time,
    /// From this time, only nodes of the restored cluster ran.
    pub ended: Time,
}

/// Returns the restorations of a run, in order.
pub fn restorations(history: &History) -> Vec<Restored> {
    let (mut all, mut lost) = (Vec::new(), None);
    for (_, event) in history.incidents() {
        let Event::Fault { time, began, injection, fault, action, effect, .. } = event else { continue };
        if let Some(backup) = effect.backup {
            lost = Some(((injection, fault), backup));
        } else if *action == FaultAction::Heal
            && let Some((_, backup)) = lost.take_if(|(injected, _)| *injected == (injection, fault))
        {
            let (backup_began, backup_ended) =
                (history.time_of(backup.began_ns), history.time_of(backup.ended_ns));
            all.push(Restored { backup_began, backup_ended, began: *began, ended: *time });
        }
    }
    all
}

/// Returns a function that numbers the cluster of a trace event, from 0. Terms and indexes begin again after a restoration.
pub fn clusters(evidence: &Evidence) -> impl Fn(Place<'_>) -> usize {
    let restorations = restorations(&evidence.history);
    move |place| {
        let at = evidence.time(place);
        // During a restoration, a node of the old cluster can still respond, and its last lines are still being read.
        let has_booted = |since| {
            let boot = evidence
                .of_node(place.node())
                .find(|(at, event)| *at >= since && matches!(event, TraceEvent::Boot { .. }));
            boot.is_some_and(|(booted, _)| booted <= at)
        };
        restorations.partition_point(|restored| {
            restored.ended <= at || restored.began <= at && has_booted(restored.began)
        })
    }
}

impl Restored {
    /// Returns whether the old cluster executed the operation after the backup.
    pub fn discards(&self, operation: &Operation) -> bool {
        operation.invoked_at > self.backup_ended && operation.completed_at.is_some_and(|at| at < self.began)
    }

    /// Returns whether the operation overlaps the time from `from` until the end of the restoration.
    pub fn overlaps(&self, from: Time, operation: &Operation) -> bool {
        operation.invoked_at <= self.ended && operation.completed_at.is_none_or(|at| at >= from)
    }
}

/// Returns the history of the cluster that ran after the first `number` restorations.
pub fn view(history: &History, restorations: &[Restored], number: usize) -> History {
    let (earlier, next) = (&restorations[..number], restorations.get(number));
    let mut view = history.clone();
    view.replace_completions(|operation| {
        if next.is_some_and(|next| operation.invoked_at > next.ended) {
            return Some(Completion::Fail { reason: "sent to a later cluster".into() });
        }
        operation.reply()?;
        if let Some(restored) = earlier.iter().find(|restored| restored.discards(operation)) {
            return Some(Completion::Fail {
                reason: format!("discarded by the restoration at {}", seconds(restored.began)).into(),
            });
        }
        let is_uncertain = earlier.iter().any(|restored| restored.overlaps(restored.backup_began, operation))
            || next.is_some_and(|next| next.overlaps(next.began, operation));
        is_uncertain.then(|| Completion::Info { reason: "concurrent with a backup or a restoration".into() })
    });
    view
}

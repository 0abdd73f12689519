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

use crate::history::{Completion, Event, FaultPhase, History, Operation, Time};
use crate::text::seconds;

/// The times of one restoration.
#[derive(Clone, Copy)]
pub(crate) struct Restored {
    pub(crate) backup_began: Time,
    pub(crate) backup_ended: Time,
    /// Until this time, only nodes of the old cluster ran.
    pub(crate) began: Time,
    /// From this time, only nodes of the restored cluster ran.
    pub(crate) ended: Time,
}

/// Returns the restorations of a run, in order.
pub(crate) fn restorations(history: &History) -> Vec<Restored> {
    let since_origin = |at_ns: u64| at_ns.saturating_sub(history.header().origin_ns);
    let (mut all, mut lost) = (Vec::new(), None);
    for (_, event) in history.incidents() {
        let Event::Fault { time, began, injection, fault, phase, effect, .. } = event else { continue };
        if let Some(backup) = effect.backup {
            lost = Some(((injection, fault), backup));
        } else if *phase == FaultPhase::Heal
            && let Some((_, backup)) = lost.take_if(|(injected, _)| *injected == (injection, fault))
        {
            let (backup_began, backup_ended) = (since_origin(backup.began_ns), since_origin(backup.ended_ns));
            all.push(Restored { backup_began, backup_ended, began: *began, ended: *time });
        }
    }
    all
}

impl Restored {
    /// Returns whether the old cluster executed the operation after the backup.
    pub(crate) fn discards(&self, operation: &Operation) -> bool {
        operation.invoked_at > self.backup_ended && operation.completed_at.is_some_and(|at| at < self.began)
    }

    /// Returns whether the operation overlaps the time from `from` until the end of the restoration.
    pub(crate) fn overlaps(&self, from: Time, operation: &Operation) -> bool {
        operation.invoked_at <= self.ended && operation.completed_at.is_none_or(|at| at >= from)
    }
}

/// Returns the history of the cluster that ran after the first `number` restorations.
pub(crate) fn view(history: &History, restorations: &[Restored], number: usize) -> History {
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

#[cfg(test)]
mod tests {
    use crate::check::story::Story;
    use crate::{LINEARIZABLE, Verdict};

    /// Judges a register that is written before (1), during (2) and after (3) a backup, and read in both clusters.
    fn verdict(old: &str, restored: &str) -> Verdict {
        let write = |at, value| format!("@{at} 0 invoke write x {value}\n0 ok write x {value}\n");
        let read = |value| format!("1 invoke read x\n1 ok read x {value}\n");
        let loss = "@4 fault lose-majority inject installed backup 1.9 2.5 n1\nfault lose-majority heal installed n1\n";
        let text = [write(1, 1), write(2, 2), write(3, 3), read(old), loss.to_owned(), read(restored)];
        let story = Story::read("restoration", &text.concat());
        crate::verdict(&crate::check(&[&LINEARIZABLE], &story.evidence, story.budget))
    }

    #[test]
    fn a_restored_cluster_has_a_state_from_the_time_of_its_backup() {
        let verdicts = ["nil", "1", "2", "3"].map(|restored| verdict("3", restored));
        assert_eq!(verdicts, [Verdict::Invalid, Verdict::Valid, Verdict::Valid, Verdict::Invalid]);
    }

    #[test]
    fn a_restoration_does_not_explain_a_stale_read_of_the_old_cluster() {
        assert_eq!(verdict("2", "2"), Verdict::Invalid);
    }
}

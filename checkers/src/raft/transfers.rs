//! Recognizes the takeovers that may have been leadership transfers (Raft thesis, §3.10).
//!
//! Some stores hand the leadership over by themselves, for example to a preferred node as soon as that has
//! caught up. The successor then campaigns against a working leader, without PreVotes, and wins. Unless a log
//! shows the transfer, a node that deposes its leader by mistake can look the same.

use evidence::history::trace::{Role, Term, TraceEvent, TransferProgress};
use evidence::history::{RunStage, Time};
use evidence::timeline::Window;
use evidence::{Evidence, Exception, Observable, overload, script};

use super::conditions::Conditions;
use super::events::Tenure;
use super::when;
use crate::finding::{Doubt, UnknownReason};

/// Returns a doubt if an invisible transfer may have ended this tenure at this time.
pub(super) fn doubt(run: &Conditions<'_>, old: &Tenure<'_>, ended: Time) -> Option<Doubt> {
    let new = possible_successor(run, old, ended)?;
    let text = format!(
        "{} took over from the working leader {}; that is a violation unless it was a leadership transfer, \
         which `leader.transfer` in the description would show",
        when(run.evidence, new.elected.place),
        old.leader()
    );
    Some(
        Doubt::new(UnknownReason::ContraryEvidence, text)
            .about("transfer")
            .excused_by(Exception::AmbiguousEvidence),
    )
}

/// Counts the transfers that may have taken place since the boot, from the leader of `first_term` on: those
/// in the logs, and the invisible ones.
///
/// The assertions that need this number are about timers, so a campaign that the steps of the run attribute
/// to a timeout is no transfer. Nor is an election that a step command has brought about, which only seems
/// prompt because the command has advanced single clocks.
pub(crate) fn count(evidence: &Evidence, first_term: Term) -> u64 {
    let history = &evidence.history;
    let booted = history.stage_start(RunStage::Drive).unwrap_or(0);
    let Some(run) = Conditions::new(evidence).filter(|_| !evidence.shows(Observable::Transfer)) else {
        let logged = evidence.events().filter(|&(place, event)| {
            matches!(event, TraceEvent::Transfer { progress: TransferProgress::Sent, .. })
                && evidence.time(place) >= booted
        });
        return logged.count() as u64;
    };

    let mut transfers = 0;
    for old in run.events().tenures.iter().filter(|old| old.elected.term >= first_term) {
        let Some(new) = possible_successor(&run, old, old.until()) else { continue };
        let has_timed_out = script::has_campaigned_by_itself(history, (new.leader(), new.elected.term));
        transfers += u64::from(new.elected.at >= booted && !has_timed_out);
    }
    transfers
}

/// Returns the next tenure if an invisible transfer may have begun it: another node won the next term at
/// once, could receive from the leader, and had not asked for PreVotes.
fn possible_successor<'r, 'a>(
    run: &'r Conditions<'a>,
    old: &Tenure<'_>,
    ended: Time,
) -> Option<&'r Tenure<'a>> {
    if run.evidence.shows(Observable::Transfer) {
        return None;
    }

    let new = run.events().tenure(old.elected.term + 1)?;
    let history = &run.evidence.history;
    // Without a transfer, followers wait for a whole election timeout after the last heartbeat.
    let is_prompt = new.elected.at <= overload::after(history, ended, run.election / 2);
    let request = Window::ending(ended.min(new.elected.at), run.heartbeat);
    let is_reachable = !run.is_silenced(old.leader(), new.leader(), request);
    let events = &run.events().node(new.leader())?.events;
    let before_campaign = events.iter().take_while(|event| event.term <= old.elected.term).last();
    let has_timed_out = before_campaign.is_some_and(|event| event.role == Role::PreCandidate);
    (new.leader() != old.leader() && is_prompt && is_reachable && !has_timed_out).then_some(new)
}

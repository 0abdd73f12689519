//! Recognizes the takeovers that may have been leadership transfers (Raft thesis, §3.10).
//!
//! Some stores hand the leadership over by themselves, for example to a preferred node as soon as that has
//! caught up. The successor then campaigns against a working leader, without PreVotes, and wins. Unless a log
//! shows the transfer, a node that deposes its leader by mistake can look the same.

use evidence::history::Time;
use evidence::history::trace::Role;
use evidence::timeline::Window;
use evidence::{Exception, Observable, overload};

use super::conditions::Conditions;
use super::events::Tenure;
use super::when;
use crate::finding::{Doubt, UnknownReason};

/// Returns a doubt if an invisible transfer may have ended this tenure at this time: another node won the
/// next term at once, could receive from the leader, and had not asked for PreVotes.
pub(super) fn doubt(run: &Conditions<'_>, old: &Tenure<'_>, ended: Time) -> Option<Doubt> {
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
    if new.leader() == old.leader() || !is_prompt || !is_reachable || has_timed_out {
        return None;
    }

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

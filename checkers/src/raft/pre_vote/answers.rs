//! A node must refuse PreVotes while it has a live leader, and must not give that reason for a refusal when
//! it has none.

use evidence::history::trace::{Place, PreVoteAnswer, Role, TraceEvent};
use evidence::history::{MILLISECOND, NodeId, Time};
use evidence::overload::counted_between;
use evidence::text::seconds;
use evidence::timeline::{FaultPeriod, Window};
use evidence::{Exception, Quirk};

use super::{has_all_answers, is_leaderless, voters_log_grants};
use crate::finding::ViolationKind;
use crate::raft::Violations;
use crate::raft::conditions::Conditions;
use crate::raft::events::{ElectionEvent, NodeEvent, Tenure};
use crate::raft::repeated::RepeatedViolations;

const WRONG_GRANT: ViolationKind = ViolationKind::PreVoteGrantedDespiteALeader;
const WRONG_REFUSAL: ViolationKind = ViolationKind::PreVoteRefusedWithoutALeader;

/// The answer to a request for a PreVote.
pub(super) struct Answer<'a> {
    pub(super) voter: NodeId,
    pub(super) candidate: NodeId,
    pub(super) kind: PreVoteAnswer,
    /// The line that shows the answer, which may be the candidate's, with the state of the voter.
    pub(super) event: NodeEvent<'a>,
    /// The earliest time at which the voter can have answered. Only the voter's own line shows the exact one.
    pub(super) earliest: Time,
}

/// Returns the answers that voters have logged. If they log no grants, adds those that candidates have
/// logged.
pub(super) fn all<'a>(run: &Conditions<'a>) -> Vec<Answer<'a>> {
    let mut answers = Vec::new();
    for &event in run.events().all() {
        if let ElectionEvent::Answer { candidate, answer: kind, .. } = event.kind {
            answers.push(Answer { voter: event.place.node(), candidate, kind, event, earliest: event.at });
        }
    }
    if !voters_log_grants(run) {
        answers.extend(run.evidence.events().filter_map(|(place, event)| {
            let TraceEvent::PreVoteReceived { from } = event else { return None };
            let voter = from.parse().ok().filter(|&voter| voter != place.node())?;
            received_grant(run, voter, place)
        }));
    }
    answers
}

/// Returns the grant that a candidate has logged, unless the voter may have been in another state when it
/// answered.
fn received_grant<'a>(run: &Conditions<'a>, voter: NodeId, place: Place<'a>) -> Option<Answer<'a>> {
    let candidate = place.node();
    let at = run.evidence.time(place);
    let round = run.events().latest(candidate, ElectionEvent::PreVote, at)?;
    let earliest = held_since(run, voter, candidate, round.at);

    let state = run.events().node(voter)?.before(at).filter(|state| state.at < earliest)?;
    let event = NodeEvent { place, at, ..*state };
    Some(Answer { voter, candidate, kind: PreVoteAnswer::Granted, event, earliest })
}

/// Returns since when faults may have held the answers of a voter that are still on their way at this time.
///
/// All rounds of a candidate ask for the same term, so a late grant looks like one of the newest round.
fn held_since(run: &Conditions<'_>, voter: NodeId, candidate: NodeId, time: Time) -> Time {
    // A node that was killed, or whose clock is fast, sends and receives nothing late.
    let may_hold = |FaultPeriod { fault, impact, .. }: &&FaultPeriod| {
        let is_fast = fault.effect.clock_rate_percent.is_some_and(|percent| percent > 100);
        impact.affects_link(voter, candidate) && fault.effect.down.is_empty() && !is_fast
    };
    let faults = run.health.acting_on_connections(Window::ending(time, 0)).filter(may_hold);

    // Another fault may have held the answer before this one began.
    match faults.map(|acting| acting.window.from).min() {
        Some(began) if began < time => held_since(run, voter, candidate, began),
        _ => time,
    }
}

pub(super) fn judge(run: &Conditions<'_>, answers: &[Answer<'_>], violations: &mut Violations<'_>) {
    for answer in answers.iter().filter(|answer| answer.kind == PreVoteAnswer::Granted) {
        grant(run, answer, violations);
    }
    refusals(run, violations);
    answers_to_former_leaders(run, answers, violations);
}

/// A node with a live leader grants nothing. Load makes timers late but never early, so no slack is needed.
fn grant(run: &Conditions<'_>, answer: &Answer<'_>, violations: &mut Violations<'_>) {
    let Answer { voter, candidate, ref event, .. } = *answer;
    let granted = if event.place.node() == voter {
        format!("granted a PreVote to {candidate}")
    } else if run.is_punctual() {
        format!("received a PreVote from {voter}")
    } else {
        // In real time, the lines of two logs may be read in the wrong order.
        return;
    };

    if event.role == Role::Leader && (has_all_answers(run) || run.settings.check_quorum) {
        violations.add(
            WRONG_GRANT,
            event.place,
            &format!("{granted} while {voter} led term {}", event.term),
            &[],
        );
    } else if let Some((contact, age)) = recent_message(run, event) {
        let what = format!("{granted} only {} ms after a message from its leader", age / MILLISECOND);
        let contact = (contact, format!("followed the leader of term {}", event.term));
        violations.add(WRONG_GRANT, event.place, &what, &[contact]);
    } else if let Some((tenure, heard)) = recent_leader(run, answer) {
        let what = format!(
            "{granted}, although the heartbeats of {} had reached {voter} until at least {}",
            tenure.leader(),
            seconds(heard)
        );
        let elected = (tenure.elected.place, format!("became leader of term {}", tenure.elected.term));
        violations.add(WRONG_GRANT, event.place, &what, &[elected]);
    }
}

/// Returns an append or a commit of a follower within the last half of an election timeout, and its age.
fn recent_message<'a>(run: &Conditions<'_>, event: &NodeEvent<'a>) -> Option<(Place<'a>, Time)> {
    if event.role != Role::Follower || !has_all_answers(run) {
        return None;
    }
    let contact = event.progress?;
    let age = event.at.saturating_sub(run.evidence.time(contact));
    let is_recent =
        age < run.election / 2 && !run.health.is_skewed(contact.node(), Window::ending(event.at, age));
    is_recent.then_some((contact, age))
}

/// Returns the leader that a follower has certainly heard within the election timeout before its answer, and
/// a time until which it has.
///
/// No log shows heartbeats. But if timers are punctual, they arrive for as long as no fault acts on the link.
/// The margin allows for the interval between two of them, and for a timer that counts whole ticks.
fn recent_leader<'r, 'a>(run: &'r Conditions<'a>, answer: &Answer<'_>) -> Option<(&'r Tenure<'a>, Time)> {
    let Answer { voter: node, ref event, earliest, .. } = *answer;
    // Some libraries refuse because of a leader only with CheckQuorum.
    if event.role != Role::Follower || !run.is_punctual() || !run.settings.check_quorum {
        return None;
    }

    let whole_ticks = run.election - run.election % run.heartbeat;
    let defended = whole_ticks.checked_sub(2 * run.heartbeat + run.election / 10)?;
    let heard = event.at.checked_sub(defended)?;
    let connected = Window::ending(heard, run.election + (event.at - earliest));
    let whole = Window { until: event.at, ..connected };

    // Some followers do not log their term, so it may be higher than their log shows.
    let tenure = run.events().last_tenure(event.at).filter(|tenure| tenure.elected.term >= event.term)?;
    // Any other event, such as a timeout or a new role, may have made the node forget its leader.
    let events = run.events().node(node)?.between(whole.from, whole.until);
    let is_certain = tenure.elected.at <= whole.from
        && tenure.until() > whole.until
        && events.iter().all(|other| matches!(other.kind, ElectionEvent::Answer { .. }))
        && run.are_connected(tenure.leader(), node, connected)
        && run.is_steady(node, whole);
    is_certain.then_some((tenure, heard))
}

/// A node refuses because of a leader only if it can have one.
fn refusals(run: &Conditions<'_>, violations: &mut Violations<'_>) {
    let mut logged = RepeatedViolations { is_proven: run.is_punctual(), ..RepeatedViolations::default() };
    for event in run.events().all() {
        let ElectionEvent::Answer { candidate, answer: PreVoteAnswer::LeaderAlive, .. } = event.kind else {
            continue;
        };
        let Some(reason) = why_leaderless(run, event) else { continue };
        if run.evidence.expectations.declares(Quirk::LateStepDown) && becomes_follower(run, event) {
            violations.excuse(Exception::Quirk, 1);
            continue;
        }
        let what = format!("refused a PreVote to {candidate} because of a live leader, although {reason}");
        if has_all_answers(run) || event.role == Role::Follower {
            violations.add(WRONG_REFUSAL, event.place, &what, &[]);
        } else if event.role == Role::PreCandidate {
            // The refusals of a node within one election timeout count once.
            logged.wrong.insert((event.place.node(), event.at / run.election), (event.place, what));
        }
    }
    logged.report(WRONG_REFUSAL, Exception::Load, violations);
}

/// Returns whether a node that seeks election becomes a follower before it begins another round.
fn becomes_follower(run: &Conditions<'_>, event: &NodeEvent<'_>) -> bool {
    let later =
        run.events().node(event.place.node()).map_or(&[][..], |node| node.between(event.at, Time::MAX));
    let next = later.iter().find(|later| later.kind == ElectionEvent::PreVote || later.role != event.role);
    next.is_some_and(|next| next.role == Role::Follower)
}

/// Says why the node cannot have had a leader at this event; `None` if it can.
fn why_leaderless(run: &Conditions<'_>, event: &NodeEvent<'_>) -> Option<String> {
    match event.role {
        Role::Leader => None,
        Role::PreCandidate | Role::Candidate => Some("it was seeking election itself".to_owned()),
        Role::Follower => {
            let node = event.place.node();
            let period = Window::ending(event.at, run.election + run.slack);
            let is_certain = run.is_punctual()
                && event.progress.is_none_or(|contact| run.evidence.time(contact) < period.from)
                && is_leaderless(run, node, period)
                && run.is_steady(node, period);
            is_certain.then(|| format!("no leader can have reached it since {}", seconds(period.from)))
        }
    }
}

/// A follower stops trusting its leader an election timeout after that node has given up. A timer may take
/// two ticks of a tenth more.
fn answers_to_former_leaders(run: &Conditions<'_>, answers: &[Answer<'_>], violations: &mut Violations<'_>) {
    let mut refusals = RepeatedViolations::default();
    for &Answer { voter, candidate, kind, ref event, .. } in answers {
        let Some(led) = run.events().last_tenure(event.at).filter(|led| led.leader() == candidate) else {
            continue;
        };

        // The voter may still follow an older leader, if there is one.
        let earlier = run.events().tenures.iter().filter(|tenure| tenure.elected.at <= event.at);
        let since = earlier.map(Tenure::until).max().unwrap_or(Time::MAX);
        let period = Window { from: since, until: event.at };

        // A leader that was killed sends nothing late. Any other fault on a link of the voter may have held
        // back a heartbeat.
        let may_delay = |FaultPeriod { fault, impact, .. }: &FaultPeriod| {
            let mut peers = run.evidence.expectations.nodes.iter();
            impact.affects_node(voter)
                || peers.any(|peer| impact.affects_link(*peer, voter) && !fault.effect.down.contains(peer))
        };
        if event.role != Role::Follower
            || since > event.at
            || counted_between(&run.evidence.history, since, event.at) < run.election * 12 / 10
            || run.health.acting(period).any(may_delay)
        {
            continue;
        }

        if kind == PreVoteAnswer::LeaderAlive {
            let what = format!(
                "refused a PreVote to {candidate} because of a live leader, although {candidate} had not led since {}",
                seconds(since)
            );
            refusals.is_proven |=
                run.is_punctual() && !run.health.acting_on_connections(period).any(may_delay);
            refusals.wrong.insert((voter, led.elected.term), (event.place, what));
        } else {
            refusals.right += 1;
        }
    }

    refusals.report(WRONG_REFUSAL, Exception::Load, violations);
}

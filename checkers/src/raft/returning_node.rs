//! The checker `returning-node`: with PreVote, nodes that are cut off keep their term, and their return
//! deposes no leader (Raft thesis, §9.6).
//!
//! This is what PreVote is for. The checker `pre-vote` judges the messages, which few systems log. This one
//! judges the outcome, for which terms and leaders are enough.
//!
//! ```text
//!                    cut                  heal
//! the minority        |-- keeps its term --|
//! the leader                               |-- stays --|
//! ```
//!
//! A busy machine can depose any leader. But it then also keeps that leader from acknowledging writes, so the
//! history tells the two causes apart.
//!
//! The limit: it judges only partitions that meet no other kind of fault since the last election.

use std::ops::Range;

use evidence::disturbance::{Disturbance, disturbances};
use evidence::history::{FaultEffect, NodeId, Time, is_write};
use evidence::text::{count, names, seconds};
use evidence::timeline::Window;
use evidence::{Evidence, Exception, MajorityService, Observable, Quirk, overload};

use super::conditions::Conditions;
use super::events::{ElectionEvent, NodeEvent, Tenure};
use super::{Violations, when, without_settings};
use crate::finding::{
    Budget, Checker, Doubt, Finding, Opportunities, UnknownReason, ViolationForm, ViolationKind,
};

pub(crate) const CHECKER: Checker = Checker {
    name: "returning-node",
    about: "with PreVote, a node that is cut off keeps its term, and deposes no leader when it returns (Raft thesis, 9.6)",
    promise: Some("a returning node deposes no leader"),
    applies: |evidence| evidence.expectations.raft.is_some_and(|settings| settings.pre_vote),
    needs: &[Observable::Leader, Observable::Term],
    needs_times: true,
    setting: Some(("pre_vote", |raft| raft.pre_vote)),
    violation_form: ViolationForm::NeedlessElection,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let Some(run) = &Conditions::new(evidence) else { return without_settings(evidence) };
    // Writes show that the leader has a majority only if the system promises service by a majority.
    if let MajorityService::NotJudged(reason) = &evidence.expectations.majority_service {
        return Finding::skipped(reason);
    }

    let mut violations = Violations::new(evidence);
    let mut doubts = Vec::new();
    let mut returns = 0;
    let mut has_deposal = false;
    let faults = disturbances(evidence);
    for fault in &faults {
        let Some(absence) = Absence::new(run, fault, &faults) else { continue };
        absence.judge_terms(&mut violations);
        let Some(leader) = absence.leader_at_return() else { continue };
        match absence.deposal(leader) {
            Some(deposal) => {
                has_deposal = true;
                doubts.extend(absence.judge_deposal(leader, deposal, &mut violations));
            }
            None => returns += usize::from(absence.could_have_deposed(leader)),
        }
    }

    let opportunities =
        Opportunities::new(returns, "no node timed out behind a partition and returned to a working leader");
    let valid = format!("{} deposed no leader", count(returns, "return"));
    violations
        .finding(opportunities, valid)
        .doubting(doubts)
        .with_checked("returns", returns)
        .skipped_if(has_deposal, "a leader fell after a return, but may have had another cause")
}

/// A partition that has cut off a minority from a cluster with a leader.
struct Absence<'a> {
    run: &'a Conditions<'a>,
    /// The minority.
    nodes: &'a [NodeId],
    /// When it was certainly cut off.
    period: Range<Time>,
    /// The leader at the start, which may be in the minority. No node had a higher term.
    first_leader: &'a Tenure<'a>,
    /// The time at which the minority has reconnected, or another fault begins.
    judged_until: Time,
}

impl<'a> Absence<'a> {
    /// Returns `None` if the fault is no such partition, or if another one could explain an election.
    fn new(run: &'a Conditions<'a>, fault: &'a Disturbance, all: &[Disturbance]) -> Option<Self> {
        let period = fault.certain_period()?;
        let nodes = &fault.nodes[..];
        let events = run.events();
        let first_leader = events.last_tenure(fault.began)?;
        let elected = &first_leader.elected;
        let is_separated = |voter| nodes.iter().all(|&node| fault.effect.cut.contains(&(voter, node)));
        let is_whole = elected.voters.iter().all(|&voter| nodes.contains(&voter) || is_separated(voter));
        let is_election_under_way = first_leader.until() < fault.began
            || events.all().any(|event| event.at <= fault.began && event.term > elected.term);
        let since_election = Window { from: elected.at, until: fault.began };
        if !is_whole
            || !elected.has_majority(is_separated)
            || is_election_under_way
            || !run.faults(since_election).all(only_cuts_links)
        {
            return None;
        }

        // With backoff, a connection may stay silent for as long again as it was cut.
        let reconnected = period.end + period.end.saturating_sub(period.start) + 2 * run.election;
        let mut judged_until = reconnected.min(run.evidence.history.last_time());
        for later in all.iter().filter(|other| *other != fault && other.began >= fault.began) {
            // A script may restore the links of the minority one after the other.
            let is_part =
                later.effect.cut.is_subset(&fault.effect.cut) && later.effect.cut != fault.effect.cut;
            if !only_cuts_links(later) || !is_part {
                judged_until = judged_until.min(later.began);
            }
        }
        Some(Self { run, nodes, period, first_leader, judged_until })
    }

    /// A minority gets too few PreVotes to begin a term, and hears of none. No load can change that.
    fn judge_terms(&self, violations: &mut Violations<'_>) {
        let run = self.run;
        let old_term = self.first_leader.elected.term;
        let may_resign = self.nodes.contains(&self.first_leader.leader())
            && run.evidence.expectations.declares(Quirk::TermAfterResignation);
        // Until then, a node may act on messages that had arrived before the cut. No timer fires that soon.
        let settled = overload::after(&run.evidence.history, self.period.start, run.election / 2);

        for node in run.events().nodes.iter().filter(|node| self.nodes.contains(&node.id)) {
            let mut highest = node.before(settled).map_or(old_term, |event| event.term.max(old_term));
            for event in node.between(settled, self.period.end.min(self.judged_until)) {
                if event.term <= highest {
                    continue;
                }
                highest = event.term;
                if may_resign && event.term == old_term + 1 {
                    violations.excuse(Exception::Quirk, 1);
                    continue;
                }

                let since = seconds(self.period.start);
                let what = format!(
                    "raised its term to {} despite PreVote, although it was cut off from the majority since {since}",
                    event.term
                );
                return violations.add(ViolationKind::TermWithoutAMajority, event.place, &what, &[]);
            }
        }
    }

    /// Returns the leader of the majority at the heal, if there is one.
    fn leader_at_return(&self) -> Option<&'a Tenure<'a>> {
        let tenure = self.run.events().last_tenure(self.period.end)?;
        (!self.nodes.contains(&tenure.leader()) && tenure.until() >= self.period.end).then_some(tenure)
    }

    /// Returns the event with which this leader stepped down, or with which a node of its majority left its
    /// term. A leader that hands over its role is not deposed.
    fn deposal(&self, leader: &Tenure<'a>) -> Option<NodeEvent<'a>> {
        let term = leader.elected.term;
        let mut ends: Vec<_> =
            leader.ended.filter(|event| event.kind != ElectionEvent::Exit).into_iter().collect();
        for event in self.run.events().all() {
            if event.term == term
                && matches!(event.kind, ElectionEvent::TransferSent { .. })
                && event.at < self.judged_until
            {
                return None;
            }
            if event.term > term && !self.nodes.contains(&event.place.node()) {
                ends.push(*event);
            }
        }
        let first = ends.into_iter().min_by_key(|event| event.at)?;
        (self.period.end..self.judged_until).contains(&first.at).then_some(first)
    }

    /// Adds a violation if nothing but the return explains the deposal. Returns a doubt if load or a transfer
    /// might.
    fn judge_deposal(
        &self,
        leader: &Tenure<'_>,
        deposal: NodeEvent<'_>,
        violations: &mut Violations<'_>,
    ) -> Option<Doubt> {
        let run = self.run;
        let term = leader.elected.term;
        let action = if deposal.term > term {
            format!("entered term {}", deposal.term)
        } else {
            "stepped down".to_owned()
        };
        let what = format!(
            "{action} after the return of {} at {}, although {} led term {term} with a majority",
            names(self.nodes),
            seconds(self.period.end),
            leader.leader()
        );

        if let Some(doubt) = super::transfers::doubt(run, leader, deposal.at) {
            return Some(doubt);
        }

        let is_defended = self.is_defended(leader);
        if has_kept_writing(run, leader, deposal.at) || (is_defended && run.is_punctual()) {
            let proof = [(leader.elected.place, format!("became leader of term {term}"))];
            violations.add(ViolationKind::LeaderDeposedByAReturningNode, deposal.place, &what, &proof);
        } else if is_defended {
            let text = format!(
                "{} {what}; it acknowledged too few writes to rule out a busy machine, so raise --rate or use --mode stepped",
                when(run.evidence, deposal.place)
            );
            return Some(Doubt::new(UnknownReason::Overload, text).excused_by(Exception::Overload));
        } else {
            violations.excuse(Exception::UnhealthyPeriod, 1);
        }
        None
    }

    /// Whether the leader has committed a write without the minority, so that its links to a majority work.
    /// With CheckQuorum, these nodes refuse every PreVote, unless the machine has delayed their heartbeats.
    fn is_defended(&self, leader: &Tenure<'_>) -> bool {
        // The messages of its election must be gone.
        let established = leader.elected.at + self.run.election;
        let period = Window { from: self.period.start.max(established), until: self.period.end };
        let mut writes = self.run.operations(period).iter().filter(|operation| is_write(operation));
        self.run.settings.check_quorum && writes.any(|write| write.completed_at <= Some(period.until))
    }

    /// Whether the minority has certainly timed out, and a deposal at its return would not have passed.
    fn could_have_deposed(&self, leader: &Tenure<'_>) -> bool {
        let run = self.run;
        let healed = self.period.end;
        // A leader has no election timer.
        let leaderless_since = if self.nodes.contains(&self.first_leader.leader()) {
            self.first_leader.until()
        } else {
            self.period.start
        };
        healed.saturating_sub(leaderless_since) >= 2 * run.election
            && self.judged_until.min(leader.until()) >= healed + run.election
            && (has_kept_writing(run, leader, healed) || self.is_defended(leader))
    }
}

fn only_cuts_links(fault: &Disturbance) -> bool {
    let cut = fault.effect.cut.clone();
    !cut.is_empty() && fault.effect == FaultEffect { cut, ..FaultEffect::default() }
}

/// Whether every half of an election timeout, for two timeouts before this time, contains a whole write.
///
/// A majority has then heard from the leader all along. And a node that has timed out lacks one of these
/// committed entries, so it cannot get the PreVotes of a majority, however late any timer was.
fn has_kept_writing(run: &Conditions<'_>, leader: &Tenure<'_>, at: Time) -> bool {
    let period = Window::ending(at, 2 * run.election);
    let gap_max = run.election / 2;
    let mut last_request = period.from;
    for write in run.operations(period).iter().filter(|operation| is_write(operation)) {
        if write.completed_at <= Some(last_request + gap_max) {
            last_request = write.invoked_at;
        }
    }
    leader.elected.at <= period.from && at <= last_request + gap_max
}

//! PreVote: a node campaigns only if a majority has just lost its leader (Raft thesis, §9.6).
//!
//! Mistakes in PreVote never violate safety. They depose working leaders or delay elections. Traces contain neither
//! heartbeats nor the arrival of messages, so most rules apply only if [`Conditions`] rules out other explanations.

use evidence::history::trace::{PreVoteAnswer, Role, Term, TraceEvent};
use evidence::history::{NodeId, Time};
use evidence::text::{count, names, seconds};
use evidence::timeline::{Episode, Window};
use evidence::{Evidence, Exception, Observable, Quirk, TraceCoverage};
use std::collections::{BTreeMap, BTreeSet};

use super::campaigns::Campaigns;
use super::check_quorum::lacking_voters;
use super::conditions::{Conditions, MILLISECOND};
use super::repeated::Repeated;
use super::steps::{NodeStep, Reason, StepKind};
use super::voters::{booted_at, while_fixed};
use super::{Anomalies, time, without_settings};
use crate::finding::{AnomalyKind, Budget, Checker, Finding, Opportunities};
use crate::raft::conditions::SECOND;
use crate::raft::steps::{NodeSteps, Tenure};

/// The number of rounds for a passed term that is reported. The first may find a broken connection, the second opens a new one,
/// and the refusal of the third must arrive before the fourth.
const STALE_ROUNDS: usize = 4;

/// The time within which a node handles a PreVote that had arrived before its links were cut. A longer stall of the machine
/// is [noticed](Conditions::is_steady).
const HANDLED_WITHIN: Time = 3 * SECOND;

pub(crate) const CHECKER: Checker = Checker {
    name: "pre-vote",
    about: "a campaign follows fresh PreVotes of a majority, which nodes grant only while they have no leader (Raft thesis, 9.6)",
    promise: Some("the rules of PreVote"),
    applies: |evidence| evidence.expectations.raft.is_some_and(|settings| settings.pre_vote),
    needs: TraceCoverage::Leadership,
    observables: &[Observable::Candidate, Observable::PreCandidate],
    needs_times: true,
    setting: Some(("pre_vote", |raft| raft.pre_vote)),
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let Some(run) = &Conditions::new(evidence) else { return without_settings(evidence) };
    let mut judge = PreVoteRules {
        run,
        anomalies: Anomalies::new(evidence),
        has_all_answers: evidence.is_traced() && !run.settings.approximate,
        unrequested: Campaigns::of(run),
        seeking: Repeated { is_proven: !run.is_in_real_time(), ..Repeated::default() },
        former: Repeated::default(),
    };
    // The clauses about answers are those of libraries that log their grants, and whose followers log their terms.
    let shows_answers = evidence.expectations.shows(Observable::PreVoteGranted);
    let mut campaigns = 0;
    let mut others = 0;
    let mut occasions = BTreeMap::new();
    for node in &run.steps().nodes {
        for (index, step) in node.steps.iter().enumerate() {
            let earlier = &node.steps[..index];
            for (name, _) in judge.occasions(step, earlier).into_iter().filter(|(_, is_one)| *is_one) {
                *occasions.entry(name).or_default() += 1;
            }
            match step.kind {
                StepKind::Term { previous, reason: Reason::Campaign } => {
                    campaigns += usize::from(judge.campaign(node, step, previous, earlier));
                }
                StepKind::Answer { candidate, answer, .. } if shows_answers => {
                    others += usize::from(judge.has_all_answers);
                    judge.former_leader(step, candidate, answer);
                    if answer == PreVoteAnswer::Granted {
                        judge.grant(step, candidate);
                        judge.timer(step, earlier);
                    } else if answer == PreVoteAnswer::LeaderAlive {
                        judge.refusal(step, candidate);
                    }
                }
                StepKind::PreVote => {
                    others += usize::from(step.at >= booted_at(evidence));
                    if shows_answers {
                        judge.round(node, step, earlier);
                    }
                }
                _ => {}
            }
        }
    }
    let PreVoteRules { mut anomalies, seeking, former, .. } = judge;
    seeking.report(AnomalyKind::PreVoteRefusedWithoutALeader, Exception::Load, &mut anomalies);
    former.report(AnomalyKind::PreVoteRefusedWithoutALeader, Exception::Load, &mut anomalies);
    // For a trace, the checker `elections` has this clause without its tolerance.
    if !evidence.is_traced() {
        terms(run, &mut anomalies);
    }
    let valid = format!(
        "{} and {} follow the rules of PreVote",
        count(campaigns, "campaign"),
        count(others, "PreVote")
    );
    let opportunities = Opportunities::new(
        campaigns + others,
        "no node sought election after the boot, except for transfers",
    );
    let mut finding = anomalies.finding(opportunities, valid).with_checked("campaigns", campaigns);
    for (name, times) in occasions {
        finding = finding.with_checked(name, times);
    }
    if !shows_answers {
        finding = finding.without(
            "nodes answer PreVotes correctly",
            "it needs `leader.pre_vote_granted` in a description",
        );
    }
    while_fixed(evidence, finding, "campaigns")
}

struct PreVoteRules<'r, 'a> {
    run: &'r Conditions<'a>,
    anomalies: Anomalies<'a>,
    /// Whether the traces contain every answer before it is sent, so that a missing or a single wrong one is a proof.
    has_all_answers: bool,
    unrequested: Campaigns,
    /// Refusals by nodes that sought election themselves, and by followers of a leader that had given up.
    seeking: Repeated<'a, (NodeId, u64)>,
    former: Repeated<'a, (NodeId, u64)>,
}

impl<'a> PreVoteRules<'_, 'a> {
    /// Says for which rules a step is an occasion: a situation in which a node with the bug would have acted differently.
    /// Without one, the absence of a violation says nothing about that rule.
    fn occasions(&self, step: &NodeStep<'_>, earlier: &[NodeStep<'_>]) -> Vec<(&'static str, bool)> {
        let steps = self.run.steps();
        let node = step.place.node();
        let leader = || steps.tenures.iter().find(|led| led.elected.term == step.term).map(Tenure::leader);
        let recent = Window::ending(step.at, self.run.election / 2);
        match step.kind {
            _ if step.at < booted_at(self.run.evidence) => Vec::new(),
            StepKind::Answer { term, candidate, answer: PreVoteAnswer::Granted } => {
                let asker = steps.node(candidate).and_then(|asker| asker.before(step.at));
                vec![
                    ("grants by pre-candidates", step.role == Role::PreCandidate),
                    ("grants to former leaders", step.role == Role::Follower && leader() == Some(candidate)),
                    ("late grants", asker.is_some_and(|asker| asker.term >= term)),
                ]
            }
            StepKind::PreVote => {
                let mut last = earlier.iter().rev().take_while(|other| other.at >= recent.from);
                let has_granted = last.any(|other| {
                    matches!(other.kind, StepKind::Answer { answer: PreVoteAnswer::Granted, .. })
                });
                let grant =
                    StepKind::Answer { term: step.term + 1, candidate: node, answer: PreVoteAnswer::Granted };
                let began = earlier.iter().rfind(|other| matches!(other.kind, StepKind::Term { .. }));
                let has_campaigned = began.is_some_and(|began| {
                    matches!(began.kind, StepKind::Term { reason: Reason::Campaign, .. })
                });
                vec![
                    ("timeouts just after a grant", has_granted),
                    (
                        "rounds after a majority of old grants",
                        step.has_majority(|voter| {
                            voter == node || steps.latest(voter, grant, step.at).is_some()
                        }),
                    ),
                    ("rounds after a lost campaign", has_campaigned && leader().is_none()),
                ]
            }
            StepKind::Term { reason: Reason::Message, .. } if step.role == Role::PreCandidate => {
                vec![("terms learned without a leader", self.is_leaderless(node, Window::ending(step.at, 0)))]
            }
            _ => Vec::new(),
        }
    }

    /// A campaign follows a transfer, or a round in which a majority has granted its PreVote. Returns whether it was judged.
    fn campaign(
        &mut self,
        node: &NodeSteps<'_>,
        step: &NodeStep<'_>,
        previous: Term,
        earlier: &[NodeStep<'_>],
    ) -> bool {
        let run = self.run;
        if run.steps().is_transferred(node.id, previous, step.at)
            || !(self.has_all_answers || self.unrequested.contains(step))
        {
            return self.has_all_answers;
        }
        if !self.has_all_answers
            && let Some(exception) = self.unrequested.exception(step)
        {
            self.anomalies.excuse(exception, 1);
            return false;
        }
        let lead = Window::ending(step.at, HANDLED_WITHIN / run.speed.min(2));
        let round = earlier.iter().rfind(|round| round.kind == StepKind::PreVote);
        match (step.role, round) {
            (Role::PreCandidate, Some(round)) if self.has_all_answers => {
                self.sent_grants(step, previous, round);
            }
            (Role::PreCandidate, _) if !self.has_all_answers => self.received_grants(node, step, lead),
            _ if step.voters.len() == 1 => {}
            _ => {
                // No leader can have handed over to a node that was cut off from all others.
                let is_alone = step
                    .voters
                    .iter()
                    .all(|&voter| voter == node.id || run.is_silenced(voter, node.id, lead));
                if run.evidence.expectations.shows(Observable::Transfer)
                    || (is_alone && run.is_steady(node.id, lead))
                {
                    let what =
                        format!("campaigned in term {} without a PreVote round or a transfer", step.term);
                    self.anomalies.add(AnomalyKind::CampaignWithoutPreVote, step.place, &what, &[]);
                } else {
                    self.anomalies.excuse(Exception::Quirk, 1);
                }
            }
        }
        true
    }

    /// The grants that a candidate has logged are a majority, and a majority could reach it in the period `lead`.
    fn received_grants(&mut self, node: &NodeSteps<'_>, step: &NodeStep<'_>, lead: Window) {
        let Self { run, anomalies, .. } = self;
        let term = step.term;
        let round = step.place.preceding().take_while(|event| !matches!(event, TraceEvent::PreVote { .. }));
        let granted = BTreeSet::from_iter(round.filter_map(|event| match *event {
            TraceEvent::PreVoteReceived { from } if from != node.id => Some(from),
            _ => None,
        }));
        if !granted.is_empty() && !step.has_majority(|voter| voter == node.id || granted.contains(&voter)) {
            // Under a `hold`, many rounds fall into one second of the logger.
            if run.evidence.expectations.declares(Quirk::SampledLog)
                && run.faults(Window::ending(step.at, run.election)).any(|fault| fault.fault == "hold")
            {
                return anomalies.excuse(Exception::Quirk, 1);
            }
            let granted = names(&Vec::from_iter(granted));
            let what = format!(
                "campaigned in term {term}, although only {granted} had granted a PreVote in its last round"
            );
            anomalies.add(AnomalyKind::CampaignWithStalePreVotes, step.place, &what, &[]);
        } else if let Some(silent) = lacking_voters(run, node, lead) {
            let silent = names(&silent);
            let since = seconds(lead.from);
            let what = format!(
                "campaigned in term {term}, although it could not receive from {silent} since {since}"
            );
            anomalies.add(AnomalyKind::CampaignWithoutAPreVoteMajority, step.place, &what, &[]);
        }
    }

    /// A majority has sent grants that can have arrived in the last round.
    fn sent_grants(&mut self, step: &NodeStep<'_>, previous: Term, round: &NodeStep<'_>) {
        let run = self.run;
        let candidate = step.place.node();
        let term = step.term;
        let granted = StepKind::Answer { term: previous + 1, candidate, answer: PreVoteAnswer::Granted };
        let latest = |voter| run.steps().latest(voter, granted, step.at);
        let is_recent = |grant: &NodeStep<'_>| grant.at + run.slack >= round.at;
        let may_be_delayed = |grant: &NodeStep<'_>| {
            let flight = Window { from: grant.at, until: grant.at + run.slack };
            !run.health.is_link_healthy(grant.place.node(), candidate, flight)
        };
        let has_recent = |voter| voter == candidate || latest(voter).is_some_and(is_recent);
        let has_delayed = |voter| {
            let steps = run.steps().node(voter).map_or(&[][..], |voter| voter.between(0, step.at));
            steps.iter().any(|grant| grant.kind == granted && may_be_delayed(grant))
        };
        if step.voters.is_empty() || step.has_majority(has_recent) {
            return;
        }
        if step.has_majority(|voter| has_recent(voter) || has_delayed(voter)) {
            return self.anomalies.excuse(Exception::UnhealthyPeriod, 1);
        }
        let (kind, flaw) = if step.has_majority(|voter| voter == candidate || latest(voter).is_some()) {
            (AnomalyKind::CampaignWithStalePreVotes, "with PreVotes of earlier rounds".to_owned())
        } else {
            (
                AnomalyKind::CampaignWithoutAPreVoteMajority,
                format!("without PreVotes from a majority of {}", names(step.voters)),
            )
        };
        let grants = step.voters.iter().filter_map(|&voter| latest(voter));
        let grants = grants.map(|grant| (grant.place, "granted its last PreVote".to_owned()));
        let proof = Vec::from_iter(grants.chain([(round.place, "began its last round".to_owned())]));
        self.anomalies.add(kind, step.place, &format!("campaigned in term {term} {flaw}"), &proof);
    }

    /// A node with a live leader grants nothing. Load makes timers late but never early, so no slack is needed.
    fn grant(&mut self, step: &NodeStep<'_>, candidate: NodeId) {
        const KIND: AnomalyKind = AnomalyKind::PreVoteGrantedDespiteALeader;
        let run = self.run;
        if step.role == Role::Leader && (self.has_all_answers || run.settings.check_quorum) {
            let what = format!("granted a PreVote to {candidate} while it led term {}", step.term);
            self.anomalies.add(KIND, step.place, &what, &[]);
        } else if self.has_all_answers
            && let (Role::Follower, Some(contact)) = (step.role, step.progress)
            && let age = step.place.at_ns().saturating_sub(contact.at_ns())
            && age < run.election / 2
            && !run.health.is_skewed(contact.node(), Window::ending(step.at, age))
        {
            let what = format!(
                "granted a PreVote to {candidate} only {} ms after a message from its leader",
                age / MILLISECOND
            );
            let contact = (contact, format!("followed the leader of term {}", step.term));
            self.anomalies.add(KIND, step.place, &what, &[contact]);
        }
    }

    /// A node refuses because of a leader only if it can have one.
    fn refusal(&mut self, step: &NodeStep<'a>, candidate: NodeId) {
        let run = self.run;
        let node = step.place.node();
        let length = run.election + run.slack;
        let period = Window::ending(step.at, length);
        let flaw = match step.role {
            Role::PreCandidate | Role::Candidate => "it was seeking election itself".to_owned(),
            Role::Follower
                if run.is_punctual()
                    && step.progress.is_none_or(|contact| contact.at_ns() + length < step.place.at_ns())
                    && self.is_leaderless(node, period)
                    && run.is_steady(node, period) =>
            {
                format!("no leader can have reached it since {}", seconds(period.from))
            }
            Role::Follower | Role::Leader => return,
        };
        let what = format!("refused a PreVote to {candidate} because of a live leader, although {flaw}");
        if self.has_all_answers || step.role == Role::Follower {
            self.anomalies.add(AnomalyKind::PreVoteRefusedWithoutALeader, step.place, &what, &[]);
        } else if step.role == Role::PreCandidate {
            self.seeking.wrong.insert((node, step.at / run.election), (step.place, what));
        }
    }

    /// A follower stops trusting its leader an election timeout after that node has given up. A timer may take two ticks of a tenth more.
    fn former_leader(&mut self, step: &NodeStep<'a>, candidate: NodeId, answer: PreVoteAnswer) {
        let run = self.run;
        let led = run
            .steps()
            .tenures
            .iter()
            .find(|tenure| tenure.leader() == candidate && tenure.elected.term == step.term);
        let Some(since) = led.map(Tenure::until) else { return };
        let node = step.place.node();
        let period = Window { from: since, until: step.at };
        // A leader that was killed sends nothing late. Any other fault between the two may have held back a heartbeat.
        let may_delay = |Episode { fault, impact, .. }: &Episode| {
            impact.affects_link(candidate, node)
                && (impact.affects_node(node) || !fault.effect.down.contains(&candidate))
        };
        if step.role != Role::Follower
            || step.at.saturating_sub(since) < run.election * 12 / 10
            || run.health.acting(period).any(may_delay)
        {
            return;
        }
        if answer == PreVoteAnswer::LeaderAlive {
            let what = format!(
                "refused a PreVote to {candidate} because of a live leader, although {candidate} had not led since {}",
                seconds(since)
            );
            self.former.is_proven |=
                !run.is_in_real_time() && !run.health.acting_on_connections(period).any(may_delay);
            self.former.wrong.insert((node, step.term), (step.place, what));
        } else {
            self.former.right += 1;
        }
    }

    /// Returns whether a steady node certainly neither led nor received a message from a leader of any term.
    fn is_leaderless(&self, node: NodeId, period: Window) -> bool {
        let run = self.run;
        run.steps().tenures.iter().filter(|tenure| tenure.elected.at <= period.until).all(|tenure| {
            let leader = tenure.leader();
            let is_over = tenure.until() < period.from;
            if leader == node {
                return is_over;
            }
            (is_over && !run.may_arrive_late(leader, node, period)) || run.is_silenced(leader, node, period)
        })
    }

    /// A voter that does nothing but grant PreVotes begins its own round within the maximum election timeout.
    fn timer(&mut self, step: &NodeStep<'_>, earlier: &[NodeStep<'_>]) {
        let run = self.run;
        let node = step.place.node();
        // A node with an empty log may be waiting to join.
        if step.role == Role::Leader
            || !step.voters.contains(&node)
            || (run.evidence.is_traced() && step.log.is_none_or(|end| end.index == 0))
        {
            return;
        }
        let answers = earlier.iter().rev().take_while(|step| matches!(step.kind, StepKind::Answer { .. }));
        let mut grants = answers
            .filter(|step| matches!(step.kind, StepKind::Answer { answer: PreVoteAnswer::Granted, .. }));
        let mut next = step.at;
        let mut gap_max = 0;
        let first = grants.find(|grant| {
            gap_max = gap_max.max(std::mem::replace(&mut next, grant.at).saturating_sub(grant.at));
            grant.at + 2 * run.election + run.slack < step.at
        });
        let Some(first) = first else { return };
        let period = Window { from: first.at, until: step.at };
        // A heartbeat resets the timer, too, but then the node grants nothing for an election timeout.
        if (gap_max < run.election / 2 || self.is_leaderless(node, period)) && run.is_steady(node, period) {
            let what = format!(
                "had granted PreVotes since {} without reaching its own election timeout",
                time(run.evidence, first.place)
            );
            let first = (first.place, "granted a PreVote, so it had no leader".to_owned());
            self.anomalies.add(AnomalyKind::PreVoteResetsTheElectionTimer, step.place, &what, &[first]);
        }
    }

    /// A pre-candidate adopts a newer term from the refusal of any voter that it reaches.
    fn round(&mut self, node: &NodeSteps<'_>, step: &NodeStep<'_>, earlier: &[NodeStep<'_>]) {
        let run = self.run;
        let same =
            earlier.iter().rev().take_while(|other| other.role == step.role && other.term == step.term);
        let rounds: Vec<_> = same.filter(|other| other.kind == StepKind::PreVote).collect();
        let Some(&[second, first]) = rounds.get(STALE_ROUNDS - 3..STALE_ROUNDS - 1) else { return };
        let is_ahead = |voter: &&NodeStep<'_>| {
            let id = voter.place.node();
            let period = Window { from: first.at, until: step.at };
            // A request of the voter shows that it runs, and has a connection. Some libraries grant a PreVote if they are one term ahead.
            let has_asked = node
                .between(first.at, second.at)
                .iter()
                .any(|step| matches!(step.kind, StepKind::Answer { candidate, .. } if candidate == id));
            if run.is_exact() {
                voter.term > step.term && run.are_connected(node.id, id, period)
            } else {
                voter.term > step.term + u64::from(!self.has_all_answers)
                    && has_asked
                    && run.seem_connected(node.id, id, period)
            }
        };
        if let Some(ahead) =
            step.voters.iter().filter_map(|&voter| run.steps().node(voter)?.before(first.at)).find(is_ahead)
        {
            let what = format!(
                "still requested PreVotes for term {}, although it was connected to {}, which had reached term {}",
                step.term + 1,
                ahead.place.node(),
                ahead.term
            );
            let proof = [
                (ahead.place, format!("was in term {}", ahead.term)),
                (first.place, "began an earlier round".to_owned()),
            ];
            self.anomalies.add(AnomalyKind::PreCandidateMissesANewerTerm, step.place, &what, &proof);
        }
    }
}

/// Only a campaign begins a term. A log may lack the line of a campaign.
fn terms(run: &Conditions<'_>, anomalies: &mut Anomalies<'_>) {
    let steps = run.steps();
    let mut entered = Repeated::default();
    let mut begun: BTreeSet<_> =
        steps.all().filter(|step| step.role == Role::Candidate).map(|step| step.term).collect();
    if run.evidence.expectations.declares(Quirk::TermAfterResignation) {
        let next: BTreeSet<_> =
            steps.tenures.iter().map(|led| (led.leader(), led.elected.term + 1)).collect();
        for step in steps.all() {
            let has_resigned = step.role == Role::Follower && next.contains(&(step.place.node(), step.term));
            if has_resigned && matches!(step.kind, StepKind::Term { .. }) && begun.insert(step.term) {
                anomalies.excuse(Exception::Quirk, 1);
            }
        }
    }
    for step in steps.all().filter(|step| step.term > 1 && !begun.contains(&step.term)) {
        if matches!(step.kind, StepKind::Term { reason: Reason::Message, .. }) {
            let what = format!("entered term {}, in which no node had campaigned", step.term);
            entered.wrong.insert(step.term, (step.place, what));
        }
    }
    entered.right = steps.tenures.iter().filter(|tenure| !begun.contains(&tenure.elected.term)).count();
    // A node can end after it has stored its term, and before it has logged its campaign.
    let first_exit = steps.all().filter(|step| step.kind == StepKind::Exit).map(|step| step.at).min();
    entered.is_proven = !run.is_in_real_time()
        && entered.right == 0
        && entered.wrong.values().any(|(place, _)| {
            (booted_at(run.evidence)..first_exit.unwrap_or(Time::MAX)).contains(&run.evidence.time(*place))
        });
    let excuse = if run.is_in_real_time() { Exception::Load } else { Exception::UnhealthyPeriod };
    entered.report(AnomalyKind::TermWithoutACandidate, excuse, anomalies);
}

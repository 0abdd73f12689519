//! PreVote: a node campaigns only if a majority has just lost its leader (Raft thesis, §9.6).
//!
//! Mistakes in PreVote never violate safety. They depose working leaders or delay elections. Traces contain neither
//! heartbeats nor the arrival of messages, so most rules apply only if [`Conditions`] rules out other explanations.

use evidence::history::trace::{PreVoteAnswer, Role, Term, TraceEvent};
use evidence::history::{NodeId, Time};
use evidence::text::{count, names, seconds};
use evidence::timeline::{Episode, Window};
use evidence::{Evidence, Exception, Observable, Quirk};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::campaigns::Campaigns;
use super::check_quorum::lacking_voters;
use super::conditions::{Conditions, MILLISECOND};
use super::events::{ElectionEvent, NodeEvent, Reason};
use super::repeated::RepeatedViolations;
use super::voters::{booted_at, while_fixed};
use super::{Anomalies, time, without_settings};
use crate::finding::{AnomalyKind, Budget, Checker, Finding, Opportunities};
use crate::raft::conditions::SECOND;
use crate::raft::events::{NodeEvents, Tenure};

/// The number of rounds for a passed term that is reported. The first may find a broken connection, the second opens a new one,
/// and the refusal of the third must arrive before the fourth.
const STALE_ROUNDS: usize = 4;

/// The time within which a node handles a PreVote that had arrived before its links were cut. A longer stall of the machine
/// is [noticed](Conditions::is_steady).
const HANDLED_WITHIN: Time = 3 * SECOND;
/// The least time that the machine gets for this.
const HANDLING_MIN: Duration = Duration::from_millis(1500);

pub(crate) const CHECKER: Checker = Checker {
    name: "pre-vote",
    about: "a campaign follows fresh PreVotes of a majority, which nodes grant only while they have no leader (Raft thesis, 9.6)",
    promise: Some("the rules of PreVote"),
    applies: |evidence| evidence.expectations.raft.is_some_and(|settings| settings.pre_vote),
    needs: &[Observable::Leader, Observable::Role, Observable::Candidate, Observable::PreCandidate],
    needs_times: true,
    setting: Some(("pre_vote", |raft| raft.pre_vote)),
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let Some(run) = &Conditions::new(evidence) else { return without_settings(evidence) };
    let mut judge = PreVoteRules {
        run,
        anomalies: Anomalies::new(evidence),
        has_all_answers: evidence.is_traced() && evidence.shows(Observable::ExactTimers),
        unrequested: Campaigns::of(run),
        seeking: RepeatedViolations { is_proven: run.is_punctual(), ..RepeatedViolations::default() },
        former: RepeatedViolations::default(),
    };
    // The clauses about answers are those of libraries that log their grants, and whose followers log their terms.
    let shows_answers = evidence.shows(Observable::PreVoteGranted);
    let mut campaigns = 0;
    let mut others = 0;
    let mut occasions = BTreeMap::new();
    for node in &run.events().nodes {
        for (index, event) in node.events.iter().enumerate() {
            let earlier = &node.events[..index];
            for (name, _) in judge.occasions(event, earlier).into_iter().filter(|(_, is_one)| *is_one) {
                *occasions.entry(name).or_default() += 1;
            }
            match event.kind {
                ElectionEvent::Term { previous, reason: Reason::Campaign } => {
                    campaigns += usize::from(judge.campaign(node, event, previous, earlier));
                }
                ElectionEvent::Answer { candidate, answer, .. } if shows_answers => {
                    others += usize::from(judge.has_all_answers);
                    judge.former_leader(event, candidate, answer);
                    if answer == PreVoteAnswer::Granted {
                        judge.grant(event, candidate);
                        judge.timer(event, earlier);
                    } else if answer == PreVoteAnswer::LeaderAlive {
                        judge.refusal(event, candidate);
                    }
                }
                ElectionEvent::PreVote => {
                    others += usize::from(event.at >= booted_at(evidence));
                    if shows_answers {
                        judge.round(node, event, earlier);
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
    seeking: RepeatedViolations<'a, (NodeId, u64)>,
    former: RepeatedViolations<'a, (NodeId, u64)>,
}

impl<'r, 'a> PreVoteRules<'r, 'a> {
    /// Says for which rules an event is an occasion: a situation in which a node with the bug would have acted differently.
    /// Without one, the absence of a violation says nothing about that rule.
    fn occasions(&self, event: &NodeEvent<'_>, earlier: &[NodeEvent<'_>]) -> Vec<(&'static str, bool)> {
        let events = self.run.events();
        let node = event.place.node();
        let leader = || events.tenures.iter().find(|led| led.elected.term == event.term).map(Tenure::leader);
        let recent = Window::ending(event.at, self.run.election / 2);
        match event.kind {
            _ if event.at < booted_at(self.run.evidence) => Vec::new(),
            ElectionEvent::Answer { term, candidate, answer: PreVoteAnswer::Granted } => {
                let asker = events.node(candidate).and_then(|asker| asker.before(event.at));
                vec![
                    ("grants by pre-candidates", event.role == Role::PreCandidate),
                    ("grants to former leaders", event.role == Role::Follower && leader() == Some(candidate)),
                    (
                        "grants after a lost leader",
                        event.role == Role::Follower && leader().is_some_and(|leader| leader != candidate),
                    ),
                    ("late grants", asker.is_some_and(|asker| asker.term >= term)),
                ]
            }
            ElectionEvent::Answer { answer: PreVoteAnswer::LogBehind, .. } => {
                vec![("refusals of outdated logs", true)]
            }
            ElectionEvent::PreVote => {
                let mut last = earlier.iter().rev().take_while(|other| other.at >= recent.from);
                let has_granted = last.any(|other| {
                    matches!(other.kind, ElectionEvent::Answer { answer: PreVoteAnswer::Granted, .. })
                });
                let grant = ElectionEvent::Answer {
                    term: event.term + 1,
                    candidate: node,
                    answer: PreVoteAnswer::Granted,
                };
                let began = earlier.iter().rfind(|other| matches!(other.kind, ElectionEvent::Term { .. }));
                let has_campaigned = began.is_some_and(|began| {
                    matches!(began.kind, ElectionEvent::Term { reason: Reason::Campaign, .. })
                });
                vec![
                    ("timeouts just after a grant", has_granted),
                    (
                        "rounds after a majority of old grants",
                        event.has_majority(|voter| {
                            voter == node || events.latest(voter, grant, event.at).is_some()
                        }),
                    ),
                    ("rounds after a lost campaign", has_campaigned && leader().is_none()),
                ]
            }
            ElectionEvent::Term { reason: Reason::Message, .. } if event.role == Role::PreCandidate => {
                vec![(
                    "terms learned without a leader",
                    self.is_leaderless(node, Window::ending(event.at, 0)),
                )]
            }
            _ => Vec::new(),
        }
    }

    /// A campaign follows a transfer, or a round in which a majority has granted its PreVote. Returns whether it was judged.
    fn campaign(
        &mut self,
        node: &NodeEvents<'_>,
        event: &NodeEvent<'_>,
        previous: Term,
        earlier: &[NodeEvent<'_>],
    ) -> bool {
        let run = self.run;
        if run.events().is_transferred(node.id, previous, event.at)
            || !(self.has_all_answers || self.unrequested.contains(event))
        {
            return self.has_all_answers;
        }
        if !self.has_all_answers
            && let Some(exception) = self.unrequested.exception(event)
        {
            self.anomalies.excuse(exception, 1);
            return false;
        }
        let lead =
            Window::ending(event.at, HANDLED_WITHIN.max(run.evidence.history.machine_time(HANDLING_MIN)));
        let round = earlier.iter().rfind(|round| round.kind == ElectionEvent::PreVote);
        match (event.role, round) {
            (Role::PreCandidate, Some(round)) if self.has_all_answers => {
                self.sent_grants(event, previous, round);
            }
            (Role::PreCandidate, _) if !self.has_all_answers => self.received_grants(node, event, lead),
            _ if event.voters.len() == 1 => {}
            _ => {
                // No leader can have handed over to a node that was cut off from all others.
                let is_alone = event
                    .voters
                    .iter()
                    .all(|&voter| voter == node.id || run.is_silenced(voter, node.id, lead));
                if run.evidence.shows(Observable::Transfer) || (is_alone && run.is_steady(node.id, lead)) {
                    let what =
                        format!("campaigned in term {} without a PreVote round or a transfer", event.term);
                    self.anomalies.add(AnomalyKind::CampaignWithoutPreVote, event.place, &what, &[]);
                } else {
                    self.anomalies.excuse(Exception::Quirk, 1);
                }
            }
        }
        true
    }

    /// The grants that a candidate has logged are a majority, and a majority could reach it in the period `lead`.
    fn received_grants(&mut self, node: &NodeEvents<'_>, event: &NodeEvent<'_>, lead: Window) {
        let Self { run, anomalies, .. } = self;
        let term = event.term;
        let round =
            event.place.preceding().take_while(|traced| !matches!(traced, TraceEvent::PreVote { .. }));
        let granted = BTreeSet::from_iter(round.filter_map(|traced| match *traced {
            TraceEvent::PreVoteReceived { from } if from != node.id => Some(from),
            _ => None,
        }));
        if !granted.is_empty() && !event.has_majority(|voter| voter == node.id || granted.contains(&voter)) {
            // While the harness drives the clocks, many rounds fall into one second of the logger.
            if run.evidence.expectations.declares(Quirk::SampledLog)
                && run
                    .faults(Window::ending(event.at, run.election))
                    .any(|fault| !fault.effect.driven.is_empty())
            {
                return anomalies.excuse(Exception::Quirk, 1);
            }
            let granted = names(&Vec::from_iter(granted));
            let what = format!(
                "campaigned in term {term}, although only {granted} had granted a PreVote in its last round"
            );
            anomalies.add(AnomalyKind::CampaignWithStalePreVotes, event.place, &what, &[]);
        } else if let Some(silent) = lacking_voters(run, node, lead) {
            let silent = names(&silent);
            let since = seconds(lead.from);
            let what = format!(
                "campaigned in term {term}, although it could not receive from {silent} since {since}"
            );
            anomalies.add(AnomalyKind::CampaignWithoutAPreVoteMajority, event.place, &what, &[]);
        }
    }

    /// A majority has sent grants that can have arrived in the last round.
    fn sent_grants(&mut self, event: &NodeEvent<'_>, previous: Term, round: &NodeEvent<'_>) {
        let run = self.run;
        let candidate = event.place.node();
        let term = event.term;
        let granted = ElectionEvent::Answer { term: previous + 1, candidate, answer: PreVoteAnswer::Granted };
        let latest = |voter| run.events().latest(voter, granted, event.at);
        let is_recent = |grant: &NodeEvent<'_>| grant.at + run.slack >= round.at;
        let may_be_delayed = |grant: &NodeEvent<'_>| {
            let flight = Window { from: grant.at, until: grant.at + run.slack };
            !run.health.is_link_healthy(grant.place.node(), candidate, flight)
        };
        let has_recent = |voter| voter == candidate || latest(voter).is_some_and(is_recent);
        let has_delayed = |voter| {
            let events = run.events().node(voter).map_or(&[][..], |voter| voter.between(0, event.at));
            events.iter().any(|grant| grant.kind == granted && may_be_delayed(grant))
        };
        if event.voters.is_empty() || event.has_majority(has_recent) {
            return;
        }
        if event.has_majority(|voter| has_recent(voter) || has_delayed(voter)) {
            return self.anomalies.excuse(Exception::UnhealthyPeriod, 1);
        }
        let (kind, flaw) = if event.has_majority(|voter| voter == candidate || latest(voter).is_some()) {
            (AnomalyKind::CampaignWithStalePreVotes, "with PreVotes of earlier rounds".to_owned())
        } else {
            (
                AnomalyKind::CampaignWithoutAPreVoteMajority,
                format!("without PreVotes from a majority of {}", names(event.voters)),
            )
        };
        let grants = event.voters.iter().filter_map(|&voter| latest(voter));
        let grants = grants.map(|grant| (grant.place, "granted its last PreVote".to_owned()));
        let proof = Vec::from_iter(grants.chain([(round.place, "began its last round".to_owned())]));
        self.anomalies.add(kind, event.place, &format!("campaigned in term {term} {flaw}"), &proof);
    }

    /// A node with a live leader grants nothing. Load makes timers late but never early, so no slack is needed.
    fn grant(&mut self, event: &NodeEvent<'_>, candidate: NodeId) {
        const KIND: AnomalyKind = AnomalyKind::PreVoteGrantedDespiteALeader;
        let run = self.run;
        if event.role == Role::Leader && (self.has_all_answers || run.settings.check_quorum) {
            let what = format!("granted a PreVote to {candidate} while it led term {}", event.term);
            self.anomalies.add(KIND, event.place, &what, &[]);
        } else if self.has_all_answers
            && let (Role::Follower, Some(contact)) = (event.role, event.progress)
            && let age = event.at.saturating_sub(run.evidence.time(contact))
            && age < run.election / 2
            && !run.health.is_skewed(contact.node(), Window::ending(event.at, age))
        {
            let what = format!(
                "granted a PreVote to {candidate} only {} ms after a message from its leader",
                age / MILLISECOND
            );
            let contact = (contact, format!("followed the leader of term {}", event.term));
            self.anomalies.add(KIND, event.place, &what, &[contact]);
        } else if let Some((tenure, heard)) = self.recent_leader(event) {
            let what = format!(
                "granted a PreVote to {candidate}, although the heartbeats of {} had reached it until at least {}",
                tenure.leader(),
                seconds(heard)
            );
            let elected = (tenure.elected.place, format!("became leader of term {}", event.term));
            self.anomalies.add(KIND, event.place, &what, &[elected]);
        }
    }

    /// Returns the leader that a follower has certainly heard within the last election timeout, and a time until which it has.
    ///
    /// No log shows heartbeats. But if timers are punctual, they arrive for as long as no fault acts on the link. The margin
    /// allows for the interval between two of them, and for a timer that counts whole ticks.
    fn recent_leader(&self, event: &NodeEvent<'_>) -> Option<(&'r Tenure<'a>, Time)> {
        let run = self.run;
        // Some libraries refuse because of a leader only with CheckQuorum.
        if event.role != Role::Follower || !run.is_punctual() || !run.settings.check_quorum {
            return None;
        }
        let node = event.place.node();
        let whole_ticks = run.election - run.election % run.heartbeat;
        let defended = whole_ticks.checked_sub(2 * run.heartbeat + run.election / 10)?;
        let heard = event.at.checked_sub(defended)?;
        let connected = Window::ending(heard, run.election);
        let whole = Window { until: event.at, ..connected };
        let tenure = run.events().tenures.iter().find(|tenure| tenure.elected.term == event.term)?;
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
    fn refusal(&mut self, event: &NodeEvent<'a>, candidate: NodeId) {
        let run = self.run;
        let node = event.place.node();
        let length = run.election + run.slack;
        let period = Window::ending(event.at, length);
        let flaw = match event.role {
            Role::PreCandidate | Role::Candidate => "it was seeking election itself".to_owned(),
            Role::Follower
                if run.is_punctual()
                    && event
                        .progress
                        .is_none_or(|contact| run.evidence.time(contact) + length < event.at)
                    && self.is_leaderless(node, period)
                    && run.is_steady(node, period) =>
            {
                format!("no leader can have reached it since {}", seconds(period.from))
            }
            Role::Follower | Role::Leader => return,
        };
        let what = format!("refused a PreVote to {candidate} because of a live leader, although {flaw}");
        if self.has_all_answers || event.role == Role::Follower {
            self.anomalies.add(AnomalyKind::PreVoteRefusedWithoutALeader, event.place, &what, &[]);
        } else if event.role == Role::PreCandidate {
            self.seeking.wrong.insert((node, event.at / run.election), (event.place, what));
        }
    }

    /// A follower stops trusting its leader an election timeout after that node has given up. A timer may take two ticks of a tenth more.
    fn former_leader(&mut self, event: &NodeEvent<'a>, candidate: NodeId, answer: PreVoteAnswer) {
        let run = self.run;
        let led = run
            .events()
            .tenures
            .iter()
            .find(|tenure| tenure.leader() == candidate && tenure.elected.term == event.term);
        let Some(since) = led.map(Tenure::until) else { return };
        let node = event.place.node();
        let period = Window { from: since, until: event.at };
        // A leader that was killed sends nothing late. Any other fault between the two may have held back a heartbeat.
        let may_delay = |Episode { fault, impact, .. }: &Episode| {
            impact.affects_link(candidate, node)
                && (impact.affects_node(node) || !fault.effect.down.contains(&candidate))
        };
        if event.role != Role::Follower
            || event.at.saturating_sub(since) < run.election * 12 / 10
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
                run.is_punctual() && !run.health.acting_on_connections(period).any(may_delay);
            self.former.wrong.insert((node, event.term), (event.place, what));
        } else {
            self.former.right += 1;
        }
    }

    /// Returns whether a steady node certainly neither led nor received a message from a leader of any term.
    fn is_leaderless(&self, node: NodeId, period: Window) -> bool {
        let run = self.run;
        run.events().tenures.iter().filter(|tenure| tenure.elected.at <= period.until).all(|tenure| {
            let leader = tenure.leader();
            let is_over = tenure.until() < period.from;
            if leader == node {
                return is_over;
            }
            (is_over && !run.may_arrive_late(leader, node, period)) || run.is_silenced(leader, node, period)
        })
    }

    /// A voter that does nothing but grant PreVotes begins its own round within the maximum election timeout.
    fn timer(&mut self, event: &NodeEvent<'_>, earlier: &[NodeEvent<'_>]) {
        let run = self.run;
        let node = event.place.node();
        // A node with an empty log may be waiting to join.
        if event.role == Role::Leader
            || !event.voters.contains(&node)
            || (run.evidence.is_traced() && event.log.is_none_or(|end| end.index == 0))
        {
            return;
        }
        let answers =
            earlier.iter().rev().take_while(|event| matches!(event.kind, ElectionEvent::Answer { .. }));
        let mut grants = answers.filter(|event| {
            matches!(event.kind, ElectionEvent::Answer { answer: PreVoteAnswer::Granted, .. })
        });
        let mut next = event.at;
        let mut gap_max = 0;
        let first = grants.find(|grant| {
            gap_max = gap_max.max(std::mem::replace(&mut next, grant.at).saturating_sub(grant.at));
            grant.at + 2 * run.election + run.slack < event.at
        });
        let Some(first) = first else { return };
        let period = Window { from: first.at, until: event.at };
        // A heartbeat resets the timer, too, but then the node grants nothing for an election timeout.
        if (gap_max < run.election / 2 || self.is_leaderless(node, period)) && run.is_steady(node, period) {
            let what = format!(
                "had granted PreVotes since {} without reaching its own election timeout",
                time(run.evidence, first.place)
            );
            let first = (first.place, "granted a PreVote, so it had no leader".to_owned());
            self.anomalies.add(AnomalyKind::PreVoteResetsTheElectionTimer, event.place, &what, &[first]);
        }
    }

    /// A pre-candidate adopts a newer term from the refusal of any voter that it reaches.
    fn round(&mut self, node: &NodeEvents<'_>, event: &NodeEvent<'_>, earlier: &[NodeEvent<'_>]) {
        let run = self.run;
        let same =
            earlier.iter().rev().take_while(|other| other.role == event.role && other.term == event.term);
        let rounds: Vec<_> = same.filter(|other| other.kind == ElectionEvent::PreVote).collect();
        let Some(&[second, first]) = rounds.get(STALE_ROUNDS - 3..STALE_ROUNDS - 1) else { return };
        let is_ahead = |voter: &&NodeEvent<'_>| {
            let id = voter.place.node();
            let period = Window { from: first.at, until: event.at };
            // A request of the voter shows that it runs, and has a connection. Some libraries grant a PreVote if they are one term ahead.
            let has_asked = node.between(first.at, second.at).iter().any(
                |event| matches!(event.kind, ElectionEvent::Answer { candidate, .. } if candidate == id),
            );
            if run.is_exact() {
                voter.term > event.term && run.are_connected(node.id, id, period)
            } else {
                voter.term > event.term + u64::from(!self.has_all_answers)
                    && has_asked
                    && run.seem_connected(node.id, id, period)
            }
        };
        if let Some(ahead) =
            event.voters.iter().filter_map(|&voter| run.events().node(voter)?.before(first.at)).find(is_ahead)
        {
            let what = format!(
                "still requested PreVotes for term {}, although it was connected to {}, which had reached term {}",
                event.term + 1,
                ahead.place.node(),
                ahead.term
            );
            let proof = [
                (ahead.place, format!("was in term {}", ahead.term)),
                (first.place, "began an earlier round".to_owned()),
            ];
            self.anomalies.add(AnomalyKind::PreCandidateMissesANewerTerm, event.place, &what, &proof);
        }
    }
}

/// Only a campaign begins a term. A log may lack the line of a campaign.
fn terms(run: &Conditions<'_>, anomalies: &mut Anomalies<'_>) {
    let events = run.events();
    let mut entered = RepeatedViolations::default();
    let mut begun: BTreeSet<_> =
        events.all().filter(|event| event.role == Role::Candidate).map(|event| event.term).collect();
    if run.evidence.expectations.declares(Quirk::TermAfterResignation) {
        let next: BTreeSet<_> =
            events.tenures.iter().map(|led| (led.leader(), led.elected.term + 1)).collect();
        for event in events.all() {
            let has_resigned =
                event.role == Role::Follower && next.contains(&(event.place.node(), event.term));
            if has_resigned && matches!(event.kind, ElectionEvent::Term { .. }) && begun.insert(event.term) {
                anomalies.excuse(Exception::Quirk, 1);
            }
        }
    }
    for event in events.all().filter(|event| event.term > 1 && !begun.contains(&event.term)) {
        if matches!(event.kind, ElectionEvent::Term { reason: Reason::Message, .. }) {
            let what = format!("entered term {}, in which no node had campaigned", event.term);
            entered.wrong.insert(event.term, (event.place, what));
        }
    }
    entered.right = events.tenures.iter().filter(|tenure| !begun.contains(&tenure.elected.term)).count();
    // A node can end after it has stored its term, and before it has logged its campaign.
    let first_exit =
        events.all().filter(|event| event.kind == ElectionEvent::Exit).map(|event| event.at).min();
    entered.is_proven = run.is_punctual()
        && entered.right == 0
        && entered.wrong.values().any(|(place, _)| {
            (booted_at(run.evidence)..first_exit.unwrap_or(Time::MAX)).contains(&run.evidence.time(*place))
        });
    let excuse = if !run.is_punctual() { Exception::Load } else { Exception::UnhealthyPeriod };
    entered.report(AnomalyKind::TermWithoutACandidate, excuse, anomalies);
}

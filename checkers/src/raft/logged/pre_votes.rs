//! PreVote, as far as a log shows its rounds and answers (Raft thesis, §9.6).

use std::collections::BTreeSet;

use evidence::disturbance::Disturbance;
use evidence::history::Time;
use evidence::history::trace::{PreVoteAnswer, Role, TraceEvent};
use evidence::text::{count, names, seconds};
use evidence::{Evidence, Exception, Observable, TraceCoverage};

use super::timers::{Campaigns, Repeated};
use super::{booted_at, while_fixed};
use crate::finding::{AnomalyKind, Budget, Finding, Logged, Opportunities};
use crate::raft::check_quorum::lacking_voters;
use crate::raft::conditions::{Conditions, SECOND, Window};
use crate::raft::steps::{NodeStep, NodeSteps, Reason, StepKind, Tenure};
use crate::raft::{Anomalies, without_settings};

pub(in crate::raft) const PRE_VOTE: Logged = Logged {
    unstated: |expected| {
        expected.raft.is_none_or(|raft| !raft.pre_vote).then_some("`settings.pre_vote = true`")
    },
    ..Logged::new(TraceCoverage::Leadership, &[Observable::Candidate, Observable::PreCandidate], check)
};

/// The time within which a node handles a PreVote that had arrived before its links were cut.
const HANDLED_WITHIN: Time = 3 * SECOND;
/// The number of rounds in a passed term that is reported.
const STALE_ROUNDS: usize = 4;
/// The number of grants from which a reset of the timer is reported. About half of correct grants precede an early round.
const GRANTS_MIN: usize = 20;

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let Some(run) = &Conditions::new(evidence) else { return without_settings(evidence) };
    let mut anomalies = Anomalies::new(evidence);
    let unrequested = Campaigns::of(run);
    let mut campaigns = 0;
    for node in &run.steps().nodes {
        for step in node.steps.iter().filter(|step| unrequested.contains(step)) {
            if let Some(exception) = unrequested.exception(step) {
                anomalies.excuse(exception, 1);
                continue;
            }
            campaigns += 1;
            campaign(run, node, step, &mut anomalies);
        }
    }
    terms(run, &mut anomalies);
    // The other rules are those of libraries that log their grants, and whose followers log their terms.
    let shows_answers = evidence.expectations.shows(Observable::PreVoteGranted);
    if shows_answers {
        answers(run, &mut anomalies);
        timers(run, &mut anomalies);
        run.steps().nodes.iter().for_each(|node| stale_rounds(run, node, &mut anomalies));
    }
    let rounds = run
        .steps()
        .all()
        .filter(|step| step.kind == StepKind::PreVote && step.at >= booted_at(evidence))
        .count();
    let valid = format!(
        "{} and {} follow the rules of PreVote",
        count(rounds, "round"),
        count(campaigns, "campaign")
    );
    let mut finding = anomalies
        .finding(
            Opportunities::new(
                campaigns + rounds,
                "no node sought election after the boot, except for transfers",
            ),
            valid,
        )
        .with_checked("campaigns", campaigns);
    if !shows_answers {
        finding = finding.without(
            "nodes answer PreVotes correctly",
            "it needs `leader.pre_vote_granted` in a description",
        );
    }

    while_fixed(evidence, finding, "campaigns")
}

/// A campaign follows a round in which a majority has granted its PreVote.
fn campaign(run: &Conditions<'_>, node: &NodeSteps<'_>, step: &NodeStep<'_>, anomalies: &mut Anomalies<'_>) {
    let (term, lead) = (step.term, Window::ending(step.at, HANDLED_WITHIN / run.speed.min(2)));
    if step.role != Role::PreCandidate {
        if step.voters.len() == 1 {
            return;
        }
        // No leader can have handed over to a node that was cut off from all others.
        let is_alone =
            step.voters.iter().all(|&voter| voter == node.id || run.is_silenced(voter, node.id, lead));
        if run.evidence.expectations.shows(Observable::Transfer) || (is_alone && run.is_steady(node.id, lead))
        {
            let what = format!("campaigned in term {term} without a PreVote round or a transfer");
            anomalies.add(AnomalyKind::CampaignWithoutPreVote, step.place, &what, &[]);
        } else {
            anomalies.excuse(Exception::UnloggedTransfer, 1);
        }
        return;
    }
    let round = step.place.preceding().take_while(|event| !matches!(event, TraceEvent::PreVote { .. }));
    let granted = BTreeSet::from_iter(round.filter_map(|event| match *event {
        TraceEvent::PreVoteReceived { from } if from != node.id => Some(from),
        _ => None,
    }));
    if !granted.is_empty() && !step.has_majority(|voter| voter == node.id || granted.contains(&voter)) {
        let granted = names(&Vec::from_iter(granted));
        let what = format!(
            "campaigned in term {term}, although only {granted} had granted a PreVote in its last round"
        );
        anomalies.add(AnomalyKind::CampaignWithStalePreVotes, step.place, &what, &[]);
    } else if let Some(silent) = lacking_voters(run, node, lead) {
        let (silent, since) = (names(&silent), seconds(lead.from));
        let what =
            format!("campaigned in term {term}, although it could not receive from {silent} since {since}");
        anomalies.add(AnomalyKind::CampaignWithoutAPreVoteMajority, step.place, &what, &[]);
    }
}

/// Only a campaign begins a term. A log may lack the line of a campaign.
fn terms(run: &Conditions<'_>, anomalies: &mut Anomalies<'_>) {
    let (steps, mut entered) = (run.steps(), Repeated::default());
    let mut begun: BTreeSet<_> =
        steps.all().filter(|step| step.role == Role::Candidate).map(|step| step.term).collect();
    if run.evidence.expectations.exceptions.contains_key(&Exception::TermAfterResignation) {
        let next: BTreeSet<_> =
            steps.tenures.iter().map(|led| (led.leader(), led.elected.term + 1)).collect();
        for step in steps.all() {
            let has_resigned = step.role == Role::Follower && next.contains(&(step.place.node(), step.term));
            if has_resigned && matches!(step.kind, StepKind::Term { .. }) && begun.insert(step.term) {
                anomalies.excuse(Exception::TermAfterResignation, 1);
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
    entered.report(AnomalyKind::TermWithoutACandidate, anomalies);
}

/// A leader grants nothing, and a node refuses because of a leader only if it can have one.
fn answers(run: &Conditions<'_>, anomalies: &mut Anomalies<'_>) {
    let (steps, mut seeking, mut former) = (run.steps(), Repeated::default(), Repeated::default());
    for step in steps.all() {
        let StepKind::Answer { candidate, answer, .. } = step.kind else { continue };
        let (node, refuses) = (step.place.node(), answer == PreVoteAnswer::LeaderAlive);
        let refusal = |reason| {
            (
                step.place,
                format!("refused a PreVote to {candidate} because of a live leader, although {reason}"),
            )
        };
        match step.role {
            Role::Leader if answer == PreVoteAnswer::Granted && run.settings.check_quorum => {
                let what = format!("granted a PreVote to {candidate} while it led term {}", step.term);
                anomalies.add(AnomalyKind::PreVoteGrantedDespiteALeader, step.place, &what, &[]);
            }
            Role::PreCandidate if refuses => {
                seeking.wrong.insert(
                    (node, step.at / run.election),
                    refusal("it was seeking election itself".to_owned()),
                );
            }
            Role::Follower => {
                let led = steps
                    .tenures
                    .iter()
                    .find(|tenure| (tenure.leader(), tenure.elected.term) == (candidate, step.term));
                let Some(since) = led.map(Tenure::until).filter(|since| *since < step.at) else { continue };
                let period = Window { from: since, until: step.at };
                let is_late = |fault: &Disturbance| {
                    fault.touches(since, step.at)
                        && (fault.nodes != [candidate] || fault.effect.down.is_empty())
                };
                if step.at - since < run.election * 12 / 10 || run.faults(period).any(is_late) {
                    continue;
                } else if refuses {
                    former.wrong.insert(
                        (node, step.term),
                        refusal(format!("{candidate} had not led since {}", seconds(since))),
                    );
                } else {
                    former.right += 1;
                }
            }
            _ => {}
        }
    }
    seeking.report(AnomalyKind::PreVoteRefusedWithoutALeader, anomalies);
    former.report(AnomalyKind::PreVoteRefusedWithoutALeader, anomalies);
}

/// A grant leaves the election timer running, so the next round of a pre-candidate often follows it early. Load makes timers
/// late, so "early" is relative to the shortest time between two rounds.
fn timers(run: &Conditions<'_>, anomalies: &mut Anomalies<'_>) {
    let (mut grants, mut shortest) = (Vec::new(), Time::MAX);
    for node in &run.steps().nodes {
        let (mut began, mut pending) = (None, Vec::new());
        for step in &node.steps {
            match (step.kind, began) {
                (StepKind::PreVote, Some(from))
                    if run.seem_connected(node.id, node.id, Window { from, until: step.at }) =>
                {
                    shortest = shortest.min(step.at - from);
                    grants.extend(
                        pending
                            .drain(..)
                            .map(|grant: &NodeStep<'_>| (grant.place, step.at - grant.at, step.at - from)),
                    );
                }
                (StepKind::Answer { answer, .. }, _) => {
                    pending.extend((answer == PreVoteAnswer::Granted).then_some(step));
                    continue;
                }
                _ => pending.clear(),
            }
            began = (step.kind == StepKind::PreVote).then_some(step.at);
        }
    }
    let [limit, longest] = [8, 25].map(|tenths| (shortest.max(run.election) / 10).saturating_mul(tenths));
    let early = grants.iter().filter(|(_, until_round, _)| *until_round < limit).count();
    // Two nodes that keep their timeouts can stay in phase, but no timeout is more than twice as long as another.
    let stretched = grants.iter().filter(|(.., round)| *round > longest).count();
    if grants.len() >= GRANTS_MIN && 5 * stretched >= grants.len() && early * GRANTS_MIN <= grants.len() {
        let (all, limit) = (grants.len(), seconds(limit));
        let what = format!(
            "granted a PreVote; after {} of {all} grants, the next round of the node came at least {limit} later",
            all - early
        );
        anomalies.add(AnomalyKind::PreVoteResetsTheElectionTimer, grants[all - 1].0, &what, &[]);
    }
}

/// A pre-candidate adopts the term of a voter that refuses it. A voter that is only one term ahead may grant the PreVote.
fn stale_rounds(run: &Conditions<'_>, node: &NodeSteps<'_>, anomalies: &mut Anomalies<'_>) {
    for steps in node.steps.chunk_by(|one, next| (one.role, one.term) == (next.role, next.term)) {
        let rounds = Vec::from_iter(steps.iter().filter(|step| step.kind == StepKind::PreVote));
        let missed = rounds.windows(STALE_ROUNDS).find_map(|rounds| {
            let (first, last) = (rounds[0], rounds[STALE_ROUNDS - 1]);
            let period = Window { from: first.at, until: last.at };
            // A request of the voter shows that it runs, and has a connection.
            let mut asking = node.between(first.at, rounds[1].at).iter().filter_map(|step| match step.kind {
                StepKind::Answer { candidate, .. } if !step.voters.is_empty() => {
                    run.steps().node(candidate)?.before(first.at)
                }
                _ => None,
            });
            let is_ahead = |voter: &&NodeStep<'_>| {
                voter.term > last.term + 1 && run.seem_connected(node.id, voter.place.node(), period)
            };
            Some((first, last, asking.find(is_ahead)?))
        });
        if let Some((first, last, ahead)) = missed {
            let (term, voter) = (last.term + 1, ahead.place.node());
            let what =
                format!("still requested PreVotes for term {term}, although it was connected to {voter}");
            let proof = [
                (ahead.place, format!("was in term {}", ahead.term)),
                (first.place, "began an earlier round".to_owned()),
            ];
            anomalies.add(AnomalyKind::PreCandidateMissesANewerTerm, last.place, &what, &proof);
        }
    }
}

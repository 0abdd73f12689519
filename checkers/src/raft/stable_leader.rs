//! The checker `stable-leader`: leaders change and terms rise only if a fault, a transfer or a removal
//! explains it.
//!
//! A running leader loses its role either because it steps down or because another node campaigns, so the
//! checker judges these two events. A leader that adopts a newer term is never at fault: the campaign may be
//! much older than the leader. In real time, load can explain any timeout, so it is a violation only if nodes
//! repeatedly support a challenger.

use evidence::history::trace::{Place, PreVoteAnswer, Term};
use evidence::text::count;
use evidence::timeline::Window;
use evidence::{Evidence, Exception, Observable};

use super::campaigns::Campaigns;
use super::conditions::Conditions;
use super::events::{ElectionEvent, NodeEvent, Reason, Tenure};
use super::repeated::RepeatedViolations;
use super::{NO_EXACT_TIMES, Violations, transfers, without_settings};
use crate::Verdict;
use crate::finding::{Budget, Checker, Doubt, Finding, Opportunities, ViolationForm, ViolationKind};

/// A fault explains an event for this number of election timeouts.
const EXPLAINED_TIMEOUTS: u64 = 2;

pub(crate) const CHECKER: Checker = Checker {
    name: "stable-leader",
    about: "a working leader is not deposed; in a stepped or simulated run, each election has a fault, a transfer or a removal as its cause",
    promise: Some("no needless elections"),
    violation_form: ViolationForm::NeedlessElection,
    needs: &[Observable::Leader, Observable::Role, Observable::Candidate],
    needs_times: true,
    setting: Some(("check_quorum", |raft| raft.check_quorum)),
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let Some(run) = &Conditions::new(evidence) else { return without_settings(evidence) };
    if !run.is_punctual() {
        return if run.settings.check_quorum {
            repeated_challenges(run)
        } else {
            Finding::skipped(NO_EXACT_TIMES)
        };
    }

    // `challenge` judges the support for a campaign only with exact timers and PreVote.
    if run.settings.check_quorum && !(run.is_exact() && run.settings.pre_vote) {
        let repeated = repeated_challenges(run);
        if repeated.verdict() == Verdict::Invalid {
            return repeated;
        }
    }

    if run.heartbeat > run.election / 2 {
        return Finding::skipped("with so few heartbeats, normal latency can cause an election");
    }

    let mut violations = Violations::new(evidence);
    for tenure in &run.events().tenures {
        step_down(run, tenure, &mut violations);
    }

    let mut campaigns = 0;
    let mut doubts = Vec::new();
    let unrequested = Campaigns::from_run(run);
    for event in run.events().all() {
        if let ElectionEvent::Term { previous, reason: Reason::Campaign } = event.kind {
            if !run.is_exact() && (!unrequested.contains(event) || unrequested.exception(event).is_some()) {
                continue;
            }
            campaigns += 1;
            // A log may lack a term.
            if event.term != previous + 1 && run.is_exact() {
                let what = format!("raised its term from {previous} to {} for one campaign", event.term);
                violations.add(ViolationKind::TermJump, event.place, &what, &[]);
            }
            doubts.extend(challenge(run, event, previous, &mut violations));
        } else if event.kind == ElectionEvent::PreVote {
            doubts.extend(challenge(run, event, event.term, &mut violations));
        }
    }

    let valid = format!("{}, no leader disturbed without a cause", count(campaigns, "campaign"));
    violations
        .finding(Opportunities::new(campaigns + run.events().tenures.len(), "no node sought election"), valid)
        .doubting(doubts.into_iter().next())
        .with_checked("campaigns", campaigns)
}

/// The period in which a fault can have caused an event.
fn explaining(run: &Conditions<'_>, event: &NodeEvent<'_>) -> Window {
    Window::ending(event.at, EXPLAINED_TIMEOUTS * run.election + if run.is_exact() { 0 } else { run.slack })
}

/// Judges a leader that gives up its role within its term.
fn step_down(run: &Conditions<'_>, tenure: &Tenure<'_>, violations: &mut Violations<'_>) {
    let Some(event) =
        tenure.ended.filter(|event| event.kind == ElectionEvent::Role && event.term == tenure.elected.term)
    else {
        return;
    };
    let leader = tenure.leader();
    let period = explaining(run, &event);
    // A log may not show that a leader has met a newer term.
    let may_know_more = !run.evidence.is_traced()
        && run.events().all().any(|other| other.term > event.term && other.at <= event.at);
    if !may_know_more
        && event.voters.contains(&leader)
        && event.has_majority(|voter| run.are_connected(leader, voter, period))
    {
        let what =
            format!("stepped down in term {}, although no fault separated it from a majority", event.term);
        violations.add(ViolationKind::StepDownWithoutACause, event.place, &what, &[election(tenure)]);
    }
}

/// Judges a campaign or a PreVote round of a node that was in `term`. Returns a doubt in place of a
/// violation that a transfer could explain.
fn challenge(
    run: &Conditions<'_>,
    event: &NodeEvent<'_>,
    term: Term,
    violations: &mut Violations<'_>,
) -> Option<Doubt> {
    let events = run.events();
    let tenure = events.tenure(term)?;
    let leader = tenure.leader();
    let candidate = event.place.node();
    let period = explaining(run, event);

    // From this time on, every node that is connected to the leader follows it.
    let established = tenure.elected.at.max(period.from) + run.heartbeat + run.slack;
    if candidate == leader || !(established..=tenure.until()).contains(&event.at) {
        return None;
    }

    // A PreVote that was granted before the leader was established may arrive at any later time.
    let granted = ElectionEvent::Answer { term: term + 1, candidate, answer: PreVoteAnswer::Granted };
    let refuses = |voter| {
        run.are_connected(leader, voter, period) && events.latest(voter, granted, established).is_none()
    };
    let is_campaign = event.kind != ElectionEvent::PreVote;
    let (kind, connected) = if run.are_connected(leader, candidate, period) {
        (ViolationKind::ElectionTimeoutWithoutACause, "it")
    } else if is_campaign && run.settings.pre_vote && run.settings.check_quorum && event.has_majority(refuses)
    {
        (ViolationKind::CampaignAgainstAWorkingLeader, "a majority")
    } else {
        return None;
    };

    // A leadership transfer is a legitimate cause, even a transfer that the logs do not show.
    if events.is_transferred(candidate, term, event.at) {
        return None;
    }
    let is_winner = events.tenure(event.term).is_some_and(|won| won.leader() == candidate);
    if is_campaign
        && is_winner
        && let Some(doubt) = transfers::doubt(run, tenure, event.at)
    {
        return Some(doubt);
    }

    let action = if is_campaign { "campaigned" } else { "requested PreVotes" };
    let what =
        format!("{action}, although no fault separated {connected} from {leader}, the leader of term {term}");
    violations.add(kind, event.place, &what, &[election(tenure)]);
    None
}

fn election<'a>(tenure: &Tenure<'a>) -> (Place<'a>, String) {
    (tenure.elected.place, format!("became leader of term {}", tenure.elected.term))
}

/// A node that has lost contact with a working leader gets no support from those that still follow it (Raft
/// thesis, §4.2.3 and §9.6). With PreVote, it does not even campaign.
fn repeated_challenges(run: &Conditions<'_>) -> Finding {
    let evidence = run.evidence;
    if !run.settings.pre_vote && !evidence.shows(Observable::PreVoteRefused) {
        return Finding::skipped(
            "it needs `settings.pre_vote = true` or `leader.pre_vote_refused` in a description",
        );
    }

    let events = run.events();
    let campaigns = Campaigns::from_run(run);
    let mut violations = Violations::new(evidence);
    let mut deposed = RepeatedViolations::default();
    let mut challenges = 0;

    for event in
        events.all().filter(|event| event.kind == ElectionEvent::PreVote || campaigns.contains(event))
    {
        if event.kind != ElectionEvent::PreVote
            && let Some(exception) = campaigns.exception(event)
        {
            // With PreVote, the checker `pre-vote` counts this campaign.
            if !run.settings.pre_vote {
                violations.excuse(exception, 1);
            }
            continue;
        }

        let node = event.place.node();
        let before = Window::ending(event.at, run.election);
        let is_working = |tenure: &&Tenure<'_>| {
            let follows = |voter| voter != node && run.seem_connected(tenure.leader(), voter, before);
            // The end of a leader can be read before the campaign that has caused it.
            let period = tenure.elected.at + run.election..tenure.until().saturating_add(run.election / 10);
            tenure.leader() != node && period.contains(&event.at) && event.has_majority(follows)
        };
        let Some(tenure) = events.tenures.iter().rfind(is_working) else { continue };
        let leader = tenure.leader();

        if run.seem_connected(leader, node, Window::ending(event.at, 2 * run.election)) {
            deposed.right += 1;
            continue;
        }

        challenges += 1;
        let mut won =
            events.tenures.iter().filter(|won| (won.leader(), won.elected.term) == (node, event.term));
        let is_supported = run.settings.pre_vote
            || won.any(|won| run.is_silenced(node, leader, Window { until: won.elected.at, ..before }));
        if event.kind != ElectionEvent::PreVote && is_supported {
            let term = event.term;
            let led = tenure.elected.term;
            let what = format!(
                "found support for term {term}, although {leader} led term {led} and reached a majority"
            );
            // With PreVote, the support may be an old grant. `challenge` rules that out, and reports a single
            // such campaign.
            deposed.is_proven |= run.is_punctual()
                && !run.settings.pre_vote
                && event.has_majority(|voter| run.are_connected(leader, voter, explaining(run, event)));
            deposed.wrong.insert(led, (event.place, what));
        }
    }

    let can_fail = challenges >= deposed.threshold();
    deposed.report(ViolationKind::CampaignAgainstAWorkingLeader, Exception::Load, &mut violations);
    let finding = violations.finding(
        Opportunities::new(
            if can_fail { challenges } else { 0 },
            "too few nodes challenged a working leader",
        ),
        format!("working leaders withstood {}", count(challenges, "challenge")),
    );
    finding.with_checked("challenges", challenges)
}

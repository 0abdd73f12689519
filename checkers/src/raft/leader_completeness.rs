//! Leader completeness: if an entry is committed in a given term, it is present in the logs of the leaders of
//! all higher-numbered terms (Figure 3).

use evidence::history::trace::{LogIndex, Place, Progress, Role, Term, TraceEvent};
use evidence::text::count;
use evidence::{Evidence, Observable};

use super::log_view::{EntryAtIndex, LogView};
use super::{NO_ENTRIES, Violations, entry_map};
use crate::finding::{Budget, Checker, Finding, Opportunities, UnknownReason, ViolationKind};

pub(crate) const CHECKER: Checker = Checker {
    name: "leader-completeness",
    about: "a leader's log holds every entry committed in earlier terms (Raft, Figure 3)",
    promise: Some("new leaders have all commits"),
    needs: &[Observable::Leader, Observable::Role, Observable::Status, Observable::LastIndex],
    needs_times: true,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let committed = committed(evidence);
    let mut violations = Violations::new(evidence);
    let compared = reported_indexes(evidence, &mut violations);

    if !evidence.is_traced() {
        let valid = format!("{}, each with a log that reaches the last commit", count(compared, "leader"));
        return violations
            .finding(Opportunities::new(compared, "no leader was elected after a status request"), valid)
            .with_checked("leaders", compared)
            .without("the entries of new leaders are the committed ones", NO_ENTRIES);
    }

    // Reconstruct the log of each node, and check the log whenever the node becomes leader.
    let mut leaders = 0;
    for trace in &evidence.traces {
        let mut log = LogView::default();
        for (place, event) in trace.events() {
            log.follow(event);
            if let &TraceEvent::Role { role: Role::Leader, term } = event {
                leaders += 1;
                check_leader(&committed, &log, term, place, &mut violations);
            }
        }
    }

    if leaders == 0 {
        return Finding::unknown(UnknownReason::MissingEvidence, "not checked: no node became leader");
    }
    if committed.is_empty() {
        return Finding::unknown(UnknownReason::MissingEvidence, "not checked: no entry was committed");
    }

    let valid = format!("{}, each with all entries committed before its election", count(leaders, "leader"),);
    violations
        .finding(Opportunities::new(leaders - 1, "the leader did not change"), valid)
        .with_checked("leaders", leaders)
        .with_checked("committed", committed.len())
}

/// An entry that was committed.
#[derive(Clone, Copy)]
struct Committed<'a> {
    /// The term of the entry.
    entry_term: Term,
    /// The earliest term in which a node recorded the commit of the entry. A follower may record the commit
    /// in a later term than the leader. A late record can hide a violation, but never causes a false alarm.
    term: Term,
    place: Place<'a>,
}

/// Returns the committed entries by increasing index.
fn committed(evidence: &Evidence) -> Vec<(LogIndex, Committed<'_>)> {
    let mut committed = entry_map();
    for trace in &evidence.traces {
        let mut log = LogView::default();
        let mut commit_index = 0;
        for (place, event) in trace.events() {
            log.follow(event);
            match *event {
                TraceEvent::Boot { snapshot_index, .. } => commit_index = snapshot_index,
                TraceEvent::Restore { index, .. } => commit_index = commit_index.max(index),
                TraceEvent::Commit { term, index, entry_term } => {
                    // A commit includes all entries before the commit index. The terms of these entries are
                    // known only if the reconstructed log contains the entry at the commit index.
                    let mut add = |(at, entry_term)| {
                        let fresh = Committed { entry_term, term, place };
                        let entry = committed.entry(at).or_insert(fresh);
                        if fresh.term < entry.term {
                            *entry = fresh;
                        }
                    };
                    if commit_index + 1 < index && log.term(index) == Some(entry_term) {
                        log.terms(commit_index, index).for_each(&mut add);
                    }
                    add((index, entry_term));
                    commit_index = index;
                }
                _ => {}
            }
        }
    }

    let mut committed: Vec<_> = committed.into_iter().collect();
    committed.sort_unstable_by_key(|(index, _)| *index);
    committed
}

fn check_leader(
    committed: &[(LogIndex, Committed<'_>)],
    log: &LogView,
    term: Term,
    place: Place<'_>,
    violations: &mut Violations<'_>,
) {
    for (index, entry) in committed.iter().filter(|(_, entry)| entry.term < term) {
        let problem = match log.entry_at(*index) {
            EntryAtIndex::Term(held) if held != entry.entry_term => {
                format!("its log had an entry of term {held} in this place")
            }
            EntryAtIndex::Missing { last } => format!("its log ended at {last}"),
            EntryAtIndex::Term(_) | EntryAtIndex::Unknown => continue,
        };

        let votes = wrong_votes(violations.evidence, log, place, term);
        let entry_term = entry.entry_term;
        let mut what = format!(
            "became leader of term {term} without the committed entry {index} of term {entry_term}: {problem}"
        );
        if let Some((vote, own)) = votes.first() {
            what += &format!(", but {} voted for it although its own log ended at {own}", vote.node());
        }
        let mut proof = vec![(entry.place, format!("had committed this entry in term {}", entry.term))];
        for (vote, own) in votes {
            proof.push((vote, format!("voted for {}, with a log that ended at {own}", place.node())));
        }
        violations.add(ViolationKind::LeaderWithoutACommittedEntry, place, &what, &proof);
        // Report only the first missing entry, because the later entries are missing for the same reason.
        return;
    }
}

/// Returns the votes for a new leader that break the rule for votes (section 5.4.1): a node must not vote for
/// a candidate whose log is less up-to-date than its own. Each vote comes with the last entry of the voter.
fn wrong_votes<'a>(
    evidence: &'a Evidence,
    leader_log: &LogView,
    elected: Place<'_>,
    term: Term,
) -> Vec<(Place<'a>, String)> {
    let end = |log: &LogView| log.last().and_then(|last| Some((log.term(last)?, last)));
    let Some(of_leader) = end(leader_log) else { return Vec::new() };
    let mut wrong = Vec::new();
    for trace in evidence.traces.iter().filter(|trace| trace.node() != elected.node()) {
        let mut log = LogView::default();
        for (place, event) in trace.events().take_while(|(place, _)| place.at_ns() <= elected.at_ns()) {
            log.follow(event);
            let is_vote = matches!(event, TraceEvent::Vote { term: of, candidate } if *of == term && *candidate == elected.node());
            if let Some(own) = end(&log).filter(|of_voter| is_vote && *of_voter > of_leader) {
                wrong.push((place, format!("entry {} of term {}", own.1, own.0)));
            }
        }
    }
    wrong
}

/// An entry that was committed before a campaign began is in the log of its winner. The harness reads all
/// logs before it records a response, so the order of the response and the campaign is certain. Returns the
/// number of leaders that were compared.
fn reported_indexes(evidence: &Evidence, violations: &mut Violations<'_>) -> usize {
    let mut leaders = 0;
    // The campaign that the node is in or has won, and the first index that it has reported since then.
    let mut campaign = None::<Place<'_>>;
    let mut last = None;
    let mut won = None;

    for (place, event) in evidence.events() {
        match *event {
            TraceEvent::Role { role: Role::Leader, term } => won = Some((term, place)),
            TraceEvent::Role { role, .. } => {
                campaign = (role != Role::Follower).then_some(place);
                last = None;
                won = None;
            }
            TraceEvent::Progress(Progress { last: Some(index), .. }) => last = last.or(Some((index, place))),
            _ => continue,
        }

        // Judge each won campaign once, against the highest commit that was reported before the campaign
        // began.
        let (Some(began), Some((index, shown)), Some((term, elected))) = (campaign, last, won) else {
            continue;
        };
        campaign = None;
        let earlier = evidence.progress().filter(|&(place, _)| place.at_ns() < began.at_ns());
        let commits =
            earlier.filter_map(|(place, progress)| Some((progress.commit.or(progress.applied)?, place)));
        let Some((commit, committed)) = commits.max_by_key(|(commit, _)| *commit) else { continue };
        leaders += 1;

        if index < commit {
            let what = format!(
                "had a log that ended at {index}, without the committed entry {commit}, and led term {term}"
            );
            let proof = [
                (committed, format!("had committed index {commit}")),
                (began, "began its campaign".to_owned()),
                (elected, "won the election".to_owned()),
            ];
            violations.add(ViolationKind::LeaderWithoutACommittedEntry, shown, &what, &proof);
        }
    }
    leaders
}

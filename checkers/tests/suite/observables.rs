//! Tests for systems whose traces contain fewer kinds of events than the traces of raft-kv. Each written
//! event must be read back unchanged. A checker must not judge a run if the traces cannot contain the events
//! that the checker needs.

use checkers::{Budget, CHECKERS, Checker, Verdict, check, finding, raft};
use evidence::history::{Event, FaultAction, FaultEffect, Header, History, NodeId, Outcome, Receipt};
use evidence::trace::{
    Digest, PreVoteAnswer, Role, SnapshotOrigin, Trace, TraceEvent, TraceLine, TransferProgress,
};
use evidence::{Evidence, Expectations, Observable, Observables};

const NODE: NodeId = NodeId(2);

#[test]
fn an_event_is_read_as_it_was_written() {
    let term = 3;
    let index = 9;
    let entry_term = 2;
    let digest = Digest(7);
    let state = Digest(0xabcd);
    let candidate = NodeId(1);
    let voters = vec![NodeId(1), NODE];
    let events = [
        TraceEvent::Boot { term, vote: None, snapshot_index: 1, last_index: 2, last_term: 1, torn_bytes: 3 },
        TraceEvent::Term { term },
        TraceEvent::Role { role: Role::PreCandidate, term },
        TraceEvent::Vote { term, candidate },
        TraceEvent::Append { term, prev_term: 1, first_index: 4, entries: vec![(2, digest), (3, state)] },
        TraceEvent::Truncate { from_index: 4 },
        TraceEvent::Durable { index, entry_term },
        TraceEvent::Commit { term, index, entry_term },
        TraceEvent::Apply { index, entry_term, digest, state, request: Some(digest) },
        TraceEvent::Snapshot {
            index,
            entry_term,
            origin: SnapshotOrigin::Installed,
            data: digest,
            members: None,
        },
        TraceEvent::Restore { index, state },
        TraceEvent::Members { index, voters, learners: Vec::new() },
        TraceEvent::PreVote { term },
        TraceEvent::PreVoteAnswer { term, candidate: Some(candidate), answer: PreVoteAnswer::LeaderAlive },
        TraceEvent::CampaignLost { term, votes: 1, voters: 3 },
        TraceEvent::Read { term, index, lease_age_ms: Some(40) },
        TraceEvent::MembersCommitted { index },
        TraceEvent::SnapshotSent { index, to: candidate },
        TraceEvent::Transfer { term, to: candidate, progress: TransferProgress::Done },
        TraceEvent::State { index, state },
        TraceEvent::GroupRole { group: "g2".into(), role: Role::Leader, term },
        TraceEvent::Failpoint { name: "here".into() },
        TraceEvent::Exit,
    ];
    let lines = events.into_iter().zip(1..).map(|(event, at_ns)| TraceLine { at_ns, event });
    let lines = lines.collect::<Vec<_>>();
    let text = lines.iter().map(|line| line.to_json(NODE)).collect::<String>();
    let (trace, warnings) = Trace::parse(&text, "trace.jsonl", NODE).expect("a trace");
    assert_eq!((trace.lines(), warnings.len()), (&lines[..], 0));
}

fn only_leaders() -> Observables {
    Observables([Observable::Leader, Observable::StepDown, Observable::Term].into())
}

fn evidence(shown: Observables, roles: &[(Role, u64)]) -> Evidence {
    let header = Header { origin_ns: 0, system: "other".into(), workload: "register".into(), seed: 0 };
    let history = History::new(header, Vec::new()).expect("an empty history is well-formed");
    let boot = TraceEvent::Boot {
        term: 0,
        vote: None,
        snapshot_index: 0,
        last_index: 0,
        last_term: 0,
        torn_bytes: 0,
    };
    let roles = roles.iter().map(|&(role, term)| TraceEvent::Role { role, term });
    let lines = std::iter::once(boot).chain(roles).zip(1..);
    let lines = lines.map(|(event, at_ns)| TraceLine { at_ns, event }).collect();
    let traces = vec![Trace::new("trace.jsonl", NODE, lines)];
    let expectations = Expectations { shown, nodes: vec![NODE], ..Expectations::default() };
    Evidence { history, traces, expectations, checker_output: None }
}

#[test]
fn checkers_without_the_necessary_events_are_left_out() {
    let roles = [(Role::Follower, 1), (Role::Leader, 2)];
    let lacks = |shown, checker: &str| {
        let findings = check(CHECKERS, &evidence(shown, &roles), Budget::default());
        findings.iter().all(|finding| finding.checker != checker)
            && finding::not_checked(&findings).iter().any(|item| item.checker == checker)
    };
    for checker in ["log-matching", "durable-votes"] {
        assert!(lacks(Observables::from_raft_log(), checker) && lacks(only_leaders(), checker), "{checker}");
    }
    for checker in ["election-safety", "monotone"] {
        assert!(
            !lacks(Observables::from_raft_log(), checker) && lacks(Observables::NONE, checker),
            "{checker}"
        );
    }
}

#[test]
fn counters_with_candidates_are_left_out_if_traces_contain_only_leaders() {
    let seen = |shown| checkers::counters(&evidence(shown, &[(Role::Leader, 2)]));
    let mut with_refusals = Observables::from_raft_log();
    with_refusals.0.insert(Observable::PreVoteRefused);
    let of_leaders = seen(only_leaders());
    let of_roles = seen(with_refusals);
    assert!(
        of_leaders.contains_key("two_leaders") && !of_leaders.contains_key("refused_pre_votes"),
        "{of_leaders:?}"
    );
    assert!(
        of_leaders.keys().all(|name| of_roles.contains_key(name))
            && of_roles.contains_key("refused_pre_votes")
    );
    assert!(seen(Observables::NONE).keys().all(|name| of_leaders.contains_key(name)));
}

/// Common file systems never lose the name of a synced file, but a disk fault with `mode=strict` removes such
/// names. The finding must then report this mode as the cause of the violation.
#[test]
fn the_mode_of_a_disk_fault_is_reported_as_the_cause() {
    let cause = |lost_by_strict_mode: &[NodeId]| {
        let mut evidence = evidence(
            Observables::from_raft_log(),
            &[(Role::Leader, 2), (Role::Follower, 2), (Role::Leader, 2)],
        );
        let nodes = vec![NODE];
        let lost_by_strict_mode = lost_by_strict_mode.iter().copied().collect();
        let effect = FaultEffect { lost_by_strict_mode, down: [NODE].into(), ..FaultEffect::default() };
        let effect = Box::new(effect);
        let receipt = Receipt { outcome: Outcome::Installed, evidence: Vec::new() };
        let fault = "power-loss".to_owned();
        let action = FaultAction::Inject;
        let injection = None;
        let events =
            vec![Event::Fault { time: 2, began: 1, injection, fault, action, nodes, receipt, effect }];
        evidence.history = History::new(evidence.history.header().clone(), events).expect("well-formed");
        let findings = check(&[&raft::election_safety::CHECKER], &evidence, Budget::default());
        assert_eq!(findings[0].verdict(), Verdict::Invalid);
        findings[0].violations[0].text.iter().find(|line| line.contains("mode=strict")).cloned()
    };
    let text = cause(&[NODE]).expect("the fault removed names of files");
    assert!(
        text.contains("power-loss with mode=strict at 0.000 s removed") && text.contains("on n2"),
        "{text}"
    );
    assert_eq!(cause(&[]), None, "a normal power loss is not a cause");
}

#[test]
fn roles_and_terms_of_a_log_are_judged() {
    let judged: &[&Checker] =
        &[&raft::election_safety::CHECKER, &raft::monotone::CHECKER, &raft::log_matching::CHECKER];
    let verdicts = |roles: &[(Role, u64)]| {
        let findings = check(judged, &evidence(Observables::from_raft_log(), roles), Budget::default());
        findings.into_iter().map(|finding| (finding.checker.clone(), finding.verdict())).collect::<Vec<_>>()
    };
    let of =
        |safety, monotone| vec![("election-safety".to_owned(), safety), ("monotone".to_owned(), monotone)];
    let valid = Verdict::Valid;
    let invalid = Verdict::Invalid;
    assert_eq!(verdicts(&[(Role::Leader, 2), (Role::Follower, 3)]), of(valid, valid));
    assert_eq!(verdicts(&[(Role::Leader, 3), (Role::Follower, 2)]), of(valid, invalid));
    assert_eq!(
        verdicts(&[(Role::Follower, 1), (Role::Leader, 2), (Role::Follower, 2), (Role::Leader, 2)]),
        of(invalid, valid)
    );
}

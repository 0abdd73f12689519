//! Reads stories. A *story* is a history or traces in a compact notation, followed by the expected finding.
//!
//! ```text
//! # What the story shows and why it matters.
//! check linearizable            (for a situation: look two-leaders)
//! expect nodes n1 n2            (also: kinds read write | ok 10 | fault kill 1 | recovery 5000 | unavailable 2000 | majority-serves 5000 | complete | successor)
//! expect known-limit faulty-disk the reason
//! expect situation two-leaders  (a situation that the run should reach)
//! expect bound votes at-most 2  (or: at-least 2, or: at-least 2 required)
//! expect traces leadership      (which events the traces contain; default: all)
//! expect consistency sequential (or: exclusive, at-least-once, or stale-within 500, in milliseconds)
//! expect raft 100 1000 pre-vote check-quorum punctual   (heartbeat and election timeout in milliseconds, and what is on)
//! workload append-list          (determines the model of each key; default: register)
//! budget 100                    (maximum number of configurations)
//!
//! 0 invoke write x 1 n2         (process, operation, key, arguments, node)
//! 0 ok     write x 1
//! 1 invoke cas x 1 2
//! 1 ok     cas x 1 2            (or: cas x 1 2 saw 7)
//! 3 ok     read x [1 2]         (a list or set)
//! 4 ok     txn append x 1, r y [] (invoked as: txn append x 1, r y)
//! 5 ok     events 3 x 1, 4 x nil  (revision, key, value; or: compacted 7; invoked as: watch 3)
//! 2 info   timeout
//! phase recovery
//! fault kill inject installed since 2.9 n1   (`since`: the time in seconds when the effect began; default: the time of the line)
//! fault kill#2 inject installed n1    (`#2`: number of the injection, repeated by its heal)
//! fault kill inject installed n1      (a partition separates these nodes from all other nodes of the story)
//! fault partition-chain inject installed n1 n2 cut n1 n3 n3 n1   (or cuts these links, given as pairs: from, to)
//! fault lose-majority inject installed backup 1.5 1.7 n1 n2   (the period of the backup, in seconds)
//! fault slow-fsync inject installed delay 800 n1   (in milliseconds)
//! panic n1 assertion failed           (or: error n1 …, a line of its log)
//! death n1 crash signal 6 (SIGABRT)   (or: death n1 machine …)
//! overload 2.5 12                     (since this time in seconds, with this slowdown)
//! n1: boot term=1 vote=n2 snapshot=0 last=3@1
//! n1: term 2 | role leader 2 | vote 2 n1 | truncate 3 | durable 3@1 | commit 3@1 in 2
//! n1: apply 3@1 a state f request c | snapshot 3@1 taken members n1 n2 learners n3
//! n1: append 3@1 a 4@2 b after 1 in 2 | apply 3@1 a state f | snapshot 3@1 taken data f | restore 3 state f
//! n1: members 5 n1 n2 | members-committed 5 | answer leader-alive n3 2 | read 5@1 lease 40 | transfer sent n2 1 | exit | reset | group-leader g2 1
//! n1: pre-vote 2 | vote-stored 2 | lost 2 | messages n2 100 | snapshot-sent 5 n2 | chunk 5 64 | matched 2 n2
//! n1: logged 5 add x 1 | responses write x 1 fail conflict ok write x
//! n1: configuration version=3.5 n1 n2 learners n3
//! ----
//! invalid: …
//! ```
//! Each event occurs 100 ms after the previous event, unless its line starts with `@SECONDS`. The notation `3@1` stands
//! for the log entry with index 3 and term 1. Digests are hexadecimal. To update the expected findings, run the tests
//! with `UPDATE_STORIES=1` and review the diff.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::trace::{
    Configuration, Digest, LogIndex, Members, PreVoteAnswer, Role, SecondResponse, SnapshotOrigin, Term,
    TraceEvent, TraceLine, TransferPhase,
};
use crate::history::{
    Backup, Completion, Event, FaultEffect, FaultPhase, Header, MicroOp, NodeId, Op, OpKind, Outcome, Phase,
    ProcessId, Receipt, Reply, WatchEvent,
};
use crate::{
    Bound, Budget, Consistency, Evidence, Expectations, ExpectedFault, History, MajorityService,
    RaftSettings, ServiceTimes, Trace, TraceCoverage,
};

/// The input of a story.
#[derive(Debug)]
pub struct Story {
    /// The name of the file, for messages.
    pub name: String,
    /// The name of the checker or of the situation.
    pub subject: String,
    /// The history, the traces and the expectations.
    pub evidence: Evidence,
    /// The budget of the checker.
    pub budget: Budget,
}

impl Story {
    /// Reads the text before the line `----`.
    ///
    /// # Panics
    ///
    /// Panics if the text is malformed. Stories are part of the source code, and never input from a user.
    pub fn read(name: &str, text: &str) -> Story {
        let mut subject = String::new();
        let mut budget = Budget::default();
        let mut workload = "register".to_owned();
        let mut expectations = Expectations::default();
        let mut events = Vec::new();
        let mut traces: BTreeMap<NodeId, Vec<TraceLine>> = BTreeMap::new();
        let mut time = 900_000_000;
        let nodes =
            text.split_whitespace().filter_map(|word| word.trim_end_matches(':').parse().ok()).collect();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let words = line.split_whitespace().collect();
            let mut words = Words { name, line, words, nodes: &nodes };
            if let Some(seconds) = words.peek().strip_prefix('@') {
                time = (seconds.parse::<f64>().expect("seconds") * 1e9) as u64;
                words.next();
            } else {
                time += 100_000_000;
            }
            match words.peek() {
                "check" | "look" => {
                    words.next();
                    time -= 100_000_000;
                    subject = words.next().to_owned();
                }
                "workload" => {
                    words.next();
                    time -= 100_000_000;
                    workload = words.next().to_owned();
                }
                "budget" => {
                    words.next();
                    time -= 100_000_000;
                    budget.configurations = words.number();
                }
                "expect" => {
                    words.next();
                    time -= 100_000_000;
                    words.expectation(&mut expectations);
                }
                word if word.ends_with(':') => {
                    let node = word.trim_end_matches(':').parse().expect("a node");
                    words.next();
                    let event = words.trace_event();
                    traces.entry(node).or_default().push(TraceLine { at_ns: time, event });
                }
                _ => events.push(words.event(time)),
            }
        }
        let header = Header { origin_ns: 0, system: "story".into(), workload, seed: 0 };
        let history = History::new(header, events).unwrap_or_else(|error| panic!("{name}: {error}"));
        let traces = traces
            .into_iter()
            .map(|(node, lines)| Trace::new(&format!("nodes/{node}/trace.jsonl"), node, lines))
            .collect();
        Story { name: name.to_owned(), subject, evidence: Evidence { history, traces, expectations }, budget }
    }
}

struct Words<'a> {
    name: &'a str,
    line: &'a str,
    words: std::collections::VecDeque<&'a str>,
    /// Every node that occurs in the story.
    nodes: &'a BTreeSet<NodeId>,
}

impl<'a> Words<'a> {
    fn fail(&self, expected: &str) -> ! {
        panic!("{}: expected {expected} in `{}`", self.name, self.line)
    }

    fn peek(&self) -> &'a str {
        self.words.front().copied().unwrap_or("")
    }

    fn next(&mut self) -> &'a str {
        self.words.pop_front().unwrap_or_else(|| self.fail("another word"))
    }

    fn parse<T: std::str::FromStr>(&mut self, expected: &str) -> T {
        self.next().parse().unwrap_or_else(|_| self.fail(expected))
    }

    fn number(&mut self) -> u64 {
        self.parse("a number")
    }

    fn time(&mut self) -> u64 {
        (self.parse::<f64>("seconds") * 1e9) as u64
    }

    fn skip(&mut self, word: &str) {
        if self.next() != word {
            self.fail(word);
        }
    }

    fn rest(&mut self) -> String {
        self.words.drain(..).collect::<Vec<_>>().join(" ")
    }

    fn nodes(&mut self) -> Vec<NodeId> {
        self.words.drain(..).map(|word| word.parse().expect("a node")).collect()
    }

    /// Parses the nodes of a fault and, for a partition, the links that the partition cuts.
    fn nodes_and_cut(&mut self, fault: &str) -> (Vec<NodeId>, BTreeSet<(NodeId, NodeId)>) {
        let words = self.words.drain(..).collect::<Vec<_>>();
        let read =
            |words: &[&str]| words.iter().map(|word| word.parse().expect("a node")).collect::<Vec<_>>();
        if let Some(at) = words.iter().position(|word| *word == "cut") {
            let cut = read(&words[at + 1..]).chunks(2).map(|link| (link[0], link[1])).collect();
            return (read(&words[..at]), cut);
        }
        let nodes: Vec<NodeId> = read(&words);
        if !fault.starts_with("partition") {
            return (nodes, BTreeSet::new());
        }
        let others = self.nodes.iter().filter(|node| !nodes.contains(node));
        let across =
            others.flat_map(|&other| nodes.iter().flat_map(move |&node| [(node, other), (other, node)]));
        let is_one_way = fault == "partition-one-way";
        let cut = across.filter(|(from, _)| !is_one_way || nodes.contains(from)).collect();
        (nodes, cut)
    }

    fn expectation(&mut self, expectations: &mut Expectations) {
        match self.next() {
            "nodes" => expectations.nodes = self.nodes(),
            "kinds" => {
                let kind = |word: &str| match word {
                    "read" => OpKind::Read,
                    "write" => OpKind::Write,
                    _ => OpKind::Cas,
                };
                expectations.operation_kinds = self.words.drain(..).map(kind).collect();
            }
            "ok" => expectations.ok_operations_min = self.number(),
            "fault" => {
                let name = self.next().to_owned();
                expectations.faults.push(ExpectedFault { name, times: self.number() });
            }
            what @ ("unavailable" | "majority-serves") => {
                let limit_ms = self.number();
                expectations.unavailable_max_ms =
                    expectations.unavailable_max_ms.or((what == "unavailable").then_some(limit_ms));
                let times = ServiceTimes { limit_ms, answer_ms: 1000, operation_timeout_ms: 2000 };
                expectations.majority_service = MajorityService::Required(times);
            }
            "bound" => {
                let measure = self.next().to_owned();
                let is_most = self.next() == "at-most";
                let limit = Some(u32::try_from(self.number()).expect("a bound of 32 bits"));
                let (at_most, at_least) = if is_most { (limit, None) } else { (None, limit) };
                let required = self.peek() == "required";
                if required {
                    self.next();
                }
                expectations.bounds.push(Bound {
                    measure,
                    at_most,
                    at_least,
                    required,
                    because: "the story requires it".into(),
                });
            }
            "situation" => expectations.situations.push(self.next().to_owned()),
            "recovery" => expectations.recovery_limit_ms = self.number(),
            "raft" => {
                let (heartbeat_ms, election_ms) = (self.number(), self.number());
                let [pre_vote, check_quorum, punctual] =
                    ["pre-vote", "check-quorum", "punctual"].map(|word| self.words.contains(&word));
                expectations.raft = Some(RaftSettings {
                    heartbeat_ms,
                    election_ms,
                    pre_vote,
                    check_quorum,
                    punctual,
                    approximate: false,
                });
            }
            "complete" => expectations.complete = true,
            "successor" => expectations.successor = true,
            "known-limit" => {
                let limit = serde_json::from_value(self.next().into()).expect("a known limit");
                expectations.known_limits.insert(limit, self.rest());
            }
            "traces" => {
                expectations.trace_coverage = match self.next() {
                    "leadership" => TraceCoverage::Leadership,
                    "nothing" => TraceCoverage::Nothing,
                    _ => self.fail("what traces contain"),
                }
            }
            "consistency" => {
                expectations.consistency = match self.next() {
                    "sequential" => Consistency::Sequential,
                    "exclusive" => Consistency::Exclusive,
                    "at-least-once" => Consistency::AtLeastOnce,
                    "stale-within" => Consistency::StaleWithinMs(self.number()),
                    _ => self.fail("a consistency"),
                }
            }
            _ => self.fail("an expectation"),
        }
    }

    fn event(&mut self, time: u64) -> Event {
        match self.peek() {
            "phase" => {
                self.next();
                let phase = match self.next() {
                    "drive" => Phase::Drive,
                    "recovery" => Phase::Recovery,
                    "final-reads" => Phase::FinalReads,
                    "end" => Phase::End,
                    _ => self.fail("a phase"),
                };
                Event::Phase { time, phase }
            }
            "fault" => {
                self.next();
                let word = self.next();
                let (fault, injection) = word.split_once('#').unwrap_or((word, ""));
                let (fault, injection) = (fault.to_owned(), injection.parse().ok());
                let phase = if self.next() == "inject" { FaultPhase::Inject } else { FaultPhase::Heal };
                let outcome = match self.next() {
                    "installed" => Outcome::Installed,
                    "skipped" => Outcome::Skipped,
                    "indeterminate" => Outcome::Indeterminate,
                    _ => self.fail("an outcome"),
                };
                let receipt = Receipt { outcome, evidence: Vec::new() };
                let mut began = time;
                if self.peek() == "since" {
                    self.next();
                    began = self.time();
                }
                let backup = (self.peek() == "backup").then(|| {
                    self.next();
                    Backup { began_ns: self.time(), ended_ns: self.time() }
                });
                let sync_delay_ms = (self.peek() == "delay").then(|| {
                    self.next();
                    self.number()
                });
                let (nodes, cut) = self.nodes_and_cut(&fault);
                let effect = match phase {
                    FaultPhase::Inject if cut.is_empty() => effect_of(&fault, &nodes),
                    FaultPhase::Inject => FaultEffect { cut, ..FaultEffect::default() },
                    FaultPhase::Heal => FaultEffect::default(),
                };
                let effect = Box::new(FaultEffect { sync_delay_ms, backup, ..effect });
                Event::Fault { time, began, injection, fault, phase, nodes, receipt, effect }
            }
            "overload" => {
                self.next();
                Event::Overload { time, began: self.time(), slowdown: self.parse("a slowdown") }
            }
            "error" | "panic" => {
                let panic = self.next() == "panic";
                Event::NodeError { time, node: self.parse("a node"), panic, text: self.rest() }
            }
            "death" => {
                self.next();
                let node = self.parse("a node");
                let crash = self.next() == "crash";
                let last = if crash { "panicked: the log is empty" } else { "no space left on device" };
                let log = vec![last.to_owned()];
                Event::Death { time, node, status: self.rest(), crash, log }
            }
            _ => self.client_event(time),
        }
    }

    fn client_event(&mut self, time: u64) -> Event {
        let process = ProcessId(self.parse("a process"));
        let completion = match self.next() {
            "invoke" => {
                // The steps of a transaction fill the rest of the line, so remove the node at the end of the line
                // first.
                let node = self.words.back().and_then(|word| word.parse().ok());
                self.words.truncate(self.words.len() - usize::from(node.is_some()));
                let op = self.op();
                return Event::Invoke { time, process, node, op };
            }
            "ok" => Completion::Ok(self.reply()),
            "fail" => Completion::Fail { reason: self.rest() },
            "info" => Completion::Info { reason: self.rest() },
            _ => self.fail("invoke, ok, fail or info"),
        };
        Event::Complete { time, process, completion }
    }

    /// Reads a completion whose reason is one word.
    fn response(&mut self) -> Completion {
        match self.next() {
            "ok" => Completion::Ok(self.reply()),
            "fail" => Completion::Fail { reason: self.next().to_owned() },
            "info" => Completion::Info { reason: self.next().to_owned() },
            _ => self.fail("ok, fail or info"),
        }
    }

    fn op(&mut self) -> Op {
        let function = self.next();
        if function == "txn" {
            return Op::Txn { ops: self.micro_ops() };
        }
        if function == "watch" {
            return Op::Watch { from: self.number() };
        }
        let key = self.next().to_owned();
        match function {
            "delete" => Op::Delete { key },
            "append" => Op::Append { key, value: self.number() },
            "add" => Op::Add { key, value: self.number() },
            "enqueue" => Op::Enqueue { key, value: self.number() },
            "dequeue" => Op::Dequeue { key },
            "acquire" => Op::Acquire { key },
            "release" => Op::Release { key },
            "campaign" => Op::Campaign { key },
            "resign" => Op::Resign { key },
            "read" => Op::Read { key },
            "write" => Op::Write { key, value: self.number() },
            "cas" => Op::Cas { key, from: self.number(), to: self.number() },
            _ => self.fail("an operation"),
        }
    }

    fn held(&mut self) -> Option<u64> {
        if self.peek() == "nil" {
            self.next();
            return None;
        }
        Some(self.number())
    }

    fn reply(&mut self) -> Reply {
        let function = self.next();
        match function {
            "txn" => return Reply::Txn { ops: self.micro_ops() },
            "events" => return Reply::Events { events: self.watch_events() },
            "compacted" => return Reply::Compacted { revision: self.number() },
            _ => (),
        }
        self.next();
        match function {
            "read" if self.peek().starts_with('[') => Reply::ReadList { values: self.list() },
            "read" => Reply::Read { value: self.held() },
            "write" => Reply::Write,
            "delete" => Reply::Delete,
            "append" => Reply::Append,
            "add" => Reply::Add,
            "enqueue" => Reply::Enqueue,
            "dequeue" => Reply::Dequeue { value: self.held() },
            "acquire" => Reply::Acquire,
            "release" => Reply::Release,
            "elected" => Reply::Elected { token: self.number() },
            "resigned" => Reply::Resigned,
            "deposed" => Reply::Deposed,
            _ => {
                self.number();
                self.number();
                if self.words.is_empty() {
                    return Reply::Swapped;
                }
                self.skip("saw");
                Reply::NotSwapped { seen: self.held() }
            }
        }
    }

    /// Parses the rest of the line as a list, for example `[1 2 3]`.
    fn list(&mut self) -> Vec<u64> {
        let text = self.rest();
        let inner = text.strip_prefix('[').and_then(|text| text.strip_suffix(']'));
        let inner = inner.unwrap_or_else(|| self.fail("[NUMBER …]"));
        inner.split_whitespace().map(|word| word.parse().unwrap_or_else(|_| self.fail("a number"))).collect()
    }

    /// Parses the rest of the line as operations that are separated by commas, for example `append x 1, r y [1 2]`.
    fn micro_ops(&mut self) -> Vec<MicroOp> {
        let text = self.rest();
        let micro_op = |text: &str| {
            let mut words = Words { words: text.split_whitespace().collect(), ..*self };
            let function = words.next();
            let key = words.next().to_owned();
            match function {
                "append" => MicroOp::Append { key, value: words.number() },
                "r" if words.words.is_empty() => MicroOp::Read { key, values: None },
                "r" => MicroOp::Read { key, values: Some(words.list()) },
                _ => self.fail("append or r"),
            }
        };
        text.split(',').map(micro_op).collect()
    }

    /// Parses the rest of the line as events that are separated by commas, for example `3 x 1, 4 x nil`.
    fn watch_events(&mut self) -> Vec<WatchEvent> {
        let text = self.rest();
        let event = |text: &str| {
            let mut words = Words { words: text.split_whitespace().collect(), ..*self };
            WatchEvent { revision: words.number(), key: words.next().to_owned(), value: words.held() }
        };
        text.split(',').map(event).collect()
    }

    /// Parses the index and the term of an entry, for example `3@1`.
    fn entry(&mut self) -> (LogIndex, Term) {
        let word = self.next();
        let parsed =
            word.split_once('@').and_then(|(index, term)| Some((index.parse().ok()?, term.parse().ok()?)));
        parsed.unwrap_or_else(|| self.fail("INDEX@TERM"))
    }

    fn digest(&mut self) -> Digest {
        Digest(u64::from_str_radix(self.next(), 16).unwrap_or_else(|_| self.fail("a hexadecimal digest")))
    }

    /// Parses the rest of the line as a configuration, for example `n1 n2 learners n3`.
    fn members(&mut self) -> Members {
        let mut voters = Vec::new();
        while !matches!(self.peek(), "" | "learners") {
            voters.push(self.parse("a node"));
        }
        self.words.pop_front();
        Members { voters, learners: self.nodes() }
    }

    /// Parses `name=value` and returns the value.
    fn value_of(&mut self, name: &str) -> &'a str {
        let word = self.next();
        word.strip_prefix(name).and_then(|rest| rest.strip_prefix('=')).unwrap_or_else(|| self.fail(name))
    }

    fn trace_event(&mut self) -> TraceEvent {
        match self.next() {
            "boot" => {
                let term = self.value_of("term").parse().expect("a term");
                let vote = self.value_of("vote").parse().ok();
                let snapshot_index = self.value_of("snapshot").parse().expect("an index");
                let last = self.value_of("last");
                self.words.push_front(last);
                let (last_index, last_term) = self.entry();
                let torn = if self.words.is_empty() { "0" } else { self.value_of("torn") };
                let torn_bytes = torn.parse().expect("a number of bytes");
                TraceEvent::Boot { term, vote, snapshot_index, last_index, last_term, torn_bytes }
            }
            "term" => TraceEvent::Term { term: self.number() },
            "role" => {
                let role = match self.next() {
                    "follower" => Role::Follower,
                    "pre_candidate" => Role::PreCandidate,
                    "candidate" => Role::Candidate,
                    "leader" => Role::Leader,
                    _ => self.fail("a role"),
                };
                TraceEvent::Role { role, term: self.number() }
            }
            "vote" => TraceEvent::Vote { term: self.number(), candidate: self.parse("a node") },
            "append" => {
                let mut entries = Vec::new();
                let mut first_index = 0;
                while self.peek() != "after" {
                    let (index, term) = self.entry();
                    first_index = if entries.is_empty() { index } else { first_index };
                    entries.push((term, self.digest()));
                }
                self.skip("after");
                let prev_term = self.number();
                self.skip("in");
                TraceEvent::Append { term: self.number(), prev_term, first_index, entries }
            }
            "truncate" => TraceEvent::Truncate { from_index: self.number() },
            "durable" => {
                let (index, entry_term) = self.entry();
                TraceEvent::Durable { index, entry_term }
            }
            "commit" => {
                let (index, entry_term) = self.entry();
                self.skip("in");
                TraceEvent::Commit { term: self.number(), index, entry_term }
            }
            "apply" => {
                let (index, entry_term) = self.entry();
                let digest = self.digest();
                self.skip("state");
                let state = self.digest();
                let request = (!self.words.is_empty()).then(|| {
                    self.skip("request");
                    self.digest()
                });
                TraceEvent::Apply { index, entry_term, digest, state, request }
            }
            "snapshot" => {
                let (index, entry_term) = self.entry();
                let origin = match self.next() {
                    "taken" => SnapshotOrigin::Taken,
                    _ => SnapshotOrigin::Installed,
                };
                let data = if self.peek() == "data" {
                    self.skip("data");
                    self.digest()
                } else {
                    Digest(0)
                };
                let members = (self.peek() == "members").then(|| {
                    self.next();
                    Box::new(self.members())
                });
                TraceEvent::Snapshot { index, entry_term, origin, data, members }
            }
            "restore" => {
                let index = self.number();
                self.skip("state");
                TraceEvent::Restore { index, state: self.digest() }
            }
            "members" => {
                let index = self.number();
                let Members { voters, learners } = self.members();
                TraceEvent::Members { index, voters, learners }
            }
            "answer" => {
                let answer = match self.next() {
                    "granted" => PreVoteAnswer::Granted,
                    "leader-alive" => PreVoteAnswer::LeaderAlive,
                    "log-behind" => PreVoteAnswer::LogBehind,
                    _ => self.fail("an answer to a PreVote"),
                };
                let candidate = self.parse("a node");
                TraceEvent::PreVoteAnswer { term: self.number(), candidate, answer }
            }
            "read" => {
                let (index, term) = self.entry();
                let lease_age_ms = (!self.words.is_empty()).then(|| {
                    self.skip("lease");
                    self.number()
                });
                TraceEvent::Read { term, index, lease_age_ms }
            }
            "members-committed" => TraceEvent::MembersCommitted { index: self.number() },
            "transfer" => {
                let phase = match self.next() {
                    "asked" => TransferPhase::Requested,
                    "sent" => TransferPhase::Sent,
                    "done" => TransferPhase::Done,
                    "abandoned" => TransferPhase::Abandoned,
                    _ => self.fail("a phase of a transfer"),
                };
                let to = self.parse("a node");
                TraceEvent::Transfer { term: self.number(), to, phase }
            }
            "state" => {
                let index = self.number();
                TraceEvent::State { index, state: self.digest() }
            }
            "configuration" => {
                let settings = [("version".to_owned(), self.value_of("version").to_owned())].into();
                let reported = Configuration { members: self.members(), settings };
                TraceEvent::Configuration(Box::new(reported))
            }
            "pre-vote" => TraceEvent::PreVote { term: self.number() },
            "vote-stored" => TraceEvent::VoteStored { term: self.number() },
            "lost" => TraceEvent::CampaignLost { term: self.number(), votes: 1, voters: 3 },
            "messages" => TraceEvent::Messages { to: self.parse("a node"), count: self.number() },
            "matched" => TraceEvent::Matched { term: self.number(), follower: self.parse("a node") },
            "chunk" => TraceEvent::SnapshotChunk { index: self.number(), offset: self.number() },
            "snapshot-sent" => TraceEvent::SnapshotSent { index: self.number(), to: self.parse("a node") },
            "group-leader" => {
                let (role, group) = (Role::Leader, self.next().to_owned());
                TraceEvent::GroupRole { group, role, term: self.number() }
            }
            "logged" => TraceEvent::Logged { index: self.number(), op: Box::new(self.op()) },
            "responses" => {
                let responses =
                    SecondResponse { op: self.op(), first: self.response(), second: self.response() };
                TraceEvent::SecondResponse(Box::new(responses))
            }
            "failpoint" => TraceEvent::Failpoint { name: self.rest() },
            "reset" => TraceEvent::Reset,
            "exit" => TraceEvent::Exit,
            _ => self.fail("a trace event"),
        }
    }
}

/// Returns the effect that the name of a fault stands for in a story.
fn effect_of(fault: &str, nodes: &[NodeId]) -> FaultEffect {
    let nodes = || nodes.iter().copied().collect::<std::collections::BTreeSet<_>>();
    let none = FaultEffect::default;
    match fault {
        "kill" | "disk-crash" | "crash-at" => FaultEffect { down: nodes(), ..none() },
        "power-loss" | "torn-write" => FaultEffect { down: nodes(), lost_unsynced: nodes(), ..none() },
        "lost-write" => FaultEffect { down: nodes(), faulty_disk: nodes(), ..none() },
        "wipe" => FaultEffect { down: nodes(), wiped: nodes(), removed: nodes(), ..none() },
        "pause" => FaultEffect { stopped: nodes(), ..none() },
        "pause-clients" | "partition-clients" => FaultEffect { unreachable: nodes(), ..none() },
        "remove-member" | "replace-member" => FaultEffect { removed: nodes(), ..none() },
        "slow" | "restart-storm" | "delay" | "loss" | "duplicate" | "reorder" | "corrupt"
        | "corrupt-data" | "bandwidth" | "flap" => FaultEffect { impaired: nodes(), ..none() },
        "slow-fsync" | "fsync-error" | "bit-flip" => FaultEffect { faulty_disk: nodes(), ..none() },
        _ if fault.starts_with("partition") => FaultEffect { impaired: nodes(), ..none() },
        _ if fault.starts_with("clock-") => FaultEffect { skewed: nodes(), ..none() },
        _ if fault.starts_with("disk-") => FaultEffect { faulty_disk: nodes(), ..none() },
        _ if fault.starts_with("link-") => FaultEffect { impaired: nodes(), ..none() },
        _ => none(),
    }
}

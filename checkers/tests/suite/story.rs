//! Reads stories. A *story* is a history or traces in a compact notation, followed by the expected finding.
//!
//! ```text
//! # What the story shows and why it matters.
//! check linearizable            (for a counter: count two_leaders;
//!                               for the failures that several checkers find: check crashes recovery;
//!                               for the sentences about a run: check narrative)
//! expect nodes n1 n2            (also: kinds read write | ok 10 | fault kill 1 | recovery 5000 |
//!                               unavailable 2000 | majority-serves 5000 | complete | successor)
//! expect group main member votes serves spare 1 n1 n2   (only the name and the nodes are required)
//! expect exception faulty-disk the reason
//! expect bound votes at-most 2  (or: at-least 2, or: at-least 2 required)
//! expect shows raft-log truncation   (the observables, where `raft-log` and `trace` stand for several;
//!                               default: trace exact-timers)
//! expect tolerance backoff      (default: load)
//! expect consistency sequential (or: exclusive, at-least-once, or stale-ms=500)
//! expect raft 100 1000 pre-vote check-quorum   (heartbeat and election timeout in ms, and what is on)
//! expect client-timeout 1000    (in milliseconds; default: 2000)
//! expect plain-failover 5000    (the shorter limit after a single fault, in milliseconds; default: none)
//! expect failed-elections 4000  (what they may add to `majority-serves`, in milliseconds; default: 0)
//! expect ending 2               (the number of its first injection)
//! expect step-down 5000         (the time that the description allows for it)
//! workload append-list          (determines the model of each key; default: register)
//! checker {"type":"checked",…}  (a line that the user's checker has printed; also: checker-failure TEXT)
//! budget 100                    (maximum number of configurations)
//!
//! 0 invoke write x 1 n2         (process, operation, key, arguments, node)
//! 0 ok     write x 1            (if another node has answered: 0 from n3 ok write x 1)
//! 1 invoke cas x 1 2
//! 1 ok     cas x 1 2            (or: cas x 1 2 saw 7, cas x 1 2 refused)
//! 3 ok     read x [1 2]         (a list or set)
//! 4 ok     txn append x 1, r y [] (invoked as: txn append x 1, r y)
//! 5 ok     events 3 x 1, 4 x nil  (revision, key, value; or: compacted 7; invoked as: watch 3)
//! 2 info   timeout              (or: fail invalid-response 200 -17, or: fail undeclared 500 oops)
//! stage recovery
//! fault kill inject installed since 2.9 n1   (when the effect began, in seconds; default: at this line)
//! fault kill#2 inject installed n1    (`#2`: number of the injection, repeated by its heal)
//! fault kill inject installed n1      (a partition separates these nodes from all other nodes of the story)
//! fault partition-chain inject installed n1 n2 cut n1 n3 n3 n1   (or cuts these links, as pairs: from, to)
//! fault slow-fsync inject installed delay 800 n1   (in milliseconds; for `clock-step`, the size of the step)
//! fault clock-rate inject installed rate 1000 n1   (in percent)
//! fault delay inject installed delay 10 n1 cut n1 n2   (delays these links)
//! fault power-loss inject installed damages n1 data/log n1
//! fault kill heal installed seen rejoined n1 n1   (an observation from this source, about this node)
//! fault demote inject installed n3    (to a learner; `remove-stale` leaves a request at a former leader)
//! fault replace inject installed n2   (by n4, n5, …; `replace-open` was not seen to end)
//! script 0                            (a script begins, whose first injection has this number)
//! read-back n1                        (a step has read every key from this node)
//! joint                               (a step has seen a joint configuration)
//! panic n1 assertion failed           (or: error n1 …, a line of its log)
//! unexpected-exit n1 crash signal 6 (SIGABRT)   (or: unexpected-exit n1 machine …)
//! spin n1 2.5 20000                   (since this time in seconds, with these milliseconds of a CPU)
//! overload 2.5 12                     (since this time in seconds, with this slowdown)
//! shortage n1                         (the machine has no disk space for this node)
//! n1: boot term=1 vote=n2 snapshot=0 last=3@1
//! n1: term 2 | role leader 2 | vote 2 n1 | truncate 3 | durable 3@1 | commit 3@1 in 2
//! n1: apply 3@1 a state f request c | snapshot 3@1 taken members n1 n2 learners n3
//! n1: append 3@1 a 4@2 b after 1 in 2 | apply 3@1 a state f | snapshot 3@1 taken data f | restore 3 state f
//! n1: members 5 n1 n2 | answer leader-alive n3 2 | read 5@1 lease 40 | transfer sent n2 1
//! n1: exit | reset | group-leader g2 1 | voters 3 | shown 2 n1 | received n2 2 | shared-terms
//! n1: pre-vote 2 | vote-stored 2 | lost 2 | messages n2 100 | snapshot-sent 5 n2 | chunk 5 64 | matched 2 n2
//! n1: compared 5@1 3@1 | status 9 8   (own log first; last and commit index)
//! n1: still-leads | pre-vote-received n2 | logged 5 add x 1 | responses write x 1 fail conflict ok write x
//! n1: older-term 1 | incomparable TEXT | unanswered actions.digest 5000 TEXT
//! n1: configuration version=3.5 n1 n2 learners n3
//! ----
//! invalid: …
//! ```
//! Each event occurs 100 ms after the previous event, unless its line starts with `@SECONDS`. The notation
//! `3@1` stands for the log entry with index 3 and term 1. Digests are hexadecimal. To update the expected
//! findings, run the tests with `UPDATE_STORIES=1` and review the diff.

use std::collections::{BTreeMap, BTreeSet};

use checkers::Budget;
use evidence::history::script::{ScriptEvent, ScriptStart, Step, StepKind};
use evidence::history::trace::{
    Digest, LogIndex, Members, Progress, ReportedSettings, Role, SecondResponse, Term, TraceEvent, TraceLine,
};
use evidence::history::{
    Completion, Event, FailureReason, FaultAction, FaultEffect, Header, History, MicroOp, NodeId, Op,
    ProcessId, Receipt, Reply, Resource, Source, WatchEvent,
};
use evidence::trace::Trace;
use evidence::{
    Bound, CheckerOutput, Evidence, Expectations, ExpectedFault, MajorityService, NodeGroup, Observable,
    Observables, RaftSettings, ServiceTimes,
};
use serde::de::value::Error;
use serde::de::{DeserializeOwned, IntoDeserializer};

/// The input of a story.
#[derive(Debug)]
pub(crate) struct Story {
    /// The name of the file, for messages.
    pub(crate) name: String,
    /// The name of the checker or of the counter.
    pub(crate) subject: String,
    /// The history, the traces and the expectations.
    pub(crate) evidence: Evidence,
    /// The budget of the checker.
    pub(crate) budget: Budget,
}

impl Story {
    /// Reads the text before the line `----`.
    ///
    /// # Panics
    ///
    /// Panics if the text is malformed. Stories are part of the source code, and never input from a user.
    pub(crate) fn read(name: &str, text: &str) -> Story {
        let mut subject = String::new();
        let mut budget = Budget::default();
        let mut workload = "register".to_owned();
        let mut expectations = Expectations::default();
        expectations.shown.0.insert(Observable::ExactTimers);
        let mut events = Vec::new();
        let mut traces: BTreeMap<NodeId, Vec<TraceLine>> = BTreeMap::new();
        let mut checker_output = None::<CheckerOutput>;
        let mut time = 900_000_000;
        let nodes =
            text.split_whitespace().filter_map(|word| word.trim_end_matches(':').parse().ok()).collect();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let words = line.split_whitespace().collect();
            let mut words = StoryLine { name, line, words, nodes: &nodes };
            let timed = words
                .peek()
                .strip_prefix('@')
                .map(|seconds| (seconds.parse::<f64>().expect("seconds") * 1e9) as u64);
            words.words.drain(..usize::from(timed.is_some()));
            if words.accept("check") || words.accept("count") {
                subject = words.rest();
            } else if words.accept("workload") {
                workload = words.rest();
            } else if words.accept("checker") {
                checker_output.get_or_insert_default().stdout += &(words.rest() + "\n");
            } else if words.accept("checker-failure") {
                checker_output.get_or_insert_default().failure = Some(words.rest());
            } else if words.accept("budget") {
                budget.configurations = words.number();
            } else if words.accept("expect") {
                words.expectation(&mut expectations);
            } else {
                time = timed.unwrap_or(time + 100_000_000);
                match words.peek().strip_suffix(':').map(|node| node.parse().expect("a node")) {
                    Some(node) => {
                        words.next();
                        traces
                            .entry(node)
                            .or_default()
                            .push(TraceLine { at_ns: time, event: words.trace_event() });
                    }
                    None => events.push(words.event(time)),
                }
            }
        }
        let header = Header { origin_ns: 0, system: "story".into(), workload, seed: 0 };
        let history = History::new(header, events).unwrap_or_else(|error| panic!("{name}: {error}"));
        let traces = traces
            .into_iter()
            .map(|(node, lines)| Trace::new(&format!("nodes/{node}/trace.jsonl"), node, lines))
            .collect();
        let checker_output =
            checker_output.map(|output| CheckerOutput { operations: history.operations().len(), ..output });
        let evidence = Evidence { checker_output, ..Evidence::from_run(history, traces, expectations) };
        Story { name: name.to_owned(), subject, evidence, budget }
    }
}

struct StoryLine<'a> {
    name: &'a str,
    line: &'a str,
    words: std::collections::VecDeque<&'a str>,
    /// Every node that occurs in the story.
    nodes: &'a BTreeSet<NodeId>,
}

impl<'a> StoryLine<'a> {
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

    fn node(&mut self) -> NodeId {
        self.parse("a node")
    }

    fn time(&mut self) -> u64 {
        (self.parse::<f64>("seconds") * 1e9) as u64
    }

    /// Parses the name of a variant, as it is written in JSON.
    fn named<T: DeserializeOwned>(&mut self) -> T {
        T::deserialize(self.next().into_deserializer())
            .unwrap_or_else(|error: Error| self.fail(&error.to_string()))
    }

    /// Skips the next word if it is `word`, and returns whether it did.
    fn accept(&mut self, word: &str) -> bool {
        self.words.pop_front_if(|next| *next == word).is_some()
    }

    /// Skips a word that must come next.
    fn after(&mut self, word: &str) -> &mut Self {
        if self.accept(word) { self } else { self.fail(word) }
    }

    fn rest(&mut self) -> String {
        self.words.drain(..).collect::<Vec<_>>().join(" ")
    }

    /// Parses nodes until another word comes.
    fn nodes(&mut self) -> Vec<NodeId> {
        let nodes: Vec<_> = self.words.iter().map_while(|word| word.parse().ok()).collect();
        self.words.drain(..nodes.len());
        nodes
    }

    /// Parses the nodes of a fault and, for a partition, the links that the partition cuts.
    fn nodes_and_cut(&mut self, fault: &str) -> (Vec<NodeId>, BTreeSet<(NodeId, NodeId)>) {
        let nodes = self.nodes();
        if self.accept("cut") {
            return (nodes, self.nodes().chunks(2).map(|link| (link[0], link[1])).collect());
        }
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
            "group" => expectations.groups.push(NodeGroup {
                name: self.next().to_owned(),
                is_member: self.accept("member"),
                votes: self.accept("votes"),
                serves: self.accept("serves"),
                spare: self.accept("spare").then(|| self.parse("a number")),
                nodes: self.nodes(),
            }),
            "kinds" => expectations.operation_kinds = (0..self.words.len()).map(|_| self.named()).collect(),
            "ok" => expectations.ok_operations_min = self.number(),
            "fault" => {
                let name = self.next().to_owned();
                expectations.faults.push(ExpectedFault { name, times: self.number() });
            }
            what @ ("unavailable" | "majority-serves") => {
                let limit_ms = self.number();
                expectations.unavailable_max_ms =
                    expectations.unavailable_max_ms.or((what == "unavailable").then_some(limit_ms));
                let times = ServiceTimes {
                    limit: evidence::TimeLimit::stated(limit_ms),
                    plain_limit: None,
                    failed_elections_ms: 0,
                    answer_ms: 1000,
                    operation_timeout_ms: 2000,
                };
                expectations.majority_service = MajorityService::Required(times);
            }
            "failed-elections" => {
                let MajorityService::Required(times) = &mut expectations.majority_service else {
                    panic!("`expect majority-serves` must come first");
                };
                times.failed_elections_ms = self.number();
            }
            "plain-failover" => {
                let MajorityService::Required(times) = &mut expectations.majority_service else {
                    panic!("`expect majority-serves` must come first");
                };
                times.plain_limit = Some(evidence::TimeLimit::stated(self.number()));
            }
            "client-timeout" => {
                let MajorityService::Required(times) = &mut expectations.majority_service else {
                    panic!("`expect majority-serves` must come first");
                };
                times.operation_timeout_ms = self.number();
            }
            "bound" => {
                let counter = self.next().to_owned();
                let is_upper = self.next() == "at-most";
                let value = self.number();
                let is_asserted = is_upper || self.accept("required");
                expectations.bounds.push(Bound {
                    counter,
                    value,
                    is_upper,
                    is_asserted,
                    is_after_elect: false,
                    because: "the story requires it".into(),
                });
            }
            "recovery" => expectations.recovery_limit_ms = self.number(),
            "raft" => {
                let heartbeat_ms = self.number();
                let election_ms = self.number();
                let [pre_vote, check_quorum] =
                    ["pre-vote", "check-quorum"].map(|word| self.words.contains(&word));
                expectations.raft = Some(RaftSettings {
                    heartbeat_ms,
                    election_ms,
                    pre_vote,
                    check_quorum,
                    longest_election_ms: None,
                    is_timeout_guessed: false,
                    step_down_ms: None,
                });
            }
            "step-down" => {
                expectations.raft.as_mut().expect("`expect raft` is first").step_down_ms =
                    Some(self.number());
            }
            "complete" => expectations.complete = true,
            "ending" => expectations.ending = Some(self.parse("a number")),
            "successor" => expectations.successor = true,
            "exception" => expectations.exceptions.extend([(self.named(), self.rest())]),
            "shows" => expectations.shown = self.observables(),
            "tolerance" => expectations.tolerance = self.named(),
            "consistency" => expectations.consistency = self.parse("a consistency"),
            _ => self.fail("an expectation"),
        }
    }

    fn observables(&mut self) -> Observables {
        let mut shown = if self.accept("trace") {
            Observables::from_trace()
        } else if self.accept("raft-log") {
            Observables::from_raft_log()
        } else {
            Observables::NONE
        };
        while !self.words.is_empty() && !self.accept("nothing") {
            shown.0.insert(self.named());
        }
        shown
    }

    fn event(&mut self, time: u64) -> Event {
        match self.next() {
            "stage" => Event::Stage { time, stage: self.named() },
            "fault" => {
                let word = self.next();
                let (fault, injection) = word.split_once('#').unwrap_or((word, ""));
                let fault = fault.to_owned();
                let injection = injection.parse().ok();
                let action = self.named();
                let mut receipt = Receipt { outcome: self.named(), evidence: Vec::new() };
                while self.accept("seen") {
                    let source: Source = self.named();
                    receipt.evidence.push(source.saw("the story says so").on(self.node()));
                }
                while self.accept("damages") {
                    receipt.evidence.push(Source::DiskLoss.saw("emptied").on(self.node()).about(self.next()));
                }
                let began = if self.accept("since") { self.time() } else { time };
                let delay_ms = self.accept("delay").then(|| self.number());
                let rate_percent = self.accept("rate").then(|| self.parse("a rate"));
                let (nodes, cut) = self.nodes_and_cut(&fault);
                let mut effect = match action {
                    FaultAction::Inject if fault == "delay" && !cut.is_empty() => FaultEffect {
                        impaired: cut.iter().flat_map(|&(from, to)| [from, to]).collect(),
                        impaired_links: cut,
                        ..FaultEffect::default()
                    },
                    FaultAction::Inject if cut.is_empty() => effect_of(&fault, &nodes),
                    FaultAction::Inject => FaultEffect { cut, ..FaultEffect::default() },
                    FaultAction::Heal => FaultEffect::default(),
                };
                effect.clock_rate_percent = rate_percent;
                if fault == "delay" {
                    effect.packet_delay_ms = delay_ms;
                } else if fault == "clock-step" {
                    effect.only_time_of_day = action == FaultAction::Inject;
                    effect.clock_step_ms = delay_ms.map(|back_ms| -back_ms.cast_signed());
                } else {
                    effect.sync_delay_ms = delay_ms;
                }
                let effect = Box::new(effect);
                Event::Fault { time, began, injection, fault, action, nodes, receipt, effect }
            }
            "script" => {
                let start =
                    ScriptStart { name: "story".to_owned(), first_injection: Some(self.parse("a number")) };
                Event::Script { time, began: time, event: ScriptEvent::Script(start) }
            }
            "read-back" => {
                let mut step = Step::new(StepKind::Until, "until read-back".to_owned());
                step.effect.read_back = Some((self.node(), true));
                Event::Script { time, began: time, event: ScriptEvent::Step(Box::new(step)) }
            }
            "joint" => {
                let mut step = Step::new(StepKind::Until, "until joint".to_owned());
                step.effect.saw_joint = true;
                Event::Script { time, began: time, event: ScriptEvent::Step(Box::new(step)) }
            }
            "spin" => {
                Event::Spin { time, node: self.node(), began: self.time(), cpu_ms: self.parse("a time") }
            }
            "shortage" => Event::Shortage {
                time,
                resource: Resource::DiskSpace,
                free: 0,
                nodes: vec![self.node()],
                after_growth: false,
            },
            "overload" => Event::Overload { time, began: self.time(), slowdown: self.parse("a slowdown") },
            word @ ("error" | "panic") => {
                Event::NodeError { time, node: self.node(), panic: word == "panic", text: self.rest() }
            }
            "unexpected-exit" => {
                let node = self.node();
                let word = self.next();
                let crash = word == "crash";
                let intent = serde_json::from_value(word.into()).ok();
                let cause =
                    if crash { "panicked: the log is empty" } else { "no space left on device" }.to_owned();
                Event::UnexpectedExit {
                    time,
                    node,
                    status: self.rest(),
                    crash,
                    log: vec![cause.clone()],
                    cause,
                    intent,
                }
            }
            process => {
                let process = ProcessId(process.parse().unwrap_or_else(|_| self.fail("a process")));
                if !self.accept("invoke") {
                    let node = if self.accept("from") { self.next().parse().ok() } else { None };
                    return Event::Complete { time, process, node, completion: self.completion(Self::rest) };
                }
                // The micro-operations of a transaction fill the rest of the line, so remove the node at its
                // end first.
                let node = self.words.back().and_then(|word| word.parse().ok());
                self.words.truncate(self.words.len() - usize::from(node.is_some()));
                Event::Invoke { time, process, node, op: self.op() }
            }
        }
    }

    fn completion(&mut self, text: fn(&mut Self) -> String) -> Completion {
        let reason = |words: &mut Self| match words.accept("invalid-response") {
            true => FailureReason::invalid_response(&text(words)),
            false if words.accept("undeclared") => FailureReason::undeclared(text(words)),
            false => text(words).into(),
        };
        match self.next() {
            "ok" => Completion::Ok(self.reply()),
            "fail" => Completion::Fail { reason: reason(self) },
            "info" => Completion::Info { reason: reason(self) },
            _ => self.fail("invoke, ok, fail or info"),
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
            "renew" => Op::Renew { key },
            "read" => Op::Read { key },
            "write" => Op::Write { key, value: self.number() },
            "cas" => Op::Cas { key, from: self.number(), to: self.number() },
            _ => self.fail("an operation"),
        }
    }

    fn held(&mut self) -> Option<u64> {
        (!self.accept("nil")).then(|| self.number())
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
            "renewed" => Reply::Renewed { ttl_ms: self.number() },
            "expired" => Reply::Expired,
            _ => {
                self.number();
                self.number();
                if self.words.is_empty() {
                    return Reply::Swapped;
                }
                if self.accept("refused") {
                    return Reply::Mismatch;
                }
                Reply::NotSwapped { seen: self.after("saw").held() }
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

    /// Parses the rest of the line as operations that are separated by commas, for example
    /// `append x 1, r y [1 2]`.
    fn micro_ops(&mut self) -> Vec<MicroOp> {
        let text = self.rest();
        let micro_op = |text: &str| {
            let mut words = StoryLine { words: text.split_whitespace().collect(), ..*self };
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
            let mut words = StoryLine { words: text.split_whitespace().collect(), ..*self };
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
        Members {
            voters: self.nodes(),
            learners: if self.accept("learners") { self.nodes() } else { Vec::new() },
        }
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
                TraceEvent::Boot { term, vote, snapshot_index, last_index, last_term, torn_bytes: 0 }
            }
            "term" => TraceEvent::Term { term: self.number() },
            "role" => TraceEvent::Role { role: self.named(), term: self.number() },
            "vote" => TraceEvent::Vote { term: self.number(), candidate: self.node() },
            "append" => {
                let mut entries = Vec::new();
                let mut first_index = 0;
                while !self.accept("after") {
                    let (index, term) = self.entry();
                    first_index = if entries.is_empty() { index } else { first_index };
                    entries.push((term, self.digest()));
                }
                TraceEvent::Append {
                    prev_term: self.number(),
                    term: self.after("in").number(),
                    first_index,
                    entries,
                }
            }
            "truncate" => TraceEvent::Truncate { from_index: self.number() },
            "durable" => {
                let (index, entry_term) = self.entry();
                TraceEvent::Durable { index, entry_term }
            }
            "commit" => {
                let (index, entry_term) = self.entry();
                TraceEvent::Commit { term: self.after("in").number(), index, entry_term }
            }
            "apply" => {
                let (index, entry_term) = self.entry();
                let digest = self.digest();
                let state = self.after("state").digest();
                let request = self.accept("request").then(|| self.digest());
                TraceEvent::Apply { index, entry_term, digest, state, request }
            }
            "snapshot" => {
                let (index, entry_term) = self.entry();
                let origin = self.named();
                let data = if self.accept("data") { self.digest() } else { Digest(0) };
                let members = self.accept("members").then(|| Box::new(self.members()));
                TraceEvent::Snapshot { index, entry_term, origin, data, members }
            }
            "restore" => TraceEvent::Restore { index: self.number(), state: self.after("state").digest() },
            "members" => {
                let index = self.number();
                let Members { voters, learners } = self.members();
                TraceEvent::Members { index, voters, learners }
            }
            "answer" => TraceEvent::PreVoteAnswer {
                answer: self.named(),
                candidate: (!self.accept("unnamed")).then(|| self.node()),
                term: self.number(),
            },
            "read" => {
                let (index, term) = self.entry();
                TraceEvent::Read { term, index, lease_age_ms: self.accept("lease").then(|| self.number()) }
            }
            "transfer" => {
                TraceEvent::Transfer { progress: self.named(), to: self.node(), term: self.number() }
            }
            "state" => TraceEvent::State { index: self.number(), state: self.digest() },
            "configuration" => {
                let settings = [("version".to_owned(), self.value_of("version").to_owned())].into();
                TraceEvent::Configuration(Box::new(ReportedSettings { members: self.members(), settings }))
            }
            "pre-vote" => TraceEvent::PreVote { term: self.number() },
            "vote-stored" => TraceEvent::VoteStored { term: self.number() },
            "lost" => TraceEvent::CampaignLost { term: self.number(), votes: 1, voters: 3 },
            "matched" => TraceEvent::Matched { term: self.number(), follower: self.node() },
            "chunk" => TraceEvent::SnapshotChunk { index: self.number(), offset: self.number() },
            "snapshot-sent" => TraceEvent::SnapshotSent { index: self.number(), to: self.node() },
            "group-leader" => {
                TraceEvent::GroupRole { group: self.next().into(), role: Role::Leader, term: self.number() }
            }
            "logged" => TraceEvent::Logged { index: self.number(), op: Box::new(self.op()) },
            "responses" => {
                let word = |words: &mut Self| words.next().to_owned();
                let op = self.op();
                let first = self.completion(word);
                let second = self.completion(word);
                TraceEvent::SecondResponse(Box::new(SecondResponse { op, first, second }))
            }
            "failpoint" => TraceEvent::Failpoint { name: self.rest() },
            "older-term" => TraceEvent::OlderTerm { term: self.number() },
            "unanswered" => TraceEvent::Unanswered {
                action: self.next().to_owned(),
                waited_ms: self.number(),
                reason: self.rest(),
            },
            "incomparable" => TraceEvent::IncomparableStates { positions: self.rest() },
            "reset" => TraceEvent::Reset,
            "still-leads" => TraceEvent::StillLeads,
            "pre-vote-received" => TraceEvent::PreVoteReceived { from: self.next().into() },
            "shared-terms" => TraceEvent::SharedTerms,
            "shown" => TraceEvent::VoteShown { term: self.number(), vote: Some(self.node()) },
            "voters" => TraceEvent::Voters { count: self.number() },
            "received" => TraceEvent::VoteReceived {
                own: self.accept("own"),
                voter: self.next().into(),
                term: self.number(),
            },
            "compared" => {
                let [own, candidate] = [self.entry(), self.entry()].map(|(index, term)| (term, index));
                TraceEvent::LogsCompared { own, candidate }
            }
            "status" => TraceEvent::Progress(Progress {
                last: Some(self.number()),
                commit: Some(self.number()),
                applied: None,
            }),
            "exit" => TraceEvent::Exit,
            _ => self.fail("a trace event"),
        }
    }
}

/// Returns the effect that the name of a fault stands for in a story.
fn effect_of(fault: &str, nodes: &[NodeId]) -> FaultEffect {
    let nodes: BTreeSet<_> = nodes.iter().copied().collect();
    let none = FaultEffect::default();
    match fault.split('-').next().unwrap_or(fault) {
        _ if fault == "partition-clients" => FaultEffect { unreachable: nodes, ..none },
        "kill" => FaultEffect { down: nodes, ..none },
        "power" => FaultEffect { down: nodes.clone(), lost_unsynced: nodes, ..none },
        "wipe" => FaultEffect { down: nodes.clone(), wiped: nodes.clone(), removed: nodes, ..none },
        "pause" => FaultEffect { stopped: nodes, ..none },
        "demote" => FaultEffect { removed: nodes.clone(), learners: nodes, ..none },
        "remove" if fault.ends_with("stale") => FaultEffect { removed: nodes, stale_request: true, ..none },
        "replace" => FaultEffect {
            arrived: (4..).map(NodeId).take(nodes.len()).collect(),
            removed: nodes,
            abandoned: fault.ends_with("open"),
            ..none
        },
        "remove" => FaultEffect { removed: nodes, ..none },
        "bit" => FaultEffect { faulty_disk: nodes.clone(), corrupted: nodes, ..none },
        "hold" => FaultEffect { impaired: nodes.clone(), driven: nodes, ..none },
        "delay" | "partition" => FaultEffect { impaired: nodes, ..none },
        "clock" => FaultEffect { skewed: nodes, ..none },
        _ if fault.contains("disk") || fault.contains("fsync") => FaultEffect { faulty_disk: nodes, ..none },
        _ => none,
    }
}

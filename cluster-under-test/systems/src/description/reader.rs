//! Translates the log of a node into trace events, with the [patterns](super::leader) of a description.
//!
//! A line rarely contains everything that an event needs: "became leader" lacks the term, and "vote granted"
//! lacks the candidate. So the reader remembers the last term, role and requester of its node, and completes
//! each event from them. Checkers then read the same events as from a trace, only fewer kinds of them.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use evidence::history::NodeId;
use evidence::text::log_lines::without_colours;
use evidence::trace::{
    Digest, PreVoteAnswer, Progress, Role, SnapshotOrigin, Term, TraceEvent, TransferProgress,
};
use regex::Regex;

use super::DescriptionFile;
use super::actions::Action;
use super::leader::{LeaderTable, OutputStream, PRESETS, Terms};
use super::meaning::{meaning, table_name, term_in};
use super::numbers;
use super::pattern::{Groups, Pattern, Subject};
use super::values::Placeholders;
use crate::node::NodeSpec;
use crate::node::observe::{LogLine, Meaning, Observe, Translator};

type Poll = fn(&DescriptionFile, &NodeSpec) -> Option<Progress>;

/// The lines of the logs that a pattern matches.
#[derive(Clone, Debug)]
pub struct PatternMatches {
    /// The field of the pattern, such as `leader.term`.
    pub field: String,
    /// The number of lines.
    pub lines: usize,
    /// The first line.
    pub example: Option<String>,
}

impl DescriptionFile {
    /// The tables with patterns: `[leader]`, and each extra election with its name.
    fn tables(&self) -> impl Iterator<Item = (Option<String>, LeaderTable)> {
        let further =
            self.description.elections.iter().map(|(name, table)| (Some(name.clone()), table.clone()));
        self.description.leader_table().map(|table| (None, table)).into_iter().chain(further)
    }

    /// Returns the source from which the harness reads the roles and terms of this node.
    pub fn observe(&self, node: &NodeSpec) -> Observe {
        let values = Placeholders::new(self, node);
        let mut tables = self.tables().collect::<Vec<_>>();
        // If the node does not write a trace file, the harness observes no events.
        let Some((_, main)) = tables.first() else { return Observe::Trace(node.trace.clone()) };

        let logs = match main.log {
            _ if main.status.is_some() => vec![status_log(node)],
            Some(OutputStream::Stderr) => vec![node.stderr()],
            // The lines of these files count as standard error, and a logger often repeats them on the
            // console.
            None if self.description.node.logs.is_some() => vec![node.stderr()],
            Some(OutputStream::Stdout) => vec![node.stdout()],
            Some(OutputStream::Both) | None => vec![node.stderr(), node.stdout()],
        };

        // The leaders of nodes that are not members are those of an extra election.
        tables[0].0 =
            node.topology.group_of(node.id).filter(|group| !group.is_member).map(|group| group.name.clone());
        for pattern in tables.iter_mut().flat_map(|(_, table)| table.patterns_mut().flatten()) {
            pattern.retain(&|condition| values.holds(condition));
        }

        let translator = LogReader {
            node: node.clone(),
            tables,
            groups: HashMap::new(),
            own_id: None,
            requester: None,
            shares_terms: false,
            has_terms_beside_roles: false,
        };
        Observe::Log { logs, translator: Box::new(translator) }
    }

    /// Returns what the harness must ask each node repeatedly, each with its period.
    pub fn polls(&self) -> Vec<(Duration, Poll)> {
        let description = &self.description;
        let mut polls = Vec::<(_, Poll)>::new();
        if let Some(spec) = description.leader.as_ref().and_then(LeaderTable::status_spec) {
            polls.push((
                Duration::from_millis(if spec.command.is_some() { 400 } else { 100 }),
                |file, node| {
                    file.poll_leader(node);
                    None
                },
            ));
        }
        if self.has(Action::Status) {
            let period_ms = if self.starts_program(Action::Status) { 1000 } else { 250 };
            polls.push((Duration::from_millis(period_ms), |file, node| file.status(node).ok()));
        }
        polls
    }

    /// Appends a response of `leader.status` to the file that takes the place of the log. Returns whether the
    /// node has answered; `None` if the description has no such request.
    pub fn poll_leader(&self, node: &NodeSpec) -> Option<bool> {
        let mut spec = self.description.leader.as_ref()?.status_spec()?.clone();
        if spec.request.is_some() {
            // A follower may report its role with the status of an error.
            spec.expect.get_or_insert_with(|| Pattern::known(""));
        }
        let Ok(response) = spec.perform("leader.status", Placeholders::new(self, node), 1) else {
            return Some(false);
        };
        let line = response.text.split_whitespace().collect::<Vec<_>>().join(" ") + "\n";
        let file = File::options().append(true).create(true).open(status_log(node));
        if let Err(error) = file.and_then(|mut file| file.write_all(line.as_bytes())) {
            tracing::warn!(node = %node.id, %error, "cannot save the status of a node; faults cannot target the leader");
        }
        Some(true)
    }

    /// For each of the required patterns that matches no line, returns its field, the closest line, and what
    /// that lacks.
    pub fn near_misses(&self, log: &str) -> Vec<(String, String, String)> {
        let log = &without_colours(log);
        let table = self.description.leader_table().unwrap_or_default();
        let matched: Vec<_> =
            table.matches(log).filter(|(_, lines)| !lines.is_empty()).map(|(field, _)| field).collect();
        let mut all = Vec::new();
        for (field, pattern) in table.patterns() {
            let is_required = ["term", "leader", "follower"].contains(&field);
            if is_required
                && !matched.contains(&field)
                && let Some((line, lacks)) = pattern.nearest(log)
            {
                all.push((format!("leader.{field}"), line.to_owned(), lacks));
            }
        }
        all
    }

    /// Returns one line of each form in which the description's own pattern `leader.term` finds a term, but
    /// no pattern finds a role. Only the user knows whose term that is.
    pub fn terms_without_roles(&self, log: &str) -> Vec<String> {
        let table = self.description.leader_table().unwrap_or_default();
        let Some(term) = self.description.leader.as_ref().and_then(|own| own.term.as_ref()) else {
            return Vec::new();
        };
        let roles = [&table.leader, &table.follower, &table.candidate, &table.pre_candidate];
        let mut forms = HashSet::new();
        let mut lines = Vec::new();
        for line in without_colours(log).lines() {
            let subject = Subject::new(line);
            let has_role = roles.into_iter().flatten().any(|role| role.is_match(&subject));
            if term.is_match(&subject) && !has_role && forms.insert(line.replace(char::is_numeric, "")) {
                lines.push(line.to_owned());
            }
        }
        lines
    }

    /// Returns what each pattern matches in the logs of a node.
    pub fn matches(&self, node: &NodeSpec, log: &str) -> Vec<PatternMatches> {
        let log = &without_colours(log);
        let mut all = Vec::new();
        for (name, mut table) in self.tables() {
            for pattern in table.patterns_mut().flatten() {
                pattern.retain(&|condition| Placeholders::new(self, node).holds(condition));
            }
            let prefix = table_name(name.as_deref());
            all.extend(table.matches(log).map(|(field, lines)| PatternMatches {
                field: format!("{prefix}.{field}"),
                lines: lines.len(),
                example: lines.first().map(|line| (*line).to_owned()),
            }));
        }
        all
    }
}

impl LeaderTable {
    /// Returns the field of each pattern, with the lines that it matches in the log of one node.
    fn matches<'a>(&'a self, log: &'a str) -> impl Iterator<Item = (&'static str, Vec<&'a str>)> {
        let own_id = self
            .own_id
            .as_ref()
            .and_then(|pattern| log.lines().find_map(|line| pattern.extract(&Subject::new(line))));
        self.patterns().into_iter().filter(|(field, _)| *field != "voter").map(move |(field, pattern)| {
            let is_match = |line: &&str| {
                let mut subject = Subject::new(line);
                subject.own_id.clone_from(&own_id);
                pattern.is_match(&subject)
            };
            (field, log.lines().filter(is_match).collect())
        })
    }
}

/// Returns the library whose preset finds a leader in one of these logs, and has the most patterns that
/// match.
pub fn recognize_library(logs: &[String]) -> Option<&'static str> {
    let scores = PRESETS.iter().flat_map(|&(name, _)| logs.iter().map(move |log| (name, log))).filter_map(
        |(name, log)| {
            let table = LeaderTable::preset(name)?;
            let fields = table
                .matches(&without_colours(log))
                .filter(|(_, lines)| !lines.is_empty())
                .map(|(field, _)| field)
                .collect::<Vec<_>>();
            fields.contains(&"leader").then_some((fields.len(), name))
        },
    );
    scores.max().map(|(_, name)| name)
}

fn status_log(node: &NodeSpec) -> PathBuf {
    node.trace.with_file_name("status.log")
}

/// The translator for the log that a node writes over all of its restarts.
struct LogReader {
    node: NodeSpec,
    tables: Vec<(Option<String>, LeaderTable)>,
    /// The state of the node in each Raft group. The key is `None` if `[leader]` has only one.
    groups: HashMap<Option<String>, GroupState>,
    own_id: Option<String>,
    /// The last node that has requested a vote or a PreVote.
    requester: Option<String>,
    shares_terms: bool,
    /// Whether a line has shown both a role and its term.
    has_terms_beside_roles: bool,
}

/// The state of a node in a Raft group.
#[derive(Clone, Copy, Default)]
struct GroupState {
    /// The term that the node is in. `None` until the node has logged a term since its start.
    term: Option<Term>,
    /// The last term that the node has been in, also before a restart.
    last: Term,
    /// The last term in the log, if it is lower than `last`, and no role has confirmed it yet.
    older: Option<Term>,
    /// The term that `next_term` has announced.
    next: Option<Term>,
    /// The last role of the node since its start, and the term in which the node took this role.
    role: Option<(Role, Term)>,
    /// Whether the last role was that of the leader, also before a restart.
    led: bool,
}

impl GroupState {
    /// Follows a line with a term, a role, or both.
    ///
    /// A term that decreases is a violation, but a pattern may also match an old term in a message. So a
    /// lower term counts only if its line shows a role, or if the node campaigns or leads before it logs
    /// another term. A node that has lost its state never gets beyond its PreVotes, so these count too if the
    /// term is its first one after a restart.
    fn follow(&mut self, logged: Option<Term>, role: Option<Role>) -> Vec<TraceEvent> {
        let is_acting = matches!(role, Some(Role::Candidate | Role::Leader))
            || (role == Some(Role::PreCandidate) && self.term.is_none());
        let has_won = role == Some(Role::Leader) && matches!(self.role, Some((Role::Candidate, _)));
        let announced = match role {
            None | Some(Role::PreCandidate) => None,
            Some(_) => self.next.take(),
        };

        let entered = match logged {
            Some(term) if term < self.last && role.is_none() && self.term != Some(term) => {
                let is_new = self.older.replace(term) != Some(term);
                return is_new.then_some(TraceEvent::OlderTerm { term }).into_iter().collect();
            }
            Some(term) => Some(term),
            None if has_won => self.older,
            None if is_acting => announced.or(self.older),
            None => None,
        };

        let mut events = Vec::new();
        if let Some(term) = entered {
            self.older = None;
            self.last = term;
            if self.term.replace(term) != Some(term) {
                events.push(TraceEvent::Term { term });
            }
        }

        let Some(role) = role else { return events };
        let term = self.term.unwrap_or(0);
        self.led = role == Role::Leader;
        if self.led && self.term.is_none() {
            // Two leaders with unknown terms would appear to lead the same term.
            events.push(TraceEvent::LeaderWithoutTerm);
        } else if self.role.replace((role, term)).unwrap_or((Role::Follower, 0)) != (role, term) {
            events.push(TraceEvent::Role { role, term });
        }
        events
    }
}

fn number(groups: &Groups, name: &str) -> Option<u64> {
    numbers::parse(groups.get(name)?)
}

/// The term and the index of the last entry of the voter, and those of the candidate.
fn log_ends_in(groups: &Groups) -> Option<[(Term, u64); 2]> {
    let number = |name: &str| numbers::parse(groups.named(name)?);
    Some([(number("own_term")?, number("own_index")?), (number("log_term")?, number("log_index")?)])
}

impl LogReader {
    /// Prepares a line for the patterns. It may be the one that shows the ID of the node.
    fn subject<'a>(&mut self, line: &'a str) -> Subject<'a> {
        let mut subject = Subject::new(line);
        if let Some(id) = self.tables[0].1.own_id.as_ref().and_then(|pattern| pattern.extract(&subject)) {
            self.node.run.lock().ids.insert(id.clone(), self.node.id);
            self.own_id = Some(id);
        }
        subject.own_id.clone_from(&self.own_id);
        subject
    }

    /// Returns the events about terms and roles in a line, and the Raft group if it is not the main one.
    fn roles(&mut self, table: usize, line: &Subject<'_>) -> Option<(Vec<TraceEvent>, Option<String>)> {
        let (name, table) = &self.tables[table];
        let find = |pattern: &Option<Pattern>| pattern.as_ref()?.find(line);

        // Terms of different Raft groups are unrelated. So a line that does not name its group is ignored.
        let group = match &table.group {
            Some(pattern) => Some(name.clone().unwrap_or_default() + &pattern.extract(line)?),
            None => name.clone(),
        };
        let state = self.groups.entry(group.clone()).or_default();

        let roles = [
            (Role::Leader, &table.leader),
            (Role::PreCandidate, &table.pre_candidate),
            (Role::Candidate, &table.candidate),
            (Role::Follower, &table.follower),
        ];
        let (role, groups) =
            roles.into_iter().find_map(|(role, pattern)| Some((role, find(pattern)?))).unzip();
        let mut term =
            groups.and_then(|groups| term_in(&groups, false)).or_else(|| term_in(&find(&table.term)?, true));
        self.has_terms_beside_roles |= role.is_some() && term.is_some();
        let announced = find(&table.next_term).and_then(|groups| term_in(&groups, true));
        state.next = announced.or(state.next);

        if table.terms == Some(Terms::None) && role == Some(Role::Leader) {
            // A leader that restarts as leader keeps its number, because a successor may have replaced it.
            let leaders = &mut self.node.run.lock().leaders;
            *leaders += u64::from(!state.led);
            term = Some(if state.led { state.last } else { *leaders });
        }

        let mut events = state.follow(term, role);
        let term = state.term.unwrap_or(0);
        if table.status.is_some() && role == Some(Role::Leader) && events.is_empty() {
            events.push(TraceEvent::StillLeads);
        }
        if role == Some(Role::PreCandidate) {
            // Libraries differ in whether a PreVote names the current term or the next one, so only
            // `next_term` shows it.
            events.push(TraceEvent::PreVote { term: announced.unwrap_or(0) });
        }
        if matches!(events.last(), Some(TraceEvent::Role { role: Role::Candidate, .. })) {
            events.push(TraceEvent::Vote { term, candidate: self.node.id });
        }

        // The main group is the first group in which a line of the main table shows a role, on any node.
        let has_role = name.is_none() && role.is_some();
        let further = group.filter(|group| {
            let main = &mut self.node.run.lock().main_group;
            *main = main.take().or(has_role.then(|| group.clone()));
            main.as_ref() != Some(group)
        });

        if further.is_none() {
            events.extend(self.votes(line, term));
            events.extend(self.replication(line, term));
        }
        Some((events, further))
    }

    /// Returns the events about votes and PreVotes in a line of the main group. `term` is the term of the
    /// node.
    fn votes(&mut self, line: &Subject<'_>, term: Term) -> Vec<TraceEvent> {
        let table = &self.tables[0].1;
        if let Some(pattern) = &table.vote_request
            && let Some(requester) = pattern.extract(line)
        {
            self.requester = Some(requester);
        }
        let find = |pattern: &Option<Pattern>| pattern.as_ref()?.find(line);
        let term_of = |groups: &Groups| term_in(groups, false).unwrap_or(term);
        let mut events = Vec::new();

        if let Some(groups) = find(&table.own_vote) {
            let term = term_of(&groups);
            if groups.named("node").is_none() {
                events.push(TraceEvent::VoteShown { term, vote: None });
            } else if let Some(node) = self.node_in(&groups) {
                events.push(TraceEvent::VoteShown { term, vote: Some(node) });
            }
        }
        if let Some(groups) = find(&table.pre_vote_received)
            && let Some(from) = self.name_in(&groups)
        {
            events.push(TraceEvent::PreVoteReceived { from });
        }
        if let Some(groups) = find(&table.vote_granted) {
            // A vote often begins a new term, which no earlier line has shown.
            let has_term = term_in(&groups, false).is_some() || find(&table.term).is_some();
            // The line of a campaign already stands for the node's own vote.
            if let Some(candidate) = self.candidate_in(&groups)
                && candidate != self.node.id
                && has_term
            {
                events.push(TraceEvent::Vote { term: term_of(&groups), candidate });
            }
            if let Some([own, candidate]) = log_ends_in(&groups) {
                events.push(TraceEvent::LogsCompared { own, candidate });
            }
        }
        if let Some(groups) = find(&table.vote_refused)
            && let Some(candidate) = self.candidate_in(&groups)
        {
            events.push(TraceEvent::VoteRefused { candidate });
        }
        if let Some(groups) = find(&table.vote_received) {
            events.extend(self.vote_received(&groups, term_of(&groups)));
        }
        if let Some(groups) = find(&table.pre_vote_granted) {
            events.push(self.pre_vote_answer(&groups, PreVoteAnswer::Granted));
        }
        if let Some(groups) = find(&table.pre_vote_refused) {
            events.push(self.pre_vote_answer(&groups, PreVoteAnswer::LeaderAlive));
        }
        if let Some(groups) = find(&table.pre_vote_outdated) {
            let answer = match log_ends_in(&groups) {
                Some([own, candidate]) if candidate >= own => PreVoteAnswer::TermPassed,
                _ => PreVoteAnswer::LogBehind,
            };
            events.push(self.pre_vote_answer(&groups, answer));
        }
        events
    }

    /// The node that a line names.
    fn node_in(&self, groups: &Groups) -> Option<NodeId> {
        Some(self.node.member_in(groups.get("node")?)?.0)
    }

    /// The node that a line names, or else the name as it stands there. Some logs show the name of a node
    /// only when that node campaigns.
    fn name_in(&self, groups: &Groups) -> Option<String> {
        let logged = groups.get("node")?;
        Some(self.node_in(groups).map_or_else(|| logged.to_owned(), |node| node.to_string()))
    }

    /// The node that a line names, or else the last one that has requested a vote.
    fn candidate_in(&self, groups: &Groups) -> Option<NodeId> {
        self.node_in(groups).or_else(|| Some(self.node.member_in(self.requester.as_ref()?)?.0))
    }

    fn vote_received(&self, groups: &Groups, term: Term) -> Option<TraceEvent> {
        let own = match &self.own_id {
            Some(id) => id == groups.get("node")?,
            None => self.node_in(groups) == Some(self.node.id),
        };
        Some(TraceEvent::VoteReceived { term, voter: self.name_in(groups)?, own })
    }

    fn pre_vote_answer(&self, groups: &Groups, answer: PreVoteAnswer) -> TraceEvent {
        // The term of this node says nothing about that of the candidate, so it is unknown unless the line
        // has it.
        let term = term_in(groups, false).unwrap_or(0);
        TraceEvent::PreVoteAnswer { term, candidate: self.candidate_in(groups), answer }
    }

    /// Returns the remaining events in such a line: those about the log, snapshots, transfers and members.
    fn replication(&mut self, line: &Subject<'_>, term: Term) -> Vec<TraceEvent> {
        let table = &self.tables[0].1;
        let this = &self.node;
        let mut events = Vec::new();
        let mut add = |pattern: &Option<Pattern>, event: &dyn Fn(&Groups) -> Option<TraceEvent>| {
            events.extend(pattern.as_ref().and_then(|pattern| event(&pattern.find(line)?)));
        };
        let node = |groups: &Groups| Some(this.member_in(groups.get("node")?)?.0);
        let snapshot = |groups: &Groups, origin| {
            let index = number(groups, "index").unwrap_or(0);
            Some(TraceEvent::Snapshot { index, entry_term: 0, origin, data: Digest(0), members: None })
        };

        add(&table.last_index, &|groups| {
            Some(TraceEvent::Progress(Progress {
                last: Some(number(groups, "index")?),
                ..Progress::default()
            }))
        });
        add(&table.truncation, &|groups| Some(TraceEvent::Truncate { from_index: number(groups, "index")? }));
        add(&table.snapshot_taken, &|groups| snapshot(groups, SnapshotOrigin::Taken));
        add(&table.snapshot_installed, &|groups| snapshot(groups, SnapshotOrigin::Installed));
        add(&table.snapshot_sent, &|groups| {
            let index = groups.named("index").and_then(numbers::parse).unwrap_or(0);
            Some(TraceEvent::SnapshotSent { index, to: node(groups)? })
        });
        add(&table.transfer, &|groups| {
            Some(TraceEvent::Transfer {
                term,
                to: node(groups).unwrap_or(this.id),
                progress: TransferProgress::Sent,
            })
        });
        add(&table.voters, &|groups| {
            let list = groups.first().unwrap_or_default();
            let words = || list.split([' ', ',']).filter(|word| !word.is_empty()).count();
            Some(TraceEvent::Voters {
                count: table.voter.as_ref().map_or_else(words, |voter| voter.count(list)) as u64,
            })
        });
        add(&table.shared_terms, &|_| (!self.shares_terms).then_some(TraceEvent::SharedTerms));

        self.shares_terms |= events.contains(&TraceEvent::SharedTerms);
        events
    }
}

impl Translator for LogReader {
    fn start(&mut self, is_empty: bool) -> Vec<TraceEvent> {
        if is_empty {
            self.groups.clear();
        }
        for state in self.groups.values_mut() {
            *state = GroupState { last: state.last, led: state.led, ..GroupState::default() }
        }
        // The log does not show the state that the node has loaded from disk, so the `Boot` event contains
        // zeros.
        let boot = TraceEvent::Boot {
            term: 0,
            vote: None,
            snapshot_index: 0,
            last_index: 0,
            last_term: 0,
            torn_bytes: 0,
        };
        is_empty
            .then_some(TraceEvent::Reset)
            .into_iter()
            .chain([boot, TraceEvent::Role { role: Role::Follower, term: 0 }])
            .collect()
    }

    fn is_whole(&self, line: &str) -> bool {
        // If only the beginning of a line is written, its role would get an earlier term.
        let subject = Subject::new(line);
        let has_term = |table: &LeaderTable| {
            table.patterns().into_iter().any(|(field, pattern)| {
                pattern.find(&subject).is_some_and(|groups| term_in(&groups, field == "term").is_some())
            })
        };
        !self.has_terms_beside_roles || self.tables.iter().any(|(_, table)| has_term(table))
    }

    fn inspect(&mut self, line: &str) -> Option<Meaning> {
        let subject = self.subject(line);
        meaning(&self.tables, &subject)
    }

    fn read(&mut self, line: &str) -> LogLine {
        let subject = self.subject(line);
        let is_reset = self.tables[0].1.reset.as_ref().is_some_and(|reset| reset.is_match(&subject));
        let mut events = if is_reset { self.start(true) } else { Vec::new() };

        // Of a group other than the main one, keep only the roles and the leaders without a term.
        for (changes, further) in (0..self.tables.len()).filter_map(|table| self.roles(table, &subject)) {
            events.extend(changes.into_iter().filter_map(|event| match (event, further.clone()) {
                (TraceEvent::Role { role, term }, Some(group)) => {
                    Some(TraceEvent::GroupRole { group, role, term })
                }
                (event @ TraceEvent::LeaderWithoutTerm, _) | (event, None) => Some(event),
                (_, Some(_)) => None,
            }));
        }
        if events.is_empty() {
            return LogLine::default();
        }

        let mut patterns = Vec::new();
        for (name, table) in &self.tables {
            for (field, pattern) in table.patterns() {
                if field != "own_id" && pattern.is_match(&subject) {
                    patterns.push(format!("{}.{field} = {pattern}", table_name(name.as_deref())));
                }
            }
        }
        LogLine { stamp_ns: stamp_ns(line), events, patterns }
    }
}

/// Returns the first timestamp such as `2026-11-24T18:43:27.899Z` in a line, in nanoseconds since 1970.
fn stamp_ns(line: &str) -> Option<u64> {
    static STAMP: LazyLock<Regex> =
        LazyLock::new(|| Regex::new("[0-9-]{10}T[0-9:]{8}[.][0-9]{3,9}Z").expect("the pattern is valid"));
    let time = humantime::parse_rfc3339(STAMP.find(line)?.as_str()).ok()?;
    time.duration_since(std::time::UNIX_EPOCH).ok()?.as_nanos().try_into().ok()
}

//! Extracts leaders and terms from a log or from status responses, with the patterns in a description file.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use checkers::TraceCoverage;
use checkers::trace::{Role, Term, TraceEvent};
use regex::Regex;
use serde::{Deserialize, Serialize};

use super::status::{StatusEndpoint, StatusPoller};
use crate::{LogLine, NodeSpec, Observe, Translator};

/// How to recognize the leader: patterns for the lines of a log, or for the responses of a status endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "the table [leader]")]
pub struct LeaderTable {
    /// The output stream to which the node writes its log.
    pub log: Option<OutputStream>,
    /// The status endpoint to poll instead of reading a log.
    pub status: Option<StatusEndpoint>,
    /// A pattern for the name of the Raft group in a line, for systems with several Raft groups. The first capture
    /// group that matches is the name of the Raft group. Lines that do not match this pattern are ignored.
    pub group: Option<String>,
    /// A pattern for lines that contain the current term of the node. The first capture group that matches is the term.
    pub term: String,
    /// A pattern for the line that the node logs when it becomes leader.
    pub leader: String,
    /// A pattern for the line that the node logs when it becomes follower.
    pub follower: String,
    /// A pattern for the line that the node logs when it becomes candidate.
    pub candidate: Option<String>,
    /// A pattern for the line that the node logs when it becomes pre-candidate, that is, when it requests pre-votes.
    pub pre_candidate: Option<String>,
    /// A pattern for the line that the node logs when it discards its Raft state without a restart. Its terms then begin
    /// again.
    pub reset: Option<String>,
}

/// An output stream of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OutputStream {
    /// Standard error. This is the default.
    Stderr,
    /// Standard output.
    Stdout,
}

/// The compiled patterns of the table `[leader]` in a description file.
#[derive(Clone, Debug)]
pub(crate) struct Patterns {
    /// The patterns are applied to the responses of `status`, or else to this stream.
    stream: Option<OutputStream>,
    status: Option<StatusEndpoint>,
    group: Option<Regex>,
    /// The main group, which is the Raft group that was the first to elect a leader in this run. The main group is the
    /// same for all nodes. Faults target the leader of the main group, and leadership is measured only in the main
    /// group. In all other Raft groups, the checkers check only election safety.
    main_group: Arc<OnceLock<String>>,
    term: Regex,
    reset: Option<Regex>,
    /// The roles, each with its pattern. The first pattern that matches a line determines the role of the node.
    roles: Vec<(Role, Regex)>,
}

/// The line that the harness appends to the log before each start of the node.
const START_MARKER: &str = "--- started by the harness ---";

/// Compiles a pattern. An error message begins with the name of the field.
pub(crate) fn pattern(field: &str, text: &str) -> Result<Regex, String> {
    Regex::new(text).map_err(|error| format!("{field}: {error}"))
}

/// Like [`pattern`], for a pattern that must capture `what`, as `example` does.
pub(crate) fn capturing(field: &str, text: &str, what: &str, example: &str) -> Result<Regex, String> {
    let problem =
        format!("{field}: `{text}` has no capture group; put the {what} in parentheses, as in `{example}`");
    Some(pattern(field, text)?).filter(|pattern| pattern.captures_len() > 1).ok_or(problem)
}

impl LeaderTable {
    pub(crate) fn compile(&self) -> Result<Patterns, String> {
        let term = capturing("leader.term", &self.term, "term", r"term=(\d+)")?;
        let group =
            self.group.as_ref().map(|text| capturing("leader.group", text, "name", r"region_id=(\d+)"));
        let group = group.transpose()?;
        if self.status.is_some() && self.log.is_some() {
            return Err("leader: `log` and `status` exclude each other; remove one of them".to_owned());
        }
        let roles = [
            ("leader.leader", Role::Leader, Some(&self.leader)),
            ("leader.pre_candidate", Role::PreCandidate, self.pre_candidate.as_ref()),
            ("leader.candidate", Role::Candidate, self.candidate.as_ref()),
            ("leader.follower", Role::Follower, Some(&self.follower)),
        ];
        let roles = roles.into_iter().filter_map(|(field, role, text)| Some((field, role, text?)));
        let roles = roles.map(|(field, role, text)| Ok((role, pattern(field, text)?)));
        let roles = roles.collect::<Result<_, String>>()?;
        let reset = self.reset.as_ref().map(|text| pattern("leader.reset", text)).transpose()?;
        let (stream, status) = (self.log, self.status.clone());
        Ok(Patterns { stream, status, group, main_group: Arc::default(), term, reset, roles })
    }
}

impl Patterns {
    /// Returns the file whose lines the patterns are applied to.
    fn log(&self, node: &NodeSpec) -> PathBuf {
        match self.stream {
            _ if self.status.is_some() => node.trace.with_file_name("status.log"),
            Some(OutputStream::Stdout) => node.stdout(),
            Some(OutputStream::Stderr) | None => node.stderr(),
        }
    }

    /// Returns the kinds of events that are reliable enough for checkers. Status responses are not reliable enough for
    /// any checker; see [`super::status`].
    pub(crate) fn trace_coverage(&self) -> TraceCoverage {
        if self.status.is_some() { TraceCoverage::Nothing } else { TraceCoverage::Leadership }
    }

    /// Appends the start marker to the log.
    pub(crate) fn mark_start(&self, node: &NodeSpec) -> io::Result<()> {
        let mut log = File::options().append(true).create(true).open(self.log(node))?;
        // Begin with a line break, because the previous process of the node may have been killed while it wrote a line.
        log.write_all(format!("\n{START_MARKER}\n").as_bytes())
    }

    pub(crate) fn observe(&self, node: &NodeSpec) -> Observe {
        let log = self.log(node);
        let start = |StatusEndpoint { port, path }| {
            StatusPoller::start((node.address, port).into(), path, log.clone())
        };
        let poller = self.status.clone().map(start);
        Observe::Log { log, translator: Box::new(PatternReader { poller, ..self.reader() }) }
    }

    fn reader(&self) -> PatternReader {
        PatternReader { patterns: self.clone(), groups: HashMap::new(), poller: None }
    }
}

/// The translator for the log that a node writes over all of its restarts.
struct PatternReader {
    patterns: Patterns,
    /// The state of the node in each Raft group, according to the log. The key is
    /// `None` if the system has only one Raft group.
    groups: HashMap<Option<String>, GroupState>,
    /// The thread that polls the status endpoint until this reader is dropped.
    #[expect(dead_code, reason = "dropping it stops the polling")]
    poller: Option<StatusPoller>,
}

/// The state of a node in a Raft group.
#[derive(Clone, Copy)]
struct GroupState {
    /// The term that the node is in. `None` until the node has logged a term since its start.
    term: Option<Term>,
    /// The last term that the node has been in, also before a restart.
    last: Term,
    /// The last term in the log, if it is lower than `last`, and no role has confirmed it yet.
    older: Option<Term>,
    /// The last role of the node, and the term in which the node took this role.
    role: (Role, Term),
}

/// The state of a node that has started, but has not logged a term or a role yet.
const UNKNOWN: GroupState = GroupState { term: None, last: 0, older: None, role: (Role::Follower, 0) };

impl GroupState {
    /// Follows a line with a term, a role, or both.
    ///
    /// A term that decreases is a violation, but a pattern may also match an old term in a message. So a lower term counts
    /// only if its line shows a role, or if the node campaigns or leads before it logs another term.
    fn follow(&mut self, logged: Option<Term>, role: Option<Role>) -> Vec<TraceEvent> {
        let is_acting = matches!(role, Some(Role::Candidate | Role::Leader));
        let entered = match logged {
            Some(term) if term < self.last && role.is_none() && self.term != Some(term) => {
                let is_new = self.older.replace(term) != Some(term);
                return Vec::from_iter(is_new.then_some(TraceEvent::OlderTerm { term }));
            }
            Some(term) => Some(term),
            None => self.older.filter(|_| is_acting),
        };
        let mut events = Vec::new();
        if let Some(term) = entered {
            (self.older, self.last) = (None, term);
            events.extend((self.term.replace(term) != Some(term)).then_some(TraceEvent::Term { term }));
        }
        match role.map(|role| (role, self.term.unwrap_or(0))) {
            // Two leaders with unknown terms would appear to lead the same term.
            Some((Role::Leader, 0)) => {
                events.push(TraceEvent::LeaderWithoutTerm);
            }
            Some((role, term)) if (role, term) != self.role => {
                self.role = (role, term);
                events.push(TraceEvent::Role { role, term });
            }
            Some(_) | None => {}
        }
        events
    }
}

impl Translator for PatternReader {
    fn read(&mut self, line: &str) -> LogLine {
        let patterns = &self.patterns;
        let mut events = Vec::new();
        let is_reset = patterns.reset.as_ref().is_some_and(|reset| reset.is_match(line));
        if is_reset {
            self.groups.clear();
            events.push(TraceEvent::Reset);
        }
        if is_reset || line == START_MARKER {
            self.groups.values_mut().for_each(|state| *state = GroupState { last: state.last, ..UNKNOWN });
            // The log does not show the state that the node has loaded from disk, so the `Boot` event contains zeros.
            let (term, vote, snapshot_index, last_index, last_term, torn_bytes) = (0, None, 0, 0, 0, 0);
            events.push(TraceEvent::Boot { term, vote, snapshot_index, last_index, last_term, torn_bytes });
            events.push(TraceEvent::Role { role: Role::Follower, term });
        }
        let group = patterns.group.as_ref().map(|group| captured(group, line));
        // Terms of different Raft groups are unrelated. So if the system has several Raft groups, a line that does not
        // name its group is ignored.
        let Some(group) = group.map_or(Some(None), |name| name.map(|name| Some(name.to_owned()))) else {
            return LogLine { stamp_ns: None, events };
        };
        let term = captured(&patterns.term, line).and_then(|term| term.parse().ok());
        let role = patterns.roles.iter().find(|(_, pattern)| pattern.is_match(line)).map(|&(role, _)| role);
        let changes = self.groups.entry(group.clone()).or_insert(UNKNOWN).follow(term, role);

        let other_group = group.filter(|group| {
            let is_elected = matches!(changes.last(), Some(TraceEvent::Role { role: Role::Leader, .. }));
            let main = if is_elected {
                Some(patterns.main_group.get_or_init(|| group.clone()))
            } else {
                patterns.main_group.get()
            };
            main != Some(group)
        });
        events.extend(changes.into_iter().filter_map(|event| match (event, other_group.clone()) {
            (TraceEvent::Role { role, term }, Some(group)) => {
                Some(TraceEvent::GroupRole { group, role, term })
            }
            (event @ TraceEvent::LeaderWithoutTerm, _) | (event, None) => Some(event),
            (_, Some(_)) => None,
        }));
        LogLine { stamp_ns: None, events }
    }
}

/// Returns the text of the first capture group that matched.
fn captured<'a>(pattern: &Regex, line: &'a str) -> Option<&'a str> {
    Some(pattern.captures(line)?.iter().skip(1).flatten().next()?.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader() -> LeaderTable {
        LeaderTable {
            log: None,
            status: None,
            group: None,
            term: r"term=(\d+)|T(\d+)".to_owned(),
            leader: "I lead".to_owned(),
            follower: "I follow".to_owned(),
            candidate: Some("vote for me".to_owned()),
            pre_candidate: None,
            reset: Some("state deleted".to_owned()),
        }
    }

    fn events_of(lines: &[&str]) -> Vec<String> {
        let mut reader = leader().compile().expect("the patterns are valid").reader();
        lines.iter().flat_map(|line| reader.read(line).events).map(|event| format!("{event:?}")).collect()
    }

    #[test]
    fn a_role_belongs_to_the_last_term_in_the_log() {
        let lines = [
            START_MARKER,
            "I lead",
            "term=1 hello",
            "vote for me T2",
            "I lead",
            "an old message, T1",
            "I lead still T2",
            START_MARKER,
            "I follow",
        ];
        let boot =
            "Boot { term: 0, vote: None, snapshot_index: 0, last_index: 0, last_term: 0, torn_bytes: 0 }";
        let expected = [
            boot,
            "Role { role: Follower, term: 0 }",
            "LeaderWithoutTerm",
            "Term { term: 1 }",
            "Term { term: 2 }",
            "Role { role: Candidate, term: 2 }",
            "Role { role: Leader, term: 2 }",
            "OlderTerm { term: 1 }",
            boot,
            "Role { role: Follower, term: 0 }",
        ];
        assert_eq!(events_of(&lines), expected);
    }

    /// In the log of NATS, each stream is a Raft group. Before the harness distinguished Raft groups, a checker
    /// reported falsely that "n2 was elected 2 times in term 1".
    #[test]
    fn terms_of_different_groups_are_independent() {
        let patterns = LeaderTable { group: Some(r"\[(\w+)\]".to_owned()), ..leader() };
        let patterns = patterns.compile().expect("the patterns are valid");
        let read = |reader: &mut PatternReader, lines: &[&str]| {
            let events = lines.iter().flat_map(|line| reader.read(line).events);
            events.map(|event| format!("{event:?}")).collect::<Vec<_>>()
        };
        let (mut n1, mut n2) = (patterns.reader(), patterns.reader());
        let lines = ["[a] T1", "[a] I lead", "[b] T1", "[b] I lead", "T7 I lead", "[b] I follow", "[a] T2"];
        let expected = [
            "Role { role: Leader, term: 1 }",
            r#"GroupRole { group: "b", role: Leader, term: 1 }"#,
            r#"GroupRole { group: "b", role: Follower, term: 1 }"#,
            "Term { term: 2 }",
        ];
        assert_eq!(read(&mut n1, &lines), expected);
        // The main group `a`, which the first node has determined, is also the main group of the second node.
        let expected = [
            r#"GroupRole { group: "b", role: Leader, term: 2 }"#,
            "Term { term: 3 }",
            "Role { role: Leader, term: 3 }",
        ];
        assert_eq!(read(&mut n2, &["[b] T2 I lead", "[a] T3 I lead"]), expected);
    }

    #[test]
    fn a_lower_term_counts_if_a_role_confirms_it() {
        let last = |lines: &[&str]| events_of(lines).pop().expect("there are events");
        assert_eq!(last(&["I lead T4", "I follow T2"]), "Role { role: Follower, term: 2 }");
        assert_eq!(last(&["I lead T4", START_MARKER, "T1", "I lead"]), "Role { role: Leader, term: 1 }");
        assert_eq!(
            last(&["I lead T4", "an old message, T1", "I follow"]),
            "Role { role: Follower, term: 4 }"
        );
    }

    #[test]
    fn terms_begin_again_after_a_reset() {
        let events = events_of(&["I lead T3", "I follow", "state deleted", "I lead T2"]);
        assert_eq!(events.last().expect("there are events"), "Role { role: Leader, term: 2 }");
    }

    #[test]
    fn an_error_names_the_invalid_pattern() {
        let problem = LeaderTable { leader: "(".to_owned(), ..leader() }
            .compile()
            .expect_err("the parenthesis is not closed");
        assert!(problem.starts_with("leader.leader: "), "{problem}");
        let problem = LeaderTable { term: "term".to_owned(), ..leader() }
            .compile()
            .expect_err("the pattern has no group");
        assert!(problem.contains("put the term in parentheses"), "{problem}");
        let problem = LeaderTable { group: Some("region".to_owned()), ..leader() }
            .compile()
            .expect_err("the pattern has no group");
        assert!(
            problem.starts_with("leader.group: ") && problem.contains("put the name in parentheses"),
            "{problem}"
        );
    }
}

//! Matches the patterns against one log line, whatever has preceded it.
//!
//! With this, the harness recognizes a copy of a line, orders the lines of two streams, and rejects a line
//! that it would misread. Only then does the [reader](super::reader) turn the line into events.

use std::hash::{DefaultHasher, Hash, Hasher};

use evidence::trace::{LogFlaw, NUMBER_LIMIT, Role, Term};

use super::leader::LeaderTable;
use super::numbers;
use super::pattern::{Group, Groups, Subject};
use crate::node::observe::Meaning;

/// The fields whose pattern may have a term or an index in a group without a name.
const FIELDS_WITH_NUMBERS: [&str; 6] =
    ["term", "next_term", "last_index", "truncation", "snapshot_taken", "snapshot_installed"];
/// The names of the groups with a term or an index.
const GROUPS_WITH_NUMBERS: [&str; 7] =
    ["term", "hex", "index", "own_term", "own_index", "log_term", "log_index"];
/// The fields of the roles. If several match, the first one counts.
const ROLES: [(&str, Role); 4] = [
    ("leader", Role::Leader),
    ("pre_candidate", Role::PreCandidate),
    ("candidate", Role::Candidate),
    ("follower", Role::Follower),
];

/// Returns `None` if the line can have no event.
pub(super) fn meaning(tables: &[(Option<String>, LeaderTable)], line: &Subject<'_>) -> Option<Meaning> {
    let mut meaning = None::<Meaning>;
    let mut hasher = DefaultHasher::new();
    for (name, table) in tables {
        let found = matches(table, line);
        let Some(&(first, _)) = found.first() else { continue };
        let group = match &table.group {
            Some(pattern) => pattern.extract(line).map(Some),
            None => Some(None),
        };
        // The reader ignores a line that does not name its Raft group.
        let Some(group) = group else { continue };
        (name, group, &found).hash(&mut hasher);

        let named = |field: &str| format!("{}.{field}", table_name(name.as_deref()));
        let find = |wanted: &str| found.iter().find(|(field, _)| *field == wanted).map(|(_, groups)| groups);
        let mut roles = ROLES.into_iter().filter_map(|(field, role)| Some((role, find(field)?)));
        let (role, of_role) = roles.next().unzip();
        let term = of_role.and_then(|groups| term_in(groups, false)).or_else(|| term_in(find("term")?, true));
        let meaning =
            meaning.get_or_insert_with(|| Meaning { digest: 0, field: named(first), term, role, flaw: None });

        let has_several_terms = || table.term.as_ref().is_some_and(|term| term.is_ambiguous(line.text));
        let is_joined = table.status.is_none() && roles.next().is_some() && has_several_terms();
        let of_number =
            found.iter().find_map(|(field, groups)| Some((*field, flaw_of_numbers(field, groups)?)));
        if let Some((field, flaw)) = is_joined.then_some(("term", LogFlaw::Joined)).or(of_number) {
            meaning.field = named(field);
            meaning.flaw = Some(flaw);
        }
    }
    meaning.map(|meaning| Meaning { digest: hasher.finish(), ..meaning })
}

/// The term in a line: the group `hex`, or else the group `term`, or else the first group if `is_first`.
pub(super) fn term_in(groups: &Groups, is_first: bool) -> Option<Term> {
    if let Some(digits) = groups.named("hex")
        && let Ok(term) = Term::from_str_radix(digits, 16)
    {
        return Some(term);
    }
    match groups.named("term") {
        Some(digits) => numbers::parse(digits),
        None if is_first => numbers::parse(groups.first()?),
        None => None,
    }
}

pub(super) fn table_name(election: Option<&str>) -> String {
    election.map_or("leader".to_owned(), |name| format!("elections.{name}"))
}

/// Returns the fields whose patterns show an event in this line.
fn matches(table: &LeaderTable, line: &Subject<'_>) -> Vec<(&'static str, Groups)> {
    let mut found = Vec::new();
    for (field, pattern) in table.patterns() {
        if !["group", "own_id", "voter"].contains(&field) {
            found.extend(pattern.find(line).map(|groups| (field, groups)));
        }
    }
    found
}

fn flaw_of_numbers(field: &str, groups: &Groups) -> Option<LogFlaw> {
    let has_named = groups.0.iter().any(|group| GROUPS_WITH_NUMBERS.contains(&&*group.name));
    let is_number = |&(position, group): &(usize, &Group)| {
        GROUPS_WITH_NUMBERS.contains(&&*group.name)
            || (position == 0 && !has_named && FIELDS_WITH_NUMBERS.contains(&field))
    };
    groups.0.iter().enumerate().filter(is_number).find_map(|(_, Group { name, text, is_part_of_number })| {
        let number = if name == "hex" { u64::from_str_radix(text, 16).ok() } else { numbers::parse(text) };
        match number {
            _ if *is_part_of_number => Some(LogFlaw::PartOfNumber),
            Some(..NUMBER_LIMIT) => None,
            // A word such as `none`, or -1, says that the node has no such number yet.
            None if !text.starts_with(|character: char| character.is_ascii_digit()) => None,
            _ => Some(LogFlaw::NotANumber),
        }
    })
}

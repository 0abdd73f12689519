//! Merges the lines of two output streams of a node into one log.
//!
//! Each stream is in order, but nothing says how they interleave. A logger may print a line to both, in
//! different formats, and a buffer may delay either copy for minutes:
//!
//! ```text
//! standard error     candidate 4                       candidate 5
//! standard output    follower 3, candidate 4, leader 4                candidate 5
//! merged             follower 3, candidate 4, leader 4, candidate 5
//! ```
//!
//! So each line is paired with its copy, and only the first of the two counts. Lines that arrive together are
//! ordered by these pairs, or else by their terms and roles. Wherever that is a guess, the line says so.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use evidence::history::MILLISECOND;
use evidence::trace::{Role, Term};
use systems::Meaning;

/// A logger without a buffer prints both copies of a line within this time.
const COPIED_WITHIN_NS: u64 = 100 * MILLISECOND;
/// The number of neighbouring lines that are searched for a copy, which keeps a burst from taking quadratic
/// time.
const SEARCHED_LINES: usize = 256;
/// The number of lines that are remembered. In most logs, no line ever gets a copy.
const UNPAIRED_MAX: usize = 1 << 16;

/// A line that some pattern matches.
pub(super) struct MatchedLine {
    pub(super) text: String,
    pub(super) meaning: Meaning,
    /// Whether it may belong at another place in the merged log.
    pub(super) is_order_guessed: bool,
    /// Whether it is only the copy of an earlier line.
    pub(super) is_copy: bool,
}

/// The two streams of one process.
#[derive(Default)]
pub(super) struct Streams([Stream; 2]);

#[derive(Default)]
struct Stream {
    /// The lines that the other stream has not had so far, beginning with the oldest.
    unpaired: VecDeque<Unpaired>,
    /// The last term that the stream has shown.
    term: Option<Term>,
}

struct Unpaired {
    meaning_digest: u64,
    text_digest: u64,
    read_ns: u64,
}

impl Streams {
    /// Merges the lines that both streams have got since the last call.
    pub(super) fn merge(&mut self, added: [Vec<MatchedLine>; 2], now_ns: u64) -> Vec<MatchedLine> {
        let mut added = added.map(VecDeque::from);
        let mut merged = Vec::new();
        loop {
            for (stream, lines) in added.iter_mut().enumerate() {
                while lines.front_mut().is_some_and(|line| self.pair(stream, line, now_ns)) {
                    merged.extend(lines.pop_front());
                }
            }

            let Some((stream, is_guess)) = next_stream(&added) else { return merged };
            let mut line = added[stream].pop_front().expect("this stream has a line");
            line.is_order_guessed |= is_guess || self.depends_on_other(stream, &line.meaning);
            self.remember(stream, &line, now_ns);
            merged.push(line);
        }
    }

    /// Marks a line as a copy if the other stream has had it, and returns whether it is one.
    fn pair(&mut self, stream: usize, line: &mut MatchedLine, now_ns: u64) -> bool {
        if line.is_copy {
            return true;
        }
        let is_same = |other: &Unpaired| other.meaning_digest == line.meaning.digest;
        let is_only_behind = self.0[stream].unpaired.is_empty();
        let others = &mut self.0[1 - stream].unpaired;
        let recent = others.partition_point(|other| other.read_ns + COPIED_WITHIN_NS < now_ns);
        let prompt = others.range(recent..).take(SEARCHED_LINES).position(is_same);

        if is_only_behind && recent > 0 && is_same(&others[0]) {
            // After so long, only the same text proves that this is not a second event of the same kind.
            line.is_order_guessed |= others[0].text_digest != digest(&line.text);
            others.pop_front();
        } else if let Some(position) = prompt {
            others.remove(recent + position);
        } else {
            return false;
        }
        self.0[stream].term = line.meaning.term.or(self.0[stream].term);
        line.is_copy = true;
        true
    }

    /// Whether a delay of either stream would change what this line proves.
    fn depends_on_other(&self, stream: usize, meaning: &Meaning) -> bool {
        let own = &self.0[stream];
        let other = &self.0[1 - stream];
        match meaning.term {
            // A term that decreases within one stream has done so in any order.
            Some(term) => other.term > Some(term) && own.term <= Some(term) && !other.unpaired.is_empty(),
            // The role gets the last term of the merged log.
            None => matches!(meaning.role, Some(Role::Candidate | Role::Leader)) && other.term > own.term,
        }
    }

    fn remember(&mut self, stream: usize, line: &MatchedLine, read_ns: u64) {
        let Stream { unpaired, term } = &mut self.0[stream];
        *term = line.meaning.term.or(*term);
        if unpaired.len() == UNPAIRED_MAX {
            unpaired.pop_front();
        }
        unpaired.push_back(Unpaired {
            meaning_digest: line.meaning.digest,
            text_digest: digest(&line.text),
            read_ns,
        });
    }
}

/// Returns the stream whose first line is the next one of the log, and whether that is a guess.
fn next_stream(added: &[VecDeque<MatchedLine>; 2]) -> Option<(usize, bool)> {
    let (first, second) = match added.each_ref().map(VecDeque::front) {
        [None, None] => return None,
        [Some(_), None] => return Some((0, false)),
        [None, Some(_)] => return Some((1, false)),
        [Some(first), Some(second)] => (&first.meaning, &second.meaning),
    };

    // A stream that has the other's line has printed its own first line no later.
    for (stream, of_other) in [(0, second), (1, first)] {
        if added[stream].iter().take(SEARCHED_LINES).any(|line| line.meaning.digest == of_other.digest) {
            return Some((stream, false));
        }
    }

    let (Some(first_term), Some(second_term)) = (first.term, second.term) else {
        // A line without a term usually refers to that of the line before it.
        return Some((usize::from(second.term.is_some()), true));
    };
    let order = (first_term, phase(first.role)).cmp(&(second_term, phase(second.role)));
    // A node can ask for PreVotes at any point of a term.
    let roles = [first.role, second.role];
    let is_guess =
        first_term == second_term && roles.contains(&Some(Role::PreCandidate)) && !roles.contains(&None);
    Some((usize::from(order == Ordering::Greater), is_guess))
}

/// The order of the lines of one term. A follower cannot campaign or lead in its term.
fn phase(role: Option<Role>) -> u8 {
    match role {
        None => 0,
        Some(Role::Candidate) => 1,
        Some(Role::Leader) => 2,
        Some(Role::Follower) => 3,
        Some(Role::PreCandidate) => 4,
    }
}

fn digest(text: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(text)
}

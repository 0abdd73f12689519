//! The rules of a faulty disk. A rule selects operations by type, path and occurrence. The rule also
//! specifies how these operations are affected, for instance by an error or a delay.
//!
//! Rules are armed and disarmed while the disk is in use. At most one rule affects an operation. If several
//! rules could affect an operation, the rule that was armed first is used. The rules also apply to the
//! operations of a [probe](super::probe), except that a freeze does not affect probes. A rule affects every
//! matching operation of a probe and does not count these operations. So a probe shows whether a rule is
//! active, without changing which operations of the node the rule affects.

use std::fmt;
use std::time::Duration;

use nix::errno::Errno;
use rand::RngExt;
use rand_pcg::Pcg32;

/// The types of operations that rules distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskOperation {
    /// `read`, and page faults in a mapped file.
    Read,
    /// `write`, `fallocate`, and the writing back of mapped pages.
    Write,
    /// `ftruncate`, and `open` with `O_TRUNC`.
    Truncate,
    /// `fsync` and `fdatasync` of a file.
    Fsync,
    /// `fsync` of a directory.
    FsyncDirectory,
    /// Creation of a file, directory or link.
    Create,
    /// `rename`. The pattern of a rule is compared with the old path.
    Rename,
    /// `unlink` and `rmdir`.
    Unlink,
}

impl DiskOperation {
    /// Each operation with its name in the settings of a fault.
    pub const NAMES: [(&str, Self); 8] = [
        ("read", Self::Read),
        ("write", Self::Write),
        ("truncate", Self::Truncate),
        ("fsync", Self::Fsync),
        ("fsync-dir", Self::FsyncDirectory),
        ("create", Self::Create),
        ("rename", Self::Rename),
        ("unlink", Self::Unlink),
    ];

    /// Returns the operation that has this name in [`NAMES`](Self::NAMES).
    pub fn find(name: &str) -> Option<Self> {
        Self::NAMES.into_iter().find(|(known, _)| *known == name).map(|(_, operation)| operation)
    }
}

impl fmt::Display for DiskOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = Self::NAMES.iter().find(|(_, operation)| operation == self);
        f.pad(named.expect("every operation has a name").0)
    }
}

/// A pattern for paths: `*` matches any text, and `?` matches one character. If the pattern contains no
/// slash, it is compared only with the last component of a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern(String);

impl Pattern {
    /// Creates a pattern. Every text is valid.
    pub fn new(text: &str) -> Self {
        Self(text.to_owned())
    }

    /// Whether the path matches.
    pub fn matches(&self, path: &str) -> bool {
        let path = if self.0.contains('/') { path } else { path.rsplit('/').next().unwrap_or(path) };
        glob(self.0.as_bytes(), path.as_bytes())
    }

    /// A file name that matches the last component of the pattern. Probes create a file with this name.
    pub(crate) fn example(&self) -> String {
        let name = self.0.rsplit('/').next().unwrap_or(&self.0);
        name.replace('*', "probe").replace('?', "p")
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Whether the text matches the pattern. After a mismatch, the search returns only to the last `*` in the
/// pattern. So the running time is at most proportional to the product of both lengths.
fn glob(pattern: &[u8], text: &[u8]) -> bool {
    let mut p = 0;
    let mut t = 0;
    let mut star = None;
    while t < text.len() {
        match pattern.get(p) {
            Some(b'*') => {
                star = Some((p, t));
                p += 1;
            }
            Some(&byte) if byte == b'?' || byte == text[t] => (p, t) = (p + 1, t + 1),
            _ => match star {
                Some((at, taken)) => {
                    star = Some((at, taken + 1));
                    p = at + 1;
                    t = taken + 1;
                }
                None => return false,
            },
        }
    }
    pattern[p..].iter().all(|&byte| byte == b'*')
}

/// How a rule affects an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskAction {
    /// The operation fails and has no effect. After a failed sync, the pages stay dirty, so the next sync can
    /// save them.
    Fail(Errno),
    /// A sync fails, and the dirty pages are marked as clean. So the next sync succeeds but does not write
    /// these pages. Linux behaves in the same way.
    FailAndForget(Errno),
    /// A sync succeeds but saves nothing, and the dirty pages are marked as clean.
    Lie,
    /// A sync succeeds, but saves nothing until a rule is disarmed. After a power loss, it never does.
    Postpone,
    /// A sync is delayed by this duration. The dirty pages are saved at the end of the delay.
    Delay(Duration),
    /// The operation is not executed. This operation and all later operations that change the disk wait until
    /// the disk is [thawed](super::FaultyDisk::thaw).
    Freeze,
}

/// Selects operations on a disk, and specifies how the selected operations are affected.
#[derive(Clone, Debug)]
pub struct DiskRule {
    /// The types of the affected operations.
    pub operations: Vec<DiskOperation>,
    /// The paths of the affected files.
    pub path: Pattern,
    /// The number of matching operations that the rule ignores before it affects the first one.
    pub skip: u64,
    /// The maximum number of affected operations; `None` means no limit.
    pub times: Option<u64>,
    /// The probability that an operation is affected, in percent.
    pub percent: u8,
    /// How the operations are affected.
    pub action: DiskAction,
    /// The seed for the random choices that `percent` requires.
    pub seed: u64,
}

impl DiskRule {
    /// Returns the time by which the rule delays a sync, in milliseconds; `None` if it has another action.
    pub fn delay_ms(&self) -> Option<u64> {
        let DiskAction::Delay(delay) = self.action else { return None };
        u64::try_from(delay.as_millis()).ok()
    }
}

/// Identifies an armed rule on its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RuleId(pub u64);

/// The armed rules of one disk.
#[derive(Debug, Default)]
pub struct ArmedRules {
    armed: Vec<ArmedRule>,
    next: u64,
}

#[derive(Debug)]
struct ArmedRule {
    id: RuleId,
    rule: DiskRule,
    rng: Pcg32,
    matched: u64,
    affected: u64,
}

impl ArmedRules {
    /// Arms a rule.
    pub fn arm(&mut self, rule: DiskRule) -> RuleId {
        let id = RuleId(self.next);
        self.next += 1;
        let rng = Pcg32::new(rule.seed, 0);
        self.armed.push(ArmedRule { id, rule, rng, matched: 0, affected: 0 });
        // The first matching rule decides. A delay matches every time, so it would hide all rules after it.
        // The longest one counts.
        self.armed.sort_by_key(|armed| armed.rule.delay_ms().map(std::cmp::Reverse));
        id
    }

    /// Disarms a rule. Returns the number of operations that the rule has affected, or 0 if the rule was not
    /// armed.
    pub fn disarm(&mut self, id: RuleId) -> u64 {
        self.armed.extract_if(.., |armed| armed.id == id).map(|armed| armed.affected).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.armed.is_empty()
    }

    /// The longest delay of any rule, in milliseconds.
    pub(super) fn delay_ms(&self) -> Option<u64> {
        self.armed.iter().filter_map(|armed| armed.rule.delay_ms()).max()
    }

    /// Disarms all rules and returns their number.
    pub(super) fn clear(&mut self) -> usize {
        std::mem::take(&mut self.armed).len()
    }

    /// The number of operations that a rule has affected so far.
    pub fn hits(&self, id: RuleId) -> u64 {
        self.armed.iter().find(|armed| armed.id == id).map_or(0, |armed| armed.affected)
    }

    /// Returns how a rule affects an operation of a node or of a probe, or `None` if no rule affects the
    /// operation.
    pub fn decide(&mut self, operation: DiskOperation, path: &str, by_probe: bool) -> Option<DiskAction> {
        self.armed.iter_mut().find_map(|armed| armed.decide(operation, path, by_probe))
    }

    /// Returns how a rule affects the writing back of mapped pages. A full disk does not affect it: a file
    /// system reserves the space for a page before the program can change the page. A failure would lose the
    /// change silently.
    pub(super) fn decide_writeback(&mut self, path: &str) -> Option<DiskAction> {
        let mut rules =
            self.armed.iter_mut().filter(|armed| armed.rule.action != DiskAction::Fail(Errno::ENOSPC));
        rules.find_map(|armed| armed.decide(DiskOperation::Write, path, false))
    }
}

impl ArmedRule {
    fn decide(&mut self, operation: DiskOperation, path: &str, by_probe: bool) -> Option<DiskAction> {
        let rule = &self.rule;
        if !rule.operations.contains(&operation) || !rule.path.matches(path) {
            return None;
        }
        if by_probe {
            // A freeze does not affect probes. Otherwise the probe would wait until the disk is thawed.
            return (rule.action != DiskAction::Freeze).then_some(rule.action);
        }
        self.matched += 1;
        if self.matched <= rule.skip || rule.times.is_some_and(|times| self.affected >= times) {
            return None;
        }
        // Draw a random number for each operation, so that the random sequence does not depend on the
        // probability.
        if self.rng.random_range(0..100) >= rule.percent {
            return None;
        }
        self.affected += 1;
        Some(rule.action)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(path: &str, skip: u64, times: Option<u64>, percent: u8) -> DiskRule {
        let operations = vec![DiskOperation::Write];
        let path = Pattern::new(path);
        DiskRule { operations, path, skip, times, percent, action: DiskAction::Fail(Errno::EIO), seed: 7 }
    }

    fn hits(rule: DiskRule, path: &str, operations: usize) -> Vec<usize> {
        let mut rules = ArmedRules::default();
        rules.arm(rule);
        (1..=operations).filter(|_| rules.decide(DiskOperation::Write, path, false).is_some()).collect()
    }

    #[test]
    fn patterns_match_the_last_component_or_the_whole_path() {
        let matches =
            |pattern: &str, path: &str| assert!(Pattern::new(pattern).matches(path), "{pattern} {path}");
        let differs =
            |pattern: &str, path: &str| assert!(!Pattern::new(pattern).matches(path), "{pattern} {path}");
        matches("*", "data/wal/1");
        matches("*.wal", "data/member/wal/0001.wal");
        differs("*.wal", "data/wal/0001.tmp");
        matches("data/*/0001.wal", "data/member/wal/0001.wal");
        differs("wal/*.wal", "data/wal/0001.wal");
        matches("wal-?.log", "data/wal-7.log");
        differs("wal-?.log", "data/wal-77.log");
        matches("*a*b*", "xxaxbxab");
        differs("*a*b", "xxaxbxa");
        assert_eq!(Pattern::new("data/wal-*.log").example(), "wal-probe.log");
    }

    #[test]
    fn occurrences_are_counted_since_the_rule_was_armed() {
        assert_eq!(hits(rule("*", 0, None, 100), "log", 3), [1, 2, 3]);
        assert_eq!(hits(rule("*", 2, Some(2), 100), "log", 9), [3, 4]);
        assert_eq!(hits(rule("other", 0, None, 100), "log", 9), Vec::<usize>::new());
    }

    #[test]
    fn a_delay_does_not_hide_a_later_rule() {
        let mut rules = ArmedRules::default();
        let delay = DiskAction::Delay(Duration::from_millis(1));
        rules.arm(DiskRule { action: delay, ..rule("*", 0, None, 100) });
        rules.arm(rule("*", 0, Some(1), 100));
        let actions = [(); 2].map(|()| rules.decide(DiskOperation::Write, "log", false));
        assert_eq!(actions, [Some(DiskAction::Fail(Errno::EIO)), Some(delay)]);
    }

    #[test]
    fn the_share_of_affected_operations_matches_the_probability() {
        let hit = hits(rule("*", 0, None, 30), "log", 10_000).len();
        // Five standard deviations of the binomial distribution: 5 * sqrt(10000 * 0.3 * 0.7) = 229.
        assert!((2771..=3229).contains(&hit), "{hit} of 10000, expected about 3000");
    }

    #[test]
    fn a_probe_is_affected_by_a_rule_and_does_not_use_it_up() {
        let mut rules = ArmedRules::default();
        let id = rules.arm(rule("*", 0, Some(1), 1));
        assert_eq!(rules.decide(DiskOperation::Write, "probe", true), Some(DiskAction::Fail(Errno::EIO)));
        assert_eq!(rules.hits(id), 0);
        assert_eq!(rules.decide(DiskOperation::Read, "probe", true), None);
        assert_eq!(rules.disarm(id), 0);
        assert_eq!(rules.decide(DiskOperation::Write, "probe", true), None);
    }
}

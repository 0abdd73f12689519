//! Conditions that delay the start or the end of a step.
//!
//! For instance, a fault on the leader must wait during an election, because there is no leader. And a scenario can
//! partition a leader until the leader has uncommitted entries, instead of for a fixed time. The plan contains
//! conditions as plain data:
//!
//! ```json
//! {"at_ms": 1000, "duration_ms": 500, "fault": "partition", "target": "leader",
//!  "trigger": {"when": {"acknowledged": {"operations": 400, "since": "start"}}, "within_ms": 9000},
//!  "until": {"when": {"all": [{"uncommitted-tail": {"of": "step-1", "entries": 1}},
//!                             {"leader-elected": {"times": 1}}]}, "within_ms": 6000}}
//! ```
//!
//! A step without conditions begins and ends at its planned times. Each condition has a time limit, after which the
//! schedule continues even if the condition does not hold. Whether a condition holds depends only on observed states of
//! the cluster and on the state of the steps.

use std::fmt;

use evidence::history::NodeId;
use serde::{Deserialize, Serialize};

use crate::cluster::Signals;
use crate::target::roles::{Assigned, check_defined};
use crate::target::{Roles, StepProgress, Target};

/// Delays the start of a step until a condition holds. A plan contains a trigger as `{"when": "leader-known",
/// "within_ms": 3000}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Trigger {
    /// The condition.
    pub when: Condition,
    /// How long the step waits for the condition, in milliseconds from the planned start of the step.
    pub within_ms: u64,
    /// What happens to the step if the condition does not hold in time.
    #[serde(default, skip_serializing_if = "is_default")]
    pub otherwise: Otherwise,
}

/// What happens to a step whose trigger did not hold in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Otherwise {
    /// The step is skipped.
    #[default]
    Skip,
    /// The step begins anyway.
    GoOn,
}

/// Keeps a fault in force after the duration of its step is over, until a condition holds. If the condition does not
/// hold in time, the fault is healed anyway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Until {
    /// The condition.
    pub when: Condition,
    /// How long the fault waits for the condition, in milliseconds from the end of the step's duration.
    pub within_ms: u64,
}

/// A condition on the state of the cluster and of the steps. Steps are numbered from 1, in the order of the plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Condition {
    /// A leader is known, and this node is up.
    LeaderKnown,
    /// At least `times` leaders were elected.
    LeaderElected {
        /// The number of elections.
        times: u64,
        /// When counting begins.
        #[serde(default)]
        since: Since,
    },
    /// Since the time that [`Since::Step`] describes, a leader was elected, and a write was acknowledged in its term.
    SuccessorWrote,
    /// In addition, a client has then asked the previous leader for the key of such a write.
    OldLeaderAsked,
    /// No injection is in progress.
    Injected,
    /// At least `operations` operations were acknowledged to clients.
    Acknowledged {
        /// The number of operations.
        operations: u64,
        /// When counting begins.
        #[serde(default)]
        since: Since,
    },
    /// Each node in `of` has at least `entries` log entries after its commit index.
    UncommittedTail {
        /// The nodes: `leader`, `n2`, `step-1`. With the target `one`, the condition holds if any single node has
        /// enough entries after its commit index.
        of: Target,
        /// The number of entries.
        entries: u64,
    },
    /// The commit indexes of two nodes differ by at least `by`.
    CommitsDiffer {
        /// The difference, in entries.
        by: u64,
    },
    /// The traces contain an event at least `times` times.
    Traced {
        /// The name of the event in the trace: `truncate`, `snapshot`. The event `role candidate` means that a node
        /// became a candidate. Every node also has the events `packet`, to another node, and `sync`, if the plan has disk faults.
        event: String,
        /// The nodes in whose traces the events are counted; all nodes if this field is missing.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        by: Option<Target>,
        /// The minimum number of events, summed over the traces of all these nodes.
        times: u64,
        /// When counting begins.
        #[serde(default)]
        since: Since,
    },
    /// The fault of this step is in force.
    InForce(usize),
    /// The fault of this step has been healed.
    Healed(usize),
    /// Each of these nodes has answered a client after its last fault was healed, and after the time that
    /// [`Since::Step`] describes.
    Serves(Target),
    /// All of these conditions hold at the same time.
    All(Vec<Condition>),
}

/// When counting begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Since {
    /// When the nemesis was started.
    Start,
    /// In a trigger, counting begins when the previous step began. In an `until` condition, counting begins when the
    /// step itself began.
    #[default]
    Step,
}

/// The data from which conditions are evaluated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConditionInput<'a> {
    /// The current state of the cluster.
    pub(crate) now: &'a Signals,
    /// The state of the cluster when the nemesis was started.
    pub(crate) start: &'a Signals,
    /// The state of the cluster at the time that [`Since::Step`] describes.
    pub(crate) step: &'a Signals,
    /// The state of each step.
    pub steps: &'a [StepProgress],
    /// The nodes of the roles.
    pub(crate) roles: &'a Assigned,
}

impl ConditionInput<'_> {
    fn since(&self, since: Since) -> &Signals {
        match since {
            Since::Start => self.start,
            Since::Step => self.step,
        }
    }

    /// The nodes to which a target resolves now. The target `one` resolves to all nodes. Conditions cannot use any
    /// other random target.
    fn nodes(&self, target: &Target) -> Vec<NodeId> {
        let all = self.now.nodes.keys().copied();
        match target {
            Target::Leader => self.now.leader.into_iter().collect(),
            Target::Followers => all.filter(|&node| Some(node) != self.now.leader).collect(),
            Target::Nodes(nodes) => nodes.iter().copied().collect(),
            Target::Step(number) => {
                self.steps.get(number - 1).and_then(StepProgress::hit).unwrap_or_default().to_vec()
            }
            Target::Role(name) => self.roles.get(name).cloned().unwrap_or_default(),
            _ => all.collect(),
        }
    }

    /// Whether `holds` returns true for all nodes of the target. For the target `one`, `holds` must return true for
    /// only one node. False if the target has no nodes.
    fn holds_of(&self, target: &Target, mut holds: impl FnMut(NodeId) -> bool) -> bool {
        let nodes = self.nodes(target);
        if *target == Target::One {
            return nodes.into_iter().any(holds);
        }
        !nodes.is_empty() && nodes.into_iter().all(&mut holds)
    }

    /// The number of operations that a node has answered after its last fault was healed, and after the time that
    /// [`Since::Step`] describes.
    fn served(&self, node: NodeId) -> u64 {
        let healed = self.steps.iter().rev().find_map(|step| match step {
            StepProgress::Healed(nodes, then) if nodes.contains(&node) => Some(&**then),
            _ => None,
        });
        let since = [Some(self.step), healed].into_iter().flatten().map(|then| then.of(node).acknowledged);
        self.now.of(node).acknowledged - since.max().unwrap_or(0)
    }
}

impl Trigger {
    /// Waits up to 3 s for a leader, which is enough for two elections with the usual election timeout of 1 s.
    pub const LEADER_KNOWN: Self =
        Self { when: Condition::LeaderKnown, within_ms: 3_000, otherwise: Otherwise::Skip };
}

impl Condition {
    /// Whether the condition needs a write by a new leader.
    pub(crate) fn needs_successor(&self) -> bool {
        matches!(self, Self::SuccessorWrote | Self::OldLeaderAsked)
    }

    /// Whether the condition holds now.
    pub(crate) fn holds(&self, view: &ConditionInput<'_>) -> bool {
        let now = view.now;
        match self {
            Self::LeaderKnown => now.leader.is_some(),
            Self::LeaderElected { times, since } => now.elections - view.since(*since).elections >= *times,
            Self::SuccessorWrote => {
                now.elections > view.step.elections && now.written_term > view.step.written_term
            }
            Self::OldLeaderAsked => now.succession.asked > view.step.succession.leaders,
            Self::Injected => !now.is_injecting,
            Self::Acknowledged { operations, since } => {
                now.acknowledged() - view.since(*since).acknowledged() >= *operations
            }
            Self::UncommittedTail { of, entries } => {
                view.holds_of(of, |node| now.of(node).uncommitted() >= *entries)
            }
            Self::CommitsDiffer { by } => now.commit_spread() >= *by,
            Self::Traced { event, by, times, since } => {
                let since = view.since(*since);
                let nodes = by.as_ref().map_or_else(|| view.nodes(&Target::All), |by| view.nodes(by));
                let seen =
                    nodes.into_iter().map(|node| now.of(node).seen(event) - since.of(node).seen(event));
                seen.sum::<u64>() >= *times
            }
            Self::InForce(number) => matches!(view.steps.get(number - 1), Some(StepProgress::InForce(_))),
            Self::Healed(number) => matches!(view.steps.get(number - 1), Some(StepProgress::Healed(..))),
            Self::Serves(target) => view.holds_of(target, |node| view.served(node) > 0),
            Self::All(conditions) => conditions.iter().all(|condition| condition.holds(view)),
        }
    }

    /// Adapts the condition to a plan from which steps were removed. `number` returns the new number of a step.
    /// Conditions that refer to a removed step are removed. Returns `None` if no condition is left.
    #[must_use]
    pub(crate) fn renumbered(&self, number: &dyn Fn(usize) -> Option<usize>) -> Option<Self> {
        let mut renumbered = self.clone();
        match &mut renumbered {
            Self::UncommittedTail { of: target, .. }
            | Self::Traced { by: Some(target), .. }
            | Self::Serves(target) => *target = target.renumbered(number)?,
            Self::InForce(step) | Self::Healed(step) => *step = number(*step)?,
            Self::All(conditions) if !conditions.is_empty() => {
                *conditions =
                    conditions.iter().filter_map(|condition| condition.renumbered(number)).collect();
                conditions.first()?;
            }
            _ => {}
        }
        Some(renumbered)
    }

    /// Checks that the condition is valid in a plan with `steps` steps for a cluster of `size` nodes. The condition may
    /// refer only to the steps 1 to `own`. Conditions must be checked because a plan may have been edited by hand.
    ///
    /// # Errors
    ///
    /// The reason why the condition is invalid.
    pub(crate) fn check(&self, own: usize, steps: usize, size: usize, roles: &Roles) -> Result<(), String> {
        let target = |target: &Target| match target {
            Target::Follower
            | Target::LeaderAnd(_)
            | Target::SomeFollowers(_)
            | Target::Minority
            | Target::Majority
            | Target::Rest
            | Target::Beside(_) => {
                Err(format!("a condition cannot use `{target}`, because it is resolved at random"))
            }
            Target::Step(number) => step_exists(*number, own, steps),
            Target::Role(_) => check_defined(target, roles),
            Target::Links(_) => Err(format!("a condition needs nodes, but `{target}` names links")),
            other => other.check(size),
        };
        match self {
            Self::UncommittedTail { of, .. } => target(of),
            Self::Traced { event, by, .. } => event_exists(event).and(by.as_ref().map_or(Ok(()), target)),
            Self::InForce(number) | Self::Healed(number) => step_exists(*number, own, steps),
            Self::Serves(nodes) => target(nodes),
            Self::All(conditions) => {
                conditions.iter().try_for_each(|condition| condition.check(own, steps, size, roles))
            }
            _ => Ok(()),
        }
    }
}

fn event_exists(event: &str) -> Result<(), String> {
    let roles = ["role follower", "role pre_candidate", "role candidate", "role leader", "packet", "sync"];
    let events = [evidence::trace::EVENTS, &roles].concat();
    if events.contains(&event) {
        return Ok(());
    }
    Err(format!("there is no event `{event}`; the events are {}", events.join(", ")))
}

fn step_exists(number: usize, own: usize, steps: usize) -> Result<(), String> {
    if (1..=steps).contains(&number) && number <= own {
        return Ok(());
    }
    Err(format!("the condition refers to step {number}, which has not begun by then"))
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let in_words = |since: &Since| match since {
            Since::Start => "",
            Since::Step => " since the step began",
        };
        match self {
            Self::LeaderKnown => f.write_str("a leader is known"),
            Self::SuccessorWrote => f.write_str("a new leader has acknowledged a write"),
            Self::OldLeaderAsked => {
                f.write_str("the old leader was asked for a key that a new leader has written")
            }
            Self::Injected => f.write_str("all injections are complete"),
            Self::LeaderElected { times, since } => {
                write!(f, "{} elected{}", counted(*times, "leader"), in_words(since))
            }
            Self::Acknowledged { operations, since } => {
                write!(f, "{} acknowledged{}", counted(*operations, "operation"), in_words(since))
            }
            Self::UncommittedTail { of, entries } => {
                write!(f, "{of} has {entries} or more uncommitted entries")
            }
            Self::CommitsDiffer { by } => write!(f, "commit indexes differ by {by} or more"),
            Self::Traced { event, by, times, since } => {
                let by = by.as_ref().map(|by| format!(" of {by}")).unwrap_or_default();
                let times = counted(*times, "time");
                write!(f, "`{event}` recorded {times} in the traces{by}{}", in_words(since))
            }
            Self::InForce(number) => write!(f, "step {number} is in force"),
            Self::Healed(number) => write!(f, "step {number} is healed"),
            Self::Serves(target) => write!(f, "{target} serves clients"),
            Self::All(conditions) => {
                let all = conditions.iter().map(ToString::to_string).collect::<Vec<_>>();
                f.write_str(&all.join(" and "))
            }
        }
    }
}

/// Returns the number with the noun: `1 leader`, `2 leaders`.
fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::NodeSignals;

    /// Signals of three nodes. The three numbers of a node are its acknowledged operations, its last index and its
    /// commit index.
    fn signals(leader: Option<u16>, elections: u64, nodes: [(u64, u64, u64); 3]) -> Signals {
        let nodes = nodes.into_iter().zip(1..).map(|((acknowledged, last_index, commit_index), number)| {
            let events = [("role leader".to_owned(), elections)].into_iter().collect();
            (NodeId(number), NodeSignals { acknowledged, last_index, commit_index, events })
        });
        Signals {
            leader: leader.map(NodeId),
            elections,
            written_term: elections,
            nodes: nodes.collect(),
            ..Signals::default()
        }
    }

    fn holds(json: &str, now: &Signals, step: &Signals, steps: &[StepProgress]) -> bool {
        let condition = serde_json::from_str::<Condition>(json).expect(json);
        let start = Signals::default();
        condition.holds(&ConditionInput { now, start: &start, step, steps, roles: &Assigned::new() })
    }

    #[test]
    fn each_condition_holds_only_from_its_threshold_on() {
        let before = signals(Some(1), 2, [(10, 5, 5), (10, 5, 5), (10, 5, 5)]);
        let now = signals(Some(2), 3, [(10, 9, 5), (15, 7, 7), (11, 7, 6)]);
        let steps = [StepProgress::InForce(vec![NodeId(1)]), StepProgress::Skipped];
        let yes = |json: &str| assert!(holds(json, &now, &before, &steps), "{json}");
        let no = |json: &str| assert!(!holds(json, &now, &before, &steps), "{json}");
        yes(r#""leader-known""#);
        yes(r#"{"leader-elected":{"times":1}}"#);
        no(r#"{"leader-elected":{"times":2}}"#);
        yes(r#"{"leader-elected":{"times":3,"since":"start"}}"#);
        yes(r#""successor-wrote""#);
        assert!(!holds(r#""successor-wrote""#, &Signals { written_term: 2, ..now.clone() }, &before, &steps));
        yes(r#"{"acknowledged":{"operations":6}}"#);
        no(r#"{"acknowledged":{"operations":7}}"#);
        yes(r#"{"acknowledged":{"operations":36,"since":"start"}}"#);
        yes(r#"{"uncommitted-tail":{"of":"step-1","entries":4}}"#);
        no(r#"{"uncommitted-tail":{"of":"step-1","entries":5}}"#);
        no(r#"{"uncommitted-tail":{"of":"leader","entries":1}}"#);
        yes(r#"{"uncommitted-tail":{"of":"one","entries":4}}"#);
        no(r#"{"uncommitted-tail":{"of":"step-2","entries":0}}"#);
        yes(r#"{"commits-differ":{"by":2}}"#);
        no(r#"{"commits-differ":{"by":3}}"#);
        yes(r#"{"traced":{"event":"role leader","by":"n3","times":1}}"#);
        yes(r#"{"traced":{"event":"role leader","times":3}}"#);
        no(r#"{"traced":{"event":"role leader","times":4}}"#);
        yes(r#"{"in-force":1}"#);
        no(r#"{"in-force":2}"#);
        no(r#"{"healed":1}"#);
        yes(r#"{"serves":"n2+n3"}"#);
        no(r#"{"serves":"n1"}"#);
        no(r#"{"all":["leader-known",{"healed":1}]}"#);
    }

    #[test]
    fn a_node_serves_only_if_it_has_answered_a_client_after_the_heal() {
        let began = signals(Some(1), 1, [(10, 5, 5); 3]);
        let healed = signals(Some(1), 1, [(12, 5, 5); 3]);
        let steps = [StepProgress::Healed(vec![NodeId(1)], Box::new(healed.clone()))];
        assert!(
            !holds(r#"{"serves":"step-1"}"#, &healed, &began, &steps),
            "it has answered clients only before the heal"
        );
        let later = signals(Some(1), 1, [(13, 5, 5), (12, 5, 5), (12, 5, 5)]);
        assert!(holds(r#"{"serves":"step-1"}"#, &later, &began, &steps));
    }

    #[test]
    fn a_condition_that_can_never_hold_is_rejected() {
        let check =
            |json: &str| serde_json::from_str::<Condition>(json).expect(json).check(2, 3, 5, &Roles::new());
        assert!(check(r#"{"healed":1}"#).is_ok());
        let later = check(r#"{"healed":3}"#).expect_err("step 3 comes later");
        assert_eq!(later, "the condition refers to step 3, which has not begun by then");
        assert!(check(r#"{"healed":0}"#).is_err());
        let misspelled = check(r#"{"traced":{"event":"role leeder","times":1}}"#).expect_err("no event");
        assert!(misspelled.contains("`role leeder`") && misspelled.contains("role leader"), "{misspelled}");
        assert!(check(r#"{"serves":"minority"}"#).expect_err("random").contains("resolved at random"));
        assert!(check(r#"{"all":[{"serves":"n9"}]}"#).is_err());
    }

    #[test]
    fn conditions_are_serialized_in_the_documented_format() {
        let text = r#"{"when":{"all":[{"leader-elected":{"times":1,"since":"step"}},{"serves":"step-1"}]},"within_ms":3000,"otherwise":"go-on"}"#;
        let trigger = serde_json::from_str::<Trigger>(text).expect("this is the format");
        assert_eq!(serde_json::to_string(&trigger).expect("plain data"), text);
        assert_eq!(
            serde_json::to_string(&Trigger::LEADER_KNOWN).expect("plain data"),
            r#"{"when":"leader-known","within_ms":3000}"#
        );
        let error = serde_json::from_str::<Trigger>(r#"{"when":{"serves":"step-0"},"within_ms":1}"#);
        assert!(error.is_err(), "steps are numbered from 1");
    }
}

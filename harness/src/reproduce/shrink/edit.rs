//! Pure functions that make a plan smaller: fewer faults, nodes, waits and clients, default settings, and less time.

use std::collections::BTreeSet;

use checkers::ExpectedFault;
use checkers::history::NodeId;
use nemesis::faults;
use nemesis::schedule::trigger::Trigger;
use nemesis::schedule::{Schedule, Step};
use nemesis::target::Target;
use systems::Settings;

use crate::plan::Plan;

/// The least time without faults before each fault of an edited plan. Twice this time follows the last fault.
fn idle_ms(plan: &Plan) -> u64 {
    plan.settings.election_ms
}

#[derive(Clone, Debug)]
pub(super) struct Edit {
    /// Description of the edit, for example `without kill of leader`.
    pub(super) about: String,
    /// The smaller plan.
    pub(super) plan: Plan,
}

/// A kind of edit, such as the removal of nodes.
pub(super) struct Pass {
    /// The part of the plan that these edits make smaller.
    pub(super) name: &'static str,
    /// All edits of this kind for a plan. The edits that remove the most come first.
    edits: fn(&Plan) -> Vec<Edit>,
    /// Whether the edits keep the order of the events in a tactic.
    fits_tactics: bool,
}

impl Pass {
    pub(super) fn edits(&self, plan: &Plan) -> Vec<Edit> {
        if self.fits_tactics || !plan.has_tactics() { (self.edits)(plan) } else { Vec::new() }
    }
}

/// All kinds of edits. Those that make later runs cheaper come first, and those that only make the result easier to read last.
pub(super) const PASSES: &[Pass] = &[
    Pass { name: "idle time", edits: less_time, fits_tactics: false },
    Pass { name: "faults", edits: fewer_faults, fits_tactics: true },
    Pass { name: "nodes", edits: fewer_nodes, fits_tactics: false },
    Pass { name: "targets", edits: smaller_targets, fits_tactics: false },
    Pass { name: "waits", edits: fewer_waits, fits_tactics: false },
    Pass { name: "clients", edits: fewer_clients, fits_tactics: true },
    Pass { name: "settings", edits: default_settings, fits_tactics: true },
    Pass { name: "durations", edits: shorter_faults, fits_tactics: false },
];

/// Removes all faults. The search tries this edit once, before all others.
pub(super) fn no_faults(plan: &Plan) -> Option<Edit> {
    (!plan.schedule.steps.is_empty())
        .then(|| edit("without faults".to_owned(), plan, |plan| plan.schedule = Schedule::default()))
}

/// Each edit removes a part of the fault schedule: one half, one quarter, and so on, down to a single step (Zeller and
/// Hildebrandt 2002, ddmin). Edits that remove earlier steps come first, because the step that causes a failure usually
/// begins shortly before the failure.
fn fewer_faults(plan: &Plan) -> Vec<Edit> {
    if plan.has_tactics() {
        return fewer_tactics(plan);
    }
    let steps = &plan.schedule.steps;
    // If the plan already has no idle time, also remove the idle time that results from the removed faults.
    let is_dense = less_time(plan).is_empty();
    let mut edits = Vec::new();
    let mut chunk = steps.len().div_ceil(2);
    while chunk > 0 && steps.len() > 1 {
        for from in (0..steps.len()).step_by(chunk) {
            let until = (from + chunk).min(steps.len());
            let names = steps[from..until].iter().map(|step| format!("{} of {}", step.fault, step.target));
            let names = names.collect::<Vec<_>>().join(", ");
            edits.push(edit(format!("without {names}"), plan, |plan| {
                plan.schedule = plan.schedule.only(|nth| !(from..until).contains(&nth));
                if is_dense {
                    remove_idle_time(plan);
                }
            }));
        }
        chunk /= 2;
    }
    edits
}

/// Each edit keeps one tactic or half of them, or removes all tactics of one name, or one fault from all of its repetitions.
fn fewer_tactics(plan: &Plan) -> Vec<Edit> {
    let tactics = plan.schedule.tactics();
    let with = |about: String, left: Vec<Schedule>| {
        let mut plan = plan.clone();
        let has_faults = !left.is_empty() && left.iter().all(|tactic| !tactic.steps.is_empty());
        plan.set_tactics(Schedule::join(left));
        has_faults.then_some(Edit { about, plan })
    };
    let name =
        |tactic: &Schedule| tactic.tactic_starts().map(|(name, _)| name.to_owned()).collect::<String>();
    let names = BTreeSet::from_iter(tactics.iter().map(name));
    let last = |left: usize| {
        with(
            format!("with the last {left} of {} tactics", tactics.len()),
            tactics[tactics.len() - left..].to_vec(),
        )
    };
    let mut edits = vec![last(tactics.len().saturating_sub(1).min(1)), last(tactics.len() / 2)];
    edits.extend(names.iter().map(|one| {
        with(
            format!("without {one}"),
            tactics.iter().filter(|tactic| name(tactic) != *one).cloned().collect(),
        )
    }));
    if let Some(last) = tactics.last().filter(|_| names.len() == 1) {
        edits.extend(last.steps.iter().enumerate().map(|(nth, step)| {
            let about = format!("without {} of {}", step.fault, step.target);
            with(about, vec![last.only(|index| index != nth); tactics.len()])
        }));
    }
    edits.into_iter().flatten().collect()
}

/// Returns the plan up to the failure at `at_ms`. `begun` is the number of steps that had begun before the failure.
/// Later steps are removed, because they cannot be the cause.
pub(super) fn up_to(plan: &Plan, begun: usize, at_ms: u64) -> Plan {
    edit(String::new(), plan, |plan| {
        plan.schedule.steps.truncate(begun);
        plan.time_limit_ms = (at_ms + idle_ms(plan)).min(plan.time_limit_ms);
    })
    .plan
}

/// Returns the plan with only those faults that were active at the time of the failure (`at_ms`) or ended shortly
/// before. `plan` must end at the failure. Returns `None` if no fault would be removed.
pub(super) fn active_at(plan: &Plan, at_ms: u64) -> Option<Plan> {
    let steps = &plan.schedule.steps;
    let is_recent = |step: &Step| step.end_ms() + idle_ms(plan) >= at_ms;
    let first = steps.iter().position(is_recent).or(steps.len().checked_sub(1)).filter(|first| *first > 0)?;
    let small = edit(String::new(), plan, |plan| {
        plan.schedule = plan.schedule.only(|nth| nth == first || is_recent(&steps[nth]));
        remove_idle_time(plan);
    });
    Some(small.plan)
}

/// Reduces the idle time before each fault and after the last fault to the minimum that the cluster needs.
fn less_time(plan: &Plan) -> Vec<Edit> {
    let mut saved = plan.clone();
    remove_idle_time(&mut saved);
    if saved.time_limit_ms >= plan.time_limit_ms {
        return Vec::new();
    }
    let about =
        format!("in {} s of {}", saved.time_limit_ms.div_ceil(1000), plan.time_limit_ms.div_ceil(1000));
    vec![edit(about, plan, remove_idle_time)]
}

fn remove_idle_time(plan: &mut Plan) {
    let idle_ms = idle_ms(plan);
    let (mut end_ms, mut saved_ms) = (0, 0);
    for step in &mut plan.schedule.steps {
        // Remove only time without active faults, so that the offsets of overlapping faults do not change.
        let gap_ms = step.at_ms.saturating_sub(end_ms);
        end_ms = step.end_ms().max(end_ms);
        saved_ms += gap_ms.saturating_sub(idle_ms);
        step.at_ms -= saved_ms;
    }
    plan.time_limit_ms = (plan.needs_ms() + 2 * idle_ms).min(plan.time_limit_ms);
}

/// Reduces the number of nodes, if the faults allow it. Targets are adapted, so that a minority remains a minority.
fn fewer_nodes(plan: &Plan) -> Vec<Edit> {
    // Try only odd numbers of nodes, because a cluster of 4 nodes tolerates no more crashes than a cluster of 3 nodes.
    // A plan rarely fails with a single node, so try a single node only if the plan has at most 3 nodes.
    let sizes: &[u16] = if plan.nodes > 3 { &[3, 5, 7] } else { &[1] };
    let fitted = |nodes: u16| {
        let steps = plan.schedule.steps.iter().map(|step| {
            let is_enough = faults::find(&step.fault).is_ok_and(|fault| fault.nodes_min <= nodes);
            let target = fit(&step.target, plan.nodes, nodes).filter(|_| is_enough)?;
            Some(Step { target, ..step.clone() })
        });
        steps.collect::<Option<Vec<_>>>()
    };
    // A parameter such as the size of a quorum may need more nodes.
    let system = systems::of(&plan.system, plan.described.as_ref()).ok();
    let is_accepted =
        |nodes| system.is_some_and(|system| plan.settings.parameters.check(system, nodes).is_ok());
    let possible = sizes.iter().copied().filter(|nodes| *nodes < plan.nodes && is_accepted(*nodes));
    possible
        .filter_map(|nodes| {
            plan.schedule.roles.values().try_for_each(|role| role.check(nodes.into())).ok()?;
            let steps = fitted(nodes)?;
            Some(edit(format!("on {nodes} of {} nodes", plan.nodes), plan, |plan| {
                plan.nodes = nodes;
                plan.expectations.nodes = plan.node_ids();
                plan.schedule.steps = steps;
            }))
        })
        .collect()
}

/// Adapts a target from `from` nodes to `to` nodes, so that it keeps the leader and does not become a majority, if possible.
fn fit(target: &Target, from: u16, to: u16) -> Option<Target> {
    let (from, to) = (usize::from(from), usize::from(to));
    let size = target.count(from);
    let size = if size <= (from - 1) / 2 { size.min((to - 1) / 2) } else { size.min(to / 2 + 1) };
    let fitted = match target {
        Target::LeaderAnd(_) if size <= 1 => Target::Leader,
        Target::LeaderAnd(_) => Target::LeaderAnd(size - 1),
        Target::SomeFollowers(number) if *number + 1 == from => Target::Followers,
        Target::SomeFollowers(_) => Target::SomeFollowers(size.max(1)),
        // The named nodes might not exist in the smaller cluster, so use the first nodes instead.
        Target::Nodes(_) => Target::Nodes((1..=size.max(1)).map(|node| NodeId(node as u16)).collect()),
        other => other.clone(),
    };
    (fitted.check(to).is_ok() && (fitted.count(to) < to || target.count(from) == from)).then_some(fitted)
}

/// Reduces the number of target nodes of one fault.
fn smaller_targets(plan: &Plan) -> Vec<Edit> {
    let steps = plan.schedule.steps.iter().enumerate().filter_map(|(nth, step)| {
        let smaller = match &step.target {
            Target::LeaderAnd(_) => Target::Leader,
            Target::SomeFollowers(number) if *number > 1 => Target::SomeFollowers(1),
            Target::Nodes(nodes) if nodes.len() > 1 => Target::Nodes(nodes.iter().take(1).copied().collect()),
            Target::Minority if plan.nodes > 3 => Target::Leader,
            _ => return None,
        };
        let about = format!("with {} of {smaller} only", step.fault);
        Some(edit(about, plan, |plan| plan.schedule.steps[nth].target = smaller))
    });
    steps.collect()
}

/// Removes the start and end conditions of all steps, or of one step. Steps that target the leader still wait for a
/// leader.
fn fewer_waits(plan: &Plan) -> Vec<Edit> {
    let default_trigger = |step: &Step| step.target.needs_leader().then_some(Trigger::LEADER_KNOWN);
    let waits = |step: &Step| step.until.is_some() || step.trigger != default_trigger(step);
    let steps = plan.schedule.steps.iter().enumerate();
    let waiting = steps.filter(|(_, step)| waits(step)).map(|(nth, _)| nth).collect::<Vec<_>>();
    let without = |about: String, which: &[usize]| {
        edit(about, plan, |plan| {
            for nth in which {
                let step = &mut plan.schedule.steps[*nth];
                (step.trigger, step.until) = (default_trigger(step), None);
            }
        })
    };
    let all = (waiting.len() > 1).then(|| without("without waits".to_owned(), &waiting));
    let each = waiting
        .iter()
        .map(|nth| without(format!("without the waits of step {}", nth + 1), std::slice::from_ref(nth)));
    all.into_iter().chain(each).collect()
}

/// Reduces the number of clients to one per node, or to half of the current number.
fn fewer_clients(plan: &Plan) -> Vec<Edit> {
    let current = plan.concurrency;
    let sizes = [u32::from(plan.nodes), current / 2].into_iter().filter(|size| (1..current).contains(size));
    sizes
        .collect::<BTreeSet<_>>()
        .into_iter()
        .map(|size| {
            edit(format!("with {size} of {current} clients"), plan, |plan| {
                plan.rate = (plan.rate * size / current).max(1);
                plan.concurrency = size;
            })
        })
        .collect()
}

/// Resets one setting to its default.
fn default_settings(plan: &Plan) -> Vec<Edit> {
    type Change = (&'static str, fn(&mut Settings, &Settings));
    let defaults = plan.default_settings();
    let changes: [Change; 5] = [
        ("PreVote", |settings, defaults| settings.pre_vote = defaults.pre_vote),
        ("CheckQuorum", |settings, defaults| settings.check_quorum = defaults.check_quorum),
        ("reads", |settings, defaults| settings.reads = defaults.reads),
        ("snapshots", |settings, defaults| settings.snapshot_entries = defaults.snapshot_entries),
        ("timeouts", |settings, defaults| {
            (settings.heartbeat_ms, settings.election_ms) = (defaults.heartbeat_ms, defaults.election_ms);
        }),
    ];
    let changed = changes.into_iter().filter_map(|(name, change)| {
        let mut settings = plan.settings.clone();
        change(&mut settings, &defaults);
        let is_possible = settings != plan.settings && settings.check().is_ok();
        is_possible.then(|| edit(format!("with the default {name}"), plan, |plan| plan.settings = settings))
    });
    changed.collect()
}

/// Halves the duration of all faults, or of one fault.
fn shorter_faults(plan: &Plan) -> Vec<Edit> {
    const SHORTEST_MS: u64 = 200;
    let steps = plan.schedule.steps.iter().enumerate();
    let long = steps.filter(|(_, step)| step.duration_ms >= 2 * SHORTEST_MS).map(|(nth, _)| nth);
    let long = long.collect::<Vec<_>>();
    let shorter = |about: String, which: &[usize]| {
        edit(about, plan, |plan| which.iter().for_each(|nth| halve(plan, *nth)))
    };
    let all = (long.len() > 1).then(|| shorter("with all faults half as long".to_owned(), &long));
    let each = long.iter().map(|nth| {
        let step = &plan.schedule.steps[*nth];
        shorter(format!("with {} for {} ms", step.fault, step.duration_ms / 2), std::slice::from_ref(nth))
    });
    all.into_iter().chain(each).collect()
}

fn halve(plan: &mut Plan, nth: usize) {
    let half_ms = plan.schedule.steps[nth].duration_ms / 2;
    plan.schedule.steps[nth].duration_ms -= half_ms;
    let began_ms = plan.schedule.steps[nth].at_ms;
    for later in &mut plan.schedule.steps[nth + 1..] {
        later.at_ms = later.at_ms.saturating_sub(half_ms).max(began_ms);
    }
    plan.time_limit_ms = plan.time_limit_ms.saturating_sub(half_ms);
}

/// Applies a change to a copy of the plan, and adapts the expectations of the checkers, because a smaller run has fewer
/// faults and operations.
fn edit(about: String, plan: &Plan, change: impl FnOnce(&mut Plan)) -> Edit {
    let mut plan = plan.clone();
    change(&mut plan);
    // The time limit must not cut faults short, because shorter faults are a separate edit.
    plan.time_limit_ms = plan.time_limit_ms.max(plan.needs_ms());
    let names = plan.schedule.steps.iter().map(|step| step.fault.clone()).collect::<BTreeSet<_>>();
    plan.expectations.faults = names.into_iter().map(|name| ExpectedFault { name, times: 1 }).collect();
    plan.expectations.ok_operations_min = plan.ok_operations_min();
    plan.expectations.last_tactic = None;
    if plan.has_tactics() {
        plan.set_tactics(plan.schedule.clone());
    }
    let simulation = plan.simulation;
    Edit { about, plan: plan.in_environment(simulation) }
}

#[cfg(test)]
mod tests {
    use nemesis::faults::selection;
    use systems::Settings;

    use super::*;
    use crate::plan::{RunConfig, plan};

    fn drawn(faults: &str) -> Plan {
        let faults = selection::parse(faults).expect("these exist");
        let mut config = RunConfig::idle("raft-kv", 5, Settings::default());
        (config.faults, config.time_limit_ms, config.rate, config.concurrency) = (faults, 30_000, 300, 10);
        plan(&config, 1).expect("30 s are enough")
    }

    #[test]
    fn faults_are_removed_in_halves_and_one_by_one() {
        let plan = drawn("kill,pause,partition");
        let steps = plan.schedule.steps.len();
        let edits = fewer_faults(&plan);
        assert_eq!(edits[0].plan.schedule.steps.len(), steps / 2, "the largest part first");
        assert!(edits.iter().all(|edit| edit.plan.time_limit_ms == 30_000), "idle time is kept");
        let dense = less_time(&plan).remove(0).plan;
        let shorter = fewer_faults(&dense);
        assert!(
            shorter.iter().all(|edit| edit.plan.time_limit_ms < dense.time_limit_ms),
            "idle time is removed"
        );
        let single = edits.iter().filter(|edit| edit.plan.schedule.steps.len() == steps - 1);
        assert!(single.count() >= steps);
        for edit in &edits {
            let left = edit.plan.schedule.steps.iter().map(|step| &step.fault).collect::<BTreeSet<_>>();
            assert_eq!(edit.plan.expectations.faults.len(), left.len(), "removed faults are not expected");
        }
    }

    #[test]
    fn active_faults_are_kept_and_earlier_ones_are_removed() {
        let plan = drawn("kill,pause,partition");
        let steps = &plan.schedule.steps;
        let third = &steps[2];
        let seen = up_to(&plan, 3, third.at_ms + 100);
        let small = active_at(&seen, third.at_ms + 100).expect("two faults came before");
        let left = small.schedule.steps.iter().map(|step| &step.fault).collect::<Vec<_>>();
        assert!(left.contains(&&third.fault) && left.len() < 3, "{left:?}");
        assert!(small.time_limit_ms < seen.time_limit_ms);
        let after_all = active_at(&seen, third.end_ms() + 60_000).expect("two faults came before");
        assert_eq!(after_all.schedule.steps.len(), 1, "the last fault, if no fault was active");
        let first = up_to(&plan, 1, steps[0].at_ms + 100);
        assert!(active_at(&first, steps[0].at_ms + 100).is_none(), "there is only one fault");
    }

    #[test]
    fn waits_for_service_do_not_make_an_edited_plan_longer() {
        let plan = drawn("kill,pause");
        let without_waits = less_time(&plan).remove(0).plan;
        let plan =
            Plan { schedule: plan.schedule.between_service(60_000), overtime_ms: Some(30_000), ..plan };
        let dense = less_time(&plan).remove(0).plan;
        assert_eq!(dense.time_limit_ms, without_waits.time_limit_ms);
        assert_eq!(dense.nemesis_limit().as_millis(), u128::from(2 * dense.time_limit_ms));
    }

    #[test]
    fn idle_time_is_removed_once() {
        let edits = less_time(&drawn("kill,pause"));
        let [saved] = &edits[..] else { panic!("{edits:?}") };
        assert!(saved.plan.time_limit_ms < 30_000);
        let ends = saved.plan.schedule.steps.iter().map(Step::end_ms).max().expect("there are faults");
        assert_eq!(saved.plan.time_limit_ms, ends + 2000);
        assert!(less_time(&saved.plan).is_empty());
    }

    #[test]
    fn targets_are_adapted_to_the_size_of_the_cluster() {
        let fits =
            |text: &str, to| fit(&text.parse().expect("a target"), 5, to).map(|target| target.to_string());
        assert_eq!(fits("leader", 3).as_deref(), Some("leader"));
        assert_eq!(fits("leader+1", 3).as_deref(), Some("leader"));
        assert_eq!(fits("leader+2", 3).as_deref(), Some("leader+1"), "a majority");
        assert_eq!(fits("followers-2", 3).as_deref(), Some("followers-1"));
        assert_eq!(fits("followers-4", 3).as_deref(), Some("followers"));
        assert_eq!(fits("n4+n5", 3).as_deref(), Some("n1"));
        assert_eq!(fits("n3+n4+n5", 3).as_deref(), Some("n1+n2"));
        assert_eq!(fits("all", 1).as_deref(), Some("all"));
        assert_eq!(fits("leader", 1), None, "the leader would be the whole cluster");
    }

    #[test]
    fn clusters_keep_the_nodes_that_a_fault_needs() {
        let sizes =
            |faults: &str| fewer_nodes(&drawn(faults)).iter().map(|edit| edit.plan.nodes).collect::<Vec<_>>();
        assert_eq!(sizes("kill:leader"), [3]);
        assert_eq!(sizes("partition:minority"), [3]);
        assert_eq!(sizes("partition-hub"), Vec::<u16>::new());
    }

    #[test]
    fn clients_settings_targets_and_durations_get_smaller() {
        let mut plan = drawn("kill:minority");
        assert_eq!(fewer_clients(&plan).iter().map(|edit| edit.plan.concurrency).collect::<Vec<_>>(), [5]);
        assert!(default_settings(&plan).is_empty());
        plan.settings.snapshot_entries = 50;
        assert_eq!(default_settings(&plan)[0].plan.settings, Settings::default());
        assert!(smaller_targets(&plan).iter().all(|edit| edit.plan.schedule != plan.schedule));
        for edit in shorter_faults(&plan) {
            assert!(edit.plan.time_limit_ms < plan.time_limit_ms);
            assert!(edit.plan.schedule.steps.is_sorted_by_key(|step| step.at_ms));
        }
    }
}

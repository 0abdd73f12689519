//! Tests of the properties of randomly drawn schedules.

use std::collections::BTreeSet;

use nemesis::draw::{DrawError, ScheduleSpec, draw};
use nemesis::faults;
use nemesis::faults::selection::{Choice, parse};
use nemesis::schedule::trigger::Trigger;
use nemesis::schedule::{Schedule, Step};
use nemesis::target::Target;
use proptest::prelude::*;

fn selection() -> impl Strategy<Value = Vec<Choice>> {
    prop::sample::select(vec![
        "kill",
        "kill,pause,partition",
        "partitions",
        "clock,partition",
        "clock,disk,packets,kill",
        "all",
        "pause:n1,kill:minority",
        "none",
    ])
    .prop_map(|text| parse(text).expect("these exist"))
}

/// The minimum election timeout of the clusters in this file.
const ELECTION_MS: u64 = 1_000;

/// The specification of a schedule with one fault at a time on five nodes.
fn one_at_a_time(faults: &[Choice], time_limit_ms: u64) -> ScheduleSpec<'_> {
    let (nodes, election_ms) = (5, ELECTION_MS);
    ScheduleSpec {
        faults,
        mix: false,
        time_limit_ms,
        nodes,
        election_ms,
        max_concurrent_faults: 1,
        allow_quorum_loss: false,
        is_leader_seen: true,
    }
}

proptest! {
    #[test]
    fn every_drawn_schedule_is_valid(
        selection in selection(),
        time_limit_ms in 0_u64..120_000,
        nodes in 5_u16..8,
        max_concurrent_faults in 1_usize..5,
        seed in any::<u64>(),
    ) {
        let spec = ScheduleSpec { nodes, max_concurrent_faults, ..one_at_a_time(&selection, time_limit_ms) };
        let drawn = draw(&spec, seed);
        prop_assert_eq!(&drawn, &draw(&spec, seed), "the same seed gives another schedule");
        match drawn {
            Ok(schedule) => assert_valid(&schedule, &spec)?,
            Err(DrawError::TooShort { needs_ms, .. }) => {
                prop_assert!(time_limit_ms < needs_ms);
                let enough = ScheduleSpec { time_limit_ms: needs_ms, ..spec };
                prop_assert!(draw(&enough, seed).is_ok(), "the reported minimum is not enough");
            }
            Err(other) => prop_assert!(false, "{other}"),
        }
    }

    #[test]
    fn a_mix_fits_any_time_that_one_fault_fits(
        time_limit_ms in 3_500_u64..60_000,
        nodes in 1_u16..8,
        seed in any::<u64>(),
    ) {
        let all = parse("all").expect("a group");
        let spec = ScheduleSpec { mix: true, nodes, max_concurrent_faults: 3, ..one_at_a_time(&all, time_limit_ms) };
        let schedule = draw(&spec, seed).expect("a mix leaves out what does not fit");
        prop_assert!(!schedule.steps.is_empty());
        prop_assert!(schedule.steps.iter().all(|step| step.end_ms() <= time_limit_ms));
        assert_quorum_survives(&schedule.steps, usize::from(nodes))?;
    }
}

fn assert_valid(schedule: &Schedule, spec: &ScheduleSpec<'_>) -> Result<(), TestCaseError> {
    let steps = &schedule.steps;
    prop_assert!(steps.is_sorted_by_key(|step| step.at_ms));
    let mut free_from_ms = 0;
    for (index, step) in steps.iter().enumerate() {
        let is_alone = step.at_ms >= free_from_ms;
        if is_alone {
            prop_assert!(step.at_ms >= free_from_ms + 1_000, "no quiet before {step:?}");
            prop_assert!((2_500..=3_600).contains(&step.duration_ms));
        }
        let of_kind = |step: &Step| kind(choice_of(step, spec));
        let first_time = steps[..index].iter().all(|before| of_kind(before) != of_kind(step));
        prop_assert!(is_alone || !first_time, "the first fault of a kind must not overlap: {step:?}");
        prop_assert_eq!(step.trigger.is_some(), step.target.needs_leader());
        free_from_ms = step.end_ms().max(free_from_ms);
        let at_once = steps.iter().filter(|other| (other.at_ms..other.end_ms()).contains(&step.at_ms));
        prop_assert!(at_once.count() <= spec.max_concurrent_faults);
    }
    prop_assert!(free_from_ms <= spec.time_limit_ms);
    assert_quorum_survives(steps, usize::from(spec.nodes))?;

    let chosen = spec.faults.iter().map(kind).collect::<BTreeSet<_>>();
    let first = steps.iter().take(chosen.len()).map(|step| kind(choice_of(step, spec)));
    prop_assert_eq!(first.collect::<BTreeSet<_>>(), chosen, "every kind occurs once before any is repeated");
    for step in steps {
        let asked = &choice_of(step, spec).target;
        prop_assert!(asked.as_ref().is_none_or(|target| *target == step.target));
    }
    Ok(())
}

/// The name of the selected group, or the name of the fault if the fault was selected by name.
fn kind(choice: &Choice) -> &str {
    choice.group.unwrap_or(&choice.fault)
}

fn choice_of<'a>(step: &Step, spec: &ScheduleSpec<'a>) -> &'a Choice {
    spec.faults.iter().find(|choice| choice.fault == step.fault).expect("only selected faults are drawn")
}

/// Checks that overlapping faults leave a quorum unaffected, whichever nodes become their targets.
fn assert_quorum_survives(steps: &[Step], size: usize) -> Result<(), TestCaseError> {
    let max_affected_nodes = |step: &Step, targets: usize| {
        faults::find(&step.fault).expect("it exists").max_affected_nodes(size, targets)
    };
    for step in steps {
        let at_once = steps.iter().filter(|other| (other.at_ms..other.end_ms()).contains(&step.at_ms));
        let at_once = at_once.collect::<Vec<_>>();
        if at_once.len() < 2 {
            continue;
        }
        let affected = at_once.iter().map(|step| match &step.target {
            Target::Step(number) => {
                let same = steps[number - 1].target.count(size);
                // The earlier step already affects these targets. Count only the further nodes that this fault affects.
                max_affected_nodes(step, same).saturating_sub(same)
            }
            target => max_affected_nodes(step, target.count(size)),
        });
        prop_assert!(affected.sum::<usize>() <= (size - 1) / 2, "{at_once:?}");
    }
    Ok(())
}

#[test]
fn faults_overlap_in_most_rounds_and_affect_a_quorum_only_if_allowed() {
    let selection = parse("kill,pause,partition").expect("they exist");
    let overlapping = |spec: &ScheduleSpec<'_>| {
        let overlaps = |seed| {
            let steps = draw(spec, seed).expect("long enough").steps;
            let pairs = steps.windows(2).filter(|pair| pair[1].at_ms < pair[0].end_ms());
            pairs.map(|pair| pair[1].target.clone()).collect::<Vec<_>>()
        };
        (0..200).flat_map(overlaps).collect::<Vec<_>>()
    };
    let usual = ScheduleSpec { max_concurrent_faults: 2, ..one_at_a_time(&selection, 60_000) };
    let some = overlapping(&usual);
    assert!((1_000..1_600).contains(&some.len()), "{} in 200 schedules of about 8 free rounds", some.len());
    assert!(overlapping(&ScheduleSpec { max_concurrent_faults: 1, ..usual }).is_empty());
    let three = overlapping(&ScheduleSpec { nodes: 3, ..usual });
    let is_same = |target: &Target| matches!(target, Target::Step(_));
    assert!(
        !three.is_empty() && three.iter().all(is_same),
        "of three nodes only one may be affected: {three:?}"
    );
    assert!(!some.iter().all(is_same));
    assert!(overlapping(&ScheduleSpec { allow_quorum_loss: true, ..usual }).len() > some.len());
}

/// Returns the target of a step. If the step reuses the targets of an earlier step, returns the target of the earlier
/// step.
fn actual_target<'a>(step: &'a Step, steps: &'a [Step]) -> &'a Target {
    match step.target {
        Target::Step(number) => &steps[number - 1].target,
        _ => &step.target,
    }
}

#[test]
fn most_schedules_of_a_minute_partition_a_leader_with_a_slow_clock() {
    let selection = parse("clock,partition").expect("they exist");
    let meets = |seed| {
        let steps =
            draw(&ScheduleSpec { max_concurrent_faults: 2, ..one_at_a_time(&selection, 60_000) }, seed)
                .expect("long enough")
                .steps;
        let is_slow = |step: &&Step| {
            let slow = step.fault == "clock-rate" && step.params.number("rate_percent") < 100;
            (slow || step.fault == "clock-freeze") && !step.params.has_word("clock", "realtime")
        };
        let together_ms = |slow: &Step| {
            let cuts = steps.iter().filter(|step| step.fault == "partition");
            let meets =
                |cut: &Step| cut.end_ms().min(slow.end_ms()).saturating_sub(cut.at_ms.max(slow.at_ms));
            let same = cuts.filter(|cut| actual_target(cut, &steps) == actual_target(slow, &steps));
            same.map(meets).max().unwrap_or(0)
        };
        let leaders =
            steps.iter().filter(is_slow).filter(|step| *actual_target(step, &steps) == Target::Leader);
        // The faults must overlap for two election timeouts: one until the followers notice that the leader is gone,
        // and one for the election.
        leaders.map(together_ms).any(|together_ms| together_ms >= 2 * ELECTION_MS)
    };
    let met = (0..200).filter(|&seed| meets(seed)).count();
    assert!(met >= 170, "in {met} of 200");
}

#[test]
fn all_members_of_a_group_occur_before_any_is_repeated() {
    let selection = parse("clock").expect("a group");
    let schedule = draw(&one_at_a_time(&selection, 30_000), 1).expect("one fault of the group fits");
    let first = schedule.steps.iter().take(4).map(|step| step.fault.as_str()).collect::<BTreeSet<_>>();
    assert_eq!(first.len(), 4, "no member is repeated before all have occurred: {first:?}");
    let steps = draw(&one_at_a_time(&selection, 3_500), 1).expect("one fault of the group fits").steps;
    assert_eq!(steps.len(), 1, "a schedule need not contain the whole group");
}

#[test]
fn no_target_depends_on_a_leader_that_is_not_observable() {
    let draw_without_leader = |selection: &[Choice], seed| {
        draw(&ScheduleSpec { is_leader_seen: false, ..one_at_a_time(selection, 60_000) }, seed)
    };
    let selection = parse("kill,partition,packets").expect("they exist");
    for seed in 0..50 {
        let steps = draw_without_leader(&selection, seed).expect("all have other targets").steps;
        assert!(steps.iter().all(|step| !step.target.needs_leader() && step.trigger.is_none()), "{steps:?}");
    }
    for aimed in ["kill:leader", "partition:followers", "transfer-leadership"] {
        let refused = draw_without_leader(&parse(aimed).expect("it exists"), 0).expect_err(aimed);
        assert!(refused.to_string().contains("cannot observe"), "{refused}");
    }
}

#[test]
fn a_group_omits_faults_that_need_a_larger_cluster() {
    let selection = parse("partitions").expect("a group");
    let names = |nodes| {
        let drawn =
            (0..20).map(|seed| draw(&ScheduleSpec { nodes, ..one_at_a_time(&selection, 60_000) }, seed));
        let steps = drawn.flat_map(|schedule| schedule.expect("some are possible").steps);
        steps.map(|step| step.fault).collect::<BTreeSet<_>>()
    };
    assert!(!names(3).contains("partition-hub") && names(5).contains("partition-hub"));
    let impairment = parse("packets").expect("a group");
    let refused = draw(&ScheduleSpec { nodes: 1, ..one_at_a_time(&impairment, 60_000) }, 0)
        .expect_err("one node has no links");
    assert!(refused.to_string().contains("needs a cluster of at least 2 nodes"), "{refused}");
}

#[test]
fn no_clock_fault_targets_a_killed_node() {
    let selection = parse("kill,clock").expect("they exist");
    for seed in 0..100 {
        let steps =
            draw(&ScheduleSpec { max_concurrent_faults: 2, ..one_at_a_time(&selection, 60_000) }, seed)
                .expect("long enough")
                .steps;
        for step in &steps {
            if let Target::Step(number) = step.target {
                assert_ne!(steps[number - 1].fault, "kill", "{step:?} of seed {seed}");
            }
        }
    }
}

#[test]
fn remove_member_does_not_target_all_nodes_of_a_partition() {
    let selection = parse("partition-hub,remove-member").expect("they exist");
    for seed in 0..100 {
        let steps =
            draw(&ScheduleSpec { max_concurrent_faults: 2, ..one_at_a_time(&selection, 60_000) }, seed)
                .expect("long enough")
                .steps;
        for step in steps.iter().filter(|step| step.fault == "remove-member") {
            assert_ne!(*actual_target(step, &steps), Target::All, "{step:?} of seed {seed}");
        }
    }
}

#[test]
fn mixes_differ_in_the_faults_that_they_omit() {
    let all = parse("all").expect("a group");
    let kinds = |seed| {
        let steps = draw(&ScheduleSpec { mix: true, ..one_at_a_time(&all, 60_000) }, seed)
            .expect("long enough")
            .steps;
        steps.into_iter().map(|step| step.fault).collect::<BTreeSet<_>>()
    };
    let mixes = (0..50).map(kinds).collect::<BTreeSet<_>>();
    assert!(mixes.len() > 25, "{} different mixes in 50", mixes.len());
    let seen = mixes.into_iter().flatten().collect::<BTreeSet<_>>();
    assert_eq!(seen.len(), all.len(), "each fault occurs in some mix");
}

#[test]
fn the_default_faults_each_target_the_leader_once() {
    let selection = parse("kill,pause,partition").expect("they exist");
    for seed in 0..100 {
        let schedule =
            draw(&ScheduleSpec { max_concurrent_faults: 2, ..one_at_a_time(&selection, 30_000) }, seed)
                .expect("30 s are enough");
        assert!(schedule.steps.len() >= 5, "30 s are enough for five rounds of at most 5.2 s");
        for step in &schedule.steps[..3] {
            assert_eq!(step.target, Target::Leader);
            assert_eq!(step.trigger, Some(Trigger::LEADER_KNOWN));
            assert!(step.duration_ms >= 2_600, "more than two election timeouts");
        }
    }
}

#[test]
fn longer_election_timeouts_make_longer_faults() {
    let schedule = draw(
        &ScheduleSpec { election_ms: 3_000, ..one_at_a_time(&parse("kill").expect("it exists"), 60_000) },
        0,
    )
    .expect("long enough");
    assert!(schedule.steps.iter().all(|step| step.duration_ms >= 7_800));
}

#[test]
fn seeds_differ_and_targets_do_not_shift_times() {
    let times = |text: &str, seed| {
        let schedule =
            draw(&one_at_a_time(&parse(text).expect("they exist"), 60_000), seed).expect("long enough");
        schedule.steps.iter().map(|step| (step.at_ms, step.duration_ms)).collect::<Vec<_>>()
    };
    assert_ne!(times("kill", 1), times("kill", 2));
    assert_eq!(times("kill", 1), times("kill:leader", 1));
}

#[test]
fn a_short_time_limit_shortens_faults_and_a_shorter_one_is_refused_with_the_minimum() {
    let selection = parse("kill,pause,partition").expect("they exist");
    let schedule = draw(&one_at_a_time(&selection, 10_500), 0).expect("three times 1 s and 2.5 s");
    assert_eq!(schedule.steps.iter().map(|step| step.duration_ms).collect::<Vec<_>>(), [2_500; 3]);
    let error = draw(&one_at_a_time(&selection, 10_499), 0).expect_err("too short");
    assert_eq!(
        error.to_string(),
        "the selected faults (3) need a time limit of at least 11 s, but it is 10.499 s; increase it or select fewer faults"
    );
}

#[test]
fn a_cluster_too_small_is_refused() {
    let refused = |text: &str, nodes| {
        draw(&ScheduleSpec { nodes, ..one_at_a_time(&parse(text).expect("it exists"), 60_000) }, 0)
            .expect_err("too small")
            .to_string()
    };
    assert_eq!(refused("partition", 1), "partition: needs a cluster of at least 2 nodes; this one has 1");
    assert_eq!(
        refused("kill:n7", 5),
        "kill: target `n7` needs a cluster of at least 7 nodes; this one has 5"
    );
}

#[test]
fn a_small_cluster_gets_no_impossible_target() {
    for seed in 0..50 {
        let schedule = draw(
            &ScheduleSpec { nodes: 2, ..one_at_a_time(&parse("kill").expect("it exists"), 60_000) },
            seed,
        )
        .expect("long enough");
        assert!(schedule.steps.iter().all(|step| step.target != Target::Minority));
    }
}

#[test]
fn a_schedule_survives_serialization() {
    let text = r#"{"steps":[{"at_ms":1830,"duration_ms":4210,"fault":"pause","target":"leader","trigger":{"when":"leader-known","within_ms":3000}},{"at_ms":9000,"duration_ms":3000,"fault":"kill","target":"n1+n2"}]}"#;
    let schedule = serde_json::from_str::<Schedule>(text).expect("this is the format");
    assert_eq!(serde_json::to_string(&schedule).expect("plain data"), text);
    let error =
        serde_json::from_str::<Schedule>(&text.replace("n1+n2", "n1+")).expect_err("a damaged target");
    assert!(error.to_string().starts_with("`n1+` is not a target"), "{error}");
}

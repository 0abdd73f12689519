//! Selects the lines of a story. It first chooses faults, and then takes what happened after each of them.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use evidence::history::Time;
use evidence::text::count;

use super::{Line, TimedFault, Topic, periods};
use crate::explain::diagnosis::{Diagnosis, headline};

/// A story begins with this many faults. It also gets those that are in force at the same time.
const FAULTS_MAX: usize = 3;
/// The story of a failure recalls this many earlier faults that may have damaged the data of its nodes.
const DAMAGING_MAX: usize = 3;
/// Beside faults, heals, violations and outages, a story has at most this many lines.
const OTHER_LINES_MAX: usize = 8;

pub(super) fn select(lines: &[Line], faults: &[TimedFault], failure: &[Diagnosis]) -> Vec<Line> {
    let proofs = lines.iter().filter(|line| line.topic == Topic::Violation);
    let proven = proofs.map(|line| line.at).max();
    let end = proven.unwrap_or(Time::MAX);
    let mut chosen = match proven {
        Some(proven) => leading_to(faults, failure, proven),
        None => typical(faults),
    };
    // The story of a run that passed must not look calmer than the run was.
    if let Some(damage) = lines.iter().find(|line| line.topic == Topic::Damage && proven.is_none()) {
        chosen.extend(last_before(faults, damage.at.saturating_sub(1)));
    }
    for line in lines {
        if let Topic::Outage(from) = line.topic
            && from < end
        {
            chosen.extend(last_before(faults, from.saturating_add((line.at - from) / 2)));
        }
    }
    // What a node does cannot be understood without all faults that are in force then.
    let mut shown = chosen.clone();
    for (number, fault) in faults.iter().enumerate() {
        let overlaps = |own: &TimedFault| fault.is_in_force(own.from) || fault.is_in_force(own.until());
        shown.extend(chosen.iter().any(|&own| overlaps(&faults[own])).then_some(number));
    }
    let mut windows = Vec::from_iter(chosen.iter().map(|&number| window(faults, number, end)));
    // Without faults, or with a violation before the first, the story has what happened by itself.
    if chosen.is_empty() {
        windows.push(0..=end);
    }

    let (mut kept, mut others) = (BTreeSet::new(), Vec::new());
    for (position, line) in lines.iter().enumerate() {
        match line.topic {
            Topic::Fault(number) | Topic::Heal(number) => {
                kept.extend(shown.contains(&number).then_some(position));
            }
            Topic::Violation => kept.extend([position]),
            Topic::Outage(from) => kept.extend((from < end).then_some(position)),
            _ if windows.iter().any(|window| window.contains(&line.at)) => others.push(position),
            _ => {}
        }
    }
    // The lines just before a violation matter most. Otherwise, the first ones do.
    if proven.is_some() {
        others.reverse();
    }
    others.sort_by_key(|&position| lines[position].topic);
    kept.extend(others.into_iter().take(OTHER_LINES_MAX));
    // The reader should end up with the right leader.
    kept.extend(lines.iter().rposition(|line| line.topic == Topic::Election && line.at <= end));
    with_omissions(lines, &kept, end)
}

/// Returns the time from a fault until the next one, and at most until the `end` of the story.
fn window(faults: &[TimedFault], number: usize, end: Time) -> RangeInclusive<Time> {
    faults[number].from..=faults.get(number + 1).map_or(end, |next| next.from.min(end))
}

fn last_before(faults: &[TimedFault], time: Time) -> Option<usize> {
    faults.iter().rposition(|fault| fault.from <= time)
}

/// Chooses the last overlapping faults before a failure was proven, and the last before each symptom began.
fn leading_to(faults: &[TimedFault], failure: &[Diagnosis], proven: Time) -> BTreeSet<usize> {
    let before = &faults[..faults.partition_point(|fault| fault.from <= proven)];
    let began = periods(before, 0, proven).last().map_or(0, |&(from, _)| from);
    let last_period = (0..before.len()).rev().take_while(|&number| before[number].from >= began);
    let mut chosen = BTreeSet::from_iter(last_period.take(FAULTS_MAX));
    for symptom in headline(failure).into_iter().chain(failure.first()) {
        // An onset of 0 is unknown.
        let onset = symptom.violation().extent.as_ref().map_or(0, |extent| extent.onset_ns);
        chosen.extend(last_before(before, onset));
    }
    // Damage to a disk outlasts its heal.
    let is_damaging = |&number: &usize| {
        let effect = &before[number].fault.effect;
        let mut damaged = [&effect.lost_unsynced, &effect.faulty_disk, &effect.wiped].into_iter().flatten();
        damaged.any(|node| failure.iter().any(|symptom| symptom.nodes.contains(node)))
    };
    chosen.extend((0..before.len()).rev().filter(is_damaging).take(DAMAGING_MAX));
    chosen
}

/// Chooses the first faults of different kinds. If there are too few kinds, it adds faults with other
/// targets.
fn typical(faults: &[TimedFault]) -> BTreeSet<usize> {
    let (mut kinds, mut targets) = (BTreeSet::new(), BTreeSet::new());
    let (mut new_kinds, mut new_targets) = (Vec::new(), Vec::new());
    for (number, TimedFault { fault, .. }) in faults.iter().enumerate() {
        let has_new_target = targets.insert((&fault.fault, &fault.nodes));
        if kinds.insert(&fault.fault) {
            new_kinds.push(number);
        } else if has_new_target {
            new_targets.push(number);
        }
    }
    new_kinds.into_iter().chain(new_targets).take(FAULTS_MAX).collect()
}

/// Returns the `kept` lines, with a mark wherever faults or elections before the `end` are missing.
fn with_omissions(lines: &[Line], kept: &BTreeSet<usize>, end: Time) -> Vec<Line> {
    let mut story = Vec::new();
    let positions = Vec::from_iter(0..lines.len());
    for run in positions.chunk_by(|one, other| kept.contains(one) == kept.contains(other)) {
        let run_lines = &lines[run[0]..=run[run.len() - 1]];
        if kept.contains(&run[0]) {
            story.extend_from_slice(run_lines);
            continue;
        }
        let missing = Vec::from_iter(run_lines.iter().filter(|line| line.at <= end));
        let faults = missing.iter().filter(|line| matches!(line.topic, Topic::Fault(_))).count();
        let has_election = missing.iter().any(|line| line.topic == Topic::Election);
        let has_event = missing.iter().any(|line| matches!(line.topic, Topic::Deposal(_) | Topic::Damage));
        let text = match faults {
            0 if has_election || has_event => "more events; see `explain`".to_owned(),
            0 => continue,
            faults if has_election => {
                format!("{}, and at least one election; see `explain`", count(faults, "other fault"))
            }
            faults => format!("{}; see `explain`", count(faults, "other fault")),
        };
        story.push(Line::new(run_lines[0].at, Topic::Omission, text));
    }
    story
}

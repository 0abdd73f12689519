//! Shortens the story of a long run to one unbroken stretch.
//!
//! No rule can tell which faults a failure needs, so within the stretch nothing is left out. Outside it, the
//! excerpt has only the faults that were already acting, the last files that were reverted, the proof and
//! the violations, and counts the rest.

use std::ops::Range;

use evidence::history::Time;
use evidence::text::count;

use super::{Line, StoryLine, TimedFault, Topic};

/// The number of lines in the stretch.
const STRETCH_LINES: usize = 24;
/// At least this many of them precede the onset, because the cause of a failure does.
const LEAD_LINES: usize = 10;

/// Returns the lines around the `onset` of a violation, as far as possible up to the time when it was
/// `proven`.
pub(super) fn around(lines: &[Line], faults: &[TimedFault], onset: Time, proven: Time) -> Vec<StoryLine> {
    let stretch = stretch(lines, onset, proven);
    let earlier = &lines[..stretch.start];
    let heading = lines[..=stretch.start].iter().rposition(|line| line.topic == Topic::Part);
    let until_proven = lines.partition_point(|line| line.at <= proven);
    let last_loss = lines[..until_proven].iter().rposition(|line| line.topic == Topic::Loss);

    let mut story = Vec::new();
    let mut gap_start = 0;
    for (position, line) in lines.iter().enumerate() {
        let is_context = match line.topic {
            Topic::Fault(number) if position < stretch.start => {
                faults[number].until() >= lines[stretch.start].at
                    && earlier.iter().all(|line| line.topic != Topic::Heal(number))
            }
            Topic::Part => heading == Some(position),
            topic => {
                matches!(topic, Topic::About | Topic::Proof | Topic::Violation) || last_loss == Some(position)
            }
        };
        if is_context || stretch.contains(&position) {
            story.extend(gap(&lines[gap_start..position]));
            story.push(line.into());
            gap_start = position + 1;
        }
    }
    story.extend(gap(&lines[gap_start..]));
    story
}

fn stretch(lines: &[Line], onset: Time, proven: Time) -> Range<usize> {
    let before_onset = lines.partition_point(|line| line.at < onset);
    let until_proven = lines.partition_point(|line| line.at <= proven);
    let start = before_onset.saturating_sub(LEAD_LINES).min(until_proven.saturating_sub(STRETCH_LINES));
    // If there is room, it goes on to the later violations, which are often the harm that this one has done.
    let limit = lines.len().min(start + STRETCH_LINES);
    let last_violation = lines[..limit].iter().rposition(|line| line.topic == Topic::Violation);
    start..last_violation.map_or(0, |position| position + 1).max(until_proven).min(limit)
}

/// Returns what stands for these lines in a story. A single line takes no more room than a note about it.
pub(super) fn gap(lines: &[Line]) -> Option<StoryLine> {
    if lines.len() <= 1 {
        return lines.first().map(StoryLine::from);
    }
    let mut text = count(lines.len(), "line");
    let faults = lines.iter().filter(|line| matches!(line.topic, Topic::Fault(_))).count();
    if faults > 0 {
        text += &format!(" with {}", count(faults, "fault"));
    }
    Some(StoryLine::Note(format!("… {text}, which `explain` prints")))
}

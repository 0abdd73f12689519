//! The crashes for which the line `crash-point` stands, one per repetition.
//!
//! A bug in recovery usually needs a crash between two particular disk operations of a rare phase, which a random moment almost
//! never hits (Pillai and others, "All File Systems Are Not Created Equal", 2014). So the repetitions try each operation in turn.

use nemesis::script::{Line, alternatives};
use nemesis::target::Target;

/// The operation, the numbers of its occurrences, and what happens to unsynced data. The points that differ most come first: after a
/// power loss, all writes between two syncs leave the same disk, and a crash before the first one leaves that of any other crash.
/// A node installs a snapshot in about 30 operations.
const SWEEP: &[(&str, std::ops::RangeInclusive<u64>, &str)] = &[
    ("fsync", 2..=5, "lost"),
    ("fsync", 1..=1, "lost"),
    ("rename", 1..=1, "kept"),
    ("fsync", 6..=10, "lost"),
    ("fsync-dir", 1..=1, "lost"),
    ("any", 1..=48, "kept"),
    ("any", 1..=48, "lost"),
];

/// Returns the crash of a repetition, counted from 0. After the last point, the sweep begins anew.
pub(super) fn line(repetition: u64, target: &Target) -> Line {
    let mut points = Vec::new();
    for (operation, numbers, unsynced) in SWEEP {
        points.extend(numbers.clone().map(|nth| (operation, nth, unsynced)));
    }
    let (operation, nth, unsynced) = points[repetition as usize % points.len()];
    let text = format!("disk-crash:operation={operation}:nth={nth}:unsynced={unsynced} {target}");
    alternatives(&text).expect("this file has only valid values").remove(0)
}

//! The crashes for which the line `crash-point` stands, one per repetition.
//!
//! A bug in recovery usually needs a crash between two particular disk operations of a rare phase, which a random moment almost
//! never hits (Pillai and others, "All File Systems Are Not Created Equal", 2014). So the repetitions try each operation in turn.

use nemesis::script::{Line, alternatives};
use nemesis::target::Target;

/// The operation, the numbers of its occurrences, and what happens to unsynced data.
type Sweep = [(&'static str, std::ops::RangeInclusive<u64>, &'static str)];

/// The points that differ most come first: after a
/// power loss, all writes between two syncs leave the same disk, and a crash before the first one leaves that of any other crash.
/// A node installs a snapshot in about 30 operations.
const SWEEP: &Sweep = &[
    ("fsync", 2..=5, "lost"),
    ("fsync", 1..=1, "lost"),
    ("rename", 1..=1, "kept"),
    ("fsync", 6..=10, "lost"),
    ("fsync-dir", 1..=1, "lost"),
    ("any", 1..=48, "kept"),
    ("any", 1..=48, "lost"),
];

/// For a system that does not promise to survive a power loss. What a process leaves behind changes most with a new name.
const LOSSLESS_SWEEP: &Sweep = &[
    ("create", 1..=1, "kept"),
    ("rename", 1..=3, "kept"),
    ("create", 2..=4, "kept"),
    ("any", 1..=48, "kept"),
];

/// Returns the crash of a repetition, counted from 0, and one that loses nothing in case the first is not allowed. After the last
/// point, the sweep begins anew.
pub(crate) fn lines(repetition: u64, target: &Target) -> Vec<Line> {
    let line = |sweep: &Sweep| {
        let mut points = Vec::new();
        for (operation, numbers, unsynced) in sweep {
            points.extend(numbers.clone().map(|nth| (operation, nth, unsynced)));
        }
        let (operation, nth, unsynced) = points[repetition as usize % points.len()];
        let text = format!("disk-crash:operation={operation}:nth={nth}:unsynced={unsynced} {target}");
        alternatives(&text).expect("this file has only valid values").remove(0)
    };
    vec![line(SWEEP), line(LOSSLESS_SWEEP)]
}

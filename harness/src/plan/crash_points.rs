//! Expands the scenario line `crash-point` into a `disk-crash` fault, which kills a node just before a chosen
//! disk operation.
//!
//! A bug in recovery usually needs a crash between two particular disk operations of a rare procedure, such
//! as installing a snapshot. A kill at a random time almost never hits that window (Pillai and others, "All
//! File Systems Are Not Created Equal", 2014). So the crash points are enumerated: the nth script that is
//! generated from a scenario, its nth *repetition*, crashes at the nth point of a fixed list. A search draws
//! a point, more often an early one.

use nemesis::script::{Line, alternatives};
use nemesis::targets::Target;
use rand::RngExt;

/// A list of crash points. Each element has three settings of `disk-crash`:
///
/// - `operation`: the kind of disk operation; `any` matches all but reads.
/// - `nth`: a range of ordinals, counted from the injection of the fault. Each is one crash point.
/// - `unsynced`: `lost` is a power loss, and `kept` a crash of the process alone.
type Sweep = [(&'static str, std::ops::RangeInclusive<u64>, &'static str)];

/// The points that leave the most distinct disk states come first, because a short search reaches only a few.
///
/// A power loss discards all writes since the last sync, so one point per sync represents all operations
/// before it. The first sync comes after the next four, because a crash before it leaves the same disk as an
/// ordinary power loss. The exhaustive ranges end at 48, which covers the installation of a snapshot (about
/// 30 operations).
const SWEEP: &Sweep = &[
    ("fsync", 2..=5, "lost"),
    ("fsync", 1..=1, "lost"),
    ("rename", 1..=1, "kept"),
    ("fsync", 6..=10, "lost"),
    ("fsync-dir", 1..=1, "lost"),
    ("any", 1..=48, "kept"),
    ("any", 1..=48, "lost"),
];

/// The points for a system that does not promise to survive a power loss: all of them keep unsynced data.
/// Creating or renaming a file changes most what the next start finds, so these operations come first.
const LOSSLESS_SWEEP: &Sweep = &[
    ("create", 1..=1, "kept"),
    ("rename", 1..=3, "kept"),
    ("create", 2..=4, "kept"),
    ("any", 1..=48, "kept"),
];

/// Draws a repetition. Half of the draws are among the first five points, and a quarter among the first
/// twelve.
pub(super) fn draw(rng: &mut nemesis::Rng) -> u64 {
    let all = SWEEP.iter().map(|(_, numbers, _)| numbers.clone().count() as u64).sum();
    let points = [5, 5, 12, all][rng.random_range(0..4)];
    rng.random_range(0..points)
}

/// Returns two alternative lines for a repetition, counted from 0. The planner takes the first that the
/// system allows, so the second, which keeps unsynced data, is the fallback. After its last point, each list
/// starts over.
pub(super) fn lines(repetition: u64, target: &Target) -> Vec<Line> {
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

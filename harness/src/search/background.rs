//! What a search adds to the script of a phase: the files of its disk errors, and background activity.
//!
//! In stepped time, computing and syncing take no time, so a procedure such as the installation of a snapshot
//! is over before a fault can hit it. A second fault that slows the victim opens that window. A compaction,
//! in turn, discards the history from which watches and followers would otherwise catch up. Both can also
//! hide a bug, so only some scripts have them.

use nemesis::script::{Injection, Instruction, Script};
use rand::RngExt;

use crate::plan::ScheduleContext;
use crate::results::disk_use::DiskUse;

const SLOWED: f64 = 1.0 / 3.0;
const COMPACTED: f64 = 0.25;

/// Aims the disk errors in the script of a phase at one of the files that the store was seen to use.
/// Otherwise they would nearly always hit the log first.
pub(super) fn aim_at_files(context: &mut ScheduleContext<'_>, script: &mut Script, disk_uses: &[DiskUse]) {
    for step in script.steps_mut() {
        let Instruction::Inject(Injection { fault, params, .. }) = step else { continue };
        let operation = match fault.name {
            "disk-eio" => params.optional_word("operation").unwrap_or_default().to_owned(),
            "disk-full" => "write".to_owned(),
            "fsync-error" => "fsync".to_owned(),
            _ => continue,
        };
        if let Some(seen) = DiskUse::draw(disk_uses, |other| other == operation, &mut context.rng) {
            params.set(fault.params, "path", &seen.path).expect("any text is a pattern");
        }
    }
}

/// Adds faults to the beginning of the script of a phase. Only a run that `has_disks` anyway gets slow
/// syncs.
pub(super) fn add(context: &mut ScheduleContext<'_>, script: &mut Script, has_disks: bool) {
    let mut lines = Vec::new();
    if context.rng.random_bool(COMPACTED) {
        lines.push("compact:period_ms=0.2..1t one");
    }
    if context.rng.random_bool(SLOWED) {
        // A leader with this delay still commits well within an election timeout.
        lines.push(if has_disks && context.rng.random_ratio(2, 3) {
            "slow-fsync:delay_ms=0.02..0.12t @victim"
        } else {
            "delay:delay_ms=0.02..0.12t:jitter_ms=0:order=fifo:direction={in|out} @victim"
        });
    }

    let mut steps = Vec::new();
    for line in lines {
        // The script's own injection of the same fault must keep its settings.
        if let Some(Instruction::Inject(added)) = context.step(line)
            && script.injections().all(|injection| injection.fault != added.fault)
        {
            steps.push(Instruction::Inject(added));
        }
    }
    if !steps.is_empty() {
        steps.push(Instruction::Wait(context.timeouts(0.3, 0.3)));
        script.insert(0, Script::new("", steps));
    }
}

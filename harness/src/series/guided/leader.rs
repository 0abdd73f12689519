//! Draws schedules in which one leader after another is replaced while it still receives requests.
//!
//! All times are multiples of the election timeout, so that the schedules fit every system.

use nemesis::faults::selection;
use nemesis::schedule::Step;
use nemesis::schedule::trigger::Trigger;
use nemesis::target::Target;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use rand_pcg::Pcg64Mcg;

/// The faults that cut off a leader from its followers, but not from its clients.
pub(super) const CUTS: &[&str] = &["partition", "partition-deaf", "partition-one-way"];
/// No further leader is disturbed after this time, so that systems with slow elections also get many runs.
const LAST_START_MS: u64 = 25_000;
/// The longest delay that the fault `delay` accepts.
const DELAY_MAX_MS: u64 = 10_000;

/// Applies these faults to the current leader, in random order. Each fault lasts until a successor can have served.
pub(super) fn cut_off(cuts: &[&str], election_ms: u64, rng: &mut Pcg64Mcg) -> Vec<Step> {
    let (mut cuts, mut steps) = (cuts.to_vec(), Vec::new());
    cuts.shuffle(rng);
    for cut in cuts {
        let duration_ms = rng.random_range(2 * election_ms..=6 * election_ms);
        steps.push(on_leader(cut, &steps, duration_ms, election_ms));
    }
    steps.retain(|step| step.at_ms <= LAST_START_MS.max(election_ms));
    steps
}

/// Delays the messages to or from the leader for longer than an election takes, and then cuts the opposite direction.
/// So messages of the old term are still in flight when the successor serves. The same then happens to the successor.
pub(super) fn slow_down(election_ms: u64, rng: &mut Pcg64Mcg) -> Vec<Step> {
    let mut steps = Vec::new();
    while steps.last().is_none_or(|last: &Step| last.end_ms() + return_ms(election_ms) <= LAST_START_MS) {
        let (to_leader, from_leader) = (("in", "partition-one-way"), ("out", "partition-deaf"));
        // Late messages from the leader also delay the election, so fewer of them outlive their term.
        let (direction, cut) =
            [to_leader, to_leader, from_leader].choose(rng).copied().expect("it is not empty");
        let delay_ms = rng.random_range(2 * election_ms..=5 * election_ms).clamp(10, DELAY_MAX_MS);
        let (before_ms, duration_ms) =
            (rng.random_range(delay_ms..=3 * delay_ms), delay_ms + election_ms / 2);
        let delay = format!(
            "delay:delay_ms={delay_ms}:ramp_ms={delay_ms}:jitter_ms=0:order=fifo:direction={direction}"
        );
        let delay = on_leader(&delay, &steps, before_ms + duration_ms, election_ms);
        let cut = step(cut, Target::Step(steps.len() + 1), delay.at_ms + before_ms, duration_ms);
        steps.extend([delay, cut]);
    }
    steps
}

/// The time for the return of a former leader, after its fault has ended.
pub(super) fn return_ms(election_ms: u64) -> u64 {
    3 * election_ms
}

/// A step that targets the leader after the `earlier` steps have ended.
fn on_leader(fault: &str, earlier: &[Step], duration_ms: u64, election_ms: u64) -> Step {
    let at_ms = earlier.last().map_or(election_ms, |last| last.end_ms() + return_ms(election_ms));
    let trigger = Some(Trigger { within_ms: 5 * election_ms, ..Trigger::LEADER_KNOWN });
    Step { trigger, ..step(fault, Target::Leader, at_ms, duration_ms) }
}

fn step(fault: &str, target: Target, at_ms: u64, duration_ms: u64) -> Step {
    let selection::Choice { fault, params, .. } =
        selection::parse(fault).expect("this file names only valid faults").remove(0);
    Step { at_ms, duration_ms, fault, target, params, trigger: None, until: None }
}

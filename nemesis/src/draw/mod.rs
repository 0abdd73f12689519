//! Draws a random schedule from a seed. Drawing reads no clock and does no I/O.
//!
//! A schedule begins with one injection of each fault that was selected by name, and one injection from each selected
//! group. The order of these first injections is random. The first injections do not overlap, so that a finding can be
//! attributed to a single fault. Each first injection affects the most effective target of its fault. After the first
//! injections, faults are drawn at random, and some of them begin while another fault is in force:
//!
//! ```text
//! |-quiet-|---kill---|-quiet-|--partition--|-quiet-|------pause------|-quiet-|- … -|      time limit
//!                                                       |----kill----|
//! ```
//!
//! The module `overlap` selects the overlapping faults and their targets. A fault that does not overlap with others may
//! affect a majority of the nodes, because the cluster can recover after the heal.
//!
//! A **mix** is a schedule that includes each selected fault with a probability of 50 %. In a mix, even the first
//! injection of a fault may overlap with other faults. About half of the settings in a mix keep the same value during
//! the whole run. Runs that leave out some faults can reach states that runs with all faults never reach. Only the
//! [`BASIC_FAULTS`] are never left out at random.

use rand::RngExt;
use rand::seq::SliceRandom;

use evidence::sort::OrderBy;

use crate::Rng;
use crate::faults::Unknown;
use crate::faults::selection::Choice;
use crate::schedule::{BASIC_FAULTS, STEPS_MAX, Schedule, Step};
use kinds::{FaultCandidate, FaultPool};

mod kinds;
mod overlap;

/// The parameters from which a schedule is drawn.
#[derive(Clone, Copy, Debug)]
pub struct ScheduleSpec<'a> {
    /// The selected faults.
    pub faults: &'a [Choice],
    /// Whether to draw a mix, which leaves out some of the selected faults.
    pub mix: bool,
    /// The time by which the last fault must have ended.
    pub time_limit_ms: u64,
    /// The number of nodes in the cluster.
    pub nodes: u16,
    /// The minimum election timeout of the cluster.
    pub election_ms: u64,
    /// The maximum number of faults that are in force at the same time.
    pub max_concurrent_faults: usize,
    /// Whether overlapping faults may affect so many nodes that the unaffected nodes are not a quorum.
    pub allow_quorum_loss: bool,
    /// Whether the harness can observe which node is the leader. If the harness cannot observe the leader, the schedule
    /// contains no target that depends on the leader.
    pub is_leader_seen: bool,
}

/// The minimum and maximum of a duration.
#[derive(Clone, Copy, Debug)]
struct DurationRange {
    min_ms: u64,
    max_ms: u64,
}

/// The range of the duration of each fault, and of the fault-free interval before the fault.
#[derive(Clone, Copy, Debug)]
struct Durations {
    quiet: DurationRange,
    fault: DurationRange,
}

impl Durations {
    /// The usual durations. Nodes draw each election timeout between the minimum and twice the minimum. A fault lasts
    /// longer than the longest election timeout, so a new leader works for some time before the old leader returns. The
    /// fault-free interval is long enough for another election.
    fn usual(election_ms: u64) -> Self {
        let tenths = |min: u64, max: u64| DurationRange {
            min_ms: election_ms * min / 10,
            max_ms: election_ms * max / 10,
        };
        Self { quiet: tenths(10, 16), fault: tenths(26, 36) }
    }

    /// The fixed durations for short runs, which are close to the minimum of the usual durations.
    fn short(election_ms: u64) -> Self {
        let exactly = |ms: u64| DurationRange { min_ms: ms, max_ms: ms };
        Self { quiet: exactly(election_ms), fault: exactly(election_ms * 5 / 2) }
    }

    fn round_min_ms(self) -> u64 {
        self.quiet.min_ms + self.fault.min_ms
    }
}

/// Each kind of random decision has its own random stream. So if, for instance, more targets are drawn, the times of
/// the steps stay the same.
const TIMES_STREAM: u64 = 1;
const TARGETS_STREAM: u64 = 2;
const PARAMS_STREAM: u64 = 3;
const MIX_STREAM: u64 = 4;
const OVERLAPS_STREAM: u64 = 5;
const MEMBERS_STREAM: u64 = 6;

/// The probability that a further fault begins while a fault is in force, if overlaps are permitted.
const OVERLAP: f64 = 4.0 / 5.0;
/// The probability that a fault is injected into its most effective target instead of a random target. The first
/// injection of each fault always affects the most effective target. Overlapping faults have a higher probability,
/// because their combined effect is most likely to expose a bug on the most effective target.
const FIRST_TARGET: f64 = 1.0 / 2.0;
const FIRST_TARGET_IN_OVERLAP: f64 = 7.0 / 8.0;

/// The selected faults that are not possible in this cluster, each with the reason. A mix and a group omit them.
pub fn impossible(spec: &ScheduleSpec<'_>) -> Vec<(&'static str, String)> {
    let errors = spec.faults.iter().filter_map(|choice| match FaultCandidate::new(choice, spec) {
        Err(DrawError::Impossible { fault, reason }) => Some((fault, reason)),
        Ok(_) | Err(_) => None,
    });
    errors.collect()
}

/// Draws a schedule.
///
/// # Errors
///
/// A fault does not exist or is not possible in this cluster, or the time limit is too short or too long. A mix needs
/// enough time for one fault. Any other schedule needs enough time to inject each selected fault once.
pub fn draw(spec: &ScheduleSpec<'_>, seed: u64) -> Result<Schedule, DrawError> {
    let mut kinds = if spec.mix {
        mixed(kinds::all(spec)?, spec, &mut Rng::new(seed, MIX_STREAM))
    } else {
        kinds::grouped(spec)?
    };
    if kinds.is_empty() {
        return Ok(Schedule::default());
    }
    let each_once = kinds.len() as u64;
    let (usual, short) = (Durations::usual(spec.election_ms), Durations::short(spec.election_ms));
    let durations = [usual, short]
        .into_iter()
        .find(|durations| each_once * durations.round_min_ms() <= spec.time_limit_ms)
        .ok_or(DrawError::TooShort {
            faults: kinds.len(),
            limit_ms: spec.time_limit_ms,
            needs_ms: each_once * short.round_min_ms(),
        })?;

    let mut times = Rng::new(seed, TIMES_STREAM);
    let mut targets = Rng::new(seed, TARGETS_STREAM);
    let mut settings = Rng::new(seed, PARAMS_STREAM);
    let mut overlapping = Rng::new(seed, OVERLAPS_STREAM);
    let mut members = Rng::new(seed, MEMBERS_STREAM);
    let mut first_round = (0..kinds.len()).collect::<Vec<_>>();
    first_round.shuffle(&mut times);
    let is_basic =
        kinds.iter().map(|kind| BASIC_FAULTS.contains(&kind.members()[0].fault.name)).collect::<Vec<_>>();
    let rounds_ms = |rounds: usize| rounds as u64 * durations.round_min_ms();

    let mut steps = Vec::new();
    let mut now_ms = 0;
    loop {
        // In a mix, overlapping faults can use up time that was meant for the rest of the first round.
        while now_ms + rounds_ms(first_round.len()) > spec.time_limit_ms
            && let Some(last) = first_round.iter().rposition(|&kind| !is_basic[kind])
        {
            first_round.remove(last);
        }
        // The time until the time limit, minus the minimum durations of all faults that must still be injected.
        let Some(mut spare_ms) =
            (spec.time_limit_ms - now_ms).checked_sub(rounds_ms(first_round.len().max(1)))
        else {
            return Ok(steps.into());
        };
        if steps.len() > STEPS_MAX.saturating_sub(spec.max_concurrent_faults) {
            return Err(DrawError::TooLong { limit_ms: spec.time_limit_ms });
        }
        let quiet_ms = draw_span(durations.quiet, &mut spare_ms, &mut times);
        let duration_ms = draw_span(durations.fault, &mut spare_ms, &mut times);
        let due = (!first_round.is_empty()).then(|| first_round.remove(0));
        let kind = due.unwrap_or_else(|| times.random_range(0..kinds.len()));
        let candidate = kinds[kind].next(&mut members);
        // The first injection of a fault does not overlap with other faults. A mix is an exception, because it rarely
        // has time for a second injection of the same fault.
        let may_overlap = spec.max_concurrent_faults > 1 && (due.is_none() || spec.mix);
        let mut overlaps = may_overlap && overlapping.random_bool(OVERLAP);
        let mut target = &candidate.targets[0];
        if due.is_none() {
            // `any` is drawn even if it is not used, so that each choice of a target takes the same number of random
            // values.
            let any = targets.random_range(0..candidate.targets.len());
            let first = if overlaps { FIRST_TARGET_IN_OVERLAP } else { FIRST_TARGET };
            target = if targets.random_bool(first) { target } else { &candidate.targets[any] };
        }
        let first = candidate.step(now_ms + quiet_ms, duration_ms, target.clone(), &mut settings);
        let mut group = vec![first];
        let ends_by_ms =
            spec.time_limit_ms - rounds_ms(first_round.iter().filter(|&&kind| is_basic[kind]).count());
        while overlaps {
            let number = steps.len() + 1;
            match overlap::draw(&group, number, ends_by_ms, &mut kinds, spec, &mut overlapping) {
                Some(step) => group.push(step),
                None => break,
            }
            overlaps = group.len() < spec.max_concurrent_faults && overlapping.random_bool(OVERLAP);
        }
        now_ms = group.iter().map(Step::end_ms).max().expect("the group contains its first step");
        group.order_by(|step| step.at_ms);
        steps.extend(group);
    }
}

fn draw_span(span: DurationRange, spare_ms: &mut u64, rng: &mut Rng) -> u64 {
    let more_ms = rng.random_range(0..=(span.max_ms - span.min_ms).min(*spare_ms));
    *spare_ms -= more_ms;
    span.min_ms + more_ms
}

/// Selects the faults of a mix at random, at most as many as fit into the time limit. Gives some settings of these
/// faults a random value that stays the same during the whole run.
fn mixed(mut all: Vec<FaultCandidate>, spec: &ScheduleSpec<'_>, rng: &mut Rng) -> Vec<FaultPool> {
    all.shuffle(rng);
    let chosen = all.iter().map(|_| rng.random_bool(0.5)).collect::<Vec<_>>();
    for candidate in &mut all {
        candidate.params = candidate.params.half(candidate.fault.params, rng);
    }
    let (mut basic, mut others, mut left_out) = (Vec::<FaultCandidate>::new(), Vec::new(), Vec::new());
    for (candidate, is_chosen) in all.into_iter().zip(chosen) {
        let name = candidate.fault.name;
        // A fault can be selected several times with different targets. These must not displace another basic fault.
        if BASIC_FAULTS.contains(&name) && basic.iter().all(|kept| kept.fault.name != name) {
            basic.push(candidate);
        } else if is_chosen {
            others.push(candidate);
        } else {
            left_out.push(candidate);
        }
    }
    // A fault that was left out is used only if the mix would be empty.
    let count = (basic.len() + others.len()).min(mix_size_max(spec.time_limit_ms, spec.election_ms)).max(1);
    basic.into_iter().chain(others).chain(left_out).take(count).map(FaultPool::from).collect()
}

/// The number of different faults for which a mix has time.
pub fn mix_size_max(time_limit_ms: u64, election_ms: u64) -> usize {
    usize::try_from(time_limit_ms / Durations::usual(election_ms).round_min_ms()).unwrap_or(usize::MAX)
}

/// Why no schedule can be drawn.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DrawError {
    /// The fault does not exist.
    #[error(transparent)]
    Unknown(#[from] Unknown),
    /// The fault is not possible in this cluster.
    #[error("{fault}: {reason}")]
    Impossible {
        /// The name of the fault.
        fault: &'static str,
        /// Why it is not possible.
        reason: String,
    },
    /// The schedule would have more than `STEPS_MAX` steps.
    #[error(
        "a time limit of {} s results in more than {STEPS_MAX} faults; reduce it or increase the election timeout",
        .limit_ms / 1000
    )]
    TooLong {
        /// The time limit.
        limit_ms: u64,
    },
    /// The time limit is too short for one injection of each selected fault and one injection from each selected group.
    #[error(
        "the selected faults ({faults}) need a time limit of at least {} s, but it is {} s; increase it or select fewer faults",
        .needs_ms.div_ceil(1000),
        *.limit_ms as f64 / 1000.0
    )]
    TooShort {
        /// The number of selected faults and groups.
        faults: usize,
        /// The time limit.
        limit_ms: u64,
        /// The minimum time limit for these faults and groups.
        needs_ms: u64,
    },
}

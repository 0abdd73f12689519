//! Decides what happens to a packet. The decision depends on the rule of the link, the time, and the link's
//! own random stream.
//!
//! Each link has its own random stream, so that the decisions on one link do not depend on the traffic on
//! another link. This module does no I/O; the switch executes the decisions.

use std::time::Duration;

use rand::{Rng, RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::rule::{Flap, Rule, Spread};

/// The size of the queue of a link with limited bandwidth, in bytes. A small router has a buffer of about
/// this size.
pub(super) const QUEUE_BYTES_MAX: u64 = 128 * 1024;

/// What happens to a packet.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum PacketAction {
    /// The link is down.
    Blocked,
    /// The packet is lost at random.
    Lost,
    /// The packet is sent. If the packet is duplicated, the copy is sent as well.
    Sent(Transmission, Option<Transmission>),
}

/// How one copy of a packet is sent.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Transmission {
    /// The copy is dropped because the queue of the link is full.
    Overflowed,
    /// The copy is delivered.
    Due {
        /// When to deliver the copy, as the time since the switch was started.
        at: Duration,
        /// A random number that selects the bit to flip without correcting the checksum. `None` if no bit is
        /// flipped in this way.
        corrupt: Option<u64>,
        /// A random number that selects the bit of the data to flip before the checksum is corrected. `None`
        /// if no bit is flipped in this way.
        alter: Option<u64>,
        /// Whether the copy is held back, so that later packets overtake it.
        reordered: bool,
    },
}

/// The state that a link keeps from one packet to the next.
pub struct LinkRuleState {
    rng: Pcg64Mcg,
    /// For `bandwidth`: the time at which all queued packets will have been sent.
    idle_at: Duration,
    /// The bandwidth with which `idle_at` was computed.
    bandwidth: Option<u64>,
    /// For `fifo`: the time at which the previous packet is due.
    last_due: Duration,
    /// For `loss_burst`: whether the link is in a burst of losses.
    in_burst: bool,
    /// The current `flap` setting, and the time at which its first period began.
    flap: Option<(Flap, Duration)>,
}

impl LinkRuleState {
    /// Returns an idle link that draws its random choices from `rng`.
    pub fn new(rng: Pcg64Mcg) -> Self {
        let idle_at = Duration::ZERO;
        let last_due = Duration::ZERO;
        Self { rng, idle_at, bandwidth: None, last_due, in_burst: false, flap: None }
    }

    /// Returns this number of links, each with its own random stream.
    pub(super) fn for_all(links: usize, seed: u64) -> impl Iterator<Item = Self> {
        let mut seeds = Pcg64Mcg::seed_from_u64(seed);
        (0..links).map(move |_| Self::new(Pcg64Mcg::seed_from_u64(seeds.next_u64())))
    }

    /// Whether the link is down now. While a link is down, the switch delivers no packet of the link, not
    /// even a packet that was delayed earlier.
    pub fn is_down(&mut self, rule: &Rule, now: Duration) -> bool {
        (rule.block && !crate::mutant::is("switch-does-nothing"))
            || rule.flap.is_some_and(|flap| self.flaps_down(flap, now))
    }

    /// Decides what happens to a packet of `bytes` bytes that the switch receives at the time `now`.
    pub fn decide(&mut self, rule: &Rule, now: Duration, bytes: usize) -> PacketAction {
        if self.is_down(rule, now) {
            return PacketAction::Blocked;
        }
        if self.loses(rule) {
            return PacketAction::Lost;
        }
        let twice = self.chance(rule.duplicate);
        let first = self.travel(rule, now, bytes);
        let second = twice.then(|| self.travel(rule, now, bytes));
        PacketAction::Sent(first, second)
    }

    /// Decides how long a TCP segment of a stepped run is delayed. Such a run never drops one, so a loss
    /// becomes a delay too.
    pub(super) fn stepped_delay(&mut self, rule: &Rule, now: Duration, bytes: usize) -> Duration {
        match self.decide(rule, now, bytes) {
            PacketAction::Sent(Transmission::Due { at, .. }, _) => at - now,
            _ => rule.flap.map_or(rule.delay, |flap| flap.down),
        }
    }

    /// Decides how to send a packet that was dropped earlier and is redelivered now. The packet is not
    /// corrupted or reordered, so that its connection recovers reliably.
    pub(super) fn travel_intact(&mut self, rule: &Rule, now: Duration, bytes: usize) -> Transmission {
        let rule = Rule { corrupt: 0.0, alter: 0.0, reorder: 0.0, ..*rule };
        self.travel(&rule, now, bytes)
    }

    fn travel(&mut self, rule: &Rule, now: Duration, bytes: usize) -> Transmission {
        let Some(sent_at) = self.transmit(rule.bandwidth, now, bytes) else {
            return Transmission::Overflowed;
        };
        let mut at = sent_at + rule.delay;
        if !rule.jitter.is_zero() {
            let shift_s = rule.jitter.as_secs_f64() * self.deviation(rule.spread);
            let shift = Duration::from_secs_f64(shift_s.abs());
            at = if shift_s < 0.0 { at.saturating_sub(shift).max(sent_at) } else { at + shift };
        }
        let corrupt = self.chance(rule.corrupt).then(|| self.rng.next_u64());
        let alter = self.chance(rule.alter).then(|| self.rng.next_u64());
        let reordered = self.chance(rule.reorder);
        if reordered {
            at += rule.reorder_gap;
        } else if rule.fifo {
            at = at.max(self.last_due);
            self.last_due = at;
        }
        Transmission::Due { at, corrupt, alter, reordered }
    }

    /// A random deviation from the mean delay, in units of the jitter.
    fn deviation(&mut self, spread: Spread) -> f64 {
        match spread {
            Spread::Uniform => 2.0 * self.rng.random::<f64>() - 1.0,
            // The Box-Muller transform. `1 - random` is never zero, so its logarithm is finite.
            Spread::Normal => {
                let radius = (-2.0 * (1.0 - self.rng.random::<f64>()).ln()).sqrt();
                radius * (std::f64::consts::TAU * self.rng.random::<f64>()).cos()
            }
            // A Pareto distribution with the shape 3 has the mean 3/2 and the variance 3/4. The limit of 20
            // changes only one value in 8000.
            Spread::Pareto => {
                let draw = (1.0 - self.rng.random::<f64>()).powf(-1.0 / 3.0).min(20.0);
                (draw - 1.5) / 0.75_f64.sqrt()
            }
        }
    }

    fn loses(&mut self, rule: &Rule) -> bool {
        if rule.loss_burst <= 1 || rule.loss <= 0.0 || rule.loss >= 1.0 {
            self.in_burst = false;
            return self.chance(rule.loss);
        }
        // On average, a burst ends after `loss_burst` packets. The probability that a burst begins is chosen
        // so that the share of lost packets is `loss`. If this share would require a probability above 1, the
        // bursts are longer instead.
        let leave = (1.0 / f64::from(rule.loss_burst)).min((1.0 - rule.loss) / rule.loss);
        let enter = leave * rule.loss / (1.0 - rule.loss);
        self.in_burst = if self.in_burst { !self.chance(leave) } else { self.chance(enter) };
        self.in_burst
    }

    fn flaps_down(&mut self, flap: Flap, now: Duration) -> bool {
        let began = match self.flap {
            Some((known, began)) if known == flap => began,
            Some(_) | None => now,
        };
        self.flap = Some((flap, began));
        let period = (flap.down + flap.up).as_nanos().max(1);
        now.saturating_sub(began).as_nanos() % period < flap.down.as_nanos()
    }

    /// Adds a packet to the queue of the link. Returns the time at which the last bit of the packet will have
    /// been sent, or `None` if the queue is full.
    fn transmit(&mut self, bandwidth: Option<u64>, now: Duration, bytes: usize) -> Option<Duration> {
        if bandwidth != self.bandwidth {
            // `idle_at` was computed with the old bandwidth, so the link continues as if its queue were
            // empty.
            self.bandwidth = bandwidth;
            self.idle_at = now;
        }
        let Some(bits_per_s) = bandwidth else { return Some(now) };
        let bits_per_s = bits_per_s.max(1) as f64;
        let backlog = self.idle_at.saturating_sub(now);
        let queued_bytes = backlog.as_secs_f64() * bits_per_s / 8.0;
        if queued_bytes + bytes as f64 > QUEUE_BYTES_MAX as f64 {
            return None;
        }
        self.idle_at = now + backlog + Duration::from_secs_f64(bytes as f64 * 8.0 / bits_per_s);
        Some(self.idle_at)
    }

    fn chance(&mut self, probability: f64) -> bool {
        // To save time, draw no random number if the probability is zero.
        probability > 0.0 && self.rng.random::<f64>() < probability
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    const PACKETS: u32 = 10_000;
    const GAP: Duration = Duration::from_micros(100);
    const BYTES: usize = 1000;

    fn actions(rule: &Rule) -> Vec<(Duration, PacketAction)> {
        let mut link = LinkRuleState::new(Pcg64Mcg::seed_from_u64(1));
        (0..PACKETS).map(|nth| GAP * nth).map(|now| (now, link.decide(rule, now, BYTES))).collect()
    }

    fn share(rule: &Rule, wanted: impl Fn(&PacketAction) -> bool) -> f64 {
        actions(rule).iter().filter(|(_, action)| wanted(action)).count() as f64 / f64::from(PACKETS)
    }

    /// The delays of the packets that arrive exactly once.
    fn travels(rule: &Rule) -> Vec<Duration> {
        actions(rule).iter().filter_map(|&(now, action)| due(action).map(|at| at - now)).collect()
    }

    fn due(action: PacketAction) -> Option<Duration> {
        match action {
            PacketAction::Sent(Transmission::Due { at, .. }, None) => Some(at),
            PacketAction::Sent(..) | PacketAction::Blocked | PacketAction::Lost => None,
        }
    }

    #[test]
    fn the_default_rule_passes_everything_at_once() {
        assert_eq!(travels(&Rule::default()), vec![Duration::ZERO; PACKETS as usize]);
    }

    #[test]
    fn a_blocked_link_passes_nothing() {
        assert!(actions(&Rule::BLOCK).iter().all(|(_, action)| *action == PacketAction::Blocked));
    }

    #[test]
    fn the_share_of_affected_packets_matches_the_probability() {
        let lost = share(&Rule { loss: 0.2, ..Rule::default() }, |action| *action == PacketAction::Lost);
        assert!((lost - 0.2).abs() < 0.02, "{lost}");
        let twice = share(&Rule { duplicate: 0.1, ..Rule::default() }, |action| {
            matches!(action, PacketAction::Sent(_, Some(_)))
        });
        assert!((twice - 0.1).abs() < 0.02, "{twice}");
        let flipped = share(&Rule { corrupt: 0.1, ..Rule::default() }, |action| {
            matches!(action, PacketAction::Sent(Transmission::Due { corrupt: Some(_), .. }, None))
        });
        assert!((flipped - 0.1).abs() < 0.02, "{flipped}");
        let all = share(&Rule { loss: 1.0, ..Rule::default() }, |action| *action == PacketAction::Lost);
        assert!((all - 1.0).abs() < f64::EPSILON, "{all}");
    }

    #[test]
    fn jitter_spreads_the_delay_evenly_around_it() {
        let ms = Duration::from_millis;
        let travels = travels(&Rule { delay: ms(100), jitter: ms(50), ..Rule::default() });
        assert!(travels.iter().all(|&travel| (ms(50)..=ms(150)).contains(&travel)));
        let mean = travels.iter().sum::<Duration>() / PACKETS;
        assert!((ms(98)..ms(102)).contains(&mean), "{mean:?}");
    }

    #[test]
    fn no_packet_arrives_before_it_was_sent_if_the_jitter_exceeds_the_delay() {
        let ms = Duration::from_millis;
        assert_eq!(travels(&Rule { delay: ms(1), jitter: ms(5), ..Rule::default() }).len(), PACKETS as usize);
    }

    #[test]
    fn fifo_keeps_the_order_that_jitter_breaks() {
        let rule = Rule { jitter: Duration::from_millis(5), ..Rule::default() };
        let ordered = |rule: &Rule| {
            actions(rule).iter().filter_map(|&(_, action)| due(action)).collect::<Vec<_>>().is_sorted()
        };
        assert!(!ordered(&rule));
        assert!(ordered(&Rule { fifo: true, ..rule }));
    }

    #[test]
    fn a_reordered_packet_is_overtaken_even_without_delay() {
        let travels = travels(&Rule { reorder: 0.25, fifo: true, ..Rule::default() });
        let held = travels.iter().filter(|&&travel| travel == Rule::OPEN.reorder_gap).count();
        let share = held as f64 / f64::from(PACKETS);
        assert!((share - 0.25).abs() < 0.02, "{share}");
        assert!(travels.iter().all(|travel| travel.is_zero() || *travel == Rule::OPEN.reorder_gap));
    }

    #[test]
    fn bandwidth_paces_packets_and_overflows_when_its_queue_is_full() {
        // The test sends packets at 80 Mbit/s.
        let rule = Rule { bandwidth: Some(8_000_000), ..Rule::default() };
        let actions = actions(&rule);
        let dues = actions.iter().filter_map(|&(_, action)| due(action)).collect::<Vec<_>>();
        assert!(dues.windows(2).all(|pair| pair[1] - pair[0] >= Duration::from_micros(999)));
        let overflowed = actions
            .iter()
            .filter(|(_, action)| *action == PacketAction::Sent(Transmission::Overflowed, None))
            .count();
        assert_eq!(overflowed + dues.len(), PACKETS as usize);
        // In one second, the link sends 1 MB. At the end of this second, its queue is full, and the queued
        // packets are sent later.
        let expected = (1_000_000 + QUEUE_BYTES_MAX) as usize / BYTES;
        assert!(dues.len().abs_diff(expected) <= 2, "{} of {expected}", dues.len());
        let waits = actions.iter().filter_map(|&(now, action)| due(action).map(|at| at - now));
        assert!(waits.max().expect("packets passed") <= Duration::from_millis(132));
    }

    #[test]
    fn a_higher_bandwidth_takes_effect_immediately() {
        let mut link = LinkRuleState::new(Pcg64Mcg::seed_from_u64(1));
        let slow = Rule { bandwidth: Some(1_000), ..Rule::default() };
        while link.decide(&slow, Duration::ZERO, BYTES) != PacketAction::Sent(Transmission::Overflowed, None)
        {
        }
        let fast = Rule { bandwidth: Some(1_000_000_000), ..Rule::default() };
        let at = due(link.decide(&fast, GAP, BYTES)).expect("the queue is empty at the new speed");
        assert!(at < GAP + Duration::from_millis(1), "{at:?}");
    }

    #[test]
    fn the_same_seed_results_in_the_same_decisions() {
        let rule = Rule { loss: 0.3, duplicate: 0.3, corrupt: 0.3, reorder: 0.3, ..Rule::default() };
        assert_eq!(actions(&rule), actions(&rule));
    }

    #[test]
    fn bursts_lose_the_same_share_in_longer_sequences() {
        for (loss, burst) in [(0.2, 5), (0.05, 20), (0.5, 2)] {
            let actions = actions(&Rule { loss, loss_burst: burst, ..Rule::default() });
            let lost = actions.iter().map(|(_, action)| *action == PacketAction::Lost).collect::<Vec<_>>();
            let share = lost.iter().filter(|&&lost| lost).count() as f64 / f64::from(PACKETS);
            // Successive packets are not independent, so the deviation depends on the number of bursts and
            // not on the number of packets.
            let deviation = (2.0 * f64::from(burst) * loss * (1.0 - loss) / f64::from(PACKETS)).sqrt();
            assert!((share - loss).abs() < 4.0 * deviation, "{share} of {loss}");
            let rows = lost.chunk_by(|a, b| a == b).filter(|row| row[0]).map(<[bool]>::len);
            let (count, total) = rows.fold((0, 0), |(count, total), row| (count + 1, total + row));
            let mean = total as f64 / f64::from(count);
            assert!((mean / f64::from(burst) - 1.0).abs() < 0.4, "{mean} of {burst}");
        }
        let rare = share(&Rule { loss: 0.9, loss_burst: 2, ..Rule::default() }, |action| {
            *action == PacketAction::Lost
        });
        assert!((rare - 0.9).abs() < 0.02, "{rare}");
    }

    #[test]
    fn each_distribution_has_the_requested_mean_and_deviation() {
        let ms = Duration::from_millis;
        for spread in [Spread::Normal, Spread::Pareto] {
            let travels = travels(&Rule { delay: ms(100), jitter: ms(10), spread, ..Rule::default() });
            let ms = travels.iter().map(|travel| travel.as_secs_f64() * 1e3).collect::<Vec<_>>();
            let mean = ms.iter().sum::<f64>() / ms.len() as f64;
            let deviation = (ms.iter().map(|x| (x - mean).powi(2)).sum::<f64>() / ms.len() as f64).sqrt();
            assert!((mean - 100.0).abs() < 1.0, "{spread:?}: mean {mean}");
            assert!((deviation - 10.0).abs() < 2.0, "{spread:?}: deviation {deviation}");
            let late = ms.iter().filter(|&&x| x > 140.0).count();
            assert_eq!(late > 10, spread == Spread::Pareto, "{spread:?}: {late} beyond four deviations");
        }
    }

    #[test]
    fn a_flapping_link_is_down_first_and_then_up() {
        let ms = Duration::from_millis;
        let rule = Rule { flap: Some(Flap { down: ms(200), up: ms(300) }), ..Rule::default() };
        let actions = actions(&rule);
        for (now, action) in actions {
            let down = now.as_millis() % 500 < 200;
            assert_eq!(action == PacketAction::Blocked, down, "at {now:?}");
        }
    }
}

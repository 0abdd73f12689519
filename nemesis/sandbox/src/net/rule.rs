//! The rule that a directed link applies to its packets.
//!
//! A link has only one rule. If several faults affect the link, [`Rule::and`] combines their rules. So each
//! fault can be injected and healed independently of the others.

use std::time::Duration;

/// The rule of one directed link. The default rule forwards every packet without delay.
///
/// A new rule applies to all packets that the switch receives after the change. Packets that are already
/// delayed keep their delivery time. If the link is cut or down when a delayed packet is due, the packet is
/// dropped, like a packet in flight on a cut cable.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rule {
    /// Whether the link drops all packets, including packets that are already delayed.
    pub block: bool,
    /// Whether the sender of a TCP segment gets a reset instead, as from a firewall that rejects packets.
    pub refuse: bool,
    /// If set, the link goes down and up again repeatedly.
    pub flap: Option<Flap>,
    /// The probability that a packet is lost.
    pub loss: f64,
    /// The mean number of packets that are lost in succession. With 0 or 1, losses are independent of each
    /// other. The share of lost packets is always `loss`, so longer bursts are rarer. The losses follow the
    /// Gilbert model: the link loses all packets in the bad state, and no packet in the good state.
    pub loss_burst: u32,
    /// The probability that a packet arrives twice.
    pub duplicate: f64,
    /// The probability that one bit of a packet's payload is flipped. The checksum is not corrected, so the
    /// kernel of the receiver discards the packet. A flipped bit has the same effect as packet loss, but no
    /// network device counts the packet as dropped.
    pub corrupt: f64,
    /// The probability that one bit of the data in a TCP or UDP packet is flipped and the checksum is
    /// corrected. A router with broken memory can alter packets in this way. Programs receive the corrupt
    /// data, and detect it only if their messages have checksums.
    pub alter: f64,
    /// The probability that a packet is held back, so that later packets overtake it.
    pub reorder: f64,
    /// The time for which `reorder` holds packets back. Choose a time that is longer than the interval
    /// between the messages of a busy connection, and shorter than an election timeout.
    pub reorder_gap: Duration,
    /// The delay of each packet.
    pub delay: Duration,
    /// How much the delay varies. `spread` defines the distribution. Packets may overtake each other unless
    /// `fifo` is set.
    pub jitter: Duration,
    /// The distribution of the delays around `delay`.
    pub spread: Spread,
    /// Whether packets stay in order: each packet waits for the previous packet. With jitter, this waiting
    /// increases the mean delay towards the maximum delay. Packets do not wait for packets that `reorder`
    /// holds back.
    pub fifo: bool,
    /// The bandwidth in bits per second, including IP headers; `None` for no limit. The link queues up to
    /// 128 KiB of packets, and drops further packets.
    pub bandwidth: Option<u64>,
}

/// The times for which a link is alternately down and up. The first period begins with the first packet after
/// the rule was set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flap {
    /// The time for which all packets are dropped.
    pub down: Duration,
    /// The time for which packets are forwarded before the link goes down again.
    pub up: Duration,
}

/// The distribution of the packet delays on a link. The mean is the `delay` of the rule. A delay is never
/// negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Spread {
    /// A uniform distribution. The jitter is the maximum deviation.
    #[default]
    Uniform,
    /// A normal distribution. The jitter is the standard deviation.
    Normal,
    /// A Pareto distribution with the shape 3, as in congested networks: most delays are slightly shorter
    /// than the mean, and a few are much longer. The jitter is the standard deviation.
    Pareto,
}

impl Rule {
    /// The rule that forwards every packet without delay.
    pub const OPEN: Self = Self {
        block: false,
        refuse: false,
        flap: None,
        loss: 0.0,
        loss_burst: 0,
        duplicate: 0.0,
        corrupt: 0.0,
        alter: 0.0,
        reorder: 0.0,
        reorder_gap: Duration::from_millis(10),
        delay: Duration::ZERO,
        jitter: Duration::ZERO,
        spread: Spread::Uniform,
        fifo: false,
        bandwidth: None,
    };

    /// The rule that drops all packets.
    pub const BLOCK: Self = Self { block: true, ..Self::OPEN };

    /// Combines two rules. Each rule may drop a packet, the delays of both rules are added, and the lower
    /// bandwidth applies. A link can have only one delay distribution, one burst length and one flap period.
    /// For each of these settings, the more severe value of the two rules applies.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        // The probability that at least one of two independent events occurs. If `b` is zero, this formula
        // returns exactly `a`, without a rounding error.
        let either = |a: f64, b: f64| a + b - a * b;
        Self {
            block: self.block || other.block,
            refuse: self.refuse || other.refuse,
            flap: self.flap.into_iter().chain(other.flap).max_by_key(|flap| flap.down),
            loss: either(self.loss, other.loss),
            loss_burst: self.loss_burst.max(other.loss_burst),
            duplicate: either(self.duplicate, other.duplicate),
            corrupt: either(self.corrupt, other.corrupt),
            alter: either(self.alter, other.alter),
            reorder: either(self.reorder, other.reorder),
            reorder_gap: self
                .reorder_gap_if_used()
                .max(other.reorder_gap_if_used())
                .unwrap_or(Self::OPEN.reorder_gap),
            delay: self.delay + other.delay,
            jitter: self.jitter + other.jitter,
            spread: if other.jitter > self.jitter { other.spread } else { self.spread },
            fifo: self.fifo || other.fifo,
            bandwidth: self.bandwidth.into_iter().chain(other.bandwidth).min(),
        }
    }

    /// The time within which all packets arrive, in milliseconds; `None` if the rule may lose or damage
    /// packets.
    pub fn delay_ms(&self) -> Option<u64> {
        let loses = self.block || self.flap.is_some() || self.bandwidth.is_some();
        if loses || self.loss + self.corrupt + self.alter > 0.0 {
            return None;
        }
        let deviation = match self.spread {
            Spread::Uniform => self.jitter,
            // One late packet holds up its whole connection, so the checkers need the tail of the
            // distribution. One draw in three million exceeds five deviations, and the switch cuts off the
            // Pareto distribution below 22.
            Spread::Normal => 5 * self.jitter,
            Spread::Pareto => 22 * self.jitter,
        };
        Some((self.delay + deviation + self.reorder_gap_if_used().unwrap_or_default()).as_millis() as u64)
    }

    /// This rule at the time `elapsed` of a ramp, during which its delay and jitter grow linearly from zero.
    #[must_use]
    pub fn ramped(self, elapsed: Duration, ramp: Duration) -> Self {
        if elapsed >= ramp {
            return self;
        }
        let share = elapsed.div_duration_f64(ramp);
        Self { delay: self.delay.mul_f64(share), jitter: self.jitter.mul_f64(share), ..self }
    }

    /// Whether the rule `before` had a reason to drop packets that this rule does not have. Always false if
    /// this rule blocks the link.
    pub(super) fn drops_less_than(&self, before: &Self) -> bool {
        let removed = (before.block && !self.block)
            || (before.flap.is_some() && self.flap.is_none())
            || (before.loss > 0.0 && self.loss <= 0.0);
        removed && !self.block
    }

    fn reorder_gap_if_used(&self) -> Option<Duration> {
        (self.reorder > 0.0).then_some(self.reorder_gap)
    }
}

impl Default for Rule {
    fn default() -> Self {
        Self::OPEN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_open_rule_changes_nothing() {
        let rough = Rule {
            refuse: true,
            flap: Some(Flap { down: Duration::from_millis(1), up: Duration::from_millis(2) }),
            loss: 0.2,
            loss_burst: 3,
            duplicate: 0.1,
            corrupt: 0.3,
            alter: 0.7,
            reorder: 0.1,
            reorder_gap: Duration::from_millis(3),
            delay: Duration::from_millis(5),
            jitter: Duration::from_millis(1),
            spread: Spread::Pareto,
            fifo: true,
            bandwidth: Some(1000),
            block: true,
        };
        assert_eq!(rough.and(Rule::OPEN), rough);
        assert_eq!(Rule::OPEN.and(rough), rough);
    }

    #[test]
    fn two_rules_are_combined() {
        let ms = Duration::from_millis;
        let one = Rule { loss: 0.5, delay: ms(5), bandwidth: Some(9), ..Rule::OPEN };
        let two = Rule { loss: 0.5, delay: ms(7), jitter: ms(2), spread: Spread::Normal, ..Rule::OPEN };
        let both = one.and(two);
        assert!((both.loss - 0.75).abs() < 1e-9);
        assert_eq!((both.delay, both.jitter, both.spread), (ms(12), ms(2), Spread::Normal));
        assert_eq!(both.bandwidth, Some(9));
    }

    #[test]
    fn a_rule_drops_less_if_it_removes_a_reason_to_drop_packets_and_does_not_block() {
        let lossy = Rule { loss: 0.5, ..Rule::OPEN };
        assert!(Rule::OPEN.drops_less_than(&Rule::BLOCK));
        assert!(Rule::OPEN.drops_less_than(&lossy));
        assert!(
            lossy.drops_less_than(&lossy.and(Rule::BLOCK)),
            "the link is no longer cut, but still loses packets"
        );
        assert!(!Rule::BLOCK.drops_less_than(&lossy.and(Rule::BLOCK)), "the link is still cut");
        assert!(!lossy.drops_less_than(&lossy));
        assert!(!Rule::BLOCK.drops_less_than(&Rule::OPEN));
    }
}

//! Sends bursts of datagrams over links, and verifies that the links are impaired as their rules specify.
//!
//! The number of affected packets, such as lost packets, is binomially distributed. This number may deviate from the
//! mean by four standard deviations, which a correct link exceeds once in 15 000 measurements. Each burst is so long
//! that a result without any affected packet is outside the tolerance. A measured latency must not be shorter than the
//! delay in the rule. The measured latency may exceed the delay in the rule by the latency that the machine itself has
//! at the same time.

use std::time::Duration;

use evidence::history::Source::{self, LinkProbe, SwitchCounters};

use crate::faults::Needs;
use crate::faults::context::{FaultContext, Proof};
use crate::faults::error::FaultResult;
use crate::net::{Arrival, Burst, BurstResult, Endpoint, Link, LinkCounters, Rule, Spread};

/// The tolerance for the number of affected packets, in standard deviations.
const DEVIATIONS: f64 = 4.0;
/// The minimum and maximum number of datagrams per burst.
const COUNT_RANGE: std::ops::RangeInclusive<u32> = 200..=5000;
/// The expected number of affected datagrams per burst. If 20 affected datagrams are expected, a result of zero is
/// outside the tolerance: 20 − 4·√20 > 2.
const EXPECTED_HITS: f64 = 20.0;
/// The time between two datagrams of a burst. This time is shorter than the time for which any fault holds packets
/// back. This time is also long enough for the switch to forward other packets between two datagrams.
const GAP: Duration = Duration::from_micros(200);
/// The maximum number of bursts that may show that a link is not impaired.
const ATTEMPTS_MAX: usize = 3;
/// The size of a datagram with its headers, in bytes.
const BYTES: usize = 60;
/// The maximum latency that a busy machine adds to a packet.
const MACHINE_LATENCY_MAX: Duration = Duration::from_millis(80);
/// The maximum by which the machine's own latency may differ between two links.
const MACHINE_LATENCY_INCREASE_MAX: Duration = Duration::from_millis(10);

/// Measures links to which the injection has added the rule `own`. `before` contains each link with its counters before
/// the injection.
pub(super) fn impaired(
    cx: &mut FaultContext<'_>,
    own: &Rule,
    before: &[(Link, LinkCounters)],
) -> FaultResult<Proof> {
    let links = cx.cluster.links().ok_or(Needs::Links)?;
    let mut paths = before.iter().map(|(link, _)| *link).collect::<Vec<_>>();
    let then = paths.iter().map(|&link| (links.rule(link), links.counters(link))).collect::<Vec<_>>();
    let Some((first, _)) = then.first() else { return Ok(Proof::default()) };
    let delay = then.iter().map(|(rule, _)| rule.delay).max().unwrap_or_default();
    // No fault delays the links to the harness, so one of them shows the machine's own latency.
    paths.extend((!delay.is_zero()).then_some(Link::new(paths[0].from, Endpoint::Harness)));
    let seen = cx.burst(&paths, &Burst { delay, ..burst_for(first) })?;
    let links = cx.cluster.links().ok_or(Needs::Links)?;
    let machine = seen.get(before.len()).and_then(|seen| seen.arrivals.iter().map(Arrival::travel).max());
    // A delayed packet waits twice for the thread of the switch.
    let machine = 2 * machine.unwrap_or_default();
    let mut proof = Proof::default();
    for (((link, before), seen), (rule, then)) in before.iter().zip(&seen).zip(&then) {
        let mut add =
            |source: Source, (holds, seen): (bool, String)| proof.require(holds, source.saw(seen).of(link));
        let now = links.counters(*link);
        let probed = probes(rule, seen, machine);
        let is_disturbed = rule.block || links.rule(*link) != *rule;
        if is_disturbed && probed.iter().any(|(holds, _)| !holds) {
            add(LinkProbe, (true, "not evaluated: another fault has changed the link".to_owned()));
            add(SwitchCounters, counters(own, &since(before, &now)));
        } else {
            probed.into_iter().for_each(|result| add(LinkProbe, result));
            add(SwitchCounters, counters(rule, &since(then, &now)));
        }
    }
    Ok(proof)
}

/// Measures links that the rule `own` must not affect. A busy machine can spoil a measurement, but cannot make an impaired link
/// look clear. So a link that fails is measured again. If it is then still too slow, the cause is the rule or the machine, which
/// may carry less than any bandwidth. No probe can tell these apart, so the counters of the switch decide.
pub(super) fn clear(cx: &mut FaultContext<'_>, own: &Rule, clear: &[Link]) -> FaultResult<Proof> {
    let (mut proof, mut unproven) = (Proof::default(), clear.to_vec());
    for attempt in 1..=ATTEMPTS_MAX {
        let links = cx.cluster.links().ok_or(Needs::Links)?;
        let then = unproven.iter().map(|&link| links.counters(link)).collect::<Vec<_>>();
        let seen = cx.burst(&unproven, &burst_for(own))?;
        let links = cx.cluster.links().ok_or(Needs::Links)?;
        // Another fault may have changed a link during a long measurement.
        let open = std::mem::take(&mut unproven).into_iter().zip(seen.iter().zip(&then));
        for (link, (seen, then)) in open.filter(|(link, _)| links.rule(*link) == Rule::OPEN) {
            let ((is_intact, text), is_prompt) = (is_intact(own, seen), is_prompt(own, seen));
            if !(is_intact && is_prompt) && attempt < ATTEMPTS_MAX {
                unproven.push(link);
                continue;
            }
            let subject = format!("{link}, must be unaffected");
            proof.require(is_intact, LinkProbe.saw(text).of(&subject));
            if !is_prompt {
                let (holds, text) = is_never_delayed(&since(then, &links.counters(link)));
                proof.require(holds, SwitchCounters.saw(text).of(&subject));
            }
        }
        if unproven.is_empty() {
            break;
        }
    }
    Ok(proof)
}

/// Chooses a burst that is long enough to verify this rule.
fn burst_for(rule: &Rule) -> Burst {
    let reorder_gap = if rule.reorder > 0.0 { rule.reorder_gap } else { Duration::ZERO };
    let delay = rule.delay;
    let quiet = tail(rule) + MACHINE_LATENCY_MAX + reorder_gap;
    if let Some(bits_per_s) = rule.bandwidth {
        // The burst is long enough to measure a rate, and short enough to fit into the queue of the link.
        let bytes = 1000;
        let count = (bits_per_s / 8 / 3 / bytes).clamp(16, 100);
        let quiet = quiet + Duration::from_secs_f64(bytes as f64 * 16.0 / bits_per_s.max(1) as f64);
        let count = u32::try_from(count).expect("it was clamped");
        return Burst { count, gap: Duration::ZERO, bytes: 1000, delay, quiet };
    }
    if let Some(flap) = rule.flap {
        let count = 100;
        return Burst { count, gap: (flap.down + flap.up) / count, bytes: BYTES, delay, quiet };
    }
    let shares = [rule.loss, rule.duplicate, rule.corrupt, rule.alter, rule.reorder];
    let rarest = shares.into_iter().filter(|&share| share > 0.0).reduce(f64::min);
    let count = rarest.map_or(0.0, |share| EXPECTED_HITS * burst_factor(rule) / share);
    let count = (count as u32).clamp(*COUNT_RANGE.start(), *COUNT_RANGE.end());
    Burst { count, gap: GAP, bytes: BYTES, delay, quiet }
}

/// The maximum deviation of a packet's delay from the mean. In the unbounded distributions `Normal` and `Pareto`, about
/// one packet in 10 000 deviates more.
fn tail(rule: &Rule) -> Duration {
    match rule.spread {
        Spread::Uniform => rule.jitter,
        Spread::Normal => rule.jitter * 4,
        Spread::Pareto => rule.jitter * 20,
    }
}

/// The factor by which loss bursts increase the variance of the results, because the losses in a burst are not
/// independent of each other.
fn burst_factor(rule: &Rule) -> f64 {
    if rule.loss_burst > 1 { 2.0 * f64::from(rule.loss_burst) } else { 1.0 }
}

/// Checks whether the received datagrams agree with the rule. `machine` is the machine's own latency.
fn probes(rule: &Rule, seen: &BurstResult, machine: Duration) -> Vec<(bool, String)> {
    if let Some(bits_per_s) = rule.bandwidth {
        return vec![rate(bits_per_s, seen)];
    }
    if let Some(flap) = rule.flap {
        let down = flap.down.as_secs_f64() / (flap.down + flap.up).as_secs_f64();
        let lost = f64::from(seen.lost()) / f64::from(seen.sent.max(1));
        // The tolerance is wide, because the link may go down at any time during the burst, and because a busy machine
        // sends the datagrams at irregular intervals.
        let holds = seen.lost() > 0 && !seen.arrivals.is_empty() && (lost - down).abs() < 0.15 + rule.loss;
        let text =
            format!("lost {} of {}, down for {:.0} % of a period", seen.lost(), seen.sent, down * 100.0);
        return vec![(holds, text)];
    }
    let mut results = Vec::new();
    let sent = seen.sent;
    let arrives_undamaged = (1.0 - rule.loss) * (1.0 - rule.corrupt);
    let mut require = |hits: u32, of: u32, share: f64, what: &str| {
        let (low, high) = bounds(share, f64::from(of), burst_factor(rule));
        let text = format!("{what}, expected {:.1} % ({low:.0} to {high:.0})", share * 100.0);
        results.push((hits > 0 && (low..=high).contains(&f64::from(hits)), text));
    };
    if rule.loss > 0.0 || rule.corrupt > 0.0 {
        // If the original packet was damaged, an undamaged copy may still arrive.
        let damaged = rule.corrupt * (1.0 - rule.duplicate + rule.duplicate * rule.corrupt);
        let share = 1.0 - (1.0 - rule.loss) * (1.0 - damaged);
        require(seen.lost(), sent, share, &format!("lost {} of {sent}", seen.lost()));
    }
    // An altered copy cannot be distinguished from an altered original. So if a rule both duplicates and alters
    // packets, only the switch counters verify these two effects.
    if rule.duplicate > 0.0 && rule.alter <= 0.0 {
        let share = arrives_undamaged * rule.duplicate * (1.0 - rule.corrupt);
        require(seen.copies(), sent, share, &format!("{} of {sent} arrived twice", seen.copies()));
    }
    if rule.alter > 0.0 && rule.duplicate <= 0.0 {
        let share = arrives_undamaged * rule.alter;
        require(seen.altered, sent, share, &format!("{} of {sent} arrived altered", seen.altered));
    }
    if rule.reorder > 0.0 && rule.jitter.is_zero() && rule.duplicate <= 0.0 {
        let (overtaken, judged) = seen.overtaken(rule.reorder_gap);
        require(overtaken, judged, rule.reorder, &format!("{overtaken} of {judged} were overtaken"));
    }
    if !rule.delay.is_zero() || !rule.jitter.is_zero() {
        results.push(delay(rule, seen, machine));
    }
    results
}

/// The minimum and maximum number of affected packets among `count` packets, if each packet is affected with the
/// probability `share`.
fn bounds(share: f64, count: f64, burst_factor: f64) -> (f64, f64) {
    let deviation = (share * (1.0 - share) * count * burst_factor).sqrt();
    // Half a packet is added for rounding, because counts are integers.
    let margin = DEVIATIONS * deviation + 0.5;
    ((share * count - margin).max(0.0), share * count + margin)
}

fn delay(rule: &Rule, seen: &BurstResult, machine: Duration) -> (bool, String) {
    let Some(mean) = seen.travel_mean() else { return (false, "nothing arrived".to_owned()) };
    let count = seen.arrivals.len() as f64;
    let deviation = match rule.spread {
        Spread::Uniform => rule.jitter.as_secs_f64() / 3.0_f64.sqrt(),
        Spread::Normal | Spread::Pareto => rule.jitter.as_secs_f64(),
    };
    let sampling = Duration::from_secs_f64(DEVIATIONS * deviation / count.sqrt());
    let mut longest = rule.delay + sampling + machine + MACHINE_LATENCY_INCREASE_MAX + rule.delay / 10;
    if rule.fifo || seen.is_stream {
        // With `fifo`, each packet waits for the slowest packet before it.
        longest += tail(rule);
    } else if rule.jitter > rule.delay / 4 {
        // If the jitter would make the delay of a packet negative, the switch delivers the packet immediately. This
        // increases the mean delay.
        longest += rule.jitter;
    }
    longest += rule.reorder_gap.mul_f64(rule.reorder);
    let shortest = rule.delay.saturating_sub(sampling);
    let (order, _) = seen.overtaken(Duration::ZERO);
    let holds = (shortest..=longest).contains(&mean) && (!rule.fifo || rule.reorder > 0.0 || order == 0);
    let text = format!(
        "mean latency {:.1} ms, expected {} ± {} ms ({:.1} to {:.1}), {order} overtaken; machine {:.1} ms",
        ms(mean),
        rule.delay.as_millis(),
        rule.jitter.as_millis(),
        ms(shortest),
        ms(longest),
        ms(machine)
    );
    (holds, text)
}

/// Checks whether the rate at which datagrams arrived agrees with the bandwidth in the rule. The measured rate may be
/// lower than this bandwidth, because the nodes use the same link. The measured rate may be up to 10 % higher, because
/// a busy machine may receive late packets in quick succession.
fn rate(bits_per_s: u64, seen: &BurstResult) -> (bool, String) {
    let expected = bits_per_s as f64 / 1000.0;
    match seen.rate() {
        Some(rate) => {
            // If the first datagram is received late, the others seem to follow it faster than the link allows.
            let (first, last) = (&seen.arrivals[0], &seen.arrivals[seen.arrivals.len() - 1]);
            let span = last.at - first.at;
            let kbit = rate / 1000.0 * span.div_duration_f64(span + first.travel());
            let text = format!(
                "{} of {} arrived at {kbit:.0} kbit/s, expected at most {expected:.0} kbit/s",
                seen.arrivals.len(),
                seen.sent
            );
            (kbit <= expected * 1.1, text)
        }
        None => {
            (false, format!("{} of {} arrived, too few to measure a rate", seen.arrivals.len(), seen.sent))
        }
    }
}

/// Checks whether the increase of the switch counters during the burst agrees with the rule. The counters include the
/// packets of the nodes.
fn counters(rule: &Rule, counted: &LinkCounters) -> (bool, String) {
    let passed = counted.seen.saturating_sub(counted.blocked + counted.lost);
    let parts = [
        ("lost", rule.loss, counted.lost, passed + counted.lost),
        ("duplicated", rule.duplicate, counted.duplicated, passed),
        ("corrupted", rule.corrupt, counted.corrupted, passed),
        ("altered", rule.alter, counted.altered, passed),
        ("held back", rule.reorder, counted.reordered, passed),
    ];
    let mut holds = counted.seen > 0;
    let mut text = vec![format!("saw {}", counted.seen)];
    for (effect, share, hits, of) in parts.into_iter().filter(|(_, share, ..)| *share > 0.0) {
        holds &= hits > 0;
        let percent = hits as f64 * 100.0 / (of.max(1)) as f64;
        text.push(format!("{effect} {hits} ({percent:.1} %, expected {:.1} %)", share * 100.0));
    }
    if rule.flap.is_some() {
        holds &= counted.blocked > 0;
        text.push(format!("dropped {} while down", counted.blocked));
    }
    if !rule.delay.is_zero() || !rule.jitter.is_zero() || rule.bandwidth.is_some() {
        holds &= counted.delayed > 0;
        text.push(format!("delayed {}", counted.delayed));
    }
    if rule.bandwidth.is_some() {
        text.push(format!(
            "delivered {} bytes, queue overflowed {} times",
            counted.delivered_bytes, counted.overflowed
        ));
    }
    (holds, text.join(", "))
}

/// Whether a link has neither lost, copied, altered nor reordered datagrams, with a description of all measurements.
fn is_intact(own: &Rule, seen: &BurstResult) -> (bool, String) {
    let (overtaken, judged) = seen.overtaken(own.reorder_gap);
    let median = seen.travel_median().unwrap_or(Duration::MAX);
    let rate_kbit = seen.rate().unwrap_or(0.0) / 1000.0;
    let mut holds = seen.lost() == 0 && seen.copies() == 0 && seen.altered == 0;
    // The kernel may process two successive packets on different processors, which occasionally changes their order.
    holds &= own.reorder <= 0.0 || overtaken * 100 <= judged;
    let mut text = format!(
        "lost {} of {}, {} duplicated, {} altered, {overtaken} overtaken",
        seen.lost(),
        seen.sent,
        seen.copies(),
        seen.altered
    );
    if median < Duration::MAX {
        text += &format!(", median latency {:.1} ms", ms(median));
    }
    if own.bandwidth.is_some() {
        text += &format!(", {rate_kbit:.0} kbit/s");
    }
    (holds, text)
}

/// Whether the datagrams were faster than the delay and the bandwidth of the rule `own` would allow.
fn is_prompt(own: &Rule, seen: &BurstResult) -> bool {
    // A busy machine delays most packets, but the rule would delay all of them.
    // The long tail of a Pareto distribution is only above its mean.
    let least = own.delay.saturating_sub(if own.spread == Spread::Pareto { own.jitter } else { tail(own) });
    let is_too_fast = |arrival: &Arrival| arrival.travel() < least.mul_f64(0.9);
    let is_short = |median| median < (own.delay / 2).max(MACHINE_LATENCY_INCREASE_MAX / 2);
    let is_undelayed = own.delay.is_zero()
        || seen.arrivals.iter().any(is_too_fast)
        || seen.travel_median().is_some_and(is_short);
    let is_wider = |bits_per_s| seen.rate().is_some_and(|rate| rate > bits_per_s as f64 * 2.0);
    is_undelayed && own.bandwidth.is_none_or(is_wider)
}

/// Whether the switch has forwarded all packets at once, according to the increase of its counters during a burst.
fn is_never_delayed(counted: &LinkCounters) -> (bool, String) {
    let text =
        format!("the probes were slow, and the switch delayed {} of {}", counted.delayed, counted.seen);
    (counted.seen > 0 && counted.delayed == 0, text)
}

fn since(then: &LinkCounters, now: &LinkCounters) -> LinkCounters {
    LinkCounters {
        seen: now.seen - then.seen,
        delivered_bytes: now.delivered_bytes - then.delivered_bytes,
        blocked: now.blocked - then.blocked,
        lost: now.lost - then.lost,
        duplicated: now.duplicated - then.duplicated,
        reordered: now.reordered - then.reordered,
        corrupted: now.corrupted - then.corrupted,
        altered: now.altered - then.altered,
        delayed: now.delayed - then.delayed,
        overflowed: now.overflowed - then.overflowed,
        ..LinkCounters::default()
    }
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::Flap;

    /// The result of a burst. A datagram for which `lost` returns true does not arrive. Every other datagram arrives
    /// after its `travel` time.
    fn seen(burst: &Burst, lost: impl Fn(u32) -> bool, travel: impl Fn(u32) -> Duration) -> BurstResult {
        let arrive = |sequence: u32| {
            let sent = burst.gap * sequence;
            Arrival { sequence, sent, at: sent + travel(sequence) }
        };
        let mut arrivals = (0..burst.count).filter(|&nth| !lost(nth)).map(arrive).collect::<Vec<_>>();
        arrivals.sort_by_key(|arrival| arrival.at);
        BurstResult { sent: burst.count, bytes: burst.bytes, arrivals, ..BurstResult::default() }
    }

    fn holds(rule: &Rule, seen: &BurstResult) -> bool {
        probes(rule, seen, Duration::ZERO).iter().all(|(holds, _)| *holds)
    }

    const SOON: Duration = Duration::from_micros(50);

    #[test]
    fn a_link_without_impairment_does_not_satisfy_any_rule() {
        let ms = Duration::from_millis;
        let mut rules = vec![
            Rule { delay: ms(10), ..Rule::OPEN },
            Rule { bandwidth: Some(20_000_000), ..Rule::OPEN },
            Rule { flap: Some(Flap { down: ms(10), up: ms(90) }), ..Rule::OPEN },
        ];
        for percent in 1..=100 {
            let share = f64::from(percent) / 100.0;
            rules.push(Rule { loss: share, ..Rule::OPEN });
            rules.push(Rule { loss: share, loss_burst: 10, ..Rule::OPEN });
            rules.push(Rule { duplicate: share, ..Rule::OPEN });
            rules.push(Rule { corrupt: share, ..Rule::OPEN });
            rules.push(Rule { alter: share, ..Rule::OPEN });
            rules.push(Rule { reorder: share, ..Rule::OPEN });
        }
        for rule in rules {
            let clear = seen(&burst_for(&rule), |_| false, |_| SOON);
            assert!(!holds(&rule, &clear), "{rule:?}");
            assert!(!counters(&rule, &LinkCounters { seen: 1000, ..LinkCounters::default() }).0, "{rule:?}");
        }
    }

    #[test]
    fn the_expected_loss_satisfies_the_rule_and_a_quarter_of_it_does_not() {
        let rule = Rule { loss: 0.2, ..Rule::OPEN };
        let burst = burst_for(&rule);
        assert_eq!(burst.count, 200);
        assert!(holds(&rule, &seen(&burst, |nth| nth % 5 == 0, |_| SOON)));
        assert!(!holds(&rule, &seen(&burst, |nth| nth % 20 == 0, |_| SOON)));
        assert!(
            !holds(&rule, &seen(&burst, |_| true, |_| SOON)),
            "a link that loses all packets does not satisfy it either"
        );
    }

    #[test]
    fn the_latency_may_exceed_the_delay_only_by_the_latency_of_the_machine() {
        let ms = Duration::from_millis;
        let rule = Rule { delay: ms(50), ..Rule::OPEN };
        let after = |travel| seen(&burst_for(&rule), |_| false, move |_| travel);
        assert!(holds(&rule, &after(ms(50))));
        assert!(!holds(&rule, &after(ms(49))));
        assert!(!holds(&rule, &after(ms(70))));
        assert!(probes(&rule, &after(ms(70)), ms(15)).iter().all(|(holds, _)| *holds));
    }

    #[test]
    fn a_link_is_clear_only_without_any_impairment() {
        let ms = Duration::from_millis;
        let check = |own: Rule, seen: &BurstResult| is_intact(&own, seen).0 && is_prompt(&own, seen);
        let loss = Rule { loss: 0.01, ..Rule::OPEN };
        assert!(check(loss, &seen(&burst_for(&loss), |_| false, |_| SOON)));
        assert!(!check(loss, &seen(&burst_for(&loss), |nth| nth == 700, |_| SOON)));
        let slow = Rule { delay: ms(10), ..Rule::OPEN };
        assert!(!check(slow, &seen(&burst_for(&slow), |_| false, |_| ms(10))));
        let pareto = Rule { delay: ms(20), jitter: ms(5), spread: Spread::Pareto, ..Rule::OPEN };
        let busy = |fastest| {
            seen(&burst_for(&pareto), |_| false, move |nth| ms(if nth == 7 { fastest } else { 30 }))
        };
        assert!(check(pareto, &busy(9)) && !check(pareto, &busy(17)));
        let narrow = Rule { bandwidth: Some(1_000_000), ..Rule::OPEN };
        let paced = |per: Duration| seen(&burst_for(&narrow), |_| false, move |nth| per * nth);
        assert!(!check(narrow, &paced(ms(8))), "1000 bytes in 8 ms are 1 Mbit/s");
        assert!(check(narrow, &paced(Duration::from_micros(80))));
    }

    #[test]
    fn a_slow_link_is_clear_only_if_the_switch_saw_its_packets_and_delayed_none() {
        let check =
            |seen, delayed| is_never_delayed(&LinkCounters { seen, delayed, ..LinkCounters::default() }).0;
        assert!(check(100, 0));
        assert!(!check(100, 1) && !check(0, 0));
    }
}

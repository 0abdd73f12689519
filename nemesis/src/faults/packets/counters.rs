//! Proves with the counters of the switch that a rule affects the packets of a link, or that it does not.
//!
//! The nodes may be silent, so the harness sends probes. The counters show whether a rule acts, whatever the
//! load of the machine. The tests of the switch verify that it acts with the requested share, delay or rate.

use std::thread;
use std::time::{Duration, Instant};

use evidence::history::Source::{LinkProbe, SwitchCounters, SwitchRules};
use sandbox::net::{Link, LinkCounters, Rule};

use crate::faults::Needs;
use crate::faults::context::FaultContext;
use crate::faults::error::FaultResult;
use crate::faults::partitions::require_open;

/// The number of probes that are sent at once. They fit into the queue of an interface.
const BURST: u32 = 100;
/// The number of probes that a random rule affects on average. It affects none once in 20,000 attempts.
const EXPECTED_HITS: f64 = 10.0;
/// The number of attempts to show that a rule acts. Other faults can drop most probes.
const IMPAIRED_ATTEMPTS: u32 = 10;
/// The number of attempts to show that a rule does not act. Another fault can begin and end during one of
/// them.
const CLEAR_ATTEMPTS: u32 = 3;
/// The time within which the switch handles a burst, even on a busy machine.
const HANDLED_WITHIN: Duration = Duration::from_secs(2);

/// Verifies that each effect of the rule `own` occurs on each link. `before` has the counters from before the
/// injection, because another fault may cut a link during a ramp.
pub(super) fn require_impaired(
    cx: &mut FaultContext<'_>,
    before: &[(Link, LinkCounters)],
    own: &Rule,
) -> FaultResult {
    let impaired: Vec<Link> = before.iter().map(|&(link, _)| link).collect();
    let links = cx.cluster.links().ok_or(Needs::Links)?;
    let flap = impaired.iter().find_map(|&link| links.in_force(link).flap);

    // A link has only one period and one bandwidth. If they are those of another fault, so is what the
    // counters show.
    for &link in &impaired {
        let rule = links.in_force(link);
        if own.flap.or(rule.flap) != rule.flap || own.bandwidth.or(rule.bandwidth) != rule.bandwidth {
            cx.proof.require(false, SwitchRules.saw("a stronger fault of this kind is in force").about(link));
        }
    }

    let pace = Rule { flap, ..*own };
    let mut increases = Vec::new();
    for nth in 0..IMPAIRED_ATTEMPTS * bursts(&pace) {
        send_burst(cx, &impaired, &pace, nth)?;
        increases = since(cx, before, own)?;
        if increases.iter().all(Increase::is_impaired) {
            break;
        }
    }

    for increase in increases {
        cx.proof.require(increase.is_impaired(), SwitchCounters.saw(increase.text()).about(increase.link));
    }
    Ok(())
}

/// Verifies that the links deliver packets, and that no effect of the rule `own` occurs on them.
pub(super) fn require_clear(cx: &mut FaultContext<'_>, clear: &[Link], own: &Rule) -> FaultResult {
    if clear.is_empty() {
        return Ok(());
    }
    require_open(cx.cluster.links().ok_or(Needs::Links)?, clear, &mut cx.proof)?;

    let mut increases = Vec::new();
    for _ in 0..CLEAR_ATTEMPTS {
        let before = read(cx, clear)?;
        for nth in 0..bursts(own) {
            send_burst(cx, clear, own, nth)?;
        }
        increases = since(cx, &before, own)?;

        // Another fault may have changed a link in the meantime.
        let links = cx.cluster.links().ok_or(Needs::Links)?;
        increases.retain(|increase| links.in_force(increase.link) == Rule::OPEN);
        if increases.iter().all(Increase::is_clear) {
            break;
        }
    }

    for increase in increases {
        let subject = format!("{}, must be unaffected", increase.link);
        // After a heal with a failed probe, the checkers do not blame the system for an outage.
        let seen = format!("the switch {}", increase.text());
        cx.proof.require(increase.is_clear(), LinkProbe.saw(seen).about(subject));
    }
    Ok(())
}

/// The increase of the counters of a link.
struct Increase {
    link: Link,
    seen: u64,
    /// The number of affected packets for each effect of a rule.
    effects: Vec<(&'static str, u64)>,
}

impl Increase {
    fn is_impaired(&self) -> bool {
        self.effects.iter().all(|&(_, packets)| packets > 0)
    }

    fn is_clear(&self) -> bool {
        self.seen > 0 && self.effects.iter().all(|&(_, packets)| packets == 0)
    }

    fn text(&self) -> String {
        let effects: Vec<_> =
            self.effects.iter().map(|(effect, packets)| format!("{effect} {packets}")).collect();
        format!("{} of {}", effects.join(", "), self.seen)
    }
}

/// Returns each link with its current counters.
pub(super) fn read(cx: &mut FaultContext<'_>, probed: &[Link]) -> FaultResult<Vec<(Link, LinkCounters)>> {
    let links = cx.cluster.links().ok_or(Needs::Links)?;
    Ok(probed.iter().map(|&link| (link, links.counters(link))).collect())
}

fn since(
    cx: &mut FaultContext<'_>,
    before: &[(Link, LinkCounters)],
    rule: &Rule,
) -> FaultResult<Vec<Increase>> {
    let links = cx.cluster.links().ok_or(Needs::Links)?;
    let increase = |&(link, then): &(Link, LinkCounters)| {
        let now = links.counters(link);
        let all = [
            (rule.loss > 0.0, "lost", now.lost - then.lost),
            (rule.duplicate > 0.0, "duplicated", now.duplicated - then.duplicated),
            (rule.corrupt > 0.0, "corrupted", now.corrupted - then.corrupted),
            (rule.alter > 0.0, "altered", now.altered - then.altered),
            (rule.reorder > 0.0, "held back", now.reordered - then.reordered),
            (rule.flap.is_some(), "dropped", now.flapped - then.flapped),
            (!rule.delay.is_zero() || rule.bandwidth.is_some(), "delayed", now.delayed - then.delayed),
        ];
        let effects =
            all.into_iter().filter_map(|(applies, effect, packets)| applies.then_some((effect, packets)));
        Increase { link, seen: now.seen - then.seen, effects: effects.collect() }
    };
    Ok(before.iter().map(increase).collect())
}

/// The probability of the rarest random effect of a rule; `None` if it has no such effect.
fn rarest_share(rule: &Rule) -> Option<f64> {
    let loss = rule.loss / f64::from(rule.loss_burst.max(1));
    [loss, rule.duplicate, rule.corrupt, rule.alter, rule.reorder]
        .into_iter()
        .filter(|&share| share > 0.0)
        .reduce(f64::min)
}

/// The number of bursts within which a rule shows its effects. On a flapping link, they span a whole period.
fn bursts(rule: &Rule) -> u32 {
    let random = rarest_share(rule).map_or(1.0, |share| EXPECTED_HITS / share / f64::from(BURST));
    let period = rule.flap.map_or(1.0, |flap| (flap.down + flap.up).div_duration_f64(flap.down / 2));
    random.max(period).ceil() as u32
}

/// Sends the `nth` burst over each link, and waits until the switch has handled it.
fn send_burst(cx: &mut FaultContext<'_>, probed: &[Link], rule: &Rule, nth: u32) -> FaultResult {
    // A period can last for seconds, so other instructions run in the meantime, unless the run is ending.
    if let Some(flap) = rule.flap
        && nth > 0
        && !cx.wait(flap.down / 2)
    {
        thread::sleep(flap.down / 2);
    }
    let count = if rarest_share(rule).is_some() { BURST } else { 1 };
    let before = read(cx, probed)?;
    let links = cx.cluster.links().ok_or(Needs::Links)?;
    links.burst(probed, count, Duration::ZERO)?;
    let deadline = Instant::now() + HANDLED_WITHIN;
    for (link, then) in before {
        while links.counters(link).seen < then.seen + u64::from(count) && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(1));
        }
    }
    Ok(())
}

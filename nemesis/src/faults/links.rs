//! Cuts and restores links. The evidence comes from the switch counters and from probes, which are datagrams that the
//! harness sends.
//!
//! After a cut, a probe over the link must not arrive, and the switch must count this probe as blocked. Until the heal,
//! the switch must deliver no packet over the link. In addition, a probe over a link that is *not* cut must arrive.
//! Without this comparison, a network that is completely down would look like a partition.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use checkers::history::Receipt;

use super::FaultError;
use super::proof::Proof;
use super::shape::{all_links, client_links};
use super::wait::Measured;
use crate::cluster::{ActiveFault, Cluster, Links};
use crate::net::{Burst, Link, LinkCounters, Rule};

/// The maximum number of cut links that are probed. If more links are cut, only an evenly spaced sample of them is
/// probed.
const SILENT_PROBES_MAX: usize = 8;
/// How long to wait for a probe that must not arrive. A link that is not cut delivers a probe in far less than 1 ms.
const SILENCE: Duration = Duration::from_millis(30);
/// The probe of a cut link: a single datagram. All cut links are probed at the same time. The probes must be short,
/// because they delay the next step of the schedule. For instance, the next step may have to kill a leader before the
/// leader notices the partition.
const PROBE: Burst =
    Burst { count: 1, gap: Duration::ZERO, bytes: 60, delay: Duration::ZERO, quiet: SILENCE };
/// The maximum number of uncut links that are probed for comparison.
const CONTROL_PROBES_MAX: usize = 4;
/// The time limit for a probe that must arrive. This time limit is long, because the machine may be busy.
const ARRIVAL: Duration = Duration::from_millis(250);
/// The time limit for the only probe of an uncut link.
const CONTROL_ARRIVAL: Duration = Duration::from_secs(2);
/// The maximum number of probes that are sent over a healed link until one arrives. The time limit of each probe is
/// [`ARRIVAL`].
const HEALED_PROBES: usize = 40;

/// Cuts the links and verifies that they are cut.
pub(super) fn cut(
    cluster: &mut dyn Cluster,
    cuts: &BTreeSet<Link>,
    active: &mut ActiveFault,
) -> Result<Receipt, FaultError> {
    let everything = all_links(&cluster.nodes()).chain(client_links(&cluster.nodes())).collect::<Vec<_>>();
    let links = cluster.links().ok_or(FaultError::NoSwitch)?;
    let mut proof = Proof::default();
    // A link that another fault has already cut is recorded as well, so that the link stays cut when the other fault is
    // healed.
    if cuts.is_empty() {
        proof.note("links", None, "there is no link to cut between the targets and the other nodes");
        return Ok(proof.skipped());
    }

    let before = cuts.iter().map(|&link| (link, counters(links, link))).collect::<Vec<_>>();
    for &(link, counted) in &before {
        active.cut.insert(link, counted);
        set_block(links, link, true);
        // The heal compares the switch counters with their current values, because no packet may pass from now on.
        active.cut.insert(link, counters(links, link));
    }

    let probed = sample(cuts.iter().copied().collect(), SILENT_PROBES_MAX);
    for (link, seen) in probed.iter().zip(links.burst(&probed, &PROBE)?) {
        let arrived = seen.lost() == 0;
        proof.require(!arrived, format!("probe {link}"), None, outcome(arrived, SILENCE));
    }
    let controls = controls(links, everything.into_iter(), cuts);
    probe_controls(links, controls, &mut proof)?;

    let deadline = Instant::now() + ARRIVAL;
    for (link, before) in before {
        // Without a probe, there may be no packet that the switch can block. So blocked packets are required only on
        // the probed links.
        let must_block = probed.contains(&link);
        let mut now = counters(links, link);
        // On a busy machine, the switch may process a probe after the probe's time limit.
        while must_block && now.blocked == before.blocked && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(1));
            now = counters(links, link);
        }
        let shows = now.blocked > before.blocked || !must_block;
        let seen = format!("blocked {} → {}", before.blocked, now.blocked);
        proof.require(shows, counter_source(link), None, seen);
        // The heal reports how many packets were blocked after the injection, not including the probe.
        active.cut.entry(link).and_modify(|cut| cut.blocked = now.blocked);
    }
    Ok(proof.receipt())
}

/// Opens the links that no other fault has cut, and verifies that they are open.
pub(super) fn restore(
    cluster: &mut dyn Cluster,
    active: &mut ActiveFault,
    others: &ActiveFault,
) -> Result<Receipt, FaultError> {
    let links = cluster.links().ok_or(FaultError::NoSwitch)?;
    let mut proof = Proof::default();
    let mut opened = Vec::new();
    for (link, then) in std::mem::take(&mut active.cut) {
        let now = counters(links, link);
        let leaked = now.delivered.saturating_sub(then.delivered);
        let blocked = now.blocked.saturating_sub(then.blocked);
        let seen = format!("blocked {blocked}, delivered {leaked} while cut");
        proof.require(leaked == 0, counter_source(link), None, seen);
        if others.cut.contains_key(&link) {
            proof.note("nemesis", None, format!("{link} stays cut because of another fault"));
            continue;
        }
        set_block(links, link, false);
        opened.push(link);
    }
    let (delayed, prompt): (Vec<_>, Vec<_>) =
        opened.into_iter().partition(|&link| latency(links, link) > ARRIVAL / 2);
    require_open(links, &prompt, &mut proof)?;
    require_open_despite_delay(&Measured::new(cluster, active)?, delayed, &mut proof)?;
    Ok(proof.receipt())
}

/// The time within which most packets pass the link.
fn latency(links: &dyn Links, link: Link) -> Duration {
    let rule = links.rule(link);
    rule.delay + rule.jitter
}

/// Like [`require_open`], for links with a long delay. They are probed together, and other steps run in the meantime.
fn require_open_despite_delay(
    links: &dyn Links,
    mut silent: Vec<Link>,
    proof: &mut Proof,
) -> Result<(), FaultError> {
    const BURSTS_MAX: usize = 5;
    for _ in 0..BURSTS_MAX {
        let Some(delay) = silent.iter().map(|&link| latency(links, link)).max() else { break };
        let burst = Burst { count: 20, gap: Duration::from_millis(10), delay, quiet: ARRIVAL, ..PROBE };
        let seen = links.burst(&silent, &burst)?;
        for (link, seen) in std::mem::take(&mut silent).into_iter().zip(seen) {
            match seen.travel_median() {
                Some(travel) => proof.note(
                    format!("probe {link}"),
                    None,
                    format!("arrived after {} ms", travel.as_millis()),
                ),
                None if is_blocked(links, link) => {
                    proof.note("nemesis", None, format!("another fault has cut {link} again"));
                }
                None => silent.push(link),
            }
        }
    }
    for link in silent {
        proof.require(
            false,
            format!("probe {link}"),
            None,
            format!("no probe arrived, bursts: {BURSTS_MAX}"),
        );
    }
    Ok(())
}

/// Verifies that each of these links delivers datagrams. A busy machine may stall for seconds, so a link is probed
/// repeatedly. If all probes of one link fail, the load of the machine is not the cause, so each later link is probed
/// only once.
pub(super) fn require_open(
    links: &mut dyn Links,
    opened: &[Link],
    proof: &mut Proof,
) -> Result<(), FaultError> {
    let mut probes = HEALED_PROBES;
    for &link in opened {
        let mut arrived = false;
        let mut attempts = 0;
        // If the rule still blocks the link, more probes cannot change the result.
        let attempts_max = if is_blocked(links, link) { 1 } else { probes };
        while !arrived && attempts < attempts_max {
            arrived = links.probe(link, ARRIVAL)?;
            attempts += 1;
        }
        let seen = if arrived {
            "arrived".to_owned()
        } else {
            probes = 1;
            format!("no probe arrived, attempts: {attempts}")
        };
        proof.require(arrived && !is_blocked(links, link), format!("probe {link}"), None, seen);
    }
    Ok(())
}

fn probe_controls(links: &mut dyn Links, controls: Vec<Link>, proof: &mut Proof) -> Result<(), FaultError> {
    if controls.is_empty() {
        proof.note("links", None, "every link is cut or impaired, so there is none to compare with");
    }
    for link in controls {
        let arrived = links.probe(link, CONTROL_ARRIVAL)?;
        proof.require(arrived, format!("probe {link}, not cut"), None, outcome(arrived, CONTROL_ARRIVAL));
        if !arrived {
            break;
        }
    }
    Ok(())
}

/// Chooses unaffected links for comparison. Prefers the opposite directions of the cut links, because a bug in the
/// harness would most likely cut these links as well.
fn controls(links: &dyn Links, all: impl Iterator<Item = Link>, cuts: &BTreeSet<Link>) -> Vec<Link> {
    let open = all.filter(|&link| !cuts.contains(&link) && links.rule(link) == Rule::OPEN);
    let (opposite, other): (Vec<_>, Vec<_>) = open.partition(|link| cuts.contains(&link.reversed()));
    let mut chosen = sample(opposite, CONTROL_PROBES_MAX);
    chosen.extend(sample(other, CONTROL_PROBES_MAX - chosen.len()));
    chosen
}

/// Returns at most `count` elements of the list, evenly spaced over its whole length.
pub(super) fn sample<T: Copy>(all: Vec<T>, count: usize) -> Vec<T> {
    if all.len() <= count {
        return all;
    }
    (0..count).map(|nth| all[nth * all.len() / count]).collect()
}

fn is_blocked(links: &dyn Links, link: Link) -> bool {
    links.rule(link).block
}

/// Cuts or opens the link. The other fields of the link's rule belong to other faults and are not changed.
fn set_block(links: &mut dyn Links, link: Link, block: bool) {
    let mut rule: Rule = links.rule(link);
    rule.block = block;
    links.set(link, rule);
}

fn counters(links: &dyn Links, link: Link) -> LinkCounters {
    links.counters(link)
}

fn outcome(arrived: bool, wait: Duration) -> String {
    if arrived { "arrived".to_owned() } else { format!("did not arrive within {wait:?}") }
}

fn counter_source(link: Link) -> String {
    format!("switch counters {link}")
}

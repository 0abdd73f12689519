//! The two lines about a fault: what it did to which nodes, and its heal.
//!
//! Each fault has its own [`Wording`], so this file knows no fault by name.

use std::collections::BTreeSet;

use evidence::Evidence;
use evidence::disturbance::Disturbance;
use evidence::history::trace::TraceEvent;
use evidence::history::{Event, EventIndex, FaultAction, MILLISECOND, NodeId, Operation, Source, Time};
use evidence::text::wording::{Phrases, Remark, Wording};
use evidence::timeline::LeadershipInterval;

use super::nodes::{FOLLOWER, Nodes};
use super::{Line, TimedFault, Topic, listed, tenths};

/// More links than this are only counted.
const LINKS_MAX: usize = 6;
/// The same for the files that a node has lost.
const FILES_MAX: usize = 3;
/// The history may date the start of an injection or a heal this much too early.
const ROUNDING: Time = MILLISECOND;

/// Finds the times of a fault's lines.
pub(super) fn timed(
    evidence: &Evidence,
    leaders: &[LeadershipInterval],
    mut fault: Disturbance,
    wording: Wording,
) -> TimedFault {
    // Nodes can act as soon as a heal begins, long before its evidence is complete.
    let mut healed = None;
    if !fault.effect.is_empty() {
        healed = fault.heal.and_then(|heal| start(evidence, leaders, &fault, heal)).or(fault.ended);
    }

    let recorded = fault.began..=healed.unwrap_or(Time::MAX);
    fault.began = start(evidence, leaders, &fault, fault.event).unwrap_or(fault.began);

    // Several nodes die one after the other, and a crash point is only armed when its fault begins. But a
    // node that shuts down in order acts before it exits.
    let mut from = fault.began;
    if !wording.may_hand_over {
        for &node in &fault.effect.down {
            let exit = evidence
                .of_node(node)
                .find(|(at, event)| **event == TraceEvent::Exit && recorded.contains(at));
            from = exit.map_or(from, |(at, _)| at.max(from));
        }
    }

    TimedFault { fault, wording, from, healed: healed.map(|at| at.max(from)) }
}

/// Returns when the injection or the heal with this `record` began.
///
/// In a stepped run, many things happen within the [`ROUNDING`]. A line must not precede the fault, the
/// election or the answer for which its script has waited.
fn start(
    evidence: &Evidence,
    leaders: &[LeadershipInterval],
    fault: &Disturbance,
    record: EventIndex,
) -> Option<Time> {
    let &Event::Fault { began, time, action, .. } = incident(evidence, record)? else { return None };

    let mut awaited = Vec::new();
    for (_, event) in evidence.history.incidents().iter().take_while(|(index, _)| *index < record) {
        // Heals do not wait for each other.
        if let Event::Fault { time, action: earlier, .. } = *event
            && [earlier, action].contains(&FaultAction::Inject)
        {
            awaited.push(time);
        }
    }

    for leader in leaders {
        // A node that resumes can win at once, with the votes that it got during its pause.
        if action == FaultAction::Inject || !fault.effect.stopped.contains(&leader.node) {
            awaited.push(leader.from.saturating_add(1));
        }
    }

    if action == FaultAction::Inject || fault.effect.stopped.is_empty() {
        let answers = evidence.history.operations().iter().filter_map(Operation::returned);
        awaited.extend(answers.map(|at| at.saturating_add(1)));
    }

    let latest = time.min(began.saturating_add(ROUNDING - 1));
    Some(awaited.into_iter().filter(|at| *at <= latest).fold(began, Time::max))
}

/// Returns the line about a fault, and the one about its heal.
pub(super) fn lines(
    evidence: &Evidence,
    faults: &[TimedFault],
    number: usize,
    nodes: &Nodes<'_>,
) -> Vec<Line> {
    let TimedFault { fault, wording, from, healed } = &faults[number];
    let (injection, heal) = match wording.phrases {
        Phrases::Fixed(injection, heal) => (injection.to_owned(), heal.to_owned()),
        Phrases::Transfer => (transfer(fault, nodes), String::new()),
        Phrases::OfEffect => phrases_of_effect(evidence, faults, number, nodes),
    };

    // A crash that waits for a disk operation spares the targets that do not reach one.
    let mut hit = fault.nodes.clone();
    if hit.iter().any(|node| fault.effect.down.contains(node)) {
        hit.retain(|node| fault.effect.down.contains(node));
    }
    let fill = |phrase: &str, role: &dyn Fn(NodeId) -> Option<&'static str>| {
        let targets = targets(evidence, &hit, role);
        let packets = match links(&fault.effect.impaired_links) {
            _ if !fault.effect.impaired_clients.is_empty() => {
                format!("packets between {targets} and the clients")
            }
            Some(links) => format!("packets on {links}"),
            None => format!("packets of {targets}"),
        };
        let was = if hit.len() == 1 { "was" } else { "were" };
        phrase.replace("PACKETS", &packets).replace("NODES", &targets).replace("WAS", was)
    };

    let is_learner = |node| {
        let mut earlier = faults[..number].iter().filter(|other| other.is_in_force(*from));
        earlier.any(|other| other.fault.effect.learners.contains(&node))
    };
    let role = |node| if is_learner(node) { Some("learner") } else { nodes.role_at(node, fault.began) };
    let mut text = fill(&injection, &role);
    let delay_ms = fault.effect.sync_delay_ms.or(fault.effect.packet_delay_ms).unwrap_or(0);
    match wording.remark {
        Remark::Delay if delay_ms > 0 => text += &format!(" (up to {delay_ms} ms)"),
        Remark::NoLoss if fault.effect.lost_unsynced.is_empty() => {
            text += ", with no unsynced data to lose";
        }
        Remark::Settings => text += &format!(" ({})", settings(evidence, fault)),
        Remark::Delay | Remark::NoLoss | Remark::Nothing => {}
    }
    if !fault.shown {
        text += " (not confirmed)";
    }

    let mut lines = vec![Line::new(*from, Topic::Fault(number), text)];
    for &node in &fault.effect.lost_unsynced {
        lines.extend(lost_files(evidence, fault, node).map(|text| Line::new(*from, Topic::Loss, text)));
    }
    lines.extend(end_of_removal(fault, nodes).map(|(at, text)| Line::new(at, Topic::Fault(number), text)));
    lines.extend(healed.map(|at| Line::new(at, Topic::Heal(number), fill(&heal, &|_| None))));
    lines
}

/// Says when a removal took effect, if it was still pending when the leader changed.
fn end_of_removal(fault: &Disturbance, nodes: &Nodes<'_>) -> Option<(Time, String)> {
    let at = fault.removed_at().filter(|_| !fault.effect.removed.is_empty())?;
    let term_at = |at| nodes.leader_at(at).map(|leader| leader.term);
    let removed = listed(&fault.effect.removed.iter().collect::<Vec<_>>());
    let text = format!("a majority reported the change of {removed}, which had been pending until then");
    (term_at(fault.began) != term_at(at)).then_some((at, text))
}

/// Names the files of a node that a power loss has reverted.
fn lost_files(evidence: &Evidence, fault: &Disturbance, node: NodeId) -> Option<String> {
    let Event::Fault { receipt, .. } = incident(evidence, fault.event)? else { return None };
    let losses =
        receipt.evidence.iter().filter(|seen| seen.source == Source::DiskLoss && seen.node == Some(node));
    let mut files: Vec<_> = losses.map(|loss| format!("{} ({})", loss.subject, loss.seen)).collect();
    if files.len() > FILES_MAX {
        let more = files.split_off(FILES_MAX).len();
        files.push(format!("{more} more"));
    }
    let mut text = format!("the power loss reverted {node}'s {}", listed(&files));
    if fault.effect.lost_by_strict_mode.contains(&node) {
        let what = if files.len() == 1 { "it" } else { "some or all of it" };
        text += &format!("; this disk is strict, and ext4 would have kept {what}");
    }
    (!files.is_empty()).then_some(text)
}

/// Describes the request for a leadership transfer, whose targets may include the successor.
fn transfer(fault: &Disturbance, nodes: &Nodes<'_>) -> String {
    match (&fault.nodes[..], nodes.leader_at(fault.began).map(|leader| leader.node)) {
        (&[one, other], Some(leader)) if [one, other].contains(&leader) => {
            let successor = if one == leader { other } else { one };
            format!("the leader {leader} was asked to hand over to {successor}")
        }
        ([_], _) => "NODES was asked to hand over the leadership".to_owned(),
        _ => "a leadership transfer between NODES was requested".to_owned(),
    }
}

/// Derives the phrases about a fault and its heal from its recorded effect.
fn phrases_of_effect(
    evidence: &Evidence,
    faults: &[TimedFault],
    number: usize,
    nodes: &Nodes<'_>,
) -> (String, String) {
    let fault = &faults[number].fault;
    let effect = &fault.effect;
    let both = |injection: &str, heal: &str| (injection.to_owned(), heal.to_owned());

    if let Some(percent) = effect.clock_rate_percent {
        both(&format!("the clock of NODES ran at {percent} %"), "the clock of NODES ran normally again")
    } else if let Some(step_ms) = effect.clock_step_ms.filter(|ms| *ms != 0) {
        let direction = if step_ms < 0 { "back" } else { "forward" };
        let step = step_ms.unsigned_abs() as f64 / 1000.0;
        both(
            &format!("the clock of NODES jumped {direction} by {step:.1} s"),
            "the clock fault on NODES ended",
        )
    } else if !effect.skewed.is_empty() {
        both("the clock of NODES jumped", "the clock fault on NODES ended")
    } else if !effect.down.is_empty() {
        both("NODES WAS killed", "NODES WAS restarted")
    } else if !effect.stopped.is_empty() {
        both("NODES WAS paused", "the pause of NODES ended")
    } else if !effect.arrived.is_empty() {
        let arrived = listed(&effect.arrived.iter().collect::<Vec<_>>());
        both(
            &format!("the harness asked to replace NODES by {arrived}"),
            "the harness began to make all nodes voters again",
        )
    } else if !effect.removed.is_empty() && effect.abandoned {
        both("the removal of NODES was requested", fate_of_removal(evidence, fault))
    } else if !effect.learners.is_empty() {
        both("the harness began to make NODES a learner", "the harness began to make NODES a voter again")
    } else if !effect.removed.is_empty() {
        both("the harness began to remove NODES from the voters", "the harness began to add NODES back")
    } else if !effect.cut.is_empty() {
        let and_clients = if effect.unreachable.is_empty() { "" } else { " and the clients" };
        let is_cut_by = |earlier: &TimedFault| {
            earlier.is_in_force(faults[number].from) && effect.cut.is_subset(&earlier.fault.effect.cut)
        };
        let injection = if effect.unreachable.is_empty() && faults[..number].iter().any(is_cut_by) {
            format!("a second partition also cut {}", links(&effect.cut).unwrap_or_default())
        } else if isolates(evidence, fault) {
            format!("NODES WAS cut off from the other nodes{and_clients}")
        } else {
            let leader =
                nodes.leader_at(fault.began).map(|leader| format!(" (the leader was {})", leader.node));
            cut_links(&effect.cut) + &leader.unwrap_or_default()
        };
        (injection, end_of_cut(evidence, faults, number, nodes))
    } else if !effect.unreachable.is_empty() {
        both("the clients were cut off from NODES", "the clients were reconnected to NODES")
    } else {
        // The settings may say what was hit, as in `kill:process=sentinel`.
        let name = settings(evidence, fault);
        (format!("{name} began on NODES"), format!("{name} ended on NODES"))
    }
}

/// Describes the heal of a removal whose outcome was open. Only that heal finds out what has become of it.
fn fate_of_removal(evidence: &Evidence, removal: &Disturbance) -> &'static str {
    let has_found = |source| {
        evidence.history.incidents().iter().any(|(_, event)| match event {
            Event::Fault { injection, receipt, .. } => *injection == removal.injection && receipt.has(source),
            _ => false,
        })
    };
    if has_found(Source::FoundRemoved) {
        "that removal had been committed, and the harness began to add NODES back"
    } else if has_found(Source::FoundVoter) {
        "that removal had not been committed"
    } else {
        "the harness began to undo that removal, if it had been committed"
    }
}

/// Describes the heal of a partition. Nodes are only reconnected if no other fault keeps their links cut.
fn end_of_cut(evidence: &Evidence, faults: &[TimedFault], number: usize, nodes: &Nodes<'_>) -> String {
    let TimedFault { fault, from, healed, .. } = &faults[number];
    let Some(healed) = *healed else { return String::new() };

    let mut still_cut = BTreeSet::new();
    for (position, other) in faults.iter().enumerate() {
        // Heals with the same time are listed in the order of their faults.
        if other.is_in_force(healed) || (position > number && other.healed == Some(healed)) {
            still_cut.extend(&other.fault.effect.cut);
        }
    }
    let remaining = links(&still_cut).map(|links| format!(", but another partition still cut {links}"));

    let is_restored = |&(one, other): &(NodeId, NodeId)| {
        !still_cut.contains(&(one, other)) && !still_cut.contains(&(other, one))
    };
    if let [node] = fault.nodes[..]
        && isolates(evidence, fault)
        && fault.effect.cut.iter().any(is_restored)
    {
        let term = nodes.term_at(node, healed).map(|term| format!(" in term {term}"));
        return format!(
            "{node} was reconnected{}{}",
            term.unwrap_or_default(),
            remaining.unwrap_or_default()
        );
    }

    match remaining {
        Some(remaining) => format!("the partition that began at {} ended{remaining}", tenths(*from)),
        None => "all nodes were connected again".to_owned(),
    }
}

/// Returns the name of a fault with its settings, as a scenario writes them:
/// `clock-rate:clock=both:rate_percent=10`.
pub(in crate::explain) fn settings(evidence: &Evidence, fault: &Disturbance) -> String {
    let mut text = fault.fault.clone();
    if let Some(Event::Fault { receipt, .. }) = incident(evidence, fault.event) {
        for params in receipt.evidence.iter().filter(|seen| seen.source == Source::Params) {
            text += &format!(":{}", params.seen);
        }
    }
    text
}

fn incident(evidence: &Evidence, index: EventIndex) -> Option<&Event> {
    let incidents = evidence.history.incidents();
    let position = incidents.binary_search_by_key(&index, |(position, _)| *position).ok()?;
    Some(&incidents[position].1)
}

/// Whether the fault cuts exactly the links between its targets and all other nodes, in both directions.
fn isolates(evidence: &Evidence, fault: &Disturbance) -> bool {
    let mut links = BTreeSet::new();
    for &target in &fault.nodes {
        for &other in evidence.expectations.topology().all().iter().filter(|node| !fault.nodes.contains(node))
        {
            links.extend([(target, other), (other, target)]);
        }
    }
    !links.is_empty() && links == fault.effect.cut
}

fn targets(evidence: &Evidence, nodes: &[NodeId], role: &dyn Fn(NodeId) -> Option<&'static str>) -> String {
    if nodes.is_empty() {
        return "the cluster".to_owned();
    }
    if nodes.len() > 1 && nodes.len() == evidence.expectations.topology().all().len() {
        return "all nodes".to_owned();
    }
    let mut names = Vec::new();
    for &node in nodes {
        names.push(match role(node) {
            Some(role) if role != FOLLOWER || nodes.len() == 1 => format!("the {role} {node}"),
            _ => node.to_string(),
        });
    }
    listed(&names)
}

fn cut_links(cut: &BTreeSet<(NodeId, NodeId)>) -> String {
    // A cut between two groups is easier to read than its links.
    let senders_to =
        |node| cut.iter().filter(|&&(_, to)| to == node).map(|&(from, _)| from).collect::<BTreeSet<_>>();
    if let Some(&(one, other)) = cut.first() {
        let near = senders_to(other);
        let far = senders_to(one);
        let is_split = near.is_disjoint(&far)
            && cut.len() == 2 * near.len() * far.len()
            && near.iter().all(|&node| senders_to(node) == far)
            && far.iter().all(|&node| senders_to(node) == near);
        if is_split && cut.len() > 2 {
            let was = if near.len() == 1 { "was" } else { "were" };
            return format!(
                "{} {was} cut off from {}",
                listed(&near.into_iter().collect::<Vec<_>>()),
                listed(&far.into_iter().collect::<Vec<_>>())
            );
        }
    }
    format!("a partition cut {}", links(cut).unwrap_or_default())
}

/// Names some links, as in `n1↔n2 and n3→n1`; `None` if there are none.
pub(in crate::explain) fn links(pairs: &BTreeSet<(NodeId, NodeId)>) -> Option<String> {
    let mut links = Vec::new();
    for &(from, to) in pairs {
        if !pairs.contains(&(to, from)) {
            links.push(format!("{from}→{to}"));
        } else if from < to {
            links.push(format!("{from}↔{to}"));
        }
    }
    match links.len() {
        0 => None,
        1..=LINKS_MAX => Some(listed(&links)),
        number => Some(format!("{number} links")),
    }
}

//! Connectivity: which nodes run, are connected, vote, or have other faults in each period of a run.
//!
//! These periods are the [`Health`] of a run, cut into pieces for questions about majorities. A new period
//! starts whenever a fault starts or is healed, a node dies or boots, a configuration changes, or a stage of
//! the run begins. While a fault is being installed or healed, its effect may be incomplete. So a period with
//! an incomplete effect is not *settled*, and checkers draw no conclusions from this period. A membership
//! change is different: it can take a minute, but only one node is in doubt. So a majority counts only if it
//! does not need this node, in either the old or the new configuration. During a replacement, it must be a
//! majority of both.

use std::collections::{BTreeMap, BTreeSet};

use super::health::{FaultPeriod, Health, Impact, Window};
use crate::disturbance::Disturbance;
use crate::history::trace::TraceEvent;
use crate::history::{Event, FaultAction, FaultEffect, NodeId, Outcome, Time};
use crate::{Evidence, Topology};

/// The maximum number of node sets that the search for a connected majority tries. For common partitions, the
/// search needs at most as many sets as there are nodes.
const SETS_MAX: usize = 10_000;

/// The voters of each configuration that may be in use.
pub type Configurations = BTreeSet<BTreeSet<NodeId>>;

/// Returns the configurations that these faults make possible between `from` and `until`.
pub fn possible_voters<'a>(
    nodes: &[NodeId],
    faults: impl Iterator<Item = &'a Disturbance>,
    from: Time,
    until: Time,
) -> Configurations {
    let mut possible = Configurations::from([nodes.iter().copied().collect()]);
    for fault in faults.filter(|fault| !fault.effect.removed.is_empty()) {
        let FaultEffect { removed, arrived, .. } = &fault.effect;
        let after_change = possible.iter().map(|voters| &(voters - removed) | arrived).collect();
        if fault.has_removed(from, until) {
            possible = after_change;
            continue;
        }

        let (may_leave, may_join) = single_changes(fault, until);
        for &node in may_leave {
            for voters in possible.clone() {
                possible.insert(&voters - &BTreeSet::from([node]));
                if may_join {
                    possible.insert(&voters | &BTreeSet::from([node]));
                }
            }
            if possible.len() > SETS_MAX {
                // No set of nodes is a majority of no voters, so nothing is required.
                return Configurations::from([BTreeSet::new()]);
            }
        }
        possible.extend(after_change);
    }
    possible
}

/// Returns the nodes that a fault may have made leave the voters one by one until this time, and whether they
/// may also have joined one by one.
fn single_changes(fault: &Disturbance, until: Time) -> (Vec<&NodeId>, bool) {
    let FaultEffect { removed, arrived, .. } = &fault.effect;
    if arrived.is_empty() {
        return (removed.iter().collect(), false);
    }
    // A replacement is one change, but its newcomers may first have had to become learners. Its heal then
    // makes each node a voter again, one after the other.
    if fault.is_before_heal(until) {
        (arrived.iter().collect(), false)
    } else {
        (arrived.iter().chain(removed).collect(), true)
    }
}

/// A period in which no fault, node or configuration changed.
#[derive(Clone, Debug, Default)]
pub struct StablePeriod {
    /// The start of the period.
    pub from: Time,
    /// The end of the period.
    pub until: Time,
    /// Whether no fault was being installed or healed during the period.
    pub settled: bool,
    /// Whether a fault was in force.
    pub disturbed: bool,
    /// Nodes whose processes run.
    pub running: BTreeSet<NodeId>,
    /// Nodes with a skewed clock, a faulty disk, lost data or too little CPU time.
    pub faulty: BTreeSet<NodeId>,
    /// The faulty nodes, once for each of their faults.
    faults: Vec<NodeId>,
    /// The nodes with a faulty disk, each with the delay of its syncs in milliseconds; `None` for a disk that
    /// fails.
    pub disks: BTreeMap<NodeId, Option<u64>>,
    /// Nodes that clients cannot reach.
    pub(crate) unreachable: BTreeSet<NodeId>,
    /// Links that carry no packets, as pairs of sender and receiver.
    cut: BTreeSet<(NodeId, NodeId)>,
    /// Links that lose packets, or delay them more than slightly.
    impaired_links: BTreeSet<(NodeId, NodeId)>,
    /// The sum of the slight delays, which make no node or link faulty.
    pub slight_delay: Time,
    /// Nodes that a fault has removed from the voters, or may have removed.
    removed: BTreeSet<NodeId>,
    /// Those of them that may not even be learners.
    pub outside: BTreeSet<NodeId>,
    /// The voters of each configuration that a running node may use; several during a membership change.
    configurations: Configurations,
    /// All nodes with their jobs.
    pub topology: Topology,
}

impl Health<'_> {
    /// Finds the stable periods that last longer than `length`.
    pub fn periods(&self, length: Time) -> Vec<StablePeriod> {
        let evidence = self.evidence;
        let faults: Vec<_> = self.fault_periods.iter().map(|acting| &acting.fault).collect();
        let traced = Traced::from_evidence(evidence);
        let changing = changing(evidence, &faults);

        // Collect the edges: the times at which one period ends and the next begins.
        let mut edges = BTreeSet::from([0, evidence.history.last_time()]);
        let stages =
            evidence.history.incidents().iter().filter(|(_, event)| matches!(event, Event::Stage { .. }));
        edges.extend(stages.map(|(_, event)| event.time()));
        edges.extend(changing.iter().flat_map(|&(from, until)| [from, until]));
        edges.extend(faults.iter().flat_map(|fault| [Some(fault.began), fault.ended]).flatten());
        for fault in faults.iter().filter(|fault| !fault.effect.removed.is_empty()) {
            edges.insert(fault.injected);
            edges.extend(fault.healing.into_iter().flat_map(<[Time; 2]>::from));
        }
        edges.extend(traced.configurations.values().flatten().map(|(at, _)| *at));

        // If a fault restarts a node repeatedly, these restarts do not start new periods.
        let steady = |node: NodeId, at: Time| {
            !faults.iter().any(|fault| {
                fault.touches(at, at)
                    && fault.effect.impaired.contains(&node)
                    && fault.effect.impaired_links.is_empty()
            })
        };
        let boots = traced.boots.iter().flat_map(|(&node, boots)| boots.iter().map(move |&at| (node, at)));
        edges.extend(boots.filter(|&(node, at)| steady(node, at)).map(|(_, at)| at));

        // The step of a clock wears off before its heal. This begins a period only if the rest is long enough
        // to be judged.
        for end in self.fault_periods.iter().map(|acting| acting.window.until) {
            if edges.range(end..).next().is_some_and(|next| next - end > length) {
                edges.insert(end);
            }
        }

        let edges: Vec<Time> =
            edges.into_iter().filter(|edge| *edge <= evidence.history.last_time()).collect();
        let period = |pair: &[Time]| {
            let (from, until) = (pair[0], pair[1]);
            let settled = !changing.iter().any(|&(began, ended)| began < until && ended > from);
            let inside = Window { from: from + 1, until: until - 1 };
            let mut period = StablePeriod { from, until, settled, ..StablePeriod::default() };
            period.fill(evidence, self.in_force(inside), &traced);
            period
        };
        edges.windows(2).filter(|pair| pair[1] - pair[0] > length).map(period).collect()
    }
}

impl StablePeriod {
    /// Returns the state of a cluster under faults with these effects. `election` is the election timeout.
    pub fn under(topology: &Topology, effects: &[FaultEffect], election: Time) -> Self {
        let mut period = Self {
            running: topology.all().into_iter().collect(),
            topology: topology.clone(),
            ..Self::default()
        };
        for effect in effects {
            period.add(effect, &Impact::new(effect, period.slight_delay, election));
            period.removed = &(&period.removed - &effect.arrived) | &effect.removed;
        }
        period
            .configurations
            .insert(&topology.voters().into_iter().collect::<BTreeSet<_>>() - &period.removed);
        period
    }

    /// Returns this state if a majority must also be one of the voters of `other`.
    #[must_use]
    pub fn joint_with(mut self, other: Self) -> Self {
        self.removed = &self.removed & &other.removed;
        self.configurations.extend(other.configurations);
        self
    }

    /// Adds the effects of a fault, except those on the members.
    fn add(&mut self, effect: &FaultEffect, impact: &Impact) {
        self.disturbed = true;
        self.slight_delay += impact.slight_delay;
        self.running.retain(|node| !impact.halted.contains(node));
        self.disks.extend(
            effect.faulty_disk.intersection(&impact.degraded).map(|&node| (node, effect.sync_delay_ms)),
        );
        self.cut.extend(&impact.cut);
        self.unreachable.extend(&effect.unreachable);
        // A request over a bad link can time out at a node that serves. The node still owes everything to its
        // peers.
        if impact.slight_delay == 0 {
            self.unreachable.extend(&effect.impaired_clients);
        }
        self.impaired_links.extend(&impact.slow);
        self.faults.extend(&impact.degraded);
        self.faulty.extend(&impact.degraded);
    }

    /// Fills in the state of a period that has only its times, from the faults in force and the traces.
    fn fill<'a>(
        &mut self,
        evidence: &Evidence,
        in_force: impl Iterator<Item = &'a FaultPeriod> + Clone,
        traced: &Traced,
    ) {
        self.topology = evidence.expectations.topology();
        self.running = self.topology.all().into_iter().collect();

        for FaultPeriod { fault, impact, .. } in in_force.clone() {
            let is_healed = fault.healing.is_some_and(|(_, healed)| healed <= self.from);
            if !is_healed {
                self.add(&fault.effect, impact);
                self.add_removed_voters(fault);
            }
            self.add_outsiders(fault);
        }

        // The configurations in the traces take precedence over those that the faults make possible.
        let known = self.running.iter().filter_map(|node| traced.configuration(*node, self.from));
        self.configurations = known.cloned().collect();
        if self.configurations.is_empty() {
            let faults = in_force.map(|period| &period.fault);
            self.configurations = possible_voters(&self.topology.voters(), faults, self.from, self.until);
        }
    }

    fn add_removed_voters(&mut self, fault: &Disturbance) {
        let FaultEffect { removed, arrived, .. } = &fault.effect;
        self.removed.retain(|node| !arrived.contains(node));

        // Until a replacement is certain, the nodes that leave count towards the old majority.
        let is_certain =
            fault.removed_at().is_some_and(|at| at <= self.from) && fault.is_known_until(self.until);
        let is_open_replacement = !arrived.is_empty() && !is_certain && fault.is_before_heal(self.until);
        if !is_open_replacement {
            self.removed.extend(removed);
        }
    }

    /// Adds the nodes that may not even be learners because of a fault.
    fn add_outsiders(&mut self, fault: &Disturbance) {
        let FaultEffect { removed, arrived, learners, .. } = &fault.effect;
        if !fault.has_removed(self.from, self.until) {
            self.outside.extend(arrived);
        }
        // A removed node is back as a learner only when the injection is complete.
        if self.from < fault.injected {
            self.outside.extend(removed);
        } else {
            self.outside.extend(removed.difference(learners));
        }
    }

    /// Returns whether both nodes run and receive each other's packets.
    pub fn connected(&self, one: NodeId, other: NodeId) -> bool {
        self.receives_from(one, other) && self.receives_from(other, one)
    }

    /// Returns whether both nodes are connected by links that are not impaired.
    pub fn well_connected(&self, one: NodeId, other: NodeId) -> bool {
        self.connected(one, other)
            && !self.impaired_links.contains(&(one, other))
            && !self.impaired_links.contains(&(other, one))
    }

    /// Returns whether the node sends or receives packets over an impaired link.
    pub fn has_impaired_link(&self, node: NodeId) -> bool {
        self.impaired_links
            .iter()
            .any(|&(from, to)| (from == node || to == node) && self.receives_from(to, from))
    }

    /// Returns whether there is a [serving majority](Self::serving_majority), and clients can reach all of
    /// its nodes.
    pub fn spares_majority(&self) -> bool {
        self.serving_majority().is_some_and(|nodes| nodes.is_disjoint(&self.unreachable))
    }

    /// Returns whether even a perfect system could acknowledge a write: a node could lead, and clients can
    /// reach it or a node that is connected with it.
    pub fn allows_service(&self) -> bool {
        let takes_requests =
            |leader| self.running.iter().any(|&node| self.serves(node) && self.connected(node, leader));
        !self.disturbed || self.possible_leaders().any(takes_requests)
    }

    /// Returns whether both nodes run and `node` receives the packets of `from`.
    pub fn receives_from(&self, node: NodeId, from: NodeId) -> bool {
        self.running.contains(&node) && self.running.contains(&from) && !self.cut.contains(&(from, node))
    }

    /// Returns whether the given nodes are a majority of the voters in every configuration in use.
    pub(crate) fn is_majority(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let of = |voters: &BTreeSet<NodeId>| 2 * voters.intersection(nodes).count() > voters.len();
        self.configurations.iter().all(of)
    }

    /// Returns whether the node votes in every configuration in use. A removed node may not know of its
    /// removal.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.configurations.iter().all(|voters| voters.contains(&node))
    }

    /// Returns the running members that are connected with a majority, even if they have faults such as a
    /// skewed clock.
    pub fn could_lead(&self) -> impl Iterator<Item = NodeId> {
        self.running_members().filter(|&node| self.reaches_majority(node))
    }

    pub(crate) fn reaches_majority(&self, node: NodeId) -> bool {
        self.is_majority(&self.running.iter().copied().filter(|&other| self.connected(node, other)).collect())
    }

    /// Like [`Self::could_lead`], but a majority in one of the configurations suffices.
    pub fn possible_leaders(&self) -> impl Iterator<Item = NodeId> {
        self.running_members().filter(|&node| !self.lacks_majority(node))
    }

    fn running_members(&self) -> impl Iterator<Item = NodeId> {
        self.topology.members().into_iter().filter(|node| self.running.contains(node))
    }

    /// Returns whether the node is not connected with a majority in any configuration in use.
    pub fn lacks_majority(&self, node: NodeId) -> bool {
        self.configurations.iter().all(|voters| {
            2 * voters.iter().filter(|&&voter| self.connected(node, voter)).count() <= voters.len()
        })
    }

    /// Returns whether the disk of the node is its only fault.
    pub fn has_only_faulty_disk(&self, node: NodeId) -> bool {
        self.disks.contains_key(&node) && self.faults.iter().filter(|&&faulty| faulty == node).count() == 1
    }

    /// Returns whether two nodes that are cut off from each other both exchange packets with a third node.
    pub fn is_partially_partitioned(&self) -> bool {
        let linked = |one, other| self.receives_from(one, other) || self.receives_from(other, one);
        self.cut
            .iter()
            .any(|&(from, to)| self.running.iter().any(|&third| linked(from, third) && linked(to, third)))
    }

    /// Returns a node that is connected with all voters, if no node is faulty. It receives the entries of any
    /// leader, so its log is up to date, and it can be elected.
    pub fn centre(&self) -> Option<NodeId> {
        if !self.faulty.is_empty() || !self.impaired_links.is_empty() {
            return None;
        }
        if self.configurations.iter().any(|voters| !voters.is_disjoint(&self.removed)) {
            return None;
        }
        let reaches_all =
            |node: &NodeId| self.configurations.iter().flatten().all(|&other| self.connected(*node, other));
        self.running.iter().copied().filter(|&node| self.is_voter(node)).find(reaches_all)
    }

    /// Like [`Self::serving_majority`], but with all voters, if one of them is a [centre](Self::centre).
    pub fn star(&self) -> Option<BTreeSet<NodeId>> {
        self.centre()?;
        self.with_other_groups(&self.running & &self.topology.voters().into_iter().collect::<BTreeSet<_>>())
    }

    /// Returns a connected majority, and the nodes of other groups that it can use; `None` if they cannot
    /// serve clients.
    pub fn serving_majority(&self) -> Option<BTreeSet<NodeId>> {
        self.with_other_groups(self.connected_majority()?)
    }

    /// Adds each healthy node without a vote that is well connected with all nodes so far. A description does
    /// not say which links a system uses, so all must work.
    fn with_other_groups(&self, mut nodes: BTreeSet<NodeId>) -> Option<BTreeSet<NodeId>> {
        for &node in self.topology.0.iter().filter(|group| !group.votes).flat_map(|group| &group.nodes) {
            let is_healthy = !self.faulty.contains(&node) && !self.removed.contains(&node);
            if is_healthy && nodes.iter().all(|&other| self.well_connected(node, other)) {
                nodes.insert(node);
            }
        }
        self.topology.suffices(&nodes).then_some(nodes)
    }

    /// Returns a connected majority of the voters: all its nodes run, are connected with each other, and have
    /// no other fault. Returns `None` if the search finds no connected majority.
    pub fn connected_majority(&self) -> Option<BTreeSet<NodeId>> {
        let free = self.running.difference(&self.faulty).copied().filter(|node| !self.removed.contains(node));
        let free = free.filter(|node| self.configurations.iter().any(|voters| voters.contains(node)));
        let mut sets = 0;
        self.connected_among(free.collect(), &mut sets)
    }

    /// Searches for a connected majority among `nodes`. The search tries two cases for the node with the most
    /// cut links: a majority that contains this node, and a majority that does not.
    fn connected_among(&self, nodes: BTreeSet<NodeId>, sets: &mut usize) -> Option<BTreeSet<NodeId>> {
        *sets += 1;
        if *sets > SETS_MAX || !self.is_majority(&nodes) {
            return None;
        }
        let cuts = |node: NodeId| nodes.iter().filter(|&&other| !self.well_connected(node, other)).count();
        let (cuts, worst) = nodes.iter().map(|&node| (cuts(node), node)).max()?;
        if cuts == 0 {
            return Some(nodes);
        }
        let with = nodes.iter().copied().filter(|&other| self.well_connected(worst, other)).collect();
        let without = nodes.iter().copied().filter(|&other| other != worst).collect();
        self.connected_among(with, sets).or_else(|| self.connected_among(without, sets))
    }

    /// Returns whether the node is a server that runs, and clients can reach it.
    pub fn serves(&self, node: NodeId) -> bool {
        self.running.contains(&node)
            && !self.unreachable.contains(&node)
            && self.topology.group_of(node).is_some_and(|group| group.serves)
    }

    /// Returns whether the node must serve clients: there is a connected majority, and the node is connected
    /// with every node that could lead. A node that receives messages from a faulty node does not have to
    /// serve clients, because the effect of these messages is unknown.
    pub fn must_serve(&self, node: NodeId) -> bool {
        let disturbs = |other: &NodeId| self.receives_from(node, *other);
        self.settled
            && self.serves(node)
            && !self.running.intersection(&self.faulty).any(disturbs)
            && self.running.iter().all(|&other| !self.has_impaired_link(other) || !disturbs(&other))
            && !self.outside.contains(&node)
            && self.possible_leaders().all(|leader| self.connected(node, leader))
            && self
                .serving_majority()
                .is_some_and(|nodes| nodes.contains(&node) || self.topology.voters().contains(&node))
    }
}

/// Returns the periods in which faults were being installed or healed, except changes of members.
fn changing(evidence: &Evidence, faults: &[&Disturbance]) -> Vec<(Time, Time)> {
    let changes_members = |index| {
        faults.iter().any(|fault| {
            !fault.effect.removed.is_empty() && (fault.event == index || fault.heal == Some(index))
        })
    };
    let changing = |event: &Event| match event {
        Event::Fault { action: FaultAction::Inject, receipt, .. } if receipt.outcome == Outcome::Skipped => {
            None
        }
        // A slow disk acts at once, but its proof takes as long as a sync.
        Event::Fault { effect, .. } if effect.sync_delay_ms.is_some() => None,
        Event::Fault { began, time, .. } => Some((*began, *time)),
        _ => None,
    };
    evidence
        .history
        .incidents()
        .iter()
        .filter(|(index, _)| !changes_members(*index))
        .filter_map(|(_, event)| changing(event))
        .collect()
}

/// The boots and configurations that the nodes' traces contain, with times on the clock of the history.
struct Traced {
    boots: BTreeMap<NodeId, Vec<Time>>,
    /// The voters in the configuration of each node, with the time of each change.
    configurations: BTreeMap<NodeId, Vec<(Time, BTreeSet<NodeId>)>>,
}

impl Traced {
    fn from_evidence(evidence: &Evidence) -> Self {
        let mut traced = Self { boots: BTreeMap::new(), configurations: BTreeMap::new() };
        for (place, event) in evidence.events() {
            let at = evidence.time(place);
            match event {
                TraceEvent::Boot { .. } => traced.boots.entry(place.node()).or_default().push(at),
                // A new node knows no voters until a leader sends it a configuration.
                TraceEvent::Members { voters, .. } if !voters.is_empty() => {
                    let known = traced.configurations.entry(place.node()).or_default();
                    let voters: BTreeSet<NodeId> = voters.iter().copied().collect();
                    if known.last().is_none_or(|(_, last)| *last != voters) {
                        known.push((at, voters));
                    }
                }
                _ => {}
            }
        }
        traced
    }

    fn configuration(&self, node: NodeId, at: Time) -> Option<&BTreeSet<NodeId>> {
        let known = self.configurations.get(&node)?;
        known.iter().rfind(|(from, _)| *from <= at).map(|(_, voters)| voters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a period with `size` nodes in which the given pairs of nodes are not connected.
    fn period(size: u16, pairs: &[(u16, u16)]) -> StablePeriod {
        let nodes: BTreeSet<NodeId> = (1..=size).map(NodeId).collect();
        let both_ways =
            |&(one, other): &(u16, u16)| [(NodeId(one), NodeId(other)), (NodeId(other), NodeId(one))];
        StablePeriod {
            topology: Topology::alike(&nodes.clone().into_iter().collect::<Vec<_>>()),
            running: nodes.clone(),
            configurations: BTreeSet::from([nodes]),
            cut: pairs.iter().flat_map(both_ways).collect(),
            ..StablePeriod::default()
        }
    }

    fn majority(period: &StablePeriod) -> Vec<u16> {
        period.connected_majority().into_iter().flatten().map(|node| node.0).collect()
    }

    #[test]
    fn an_old_leader_behind_a_middle_node_leaves_three_that_are_connected() {
        // n1 is connected only with n2, and n5 is not connected with any node.
        let cuts = [(1, 3), (1, 4), (1, 5), (2, 5), (3, 5), (4, 5)];
        assert_eq!(majority(&period(5, &cuts)), [2, 3, 4]);
    }

    #[test]
    fn a_star_is_no_connected_majority_but_its_middle_could_lead() {
        let star = period(5, &[(1, 2), (1, 4), (1, 5), (2, 4), (2, 5), (4, 5)]);
        assert_eq!(majority(&star), Vec::<u16>::new());
        assert_eq!(star.could_lead().collect::<Vec<_>>(), [NodeId(3)]);
    }

    #[test]
    fn a_link_cut_one_way_is_no_connection() {
        let mut one_way = period(3, &[(1, 3)]);
        one_way.cut.insert((NodeId(1), NodeId(2)));
        assert_eq!(majority(&one_way), [2, 3]);
        assert!(one_way.receives_from(NodeId(1), NodeId(2)) && !one_way.receives_from(NodeId(2), NodeId(1)));
    }

    #[test]
    fn two_halves_of_a_large_cluster_are_searched_quickly() {
        let halves = (1..=49).flat_map(|one| (50..=99).map(move |other| (one, other))).collect::<Vec<_>>();
        assert_eq!(majority(&period(99, &halves)), (50..=99).collect::<Vec<_>>());
    }

    #[test]
    fn a_majority_must_be_one_in_every_configuration_in_use() {
        let mut changing = period(4, &[(1, 4), (2, 4), (3, 4)]);
        assert_eq!(majority(&changing), [1, 2, 3]);
        changing.configurations.insert([NodeId(3), NodeId(4)].into());
        assert_eq!(majority(&changing), Vec::<u16>::new());
        assert_eq!(changing.possible_leaders().count(), 3);
    }
}

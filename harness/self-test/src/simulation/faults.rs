//! Applies the [`FaultModel`] of a fault to the simulated cluster, and heals it.
//!
//! Faults may overlap. So after each injection and heal, the state of links, CPUs and clients is computed
//! again from all faults in force.

use std::collections::BTreeSet;
use std::time::Duration;

use evidence::history::{FaultEffect, NodeId, Outcome, Time};
use nemesis::faults::FaultModel;
use raft_kv::failpoint::USUAL;
use raft_kv::raft::Envelope;
use rand::seq::IndexedRandom;
use sandbox::disk::{self, DiskAction, RuleId};
use sandbox::net::{Endpoint, Link, Rule};

use super::agenda::{SECOND, nanos};
use super::clients::ClientAccess;
use super::disk::FlippedBit;
use super::world::{World, index};

/// The time within which a disk must reach the operation at which it loses power.
const OPERATION_WITHIN: Time = 3 * SECOND;

/// The time within which a transfer succeeds, if it does.
const TRANSFER_WITHIN: Time = SECOND / 2;

/// A fault that is in force, or whose injection is in progress.
pub(super) struct Active {
    model: FaultModel,
    targets: Vec<NodeId>,
    began: Time,
    /// The time from `began` until the injection was last continued.
    waited: Duration,
    effect: FaultEffect,
    rules: Vec<(NodeId, RuleId)>,
    flips: Vec<(NodeId, FlippedBit)>,
    /// The targets whose removal the cluster has applied.
    removed: BTreeSet<NodeId>,
    /// The messages that later ones overtake, with their links.
    overtaken: Vec<(Link, Envelope)>,
}

pub(super) enum InjectionState {
    Waiting,
    Ended(Outcome, &'static str),
}

const APPLIED: InjectionState = InjectionState::Ended(Outcome::Installed, "applied");

impl Active {
    /// The links that the fault affects, each with its rule.
    fn links(&self) -> impl Iterator<Item = (Link, Rule)> {
        let links = match &self.model {
            FaultModel::Links(links, rule) => Some((links, *rule)),
            FaultModel::Ramp(links, rule, ramp) => Some((links, rule.ramped(self.waited, *ramp))),
            FaultModel::CutInTurn(first, ..) => Some((first, Rule::BLOCK)),
            _ => None,
        };
        links.into_iter().flat_map(|(links, rule)| links.iter().map(move |&link| (link, rule)))
    }

    /// The links on which messages wait because of the fault.
    fn scripted_links(&self) -> Option<&BTreeSet<Link>> {
        match &self.model {
            FaultModel::Hold(links) => Some(links),
            FaultModel::Overtake(links, _) if self.overtaken.is_empty() => Some(links),
            _ => None,
        }
    }

    fn note_links(&mut self) {
        let mut effect = std::mem::take(&mut self.effect);
        for (link, rule) in self.links() {
            match (link.from, link.to) {
                (Endpoint::Node(from), Endpoint::Node(to)) if rule.block => effect.cut.extend([(from, to)]),
                (Endpoint::Node(from), Endpoint::Node(to)) => {
                    effect.impaired.extend([from, to]);
                    effect.impaired_links.insert((from, to));
                    effect.packet_delay_ms = rule.delay_ms();
                }
                // Simulated clients send no packets, so any rule on their links cuts them off.
                (Endpoint::Node(node), Endpoint::Harness) | (Endpoint::Harness, Endpoint::Node(node)) => {
                    effect.unreachable.extend([node]);
                }
                (Endpoint::Harness, Endpoint::Harness) => {}
            }
        }
        self.effect = effect;
    }
}

impl World {
    /// Begins an injection, and returns its index in [`World::faults`].
    pub(super) fn inject(&mut self, model: FaultModel, targets: &[NodeId]) -> usize {
        let (effect, rules, flips, removed, overtaken) = Default::default();
        let began = self.shared.agenda.now;
        let waited = Duration::ZERO;
        let mut active = Active {
            model,
            targets: targets.to_vec(),
            began,
            waited,
            effect,
            rules,
            flips,
            removed,
            overtaken,
        };
        targets.iter().for_each(|&node| self.affect(node, &mut active));
        self.faults.push(Some(active));
        self.update();
        self.faults.len() - 1
    }

    /// Makes the changes of a fault that need no waiting.
    fn affect(&mut self, node: NodeId, Active { model, effect, rules, flips, .. }: &mut Active) {
        let machine = &mut self.machines[index(node)];
        let shared = &mut self.shared;
        let affected = match &*model {
            FaultModel::Kill => {
                machine.kill(shared);
                &mut effect.down
            }
            FaultModel::Stop => {
                machine.stop(shared);
                for client in &mut self.clients {
                    if client.node == node {
                        client.run(machine, shared);
                    }
                }
                &mut effect.down
            }
            FaultModel::Reset(links) => {
                shared.network.reset(links);
                effect.impaired.extend(self.nodes());
                return;
            }
            FaultModel::Hold(_) | FaultModel::Overtake(..) => {
                for nodes in [&mut effect.driven, &mut effect.skewed, &mut effect.impaired] {
                    nodes.extend(self.nodes());
                }
                return;
            }
            FaultModel::Pause => &mut effect.stopped,
            FaultModel::PauseClients => &mut effect.unreachable,
            FaultModel::Slow(_) => &mut effect.impaired,
            FaultModel::Restart => {
                self.restart(node);
                &mut effect.impaired
            }
            FaultModel::Clocks(changes) => {
                for &(clock, change) in changes {
                    machine.set_clock(clock, Some(change), shared);
                }
                effect.only_time_of_day =
                    changes.iter().all(|&(clock, _)| clock == sandbox::time::Clock::Realtime);
                effect.clock_step_ms = sandbox::time::step_ms(changes.iter().copied());
                effect.clock_rate_percent =
                    sandbox::time::rate_percent(changes.iter().map(|&(_, change)| change));
                &mut effect.skewed
            }
            FaultModel::Remove | FaultModel::Demote | FaultModel::Wipe => &mut effect.removed,
            FaultModel::Disk(rule) => {
                rules.push((node, machine.disk.lock().rules.arm(rule.clone())));
                effect.sync_delay_ms = rule.delay_ms();
                &mut effect.faulty_disk
            }
            FaultModel::BitFlip(pattern, spared) => {
                machine.kill(shared);
                let flipped = machine.disk.lock().flip(pattern, *spared as usize, &mut shared.rng);
                flips.extend(flipped.map(|flip| (node, flip)));
                effect.corrupted.insert(node);
                self.revive(node);
                &mut effect.faulty_disk
            }
            FaultModel::CrashAt { point, nth, .. } => {
                let usual = USUAL.choose(&mut shared.rng).expect("there are failpoints").name;
                return machine.failpoints.arm(format!("{}=crash@{nth}", point.as_deref().unwrap_or(usual)));
            }
            FaultModel::PowerLoss { after, .. } => {
                if let Some((rule, _)) = after {
                    rules.push((node, machine.disk.lock().rules.arm(rule.clone())));
                }
                return;
            }
            FaultModel::Links(..)
            | FaultModel::Ramp(..)
            | FaultModel::CutInTurn(..)
            | FaultModel::Transfer { .. } => return,
            FaultModel::AskToRemove => {
                effect.abandoned = true;
                self.remove(node);
                &mut effect.removed
            }
            FaultModel::Abandoned(model) if matches!(**model, FaultModel::Remove) => {
                effect.abandoned = true;
                &mut effect.removed
            }
            FaultModel::Abandoned(_) => return,
        };
        affected.insert(node);
    }

    /// Continues an injection. If `may_wait` is false, the injection ends.
    pub(super) fn continue_injection(&mut self, fault: usize, may_wait: bool) -> InjectionState {
        let mut active = self.faults[fault].take().expect("the fault is not healed yet");
        let progress = self.advance(&mut active, may_wait);
        let has_changed =
            matches!(progress, InjectionState::Ended(..)) || matches!(active.model, FaultModel::Ramp(..));
        self.faults[fault] = Some(active);
        if has_changed {
            self.update();
        }
        progress
    }

    fn advance(&mut self, active: &mut Active, may_wait: bool) -> InjectionState {
        let waited = self.shared.agenda.now - active.began;
        active.waited = Duration::from_nanos(waited);
        let wait = |limit, outcome, seen| {
            if may_wait && waited < limit {
                InjectionState::Waiting
            } else {
                InjectionState::Ended(outcome, seen)
            }
        };
        let Active { targets, effect, rules, overtaken, .. } = active;
        match &active.model {
            FaultModel::CutInTurn(_, lag, _) | FaultModel::Ramp(_, _, lag)
                if may_wait && waited < nanos(*lag) =>
            {
                return InjectionState::Waiting;
            }
            FaultModel::CutInTurn(_, _, then) => {
                // The effect lists only the links of the second cut. The first cut has delayed messages, so
                // all nodes are impaired.
                effect.impaired.extend(self.nodes());
                active.model = FaultModel::Links(then.clone(), Rule::BLOCK);
            }
            FaultModel::Overtake(links, limit) => {
                for &link in links {
                    let waiting =
                        self.shared.network.waiting(link, self.shared.agenda.now).map(std::mem::take);
                    overtaken.extend(waiting.into_iter().flatten().map(|envelope| (link, envelope)));
                }
                if overtaken.is_empty() {
                    return wait(nanos(*limit), Outcome::Skipped, "no message was sent");
                }
            }
            FaultModel::CrashAt { wait: limit, .. } => {
                let has_crashed = self.keep_crashed_down(targets, active.began, effect);
                if !has_crashed {
                    return wait(nanos(*limit), Outcome::Skipped, "no target reached the failpoint");
                }
            }
            FaultModel::PowerLoss { after, mode, unsynced } => {
                let hits = rules
                    .iter()
                    .map(|&(node, rule)| self.machines[index(node)].disk.lock().rules.hits(rule))
                    .max();
                let progress =
                    wait(OPERATION_WITHIN, Outcome::Skipped, "no target reached the disk operation");
                if hits < after.as_ref().map(|(_, needed)| *needed)
                    && (hits == Some(0) || matches!(progress, InjectionState::Waiting))
                {
                    return progress;
                }
                for &node in &*targets {
                    let machine = &mut self.machines[index(node)];
                    machine.kill(&mut self.shared);
                    effect.down.insert(node);
                    if let Some(unsynced) = *unsynced
                        && machine.disk.lock().lose_power(*mode, unsynced, &mut self.shared.rng)
                    {
                        effect.lost_unsynced.insert(node);
                    }
                }
            }
            FaultModel::Remove | FaultModel::Demote | FaultModel::Wipe => {
                let is_applied = self.change_members(active);
                if !is_applied {
                    return wait(Time::MAX, Outcome::Indeterminate, "the cluster has not applied the change");
                }
            }
            FaultModel::AskToRemove => {
                if !targets.iter().all(|&node| self.has_suffrage(node, None)) {
                    return wait(Time::MAX, Outcome::Installed, "the request is still open");
                }
                effect.abandoned = false;
            }
            FaultModel::Abandoned(model) => {
                if self.continue_request(model, targets, waited) {
                    return InjectionState::Ended(Outcome::Indeterminate, "the request has taken effect");
                }
                return wait(Time::MAX, Outcome::Installed, "the request was abandoned");
            }
            FaultModel::Transfer { from, to } if !self.transfer(from, to) => {
                return wait(Time::MAX, Outcome::Indeterminate, "no other node has become the leader");
            }
            _ => {}
        }
        active.note_links();
        APPLIED
    }

    /// Returns whether a target has crashed since `began`. If so, disarms the failpoints, and keeps the
    /// crashed nodes down.
    fn keep_crashed_down(&mut self, targets: &[NodeId], began: Time, effect: &mut FaultEffect) -> bool {
        for &node in targets {
            if self.machines[index(node)].crashed_at >= Some(began) {
                effect.down.insert(node);
            }
        }
        if effect.down.is_empty() {
            return false;
        }
        for &node in targets {
            self.machines[index(node)].failpoints.arm(String::new());
        }
        // The heal of another fault may have started the node again.
        for &node in &effect.down {
            self.machines[index(node)].kill(&mut self.shared);
        }
        true
    }

    /// Continues to remove, demote or wipe the targets. Returns whether the cluster has applied all changes.
    fn change_members(&mut self, Active { model, targets, effect, removed, .. }: &mut Active) -> bool {
        let is_demotion = matches!(model, FaultModel::Demote);
        for &node in &*targets {
            if !removed.contains(&node) && !self.remove(node) {
                return false;
            }
            removed.insert(node);
            if is_demotion && !self.make_learner(node) {
                return false;
            }
        }
        if is_demotion {
            effect.learners.extend(targets.iter().copied());
        }
        if matches!(model, FaultModel::Wipe) {
            for &node in &*targets {
                let machine = &mut self.machines[index(node)];
                machine.kill(&mut self.shared);
                machine.disk.lock().wipe();
                machine.settings.joins = true;
                effect.down.insert(node);
                effect.wiped.insert(node);
            }
        }
        true
    }

    /// Continues a transfer or a removal that is meant to be abandoned. Returns whether it has taken effect
    /// all the same.
    fn continue_request(&mut self, request: &FaultModel, targets: &[NodeId], waited: Time) -> bool {
        let FaultModel::Transfer { from, to } = request else {
            return targets.iter().any(|&node| self.remove(node));
        };
        if waited == 0 {
            self.transfer(from, to);
        }
        // Later, the others may elect the successor by themselves.
        self.leader().is_some_and(|leader| to.contains(&leader)) && waited < TRANSFER_WITHIN
    }

    pub(super) fn effect(&self, fault: usize) -> FaultEffect {
        self.faults[fault].as_ref().expect("the fault is not healed yet").effect.clone()
    }

    /// Undoes a fault, except for changes of the membership.
    pub(super) fn heal(&mut self, fault: usize) {
        let Active { model, targets, rules, flips, effect, overtaken, .. } =
            self.faults[fault].take().expect("a fault is healed once");
        for (link, envelope) in overtaken {
            if let Some(waiting) = self.shared.network.waiting(link, self.shared.agenda.now) {
                waiting.push_back(envelope);
            }
        }
        for (node, rule) in rules {
            self.machines[index(node)].disk.lock().rules.disarm(rule);
        }
        for (node, flip) in flips {
            self.machines[index(node)].kill(&mut self.shared);
            self.machines[index(node)].disk.lock().flip_back(flip);
        }
        for node in targets {
            if let FaultModel::CrashAt { .. } = model {
                self.machines[index(node)].failpoints.arm(String::new());
            }
            if matches!(model, FaultModel::Clocks(_)) && !self.is_skewed(node) {
                let machine = &mut self.machines[index(node)];
                sandbox::time::Clock::ALL
                    .into_iter()
                    .for_each(|clock| machine.set_clock(clock, None, &mut self.shared));
            }
        }
        self.update();
        effect.down.union(&effect.faulty_disk).for_each(|&node| self.revive(node));
    }

    /// Starts a node, unless it runs or a fault keeps it down.
    pub(super) fn revive(&mut self, node: NodeId) {
        if !self.faults.iter().flatten().any(|fault| fault.effect.down.contains(&node)) {
            self.machines[index(node)].start(&mut self.shared);
        }
    }

    /// Repeats the action of a fault.
    pub(super) fn repeat_fault(&mut self, fault: usize) {
        match self.faults[fault].as_ref().expect("the fault is not healed yet") {
            Active { model: FaultModel::Reset(links), .. } => self.shared.network.reset(links),
            active => active.effect.impaired.clone().into_iter().for_each(|node| self.restart(node)),
        }
    }

    fn restart(&mut self, node: NodeId) {
        self.machines[index(node)].kill(&mut self.shared);
        self.revive(node);
    }

    fn update_scripted_links(&mut self) {
        let links = self.faults.iter().flatten().filter_map(Active::scripted_links).flatten();
        let links: BTreeSet<_> = links.copied().collect();
        self.shared.is_scripted = !links.is_empty();
        for envelope in self.shared.network.set_scripted(&links) {
            let machine = &mut self.machines[envelope.to as usize - 1];
            machine.receive(envelope);
            machine.run(&mut self.shared);
        }
    }

    /// Whether a fault changes a clock of this node.
    pub(super) fn is_skewed(&self, node: NodeId) -> bool {
        let skews =
            |fault: &Active| matches!(fault.model, FaultModel::Clocks(_)) && fault.targets.contains(&node);
        self.faults.iter().flatten().any(skews)
    }

    /// Computes the state of links, CPUs, disks and clients from the faults in force.
    fn update(&mut self) {
        self.update_scripted_links();
        let Self { shared, machines, clients, faults, .. } = self;
        let rules = faults.iter().flatten().flat_map(Active::links).filter_map(|(link, rule)| {
            match (link.from, link.to) {
                (Endpoint::Node(from), Endpoint::Node(to)) => Some((index(from), index(to), rule)),
                _ => None,
            }
        });
        shared.network.set_rules(rules, &mut shared.agenda);
        for machine in machines {
            let node = machine.devices.tracer.node;
            let mut cpu_percent = 100;
            let mut sync_delay = 0;
            let mut access = ClientAccess::Open;
            for fault in faults.iter().flatten().filter(|fault| fault.targets.contains(&node)) {
                match fault.model {
                    FaultModel::Pause => cpu_percent = 0,
                    FaultModel::Slow(percent) => cpu_percent = percent.min(cpu_percent),
                    FaultModel::Disk(disk::DiskRule { action: DiskAction::Delay(delay), .. }) => {
                        sync_delay = nanos(delay).max(sync_delay);
                    }
                    FaultModel::PauseClients => access = ClientAccess::Paused,
                    _ if fault.effect.unreachable.contains(&node) => access = ClientAccess::Cut,
                    _ => {}
                }
            }
            machine.set_speed(cpu_percent, sync_delay, shared);
            shared.access[index(node)] = access;
            for client in clients.iter_mut().filter(|client| client.node == node && client.access != access) {
                client.access = access;
                client.run(machine, shared);
            }
        }
    }
}

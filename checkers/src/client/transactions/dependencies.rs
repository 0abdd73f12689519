//! The dependencies between transactions, as a graph of the starts and commits of the transactions.
//!
//! Besides starts and commits, the graph has helper nodes. For example, a chain of nodes stands for real
//! time, so the number of edges grows linearly with the number of transactions.

use std::collections::HashMap;

use super::observed::{Observations, ReadId, VersionId, Versions};
use super::rules::{LevelRules, Visibility};
use super::transaction::{Key, TransactionId, Transactions};
use crate::client::graph::{CycleEdge, Graph};

/// Two versions of the same key, the earlier one first.
pub(super) type VersionPair = (VersionId, VersionId);

/// The reason why one transaction must come before another transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dependency {
    /// Both transactions wrote the same key.
    WriteWrite { earlier: VersionId, later: VersionId },
    /// The later transaction read a version that the earlier one had installed.
    WriteRead { version: VersionId, read: ReadId },
    /// The earlier transaction read an older version than the one that the later transaction installed.
    ReadWrite { read: ReadId, missed: VersionId },
    /// One process invoked both transactions, the earlier transaction first.
    Process,
    /// The earlier transaction completed before the later transaction was invoked.
    RealTime,
}

/// The label of an edge between two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Edge {
    label: Label,
    /// Whether the transaction at the end of the edge sees what the beginning of the edge sees.
    pub(super) visible: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Label {
    /// The complete reason, or its first part if the edge leads to a helper node.
    Reason(Dependency),
    /// An edge from a helper node, which completes the reason of a missed version.
    Missed(VersionId),
    /// An edge from a helper node, which completes the reason of a read.
    ReadBy(ReadId),
    /// An edge without a reason of its own.
    Link,
}

pub(super) struct Dependencies {
    pub(super) graph: Graph<Edge>,
    /// The transaction that each node belongs to. `None` for helper nodes.
    pub(super) owners: Vec<Option<TransactionId>>,
    one_point: bool,
    /// For each read, the node that sees all transactions whose versions the read must not miss.
    pub(super) tested: Vec<Option<usize>>,
}

impl Dependencies {
    /// Builds the graph of a level. `pairs` orders appends that no read returned.
    pub(super) fn new(
        transactions: &Transactions,
        observed: &Observations,
        pairs: &[VersionPair],
        rules: LevelRules,
    ) -> Dependencies {
        let count = transactions.list.len();
        let nodes = if rules.one_point { count } else { 2 * count };
        let owner = |node| Some(if rules.one_point { node } else { node / 2 });
        let dependencies = Dependencies {
            graph: Graph::new(nodes),
            owners: (0..nodes).map(owner).collect(),
            one_point: rules.one_point,
            tested: Vec::new(),
        };

        let mut builder = Builder { dependencies, transactions, observed, rules };
        builder.add_transactions();
        builder.add_versions();
        if rules.reads {
            builder.add_reads();
        }
        if rules.anti_dependencies {
            builder.add_missed();
        }
        for &(earlier, later) in pairs {
            builder.add_pair(earlier, later);
        }
        builder.add_sessions();
        if rules.real_time {
            builder.add_real_time();
        }

        builder.dependencies
    }

    pub(super) fn start(&self, transaction: TransactionId) -> usize {
        if self.one_point { transaction } else { 2 * transaction }
    }

    pub(super) fn commit(&self, transaction: TransactionId) -> usize {
        if self.one_point { transaction } else { 2 * transaction + 1 }
    }

    /// Returns the transactions of each strongly connected component.
    pub(super) fn components(&self) -> Vec<Vec<TransactionId>> {
        let transactions =
            |nodes: Vec<usize>| nodes.into_iter().filter_map(|node| self.owners[node]).collect();
        self.graph.components().into_iter().map(transactions).collect()
    }

    /// Returns whether an edge begins a new dependency.
    pub(super) fn begins(&self, from: usize, edge: Edge) -> bool {
        self.owners[from].is_some() && matches!(edge.label, Label::Reason(_))
    }

    /// Converts a path between nodes to dependencies between transactions.
    pub(super) fn cycle_edges(&self, path: &[CycleEdge<Edge>]) -> Vec<CycleEdge<Dependency>> {
        let mut edges = Vec::new();
        let mut open: Option<(TransactionId, Dependency)> = None;
        for edge in path {
            match (edge.reason.label, &mut open, self.owners[edge.from]) {
                (Label::Reason(reason), _, Some(from)) => open = Some((from, reason)),
                (Label::Missed(version), Some((_, Dependency::ReadWrite { missed, .. })), _) => {
                    *missed = version;
                }
                (Label::ReadBy(reader), Some((_, Dependency::WriteRead { read, .. })), _) => *read = reader,
                _ => {}
            }
            if let Some(to) = self.owners[edge.to]
                && let Some((from, reason)) = open.take()
            {
                edges.push(CycleEdge { from, to, reason });
            }
        }
        edges
    }
}

struct Builder<'a> {
    dependencies: Dependencies,
    transactions: &'a Transactions,
    observed: &'a Observations,
    rules: LevelRules,
}

impl Builder<'_> {
    fn helper(&mut self) -> usize {
        self.dependencies.owners.push(None);
        self.dependencies.graph.add_node()
    }

    fn add(&mut self, from: usize, to: usize, label: Label, visible: bool) {
        self.dependencies.graph.add(from, to, Edge { label, visible });
    }

    fn link(&mut self, from: usize, to: usize) {
        self.add(from, to, Label::Link, true);
    }

    fn commit(&self, version: VersionId) -> usize {
        self.dependencies.commit(self.observed.versions[version].writer)
    }

    fn add_transactions(&mut self) {
        let visible = matches!(self.rules.sees, Visibility::History | Visibility::HistoryAndVersions);
        if self.rules.one_point {
            return;
        }
        for transaction in 0..self.transactions.list.len() {
            let start = self.dependencies.start(transaction);
            let commit = self.dependencies.commit(transaction);
            self.add(start, commit, Label::Link, visible);
        }
    }

    /// Adds the order of two versions of a key.
    fn add_pair(&mut self, earlier: VersionId, later: VersionId) {
        let from = self.commit(earlier);
        let writer = self.observed.versions[later].writer;
        if self.observed.versions[earlier].writer == writer {
            return;
        }
        let to = if self.rules.separate_writers {
            self.dependencies.start(writer)
        } else {
            self.dependencies.commit(writer)
        };
        let visible = self.rules.sees == Visibility::HistoryAndVersions;
        self.add(from, to, Label::Reason(Dependency::WriteWrite { earlier, later }), visible);
    }

    fn add_versions(&mut self) {
        for Versions { ordered, unordered } in &self.observed.keys {
            ordered.windows(2).for_each(|pair| self.add_pair(pair[0], pair[1]));
            if let Some(&last) = ordered.last() {
                unordered.iter().for_each(|&later| self.add_pair(last, later));
            }
        }
    }

    fn add_reads(&mut self) {
        let sees_elements =
            matches!(self.rules.sees, Visibility::EarlierReads | Visibility::Writers | Visibility::History);
        let shown = if sees_elements { self.add_shown() } else { HashMap::new() };

        let mut previous: Option<(TransactionId, usize)> = None;
        for (id, read) in self.observed.reads.iter().enumerate() {
            let start = self.dependencies.start(read.reader);
            let (end, tested) = if self.rules.sees == Visibility::EarlierReads {
                let before = previous.filter(|(reader, _)| *reader == read.reader).map(|(_, node)| node);
                let node = self.helper();
                self.dependencies.owners[node] = Some(read.reader);
                previous = Some((read.reader, node));
                before.into_iter().for_each(|before| self.link(before, node));
                (node, before)
            } else {
                (start, Some(start))
            };
            self.dependencies.tested.push(tested);

            let Some(version) = read.source else { continue };
            if self.observed.versions[version].writer == read.reader {
                continue;
            }

            let reason = Label::Reason(Dependency::WriteRead { version, read: id });
            if let Some(&node) = shown.get(&version) {
                self.add(node, end, Label::ReadBy(id), true);
            } else {
                self.add(self.commit(version), end, reason, true);
            }
            if end != start {
                self.add(self.commit(version), start, reason, false);
            }
        }
    }

    /// Adds a node for each element of each list. A transaction that reads the element sees the writers of
    /// this element and of all earlier elements.
    fn add_shown(&mut self) -> HashMap<VersionId, usize> {
        let mut shown = HashMap::new();
        for versions in &self.observed.keys {
            let mut previous = None;
            for &version in &versions.ordered {
                let node = self.helper();
                // The read is set by the edge from the helper node to the reader.
                let reason = Dependency::WriteRead { version, read: ReadId::MAX };
                self.add(self.commit(version), node, Label::Reason(reason), true);
                previous.into_iter().for_each(|previous| self.link(previous, node));
                previous = Some(node);
                shown.insert(version, node);
            }
        }
        shown
    }

    fn add_missed(&mut self) {
        let mut unordered: HashMap<Key, Unordered> = HashMap::new();
        for id in 0..self.observed.reads.len() {
            let reader = self.observed.reads[id].reader;
            let key = self.observed.reads[id].key;
            let start = self.dependencies.start(reader);
            let Versions { ordered, unordered: rest } = &self.observed.keys[key];
            let length = self.observed.reads[id].source.map_or(0, |last| last - ordered[0] + 1);
            let reason = |builder: &mut Self, to, missed| {
                let reason = Dependency::ReadWrite { read: id, missed };
                builder.add(start, to, Label::Reason(reason), false);
            };

            if let Some(&next) = ordered.get(length) {
                // If the reader itself wrote the next version, the order of the versions implies the rest.
                if self.observed.versions[next].writer != reader {
                    reason(self, self.commit(next), next);
                }
                continue;
            }

            // The read saw all ordered versions, so it missed the unordered versions of other transactions.
            if rest.is_empty() {
                continue;
            }
            let nodes = unordered.entry(key).or_insert_with(|| self.add_unordered(rest));
            let Unordered { up_to, starting_at, own } = &*nodes;
            let ends = match own.get(&reader) {
                Some(&own) => [own.checked_sub(1).map(|last| up_to[last]), starting_at.get(own + 1).copied()],
                None => [up_to.last().copied(), None],
            };
            for node in ends.into_iter().flatten() {
                reason(self, node, VersionId::MAX);
            }
        }
    }

    /// Adds nodes that lead to many versions without a known order, so that a reader needs at most two edges
    /// to reach all versions except its own.
    fn add_unordered(&mut self, versions: &[VersionId]) -> Unordered {
        let mut chain = |versions: &mut dyn Iterator<Item = VersionId>| {
            let mut nodes: Vec<usize> = Vec::new();
            for version in versions {
                let node = self.helper();
                self.add(node, self.commit(version), Label::Missed(version), false);
                nodes.last().into_iter().for_each(|&last| self.add(node, last, Label::Link, false));
                nodes.push(node);
            }
            nodes
        };
        let up_to = chain(&mut versions.iter().copied());
        let mut starting_at = chain(&mut versions.iter().rev().copied());
        starting_at.reverse();
        let writer = |version: &VersionId| self.observed.versions[*version].writer;
        let own = versions.iter().enumerate().map(|(place, version)| (writer(version), place)).collect();
        Unordered { up_to, starting_at, own }
    }

    fn add_sessions(&mut self) {
        let sessions = self.rules.sessions;
        // For each process, the node that sees all its transactions, and the node that sees what they saw.
        let (mut made, mut seen): (HashMap<u32, usize>, HashMap<u32, usize>) = Default::default();
        let reason = Label::Reason(Dependency::Process);

        for (index, transaction) in self.transactions.list.iter().enumerate() {
            if !self.observed.took_effect[index] {
                continue;
            }
            let start = self.dependencies.start(index);
            let commit = self.dependencies.commit(index);

            if sessions.own_writes || sessions.writes_in_order {
                let next = self.helper();
                if let Some(before) = made.insert(transaction.process, next) {
                    self.link(before, next);
                    if sessions.own_writes {
                        self.link(before, start);
                    }
                    if sessions.writes_in_order {
                        self.link(before, commit);
                    }
                }
                if sessions.own_writes || transaction.writes() {
                    self.add(commit, next, reason, true);
                }
            }

            if sessions.own_reads || sessions.writes_after_reads {
                let next = self.helper();
                if let Some(before) = seen.insert(transaction.process, next) {
                    self.link(before, next);
                    if sessions.own_reads {
                        self.link(before, start);
                    }
                    if sessions.writes_after_reads {
                        self.link(before, commit);
                    }
                }
                self.add(start, next, reason, true);
            }
        }
    }

    /// Adds a chain of nodes for the moments at which a transaction was invoked after another one had
    /// completed.
    fn add_real_time(&mut self) {
        // If an invocation and a completion have equal times, the invocation comes first, because
        // transactions with equal times are concurrent.
        let mut events = Vec::new();
        for (index, transaction) in self.transactions.list.iter().enumerate() {
            if self.observed.took_effect[index] {
                events.push((transaction.invoked, false, index));
                events.extend(transaction.returned().map(|returned| (returned, true, index)));
            }
        }
        events.sort_unstable();

        let mut completed: Vec<usize> = Vec::new();
        let mut now: Option<usize> = None;
        for (_, is_completion, index) in events {
            if is_completion {
                completed.push(self.dependencies.commit(index));
                continue;
            }

            if !completed.is_empty() {
                let next = self.helper();
                now.into_iter().for_each(|now| self.link(now, next));
                for commit in completed.drain(..) {
                    self.add(commit, next, Label::Reason(Dependency::RealTime), true);
                }
                now = Some(next);
            }

            if let Some(now) = now {
                self.link(now, self.dependencies.start(index));
            }
        }
    }
}

/// The nodes that lead to the versions of a key without a known order.
struct Unordered {
    /// For each version, the node that leads to this version and to all versions before it in the list.
    up_to: Vec<usize>,
    /// For each version, the node that leads to this version and to all versions after it in the list.
    starting_at: Vec<usize>,
    /// The place of the version that each transaction wrote.
    own: HashMap<TransactionId, usize>,
}

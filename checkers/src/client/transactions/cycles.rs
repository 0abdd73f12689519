//! Finds cycles of dependencies that a level forbids.

use std::collections::VecDeque;
use std::rc::Rc;

use super::dependencies::{Dependencies, Dependency, Edge, VersionPair};
use super::hidden;
use super::observed::Observations;
use super::rules::{LevelRules, Visibility};
use super::transaction::{TransactionId, Transactions};
use crate::client::graph::CycleEdge;

/// A cycle of transactions: each transaction must come before the next, and the last before the first.
#[derive(Clone, Debug)]
pub(super) struct Cycle {
    pub(super) edges: Vec<CycleEdge<Dependency>>,
    /// The transactions that lie on cycles together with this one, in ascending order.
    pub(super) component: Rc<[TransactionId]>,
}

/// The number of edges that the search for short cycles examines in one component.
const COMPONENT_WORK: u64 = 200_000;

/// Returns short cycles that violate the rules; an empty list if there is no such cycle. `work` decreases by
/// the number of examined edges. If it reaches 0, the list can be incomplete. `pairs` orders unread appends.
pub(super) fn forbidden(
    transactions: &Transactions,
    observed: &Observations,
    pairs: &[VersionPair],
    rules: LevelRules,
    work: &mut u64,
) -> Vec<Cycle> {
    let dependencies = Dependencies::new(transactions, observed, pairs, rules);
    let cycles = in_graph(&dependencies, work);
    if !cycles.is_empty() || rules.sees == Visibility::Nothing {
        return cycles;
    }
    hidden::find(transactions, observed, pairs, rules, &dependencies, work)
}

/// Returns short cycles of each component of the graph, the shortest of each component first.
fn in_graph(dependencies: &Dependencies, work: &mut u64) -> Vec<Cycle> {
    let graph = &dependencies.graph;
    *work = work.saturating_sub((graph.len() + graph.edge_count()) as u64);

    let mut paths = PathSearch::new(graph.len());
    let mut found = Vec::new();
    for nodes in graph.components() {
        let mut component: Vec<TransactionId> =
            nodes.iter().filter_map(|&node| dependencies.owners[node]).collect();
        component.dedup();
        let component: Rc<[TransactionId]> = component.into();

        let mut limit = COMPONENT_WORK;
        let inside = |node: usize, _: Edge| nodes.binary_search(&node).is_ok();
        let mut cycles: Vec<Vec<CycleEdge<Dependency>>> = Vec::new();
        for &start in nodes.iter().filter(|node| dependencies.owners[**node].is_some()) {
            if limit == 0 && !cycles.is_empty() {
                break;
            }

            // The first search has no limit, because each node of a component lies on a cycle.
            let mut unlimited = u64::MAX;
            let allowed = if cycles.is_empty() { &mut unlimited } else { &mut limit };
            if let Some(path) = paths.shortest(dependencies, start, start, inside, allowed) {
                let edges = dependencies.cycle_edges(&path);
                if !cycles.iter().any(|other| is_rotation(other, &edges)) {
                    cycles.push(edges);
                }
            }
            limit = limit.saturating_sub(u64::MAX - unlimited);
        }

        *work = work.saturating_sub(COMPONENT_WORK - limit);
        cycles.sort_by_key(Vec::len);
        found.extend(cycles.into_iter().map(|edges| Cycle { edges, component: component.clone() }));
    }
    found
}

/// Joins consecutive dependencies that concern versions of the same key. For example, if T1 missed a version
/// of T2, and T3 wrote a later version, T1 also missed the version of T3. `one_point` has the meaning of
/// [`LevelRules::one_point`].
pub(super) fn shortened(edges: &[CycleEdge<Dependency>], one_point: bool) -> Vec<CycleEdge<Dependency>> {
    let mut edges = edges.to_vec();
    let mut position = 0;
    while position < edges.len() && edges.len() > 2 {
        let next = (position + 1) % edges.len();
        let is_anti = |edge: &CycleEdge<Dependency>| matches!(edge.reason, Dependency::ReadWrite { .. });
        let after_next = is_anti(&edges[(position + 2) % edges.len()]);
        let joined = match (edges[position].reason, edges[next].reason) {
            (
                Dependency::WriteWrite { earlier, later: middle },
                Dependency::WriteWrite { earlier: same, later },
            ) if middle == same => Some(Dependency::WriteWrite { earlier, later }),
            (
                Dependency::ReadWrite { read, missed: middle },
                Dependency::WriteWrite { earlier: same, later },
            ) if middle == same && (one_point || !after_next) => {
                Some(Dependency::ReadWrite { read, missed: later })
            }
            _ => None,
        };

        let (from, to) = (edges[position].from, edges[next].to);
        match joined {
            Some(reason) if from != to => {
                edges[position] = CycleEdge { from, to, reason };
                edges.remove(next);
                position = position.min(edges.len() - 1);
            }
            _ => position += 1,
        }
    }
    edges
}

fn is_rotation(a: &[CycleEdge<Dependency>], b: &[CycleEdge<Dependency>]) -> bool {
    a.len() == b.len() && a.contains(&b[0]) && b.iter().all(|edge| a.contains(edge))
}

/// A search for shortest paths, which reuses its memory.
pub(super) struct PathSearch {
    /// For each node, the number of the search that reached it last, and the edge through which it was
    /// reached.
    reached: Vec<(u32, Option<CycleEdge<Edge>>)>,
    settled: Vec<u32>,
    search: u32,
}

impl PathSearch {
    pub(super) fn new(nodes: usize) -> PathSearch {
        PathSearch { reached: vec![(0, None); nodes], settled: vec![0; nodes], search: 0 }
    }

    /// Returns the path with the fewest dependencies from one node to another. The path has at least one
    /// edge. Examines at most `work` edges and subtracts the number of examined edges from `work`.
    pub(super) fn shortest(
        &mut self,
        dependencies: &Dependencies,
        from: usize,
        to: usize,
        allowed: impl Fn(usize, Edge) -> bool,
        work: &mut u64,
    ) -> Option<Vec<CycleEdge<Edge>>> {
        self.search += 1;

        // Edges that continue a dependency have length 0, so they are examined before all others.
        let mut queue = VecDeque::from([from]);
        let mut is_first = true;
        while let Some(node) = queue.pop_front() {
            if node == to && !is_first {
                return Some(self.path(from, to));
            }
            if !is_first && std::mem::replace(&mut self.settled[node], self.search) == self.search {
                continue;
            }
            is_first = false;

            for &(next, edge) in dependencies.graph.edges(node) {
                if *work == 0 {
                    return None;
                }
                *work -= 1;
                if self.settled[next] == self.search || !allowed(next, edge) {
                    continue;
                }

                let has_length = dependencies.begins(node, edge);
                if self.reached[next].0 == self.search && has_length {
                    continue;
                }
                self.reached[next] = (self.search, Some(CycleEdge { from: node, to: next, reason: edge }));
                if has_length {
                    queue.push_back(next);
                } else {
                    queue.push_front(next);
                }
            }
        }
        None
    }

    fn path(&self, from: usize, to: usize) -> Vec<CycleEdge<Edge>> {
        let mut path = Vec::new();
        let mut end = to;
        while path.is_empty() || end != from {
            let edge = self.reached[end].1.expect("every node of the path was reached");
            end = edge.from;
            path.push(edge);
        }
        path.reverse();
        path
    }
}

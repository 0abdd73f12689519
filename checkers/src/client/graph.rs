//! A directed graph whose edges mean "must come before", and a search for its shortest cycles. The algorithms
//! use no recursion, so a chain of a million operations does not overflow the stack.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, VecDeque};

/// A graph over the nodes 0 to n − 1. Each edge has a reason.
pub(crate) struct Graph<E> {
    edges: Vec<Vec<(usize, E)>>,
}

/// One edge of a path or cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CycleEdge<E> {
    /// The node that must come first.
    pub(crate) from: usize,
    /// The node that must come later.
    pub(crate) to: usize,
    /// The label of the edge.
    pub(crate) reason: E,
}

/// Marks a missing node.
const NONE: usize = usize::MAX;

impl<E: Copy + PartialEq> Graph<E> {
    /// Creates a graph without edges.
    pub(crate) fn new(nodes: usize) -> Self {
        Graph { edges: vec![Vec::new(); nodes] }
    }

    /// Adds a node and returns its number.
    pub(crate) fn add_node(&mut self) -> usize {
        self.edges.push(Vec::new());
        self.edges.len() - 1
    }

    /// Returns the number of nodes.
    pub(crate) fn len(&self) -> usize {
        self.edges.len()
    }

    /// Returns the number of edges.
    pub(crate) fn edge_count(&self) -> usize {
        self.edges.iter().map(Vec::len).sum()
    }

    /// Adds the edge "`from` comes before `to`". Edges from a node to itself are ignored.
    pub(crate) fn add(&mut self, from: usize, to: usize, reason: E) {
        // Compare the new edge only with the last four edges of the node, because equal edges are usually
        // added shortly after each other. A duplicate edge does no harm.
        let mut recent = self.edges[from].iter().rev().take(4);
        if from != to && !recent.any(|edge| *edge == (to, reason)) {
            self.edges[from].push((to, reason));
        }
    }

    /// Returns the strongly connected components with at least two nodes. Uses
    /// Tarjan's algorithm with an explicit stack. The components and their nodes are sorted.
    pub(crate) fn components(&self) -> Vec<Vec<usize>> {
        let count = self.edges.len();
        let mut order = vec![NONE; count];
        let mut low = vec![0; count];
        let mut on_stack = vec![false; count];
        let mut stack = Vec::new();
        let mut frames = Vec::new();
        let mut found = Vec::new();
        let mut next = 0;

        for root in 0..count {
            if order[root] != NONE {
                continue;
            }

            // Each frame of the explicit stack contains a node and the position of the next edge of this
            // node.
            frames.push((root, 0));
            while let Some(&mut (node, ref mut position)) = frames.last_mut() {
                if *position == 0 && order[node] == NONE {
                    (order[node], low[node]) = (next, next);
                    next += 1;
                    stack.push(node);
                    on_stack[node] = true;
                }

                if let Some(&(to, _)) = self.edges[node].get(*position) {
                    *position += 1;
                    if order[to] == NONE {
                        frames.push((to, 0));
                    } else if on_stack[to] {
                        low[node] = low[node].min(order[to]);
                    }
                    continue;
                }

                // All edges of the node have been followed, so return to its parent.
                frames.pop();
                if let Some(&(parent, _)) = frames.last() {
                    low[parent] = low[parent].min(low[node]);
                }

                // A node that reaches no earlier node on the stack is the root of a component.
                if low[node] == order[node] {
                    let start =
                        stack.iter().rposition(|&other| other == node).expect("a root is on the stack");
                    let component = &mut stack[start..];
                    component.iter().for_each(|&member| on_stack[member] = false);
                    if component.len() > 1 {
                        component.sort_unstable();
                        found.push(component.to_vec());
                    }
                    stack.truncate(start);
                }
            }
        }

        found.sort_unstable();
        found
    }

    /// Returns the shortest path of `allowed` edges from one node to another. Examines at most `work` edges
    /// and subtracts the number of examined edges from `work`.
    pub(crate) fn path(
        &self,
        from: usize,
        to: usize,
        allowed: impl Fn(usize, E) -> bool,
        work: &mut u64,
    ) -> Option<Vec<CycleEdge<E>>> {
        let mut reached: HashMap<usize, CycleEdge<E>> = HashMap::new();
        let mut queue = VecDeque::from([from]);
        while let Some(node) = queue.pop_front() {
            for &(next, reason) in &self.edges[node] {
                *work = work.checked_sub(1)?;
                if !allowed(next, reason) || reached.contains_key(&next) {
                    continue;
                }

                reached.insert(next, CycleEdge { from: node, to: next, reason });
                if next == to {
                    // Follow the edges back to the start. The path has at least one edge, even if both ends
                    // are the same node.
                    let mut path = Vec::new();
                    let mut end = to;
                    while path.is_empty() || end != from {
                        let edge = reached[&end];
                        end = edge.from;
                        path.push(edge);
                    }
                    path.reverse();
                    return Some(path);
                }
                queue.push_back(next);
            }
        }

        None
    }

    /// Returns a short cycle in a component. In a large component, the search does not start at
    /// every node, so a shorter cycle may exist.
    pub(crate) fn cycle(&self, component: &[usize], work: &mut u64) -> Option<Vec<CycleEdge<E>>> {
        let inside = |node: usize, _| component.binary_search(&node).is_ok();
        let mut best: Option<Vec<CycleEdge<E>>> = None;
        for &start in component.iter().take(STARTS_MAX) {
            if let Some(cycle) = self.path(start, start, inside, work)
                && best.as_ref().is_none_or(|best| cycle.len() < best.len())
            {
                best = Some(cycle);
            }
            if best.as_ref().is_some_and(|best| best.len() == 2) {
                break;
            }
        }
        best
    }

    /// Returns all nodes in an order that respects every edge; `None` if the graph has a cycle. If several
    /// nodes can come next, the node with the lowest number comes first.
    pub(crate) fn order(&self) -> Option<Vec<usize>> {
        let mut predecessors = vec![0_usize; self.edges.len()];
        self.edges.iter().flatten().for_each(|&(to, _)| predecessors[to] += 1);
        let mut ready: BinaryHeap<Reverse<usize>> =
            (0..self.edges.len()).filter(|&node| predecessors[node] == 0).map(Reverse).collect();
        let mut order = Vec::with_capacity(self.edges.len());
        while let Some(Reverse(node)) = ready.pop() {
            order.push(node);
            for &(to, _) in &self.edges[node] {
                predecessors[to] -= 1;
                if predecessors[to] == 0 {
                    ready.push(Reverse(to));
                }
            }
        }
        (order.len() == self.edges.len()).then_some(order)
    }

    /// Returns the edges that start at a node.
    pub(crate) fn edges(&self, node: usize) -> &[(usize, E)] {
        &self.edges[node]
    }
}

/// The maximum number of nodes of a component that are tried as the start of a cycle.
const STARTS_MAX: usize = 200;

#[cfg(test)]
mod tests {
    use super::*;

    fn graph(nodes: usize, edges: &[(usize, usize)]) -> Graph<u8> {
        let mut graph = Graph::new(nodes);
        edges.iter().for_each(|&(from, to)| graph.add(from, to, 0));
        graph
    }

    #[test]
    fn components_are_the_connected_cycles() {
        let graph = graph(7, &[(0, 1), (1, 2), (2, 0), (2, 3), (3, 4), (4, 3), (4, 5), (6, 5)]);
        assert_eq!(graph.components(), [vec![0, 1, 2], vec![3, 4]]);
    }

    #[test]
    fn cycle_returns_a_shortest_cycle() {
        let graph = graph(5, &[(0, 1), (1, 2), (2, 3), (3, 4), (4, 0), (2, 0)]);
        let cycle = graph.cycle(&[0, 1, 2, 3, 4], &mut 1_000).expect("there is one");
        let nodes: Vec<usize> = cycle.iter().map(|edge| edge.from).collect();
        assert_eq!(nodes, [0, 1, 2]);
        assert_eq!(cycle.last().map(|edge| edge.to), Some(0));
    }

    #[test]
    fn a_long_chain_does_not_overflow_the_stack() {
        let nodes = 300_000;
        let mut graph = Graph::new(nodes);
        (1..nodes).for_each(|node| graph.add(node - 1, node, 0));
        assert!(graph.components().is_empty());
        assert_eq!(graph.order(), Some((0..nodes).collect()));
        graph.add(nodes - 1, 0, 0);
        assert_eq!(graph.order(), None);
        assert_eq!(graph.components()[0].len(), nodes);
    }

    #[test]
    fn a_search_stops_when_work_is_used_up() {
        let graph = graph(3, &[(0, 1), (1, 2), (2, 0)]);
        assert!(graph.path(0, 0, |_, _| true, &mut 2).is_none());
        assert!(graph.path(0, 0, |_, _| true, &mut 3).is_some());
    }
}

//! Finds reads that missed a version although their transaction sees a later one.
//!
//! To find out which transactions see which versions, the search sends 64 versions at a time through the
//! graph, one bit for each version.

use std::collections::HashMap;
use std::rc::Rc;

use super::cycles::{Cycle, PathSearch};
use super::dependencies::{Dependencies, Dependency, Edge, VersionPair};
use super::observed::{Observations, ReadId, VersionId};
use super::rules::{LevelRules, SessionRule, Visibility};
use super::transaction::{Key, TransactionId, Transactions};
use crate::client::graph::CycleEdge;

/// The maximum number of cycles that one search returns.
const CYCLES_MAX: usize = 500;

/// Returns cycles that consist of one missed version and of dependencies through which the reader sees this
/// version. `dependencies` has no cycles.
pub(super) fn find(
    transactions: &Transactions,
    observed: &Observations,
    pairs: &[VersionPair],
    rules: LevelRules,
    dependencies: &Dependencies,
    work: &mut u64,
) -> Vec<Cycle> {
    let components: Vec<Rc<[TransactionId]>> = suspicious(transactions, observed, pairs, rules);
    if components.is_empty() {
        return Vec::new();
    }
    let mut component_of: Vec<Option<usize>> = vec![None; transactions.list.len()];
    for (number, component) in components.iter().enumerate() {
        component.iter().for_each(|&transaction| component_of[transaction] = Some(number));
    }
    let is_suspicious =
        |node: usize| dependencies.owners[node].is_none_or(|transaction| component_of[transaction].is_some());
    let order = dependencies.graph.order().expect("the caller has found no cycles");
    let mut edges: Vec<(usize, usize)> = Vec::new();
    for &from in order.iter().filter(|node| is_suspicious(**node)) {
        let visible =
            dependencies.graph.edges(from).iter().filter(|(to, edge)| edge.visible && is_suspicious(*to));
        edges.extend(visible.map(|(to, _)| (from, *to)));
    }
    let mut reads: HashMap<Key, Vec<ReadId>> = HashMap::new();
    for (id, read) in observed.reads.iter().enumerate() {
        if component_of[read.reader].is_some() {
            reads.entry(read.key).or_default().push(id);
        }
    }

    let writer = |version: VersionId| observed.versions[version].writer;
    let is_candidate = |version: &VersionId| component_of[writer(*version)].is_some();
    let versions: Vec<VersionId> = (observed.keys.iter().enumerate())
        .filter(|(key, _)| reads.contains_key(key))
        .flat_map(|(_, versions)| {
            versions.ordered.iter().chain(&versions.unordered).copied().filter(is_candidate)
        })
        .collect();
    let mut missed: Vec<(ReadId, VersionId)> = Vec::new();
    let mut seen = vec![0_u64; dependencies.graph.len()];
    for batch in versions.chunks(64) {
        if *work == 0 || missed.len() >= CYCLES_MAX {
            break;
        }
        *work = work.saturating_sub(edges.len() as u64 / 8);
        seen.fill(0);
        for (bit, &version) in batch.iter().enumerate() {
            seen[dependencies.commit(writer(version))] |= 1 << bit;
        }
        for &(from, to) in &edges {
            seen[to] |= seen[from];
        }
        for same_key in batch.chunk_by(|a, b| observed.versions[*a].key == observed.versions[*b].key) {
            let key = observed.versions[same_key[0]].key;
            let first_bit =
                batch.iter().position(|version| *version == same_key[0]).expect("a part of the batch");
            for &read in &reads[&key] {
                let Some(node) = dependencies.tested[read] else {
                    continue;
                };
                let is_missed = |(place, version): &(usize, &VersionId)| {
                    seen[node] >> (first_bit + place) & 1 == 1
                        && Some(**version) > observed.reads[read].source
                        && writer(**version) != observed.reads[read].reader
                };
                if seen[node] != 0
                    && let Some((_, &version)) = same_key.iter().enumerate().find(is_missed)
                {
                    missed.push((read, version));
                }
            }
        }
    }

    let mut paths = PathSearch::new(dependencies.graph.len());
    let mut cycles = Vec::new();
    for (read, version) in missed {
        // One cycle is enough to refute the level.
        let mut unlimited = u64::MAX;
        let limit = if cycles.is_empty() { &mut unlimited } else { &mut *work };
        let reader = observed.reads[read].reader;
        let writer = writer(version);
        let end = dependencies.tested[read].expect("the read was tested");
        let visible = |_, edge: Edge| edge.visible;
        let start = dependencies.commit(writer);
        let Some(path) = paths.shortest(dependencies, start, end, visible, limit) else { break };
        let mut edges = dependencies.cycle_edges(&path);
        let reason = Dependency::ReadWrite { read, missed: version };
        edges.push(CycleEdge { from: reader, to: writer, reason });
        let component = component_of[reader].expect("only reads in components are examined");
        cycles.push(Cycle { edges, component: components[component].clone() });
    }
    cycles.sort_by_key(|cycle| cycle.edges.len());
    cycles
}

/// Returns the sets of transactions that have no serial order. A missed version is always a part of such a
/// set.
fn suspicious(
    transactions: &Transactions,
    observed: &Observations,
    pairs: &[VersionPair],
    rules: LevelRules,
) -> Vec<Rc<[TransactionId]>> {
    let own_writes = rules.sessions != SessionRule::default();
    let serializable = LevelRules {
        one_point: true,
        anti_dependencies: true,
        sees: Visibility::Nothing,
        sessions: SessionRule { own_writes, ..SessionRule::default() },
        ..rules
    };
    let dependencies = Dependencies::new(transactions, observed, pairs, serializable);
    dependencies.components().into_iter().map(Rc::from).collect()
}

//! Reduces a history to the transactions that can violate any level.
//!
//! Every dependency of every level is a path in the graph of strict serializability. So each forbidden cycle
//! lies within one strongly connected component of that graph. It is built once, and the graphs of the levels
//! contain only the transactions of its components, which are usually a handful.
//!
//! A read of a version that is left out becomes a read of the last version before it that is kept. This adds
//! edges only between components, and in their order, so they are on no cycle.

use evidence::level::Level;

use super::cycles::Cycle;
use super::dependencies::{Dependencies, Dependency};
use super::observed::{Observations, ReadId, Version, VersionId, VersionRead, Versions};
use super::rules::LevelRules;
use super::transaction::{TransactionId, Transactions};

/// The transactions on the cycles of a history, as a history of their own.
pub(super) struct Suspects {
    pub(super) transactions: Transactions,
    pub(super) observed: Observations,
    /// The ids that the transactions, versions and reads have in the whole history, in ascending order.
    transaction_ids: Vec<TransactionId>,
    version_ids: Vec<VersionId>,
    read_ids: Vec<ReadId>,
}

impl Suspects {
    pub(super) fn new(transactions: &Transactions, observed: &Observations) -> Suspects {
        let rules = LevelRules::from_level(Level::STRICT_SERIALIZABLE);
        let mut transaction_ids = Dependencies::new(transactions, observed, &[], rules).components().concat();
        transaction_ids.sort_unstable();
        let transaction = |id: TransactionId| transaction_ids.binary_search(&id).ok();

        let mut version_ids = Vec::new();
        let mut versions = Vec::new();
        for (id, version) in observed.versions.iter().enumerate() {
            if let Some(writer) = transaction(version.writer) {
                version_ids.push(id);
                versions.push(Version { writer, ..*version });
            }
        }

        let kept =
            |ids: &[VersionId]| ids.iter().filter_map(|id| version_ids.binary_search(id).ok()).collect();
        let keys: Vec<Versions> = (observed.keys.iter())
            .map(|key| Versions { ordered: kept(&key.ordered), unordered: kept(&key.unordered) })
            .collect();

        let mut read_ids = Vec::new();
        let mut reads = Vec::new();
        for (id, read) in observed.reads.iter().enumerate() {
            let Some(reader) = transaction(read.reader) else { continue };
            let ordered = &keys[read.key].ordered;
            let seen = ordered.partition_point(|&version| Some(version_ids[version]) <= read.source);
            read_ids.push(id);
            reads.push(VersionRead { reader, source: ordered[..seen].last().copied(), ..*read });
        }

        let took_effect = transaction_ids.iter().map(|&id| observed.took_effect[id]).collect();
        let repeated = observed.repeated.clone();
        let list = transaction_ids.iter().map(|&id| transactions.list[id].without_reads()).collect();
        Suspects {
            transactions: Transactions { list, keys: Vec::new() },
            observed: Observations { versions, keys, reads, took_effect, violations: Vec::new(), repeated },
            transaction_ids,
            version_ids,
            read_ids,
        }
    }

    /// Gives a cycle of the suspects the ids of the whole history.
    pub(super) fn in_whole_history(&self, mut cycle: Cycle) -> Cycle {
        let Suspects { transaction_ids, version_ids, read_ids, .. } = self;
        for edge in &mut cycle.edges {
            edge.from = transaction_ids[edge.from];
            edge.to = transaction_ids[edge.to];
            match &mut edge.reason {
                Dependency::WriteWrite { earlier, later } => {
                    *earlier = version_ids[*earlier];
                    *later = version_ids[*later];
                }
                Dependency::WriteRead { version, read } | Dependency::ReadWrite { read, missed: version } => {
                    *version = version_ids[*version];
                    *read = read_ids[*read];
                }
                Dependency::Process | Dependency::RealTime => {}
            }
        }
        cycle.component = cycle.component.iter().map(|&member| transaction_ids[member]).collect();
        cycle
    }
}

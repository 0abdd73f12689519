//! What a store was seen to do with its files, so that later faults can aim at each of them.

use std::sync::LazyLock;

use rand::RngExt;
use rand::seq::IteratorRandom;
use regex::Regex;
use sandbox::disk::DiskOperation;
use serde::{Deserialize, Serialize};

/// The parts of a name that differ between runs, and those that the settings of a fault cannot contain.
static VARIABLE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?:[0-9a-fA-F]*[0-9][0-9a-zA-Z]*|[^0-9a-zA-Z._-])+").expect("the pattern is valid")
});

/// One kind of operation on files with similar names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct DiskUse {
    /// A value for the setting `path` of a disk fault.
    pub path: String,
    /// A value for the setting `operation` of a disk fault.
    pub operation: String,
}

impl DiskUse {
    pub(crate) fn new(path: &str, operation: DiskOperation) -> Self {
        let name = path.rsplit('/').next().unwrap_or(path);
        Self { path: VARIABLE.replace_all(name, "*").into_owned(), operation: operation.to_string() }
    }

    /// Draws one of those whose operation `fits`. Sometimes it returns none, so that a fault can also hit
    /// files that no run has shown yet.
    pub(crate) fn draw<'a>(
        all: &'a [Self],
        fits: impl Fn(&str) -> bool,
        rng: &mut nemesis::Rng,
    ) -> Option<&'a Self> {
        let drawn = all.iter().filter(|seen| fits(&seen.operation)).choose(rng);
        drawn.filter(|_| rng.random_ratio(4, 5))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_unusual_characters_become_wildcards() {
        for (path, pattern) in [
            ("member/wal/0000000000000001-00000000000000af.wal", "*-*.wal"),
            ("snapshots/2-31-1799463.tmp/meta.json", "meta.json"),
            ("log_inprogress_17", "log_inprogress_*"),
            ("my state:{a|b}", "my*state*a*b*"),
        ] {
            assert_eq!(DiskUse::new(path, DiskOperation::Write).path, pattern);
        }
    }
}

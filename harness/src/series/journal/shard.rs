//! Divides the runs of a series among machines, without any coordination between them.

use evidence::text::ParseError;
use serde::{Deserialize, Serialize};

/// Part `number` of `of` parts of a series, counted from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shard {
    pub number: u64,
    pub of: u64,
}

impl Shard {
    pub(crate) const WHOLE: Self = Self { number: 1, of: 1 };

    /// Parses `2/8`.
    pub(crate) fn parse(text: &str) -> std::result::Result<Self, ParseError> {
        let shard = text
            .split_once('/')
            .and_then(|(number, of)| Some(Self { number: number.parse().ok()?, of: of.parse().ok()? }));
        shard.filter(|shard| shard.is_valid()).ok_or_else(|| {
            ParseError("write the number of the shard and the number of shards, such as 2/8".to_owned())
        })
    }

    pub(super) fn is_valid(self) -> bool {
        (1..=self.of).contains(&self.number) && self.of <= 10_000
    }

    /// Whether this shard performs the run with this number. Runs are assigned round-robin. The index of the
    /// suite entry is an offset, so that entries with a single run do not all fall to the first shard.
    pub(crate) fn has(self, entry: usize, run: u64) -> bool {
        (run + entry as u64) % self.of == self.number - 1
    }

    /// Whether this shard performs an entry whose runs all belong to one shard.
    pub(crate) fn has_whole(self, entry: usize) -> bool {
        self.has(entry, 0)
    }
}

impl std::fmt::Display for Shard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}of{}", self.number, self.of)
    }
}

//! The failures that the report of a series lists, read back from its `summary.json` and its examples.

use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};
use systems::error::Result;
use systems::names::is_plain_name;

use super::named;
use crate::failures::{Failure, Occurrence, Reproduction, State};
use crate::formats;
use crate::os::untrusted;
use crate::results::locate::{EXAMPLES, SUMMARY};

/// The part of `summary.json` that commands read. The file may come from anyone.
#[derive(Default, Deserialize)]
pub(crate) struct Listing {
    #[serde(skip)]
    directory: PathBuf,
    /// The directory of the committed files, if the suite names one.
    pub saved: Option<PathBuf>,
    pub shard: ShardCount,
    pub failures: Vec<Listed>,
}

/// The number of shards in the series of a report; 1 once they are merged.
#[derive(Default, Deserialize)]
pub(crate) struct ShardCount {
    pub of: u64,
}

/// One failure of a report.
#[derive(Serialize, Deserialize)]
pub(crate) struct Listed {
    pub name: String,
    pub state: State,
    /// Its distinct occurrences, without their logs and scenarios.
    pub occurrences: Vec<Occurrence>,
}

impl Listed {
    pub(crate) fn from_failure(failure: &Failure) -> Self {
        let brief = |whole: &Occurrence| Occurrence {
            log: Vec::new(),
            reproduction: Reproduction::default(),
            ..whole.clone()
        };
        let occurrences = failure.distinct().into_iter().map(brief).collect();
        Self { name: failure.name.clone(), state: failure.state, occurrences }
    }
}

impl Listing {
    /// Reads the report in the directory of a series.
    pub(crate) fn read(directory: &Path) -> Result<Self> {
        let path = directory.join(SUMMARY);
        let mut listing: Self = formats::SERIES.parse(&untrusted::read_text(directory, &path)?, &path)?;
        listing.failures.retain(|failure| failure.state != State::Closed && is_plain_name(&failure.name));
        for failure in &mut listing.failures {
            failure.occurrences.retain(|occurrence| !occurrence.violations.is_empty());
        }
        Ok(Self { directory: directory.to_owned(), ..listing })
    }

    /// Reads the example of a listed failure.
    pub(crate) fn example(&self, failure: &Listed) -> Result<Occurrence> {
        named::read(&self.directory.join(EXAMPLES).join(&failure.name).join(named::FILE))
    }
}

/// Whether a path stays below the current directory. A downloaded report cannot choose any other for `saved`.
pub(crate) fn is_in_checkout(path: &Path) -> bool {
    path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
}

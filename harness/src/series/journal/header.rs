//! The first line of a journal, which says for what inputs its results hold.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use systems::error::{Error, Result};

use super::shard::Shard;
use crate::results::run_dir::start_of_day;
use crate::series::suite::{Entry, Selection, SuiteCommand};
use crate::spec::RunSpec;

/// All that the results depend on. A journal is resumed only if its header is unchanged.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SeriesHeader {
    pub format: u32,
    pub suite: String,
    /// The date of a night, such as `2026-12-22`, or a digest of the entries.
    pub label: String,
    pub shard: Shard,
    /// The SHA-256 of the harness.
    pub harness: String,
    /// The digests of what each case tests, by name; `None` if this machine cannot run the case.
    pub programs: Vec<Option<BTreeMap<String, String>>>,
    pub entries: Vec<Entry>,
    /// For code that `programs` does not cover, such as the modules of a script. It means nothing on another
    /// machine, so shards do not compare it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<systems::checkout::CodeVersion>,
    /// The cases that do not apply to their system, by name, each with the reason. They get no runs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub inapplicable: BTreeMap<String, String>,
    /// The names by which failures know the systems of its tests, by the value of `--system`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub systems: BTreeMap<String, String>,
    /// The directory of the failures that people have accepted or closed, if the suite names one.
    pub saved: Option<PathBuf>,
    /// For a suite with tests, what a command needs to rerun some of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<SuiteCommand>,
    /// What is left out, if the command line has selected only some entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selection: Option<Selection>,
}

impl SeriesHeader {
    /// Whether the label is a date.
    pub(crate) fn is_night(&self) -> bool {
        first_seed(&self.label).is_ok()
    }

    /// The name by which failures know the system that these options select.
    pub(crate) fn system_name<'a>(&'a self, system: &'a RunSpec) -> &'a str {
        let option = system.cluster.system.as_deref().unwrap_or_default();
        self.systems.get(option).map_or(option, String::as_str)
    }

    pub(super) fn has_code_of(&self, other: &Self) -> bool {
        (&self.programs, &self.code) == (&other.programs, &other.code)
    }

    /// Names what differs, if the headers differ.
    pub(crate) fn difference(&self, other: &Self) -> String {
        let difference = if self.label != other.label {
            "the night or the entries"
        } else if self.suite != other.suite
            || self.entries != other.entries
            || self.saved != other.saved
            || self.command != other.command
            || self.selection != other.selection
        {
            "the entries"
        } else if self.shard.of != other.shard.of {
            "the number of shards"
        } else if self.harness != other.harness {
            "the build of the harness"
        } else if let Some(name) = self.changed_program(other) {
            name
        } else if let Some((earlier, now)) = self.code.as_ref().zip(other.code.as_ref())
            && earlier != now
        {
            &match now.written_since(earlier) {
                Some(file) => format!("the file {}", crate::os::short_path(file)),
                None => "the list of the files in the checkout".to_owned(),
            }
        } else {
            "a program, description or scenario"
        };
        difference.to_owned()
    }

    /// The name of the first program whose digest differs in the same case of `other`.
    fn changed_program(&self, other: &Self) -> Option<&str> {
        for pair in self.programs.iter().zip(&other.programs) {
            let (Some(ours), Some(theirs)) = pair else { continue };
            for (name, digest) in ours {
                if theirs.get(name) != Some(digest) {
                    return Some(name);
                }
            }
        }
        None
    }
}

/// The first seed of a night: its date, followed by six digits for the number of the run.
pub(crate) fn first_seed(night: &str) -> Result<u64> {
    let date = start_of_day(night).and(night.replace('-', "").parse::<u64>().ok());
    date.map(|date| date * 1_000_000)
        .ok_or_else(|| Error::usage(format!("--night {night}: write a date such as 2026-12-22")))
}

//! The format numbers of the files that the harness stores. `CHANGELOG.md` has the promise to users.
//!
//! A format may gain a field whose default means what its absence meant. Any other change needs a new number,
//! and one function that migrates the old form where the file is read. The corpora in `tests/corpora` fail if
//! neither rule was kept.
//!
//! A number is compared before anything else in its file is read. A newer file may look damaged to this
//! version, and a damaged file is skipped or replaced.

use std::path::Path;

use evidence::history::json::check_format;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use systems::error::{Error, ErrorOrigin, Result};

/// `plan.json`, and the plan in a history.
pub(crate) const PLAN: Format = Format::numbered(4);
pub(crate) const FINDINGS: Format = Format::numbered(checkers::explain::FINDINGS_FORMAT);
/// `failure.toml`, and the failures in the nightly state.
pub(crate) const FAILURE: Format = Format::numbered(1);
/// `journal.jsonl` and `summary.json`.
pub(crate) const SERIES: Format = Format { oldest: 5, ..Format::numbered(8) };
/// The summary of one night in the nightly state.
pub(crate) const NIGHT: Format = Format::FIRST;
/// An acceptance or a regression scenario. Each table has its own number, because users move tables between
/// files.
pub(crate) const COMMITTED: Format = Format::FIRST;
/// `steps.jsonl`, whose first line has the number.
pub(crate) const STEPS: Format = Format::FIRST;
pub(crate) const SYMPTOM: Format = Format::FIRST;
pub(crate) const SHRINKING: Format = Format::FIRST;
pub(crate) const CHECKER_OUTPUT: Format = Format::FIRST;

/// The formats of one kind of file that this version reads.
#[derive(Clone, Copy)]
pub(crate) struct Format {
    /// The number that this version writes.
    pub number: u32,
    oldest: u32,
    /// Whether a file without a number has the first format.
    may_lack_number: bool,
}

/// The only field that all formats have.
#[derive(Default, Deserialize)]
pub(crate) struct Number {
    pub format: Option<u32>,
}

/// An object with the number of its format as the first field.
#[derive(Serialize)]
struct Numbered<T> {
    format: u32,
    #[serde(flatten)]
    content: T,
}

impl Format {
    const FIRST: Self = Self { may_lack_number: true, ..Self::numbered(1) };

    const fn numbered(number: u32) -> Self {
        Self { number, oldest: number, may_lack_number: false }
    }

    /// Fails unless this version reads a file with this number.
    pub(crate) fn require(self, Number { format }: &Number, path: &Path) -> Result<()> {
        let refuse = |reason: String| Error::usage(format!("{}: {reason}", path.display()));
        match *format {
            None if self.may_lack_number => Ok(()),
            None => Err(refuse(
                "it has no field `format`, so it is another kind of file, or from an older version of harness"
                    .to_owned(),
            )),
            Some(found) if found > self.number => {
                let error = refuse(format!(
                    "a newer version of harness wrote this file, in format {found}; this version knows only formats up to {}",
                    self.number
                ));
                Err(Error { origin: ErrorOrigin::NewerVersion, ..error }
                    .help("upgrade the harness; `harness --version` shows this build"))
            }
            Some(found) if found >= self.oldest => Ok(()),
            Some(found) => check_format(found, self.number)
                .map_err(|error| refuse(error.to_string()).help("read it with the version that wrote it")),
        }
    }

    /// Parses a JSON object in this format.
    pub(crate) fn parse<T: DeserializeOwned>(self, text: &str, path: &Path) -> Result<T> {
        let damaged = |error| Error::usage(format!("{}: {error}", path.display()));
        self.require(&serde_json::from_str(text).map_err(damaged)?, path)?;

        let mut fields: serde_json::Map<String, Json> = serde_json::from_str(text).map_err(damaged)?;
        fields.remove("format");
        serde_json::from_value(fields.into()).map_err(damaged)
    }

    /// Adds the number to an object that is about to be written.
    pub(crate) fn stamp(self, content: impl Serialize) -> impl Serialize {
        Numbered { format: self.number, content }
    }
}

/// For a reader that can do without a damaged file, but must not take a newer one for damaged.
pub(crate) fn unless_damaged<T>(read: Result<T>) -> Result<Option<T>> {
    match read {
        Err(error) if error.origin == ErrorOrigin::NewerVersion => Err(error),
        read => Ok(read.ok()),
    }
}

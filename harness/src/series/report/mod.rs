//! Writes the files with which a series ends: its reports, its examples, and for a night the nightly state.
//!
//! All reports are made from one [`SeriesSummary`], so they agree with each other and with the exit status.

mod sides;
mod summary;
mod wording;

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use systems::error::{Error, Result};

use crate::exit::Exit;
use crate::failures::State;
use crate::results::locate::make_latest;
use crate::series::engine::NightlyOptions;
use crate::series::journal::{REPORTS, Shard, encode, examples};
pub(crate) use sides::ComparedSides;
use summary::SeriesSummary;
use wording::Reader;

/// The result of a series.
pub(crate) struct SeriesOutput {
    /// The report for the terminal, without and with its details.
    pub text: String,
    pub verbose_text: String,
    pub json: String,
    pub status: Exit,
}

/// Writes all reports. A shard that reports on itself passes its directory as `own`, and gets them there.
/// With `None`, the `shards` are merged, and the reports go into the directory of the whole series.
///
/// Shards that are missing or have not ended are named in the report. Fails if a journal is damaged, or if
/// the shards belong to different series.
pub(crate) fn write(
    shards: &[PathBuf],
    own: Option<&Path>,
    results: &Path,
    nightly: &NightlyOptions,
) -> Result<SeriesOutput> {
    let mut summary = SeriesSummary::new(shards, own.is_none(), results, nightly)?;
    let header = &summary.header;
    let directory = &own.map_or_else(|| results.join(&header.suite).join(&header.label), Path::to_owned);

    if header.is_night()
        && let Err(error) =
            summary.books.store(&summary.failures, &summary.observations, header.shard == Shard::WHOLE)
    {
        summary.add_error(format!("{}; the next night would forget its failures", error.message));
    }

    write_examples(&summary, shards, directory);
    let report = summary.to_report(directory, Reader::Anywhere);
    // In the order of `REPORTS`.
    let texts = [report.to_markdown(), report.to_junit(), report.to_page(), encode::json(&summary) + "\n"];
    for (name, text) in REPORTS.into_iter().zip(&texts) {
        crate::os::write(&directory.join(name), text)?;
    }
    if own.is_none() {
        crate::run::warn(make_latest(results, directory));
    }

    let [markdown, _, _, json] = texts;
    if let Some(path) = std::env::var_os("GITHUB_STEP_SUMMARY").map(PathBuf::from) {
        let appended = fs::File::options().create(true).append(true).open(&path);
        appended
            .and_then(|mut file| file.write_all(markdown.as_bytes()))
            .map_err(|error| Error::io("write", &path, &error))?;
    }

    let report = summary.to_report(directory, Reader::Here(results));
    let [text, verbose_text] =
        [false, true].map(|verbose| report.to_text(&directory.to_string_lossy(), verbose));
    Ok(SeriesOutput { text, verbose_text, json, status: summary.status })
}

/// Writes an example of each failure, and gathers the others from the shards. An error does not prevent the
/// report.
fn write_examples(summary: &SeriesSummary, shards: &[PathBuf], directory: &Path) {
    let mut written = Vec::new();
    for failure in summary.failures.iter().filter(|failure| failure.state != State::Closed) {
        written.push(examples::write(shards, failure, directory));
    }
    for group in summary.cases.iter().flat_map(|case| case.tally.doubts().chain(&case.tally.allowed)) {
        let path = examples::path(&group.id.directory_name());
        written.push(examples::gather(shards, &path, &group.symptom_key(), &directory.join(&path)));
    }
    for error in written.into_iter().filter_map(Result::err) {
        crate::report::print_progress(&format!("warning  no example: {}", error.message));
    }
}

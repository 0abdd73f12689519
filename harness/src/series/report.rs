//! Writes the files with which a series ends: its reports, its examples, and for a night the nightly state.
//!
//! All reports are made from one [`SeriesSummary`], so they agree with each other and with the exit status.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use systems::error::{Error, Result};

use super::examples;
use super::journal::{REPORTS, Shard};
use super::summary::SeriesSummary;
use super::wording::Reader;
use crate::exit::Exit;
use crate::failures::{Failure, State};
use crate::results::locate::make_latest;
use crate::series::NightlyOptions;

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
        && let Err(error) = write_state(&summary)
    {
        summary.add_error(format!("{}; the next night would forget its failures", error.message));
    }

    write_examples(&summary, shards, directory);
    let report = summary.to_report(directory, Reader::Anywhere);
    // In the order of `REPORTS`.
    let texts =
        [report.to_markdown(), report.to_junit(), report.to_page(), super::encode::json(&summary) + "\n"];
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

/// Stores the failures of a night, and its summary.
fn write_state(summary: &SeriesSummary) -> Result<()> {
    let SeriesSummary { failures, observations, nightly_state, .. } = summary;
    // Shards would name one failure differently, and the counts of one would overwrite those of the others.
    let is_whole = summary.header.shard == Shard::WHOLE;
    let mut occurrences = BTreeMap::new();
    let recovered = nightly_state.recovered.iter().map(|occurrence| &occurrence.id);
    for id in failures.iter().flat_map(|failure| nightly_state.worth_storing(failure)).chain(recovered) {
        let whole = observations.new.get(id).or(observations.earlier.get(id));
        occurrences.extend(whole.map(|whole| (id, whole.clone())));
    }
    if is_whole {
        for part in failures.iter().flat_map(Failure::occurrences) {
            if let Some(whole) = occurrences.get_mut(&part.id) {
                whole.take_names(part);
            }
        }
    }
    occurrences.values().try_for_each(|occurrence| nightly_state.write(occurrence))?;
    if is_whole { nightly_state.write_night(&summary.night) } else { Ok(()) }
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

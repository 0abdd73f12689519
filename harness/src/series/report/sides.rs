//! Reads a typical pair of runs back from the directory of a comparison, for `explain`.

use std::path::{Path, PathBuf};

use checkers::explain::narrative::StoryLine;

use super::summary::SeriesSummary;
use crate::exit::Exit;
use crate::series::engine::NightlyOptions;
use crate::series::journal;

/// The result of a series that consists of one comparison.
pub(crate) struct ComparedSides {
    /// How its sides differ, in a sentence.
    pub answer: String,
    /// The pair that its page shows.
    pub sides: Vec<Side>,
    /// The exit status of the series.
    pub status: Exit,
}

/// One run of a pair.
pub(crate) struct Side {
    /// The options that set it apart from the other.
    pub label: String,
    pub seed: u64,
    /// Its directory, which may have been deleted since.
    pub run: Option<PathBuf>,
    pub story: Vec<StoryLine>,
}

impl ComparedSides {
    /// Returns `None` unless the directory has the journal of a comparison with a usable pair.
    pub(crate) fn read(directory: &Path) -> Option<Self> {
        // The path may be the link `latest`, which the next run moves.
        let directory = &directory.canonicalize().ok()?;
        let (header, ..) = journal::read(directory).ok()?;
        if header.entries.len() != 1 || header.is_night() {
            return None;
        }
        let summary =
            SeriesSummary::new(std::slice::from_ref(directory), false, directory, &NightlyOptions::default())
                .ok()?;
        let answer = summary.entry_reports[0].answer.clone()?;
        let mut sides = Vec::new();
        for case in &summary.cases {
            let (seed, sample) = case.typical()?;
            let label = case.case.label().to_owned();
            sides.push(Side { label, seed, run: sample.run.clone(), story: sample.story.clone() });
        }
        Some(Self { answer, sides, status: summary.status })
    }
}

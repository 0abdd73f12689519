//! Adds up the journals of the shards of one series. A series without shards is the sum of one journal.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use systems::error::{Error, Result};

use super::missing_faults::MissingFaults;
use super::observations::Observations;
use super::tally::Tally;
use super::{JournalLine, SeriesHeader, Shard};
use crate::search::{Coverage, Grid};

/// The sum of the journals of a series.
#[derive(Default)]
pub(crate) struct Journals {
    headers: Vec<SeriesHeader>,
    pub is_interrupted: bool,
    pub errors: Vec<String>,
    pub has_usage_error: bool,
    pub observations: Observations,
    pub missing_faults: BTreeSet<MissingFaults>,
    /// This map and the following ones are keyed by the index of the case.
    pub unfinished: BTreeMap<usize, String>,
    pub tallies: BTreeMap<usize, Tally>,
    pub grids: BTreeMap<usize, Grid>,
}

impl Journals {
    /// Reads the journals in these directories, and returns the header of their sum too. With `is_merged`,
    /// any shard of the series that is not among them is reported as missing.
    pub(crate) fn read(directories: &[PathBuf], is_merged: bool) -> Result<(SeriesHeader, Self)> {
        let mut sum = Self::default();
        for directory in directories {
            sum.add(directory, is_merged)?;
        }

        let Some(mut header) = sum.headers.first().cloned() else {
            return Err(Error::usage(sum.errors.join("\n")).help("name the directories of the shards"));
        };
        if is_merged {
            for number in 1..=header.shard.of {
                if sum.headers.iter().all(|known| known.shard.number != number) {
                    sum.errors.push(format!("shard {} is missing", Shard { number, ..header.shard }));
                }
            }
            header.shard = Shard::WHOLE;
        }
        Ok((header, sum))
    }

    fn add(&mut self, directory: &Path, is_merged: bool) -> Result<()> {
        if !directory.join(super::FILE).metadata().is_ok_and(|file| file.len() > 0) {
            self.errors.push(format!("{} contains no journal", directory.display()));
            return Ok(());
        }

        let (header, lines, _) = super::read(directory)?;
        for other in &self.headers {
            check_same_series(directory, &header, other)?;
        }

        match lines.last() {
            Some(JournalLine::End(end)) if !end.is_interrupted => {
                // Each shard has found the mistakes in the set-up by itself.
                let new: Vec<_> = end.errors.iter().filter(|error| !self.errors.contains(error)).collect();
                self.errors.extend(new.into_iter().cloned());
                self.has_usage_error |= end.has_usage_error;
                self.unfinished.extend(end.unfinished.clone());
            }
            _ if header.shard == Shard::WHOLE || !is_merged => self.is_interrupted = true,
            _ => self.errors.push(format!(
                "shard {} has not ended: it was interrupted or killed, or still runs",
                header.shard
            )),
        }

        let saved_by_others = self.observations.saved.clone();
        // Each resumption begins with an `End` line.
        let resumed = lines.iter().rev().skip(1).position(|line| matches!(line, JournalLine::End(_)));
        let last_attempt = resumed.map_or(0, |later| lines.len() - 1 - later);
        for (position, line) in lines.into_iter().enumerate() {
            match line {
                JournalLine::Run(record) if record.tally.has_met_shortage && position < last_attempt => {}
                JournalLine::Run(mut record) => {
                    for run in record.tally.samples.values_mut().flat_map(|sample| &mut sample.run) {
                        *run = directory.join(&run);
                    }
                    self.tallies.entry(record.case).or_default().add(record.tally);
                }
                JournalLine::Grid(case, grid) => {
                    // Shards on different machines may have different grids. Use the largest, so that no gap
                    // in the coverage is hidden.
                    let size = |grid: &Grid| grid.count(&Coverage::default()).1;
                    if self.grids.get(&case).is_none_or(|known| size(known) < size(&grid)) {
                        self.grids.insert(case, grid);
                    }
                }
                JournalLine::Skipped(case, test_results) => {
                    self.tallies.entry(case).or_default().add(Tally { test_results, ..Tally::default() });
                }
                JournalLine::MissingFaults(missing) => {
                    self.missing_faults.insert(missing);
                }
                JournalLine::Failures(observation) => self.observations.add(observation),
                JournalLine::Header(_) | JournalLine::Unchecked(_) | JournalLine::End(_) => (),
            }
        }

        if !self.headers.is_empty() && self.observations.saved != saved_by_others {
            self.errors.push(format!(
                "shard {} has other acceptances or regression scenarios; run all shards on one commit",
                header.shard
            ));
        }
        self.headers.push(header);
        Ok(())
    }
}

/// Fails unless two headers are those of different shards of one series. A case that one machine cannot run
/// does not count as a difference.
fn check_same_series(directory: &Path, header: &SeriesHeader, other: &SeriesHeader) -> Result<()> {
    let has_other_programs = header
        .programs
        .iter()
        .zip(&other.programs)
        .any(|(one, other)| one.is_some() && other.is_some() && one != other);
    let shard = Shard { number: other.shard.number, ..header.shard };
    let header_there = SeriesHeader { code: other.code.clone(), ..header.clone() };
    let reason = if has_other_programs
        || (SeriesHeader { shard, programs: other.programs.clone(), ..header_there.clone() }) != *other
    {
        format!("this shard differs from the others in {}", header_there.difference(other))
    } else if header.shard == other.shard {
        format!("shard {} is named twice", header.shard)
    } else {
        return Ok(());
    };
    let help = if has_other_programs {
        "build the system once, and give all shards the same files"
    } else {
        "name each shard of one series once"
    };
    Err(Error::usage(format!("{}: {reason}", directory.display())).help(help))
}

//! Fits the sample of a test's [alternatives](crate::spec::alternatives) to the store.
//!
//! A store without snapshots skips most combinations of the usual sample, and with them pairs of values that
//! do apply to it. So a suite takes spare combinations until those pairs occur too. Only the description
//! decides, so all shards agree, whatever their machines can do.

use nemesis::faults::Needs;
use systems::error::Result;

use crate::series::kinds::{Questions, skip};
use crate::series::suite::{Case, Entry, Suite, Test};
use crate::spec::alternatives::cover_pairs;
use crate::spec::test_file::StoreFeature;

/// How far the description shows that a combination will run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Prospect {
    Skipped,
    /// The machine or the calibration can still rule it out.
    Possible,
    Certain,
}

/// Takes the spare combinations that the systems of a suite need, and drops the others.
pub(crate) fn complete_samples(suite: &mut Suite) -> Result<()> {
    let file = |entry: &Entry| entry.test().map(|test| test.test.clone());
    for entries in suite.entries.chunk_by_mut(|one, other| file(one) == file(other)) {
        if entries.iter().any(|entry| entry.is_spare) {
            let chosen = sample_of(entries)?;
            entries.iter_mut().zip(chosen).for_each(|(entry, is_chosen)| entry.is_spare = !is_chosen);
        }
    }
    suite.entries.retain(|entry| !entry.is_spare);
    Ok(())
}

/// Returns for each combination of one file whether it is in the sample.
fn sample_of(entries: &[Entry]) -> Result<Vec<bool>> {
    let mut combinations = Vec::new();
    for (entry, test) in entries.iter().filter_map(|entry| Some((entry, entry.test()?))) {
        let cases = entry.cases(0)?;
        let prospects: Vec<_> = (0..cases.len()).map(|side| prospect(test, &cases, side)).collect();
        combinations.push((test.combination.as_deref().unwrap_or_default(), prospects));
    }

    let mut chosen: Vec<_> = entries.iter().map(|entry| !entry.is_spare).collect();
    for side in 0..combinations[0].1.len() {
        for least in [Prospect::Certain, Prospect::Possible] {
            let candidates = combinations.iter().zip(&mut chosen).filter(|((_, all), _)| all[side] >= least);
            cover_pairs(candidates.map(|((name, _), is_chosen)| (*name, is_chosen)).collect());
        }
    }
    Ok(chosen)
}

fn prospect(test: &Test, cases: &[Case], side: usize) -> Prospect {
    if test.can_run(cases, side, true).is_err() {
        return Prospect::Skipped;
    }
    let needs_disks = skip::scenarios(&cases[side]).iter().any(|scenario| scenario.needs(Needs::Disks));
    let needs_calibration =
        test.needs_lease() || test.features.iter().any(|&feature| feature != StoreFeature::Snapshots);
    if needs_calibration || (needs_disks && !test.allows_kills()) {
        Prospect::Possible
    } else {
        Prospect::Certain
    }
}

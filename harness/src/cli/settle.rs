//! `harness accept` and `harness close`: the two ways to settle a failure. Both only write files to commit.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use nemesis::faults::Needs;
use systems::error::{Error, Result};

use super::locations::Locations;
use super::path_argument;
use crate::failures::{self, Closed, Occurrence, Saved, State, SymptomKey};
use crate::report::labelled;
use crate::reproduce::listing::{Listing, is_in_checkout};
use crate::reproduce::named::{Named, no_failure};
use crate::reproduce::scenario::is_stepped;
use crate::results::locate::{EXAMPLES, find_failure};
use crate::spec::faults::machine;

#[derive(clap::Args)]
pub(super) struct AcceptArgs {
    #[command(flatten)]
    common: SettleArgs,
    /// Accept every failure of this kind, whatever its message or fault
    #[arg(long)]
    whole_kind: bool,
}

#[derive(clap::Args)]
pub(super) struct SettleArgs {
    /// Name of the failure, as in the report; or a failed run, its history, or the result of `shrink`
    ///
    /// A night that you have downloaded is found anywhere below the current directory, or with --results
    #[arg(value_name = "NAME")]
    failure: PathBuf,
    /// Why, such as 'issue 1234' or 'fixed in 4f2a9c1'
    reason: String,
    /// Directory for the files to commit [default: as in the night's suite, or results/saved]
    #[arg(long, value_name = "DIR", value_parser = super::directory)]
    saved: Option<PathBuf>,
    #[command(flatten)]
    locations: Locations,
}

/// A failure, as far as its latest report knows it.
struct ListedFailure {
    /// Its example, and then its other occurrences.
    occurrences: Vec<Occurrence>,
    /// The occurrences of the other failures in that report.
    others: Vec<Occurrence>,
    /// The directory of the committed files.
    saved: PathBuf,
}

impl SettleArgs {
    fn subject(&self, open: impl Fn(&Path) -> Result<Named>) -> Result<ListedFailure> {
        // The report prints its commands with this placeholder.
        if ["", "REASON"].contains(&self.reason.trim()) {
            return Err(Error::usage("the reason is missing")
                .help("say why, as in 'issue 1234' or 'fixed in 4f2a9c1'"));
        }
        let path = self.locations.or_latest(Some(&self.failure))?;
        let example = open(&path)?.occurrence().ok_or_else(|| no_failure(&path))?.clone();
        let name = example.name();
        let is_example = |path: &PathBuf| path.parent().is_some_and(|parent| parent.ends_with(EXAMPLES));
        let listed = Some(path).filter(is_example).or_else(|| find_failure(&self.locations.results, &name));
        let series = listed.as_ref().and_then(|example| example.parent()?.parent());
        let listing = series.map(Listing::read).transpose()?.unwrap_or_default();
        if listing.shard.of > 1 {
            return Err(Error::usage("only one shard has listed this failure, so its name is not final")
                .help("merge the shards with `harness report`, and take the name from that report"));
        }

        let saved = match (&self.saved, listing.saved) {
            (Some(chosen), _) => chosen.clone(),
            (None, Some(recorded)) if is_in_checkout(&recorded) => recorded,
            (None, Some(recorded)) => {
                let message = format!("that night read {}, outside this directory", recorded.display());
                return Err(Error::usage(message).help("choose the directory for the file with --saved"));
            }
            (None, None) => failures::DIRECTORY.into(),
        };
        let mut subject = ListedFailure { occurrences: vec![example], others: Vec::new(), saved };
        for failure in listing.failures {
            let list = if failure.name == name { &mut subject.occurrences } else { &mut subject.others };
            list.extend(failure.occurrences);
        }
        Ok(subject)
    }
}

pub(super) fn accept(args: &AcceptArgs) -> Result<ExitCode> {
    let ListedFailure { mut occurrences, saved, .. } = args.common.subject(Named::open)?;
    let open_tests = keep_one_test(&mut occurrences, &Saved::read(&saved)?);
    // The acceptance for a shrunk run usually matches the other runs too.
    occurrences.sort_by_key(|occurrence| (occurrence.test().is_none(), !occurrence.is_shrunk()));

    let example = &occurrences[0];
    if example.lead().symptom == SymptomKey::lost_history() {
        return Err(Error::usage("an acceptance would also match every future loss of the history")
            .help("use `harness close`, which closes only this one"));
    }

    let (file, acceptances) = failures::accept(&saved, &occurrences, &args.common.reason, args.whole_kind)?;
    let mut text = labelled("added", 9, &acceptances.lines().map(str::to_owned).collect::<Vec<_>>());

    if let Some(best) = occurrences.iter().find(|occurrence| occurrence.test().is_none())
        && best.violations.iter().any(|violation| !violation.is_named_by_message && !violation.is_doubt)
        && !best.is_shrunk()
    {
        let warning = [
            "shrinking has not finished, so the same bug may occur without some of these faults;",
            "remove those that it does not need, or accept the result of `harness shrink`",
        ];
        text += &labelled("warning", 9, &warning.map(str::to_owned));
    }

    if !open_tests.is_empty() {
        let lines = [
            format!(
                "the same symptom has also failed {}, perhaps for another reason;",
                open_tests.join(", ")
            ),
            "repeat this command to accept the first of them".to_owned(),
        ];
        text += &labelled("open", 9, &lines);
    }

    conclude(&text, &file, &saved)
}

/// Removes the occurrences of all tests but the first that is still open. Returns the other open tests.
///
/// A report lists tests with the same symptom as one failure. That is a guess, so accepting one of these
/// tests must not accept the others.
fn keep_one_test(occurrences: &mut Vec<Occurrence>, saved: &Saved) -> Vec<String> {
    let mut open_tests = Vec::<String>::new();
    for occurrence in occurrences.iter() {
        let is_open = |violation| saved.state(occurrence, violation, &occurrence.night) == State::Open;
        if let Some(test) = occurrence.test()
            && occurrence.violations.iter().any(is_open)
            && !open_tests.iter().any(|known| known == test)
        {
            open_tests.push(test.to_owned());
        }
    }

    let kept = if open_tests.is_empty() {
        occurrences[0].test().map(str::to_owned)
    } else {
        Some(open_tests.remove(0))
    };
    occurrences.retain(|occurrence| occurrence.test().is_none() || occurrence.test() == kept.as_deref());
    open_tests
}

pub(super) fn close(args: &SettleArgs) -> Result<ExitCode> {
    let ListedFailure { occurrences, others, saved } =
        args.subject(|path| args.locations.open_shrunk(path))?;
    let example = &occurrences[0];

    let mut text = labelled("closes", 9, &[format!("{}: {}", example.name(), example.harms().join(", "))]);
    let file = match failures::close(&saved, example, &args.reason)? {
        Closed::Now(file) => file,
        Closed::Before(file) => {
            let notice = "that file existed, and is unchanged; edit it, or delete it and repeat this command";
            text += &labelled("kept", 9, &[notice.to_owned()]);
            file
        }
    };
    for (file, new_owner) in failures::remove_acceptances(&saved, &example.name(), &others, &example.night)? {
        let file = path_argument(&file);
        text += &match new_owner {
            Some(other) => {
                labelled("kept", 9, &[format!("its acceptance in {file}, because {other} needs it")])
            }
            None => labelled("removed", 9, &[format!("its acceptance in {file}")]),
        };
    }

    if is_stepped(&example.reproduction) && machine()?.missing(Needs::Steps).is_some() {
        let notice = "its scenario needs a stepped run, so a night on this machine is inconclusive (see `harness doctor`)";
        text += &labelled("mode", 9, &[notice.to_owned()]);
    }

    // Warn where a later night may not do what the user expects.
    let mut warnings = Vec::new();
    let tests: BTreeSet<_> = occurrences.iter().filter_map(Occurrence::test).collect();
    if tests.len() > 1 {
        let tests = Vec::from_iter(tests).join(", ");
        warnings
            .push(format!("this closes the failure in {tests}; if one still fails, the next night is red"));
    }
    if example.reproduction.retired {
        if !example.reproduction.scenario.is_empty() {
            warnings.push(format!("no entry runs {}, so no night replays this", example.system));
        }
    } else if example.reproduction.rate.is_none() {
        warnings.push(
            "this scenario may miss a regression, because its failure rate was never measured".to_owned(),
        );
    }
    for (file, acceptance) in Saved::read(&saved)?.acceptances {
        if example
            .violations
            .iter()
            .any(|violation| acceptance.mismatches(example, violation, &example.night).is_empty())
        {
            warnings.push(format!("an acceptance in {file} still matches this failure outside its scenario"));
        }
    }

    conclude(&(text + &labelled("warning", 9, &warnings)), &file, &saved)
}

fn conclude(details: &str, file: &Path, saved: &Path) -> Result<ExitCode> {
    let file = path_argument(file);
    let saved = path_argument(saved);
    super::print(&format!("  saved    {file}\n{details}  next     git add {saved}\n"))?;
    Ok(ExitCode::SUCCESS)
}

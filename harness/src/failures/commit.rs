//! Writes the files with which a person accepts or closes a failure.

use std::fs;
use std::path::{Path, PathBuf};

use systems::error::{Error, Result};
use toml_edit::{DocumentMut, Item, RawString, Table};

use super::acceptance::Acceptance;
use super::occurrence::Occurrence;
use super::regression::Regression;
use super::saved::{Saved, SavedFile, State};
use super::signature::Signature;

/// Writes acceptances that match all violations of a failure, whose example is the first of its
/// `occurrences`. Returns their file and their text.
///
/// Fails if no message, fault or test would limit an acceptance, unless the user `allows_whole_kind`.
pub(crate) fn accept(
    directory: &Path,
    occurrences: &[Occurrence],
    reason: &str,
    allows_whole_kind: bool,
) -> Result<(PathBuf, String)> {
    let name = occurrences[0].name();
    let mut acceptances = Vec::<Acceptance>::new();
    for occurrence in occurrences {
        for violation in &occurrence.violations {
            if acceptances
                .iter()
                .any(|acceptance| acceptance.mismatches(occurrence, violation, "").is_empty())
            {
                continue;
            }

            let acceptance = Acceptance::draft(&name, occurrence, violation, reason).map_err(|error| {
                Error::usage(format!("the message of this failure is too long for a pattern: {error}"))
                    .help("write its [[accept]] table yourself, with a part of that text as `message`")
            })?;
            // An accepted doubt cannot hide much: its runs stay inconclusive.
            let is_limited =
                !acceptance.faults.is_empty() || occurrence.test().is_some() || violation.is_named_by_message;
            if !(is_limited || violation.is_doubt || allows_whole_kind) {
                let message = format!(
                    "this failure is not tied to a fault, so its acceptance would match every `{}` of {}",
                    violation.symptom, occurrence.system
                );
                return Err(Error::usage(message).help(
                    "if you want that, add --whole-kind; `log` or `expires` in the file can then limit it",
                ));
            }
            acceptance.add_to(&mut acceptances);
        }
    }

    let path = directory.join(format!("accepted-{name}.toml"));
    let mut file = SavedFile::read_if_exists(&path)?;
    if file.regression.is_some() {
        return Err(is_taken(&path));
    }
    for acceptance in acceptances.iter().filter(|acceptance| !file.accept.contains(acceptance)) {
        file.text += &format!("\n{}", acceptance.to_toml());
    }

    crate::os::write(&path, file.text.trim_start())?;
    Ok((path, acceptances.iter().map(Acceptance::to_toml).collect::<Vec<_>>().join("\n")))
}

/// The file of the regression scenario that closes a failure.
pub(crate) enum Closed {
    Now(PathBuf),
    /// The user may have edited, renamed or committed it, so it stays as it is.
    Before(PathBuf),
}

/// Writes the regression scenario that closes the failure with this example, unless there is one.
pub(crate) fn close(directory: &Path, example: &Occurrence, reason: &str) -> Result<Closed> {
    if example.lead().symptom.is_untested_promise() {
        return Err(Error::usage("an untested promise cannot be closed")
            .help("it ends in the night that tests it; until then, `harness accept` lets nights pass"));
    }

    let saved = Saved::read(directory)?;
    if let Some((file, _)) = saved.regressions.iter().find(|(_, old)| old.failure == example.name()) {
        return Ok(Closed::Before(directory.join(file)));
    }

    let mut regression = Regression {
        failure: example.name(),
        signature: Signature::from_example(example),
        reason: reason.to_owned(),
        reproduction: example.reproduction.clone(),
    };
    // A program outside the checkout is elsewhere on the next machine. A night then takes the entry with the
    // same system.
    let programs = &mut regression.reproduction.programs;
    for option in [&mut programs.cluster.system, &mut programs.cluster.binary, &mut programs.other_version] {
        option.take_if(|path| Path::new(path).is_absolute());
    }
    let path = directory.join(format!("closed-{}.toml", regression.failure));
    if path.exists() {
        return Err(is_taken(&path));
    }
    crate::os::write(&path, &regression.to_toml()).map(|()| Closed::Now(path))
}

/// Removes the acceptances that were written for the failure `name`. One that any of the `others` needs
/// passes to that failure instead, and goes when that is closed.
///
/// Returns the file of each of these acceptances, with the failure that has kept it.
pub(crate) fn remove_acceptances(
    directory: &Path,
    name: &str,
    others: &[Occurrence],
    tonight: &str,
) -> Result<Vec<(PathBuf, Option<String>)>> {
    let mut saved = Saved::read(directory)?;
    let mut changes = Vec::new();
    while let Some(position) =
        saved.acceptances.iter().position(|(_, acceptance)| acceptance.failure.as_deref() == Some(name))
    {
        // Another failure needs the acceptance if one of its violations is open only without the acceptance.
        let with_acceptance = saved.clone();
        let (file, acceptance) = saved.acceptances.remove(position);
        let needs_acceptance = |other: &&Occurrence| {
            let is_open = |saved: &Saved, violation| saved.state(other, violation, tonight) == State::Open;
            other
                .violations
                .iter()
                .any(|violation| is_open(&saved, violation) && !is_open(&with_acceptance, violation))
        };
        let new_owner = others.iter().find(needs_acceptance).map(Occurrence::name);

        let kept =
            new_owner.as_ref().map(|_| Acceptance { failure: new_owner.clone(), ..acceptance.clone() });
        let path = directory.join(&file);
        edit_acceptance(&path, &acceptance, new_owner.as_deref())?;
        saved.acceptances.extend(kept.map(|acceptance| (file, acceptance)));
        changes.push((path, new_owner));
    }
    Ok(changes)
}

/// Passes an acceptance on to the failure `new_owner`, or else removes it. The comments of its file stay.
/// Deletes the file if nothing else is left.
fn edit_acceptance(path: &Path, acceptance: &Acceptance, new_owner: Option<&str>) -> Result<()> {
    let file = SavedFile::read(path)?;
    let mut document: DocumentMut = file.text.parse().map_err(Error::usage)?;
    let position = file.accept.iter().position(|other| other == acceptance);
    let acceptances = document.get_mut("accept").and_then(Item::as_array_of_tables_mut);
    let (Some(position), Some(acceptances)) = (position, acceptances) else {
        let message =
            format!("the failure is closed, but its acceptance cannot be removed from {}", path.display());
        return Err(Error::usage(message).help("delete its [[accept]] table by hand"));
    };

    let table = acceptances.get_mut(position).expect("both parsers have read the same text");
    if let Some(new_owner) = new_owner {
        table["failure"] = toml_edit::value(new_owner);
    } else {
        // The comments above the acceptance may be about the whole file, so they pass to whatever follows it.
        let comments = text_above(table);
        acceptances.remove(position);
        if let Some(next) = acceptances.get_mut(position) {
            let both = comments + &text_above(next);
            next.decor_mut().set_prefix(both);
        } else {
            document.set_trailing(comments + document.trailing().as_str().unwrap_or_default());
        }
    }

    match document.to_string().trim_start() {
        "" => fs::remove_file(path).map_err(|error| Error::io("delete", path, &error)),
        text => crate::os::write(path, text),
    }
}

fn text_above(table: &Table) -> String {
    table.decor().prefix().and_then(RawString::as_str).unwrap_or_default().to_owned()
}

fn is_taken(path: &Path) -> Error {
    Error::usage(format!("{} exists, and has another purpose", path.display())).help("rename or delete it")
}

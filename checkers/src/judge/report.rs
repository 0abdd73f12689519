//! Collects the anomalies of a recording, and describes the operations that prove them.
//!
//! Each model judges the objects of a recording one after the other and adds its results to one [`Report`].

use std::collections::{BTreeMap, BTreeSet};

use super::ModelName;
use crate::finding::{ANOMALIES_MAX, Anomaly, Finding, Verdict};
use crate::history::edn::Edn;
use crate::history::{EventRef, RecordedOperation, RecordedOutcome as Outcome, Recording};
use crate::text::{count, seconds};

/// The maximum number of operations that an anomaly lists.
const LISTED_MAX: usize = 8;

/// The results of a model for a recording.
pub(super) struct Report<'a> {
    recording: &'a Recording,
    anomalies: Vec<Anomaly>,
    /// The number of anomalies, including those that are not in the list.
    found: usize,
    /// The first reason why the recording could not be judged completely.
    undecided: Option<String>,
    checked: BTreeMap<&'static str, usize>,
}

impl<'a> Report<'a> {
    pub(super) fn new(recording: &'a Recording) -> Report<'a> {
        let checked = BTreeMap::new();
        Report { recording, anomalies: Vec::new(), found: 0, undecided: None, checked }
    }

    /// Adds an anomaly. `headline` must be understandable without the list of the operations in `proof`. The first
    /// operation of `proof` determines the key that the headline names.
    pub(super) fn anomaly(
        &mut self,
        title: &str,
        proof: &[&RecordedOperation],
        headline: impl FnOnce() -> String,
    ) {
        self.found += 1;
        if self.is_full() {
            return;
        }
        let key = proof.iter().find_map(|operation| operation.key.as_ref());
        let key = key.map_or_else(String::new, |key| format!(" (key {})", key.shown()));
        let mut proof = proof.to_vec();
        proof.sort_by_key(|operation| operation.invoked);
        proof.dedup_by_key(|operation| operation.invoked);
        let mut text = vec![headline() + &key];
        text.extend(proof.iter().take(LISTED_MAX).map(|operation| row(operation)));
        if proof.len() > LISTED_MAX {
            text.push(format!("  … and {}", count(proof.len() - LISTED_MAX, "more operation")));
            proof.truncate(LISTED_MAX);
        }
        let moments = proof.iter().flat_map(|operation| [Some(operation.invoked), operation.completed]);
        let lines: BTreeSet<usize> = moments.flatten().map(|moment| moment.line).collect();
        let file = self.recording.name();
        let events = lines.into_iter().map(|line| EventRef { file: file.to_owned(), line }).collect();
        self.anomalies.push(Anomaly { title: title.to_owned(), text, events });
    }

    /// Adds a line to the text of the last anomaly.
    pub(super) fn explain(&mut self, line: impl FnOnce() -> String) {
        if self.found == self.anomalies.len()
            && let Some(last) = self.anomalies.last_mut()
        {
            last.text.push(line());
        }
    }

    /// Records that a part of the recording cannot be judged. The reason becomes the summary if there is no anomaly.
    pub(super) fn undecided(&mut self, reason: impl Into<String>) {
        self.undecided.get_or_insert_with(|| reason.into());
    }

    /// Returns whether further anomalies only count, but are not listed. Then their explanations are not needed.
    pub(super) fn is_full(&self) -> bool {
        self.anomalies.len() == ANOMALIES_MAX
    }

    pub(super) fn found(&self) -> usize {
        self.found
    }

    /// Adds to the number of checked items of one kind.
    pub(super) fn checked(&mut self, what: &'static str, number: usize) {
        *self.checked.entry(what).or_default() += number;
    }

    pub(super) fn finding(self, model: ModelName, valid: impl Into<String>) -> Finding {
        let finding = match self.undecided {
            Some(reason) if self.found == 0 => Finding::named(model.name(), Verdict::Unknown, reason),
            _ => Finding::named_from_anomalies(model.name(), self.anomalies, self.found, valid),
        };
        self.checked.into_iter().fold(finding, |finding, (what, number)| finding.with_checked(what, number))
    }
}

/// Returns the operations of each object. Without keys, there is one object.
pub(super) fn by_key(recording: &Recording) -> BTreeMap<Option<&Edn>, Vec<&RecordedOperation>> {
    let mut keys: BTreeMap<Option<&Edn>, Vec<&RecordedOperation>> = BTreeMap::new();
    for operation in &recording.operations {
        keys.entry(operation.key.as_ref()).or_default().push(operation);
    }
    keys
}

/// Describes an operation as a table row: process, operation, result, interval, and lines in the history.
fn row(operation: &RecordedOperation) -> String {
    let RecordedOperation { process, function, request, invoked, completed, .. } = operation;
    let (result, end) = match (&operation.outcome, completed) {
        (Outcome::Ok(reply), Some(end)) if reply != request => {
            (format!(" → {}", reply.shown()), seconds(end.time))
        }
        (Outcome::Ok(_), Some(end)) => (String::new(), seconds(end.time)),
        (Outcome::Fail(_), Some(end)) => (" → failed".to_owned(), seconds(end.time)),
        (_, _) => (" → outcome unknown".to_owned(), "…".to_owned()),
    };
    let request = if *request == Edn::Nil { String::new() } else { format!(" {}", request.shown()) };
    let lines = match completed {
        Some(completed) if completed.line != invoked.line => {
            format!("lines {}, {}", invoked.line, completed.line)
        }
        _ => format!("line {}", invoked.line),
    };
    format!("  p{process}: {function}{request}{result}  {} – {end}  ({lines})", seconds(invoked.time))
}

/// Names the client and the operation: `p3's read`.
pub(super) fn phrase(operation: &RecordedOperation) -> String {
    format!("p{}'s {}", operation.process, operation.function)
}

/// Names a value and the number of further values: `7`, `7 and 2 more`.
pub(super) fn and_more(first: &Edn, number: usize) -> String {
    if number > 1 { format!("{} and {} more", first.shown(), number - 1) } else { first.shown() }
}

/// The maximum absolute value of an integer that the models calculate with. The sum of all integers of a recording is
/// far below 2¹²⁷, so no sum can overflow.
const INTEGER_MAX: u128 = 1 << 90;

/// Returns the integer, if the form is an integer that the models can calculate with.
pub(super) fn integer(form: &Edn) -> Option<i128> {
    let &Edn::Integer(number) = form else { return None };
    (number.unsigned_abs() <= INTEGER_MAX).then_some(number)
}

#[cfg(test)]
pub(super) mod testing {
    //! Short notations for the tests of the models.

    use super::super::{ModelName, Question, check_model};
    use crate::finding::{Finding, Verdict};
    use crate::history::Recording;

    /// Reads a history in which each line is a process, the type of an event, and an operation with its value:
    /// `0 ok read [1 2]`. Several events can share a line if they are separated by `|`.
    pub(in crate::judge) fn recording(text: &str) -> Recording {
        let events = text.split(['\n', '|']).map(str::trim).filter(|event| !event.is_empty());
        let line = |event: &str| {
            let mut words = event.splitn(4, ' ');
            let mut word = || words.next().unwrap_or_default();
            format!("{} :{} :{} {}\n", word(), word(), word(), word())
        };
        Recording::parse(&events.map(line).collect::<String>(), "h").expect("a history")
    }

    /// Judges a history by a model.
    pub(in crate::judge) fn judged(model: ModelName, text: &str) -> Finding {
        judged_with(model, text, &Question::default())
    }

    pub(in crate::judge) fn judged_with(model: ModelName, text: &str, question: &Question) -> Finding {
        check_model(model, &recording(text), question).expect("the model has a judge")
    }

    /// Checks that a history violates the model, and that the summary contains the given text.
    #[track_caller]
    pub(in crate::judge) fn violates(model: ModelName, text: &str, summary: &str) {
        let finding = judged(model, text);
        assert!(finding.verdict == Verdict::Invalid && finding.summary.contains(summary), "{finding:#?}");
    }

    #[track_caller]
    pub(in crate::judge) fn has_verdict(model: ModelName, text: &str, verdict: Verdict) {
        let finding = judged(model, text);
        assert_eq!(finding.verdict, verdict, "{finding:#?}");
    }
}

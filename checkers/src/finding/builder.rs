//! Collects the violations of a checker that judges the objects of a history one after the other.

use evidence::history::{History, ONLY_KEY, Operation};
use evidence::text::count;

use super::{Finding, Opportunities, UnknownReason, VIOLATIONS_MAX, Violation, ViolationKind};

/// The maximum number of operations that a violation lists.
const LISTED_MAX: usize = 8;

/// The results of a checker so far.
pub(crate) struct FindingBuilder<'a> {
    /// The history that is judged.
    pub(crate) history: &'a History,
    /// The first violations, and the first one of each kind.
    violations: Vec<Violation>,
    /// The number of violations, including those that are not in the list.
    total: usize,
    /// The first reason why the history could not be judged completely.
    undecided: Option<String>,
    /// The objects for which a search used up its budget.
    unfinished: Vec<Violation>,
    checked: Vec<(&'static str, usize)>,
}

impl<'a> FindingBuilder<'a> {
    /// Starts without violations.
    pub(crate) fn new(history: &'a History) -> FindingBuilder<'a> {
        FindingBuilder {
            history,
            violations: Vec::new(),
            total: 0,
            undecided: None,
            unfinished: Vec::new(),
            checked: Vec::new(),
        }
    }

    /// Adds a violation that the operations in `proof` prove. `text` is called only if the violation is
    /// listed. It returns a headline that is understandable on its own, and after it any further lines.
    pub(crate) fn violation(
        &mut self,
        kind: ViolationKind,
        proof: &[&Operation],
        text: &dyn Fn() -> Vec<String>,
    ) {
        self.total += 1;
        if self.violations.len() >= VIOLATIONS_MAX && self.violations.iter().any(|listed| listed.kind == kind)
        {
            return;
        }

        let mut text = text();
        if let Some(key) =
            proof.iter().find_map(|operation| operation.op.key()).filter(|key| *key != ONLY_KEY)
        {
            text[0] += &format!(" (key {key})");
        }

        let mut indexes: Vec<usize> = proof.iter().map(|operation| operation.index).collect();
        indexes.sort_unstable();
        indexes.dedup();
        let listed: Vec<_> =
            indexes.iter().take(LISTED_MAX).map(|&index| &self.history.operations()[index]).collect();
        let more = indexes.len() - listed.len();
        let more = (more > 0).then(|| format!("  … and {}", count(more, "more operation")));
        text.splice(1..1, listed.iter().map(|operation| self.history.row(operation)).chain(more));

        // One defect can cause thousands of violations of one kind, so the list begins with one of each kind.
        let is_repeated =
            |at: &usize| self.violations[..*at].iter().any(|other| other.kind == self.violations[*at].kind);
        let is_new = self.violations.iter().all(|listed| listed.kind != kind);
        let end = self.violations.len();
        let position = if is_new { (0..end).find(is_repeated).unwrap_or(end) } else { end };
        self.violations.insert(position, Violation::new(kind, text, self.history.places(&listed)));
    }

    /// Adds the result of a search: no violation, a violation, or a violation of the kind
    /// [`ViolationKind::Undecided`].
    pub(crate) fn add(&mut self, result: Option<Violation>) {
        let Some(violation) = result else { return };
        if violation.kind == ViolationKind::Undecided {
            return self.unfinished.push(violation);
        }
        self.total += 1;
        self.violations.push(violation);
    }

    /// Records that a part of the history cannot be judged. The reason becomes the summary if there is no
    /// violation.
    pub(crate) fn undecided(&mut self, reason: &str) {
        self.undecided.get_or_insert_with(|| reason.to_owned());
    }

    /// Like [`FindingBuilder::undecided`], and names the line of the operation that is the cause.
    pub(crate) fn undecided_at(&mut self, operation: &Operation, reason: &str) {
        self.undecided(&format!("line {}: {reason}", self.history.line(operation.invoke_event)));
    }

    /// Returns the number of violations.
    pub(crate) fn total(&self) -> usize {
        self.total
    }

    /// Adds to the number of checked items of one kind.
    pub(crate) fn checked(&mut self, what: &'static str, number: usize) {
        self.checked.push((what, number));
    }

    /// Returns the finding. `valid` is the summary if everything was judged and there is no violation.
    /// Judging these operations is the purpose of a history, so a history without an opportunity has tested
    /// too little.
    pub(crate) fn finish(mut self, checker: &str, opportunities: Opportunities<'_>, valid: &str) -> Finding {
        let mut finding = if self.total > 0 {
            Finding::new(opportunities, self.violations, valid).of_total(self.total)
        } else if let Some(reason) = self.undecided {
            Finding::unknown(UnknownReason::Undecided, reason)
        } else if opportunities.count == 0 {
            Finding::unknown(
                UnknownReason::NotExercised,
                format!("{}, so there is nothing to check", opportunities.missing),
            )
        } else if let Some(first) = self.unfinished.first() {
            let summary = format!("{} undecided: {}", count(self.unfinished.len(), "key"), first.text[0]);
            self.unfinished.truncate(VIOLATIONS_MAX);
            Finding { violations: self.unfinished, ..Finding::unknown(UnknownReason::Undecided, summary) }
        } else {
            Finding::new(opportunities, Vec::new(), valid)
        };
        for (what, number) in self.checked {
            *finding.checked.entry(what.to_owned()).or_default() += number as u64;
        }
        finding.by(checker)
    }
}

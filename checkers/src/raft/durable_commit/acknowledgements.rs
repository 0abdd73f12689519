//! A leader counts only acknowledgements of its own term (Raft paper, §5.1).
//!
//! An older acknowledgement causes a wrong commit only if the entry at its index was replaced, which is rare.
//! But a follower records a term before it sends a message in this term, so the traces show the mistake
//! without such a commit.

use evidence::Evidence;
use evidence::history::trace::TraceEvent;

use crate::finding::ViolationKind;
use crate::raft::Violations;

pub(super) fn judge(evidence: &Evidence, violations: &mut Violations<'_>) {
    for (counted, event) in evidence.events() {
        let TraceEvent::Matched { term, follower } = *event else { continue };
        let traces = evidence.traces.iter().filter(|trace| trace.node() == follower);
        let before =
            traces.flat_map(|trace| trace.events().take_while(|(place, _)| place.at_ns() <= counted.at_ns()));
        // The highest term counts, because a wipe resets the term while the acknowledgement is on its way.
        let highest = before
            .filter_map(|(place, event)| Some((place, event.entered_term()?)))
            .max_by_key(|(_, term)| *term);
        let Some((place, reached)) = highest.filter(|(_, reached)| *reached < term) else { continue };
        let what = format!(
            "counted an acknowledgement of {follower} in term {term}, but {follower} had not reached this term"
        );
        let proof = [(place, format!("was in term {reached}"))];
        violations.add(ViolationKind::AcknowledgementOfAnEarlierTermCounted, counted, &what, &proof);
    }
}

//! One response: a second response to a request does not contradict the first.
//!
//! A client acts on the first response. If requests travel over a message bus, two nodes can answer the same
//! request. That is harmless if both report the same outcome, or if one of them leaves the outcome open.

use evidence::Evidence;
use evidence::history::trace::{Place, SecondResponse, TraceEvent};
use evidence::history::{Completion, OpKind, Operation};
use evidence::text::count;

use crate::finding::{
    Budget, Checker, Finding, Opportunities, UnknownReason, Violation, ViolationKind, listed,
};

pub(crate) const CHECKER: Checker = Checker {
    name: "one-response",
    about: "a second response to a request does not contradict the first",
    applies: |evidence| second_responses(evidence).next().is_some(),
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let all = second_responses(evidence).count();
    if all == 0 {
        return Finding::unknown(
            UnknownReason::NotExercised,
            "not checked: no client reported a second response",
        );
    }
    let mut wrong =
        second_responses(evidence).filter(|(_, responses)| contradict(responses)).collect::<Vec<_>>();
    // A client that takes the first response is misled only if that response is a rejection, above all of an
    // update.
    wrong.sort_by_key(|(_, responses)| {
        (!matches!(responses.first, Completion::Fail { .. }), responses.op.kind() == OpKind::Read)
    });
    let violations = listed(&wrong, |(_, responses)| matches!(responses.first, Completion::Fail { .. }))
        .map(|&(place, responses)| violation(evidence, place, responses));
    let valid = format!("{}, without a contradiction", count(all, "second response"));
    Finding::new(Opportunities::new(all, "no request had two responses"), violations.collect(), valid)
        .of_total(wrong.len())
        .with_checked("second responses", all)
}

fn second_responses(evidence: &Evidence) -> impl Iterator<Item = (Place<'_>, &SecondResponse)> {
    evidence.events().filter_map(|(place, event)| match event {
        TraceEvent::SecondResponse(responses) => Some((place, &**responses)),
        _ => None,
    })
}

fn contradict(responses: &SecondResponse) -> bool {
    use Completion::{Fail, Info, Ok};
    match (&responses.first, &responses.second) {
        (Ok(first), Ok(second)) => first != second,
        (Ok(_), Fail { .. }) | (Fail { .. }, Ok(_)) => true,
        (Fail { .. }, Fail { .. }) | (Info { .. }, _) | (_, Info { .. }) => false,
    }
}

fn violation(
    evidence: &Evidence,
    place: Place<'_>,
    SecondResponse { op, first, second }: &SecondResponse,
) -> Violation {
    let history = &evidence.history;
    let node = place.node();
    let describe = |completion: &Completion| match completion {
        Completion::Ok(_) => format!("a success ({})", history.values().result(op, Some(completion))),
        Completion::Fail { reason } | Completion::Info { reason } => format!("a failure ({})", reason.text),
    };

    let matches = |operation: &&Operation| {
        operation.first_node == Some(node)
            && operation.op == *op
            && operation.completion.as_ref() == Some(first)
    };
    // The trace event is written at the end of the run. Only the history shows when the request was sent.
    let events = match history.operations().iter().filter(matches).collect::<Vec<_>>()[..] {
        [only] => history.places(&[only]),
        _ => vec![place.locate()],
    };

    let key = op.on_key();
    let kind = match first {
        Completion::Fail { .. } => ViolationKind::RejectedRequestAcknowledgedLater,
        Completion::Ok(_) | Completion::Info { .. } => ViolationKind::AcknowledgementContradictedLater,
    };
    let first = describe(first);
    let second = describe(second);
    Violation::new(
        kind,
        vec![format!("a client of {node} sent {op}{key} once, and received {first}, then {second}")],
        events,
    )
}

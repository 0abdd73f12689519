//! Finds the operations that a model would not take into account.
//!
//! A model that skips an operation can accept a wrong result or reject a correct one. So these checks come
//! before every model, and the models see only operations that they know.

use super::model::{MODELS, ModelName};
use crate::read::{Form, RecordedOperation};

/// An operation that does not fit can belong to a workload that [`super::foreign`] does not recognize.
const ADVICE: &str = "if no model fits this workload, use the checker of its Jepsen or Maelstrom test";

/// Returns whether the model knows this kind of operation.
fn is_known(model: ModelName, operation: &RecordedOperation<'_>) -> bool {
    model.knows(operation.function) || (model == ModelName::ListAppend && operation.micro_ops().is_some())
}

/// Returns a line of the operation and the reason, if the operation prevents the model from judging the
/// recording.
pub(super) fn misfit(model: ModelName, operation: &RecordedOperation<'_>) -> Option<(usize, String)> {
    let RecordedOperation { function, request, invoked, .. } = operation;
    if operation.has_other_key {
        let problem =
            format!("this completion has a different key from its invocation in line {}", invoked.line);
        return Some((operation.completed?.line, problem));
    }
    // An operation that failed had no effect, whatever it is.
    if !operation.failed() && !is_known(model, operation) {
        let is_of_other = MODELS.iter().any(|&(other, ..)| other.knows(function));
        let which = if is_of_other {
            format!("the model {model} does not know")
        } else {
            "no model knows".to_owned()
        };
        return Some((invoked.line, format!("{which} the operation `{function}`; {ADVICE}")));
    }
    let reply = operation.reply().filter(|&reply| !answers(model, operation, reply))?;
    let problem = format!(
        "the result {} does not match the request `{function} {}`; {ADVICE}",
        reply.shown(),
        request.shown()
    );
    Some((operation.completed?.line, problem))
}

/// Returns whether the model can interpret the reply as a result of the request. The models check the results
/// of reads.
fn answers<'a>(model: ModelName, operation: &RecordedOperation<'a>, reply: Form<'a>) -> bool {
    let function = operation.function;
    let request = operation.request;
    let confirms = || {
        let word = reply.word().unwrap_or_default();
        reply == request || reply.is_nil() || word == "true" || word.eq_ignore_ascii_case("ok")
    };
    match (model, function) {
        // Some tools record the micro-operations only in the completion.
        _ if model == ModelName::ListAppend && (function == "txn" || operation.micro_ops().is_some()) => {
            request.is_nil() || has_same_micro_ops(request, reply)
        }
        (_, "dequeue") => true,
        _ if operation.is_read() => true,
        (_, "drain") => reply.is_nil() || reply.is_sequence(),
        // Without an amount in the request, the reply to `add` could be the amount or the result.
        (ModelName::Counter, _) => {
            confirms() || (reply.integer().is_some() && (function != "add" || !request.is_nil()))
        }
        // These replies can contain a token or the name of a client, but a refusal must be recorded as a
        // failure.
        (ModelName::Lock | ModelName::Election, _) | (_, "delete") => reply.word() != Some("false"),
        _ => confirms(),
    }
}

/// Returns whether two transactions differ only in the results of their reads.
fn has_same_micro_ops<'a>(request: Form<'a>, reply: Form<'a>) -> bool {
    let is_same = |(asked, answered): (Form<'a>, Form<'a>)| {
        let (Some(name), Some(key), Some([same_name, same_key, _])) =
            (asked.element(0), asked.element(1), answered.array())
        else {
            return asked == answered;
        };
        // Some clients choose the value of a write while the transaction runs.
        let lacks_value = asked.array().is_some_and(|[_, _, value]| value.is_nil());
        if lacks_value || matches!(name.word(), Some("r" | "read")) {
            (name, key) == (same_name, same_key)
        } else {
            asked == answered
        }
    };
    let micro_ops = request.elements().zip(reply.elements());
    micro_ops
        .is_some_and(|(asked, answered)| asked.len() == answered.len() && asked.zip(answered).all(is_same))
}

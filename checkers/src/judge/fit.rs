//! Finds the parts of a question or a recording that a model would not take into account.
//!
//! A model that skips an operation can accept a wrong result or reject a correct one. So these checks come before every
//! model, and the models see only operations that they know.

use std::collections::HashMap;

use super::objects::name;
use super::report::integer;
use super::{MODELS, ModelName, Question};
use crate::history::edn::Edn;
use crate::history::{RecordedOperation, Recording};

/// Checks that each part of the question has an effect on the model.
pub(super) fn check_question(model: ModelName, question: &Question) -> Result<(), String> {
    let no_effect = |option: &str| format!("{option} has no effect on the model {model}");
    if question.level.is_some()
        && !matches!(model, ModelName::Register | ModelName::Registers | ModelName::ListAppend)
    {
        let stricter = match model {
            ModelName::UnorderedQueue | ModelName::TotalQueue => {
                "; to check the order, use --model fifo-queue"
            }
            ModelName::SetFull => "; to check for stale reads, use --model set",
            _ => "; it applies to registers and lists",
        };
        return Err(no_effect("--consistency") + stricter);
    }
    if question.allows_negative_balances && model != ModelName::Bank {
        return Err(no_effect("--negative-balances"));
    }
    let Some(initial) = question.initial() else { return Ok(()) };
    let (fits, expected) = match model {
        ModelName::Register | ModelName::Registers => return Ok(()),
        ModelName::Counter | ModelName::Bank => (integer(initial).is_some(), "an integer"),
        ModelName::Set | ModelName::SetFull => {
            (*initial == Edn::Nil || initial.elements().is_some(), "a set such as '[1 2]'")
        }
        _ => return Err(no_effect("--initial")),
    };
    if fits {
        Ok(())
    } else {
        Err(format!("--initial must be {expected} for the model {model}, not {}", initial.shown()))
    }
}

/// Returns whether the model knows this kind of operation.
pub(super) fn is_known(model: ModelName, operation: &RecordedOperation) -> bool {
    model.knows(&operation.function) || (model.has_transactions() && operation.steps().is_some())
}

/// Describes the first line that prevents the model from judging the recording.
pub(super) fn first_misfit(model: ModelName, recording: &Recording) -> Option<String> {
    if let Some((line, contradiction)) = &recording.contradiction {
        return Some(format!("line {line}: {contradiction}"));
    }
    if matches!(model, ModelName::Register | ModelName::ListAppend | ModelName::Lock | ModelName::Election) {
        // The keys of these models become strings.
        let mut keys = HashMap::new();
        for operation in &recording.operations {
            let Some(key) = &operation.key else { continue };
            let other = *keys.entry(name(key)).or_insert(key);
            if other != key {
                let line = operation.invoked.line;
                return Some(format!("line {line}: the keys {other} and {key} differ only in their type"));
            }
        }
    }
    // An operation that failed had no effect, whatever it is.
    recording.operations.iter().filter(|operation| !operation.failed()).find_map(|operation| {
        let RecordedOperation { function, request, invoked, .. } = operation;
        if !is_known(model, operation) {
            let is_of_other = MODELS.iter().any(|&(other, ..)| other.knows(function));
            let which = if is_of_other {
                format!("the model {model} does not know")
            } else {
                "no model knows".to_owned()
            };
            return Some(format!("line {}: {which} the operation `{function}`", invoked.line));
        }
        let reply = operation.reply().filter(|reply| !answers(model, operation, reply))?;
        let line = operation.completed?.line;
        Some(format!(
            "line {line}: the result {} does not match the request `{function} {}`",
            reply.shown(),
            request.shown()
        ))
    })
}

/// Returns whether the model can interpret the reply as a result of the request. The models check the results of reads.
fn answers(model: ModelName, operation: &RecordedOperation, reply: &Edn) -> bool {
    let (function, request) = (operation.function.as_str(), &operation.request);
    let confirms = || {
        let word = reply.word().unwrap_or_default();
        reply == request || *reply == Edn::Nil || word == "true" || word.eq_ignore_ascii_case("ok")
    };
    match (model, function) {
        (ModelName::Log, "send" | "txn") => *request == Edn::Nil || has_same_sends(request, reply),
        (ModelName::Monotonic, "write") if integer(request).and(integer(reply)).is_some() => confirms(),
        (ModelName::Log | ModelName::Monotonic | ModelName::UniqueIds, _) => true,
        // Some tools record the steps only in the completion.
        _ if model.has_transactions() && (function == "txn" || operation.steps().is_some()) => {
            *request == Edn::Nil || has_same_steps(request, reply)
        }
        (_, "dequeue") => true,
        _ if operation.is_read() => true,
        (_, "drain") => *reply == Edn::Nil || reply.elements().is_some(),
        // Without an amount in the request, the reply to `add` could be the amount or the result.
        (ModelName::Counter, _) => {
            confirms() || (integer(reply).is_some() && (function != "add" || *request != Edn::Nil))
        }
        // These replies can contain a token or the name of a client, but a refusal must be recorded as a failure.
        (ModelName::Lock | ModelName::Election | ModelName::Bank, _) | (_, "delete") => {
            reply.word() != Some("false")
        }
        _ => confirms(),
    }
}

/// Returns whether the reply contains the messages of the request, with or without their offsets.
fn has_same_sends(request: &Edn, reply: &Edn) -> bool {
    fn sends(value: &Edn) -> Vec<(String, &Edn)> {
        let steps = std::iter::once(value).chain(value.elements().unwrap_or_default());
        let sends = steps.filter_map(|step| match step.elements()? {
            [function, log, message] if function.word() == Some("send") => Some((name(log), message)),
            _ => None,
        });
        sends.collect()
    }
    let (asked, answered) = (sends(request), sends(reply));
    asked.len() == answered.len()
        && asked.into_iter().zip(answered).all(|((log, message), (same_log, stored))| {
            log == same_log && (stored == message || stored.pair().is_some_and(|(_, value)| value == message))
        })
}

/// Returns whether two transactions differ only in the results of their reads.
fn has_same_steps(request: &Edn, reply: &Edn) -> bool {
    let is_same = |(asked, answered): (&Edn, &Edn)| match (asked.elements(), answered.elements()) {
        (Some([name, key, ..]), Some([same_name, same_key, _]))
            if matches!(name.word(), Some("r" | "read")) =>
        {
            (name, key) == (same_name, same_key)
        }
        // Some clients choose the value of a write while the transaction runs.
        (Some([name, key, Edn::Nil]), Some([same_name, same_key, _])) => (name, key) == (same_name, same_key),
        _ => asked == answered,
    };
    let steps = request.elements().zip(reply.elements());
    steps.is_some_and(|(asked, answered)| {
        asked.len() == answered.len() && asked.iter().zip(answered).all(is_same)
    })
}

//! Converts a plan of format 2, so that the runs recorded with it keep their verdicts.
//!
//! That format described the evidence by a level, further events and three flags, where there is now one set and one tolerance.

use checkers::{Observable, Observables};
use serde_json::{Value, json};

/// Returns `None` if the plan is malformed.
pub(super) fn convert(mut plan: Value) -> Option<Value> {
    plan["format"] = json!(super::FORMAT);
    remove_nulls(&mut plan["described"]);
    if let Some(trace) = plan.pointer_mut("/described/description/node/trace") {
        *trace = json!(events_of(trace)?);
    }

    let expectations = plan["expectations"].as_object_mut()?;
    let mut shown = events_of(&expectations.remove("trace_coverage").unwrap_or(json!("everything")))?;
    if let Some(Value::Array(mut further)) = expectations.remove("observables") {
        further.retain(|event| event != "pre-vote-outdated");
        shown.0.extend(serde_json::from_value::<Observables>(further.into()).ok()?.0);
    }
    let mut tolerance = "load";
    if let Some(Value::Object(raft)) = expectations.get_mut("raft") {
        let mut take = |flag| raft.remove(flag) == Some(Value::Bool(true));
        if take("stepped") {
            tolerance = "backoff";
        }
        if take("simulated") {
            tolerance = "latency";
        }
        if !take("approximate") {
            shown.0.insert(Observable::ExactTimers);
        }
    }
    expectations.insert("shown".to_owned(), json!(shown));
    expectations.insert("tolerance".to_owned(), json!(tolerance));
    Some(plan)
}

fn events_of(level: &Value) -> Option<Observables> {
    use Observable::{Leader, Role, StepDown, Term};
    Some(match level.as_str()? {
        "nothing" => Observables::NONE,
        "polled" => Observables([Leader, Term].into()),
        "leaders-without-terms" => Observables([Leader, StepDown].into()),
        "leaders" => Observables([Leader, StepDown, Term].into()),
        "roles" => Observables([Leader, StepDown, Term, Role].into()),
        "leadership" => Observables::of_raft_log(),
        "everything" => Observables::of_trace(),
        _ => return None,
    })
}

/// A null stands for a field that the description did not have. Some of these fields no longer exist.
fn remove_nulls(value: &mut Value) {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|_, field| !field.is_null());
        fields.values_mut().for_each(remove_nulls);
    }
}

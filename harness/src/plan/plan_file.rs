//! Reads and writes the file of a plan.
//!
//! A recorded plan serves two purposes. To judge its run, the checkers need little more than its nodes and
//! its expectations. To run it again, this version must also know each of its faults, its workloads and the
//! fields of its description. A record must still get its verdict when only the second has become impossible.

use std::path::Path;

use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use systems::error::{Error, Result};

use super::{Outline, Plan, validate};
use crate::formats;

/// The fields without which a run cannot be judged, or not be matched with its history.
const JUDGED_FIELDS: [&str; 6] = ["seed", "system", "program", "nodes", "workload", "expectations"];
/// The fields that are safe to use only after all checks of a plan.
const RUNNABLE_FIELDS: [&str; 2] = ["described", "schedule"];

/// Reads a plan from a file, in order to run it.
///
/// # Errors
///
/// Returns a usage error that names the file and the invalid field.
pub fn read(path: &Path) -> Result<Plan> {
    parse(&systems::file::read(path)?, path)
}

/// Like [`read`], for the text of the file.
pub(crate) fn parse(text: &str, path: &Path) -> Result<Plan> {
    let not_a_plan = |error| Error::usage(format!("{}: not a plan: {error}", path.display()));
    formats::PLAN.require(&serde_json::from_str(text).map_err(not_a_plan)?, path)?;

    let mut plan: Plan = serde_json::from_str(text).map_err(not_a_plan)?;
    if plan.outline.is_some() {
        plan.described = None;
    } else if plan.described.is_none() {
        // A plan without a description uses the bundled one of this build.
        plan.described = systems::find(&plan.system).ok().and_then(|system| system.recorded().cloned());
    }
    validate::check(&plan, path)?;
    Ok(plan)
}

/// Parses the plan of a record. If this version cannot run it, the result has only what is needed to
/// judge the run and to report on it, and [`require_whole`] fails.
pub(crate) fn parse_recorded(text: &str, path: &Path) -> Result<Plan> {
    parse(text, path).or_else(|error| {
        let Some(part) = judged_part(text, path) else { return Err(error) };
        Ok(Plan { defect: Some(error.message), ..part })
    })
}

fn judged_part(text: &str, path: &Path) -> Option<Plan> {
    let recorded: Map<String, Json> = formats::PLAN.parse(text, path).ok()?;
    if !recorded.contains_key("expectations") {
        return None;
    }

    let mut fields = json!(Plan { outline: Some(Outline::default()), ..Plan::default() });
    for (name, value) in recorded {
        if RUNNABLE_FIELDS.contains(&&*name) {
            continue;
        }
        let default = std::mem::replace(&mut fields[&name], value);
        if Plan::deserialize(&fields).is_err() {
            if JUDGED_FIELDS.contains(&&*name) {
                return None;
            }
            fields[&name] = default;
            fields.as_object_mut()?.retain(|_, field| !field.is_null());
        }
    }

    let mut plan = Plan::deserialize(&fields).ok()?;
    plan.outline.get_or_insert_default();
    validate::check_expectations(&plan).ok()?;
    Some(plan)
}

/// Fails if only a part of a recorded plan could be read.
pub(crate) fn require_whole(plan: &Plan) -> Result<()> {
    let Some(defect) = &plan.defect else { return Ok(()) };
    Err(Error::usage(defect)
        .help("this version cannot run the plan again, but `harness check` and `explain` judge its record"))
}

/// Saves the plan.
///
/// # Errors
///
/// Fails if the file cannot be written.
pub fn write(plan: &Plan, path: &Path) -> Result<()> {
    crate::os::write(path, &to_json(plan))
}

/// The text of `plan.json`.
pub(crate) fn to_json(plan: &Plan) -> String {
    serde_json::to_string_pretty(plan).expect("a plan has only string keys") + "\n"
}

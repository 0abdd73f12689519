//! What a plan keeps of a user's description when it is published: in a history, an example or a saved run.
//!
//! Nodes inherit no environment, so a description is the natural place for a licence key or a password, and
//! almost any of its fields can contain one. So a published plan has no field of the description at all. An
//! [`Outline`] takes its place, with the few facts that commands need if they start no nodes.
//!
//! Such a plan has no [`Plan::system`]. Before it can run, it gets the description of the current checkout.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use evidence::Quirk;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use systems::DescriptionFile;
use systems::program::{Program, sha256_of};

use super::{Plan, SettingSet, expectations, options, settings};

/// The length of a field's digest, in hexadecimal digits. It shows nearly every change. But one in 256
/// guesses at a secret has the same digest, so it confirms none.
const DIGEST_DIGITS: usize = 2;

/// What follows from a description for one plan.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outline {
    /// Where the description was.
    pub(super) path: PathBuf,
    /// A digest of each of its fields and tables.
    digests: BTreeMap<String, String>,
    /// The settings that it passes to the nodes.
    passed_settings: BTreeSet<String>,
    /// The exceptions that it declares.
    quirks: BTreeSet<Quirk>,
    /// Whether it has a program `workload.check`.
    has_checker: bool,
    /// Whether the user has named another program than the description does.
    has_given_program: bool,
    /// What the functions with these names return for the complete plan.
    pub(super) scenario_options: Vec<String>,
    pub(super) fixed_settings: SettingSet,
    pub(super) excuses_disruption: bool,
}

/// Returns the plan without a user's description. A bundled one has no secrets, and stays.
pub(crate) fn published(plan: &Plan) -> Plan {
    let Some(file) = plan.described.as_ref().filter(|file| file.path.is_absolute()) else {
        return plan.clone();
    };
    let outline = Outline {
        path: file.path.clone(),
        digests: digests(file),
        passed_settings: passed_settings(plan),
        quirks: quirks(plan),
        has_checker: has_own_checker(plan),
        has_given_program: plan.program.as_ref().is_some_and(|program| was_given(plan, program)),
        scenario_options: options::scenario_options(plan),
        fixed_settings: settings::own_fixed(plan),
        excuses_disruption: expectations::excuses_disruption(plan),
    };
    Plan { described: None, outline: Some(outline), ..plan.clone() }
}

/// The fields of the description that differ from those in another plan.
pub(crate) fn changed_fields(plan: &Plan, other: &Plan) -> BTreeSet<String> {
    let [own, others] = [plan, other].map(|plan| match &plan.outline {
        Some(outline) => outline.digests.clone(),
        None => plan.described.as_ref().map(digests).unwrap_or_default(),
    });
    let names = own.keys().chain(others.keys());
    // Some stored plans have longer digests.
    let short =
        |all: &BTreeMap<String, String>, name: &str| Some(all.get(name)?.get(..DIGEST_DIGITS)?.to_owned());
    names.filter(|name| short(&own, name) != short(&others, name)).cloned().collect()
}

/// The fields of [`settings`](Plan::settings) that reach the nodes.
pub(crate) fn passed_settings(plan: &Plan) -> BTreeSet<String> {
    if let Some(outline) = &plan.outline {
        return outline.passed_settings.clone();
    }
    let settings = json!(plan.settings);
    let names = settings.as_object().into_iter().flat_map(serde_json::Map::keys);
    names.filter(|name| plan.system().passes(name)).cloned().collect()
}

/// The exceptions that the plan's description declares.
pub(crate) fn quirks(plan: &Plan) -> BTreeSet<Quirk> {
    match &plan.outline {
        Some(outline) => outline.quirks.clone(),
        None => plan.described.iter().flat_map(|file| file.description.quirks().into_keys()).collect(),
    }
}

/// Whether the plan's description has a program `workload.check`.
pub(crate) fn has_own_checker(plan: &Plan) -> bool {
    match &plan.outline {
        Some(outline) => outline.has_checker,
        None => plan.system().workload.is_some(),
    }
}

/// Whether the plan's program was given with `--binary` or by an edit of the plan, so that the description
/// does not lead to it.
pub(crate) fn was_given(plan: &Plan, program: &Program) -> bool {
    if let Some(outline) = &plan.outline {
        return outline.has_given_program;
    }
    let has_option = plan.spec.as_ref().is_some_and(|spec| spec.cluster.binary.is_some());
    let is_described = plan.described.as_ref().is_some_and(|file| {
        let has_name = file.first_word().file_name() == program.path.file_name();
        file.description.download.is_empty() && (has_name || file.description.node.image.is_some())
    });
    program.package.is_none() && (has_option || !is_described)
}

/// A digest of each field and table of a description, which may be published.
pub(crate) fn digests(file: &DescriptionFile) -> BTreeMap<String, String> {
    let mut description = json!(file.description);
    remove_unset(&mut description);

    let mut digests = BTreeMap::new();
    for (name, field) in description.as_object().into_iter().flatten() {
        digests.insert(name.clone(), sha256_of(field.to_string().as_bytes())[..DIGEST_DIGITS].to_owned());
    }
    digests
}

/// A later version knows more optional fields, which must not look like a change of the description.
fn remove_unset(value: &mut Json) {
    match value {
        Json::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_unset);
        }
        Json::Array(items) => items.iter_mut().for_each(remove_unset),
        _ => {}
    }
}

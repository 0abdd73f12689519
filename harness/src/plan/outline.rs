//! What a plan keeps of a user's description when it is published: in a history, an example or a saved run.
//!
//! Nodes inherit no environment, so a description is the natural place for a licence key or a password, and
//! almost any of its fields can contain one. So a published plan has no field of the description at all. An
//! [`Outline`] takes its place, with the few facts that commands need if they start no nodes.
//!
//! Such a plan has no [`Plan::system`]. Before it can run, it gets the description of the current checkout.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use evidence::Quirk;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use systems::DescriptionFile;
use systems::program::{Program, sha256_of};

use super::{Plan, SettingSet};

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
    /// The results of the plan's methods with these names.
    pub(super) scenario_options: Vec<String>,
    pub(super) fixed_settings: SettingSet,
    pub(super) excuses_disruption: bool,
}

impl Plan {
    /// Returns the plan without a user's description. A bundled one has no secrets, and stays.
    pub(crate) fn published(&self) -> Self {
        let Some(file) = self.described.as_ref().filter(|file| file.path.is_absolute()) else {
            return self.clone();
        };
        let outline = Outline {
            path: file.path.clone(),
            digests: digests(file),
            passed_settings: self.passed_settings(),
            quirks: self.quirks(),
            has_checker: self.has_own_checker(),
            has_given_program: self.program.as_ref().is_some_and(|program| self.was_given(program)),
            scenario_options: self.scenario_options(),
            fixed_settings: self.own_fixed_settings(),
            excuses_disruption: self.excuses_disruption(),
        };
        Self { described: None, outline: Some(outline), ..self.clone() }
    }

    /// The path of its description. That of a bundled one is relative, and a built-in system has none.
    pub(crate) fn description_path(&self) -> Option<&Path> {
        match &self.outline {
            Some(outline) => Some(&outline.path),
            None => self.described.as_ref().map(|file| &*file.path),
        }
    }

    /// The fields of the description that differ from those in another plan.
    pub(crate) fn changed_fields(&self, other: &Self) -> BTreeSet<String> {
        let [own, others] = [self, other].map(|plan| match &plan.outline {
            Some(outline) => outline.digests.clone(),
            None => plan.described.as_ref().map(digests).unwrap_or_default(),
        });
        let names = own.keys().chain(others.keys());
        // Some stored plans have longer digests.
        let short = |all: &BTreeMap<String, String>, name: &str| {
            Some(all.get(name)?.get(..DIGEST_DIGITS)?.to_owned())
        };
        names.filter(|name| short(&own, name) != short(&others, name)).cloned().collect()
    }

    /// The fields of [`settings`](Self::settings) that reach the nodes.
    pub(crate) fn passed_settings(&self) -> BTreeSet<String> {
        if let Some(outline) = &self.outline {
            return outline.passed_settings.clone();
        }
        let settings = json!(self.settings);
        let names = settings.as_object().into_iter().flat_map(serde_json::Map::keys);
        names.filter(|name| self.system().passes(name)).cloned().collect()
    }

    /// The exceptions that its description declares.
    pub(crate) fn quirks(&self) -> BTreeSet<Quirk> {
        match &self.outline {
            Some(outline) => outline.quirks.clone(),
            None => self.described.iter().flat_map(|file| file.description.quirks().into_keys()).collect(),
        }
    }

    /// Whether its description has a program `workload.check`.
    pub(crate) fn has_own_checker(&self) -> bool {
        match &self.outline {
            Some(outline) => outline.has_checker,
            None => self.system().workload.is_some(),
        }
    }

    /// Whether its program was given with `--binary` or by an edit of the plan, so that the description does
    /// not lead to it.
    pub(crate) fn was_given(&self, program: &Program) -> bool {
        if let Some(outline) = &self.outline {
            return outline.has_given_program;
        }
        let has_option = self.spec.as_ref().is_some_and(|spec| spec.cluster.binary.is_some());
        let is_described = self.described.as_ref().is_some_and(|file| {
            let has_name = file.first_word().file_name() == program.path.file_name();
            file.description.download.is_empty() && (has_name || file.description.node.image.is_some())
        });
        program.package.is_none() && (has_option || !is_described)
    }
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

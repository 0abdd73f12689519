//! The settings of a run as text, in the form that rules use to match them.

use std::collections::BTreeSet;

use systems::System;

use super::Plan;
use crate::spec::{ClusterSpec, RunSpec};

/// Settings in the notation of `vary`, such as `pre-vote=off`, `param.sync=no` or `unsafe-no-fsync`. The
/// release of a downloaded system is `version=3.7.4`, and the test that a run performs `test=raft/one-vote`.
pub(crate) type SettingSet = BTreeSet<String>;

/// Settings that change what a failure means, even where they are the default.
pub(crate) const SAFEGUARDS_OFF: [&str; 2] = ["pre-vote=off", "check-quorum=off"];

const VERSION: &str = "version";
/// The beginning of the setting that names a test.
pub(crate) const TEST_SETTING: &str = "test=";

impl Plan {
    /// Returns the options of its cluster and its clients, including the defaults.
    pub(crate) fn setting_set(&self) -> SettingSet {
        let release = self.program.iter().filter(|program| program.package.is_some());
        let version = release.map(|program| format!("{VERSION}={}", program.version));
        let test = self.test.iter().map(|name| format!("{TEST_SETTING}{name}"));
        self.options().to_settings().into_iter().chain(version).chain(test).collect()
    }

    /// Returns the options that differ from their defaults, and the safeguards that are off.
    pub(crate) fn notable_settings(&self) -> SettingSet {
        let mut settings = self.setting_set();
        settings.retain(|setting| SAFEGUARDS_OFF.contains(&setting.as_str()));
        settings.extend(self.scenario_options());
        settings
    }

    /// Returns the [fixed settings](Self::fixed_settings) for the options from which it was drawn.
    pub(crate) fn own_fixed_settings(&self) -> SettingSet {
        match &self.outline {
            Some(outline) => outline.fixed_settings.clone(),
            None => self.fixed_settings(&self.spec.clone().unwrap_or_default()),
        }
    }

    /// Returns the settings on which the promises of its system may rest: those that the user has `chosen`,
    /// and the parameters that no search varies. Their default may well be the unsafe value.
    ///
    /// The load is not among them, nor is what shrinking reduces: the number of nodes and the small limits.
    pub(crate) fn fixed_settings(&self, chosen: &RunSpec) -> SettingSet {
        let promises = RunSpec {
            cluster: ClusterSpec {
                nodes: None,
                unsafe_no_fsync: self.settings.unsafe_no_fsync.then_some(true),
                ..chosen.cluster.clone()
            },
            consistency: chosen.consistency.clone(),
            recovery_limit: chosen.recovery_limit,
            unavailable_max: chosen.unavailable_max,
            ..RunSpec::default()
        };

        let mut names: BTreeSet<_> =
            promises.to_settings().iter().map(|setting| name_of(setting).to_owned()).collect();
        if chosen.cluster.system.as_ref().is_some_and(|system| system.contains('@')) {
            names.insert(VERSION.to_owned());
        }
        for (name, parameter) in &self.system().parameters {
            if parameter.tries.is_empty() {
                names.insert(format!("param.{name}"));
            }
        }

        let mut fixed = self.setting_set();
        fixed.retain(|setting| names.contains(name_of(setting)) && !is_small_limit(setting, self.system()));
        fixed
    }
}

fn name_of(setting: &str) -> &str {
    setting.split('=').next().unwrap_or_default()
}

/// Whether a text names a setting that a run can have.
pub(crate) fn is_setting(text: &str) -> bool {
    let option = name_of(text).split('.').next().unwrap_or_default();
    option == VERSION || text.starts_with(TEST_SETTING) || RunSpec::names().iter().any(|name| name == option)
}

/// Whether a setting such as `param.batch=1` is one that a search tries, so that the system promises the same
/// without it.
pub(crate) fn is_small_limit(setting: &str, system: &System) -> bool {
    let Some((name, value)) = setting.split_once('=') else { return false };
    let parameter = name.strip_prefix("param.").and_then(|name| system.parameters.get(name));
    name == "snapshot-entries"
        || parameter.is_some_and(|parameter| parameter.tries.iter().any(|tried| tried.0 == value))
}

//! The settings of a run as text, in the form that rules use to match them.

use std::collections::BTreeSet;

use systems::System;

use super::{Plan, options};
use crate::spec::{ClusterSpec, RunSpec};

/// Settings in the notation of `vary`, such as `pre-vote=off`, `param.sync=no` or `unsafe-no-fsync`. The
/// release of a downloaded system is `version=3.7.4`, and the test that a run performs `test=raft/one-vote`.
pub(crate) type SettingSet = BTreeSet<String>;

/// Settings that change what a failure means, even where they are the default.
pub(crate) const SAFEGUARDS_OFF: [&str; 2] = ["pre-vote=off", "check-quorum=off"];

const VERSION: &str = "version";
/// The beginning of the setting that names a test.
pub(crate) const TEST_SETTING: &str = "test=";

/// Returns the options of a plan's cluster and clients, including the defaults.
pub(crate) fn all(plan: &Plan) -> SettingSet {
    let release = plan.program.iter().filter(|program| program.package.is_some());
    let version = release.map(|program| format!("{VERSION}={}", program.version));
    let test = plan.test.iter().map(|name| format!("{TEST_SETTING}{name}"));
    plan.options().to_settings().into_iter().chain(version).chain(test).collect()
}

/// Returns the options that differ from their defaults, and the safeguards that are off.
pub(crate) fn notable(plan: &Plan) -> SettingSet {
    let mut settings = all(plan);
    settings.retain(|setting| SAFEGUARDS_OFF.contains(&setting.as_str()));
    settings.extend(options::scenario_options(plan));
    settings
}

/// Returns the [fixed settings](fixed) for the options from which a plan was drawn.
pub(crate) fn own_fixed(plan: &Plan) -> SettingSet {
    match &plan.outline {
        Some(outline) => outline.fixed_settings.clone(),
        None => fixed(plan, &plan.spec.clone().unwrap_or_default()),
    }
}

/// Returns the settings on which the promises of the system may rest: those that the user has `chosen`, and
/// the parameters that no search varies. Their default may well be the unsafe value.
///
/// The load is not among them, nor is what shrinking reduces: the number of nodes and the small limits.
pub(crate) fn fixed(plan: &Plan, chosen: &RunSpec) -> SettingSet {
    let promises = RunSpec {
        cluster: ClusterSpec {
            nodes: None,
            unsafe_no_fsync: plan.settings.unsafe_no_fsync.then_some(true),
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
    for (name, parameter) in &plan.system().parameters {
        if parameter.tries.is_empty() {
            names.insert(format!("param.{name}"));
        }
    }

    let mut fixed = all(plan);
    fixed.retain(|setting| names.contains(name_of(setting)) && !is_small_limit(setting, plan.system()));
    fixed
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

//! The reasons why a case gets no runs, or why its runs cannot pass a rule.
//!
//! Some name a [`Feature`] that a correct store may lack. Such a test does not apply. A test that an option,
//! the machine or a silent log rules out still does, or a store could pass almost untested.

use std::fmt;
use std::sync::Arc;

use nemesis::script::{Injection, Line};
use systems::System;
use systems::error::Error;

use crate::series::journal::test_result::{Feature, TestResult, TestState};
use crate::series::suite::Case;
use crate::spec::faults::{check_learners, check_support, opt_in_reason};
use crate::spec::scenario::{self, Scenario};

#[derive(Clone, Debug)]
pub(crate) enum Skip {
    /// An option overrides this setting, such as `nodes=4`, for which the test is written.
    Contradicted(String),
    /// The description fixes a switch at the other value.
    FixedSwitch {
        name: &'static str,
        field: &'static str,
        is_on: bool,
    },
    /// The description says nothing about this switch. The system may well have it.
    UnstatedSwitch(&'static str),
    UnsupportedFault {
        name: &'static str,
        refusal: Box<Error>,
    },
    NoSnapshots,
    NoLease {
        is_measured: bool,
    },
    HasLease,
    /// The description lists this fault of the test under `[opt_in_faults]`.
    OptInFault(&'static str),
    RedirectsWrites,
    /// The description needs these fields.
    NoEvidence(String),
    /// The system does not promise what this checker tests.
    NoPromise(&'static str),
    UnknownTimeout,
    /// The calibration has met this obstacle to so small a cluster.
    TooFewNodes(String),
    NoFaultyDisk,
    /// A night leaves out a system whose logs show no elections without these fields.
    NotRaft(String),
    /// A night leaves out a system that runs in real time, because of this obstacle.
    NotStepped(String),
    /// The planner has refused the test.
    Refused(Box<Error>),
    /// A run has shown that messages pass a hold, in the way that this text describes.
    UnheldMessages(String),
}

impl Skip {
    pub(super) fn to_result(&self) -> TestResult {
        TestResult { lacks: self.feature(), ..TestState::Skipped.because(self.to_string()) }
    }

    fn feature(&self) -> Option<Feature> {
        match self {
            Self::FixedSwitch { field, .. } => Some(Feature::Switch((*field).to_owned())),
            Self::UnsupportedFault { name, .. } | Self::OptInFault(name) => {
                Some(Feature::Fault((*name).to_owned()))
            }
            Self::NoSnapshots => Some(Feature::Snapshots),
            Self::NoLease { .. } => Some(Feature::Lease),
            Self::HasLease => Some(Feature::ReadsWithoutLease),
            Self::RedirectsWrites => Some(Feature::Forwarding),
            Self::NoPromise(checker) => Some(Feature::Check((*checker).to_owned())),
            Self::TooFewNodes(_) => Some(Feature::SmallCluster),
            Self::NoEvidence(_)
            | Self::Contradicted(_)
            | Self::UnstatedSwitch(_)
            | Self::UnknownTimeout
            | Self::NoFaultyDisk
            | Self::NotRaft(_)
            | Self::NotStepped(_)
            | Self::Refused(_)
            | Self::UnheldMessages(_) => None,
        }
    }
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Contradicted(setting) => write!(f, "needs {setting}, but an option sets another value"),
            Self::FixedSwitch { name, is_on, .. } => {
                write!(f, "{name} is always {}", if *is_on { "on" } else { "off" })
            }
            Self::UnstatedSwitch(field) => {
                write!(f, "the description has neither {{{field}}} nor `settings.{field}`")
            }
            Self::UnsupportedFault { refusal, .. } => f.write_str(&refusal.message),
            Self::NoSnapshots => {
                f.write_str("the description needs {snapshot_entries} and `leader.snapshot_installed`")
            }
            Self::NoLease { is_measured: true } => f.write_str("reads use no lease"),
            Self::NoLease { is_measured: false } => f.write_str("the description states no `settings.lease_reads`"),
            Self::HasLease => f.write_str("reads use a lease, which has tests of its own"),
            Self::RedirectsWrites => f.write_str("followers redirect writes, or refuse them"),
            Self::OptInFault(name) => write!(f, "the description rules out `{name}` under [opt_in_faults]"),
            Self::NoEvidence(fields) => write!(f, "the description needs {fields}"),
            Self::NoPromise(checker) => {
                write!(f, "the system does not make the promise of the check {checker}")
            }
            Self::UnknownTimeout => f.write_str(
                "the election timeout was not measured, and the description does not state `settings.election_ms`",
            ),
            Self::NoFaultyDisk => f.write_str("a faulty disk is needed, and this machine or user has none"),
            Self::NotRaft(fields) => {
                write!(f, "the logs show no Raft elections; for Raft, the description needs {fields}")
            }
            Self::NotStepped(obstacle) => write!(f, "a night runs its tests only in stepped time: {obstacle}"),
            // Without the name of the scenario, so that tests with the same obstacle share one line.
            Self::Refused(error) => f.write_str(error.bare_message.as_ref().unwrap_or(&error.message)),
            Self::UnheldMessages(reason) | Self::TooFewNodes(reason) => f.write_str(reason),
        }
    }
}

/// The scenarios of a case. A wrong name is left to the planner, like any other mistake in the options.
pub(super) fn scenarios(case: &Case) -> Vec<Arc<Scenario>> {
    case.spec.scenario.as_deref().and_then(|names| scenario::select(names).ok()).unwrap_or_default()
}

/// Fails if the case sets or prefers a switch that its system does not have.
pub(super) fn check_switches(case: &Case) -> Result<(), Skip> {
    let Ok((system, _)) = case.spec.cluster.system() else { return Ok(()) };
    let with_preferences =
        scenarios(case).iter().fold(case.spec.clone(), |spec, scenario| spec.over(&scenario.prefers));

    let required = case.spec.cluster.settings(system);
    let preferred = with_preferences.cluster.settings(system);
    let fixed = &system.default_settings;
    let switches = [
        ("PreVote", "pre_vote", required.pre_vote, preferred.pre_vote, fixed.pre_vote),
        ("CheckQuorum", "check_quorum", required.check_quorum, preferred.check_quorum, fixed.check_quorum),
    ];
    for (name, field, required, preferred, fixed) in switches {
        if preferred == fixed || system.passes(field) {
            continue;
        }
        match fixed {
            Some(is_on) => return Err(Skip::FixedSwitch { name, field, is_on }),
            None if required.is_some() => return Err(Skip::UnstatedSwitch(field)),
            // A scenario that only prefers a setting finds out by itself whether it can be staged.
            None => {}
        }
    }
    Ok(())
}

/// Fails if the system lacks the support for a fault that the case must inject.
pub(super) fn check_faults(case: &Case) -> Result<(), Skip> {
    let Ok((system, _)) = case.spec.cluster.system() else { return Ok(()) };
    check_injections(case, |Injection { fault, params, .. }| {
        let refusal = check_support(fault, system).and(check_learners(params, system)).err()?;
        Some(Skip::UnsupportedFault { name: fault.name, refusal: refusal.into() })
    })
}

/// Fails if the description says that the system does not tolerate a fault that the case must inject.
pub(super) fn check_opt_in(case: &Case, system: &System) -> Result<(), Skip> {
    check_injections(case, |Injection { fault, .. }| {
        let is_listed = opt_in_reason(fault, system).is_some() && fault.opt_in_reason.is_none();
        is_listed.then_some(Skip::OptInFault(fault.name))
    })
}

/// Fails if there is a `refusal` for each alternative of some line of the case's scenarios.
fn check_injections(case: &Case, refusal: impl Fn(&Injection) -> Option<Skip>) -> Result<(), Skip> {
    let of_line = |line: &Line| if let Line::Inject(injection, _) = line { refusal(injection) } else { None };
    for scenario in scenarios(case) {
        for alternatives in &scenario.lines {
            if let Some(mut all) = alternatives.iter().map(of_line).collect::<Option<Vec<_>>>() {
                return Err(all.remove(0));
            }
        }
    }
    Ok(())
}

//! What keeps a run from being valid, without the details that differ from run to run.
//!
//! A run has one [`Symptom`] for each kind of violation, each different crash, and each reason for an unknown
//! verdict. All of them count, because a frequent failure would otherwise hide a rare one.
//!
//! A *crash* is a violation. An *unexpected exit* of a node, without a crash, only makes the verdict unknown.
//! A *doubt* is a checker's reason for an unknown verdict.

use std::collections::BTreeMap;
use std::fmt;

use checkers::explain::narrative::{self, StoryLine};
use checkers::finding::{Violation, ViolationKind};
use checkers::{Finding, UnknownReason, Verdict};
use evidence::Evidence;
use evidence::history::{NodeId, Time};
use serde::{Deserialize, Serialize};

use crate::plan::Plan;

/// A kind of violation, or a reason for an unknown verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum SymptomKind {
    Unknown(UnknownReason),
    Violation(ViolationKind),
}

/// What identifies a violation, an unexpected exit or a doubt in any run. Seeds, times, nodes, keys and
/// values are not part of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Symptom {
    pub checker: String,
    pub kind: SymptomKind,
    /// What distinguishes symptoms of the same kind: the message and place of a crash or unexpected exit, or
    /// the counter that a scenario's `assert` limits. Empty for other kinds.
    pub identity: String,
}

/// Returns the symptoms of a run, each with a line about its first occurrence. Violations come first, in
/// causal order.
pub(crate) fn symptoms(findings: &[Finding]) -> Vec<(Symptom, String)> {
    let mut all = Vec::<(Symptom, String)>::new();
    let mut add = |symptom: Symptom, text| {
        if all.iter().all(|(known, _)| *known != symptom) {
            all.push((symptom, text));
        }
    };
    for finding in findings {
        for violation in finding.proven_violations() {
            add(Symptom::new(finding, violation), violation.headline());
        }
    }
    for finding in findings {
        for doubt in &finding.doubts {
            let same = finding
                .doubts
                .iter()
                .filter(|other| other.reason == doubt.reason && other.identity == doubt.identity);
            let text = same.map(|other| &*other.text).collect::<Vec<_>>().join("; ");
            add(
                Symptom {
                    checker: finding.checker.clone(),
                    kind: SymptomKind::Unknown(doubt.reason),
                    identity: doubt.identity.clone(),
                },
                text,
            );
        }
    }
    // Drop each reason for an unknown verdict that is only a consequence of a violation, exit or shortage in
    // the same run.
    let ended_early =
        all.iter().any(|(symptom, _)| symptom.kind == SymptomKind::Unknown(UnknownReason::Incomplete));
    let mut causes: Vec<_> = all.iter().map(|(symptom, _)| symptom.clone()).collect();
    causes.retain(|symptom| symptom.is_of_system() || symptom.is_shortage());
    all.retain(|(symptom, _)| !causes.iter().any(|cause| cause.explains(symptom, ended_early)));

    // If one heal fails, the final heal usually does too, and other checkers withhold their findings. The
    // checker `coverage` lists the heals in their order, and its first one stands for all that.
    for reason in [UnknownReason::UnprovenHeal, UnknownReason::FailedProbe] {
        let is_heal = |symptom: &Symptom| symptom.kind == SymptomKind::Unknown(reason);
        let mut heals = all.iter().map(|(symptom, _)| symptom).filter(|symptom| is_heal(symptom));
        if let Some(first) = heals.find(|symptom| symptom.checker == checkers::COVERAGE.name).cloned() {
            all.retain(|(symptom, _)| !is_heal(symptom) || *symptom == first);
        }
    }
    all
}

/// Where and when a run has shown a symptom.
#[derive(Clone, Debug)]
pub(crate) struct Sighting {
    pub symptom: Symptom,
    /// What has happened, in a few words.
    pub title: String,
    /// One line about its earliest instance.
    pub text: String,
    /// The affected nodes; all nodes for an outage.
    pub nodes: Vec<NodeId>,
    /// The onset of its earliest instance, and the time at which that was proven.
    pub period: Option<(Time, Time)>,
}

/// Returns a run's symptoms except noise, [grouped](checkers::finding::failures) so that each list has a
/// lead and its possible consequences. The most harmful group comes first.
pub(crate) fn consequence_groups(findings: &[Finding]) -> Vec<Vec<Sighting>> {
    let owned = |found: checkers::finding::ViolationGroup<'_>| Sighting {
        symptom: Symptom::new(found.finding, found.violation),
        title: match found.violation.kind {
            ViolationKind::OutOfBounds => found.violation.title.clone(),
            _ => Symptom::new(found.finding, found.violation).phrase(),
        },
        // Reports put this line under a heading that names its kind.
        text: match (found.violation.text.first(), found.violation.kind) {
            (Some(line), ViolationKind::OutOfBounds) => line.clone(),
            (Some(line), kind) if found.violation.title == kind.title() => line.clone(),
            _ => found.violation.headline(),
        },
        period: found.period(),
        nodes: found.nodes,
    };
    let mut all: Vec<_> = checkers::finding::failures(findings)
        .into_iter()
        .map(|failure| failure.into_iter().map(owned).collect::<Vec<_>>())
        .collect();
    // Doubts have no time, so each stands alone.
    for (symptom, text) in symptoms(findings) {
        if !symptom.is_noise() && all.iter().flatten().all(|known| known.symptom != symptom) {
            let title = symptom.phrase();
            all.push(vec![Sighting { symptom, title, text, nodes: Vec::new(), period: None }]);
        }
    }
    all
}

/// What led to a violation, as text.
#[derive(Clone, Default)]
pub(crate) struct Background {
    /// The timed lines about faults and elections.
    pub story: Vec<StoryLine>,
    /// At most five sentences on what had happened to the affected node, the most relevant first.
    pub circumstances: Vec<String>,
    /// What the description must state if the system is correct.
    pub hint: Option<String>,
    /// Whether it began only in the ending.
    pub is_in_ending: bool,
}

/// Returns the background of each violation.
pub(crate) fn backgrounds(evidence: &Evidence, findings: &[Finding]) -> BTreeMap<Symptom, Background> {
    let mut all = BTreeMap::new();
    let failures = checkers::diagnose(evidence, findings);
    for diagnosis in failures.iter().flatten() {
        let background = Background {
            story: narrative::story(evidence, nemesis::faults::wording, &failures, Some(diagnosis)),
            circumstances: diagnosis.circumstances.iter().take(5).cloned().collect(),
            hint: diagnosis.hint.clone(),
            is_in_ending: narrative::is_in_ending(evidence, diagnosis),
        };
        all.insert(Symptom::new(&diagnosis.finding, diagnosis.violation()), background);
    }
    all
}

impl Symptom {
    /// Returns the symptom of one violation or unexpected exit in a finding.
    pub(crate) fn new(finding: &Finding, violation: &Violation) -> Self {
        Self {
            checker: finding.checker.clone(),
            kind: match violation.kind {
                ViolationKind::NodeExitedWithoutACrash => SymptomKind::Unknown(UnknownReason::UnexpectedExit),
                kind => SymptomKind::Violation(kind),
            },
            identity: violation.identity.clone(),
        }
    }

    /// Names it without its checker, whose name can read like the opposite: `stale read`, not `linearizable`.
    pub(crate) fn phrase(&self) -> String {
        if self.identity.is_empty() { self.title() } else { format!("{} ({})", self.title(), self.identity) }
    }

    pub(crate) fn verdict(&self) -> Verdict {
        match self.kind {
            SymptomKind::Unknown(_) => Verdict::Unknown,
            SymptomKind::Violation(_) => Verdict::Invalid,
        }
    }

    /// Whether the run has not reached what it was meant to test.
    pub(crate) fn is_not_exercised(&self) -> bool {
        self.kind == SymptomKind::Unknown(UnknownReason::NotExercised)
    }

    /// Whether it is a doubt that says nothing against the system: the machine was too slow or too small, a
    /// checker or the run ran out of time, a probe of the harness failed, or the run missed its aim.
    pub(crate) fn is_noise(&self) -> bool {
        use UnknownReason::{FailedProbe, Incomplete, NotExercised, Overload, Shortage, Undecided};
        matches!(
            self.kind,
            SymptomKind::Unknown(Overload | Shortage | Undecided | Incomplete | FailedProbe | NotExercised)
        )
    }

    pub(crate) fn is_overload(&self) -> bool {
        self.kind == SymptomKind::Unknown(UnknownReason::Overload) || self.is_shortage()
    }

    fn is_shortage(&self) -> bool {
        self.kind == SymptomKind::Unknown(UnknownReason::Shortage)
    }

    /// Whether the symptom is a violation, an unexpected exit or a node's growth, as opposed to something
    /// that kept the run from being judged.
    pub(crate) fn is_of_system(&self) -> bool {
        matches!(
            self.kind,
            SymptomKind::Violation(_)
                | SymptomKind::Unknown(UnknownReason::UnexpectedExit | UnknownReason::Growth)
        )
    }

    /// Whether it is a reason for an unknown verdict that counts against a case even if the run also has an
    /// allowed violation: an unexpected exit, a possible busy loop, an unreadable response, contrary
    /// evidence, or a checker that has failed.
    pub(crate) fn always_counts(&self) -> bool {
        use UnknownReason::{
            CheckerFailed, ContraryEvidence, Growth, PossibleSpin, UnexpectedExit, UnreadableResponse,
        };
        matches!(
            self.kind,
            SymptomKind::Unknown(
                UnexpectedExit
                    | PossibleSpin
                    | Growth
                    | UnreadableResponse
                    | ContraryEvidence
                    | CheckerFailed
            )
        )
    }

    /// Whether this violation, exit or shortage is the likely reason why the same run is also unknown. A run
    /// that `ended_early` has been stopped at its violation.
    fn explains(&self, other: &Self, ended_early: bool) -> bool {
        let SymptomKind::Unknown(reason) = other.kind else { return false };
        let leaves_node_down = matches!(
            self.kind,
            SymptomKind::Unknown(
                UnknownReason::UnexpectedExit | UnknownReason::Shortage | UnknownReason::Growth
            ) | SymptomKind::Violation(
                ViolationKind::NodeCrashed
                    | ViolationKind::NodeSpins
                    | ViolationKind::NodeDidNotRecover
                    | ViolationKind::NodeIsStuck
                    | ViolationKind::WritesDidNotRecover
                    | ViolationKind::FollowerDoesNotCatchUp
            )
        );

        match reason {
            // A node that is stuck stays behind the others.
            UnknownReason::ContraryEvidence if other.checker == checkers::SAME_STATES.name => {
                leaves_node_down
            }
            // A suspected loss of a term adds nothing to a run that has proven one.
            UnknownReason::ContraryEvidence => matches!(
                self.kind,
                SymptomKind::Violation(ViolationKind::TermLostAtARestart | ViolationKind::TermDecreased)
            ),
            UnknownReason::Undecided => ended_early,
            // A node that is down answers no request, and cannot be healed.
            UnknownReason::UnprovenHeal
            | UnknownReason::FailedProbe
            | UnknownReason::Overload
            | UnknownReason::MissingEvidence => ended_early || leaves_node_down,
            UnknownReason::Incomplete | UnknownReason::NotExercised => true,
            _ => false,
        }
    }

    /// Whether it is a violation of one of these kinds: `any`, `CHECKER`, `CHECKER: KIND`, or
    /// `CHECKER: KIND: TEXT` for an identity that contains the text.
    pub(crate) fn is_of_kind(&self, kinds: &[String]) -> bool {
        let SymptomKind::Violation(own) = self.kind else { return false };
        kinds.iter().any(|kind| {
            let mut parts = kind.splitn(3, ": ");
            kind == "any"
                || parts.next() == Some(&self.checker)
                    && parts.next().is_none_or(|name| name.parse() == Ok(own))
                    && parts.next().is_none_or(|text| self.identity.contains(text))
        })
    }

    /// Whether it violates an `assert` of a scenario, as opposed to a promise that holds in every run.
    pub(crate) fn is_assertion(&self) -> bool {
        self.checker == checkers::BOUNDS.name
    }

    fn title(&self) -> String {
        match self.kind {
            SymptomKind::Unknown(reason) => reason.to_string().replace('-', " "),
            SymptomKind::Violation(kind) => kind.title(),
        }
    }
}

impl fmt::Display for Symptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} · {}", self.checker, self.phrase())
    }
}

/// What a series groups its runs by: the system and the symptom.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct GroupKey {
    /// The system without its version, and its planted bug.
    pub system: String,
    #[serde(flatten)]
    pub symptom: Symptom,
}

/// The system of a plan, as a symptom names it.
pub(crate) fn system_of(plan: &Plan) -> String {
    plan.settings.bug.as_ref().map_or(plan.system.clone(), |bug| format!("{} with {bug}", plan.system))
}

impl GroupKey {
    /// A name for the directory of an example.
    pub(crate) fn directory_name(&self) -> String {
        let digest = systems::program::sha256_of(self.to_string().as_bytes());
        let plain = |character: char| if character.is_ascii_alphanumeric() { character } else { '-' };
        let name = format!("{}-{}", self.symptom.checker, self.symptom.title());
        format!("{}-{}", name.chars().map(plain).take(50).collect::<String>(), &digest[..10])
    }
}

impl fmt::Display for GroupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} · {}", self.system, self.symptom)
    }
}

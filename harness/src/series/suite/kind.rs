//! The kinds of entries, each with the fields that only it has. [`crate::series::kinds`] has their behaviour.
//!
//! A search is no kind of its own. It is a [source of faults](crate::spec::RunKind), which a variation can
//! change, and its runs must meet an expectation like any others.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use systems::error::{Error, Result};
use systems::{Reads, names};

use super::expect::Expect;
use crate::spec::test_file::{Control, Rule, StoreFeature};
use crate::spec::{RunSpec, Searching};

/// The question that the runs of an entry answer. A journal has its fields among those of the entry.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub(crate) enum Kind {
    /// Does the store keep a rule, in the situation in which it matters?
    Test(Box<Test>),
    /// Are the runs valid, or does one show a known bug?
    Expectation(Expectation),
    /// Do two cases differ in some counters?
    Comparison(Comparison),
}

/// A [test file](crate::spec::test_file), without what all entries have. Any violation fails it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Test {
    /// The name by which records and acceptances know it in any suite, such as `raft/one-vote`.
    pub test: String,
    /// The names of its values, if its file has alternatives. One bug fails many combinations, so an
    /// acceptance does not name them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub combination: Option<String>,
    #[serde(rename = "tests")]
    pub rules: Vec<Rule>,
    /// The options for which it is written. The command line may override them in the entry.
    pub requires: RunSpec,
    pub features: Vec<StoreFeature>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub control: Option<Control>,
    /// Whether it is compiled into the harness, so that the user cannot correct it.
    pub is_built_in: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Expectation {
    /// `None`: valid, unless the case has a planted bug, which must then be found.
    pub expect: Option<Expect>,
    /// The kinds of violations of another known bug. They fail no case, not even a control.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unrelated: Vec<String>,
    /// Whether it is a search although it names scenarios or counters.
    pub search: bool,
    /// Whether to use only the faults of the scenario and drop its expectations, which assume Raft.
    pub faults_only: bool,
    /// The counters whose medians the report shows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub counters: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Comparison {
    #[serde(flatten)]
    pub expectation: Expectation,
    /// The counters in which the two cases are tested for a significant difference.
    #[serde(rename = "compare")]
    pub tested: Vec<String>,
}

impl Test {
    /// Its name with its combination.
    pub(crate) fn full_name(&self) -> String {
        self.combination.as_ref().map_or(self.test.clone(), |values| format!("{}/{values}", self.test))
    }

    pub(crate) fn needs_lease(&self) -> bool {
        self.requires.cluster.reads == Some(Reads::Lease)
    }

    /// Whether the test still shows something if kills replace its power losses.
    pub(crate) fn allows_kills(&self) -> bool {
        self.rules.iter().all(|rule| rule.without_syncs.is_some())
    }
}

impl Default for Kind {
    fn default() -> Self {
        Self::Expectation(Expectation::default())
    }
}

impl Expectation {
    /// All runs must be valid, even those with a planted bug.
    pub(crate) fn valid() -> Self {
        Self { expect: Some(Expect::default()), ..Self::default() }
    }

    pub(crate) fn has_medians(&self) -> bool {
        !self.counters.is_empty()
    }
}

impl Kind {
    /// What its cases must show; `None` if they must all be valid.
    pub(super) fn expectation(&self) -> Option<&Expectation> {
        match self {
            Self::Test(_) => None,
            Self::Expectation(expectation) | Self::Comparison(Comparison { expectation, .. }) => {
                Some(expectation)
            }
        }
    }

    pub(super) fn expect_valid_runs(&mut self) {
        match self {
            Self::Test(_) => {}
            Self::Expectation(expectation) | Self::Comparison(Comparison { expectation, .. }) => {
                expectation.expect = Some(Expect::default());
            }
        }
    }

    /// Whether its cases search, and whether their runs may miss what their scenario aims at.
    pub(super) fn searching_and_may_miss(&self) -> (Searching, bool) {
        match self {
            Self::Test(_) | Self::Comparison(_) => (Searching::Never, true),
            Self::Expectation(expectation) if expectation.search => (Searching::Always, false),
            Self::Expectation(expectation) if expectation.has_medians() => (Searching::Never, false),
            Self::Expectation(_) => (Searching::ByDefault, false),
        }
    }

    /// Checks its fields, for an entry with this number of `cases`, of which some are `controls`.
    pub(super) fn check(&self, cases: usize, controls: usize) -> Result<()> {
        let expect = self.expectation().and_then(|expectation| expectation.expect.as_ref());
        expect.map(Expect::check).transpose()?;

        let mut may_expect_higher = false;
        match self {
            Self::Test(test) => {
                test.rules.iter().try_for_each(Rule::check)?;
                // A journal keeps the results by these statements.
                let statements: BTreeSet<_> = test.rules.iter().map(|rule| &rule.statement).collect();
                require(statements.len() == test.rules.len(), "each `rule` of a test needs its own words")?;
            }
            Self::Expectation(expectation) => check_counters(&expectation.counters)?,
            Self::Comparison(Comparison { expectation, tested }) => {
                check_counters(&expectation.counters).and(check_counters(tested))?;
                require(cases == 2, "compare needs exactly two cases")?;
                require(
                    !expectation.search,
                    "the cases of a search get different faults, so they cannot be compared",
                )?;
                may_expect_higher = controls == 1;
            }
        }

        let is_higher = expect.is_some_and(|expect| expect.higher);
        require(may_expect_higher || !is_higher, "expect.higher needs compare and one control")
    }
}

fn check_counters(counters: &[String]) -> Result<()> {
    for name in counters {
        names::find("counter", name, evidence::timeline::COUNTERS.iter(), |counter| counter.name)?;
    }
    Ok(())
}

pub(super) fn require(holds: bool, message: &str) -> Result<()> {
    if holds { Ok(()) } else { Err(Error::usage(message)) }
}

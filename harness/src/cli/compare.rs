//! `harness compare`: a suite of one entry, whose two cases have the same seeds and the same faults.

use std::process::ExitCode;

use systems::error::Result;

use crate::series::suite::{Comparison, Entry, Expectation, Kind, Suite};
use crate::series::{DECISIVE, SeriesOptions, Shard};
use crate::spec::{self, RunSpec};

/// Without `--runs`, a comparison is undecided after this number of pairs.
const PAIRS_MAX: u64 = 30;

/// The counters that a comparison always shows. `--counters` adds others.
const SHOWN: [&str; 8] = [
    "leaderless_ms",
    "campaigns",
    "votes",
    "two_leaders_ms",
    "outage_ms",
    "stable_after_ms",
    "answers",
    "checked_writes",
];

#[derive(clap::Args)]
#[command(mut_args = super::short_help)]
pub(super) struct CompareArgs {
    /// Options of A, such as pre-vote=off,nodes=3
    ///
    /// These are options of `test` without their dashes. Parameters are written as `param.w=1`
    #[arg(long, value_name = "LIST", value_parser = spec::list)]
    a: String,
    /// Options of B
    #[arg(long, value_name = "LIST", value_parser = spec::list)]
    b: String,
    /// Extra counters to show (`harness list counters`)
    #[arg(long, value_name = "LIST", value_delimiter = ',', help_heading = super::series::OUTPUT)]
    counters: Vec<String>,
    /// Part of the pairs for this machine, such as 2/8; `harness report` merges the shards
    #[arg(long, value_name = "I/N", value_parser = Shard::parse, help_heading = super::series::HEADING)]
    shard: Option<Shard>,
    #[command(flatten)]
    spec: RunSpec,
    #[command(flatten)]
    series: super::series::SeriesArgs,
}

impl CompareArgs {
    pub(super) fn suite(&self) -> Suite {
        let counters = SHOWN.map(str::to_owned).into_iter().chain(self.counters.clone()).collect();
        let entry = Entry {
            run: self.spec.clone(),
            vary: vec![self.a.clone(), self.b.clone()],
            runs: Some(PAIRS_MAX),
            prefers_stepping: true,
            kind: Kind::Comparison(Comparison {
                expectation: Expectation { counters, ..Expectation::valid() },
                tested: DECISIVE.map(|(name, _)| name.to_owned()).into(),
            }),
            ..Entry::default()
        };
        Suite::single("compare", entry)
    }
}

pub(super) fn run(args: &CompareArgs) -> Result<ExitCode> {
    args.series.run(
        args.suite(),
        &SeriesOptions { shard: args.shard.unwrap_or(Shard::WHOLE), ..args.series.options() },
    )
}

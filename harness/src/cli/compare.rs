//! `harness compare`: a suite of one entry, whose two cases have the same seeds and the same faults.

use std::process::ExitCode;

use checkers::measures::MEASURES;

use crate::error::Result;
use crate::series::DECISIVE;
use crate::series::suite::{Suite, SuiteEntry};
use crate::spec::{self, RunSpec};

/// Without `--runs`, a comparison is undecided after this number of pairs.
const PAIRS_MAX: u64 = 30;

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
    #[command(flatten)]
    spec: RunSpec,
    #[command(flatten)]
    series: super::series::SeriesArgs,
}

impl CompareArgs {
    pub(super) fn suite(&self) -> Suite {
        let entry = SuiteEntry {
            run: self.spec.clone(),
            vary: vec![self.a.clone(), self.b.clone()],
            runs: Some(PAIRS_MAX),
            measures: MEASURES.iter().map(|measure| measure.name.to_owned()).collect(),
            compare: DECISIVE.map(|(name, _)| name.to_owned()).into(),
            ..SuiteEntry::default()
        };
        Suite::single("compare", entry)
    }
}

pub(super) fn run(args: &CompareArgs) -> Result<ExitCode> {
    args.series.run(args.suite(), &args.series.options())
}

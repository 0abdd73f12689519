//! `harness compare`: runs two configurations with the same seeds and the same faults.

use std::num::NonZeroUsize;
use std::process::ExitCode;

use systems::error::{Error, Result};

use super::test;
use crate::child::Runner;
use crate::compare::{Side, Until, compare};
use crate::spec::{self, RunSpec};

/// Without `--runs`, a comparison is undecided after this number of pairs.
const PAIRS_MAX: u64 = 30;

#[derive(Clone, Debug, clap::Args)]
// Without an id, this group would get the same name as the group of the options of `test`.
#[group(id = "compare")]
pub(super) struct Args {
    /// Options of `test` for configuration A, without dashes, for example `pre-vote=off,election-ms=500` or `param.w=1,param.r=1`
    #[arg(long, value_name = "OPTION=VALUE,…", value_parser = spec::list)]
    a: String,
    /// Options of `test` for configuration B
    #[arg(long, value_name = "OPTION=VALUE,…", value_parser = spec::list)]
    b: String,
    /// Number of pairs of runs [default: until a difference is significant; at least 9, at most 30]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1000))]
    runs: Option<u64>,
    /// Number of pairs that run at the same time; with more than one, the runs slow each other down
    #[arg(long, default_value = "1", value_name = "N", value_parser = super::jobs)]
    jobs: NonZeroUsize,
    /// Options for both configurations.
    #[command(flatten)]
    common: test::Args,
}

pub(super) fn run(args: &Args) -> Result<ExitCode> {
    let test::Args { plan, pcap, verbose, .. } = &args.common;
    super::refuse_unused(
        "in a comparison",
        &[("--plan", plan.is_some()), ("--pcap", *pcap), ("--verbose", *verbose)],
    )?;
    let side = |settings: &str| -> Result<Side> {
        let spec = RunSpec::from_settings(settings).map_err(|error| {
            let error = Error { message: format!("`{settings}`: {}", error.message), ..error };
            let format =
                "write options of `harness test` without dashes, for example pre-vote=off,election-ms=500";
            let help =
                error.help.as_ref().map_or_else(|| format.to_owned(), |help| format!("{help}\n{format}"));
            error.help(help)
        })?;
        let config = spec.over(&args.common.spec).resolve(&args.common.place.tun)?;
        Ok(Side { label: settings.to_owned(), config })
    };
    let (a, b) = (side(&args.a)?, side(&args.b)?);
    if args.common.print_spec {
        let printed = [("a", &a), ("b", &b)].map(|(name, side)| super::specification(name, &side.config));
        return super::print(&printed.join("\n")).map(|()| ExitCode::SUCCESS);
    }
    let first_seed = args.common.seed.unwrap_or(1);
    let runner = Runner {
        results: args.common.place.results.clone(),
        tun: args.common.place.tun.clone(),
        keep_going: true,
    };
    let (pairs, until) = args.runs.map_or((PAIRS_MAX, Until::Decided), |runs| (runs, Until::LastSeed));
    let mut comparison = compare(&a, &b, super::seeds(first_seed, pairs)?, until, args.jobs, runner)?;
    let (picture, figures) = (super::short_path(&comparison.picture), super::short_path(&comparison.figures));
    let text = format!("{}  {:<9}{picture}\n  {:<9}{figures}\n", comparison.to_text(), "picture", "figures");
    let printed = super::print_report(args.common.json, comparison.to_json(), &text, &comparison.left_out);
    super::conclude(comparison.verdict, comparison.error.take().map_or(printed, Err))
}

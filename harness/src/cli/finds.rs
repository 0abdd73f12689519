//! `harness finds`: reproduces the known bugs of released software.

use std::process::ExitCode;

use clap::builder::NonEmptyStringValueParser;
use systems::error::{Error, Result};

use super::place::Series;
use crate::child::Runner;
use crate::finds::reproduce::{self, Case};
use crate::finds::{self, Find};
use crate::plan::{Plan, plan};

#[derive(clap::Args)]
pub(super) struct Args {
    /// Reproduce only these finds (`--list` shows all); with @VERSION, only on this version of the system
    #[arg(value_name = "NAME[@VERSION]", value_parser = NonEmptyStringValueParser::new())]
    finds: Vec<String>,
    /// List the finds and exit
    #[arg(long, conflicts_with = "json")]
    list: bool,
    /// Number of runs per find and version [default: depends on the find]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1000))]
    runs: Option<u64>,
    #[command(flatten)]
    series: Series,
}

pub(super) fn run(args: &Args) -> Result<ExitCode> {
    let chosen = match &args.finds[..] {
        [] => finds::all().iter().map(|find| (find, None)).collect(),
        names => names.iter().map(|name| choose(name)).collect::<Result<Vec<_>>>()?,
    };
    if args.list {
        let entries = chosen.iter().map(|&(find, version)| describe(find, version));
        return super::print(&entries.collect::<String>()).map(|()| ExitCode::SUCCESS);
    }
    // A defect of the probe must end the command, and not only the finds that need it.
    crate::faults::machine(&args.series.place.tun)?;
    let mut cases = Vec::new();
    for (find, version) in chosen {
        let seeds = super::seeds(args.series.seed, args.runs.unwrap_or(find.runs))?;
        let plans = |version: &str| -> Result<Vec<Plan>> {
            let config = find.spec(version).resolve(&args.series.place.tun)?;
            seeds.clone().map(|seed| plan(&config, seed)).collect()
        };
        match version {
            Some(version) => cases.push(Case::new(find, version, Ok(plans(version)?))),
            // A version that cannot be downloaded must not prevent the runs of the others.
            None => cases.extend(find.versions().map(|version| Case::new(find, version, plans(version)))),
        }
    }
    let runner = Runner {
        results: args.series.place.results.join("finds"),
        tun: args.series.place.tun.clone(),
        keep_going: false,
    };
    let left_out = reproduce::left_out(&cases);
    reproduce::run(&mut cases, args.series.jobs, &runner);
    let (object, text) = (reproduce::to_json(&cases), reproduce::to_text(&cases));
    super::conclude(
        reproduce::verdict(&cases),
        super::print_report(args.series.json, object, &text, &left_out),
    )
}

fn choose(text: &str) -> Result<(&'static Find, Option<&str>)> {
    match text.split_once('@') {
        Some((_, "")) => {
            Err(Error::usage(format!("`{text}`: the version is missing")).help("write NAME or NAME@VERSION"))
        }
        Some((name, version)) => Ok((finds::named(name)?, Some(version))),
        None => Ok((finds::named(text)?, None)),
    }
}

fn describe(find: &Find, version: Option<&str>) -> String {
    let Find { name, about, upstream, runs, .. } = find;
    let fixed = if find.fixed.is_empty() { "none known".to_owned() } else { find.fixed.join(", ") };
    let (affected, options) =
        (find.affected.join(", "), find.spec(version.unwrap_or(&find.affected[0])).to_options());
    format!(
        "  {name}\n    {about} ({upstream})\n    affected: {affected}; fixed: {fixed}\n    {runs} runs of: harness test {options}\n"
    )
}

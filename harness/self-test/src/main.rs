//! The command line of the self-tests. `CONTRIBUTING.md` describes their use.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use checkers::{Finding, UnknownReason, Verdict};
use clap::Parser;
use evidence::text::count;
use harness::exit::Exit;
use harness::os::pool::sweep;
use harness::report::{Task, print_progress};
use harness::spec::RunSpec;
use raft_kv::bugs::{BUGS, Bug};
use self_test::Simulator;
use self_test::matrix::{Outcome, Row, Search};
use systems::error::{Error, Result};

/// The share of runs that may be inconclusive by chance. More suggest a defect in the plans or in a checker.
const INCONCLUSIVE_PERCENT_MAX: usize = 1;

/// Tests the plans and checkers of the harness on raft-kv and its planted bugs.
#[derive(Parser)]
#[command(
    name = "self-test",
    after_help = "Exit status: 0 valid, 1 invalid, 2 unknown, 254 usage error, 255 other error."
)]
enum Command {
    /// Simulate runs with the options of `harness test`, and save the first failure of each checker
    Simulate {
        #[command(flatten)]
        spec: Box<RunSpec>,
        /// The first seed
        #[arg(long, default_value_t = 1, value_name = "N")]
        seed: u64,
        /// Number of runs; a single run is saved even if it is valid
        #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        runs: u64,
        /// Directory for the saved runs
        #[arg(long, default_value = "results/simulated", value_name = "DIR")]
        results: PathBuf,
    },
    /// Search for planted bugs in the simulation, and print the kill matrix
    Matrix(Selection),
}

#[derive(clap::Args)]
struct Selection {
    /// Names from `harness list bugs` [default: all]
    #[arg(value_name = "BUG")]
    names: Vec<String>,
    /// How much the search knows about each bug
    #[arg(long, default_value = "exposing")]
    search: Search,
    /// Bugs that are sought too, but whose miss does not change the exit status
    #[arg(long, value_name = "BUG,…", value_delimiter = ',')]
    known_misses: Vec<String>,
}

impl Selection {
    fn bugs(&self) -> Result<Vec<&'static Bug>> {
        check_names(&self.names)?;
        check_names(&self.known_misses)?;

        let is_selected =
            |bug: &&Bug| self.names.is_empty() || self.names.iter().any(|name| name == bug.name);
        Ok(BUGS.iter().copied().filter(is_selected).collect())
    }
}

/// Refuses a name that no bug has, and suggests the nearest one.
fn check_names(names: &[String]) -> Result<()> {
    for name in names {
        harness::plan::raft_kv_rules(Some(name))?;
    }
    Ok(())
}

fn main() -> ExitCode {
    let command = Command::try_parse().unwrap_or_else(|error| {
        let _ = error.print();
        std::process::exit(Exit::from(&error) as i32)
    });
    match run(command) {
        Ok(verdict) => Exit::from(verdict).into(),
        Err(error) => {
            eprintln!("{error}");
            Exit::from(&error).into()
        }
    }
}

fn run(command: Command) -> Result<Verdict> {
    match command {
        Command::Simulate { spec, seed, runs, results } => {
            simulate(&Simulator::new(&spec)?, seed, runs, &results)
        }
        Command::Matrix(selection) => print_matrix(&selection),
    }
}

/// Returns the worst verdict of the runs. A few inconclusive ones are reported, but do not decide it.
fn simulate(simulator: &Simulator, first: u64, runs: u64, results: &Path) -> Result<Verdict> {
    let end = first.checked_add(runs).ok_or_else(|| Error::usage("--seed: choose a smaller seed"))?;
    let task = Task::begin("simulate", Some(runs), None);
    let judged = sweep(first..end, |seed| -> Result<_> {
        let findings = simulator.draw(seed)?.run()?.judge();
        let verdict = checkers::verdict(&findings);
        task.count(verdict == Verdict::Invalid);
        let worst =
            findings.into_iter().filter(|finding| verdict != Verdict::Valid && finding.verdict() == verdict);
        // Noise must not hide another finding of the same run.
        Ok((verdict, worst.min_by_key(is_noise)))
    });
    drop(task);
    let mut verdicts = Vec::new();
    let mut has_alarm = false;
    let mut saved = BTreeSet::new();
    for (seed, result) in judged {
        let (verdict, failure) = result?;
        verdicts.push(verdict);
        has_alarm |= failure.as_ref().is_some_and(|finding| !is_noise(finding));
        match failure {
            Some(finding) if saved.insert((verdict, is_noise(&finding), finding.checker.clone())) => {
                println!("seed {seed}: {verdict}, {}: {}", finding.checker, finding.summary);
            }
            _ if runs > 1 => continue,
            _ => {}
        }
        // A seed repeats its run exactly, so only the runs that are saved need to produce files.
        println!("saved in {}", simulator.draw(seed)?.save_in(results)?.path().display());
    }
    let [valid, invalid, unknown] = [Verdict::Valid, Verdict::Invalid, Verdict::Unknown]
        .map(|wanted| verdicts.iter().filter(|verdict| **verdict == wanted).count());
    println!("{}: {valid} valid, {invalid} invalid, {unknown} unknown", count(verdicts.len(), "run"));
    if !has_alarm && 100 * unknown <= INCONCLUSIVE_PERCENT_MAX * verdicts.len() {
        return Ok(Verdict::Valid);
    }
    Ok(verdicts.into_iter().max().expect("there is at least one run"))
}

/// Whether a finding says nothing against the system: the run exercised too little, or a checker used up its
/// budget.
fn is_noise(finding: &Finding) -> bool {
    let noise = [UnknownReason::NotExercised, UnknownReason::Undecided];
    finding.verdict() == Verdict::Unknown && finding.doubts.iter().all(|doubt| noise.contains(&doubt.reason))
}

/// Prints a table in Markdown. A false alarm makes the verdict invalid, and a new miss makes it unknown.
fn print_matrix(selection: &Selection) -> Result<Verdict> {
    let bugs = selection.bugs()?;
    let outcomes = sweep(0..bugs.len() as u64, |position| {
        let row = Row { bug: bugs[position as usize], search: selection.search };
        print_progress(&format!("{} of {}: {}", position + 1, bugs.len(), row.options().to_options()));
        row.simulate().map_err(|error| error.within(row.bug.name))
    });
    let mut verdict = Verdict::Valid;
    let mut found = 0;
    println!("| bug | result | seed | by |\n|---|---|---|---|");
    for (Bug { name, .. }, outcome) in bugs.iter().zip(outcomes.into_values()) {
        match outcome? {
            Outcome::Found { runs, seed, by } => {
                found += 1;
                println!("| {name} | found in run {runs} | {seed} | {by} |");
            }
            Outcome::Missed if selection.known_misses.iter().any(|known| known == name) => {
                println!("| {name} | missed, as known | | |");
            }
            Outcome::Missed => {
                verdict = verdict.max(Verdict::Unknown);
                println!("| {name} | MISSED | | |");
            }
            Outcome::FalseAlarm { seed, finding } => {
                verdict = Verdict::Invalid;
                println!(
                    "| {name} | FALSE ALARM without the bug | {seed} | {}: {} |",
                    finding.checker, finding.summary
                );
            }
        }
    }
    println!("\n{found} of {} found", count(bugs.len(), "bug"));
    Ok(verdict)
}

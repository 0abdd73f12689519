//! Compares two configurations in pairs of runs with the same seed, operations and faults.
//!
//! One run cannot show whether a setting such as PreVote helps, because elections and the choice of isolated nodes are
//! random. So each seed is run with both configurations and the same fault schedule, one run directly after the other.
//! The order of the two configurations alternates from pair to pair, so that changes in the load of the machine affect
//! both equally. The report compares the two runs of each pair.
//!
//! By default, the comparison ends as soon as a sequential test shows a difference in one of the [`DECISIVE`] measures.
//!
//! Several pairs may run at the same time. Parallel runs slow each other down, but both runs of a pair are affected in
//! the same way.

mod table;

use std::num::NonZeroUsize;
use std::ops::{ControlFlow, Range};
use std::path::PathBuf;
use std::sync::Arc;

use checkers::measures::{MEASURES, measure};
use checkers::picture::{Panel, leadership};
use checkers::{Evidence, Verdict};
use serde::Serialize;
use serde_json::{Value as Json, json};
use systems::error::{Error, Result};

use crate::child::{
    ChildProcesses, FindingSummary, Runner, cancel_on_signals, print_progress, warn_not_written,
};
use crate::judge::read_evidence;
use crate::left_out::LeftOut;
use crate::plan::{Plan, plan, plan_with};
use crate::queue;
use crate::run_dir::{RunDir, fresh_directory};
use crate::saved;
use crate::spec::RunConfig;
use crate::statistics::{Estimate, differs, median};

/// The version of the format of `compare.json`.
const FORMAT: u32 = 1;

/// The measures that are tested for a difference, with the words for an amount of each. Less is better. Each further measure
/// would need more pairs.
const DECISIVE: [(&str, &str); 5] = [
    ("lost_writes", "lost write"),
    ("term_rise", "new term"),
    ("leader_changes", "leader change"),
    ("leaderless_ms", "without a leader"),
    ("write_gap_ms", "without writes"),
];

/// When a comparison ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Until {
    /// When a measure differs, or after the last seed.
    Decided,
    /// After the last seed.
    LastSeed,
}

/// One of the two configurations.
#[derive(Clone, Debug)]
pub(crate) struct Side {
    /// The options that the user specified only for this configuration, as one string.
    pub label: String,
    /// The complete configuration.
    pub config: RunConfig,
}

/// The result of a comparison.
#[derive(Debug)]
pub(crate) struct Comparison {
    /// The worst verdict of all runs.
    pub verdict: Verdict,
    /// Scenario, system and size of the cluster, for example `five-node-hub on raft-kv, 5 nodes`.
    about: String,
    /// The labels of the two configurations.
    labels: [String; 2],
    /// All pairs of runs, sorted by seed.
    pairs: Vec<Pair>,
    /// The statistics of all measures, with one row per measure.
    rows: Vec<Row>,
    /// What was requested, but is not part of the runs.
    pub left_out: LeftOut,
    /// Path of the picture that shows the leaders over time in a typical pair.
    pub picture: PathBuf,
    /// Path of the JSON file with all values.
    pub figures: PathBuf,
    /// The error that ended the comparison before all pairs were run.
    pub error: Option<Error>,
}

/// Two runs with the same seed, one with each configuration.
#[derive(Debug, Serialize)]
struct Pair {
    seed: u64,
    a: RunResult,
    b: RunResult,
}

#[derive(Debug, Serialize)]
struct RunResult {
    verdict: Verdict,
    run: PathBuf,
    /// One value per measure, in the order of [`MEASURES`]. `None` if the run has no value for the measure.
    values: Vec<Option<f64>>,
    /// The findings whose verdict is not `valid`.
    found: Vec<FindingSummary>,
}

/// The statistics of one measure, over all pairs in which both runs have a value for this measure.
#[derive(Debug, Serialize)]
struct Row {
    measure: &'static str,
    a: Estimate,
    b: Estimate,
    /// The median of the differences between the values of B and A (B − A). Each difference is computed within one
    /// pair.
    difference: Estimate,
    /// The number of pairs in which the value of A was higher, and the number of pairs in which the value of B was
    /// higher.
    higher: [usize; 2],
    /// Number of pairs in which both runs have a value for the measure.
    pairs: usize,
    /// Whether the pairs show a difference; `false` means undecided. `None` if the measure is not tested.
    differs: Option<bool>,
}

/// Runs the seeds with both configurations, with up to `jobs` pairs at the same time.
///
/// # Errors
///
/// Fails if no plan can be drawn for a configuration, or if no pair of runs was completed.
pub(crate) fn compare(
    a: &Side,
    b: &Side,
    seeds: Range<u64>,
    until: Until,
    jobs: NonZeroUsize,
    runner: Runner,
) -> Result<Comparison> {
    let directory = directory(&runner, a, b)?;
    let runner = Runner { results: directory.clone(), ..runner };
    let plans = seeds.clone().map(|seed| plans(a, b, seed)).collect::<Result<Vec<_>>>()?;
    let count = plans.len();
    let limit = if until == Until::Decided { format!("at most {count}") } else { count.to_string() };
    let (mut pairs, mut first_error) = (Vec::<Pair>::new(), None);
    let children = Arc::new(ChildProcesses::default());
    cancel_on_signals(&children)?;
    queue::work_on(
        plans.iter().collect(),
        jobs,
        |nth, plans| run_pair(&runner, &children, nth, plans),
        |_, pair| match pair {
            // Only pairs that have ended count.
            _ if children.is_cancelled() => ControlFlow::Break(()),
            Ok(pair) => {
                print_progress(&format!(
                    "pair {} of {limit} · seed {} · {}",
                    pairs.len() + 1,
                    pair.seed,
                    table::pair(&pair)
                ));
                pairs.insert(pairs.partition_point(|other| other.seed < pair.seed), pair);
                // The test takes the pairs in the order of their seeds, because the order in which they end depends on them.
                let in_order =
                    pairs.iter().zip(seeds.clone()).take_while(|(pair, seed)| pair.seed == *seed).count();
                if until == Until::Decided && is_decided(&rows(&pairs[..in_order])) {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            }
            Err(error) => {
                first_error.get_or_insert(error);
                ControlFlow::Break(())
            }
        },
    );
    if let Some(error) = first_error.take_if(|_| pairs.is_empty()) {
        return Err(error);
    }
    if children.is_cancelled() {
        let interrupted = Error::harness(format!("interrupted after {} of {limit} pairs", pairs.len()));
        if pairs.is_empty() {
            return Err(interrupted);
        }
        print_progress(&interrupted.message);
    }
    let rows = rows(&pairs);
    let verdict =
        pairs.iter().flat_map(|pair| [pair.a.verdict, pair.b.verdict]).max().unwrap_or(Verdict::Unknown);
    let labels = [a.label.clone(), b.label.clone()];
    let picture = directory.join("compare.svg");
    let ran = || plans.iter().filter(|[plan, _]| pairs.iter().any(|pair| pair.seed == plan.seed));
    let mut left_out = LeftOut::default();
    left_out.add_part("A", ran().map(|[a, _]| a));
    left_out.add_part("B", ran().map(|[_, b]| b));
    for (label, side) in [("A", 0), ("B", 1)] {
        // A run whose findings could not be written has printed a warning.
        let found = pairs.iter().filter_map(|pair| saved::found(&[&pair.a, &pair.b][side].run).ok());
        left_out.add_not_checked(label, found.flat_map(|found| found.not_checked));
    }
    let mut about = match [a, b].map(|side| describe(&side.config)) {
        [a, b] if a == b => a,
        [a, b] => format!("{a} (A) against {b} (B)"),
    };
    if ran().any(|[a, b]| a.schedule != b.schedule) {
        about.push_str(", with different schedules");
    }
    let drawn = draw(&about, &labels, &pairs)?;
    warn_not_written(&picture, &drawn);
    let figures = directory.join("compare.json");
    let comparison =
        Comparison { verdict, about, labels, pairs, rows, left_out, picture, figures, error: first_error };
    warn_not_written(&comparison.figures, &format!("{:#}\n", comparison.to_json()));
    Ok(comparison)
}

fn plans(a: &Side, b: &Side, seed: u64) -> Result<[Plan; 2]> {
    let plan_a = plan(&a.config, seed)?;
    // The duration of random faults depends on the election timeout. If nothing else makes the schedules differ, both sides
    // get the same one, so that a difference comes from the timeout itself.
    let inputs = |config: &RunConfig| {
        let limits =
            (config.nodes, config.time_limit_ms, config.max_concurrent_faults, config.allow_quorum_loss);
        (config.faults.clone(), config.variety, limits, config.system.clone(), config.recovery_limit_ms)
    };
    let is_random = a.config.scenario.is_none() && b.config.scenario.is_none();
    let is_shared = is_random && inputs(&a.config) == inputs(&b.config);
    let plan_b = plan_with(&b.config, seed, is_shared.then_some(&plan_a.schedule))?;
    Ok([plan_a, plan_b])
}

/// Runs both plans of a pair, one after the other. The order alternates from pair to pair.
fn run_pair(
    runner: &Runner,
    children: &ChildProcesses,
    nth: usize,
    [plan_a, plan_b]: &[Plan; 2],
) -> Result<Pair> {
    let run_plan = |runner: &Runner, plan: &Plan| run_plan(runner, children, plan);
    let seed = plan_a.seed;
    if nth.is_multiple_of(2) {
        let a = run_plan(runner, plan_a)?;
        Ok(Pair { seed, a, b: run_plan(runner, plan_b)? })
    } else {
        let b = run_plan(runner, plan_b)?;
        Ok(Pair { seed, a: run_plan(runner, plan_a)?, b })
    }
}

impl Comparison {
    /// Formats the comparison as JSON: all pairs, and one row per measure.
    pub(crate) fn to_json(&self) -> Json {
        json!({
            "format": FORMAT,
            "verdict": self.verdict,
            "what": self.about,
            "a": self.labels[0],
            "b": self.labels[1],
            "decided": is_decided(&self.rows),
            "left_out": self.left_out,
            "measures": self.rows,
            "pairs": self.pairs.iter().map(|pair| json!({"seed": pair.seed, "a": run_to_json(&pair.a), "b": run_to_json(&pair.b)})).collect::<Vec<_>>(),
            "picture": self.picture,
        })
    }

    /// Formats the comparison as text: a table, and one sentence per measure.
    pub(crate) fn to_text(&self) -> String {
        table::text(self)
    }
}

fn run_to_json(run: &RunResult) -> Json {
    let values =
        MEASURES.iter().zip(&run.values).map(|(measure, value)| (measure.name.to_owned(), json!(value)));
    json!({
        "verdict": run.verdict,
        "run": run.run,
        "measures": values.collect::<serde_json::Map<_, _>>(),
        "findings": run.found,
    })
}

/// Creates `results/compare/<a>-vs-<b>`, with a number appended if this directory exists.
fn directory(runner: &Runner, a: &Side, b: &Side) -> Result<PathBuf> {
    let name = format!("{}-vs-{}", file_name(&a.label), file_name(&b.label));
    fresh_directory(&runner.results.join("compare"), &name)
}

fn file_name(label: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() || c == '.' { c } else { '-' };
    let name = label.chars().map(plain).take(60).collect::<String>();
    if name.is_empty() { "default".to_owned() } else { name }
}

fn run_plan(runner: &Runner, children: &ChildProcesses, plan: &Plan) -> Result<RunResult> {
    let ran = runner.run_child(children, plan)?;
    let (evidence, _) = read_evidence(&ran.run)?;
    let values = measure(&evidence).into_iter().map(|measured| measured.value).collect();
    Ok(RunResult { verdict: ran.verdict, run: ran.run.path().to_owned(), values, found: ran.found })
}

fn is_decided(rows: &[Row]) -> bool {
    rows.iter().any(|row| row.differs == Some(true))
}

fn rows(pairs: &[Pair]) -> Vec<Row> {
    let values =
        |nth: usize| pairs.iter().filter_map(move |pair| Some((pair.a.values[nth]?, pair.b.values[nth]?)));
    let rows = MEASURES.iter().enumerate();
    rows.filter_map(|(nth, measure)| row(measure.name, &values(nth).collect::<Vec<_>>())).collect()
}

/// Computes the statistics of a measure. `values` contains the values of configurations A and B for each pair. Returns
/// `None` if there are no pairs.
fn row(measure: &'static str, values: &[(f64, f64)]) -> Option<Row> {
    let (a, b): (Vec<_>, Vec<_>) = values.iter().copied().unzip();
    let differences = values.iter().map(|(a, b)| b - a).collect::<Vec<_>>();
    let higher = |of: fn(&f64) -> bool| differences.iter().filter(|difference| of(difference)).count();
    Some(Row {
        measure,
        a: median(&a)?,
        b: median(&b)?,
        difference: median(&differences)?,
        higher: [higher(|difference| *difference < 0.0), higher(|difference| *difference > 0.0)],
        pairs: differences.len(),
        differs: DECISIVE
            .iter()
            .any(|(name, _)| *name == measure)
            .then(|| differs(&differences, DECISIVE.len())),
    })
}

/// Returns the pair that the picture shows: the pair with the median difference between the term increases of A and B.
/// If there are pairs in which both runs are valid, only these pairs are considered.
fn typical(pairs: &[Pair]) -> &Pair {
    let rise = |pair: &Pair| match (pair.a.values[0], pair.b.values[0]) {
        (Some(a), Some(b)) => a - b,
        _ => 0.0,
    };
    let is_valid = |pair: &&Pair| [pair.a.verdict, pair.b.verdict] == [Verdict::Valid; 2];
    let mut sorted = pairs.iter().filter(is_valid).collect::<Vec<_>>();
    if sorted.is_empty() {
        sorted.extend(pairs);
    }
    sorted.sort_by(|one, other| rise(one).total_cmp(&rise(other)));
    sorted[sorted.len() / 2]
}

/// Describes a configuration by its faults, system and number of nodes.
fn describe(config: &RunConfig) -> String {
    let scenario = match &config.scenario {
        Some(scenario) => scenario.name.clone(),
        None if config.faults.is_empty() => "no faults".to_owned(),
        None => format!(
            "random faults ({})",
            config.spec.as_ref().and_then(|spec| spec.faults.as_deref()).unwrap_or_default()
        ),
    };
    format!("{scenario} on {}, {} nodes", config.system, config.nodes)
}

fn draw(about: &str, labels: &[String; 2], pairs: &[Pair]) -> Result<String> {
    let evidence = |run: &RunResult| -> Result<Evidence> { Ok(read_evidence(&RunDir::open(&run.run)?)?.0) };
    let pair = typical(pairs);
    let (a, b) = (evidence(&pair.a)?, evidence(&pair.b)?);
    let title =
        |letter: char, label: &str, run: &RunResult| format!("{letter}: {label} · {}", table::run(run));
    let (title_a, title_b) = (title('A', &labels[0], &pair.a), title('B', &labels[1], &pair.b));
    let panels = [Panel { title: &title_a, evidence: &a }, Panel { title: &title_b, evidence: &b }];
    let of = if pairs.len() > 1 { format!(", a typical pair of {}", pairs.len()) } else { String::new() };
    let title = format!("{about}: leaders over time, seed {}{of}", pair.seed);
    Ok(leadership(&title, &panels))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::RunSpec;

    fn plans_of(a: &str, b: &str) -> ([Plan; 2], Plan) {
        let side = |settings: &str| {
            let config = RunSpec::from_settings(settings).and_then(|spec| spec.resolve_on(None));
            Side { label: String::new(), config: config.expect("these are options") }
        };
        (plans(&side(a), &side(b), 1).expect("they can run"), plan(&side(b).config, 1).expect("it can run"))
    }

    #[test]
    fn a_side_that_changes_the_faults_runs_its_own_schedule() {
        for (a, b) in [
            ("scenario=first-node-cut-off", "scenario=highest-node-flaps"),
            ("nodes=5", "nodes=3"),
            ("time-limit=30", "time-limit=60"),
            ("max-concurrent-faults=3", "max-concurrent-faults=1"),
        ] {
            let ([_, of_b], alone) = plans_of(a, b);
            assert_eq!(of_b, alone, "{a} against {b}");
        }
    }

    #[test]
    fn sides_with_other_election_timeouts_share_the_schedule_and_its_expected_faults() {
        let ([a, b], alone) = plans_of("faults=packets", "faults=packets,election-ms=500");
        assert_ne!(alone.schedule, a.schedule);
        assert_eq!((a.schedule, a.expectations.faults), (b.schedule, b.expectations.faults));
    }
}

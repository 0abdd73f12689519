//! `harness doctor --system`: tries a description in a short run, and shows what each extra field would add.

use std::collections::BTreeMap;
use std::process::ExitCode;

use checkers::{CHECKERS, Checker, Verdict};
use evidence::history::trace::{Role, TraceEvent};
use evidence::history::{Object, OpKind};
use evidence::text::count;
use evidence::text::log_lines::printable;
use evidence::{Observable, overload};
use nemesis::faults::FAULTS;
use systems::error::Result;
use systems::shell::quoted;
use systems::{Action, NodeSpec, Observe, System};

use super::promises::Promises;
use crate::cli::locations::Locations;
use crate::cli::{print_wrapped, short_path};
use crate::plan::consent::Admitted;
use crate::plan::{FaultSource, Plan, Planner, Trial, timers};
use crate::results::evidence::{read_evidence, read_plan_and_history};
use crate::results::exact::Exactness;
use crate::run::calibrate::Calibrated;
use crate::run::child::{RunResult, Runner};
use crate::run::examination::{Examination, plan_test_run};
use crate::search::Search;
use crate::spec::faults::{check_machine, check_support, machine};
use crate::spec::left_out::Omitted;
use crate::spec::{ClusterSpec, RunSpec};

/// The checkers that judge only workloads with a certain operation.
const OPERATIONS: [(&str, Object, OpKind); 5] = [
    ("transactions", Object::List, OpKind::Txn),
    ("watch", Object::Register, OpKind::Watch),
    ("delivery", Object::Queue, OpKind::Enqueue),
    ("exclusion", Object::Election, OpKind::Campaign),
    ("leases", Object::Lease, OpKind::Renew),
];
/// Where the published failures of a library are. A user will meet them, and should not blame their own code.
const KNOWN_FAILURES: [(&str, &str); 4] = [
    (
        "hashicorp-raft",
        "`harness list docs finds.md` shows the known failures of this library; `harness list docs accepted-hashicorp-raft.toml` has acceptances for a night",
    ),
    (
        "etcd-raft",
        "`harness list docs finds.md` shows the known failures of etcd; `harness list docs accepted-etcd.toml` has acceptances for a night",
    ),
    ("openraft", "`harness list docs finds.md` shows the known failures of this library"),
    ("raft-rs", "`harness list docs finds.md` shows the known failures of this library"),
];
const EXAMPLE_CHARS: usize = 72;
/// The limit of the quoted lines that have a term but no role.
const TERM_LINES_MAX: usize = 8;

/// Names, each with what it lacks, if anything.
type Lacks = Vec<(String, Option<String>)>;

pub(super) fn examine(
    name: &str,
    binary: Option<&str>,
    locations: &Locations,
    verbose: bool,
) -> Result<ExitCode> {
    let named = ClusterSpec {
        system: Some(name.to_owned()),
        binary: binary.map(str::to_owned),
        ..ClusterSpec::default()
    };
    let cluster = ClusterSpec { nodes: Some(3), ..named.clone() };
    let spec = RunSpec { cluster, faults: Some("none".to_owned()), rate: Some(50), ..RunSpec::default() };
    let mut config = Plan::clone(&Planner::faultless(&Admitted::spec(spec.clone(), true)?)?.base);
    // The probe forks, so it must precede the threads of the trial.
    machine()?;
    let runner = Runner {
        keep_going: true,
        keep_files: true,
        ..Runner::new(locations.prepared().join("doctor"), None)
    };
    let (mut plan, mut ran) = trial(&config, &spec, &runner)?;

    let is_blind = !plan.system().shows_leader;
    let recognized = library(&plan, &ran)?;
    if is_blind
        && let Some(file) = &mut config.described
        && file.description.library.is_none()
    {
        file.description.library = recognized.map(str::to_owned);
    }
    let lacks_library = config.described != plan.described && is_blind;
    if lacks_library {
        (plan, ran) = trial(&config, &spec, &runner)?;
    }
    let system = plan.system();
    let was_overloaded = failover(&plan, &ran)?;
    patterns(system, &plan, &ran)?;
    terms_without_roles(&plan, &ran)?;

    let mut examination = Examination::after(&plan, &ran);
    let calibrated = examination.calibrate(&spec, &locations.results)?;
    let can_step = calibrated.calibration.obstacles.get(&Trial::Stepping) == Some(&None);
    let measured = Plan { calibration: calibrated.calibration.clone(), ..Plan::clone(&plan) };
    calibration(calibrated)?;
    timers(&measured)?;
    if can_step {
        let (runs, exactness) = examination.step_twice(&runner)?;
        stepped_runs(runs, &exactness)?;
    }

    if verbose {
        let checkers =
            CHECKERS.iter().map(|checker| (checker.name.to_owned(), checker_needs(checker, &measured)));
        availability([
            ("checkers", checkers.collect()),
            ("faults", faults(system)),
            ("phases", phases(&plan)?),
        ])?;
    }

    for finding in &ran.found.findings {
        if finding.verdict() != Verdict::Valid {
            line("problem", &format!("{}: {}", finding.checker, finding.summary))?;
        }
    }
    let mut verdict = examination.verdict();
    if was_overloaded && verdict == Verdict::Unknown {
        line(
            "problem",
            "the machine was overloaded during the test run, which can cause these problems; try again when it is quiet",
        )?;
    }
    if denies_its_pre_votes(system, &ran)? {
        line("problem", "`settings.pre_vote` is false, but the log shows a pre-candidate")?;
        if verdict == Verdict::Valid {
            verdict = Verdict::Unknown;
        }
    }
    line("run", &short_path(ran.run.path()))?;
    let missing_library = if lacks_library { recognized } else { None };
    let promises = Promises::of(&named, &measured.calibration, &locations.results)?;
    let mut options = format!("--system {}", quoted(name));
    options.extend(binary.map(|path| format!(" --binary {}", quoted(path))));
    conclusion(verdict, &options, &ran, &missing_fields(&measured, missing_library), &promises)
}

/// The tests that need PreVote off could never be staged on such a system.
fn denies_its_pre_votes(system: &System, ran: &RunResult) -> Result<bool> {
    let (evidence, _) = read_evidence(&ran.run)?;
    let is_pre_candidate =
        |event: &TraceEvent| matches!(event, TraceEvent::Role { role: Role::PreCandidate, .. });
    Ok(system.default_settings.pre_vote == Some(false)
        && evidence.events().any(|(_, event)| is_pre_candidate(event)))
}

/// Prints the verdict, and what to do next. If the description works, the `missing` fields and the `promises`
/// precede that. `options` name the system on a command line.
fn conclusion(
    verdict: Verdict,
    options: &str,
    ran: &RunResult,
    missing: &[String],
    promises: &Promises,
) -> Result<ExitCode> {
    if verdict == Verdict::Valid {
        let mut label = "missing";
        for field in missing {
            line(std::mem::take(&mut label), field)?;
        }
        let mut label = "promises";
        for statement in &promises.testable {
            line(std::mem::take(&mut label), statement)?;
        }
        for (is_gap, reason, statements) in &promises.others {
            let is_all = promises.testable.is_empty() && promises.others.len() == 1;
            let subject = if is_all { "the promises of Raft".to_owned() } else { statements.join("; ") };
            line(if *is_gap { "untested" } else { "n/a" }, &format!("{subject}: {reason}"))?;
        }
    }

    let command = if promises.testable.is_empty() { "test" } else { "suite raft" };
    let command = format!("harness {command} {options}");
    let (conclusion, next) = match verdict {
        Verdict::Valid if promises.others.iter().any(|(is_gap, ..)| *is_gap) => (
            "the description works, but a suite will be UNKNOWN for the untested promises".to_owned(),
            command,
        ),
        Verdict::Valid => ("the description works".to_owned(), command),
        Verdict::Invalid => (
            "the test run shows a bug in the system, or a wrong pattern".to_owned(),
            format!("read {}", short_path(&ran.run.report())),
        ),
        Verdict::Unknown => (
            "the verdict of the test run is unknown".to_owned(),
            "solve the problem above, and repeat this command".to_owned(),
        ),
    };
    print_wrapped("\n")?;
    line(&verdict.to_string().to_uppercase(), &conclusion)?;
    line("next", &next)?;
    crate::cli::conclude(verdict, Ok(()))
}

/// Prints how the logs fit the stated Raft library, and returns the library that they show.
fn library(plan: &Plan, ran: &RunResult) -> Result<Option<&'static str>> {
    let all_logs =
        plan.topology().members().into_iter().map(|node| read(&ran.run.logs(node))).collect::<Vec<_>>();
    let recognized = systems::recognize_library(&all_logs);
    let stated = plan.described.as_ref().and_then(|file| file.description.library.clone());
    let near_misses = plan.system().file.near_misses(&all_logs.concat());

    let library = match (stated, recognized) {
        (Some(stated), Some(found)) if stated != found => {
            format!("the description names {stated}, but the log comes from {found}")
        }
        (Some(stated), None) if !near_misses.is_empty() => format!(
            "the description names {stated}, but its preset finds no leader in the log; replace these patterns under [leader]"
        ),
        (Some(stated), None) if plan.system().leader.as_ref().is_none_or(|table| table.leader.is_none()) => {
            format!(
                "the description names {stated}, but its preset finds no leader in the log; raise the log level"
            )
        }
        (Some(stated), _) => stated,
        (None, Some(found)) => {
            let assumed =
                if plan.system().shows_leader { "" } else { ", as the rest of this report assumes" };
            format!(
                "{found} is recognized; write library = \"{found}\" at the top of the description{assumed}"
            )
        }
        (None, None) => format!(
            "none of {} is recognized in the log",
            systems::PRESETS.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
        ),
    };

    line("library", &library)?;
    if let Some((_, page)) = KNOWN_FAILURES.iter().find(|(name, _)| Some(*name) == recognized) {
        line("", page)?;
    }
    for (field, nearest, lacks) in &near_misses {
        line(
            "almost",
            &format!(
                "{field} needs {lacks}, which this line lacks: {}",
                printable(nearest, 4 * EXAMPLE_CHARS)
            ),
        )?;
    }

    Ok(recognized)
}

/// Says what the description lacks for a checker, if anything.
fn checker_needs(checker: &Checker, plan: &Plan) -> Option<String> {
    let system = plan.system();
    if let Some(fields) = checker.lacks(&plan.expectations) {
        return Some(format!("needs {fields}"));
    }
    if OPERATIONS.iter().any(|&(name, object, kind)| name == checker.name && !system.supports(object, kind)) {
        return Some("needs clients with extra operations; see [client.lines]".to_owned());
    }
    if checker.name == checkers::AVAILABILITY.name && plan.failover_ms().is_none() {
        return Some("needs `settings.election_ms`, with `settings.failover_timeouts` above 0".to_owned());
    }
    None
}

/// Says for each fault why this system or this machine does not support it.
fn faults(system: &System) -> Lacks {
    let mut items = Vec::new();
    for fault in FAULTS {
        let refusal = check_support(fault, system).and(check_machine(fault)).err();
        items.push((fault.name.to_owned(), refusal.map(|error| error.help.unwrap_or(error.message))));
    }
    items
}

/// Returns all that a description lacks, with what each field would add. The order is fixed: what finds the
/// most for the least work comes first. `library` is one that the log shows, but the description lacks.
fn missing_fields(plan: &Plan, library: Option<&str>) -> Vec<String> {
    let system = plan.system();
    let has = |action| system.file.has(action);
    let is_traced = system.shown.contains(Observable::Entry);
    let stated = &system.default_settings;

    let fields = [
        (system.shows_leader, "[leader]: faults then hit the leader, and elections are checked"),
        (
            system.knows_election_timeout(),
            "`settings.election_ms`: runs without a calibration then know the timeout too, and check outages",
        ),
        (system.supports(Object::Register, OpKind::Cas), "`cas`: clients then see more violations"),
        (system.supports(Object::Register, OpKind::Delete), "`delete`: finds a deleted key that comes back"),
        (
            stated.pre_vote.is_some() || system.passes("pre_vote"),
            "`settings.pre_vote`: for the tests of PreVote, and some tests of votes",
        ),
        (
            stated.check_quorum.is_some() || system.passes("check_quorum"),
            "`settings.check_quorum`: for the tests of leaders without a majority",
        ),
        (
            system.passes("snapshot_entries") && system.shown.contains(Observable::SnapshotInstalled),
            "{snapshot_entries} and `leader.snapshot_installed`: for the tests of snapshots",
        ),
        (is_traced || has(Action::Status), "`actions.status`: finds a follower that stays behind"),
        (has(Action::Remove), "`actions.members`, `remove` and `add`: for the tests of members"),
        (
            is_traced || has(Action::Replace) || !has(Action::Promote),
            "`actions.replace`: for the tests of joint consensus, if one request can change several voters",
        ),
        (is_traced || has(Action::Digest), "`actions.digest`: compares the states of the nodes"),
        (has(Action::Transfer), "`actions.transfer`: for the tests of transfers"),
    ];

    let mut missing = Vec::new();
    if let Some(library) = library {
        missing
            .push(format!("library = \"{library}\": faults then hit the leader, and elections are checked"));
    }
    missing
        .extend(fields.into_iter().filter(|(is_present, _)| !is_present).map(|(_, field)| field.to_owned()));
    missing
}

fn line(label: &str, text: &str) -> Result<()> {
    print_wrapped(&format!("  {label:<10} {text}\n"))
}

fn read(logs: &[std::path::PathBuf]) -> String {
    logs.iter()
        .map(|log| String::from_utf8_lossy(&std::fs::read(log).unwrap_or_default()).into_owned())
        .collect()
}

/// Announces the test run, and performs it.
fn trial(base: &Plan, spec: &RunSpec, runner: &Runner) -> Result<(Admitted<Plan>, RunResult)> {
    let plan = plan_test_run(base, spec)?;
    let victim = if base.system().shows_leader { "the leader" } else { "one of them" };
    let is_killed = plan.schedule.injections().any(|injection| injection.fault.takes_down);
    let fate = if is_killed { "killed" } else { "paused" };
    line("test run", &format!("{} of {}; {victim} is {fate}", plan.describe_nodes(), plan.system_label()))?;
    let ran = runner.run(&plan).map_err(|error| error.within("the test run has failed"))?;
    Ok((plan, ran))
}

/// Shows the result of each trial of the calibration.
fn calibration(calibrated: Calibrated) -> Result<()> {
    let mut label = "calibrated";
    for (&trial, obstacle) in &calibrated.calibration.obstacles {
        let result = match obstacle {
            Some(reason) => format!("NO: {}", printable(reason, usize::MAX)),
            None => "works".to_owned(),
        };
        line(std::mem::take(&mut label), &format!("{trial}: {result}"))?;
    }
    for failed in calibrated.failures {
        let RunResult { found, run, .. } = failed?;
        let summary = found.deciding().map_or("", |finding| &finding.summary);
        line("problem", &format!("{summary}; see {}", short_path(&run.report())))?;
    }
    Ok(())
}

/// Shows what the calibration has measured, and where that differs from the description.
fn timers(plan: &Plan) -> Result<()> {
    let Some(measured) = plan.measured() else {
        return line("timers", "not measured, so those of the description are used");
    };
    line("timers", &measured.to_string())?;
    timers::remarks(plan).iter().try_for_each(|remark| line("", &remark.to_string()))
}

/// Says whether two stepped runs are the same, and keeps them only if there is something to look at.
fn stepped_runs(runs: [RunResult; 2], exactness: &Exactness) -> Result<()> {
    for (nth, (label, text)) in crate::report::replay::comparison(exactness).iter().enumerate() {
        let subject = if nth == 0 { "a stepped replay is " } else { "" };
        line(label, &format!("{subject}{text}"))?;
    }
    for ran in runs {
        if ran.found.verdict != Verdict::Valid
            && let Some(finding) = ran.found.deciding()
        {
            line("problem", &format!("{}; see {}", finding.summary, short_path(&ran.run.report())))?;
        } else if exactness.divergence.is_some() {
            line("", &short_path(ran.run.path()))?;
        } else {
            ran.prune()?;
        }
    }
    Ok(())
}

/// Shows how long the failover has taken. Returns whether an overload has disturbed that measurement.
fn failover(plan: &Plan, ran: &RunResult) -> Result<bool> {
    let (_, history, _) = read_plan_and_history(&ran.run)?;
    let was_overloaded = overload::occurred(&history, 0, history.last_time());
    let counted = checkers::counters(&read_evidence(&ran.run)?.0);
    let value = |name: &str| counted.get(name).map(|value| *value as f64);

    let text = match (value("leader_changes"), value("leaderless_ms"), value("outage_ms")) {
        _ if !plan.system().shows_leader => {
            "not measured, because no leader is visible; add patterns under [leader]".to_owned()
        }
        _ if was_overloaded => "not measured, because the machine was overloaded".to_owned(),
        (Some(1.0..), Some(leaderless_ms), Some(outage_ms)) => {
            let mut text =
                format!("{leaderless_ms:.0} ms without a leader, {outage_ms:.0} ms without a write");
            // If the nodes get their timeout from the harness, a slow failover has another cause.
            let election_ms = plan.settings.election_ms;
            if !plan.system().passes("election_ms") && leaderless_ms.min(outage_ms) > 4.0 * election_ms as f64
            {
                let suggested_ms = (leaderless_ms / 200.0).ceil() * 100.0;
                text += &format!(
                    "; faults assume an election timeout of {election_ms} ms, so set settings.election_ms = {suggested_ms}"
                );
            }
            text
        }
        _ => "no new leader was seen; check the patterns below, and settings.election_ms".to_owned(),
    };
    line("failover", &text).map(|()| was_overloaded)
}

/// Shows how many lines each pattern has matched, with the end of the first one.
fn patterns(system: &System, plan: &Plan, ran: &RunResult) -> Result<()> {
    // Add up the matches of each pattern over the logs of all nodes.
    let mut all = Vec::<systems::PatternMatches>::new();
    for id in plan.node_ids() {
        let node = NodeSpec {
            topology: plan.topology(),
            settings: plan.settings.clone(),
            program: plan.program.clone(),
            ..NodeSpec::new(id, Vec::new(), &ran.run.node(id))
        };
        let file = &system.of_node(&node).file;
        let Observe::Log { logs, .. } = file.observe(&node) else { continue };
        for mut found in file.matches(&node, &read(&logs)) {
            if let Some(group) = node.topology.group_of(id).filter(|group| !group.is_member) {
                found.field = format!("{}.{}", group.name, found.field);
            }
            match all.iter_mut().find(|known| known.field == found.field) {
                Some(known) => {
                    known.lines += found.lines;
                    known.example = known.example.take().or(found.example);
                }
                None => all.push(found),
            }
        }
    }

    let (matched, unmatched) = all.into_iter().partition::<Vec<_>, _>(|found| found.lines > 0);
    let unmatched = unmatched.into_iter().map(|found| found.field).collect::<Vec<_>>();

    let mut label = "patterns";
    for found in matched {
        let end = end_of(&found.example.unwrap_or_default());
        print_wrapped(&format!(
            "  {:<10} {:<24} {:>9}  {end}\n",
            std::mem::take(&mut label),
            found.field,
            count(found.lines, "line")
        ))?;
    }

    if unmatched.is_empty() {
        Ok(())
    } else {
        line(label, &format!("no line in this test run: {}", unmatched.join(", ")))
    }
}

/// Quotes the lines whose term may be another node's.
fn terms_without_roles(plan: &Plan, ran: &RunResult) -> Result<()> {
    let logs: String = plan.topology().members().into_iter().map(|node| read(&ran.run.logs(node))).collect();
    let lines = plan.system().file.terms_without_roles(&logs);
    if !lines.is_empty() {
        line(
            "check",
            "leader.term also matches these lines without a role; each must show the node's own term, or the pattern is too wide",
        )?;
    }
    lines.iter().take(TERM_LINES_MAX).try_for_each(|text| line("", &end_of(text)))
}

/// Shortens a log line at its start, which has only a timestamp and the like.
fn end_of(line: &str) -> String {
    let letters: Vec<_> = printable(line, usize::MAX).chars().collect();
    let cut = letters.len().saturating_sub(EXAMPLE_CHARS);
    (cut > 0).then_some(&'…').into_iter().chain(&letters[cut..]).collect()
}

/// Counts the items of each kind that are available, and shows the others by what they lack.
fn availability(kinds: [(&str, Lacks); 3]) -> Result<()> {
    let share = |items: &Lacks| {
        format!("{} of {}", items.iter().filter(|(_, lacks)| lacks.is_none()).count(), items.len())
    };
    for (label, items) in kinds {
        line(label, &share(&items))?;
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (name, lacks) in items {
            if let Some(lacks) = lacks {
                groups.entry(lacks).or_default().push(name);
            }
        }
        for (lacks, names) in groups {
            line("", &format!("NO {}: {lacks}", names.join(", ")))?;
        }
    }
    Ok(())
}

/// Says what a search needs in order to run and prove each phase and scenario.
fn phases(plan: &Admitted<Plan>) -> Result<Lacks> {
    let planner = Planner::with_programs(plan, &RunSpec::default(), FaultSource::Supplied)?;
    let search = Search::new(planner)?;
    let grid = search.grid();
    let rows = grid
        .rows
        .iter()
        .map(|row| (row.name.clone(), row.lacks.as_ref().map(|fields| format!("needs {fields}"))));
    let left_out = search
        .left_out()
        .of_kind(Omitted::Scenario)
        .map(|(name, reason)| (name.to_owned(), Some(reason.to_owned())));
    Ok(rows.chain(left_out).collect())
}

//! Adapts a recorded plan to the programs of this checkout, and says how they differ from the recorded ones.
//!
//! The paths in a plan are those of the machine that recorded it. They may not exist here, or may belong to
//! another checkout, in which case a replay would silently test the wrong build. So each file is first looked
//! up in the current checkout, by the end of its path. The faults of scenarios are part of the plan, so their
//! files are not needed.
//!
//! A record may come from anyone, so none of its programs starts before the plan is admitted
//! (`plan/consent.rs`). Nor is a file read only because the record names it: an error would quote it, perhaps
//! in the public log of a CI job.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use serde::Serialize;
use serde_json::json;
use systems::error::{Error, Result};
use systems::program::{Program, sha256, sha256_of};
use systems::{System, fetch, shell};

use super::scenario::programs_of;
use crate::failures::{Occurrence, is_toml};
use crate::plan::consent::{self, Admitted};
use crate::plan::recorded::with_system;
use crate::plan::{FaultSource, Plan, Planner, Trial, machine, outline, validate};
use crate::results::symptom::system_of;
use crate::run::calibrate::{Calibrated, Calibrator};
use crate::run::child::is_interrupted;
use crate::spec::RunSpec;

const HELP: &str =
    "name the description in this checkout with --system FILE.toml, or the program with --binary PATH";

/// What the user names in place of the recorded system.
#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
pub(crate) struct Replacements {
    /// System to run, as NAME[@VERSION] or FILE.toml [default: the recorded one, as the current directory has
    /// it]
    #[arg(long, value_name = "NAME")]
    pub system: Option<String>,
    /// Program file of the system
    #[arg(long, value_name = "PATH")]
    pub binary: Option<String>,
    /// Program file of the other version, for a run that changes versions
    #[arg(long, value_name = "PATH")]
    pub other_version: Option<String>,
}

impl Replacements {
    /// Takes the options that name programs out of a specification.
    pub(crate) fn take(spec: &mut RunSpec) -> Self {
        Self {
            system: spec.cluster.system.take(),
            binary: spec.cluster.binary.take(),
            other_version: spec.other_version.take(),
        }
    }

    /// Whether the user has named all that the nodes of this system run. A program is not enough for an
    /// unknown description, which can have further commands.
    fn cover(&self, system: &System) -> bool {
        self.system.is_some() || (self.binary.is_some() && consent::is_known(system))
    }
}

/// What a recorded plan runs on this machine.
#[derive(Debug, Serialize)]
pub(crate) struct LocalSystem {
    system: String,
    description: Option<PathBuf>,
    program: PathBuf,
    differences: Vec<Difference>,
}

#[derive(Debug, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
enum Difference {
    Harness { recorded: String },
    Version { recorded: String },
    Moved { recorded: PathBuf },
    Field { name: String },
    File { name: PathBuf, recorded: Option<String>, now: Option<String> },
}

/// Finds out whether this machine can step a system that another machine has stepped. Returns the plan with
/// that calibration, and in real time if it [must be](machine::adapt). The record of the calibration
/// run goes into `results`.
pub(crate) fn calibrated_here(plan: &Admitted<Plan>, results: &Path) -> Result<Admitted<Plan>> {
    // Only a timerfd makes that depend on both the system and the machine, and raft-kv has none.
    if sandbox::time::can_control_timerfd() || plan.system().is_built_in || plan.needs_stepping() {
        return Ok(plan.clone());
    }
    let given = RunSpec { other_version: None, ..programs_of(plan).over(&plan.options()) };
    let planner = Planner::with_programs(plan, &given, FaultSource::NONE)?;
    let calibrator = Calibrator::new(results, &is_interrupted);
    let Calibrated { mut calibration, failures, .. } = calibrator.calibrate(&planner, &[Trial::Stepping])?;
    // An error, such as a failed boot, says nothing about stepping. The replay will meet it too.
    if failures.iter().any(Result::is_err) {
        return Ok(plan.clone());
    }
    // The times of the plan rest on its own measurement.
    calibration.measured = plan.calibration.measured;
    plan.admit(machine::adapt(Plan { calibration, ..Plan::clone(plan) })?)
}

/// Admits the plan from the file or run directory `record`, with the programs of this checkout.
///
/// # Errors
///
/// Fails if a program is not found, needs consent, or cannot run the plan.
pub(crate) fn localize(
    recorded: &Plan,
    record: &Path,
    named: &Replacements,
    allows_programs: bool,
) -> Result<(Admitted<Plan>, LocalSystem)> {
    let (system, version) = match &named.system {
        Some(text) => systems::find_version(text)?,
        None => (find_system(recorded, record, allows_programs)?, None),
    };

    // Until the plan is admitted, only paths are looked up, because asking a program for its version starts
    // it.
    let mut plan = with_system(recorded, system);
    let keeps_version = version.is_none() && plan.system == recorded.system;
    let keeps_program = keeps_version && named.binary.is_none() && !system.is_built_in;
    let kept = if keeps_program { recorded.program.as_ref() } else { None };
    let from_record = kept.filter(|program| outline::was_given(recorded, program));
    plan.program = if let Some(path) = &named.binary {
        Some(program_at(path)?)
    } else if let Some(program) = from_record {
        Some(program_at(find_program(&program.path, record)?)?)
    } else if system.is_built_in {
        None
    } else if system.download.is_empty() {
        Some(program_at(system.file.program_path().map_err(|error| error.help(HELP))?)?)
    } else if kept.is_some() && named.system.is_none() {
        kept.cloned()
    } else {
        fetch::program(system, kept.map(|program| &*program.version).or(version))?
    };
    plan.other_program = other_program(&plan, record, named)?;

    // Naming the programs on the command line is consent to start them, unless the record adds one.
    let record_adds_one =
        from_record.is_some() || (plan.other_program.is_some() && named.other_version.is_none());
    let admitted = Admitted::plan(plan, allows_programs || (named.cover(system) && !record_adds_one))?;

    // The programs may start now, so fill in their versions and digests.
    let mut plan = Plan::clone(&admitted);
    for program in plan.program.iter_mut().chain(&mut plan.other_program) {
        if program.package.is_none() {
            *program = fetch::from_file(system, None, "--binary", &program.path)?;
        }
    }
    if let Some(spec) = &mut plan.spec {
        // The new run can be replayed in turn, so its plan must name the replacements.
        spec.cluster.system = named.system.clone().or(spec.cluster.system.take());
        spec.cluster.binary = named.binary.clone().or(spec.cluster.binary.take());
    }
    validate::check(&plan, record)?;
    validate::check_system(&plan)?;
    let local = LocalSystem {
        system: plan.system_label(),
        description: plan.described.as_ref().map(|file| file.path.clone()),
        program: match &plan.program {
            Some(program) => program.path.clone(),
            None => std::env::current_exe().unwrap_or_default(),
        },
        differences: differences(recorded, &plan),
    };
    Ok((admitted.admit(plan)?, local))
}

/// A program of which only the path is known.
fn program_at(path: impl AsRef<Path>) -> Result<Program> {
    Ok(Program { path: std::path::absolute(path).map_err(Error::usage)?, ..Program::default() })
}

/// Finds the other version of a plan that already has its local program.
fn other_program(plan: &Plan, record: &Path, named: &Replacements) -> Result<Option<Program>> {
    match (&plan.other_program, &named.other_version) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(Error::usage("--other-version has no effect on a run with one version")),
        (Some(_), Some(path)) => program_at(path).map(Some),
        (Some(downloaded), None) if downloaded.package.is_some() => Ok(Some(downloaded.clone())),
        (Some(other), None) => {
            let path = find_program(&other.path, record)?;
            if plan.program.as_ref().is_some_and(|program| program.path == path) {
                let message = format!("both versions of the record would be {}", shell::quoted(&path));
                return Err(Error::usage(message).help("name them with --binary and --other-version"));
            }
            program_at(path).map(Some)
        }
    }
}

/// Admits the plan of the run directory `record` with the description of this checkout, in order to run its
/// `workload.check`.
pub(crate) fn admit_checker(recorded: &Plan, record: &Path, allows_programs: bool) -> Result<Admitted<Plan>> {
    Admitted::commands(
        with_system(recorded, find_system(recorded, record, allows_programs)?),
        allows_programs,
    )
}

/// Admits a recorded plan with the description and the programs of another one. Fails if they or this machine
/// cannot run it.
pub(crate) fn with_programs(recorded: &Plan, programs: &Admitted<Plan>) -> Result<Admitted<Plan>> {
    let mut plan = with_system(recorded, programs.system());
    plan.program.clone_from(&programs.program);
    plan.other_program.clone_from(&programs.other_program);
    validate::check(&plan, Path::new("the plan of the failure"))?;
    validate::check_system(&plan)?;
    machine::check(&plan)?;
    programs.admit(plan)
}

/// Returns a plan without faults that has the programs which the file of a failure names, or their
/// replacements.
pub(crate) fn programs_for(
    occurrence: &Occurrence,
    named: &Replacements,
    allows_programs: bool,
) -> Result<Admitted<Plan>> {
    let given = RunSpec::with(|spec| {
        spec.cluster.system.clone_from(&named.system);
        spec.cluster.binary.clone_from(&named.binary);
        spec.cluster.bug.clone_from(&occurrence.reproduction.programs.cluster.bug);
        spec.other_version.clone_from(&named.other_version);
        spec.faults = Some("none".to_owned());
    });
    let mut spec = given.over(&occurrence.reproduction.programs);

    if let (None, Some(text)) = (&named.system, &mut spec.cluster.system) {
        let name = match text.rsplit_once('@') {
            Some((name, _)) if !is_toml(Path::new(text)) => name.to_owned(),
            _ => text.clone(),
        };
        if is_toml(Path::new(&name)) {
            consent::require_reading(Path::new(&name), allows_programs, &[])?;
        }
        // The user's program replaces the recorded version.
        if named.binary.is_some() {
            *text = name;
        }
    }
    let (system, _) = spec.cluster.system().map_err(|error| error.help(HELP))?;

    // Naming the programs is consent to start them, unless the file adds one.
    let mut added = spec.clone();
    added.cluster.system.clone_from(&named.system);
    let is_allowed = allows_programs || (named.cover(system) && added == given);
    let programs = Planner::faultless(&Admitted::spec(spec, is_allowed)?)?.base;

    if programs.described.is_none() && named.system.is_none() && system_of(&programs) != occurrence.system {
        return Err(Error::usage(format!("the file does not say where {} is described", occurrence.system))
            .help(HELP));
    }
    Ok(programs)
}

/// A digest of the description and the programs of a plan, which is the same in every checkout.
pub(crate) fn build_of(plan: &Plan) -> String {
    static HARNESS: LazyLock<Option<String>> = LazyLock::new(|| sha256(Path::new("/proc/self/exe")).ok());
    // A built-in system has no program of its own, because it is part of the harness.
    let built_in = plan.program.is_none().then(|| &*HARNESS);
    let files: BTreeSet<_> = digests(plan).into_values().collect();
    sha256_of(json!([plan.system().file.description, files, built_in]).to_string().as_bytes())
}

/// Finds the description of a recorded plan: at the relative path that the user typed, at one of the
/// [`places`] of its recorded path, or else as the copy in the plan, if that has one.
fn find_system(recorded: &Plan, record: &Path, allows_programs: bool) -> Result<&'static System> {
    let Some(recorded_path) = recorded.description_path().filter(|path| path.is_absolute()) else {
        return systems::find(&recorded.system);
    };
    let typed = recorded.spec.as_ref().and_then(|spec| spec.cluster.system.as_ref()).map(PathBuf::from);
    let typed = typed.filter(|path| path.is_relative() && path.is_file());
    for path in typed.into_iter().chain(places(recorded_path, record)) {
        consent::require_reading(&path, allows_programs, &recorded.commands())?;
        // Fail if a description cannot be read or parsed. Skipping it could select that of another checkout.
        let (system, _) = systems::find_version(&path.to_string_lossy())?;
        if system.name == recorded.system {
            return Ok(system);
        }
    }

    let missing = format!(
        "the description {} is neither there nor in the current directory",
        shell::quoted(recorded_path)
    );
    let Some(file) = &recorded.described else {
        let message = format!("{missing}, and the record has no copy, because it may contain secrets");
        return Err(
            Error::usage(message).help("go to a checkout that has it, or name it with --system FILE.toml")
        );
    };
    // The copy in the plan is enough for a description that needs no files beside it.
    if json!(file.description).to_string().contains("{here}") && !file.path.parent().is_some_and(Path::is_dir)
    {
        return Err(Error::usage(missing).help(HELP));
    }
    systems::resolve(&recorded.system, Some(file))
}

fn find_program(recorded: &Path, record: &Path) -> Result<PathBuf> {
    let message =
        format!("the program {} is neither there nor in the current directory", shell::quoted(recorded));
    places(recorded, record).into_iter().next().ok_or_else(|| Error::usage(message).help(HELP))
}

/// Returns the existing files whose paths end like the recorded one, the best first: those in the current
/// checkout, then those below the ancestors of the record. The last ancestor is the root, which gives the
/// recorded path itself.
fn places(recorded: &Path, record: &Path) -> Vec<PathBuf> {
    let current = std::env::current_dir().unwrap_or_default();
    let depth = current.ancestors().position(|directory| directory.join(".git").exists()).unwrap_or(0);
    let record = current.join(record);
    let record = record.canonicalize().unwrap_or(record);
    let mut found = Vec::new();
    for directory in current.ancestors().take(depth + 1).chain(record.ancestors()) {
        if recorded.starts_with(directory) {
            found.push(recorded.to_owned());
        }
        let mut ending = recorded.components();
        while ending.next().is_some() {
            found.push(directory.join(ending.as_path()));
        }
    }
    found.retain(|path| path.is_file());
    found
}

fn differences(recorded: &Plan, plan: &Plan) -> Vec<Difference> {
    let mut found = Vec::new();
    if recorded.harness != plan.harness {
        found.push(Difference::Harness { recorded: recorded.harness.clone() });
    }
    if recorded.system_label() != plan.system_label() {
        found.push(Difference::Version { recorded: recorded.system_label() });
    }

    if let (Some(old), Some(new)) = (recorded.description_path(), plan.description_path()) {
        if old != new {
            found.push(Difference::Moved { recorded: old.to_owned() });
        }
        found.extend(
            outline::changed_fields(recorded, plan).into_iter().map(|name| Difference::Field { name }),
        );
    }

    let old = digests(recorded);
    let new = digests(plan);
    for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        if old.get(name) != new.get(name) {
            found.push(Difference::File {
                name: name.clone(),
                recorded: old.get(name).cloned(),
                now: new.get(name).cloned(),
            });
        }
    }

    found
}

/// Returns the SHA-256 of each program and script, by a name that is the same in every checkout.
fn digests(plan: &Plan) -> BTreeMap<PathBuf, String> {
    let directory = plan.description_path().and_then(Path::parent);
    let mut digests = BTreeMap::new();
    if let Some(program) = &plan.program {
        for (path, digest) in program.others.iter().chain([(&program.path, &program.sha256)]) {
            let beside = directory.and_then(|directory| path.strip_prefix(directory).ok());
            let name = beside.or(path.file_name().map(Path::new)).unwrap_or(path);
            digests.insert(name.to_owned(), digest.clone());
        }
    }
    if let Some(other) = &plan.other_program {
        digests.insert("the other version".into(), other.sha256.clone());
    }
    digests
}

impl LocalSystem {
    /// The lines for the terminal, if anything is known to differ. Other files may differ too, so no line
    /// says that the program is the same.
    pub(crate) fn to_text(&self) -> String {
        let mut lines = Vec::new();
        let current = std::env::current_dir().unwrap_or_default();
        if let Some(description) = &self.description
            && description.is_absolute()
            && !description.starts_with(current)
        {
            let description = shell::quoted(description);
            lines.push(format!(
                "system   {description}, outside the current directory; --system selects another"
            ));
        }
        // Every other checkout has another path.
        let matters = |difference: &&Difference| !matches!(difference, Difference::Moved { .. });
        let differences: Vec<_> = self.differences.iter().filter(matters).collect();
        if !differences.is_empty() {
            lines.push(format!("program  {} ({})", shell::quoted(&self.program), self.system));
        }
        lines.extend(differences.iter().map(|difference| format!("differs  {difference}")));
        lines.iter().map(|line| format!("  {}\n", evidence::text::plain::one_line(line))).collect()
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Harness { recorded } => write!(f, "the record was made by harness {recorded}"),
            Self::Version { recorded } => write!(f, "the record was made with {recorded}"),
            Self::Moved { recorded } => write!(f, "the recorded description was {}", shell::quoted(recorded)),
            Self::Field { name } => write!(f, "`{name}` in the description has changed"),
            Self::File { name, recorded: None, .. } => write!(f, "{} is new", name.display()),
            Self::File { name, now: None, .. } => {
                write!(f, "{} is missing or no longer used", name.display())
            }
            Self::File { name, recorded: Some(recorded), now: Some(now) } => {
                write!(f, "{} has changed: SHA-256 {now:.8}, recorded {recorded:.8}", name.display())
            }
        }
    }
}

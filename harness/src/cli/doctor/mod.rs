//! `harness doctor`: checks which faults this machine supports, and shows how to enable the others. With
//! `--system`, it examines a description instead.

use std::collections::BTreeSet;
use std::process::ExitCode;

use nemesis::faults::{FAULTS, Needs};
use systems::error::{Error, Result};
use systems::fetch::{self, Package};

use super::locations::Locations;
use crate::exit::Exit;

mod promises;
mod system;

#[derive(clap::Args)]
pub(super) struct DoctorArgs {
    /// Download these systems into the cache (`$HARNESS_CACHE`, or `harness` in the user's cache directory)
    /// instead
    #[arg(long, num_args = 1.., value_name = "NAME[@VERSION]", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(super) fetch: Vec<String>,
    /// Boot this system, kill its leader once, and show what the harness can observe and test
    #[arg(long, value_name = "FILE|NAME", conflicts_with = "fetch")]
    system: Option<String>,
    /// With --system, the program file of that system, instead of its own or a downloaded one
    #[arg(long, value_name = "PATH", requires = "system")]
    binary: Option<String>,
    /// With --system, also list each checker, fault and phase that is not available, and what it needs
    #[arg(long, short, requires = "system")]
    verbose: bool,
    #[command(flatten)]
    locations: Locations,
}

pub(super) fn run(args: &DoctorArgs) -> Result<ExitCode> {
    if !args.fetch.is_empty() {
        return args.fetch.iter().try_for_each(|system| fetch(system)).map(|()| ExitCode::SUCCESS);
    }
    if let Some(system) = &args.system {
        return system::examine(system, args.binary.as_deref(), &args.locations, args.verbose);
    }

    let machine = crate::spec::faults::machine()?.after_trying_steps();
    let mut lines = Vec::new();
    for check in &machine.sandbox.checks {
        lines.push((check.ok, check.name.to_owned(), check.detail.clone(), check.help.clone()));
    }
    for (needs, found) in machine.all() {
        let name = format!("faults on {needs}");
        lines.push(match found {
            Ok(detail) => (true, name, detail.clone(), None),
            Err(missing) => (false, name, missing.reason.clone(), Some(missing.help.clone())),
        });
    }

    if machine.missing(Needs::Steps).is_none() {
        let name = "exact replays".to_owned();
        lines.push(match sandbox::time::stepper::check_exactness() {
            Ok(()) => (true, name, "the threads of a stepped run keep a fixed order".to_owned(), None),
            Err(missing) => (false, name, missing.reason, Some(missing.help)),
        });
    }

    let name = "nodes from images".to_owned();
    lines.push(match machine.images() {
        Ok(()) => (true, name, "a node can change its root directory".to_owned(), None),
        Err(missing) => (false, name, missing.reason, Some(missing.help)),
    });
    lines.push(download_tools());

    // Format the checks as a table. Advice that several checks share appears only once.
    let mut text = String::new();
    let width = lines.iter().map(|(_, name, ..)| name.len()).max().unwrap_or(0);
    let mut advised = BTreeSet::new();
    for (ok, name, detail, help) in lines {
        text.push_str(&format!("  {:<4} {name:<width$}  {detail}\n", if ok { "ok" } else { "NO" }));
        if let Some(help) = help
            && advised.insert(help.clone())
        {
            text.push_str(&format!("  {:<4} {:<width$}  help: {help}\n", "", ""));
        }
    }

    let Ok(kind) = machine.sandbox.kind else {
        super::print_wrapped(&(text + "\n  this machine cannot build the sandbox; see `help` above\n"))?;
        return Ok(Exit::Error.into());
    };

    let supported = FAULTS.iter().filter(|fault| machine.missing(fault.needs).is_none()).count();
    let all = FAULTS.len();
    text.push_str(&format!(
        "\n  the sandbox works {kind}; this machine supports {supported} of {all} faults (`harness list faults`)\n"
    ));
    super::print_wrapped(&text)?;
    Ok(ExitCode::SUCCESS)
}

/// Checks whether all programs that `harness` needs to download systems are installed.
fn download_tools() -> (bool, String, String, Option<String>) {
    let packages = systems::all().flat_map(|system| &system.download);
    let tools = packages.flat_map(Package::tools).collect::<BTreeSet<_>>();
    let missing = tools.iter().filter(|tool| !fetch::is_installed(tool)).copied().collect::<Vec<_>>();
    let name = "download of systems".to_owned();
    if missing.is_empty() {
        return (true, name, tools.into_iter().collect::<Vec<_>>().join(", "), None);
    }
    let help = "install them, or use your own program: --system NAME --binary PATH".to_owned();
    (false, name, format!("not found: {}", missing.join(", ")), Some(help))
}

fn fetch(text: &str) -> Result<()> {
    let (system, version) = systems::find_version(text)?;
    let Some(program) = fetch::program(system, version)?.filter(|program| program.package.is_some()) else {
        let reason =
            if !system.is_built_in { "contains the path of its program" } else { "is built into harness" };
        return Err(Error::usage(format!("{text} {reason}; there is nothing to download")));
    };
    let name = &system.name;
    let version = &program.version;
    super::print(&format!("  {name}@{version}  {}\n  sha256   {}\n", program.path.display(), program.sha256))
}

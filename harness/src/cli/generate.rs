//! `harness completions` and `harness man`: texts for the shell and for `man`, generated from the definitions
//! of the command line.

use std::process::ExitCode;

use clap::CommandFactory;
use clap_complete::Shell;
use systems::error::{Error, Result};

#[derive(clap::Args)]
pub(super) struct Completions {
    /// Shell, for example: harness completions bash > ~/.local/share/bash-completion/completions/harness
    shell: Shell,
}

#[derive(clap::Args)]
pub(super) struct Man {
    /// Command whose page is printed, for example: harness man test | man -l -
    #[arg(value_name = "COMMAND")]
    command: Option<String>,
}

pub(super) fn completions(args: &Completions) -> Result<ExitCode> {
    let mut text = Vec::new();
    clap_complete::generate(args.shell, &mut super::Cli::command(), "harness", &mut text);
    super::print(&String::from_utf8_lossy(&text))?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn man(args: &Man) -> Result<ExitCode> {
    let mut all = super::Cli::command();
    all.build();
    let command = match &args.command {
        None => all,
        Some(name) => all.find_subcommand(name).cloned().ok_or_else(|| {
            Error::usage(format!("there is no command `{name}`")).help("`harness --help` lists all")
        })?,
    };
    let mut text = Vec::new();
    clap_mangen::Man::new(command)
        .render(&mut text)
        .map_err(|error| Error::harness(format!("failed to write the page: {error}")))?;
    super::print(&String::from_utf8_lossy(&text))?;
    Ok(ExitCode::SUCCESS)
}

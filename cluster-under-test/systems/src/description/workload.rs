//! The table `[workload]`: the user's own generator of operations, and their own checker.

use std::process::Command;

use serde::{Deserialize, Serialize};

use super::{CommandArgument, DescriptionFile, fill, words};
use crate::error::Result;
use crate::node::program::Program;

/// The placeholders of both commands. They belong to no node.
pub(super) const PLACEHOLDERS: &[&str] = &["here", "root", "program", "version"];

/// The programs of a user's own workload. `docs/own-workload.md` has the lines that they read and print.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "the table [workload]")]
pub struct WorkloadTable {
    /// Prints operations, which depend only on `HARNESS_SEED`.
    pub(crate) generate: Vec<CommandArgument>,
    /// Reads the operations with their results, and prints the violations and what it has checked.
    pub(crate) check: Vec<CommandArgument>,
    /// The time limit of `check`, in seconds.
    #[serde(default = "default_check_limit_s")]
    pub check_limit_s: u64,
}

fn default_check_limit_s() -> u64 {
    60
}

impl WorkloadTable {
    /// Both commands, with the names of their fields.
    pub fn commands(&self) -> [(&'static str, &[CommandArgument]); 2] {
        [("workload.generate", &self.generate), ("workload.check", &self.check)]
    }
}

impl DescriptionFile {
    /// Creates one of the commands of the workload. It has the environment of the harness, and runs in the
    /// directory of the description. `program` is that of the nodes.
    ///
    /// # Errors
    ///
    /// Fails if its program does not exist.
    pub fn workload_command(
        &self,
        (field, arguments): (&str, &[CommandArgument]),
        program: Option<&Program>,
    ) -> Result<Command> {
        let mut command = Command::new(self.find(field, arguments, program)?);
        command.args(words(arguments).skip(1).map(|text| fill(text, &|name| self.value(name, program))));
        command.current_dir(self.directory()?);
        Ok(command)
    }
}

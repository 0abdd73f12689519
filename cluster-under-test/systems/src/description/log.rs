//! Reads the operations in the system's own log, with a command that the description file names.

use std::fs::{self, File};
use std::io;
use std::process::Stdio;
use std::time::{Duration, Instant};

use checkers::history::Op;
use checkers::trace::LogIndex;
use serde::{Deserialize, Serialize};

use super::CommandArgument;
use super::values::Placeholders;

/// The time after which the command is killed.
const TIME_LIMIT: Duration = Duration::from_secs(60);
const POLL_PERIOD: Duration = Duration::from_millis(10);

/// How the committed operations of a node are listed at the end of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "the table [log]")]
pub struct LogTable {
    /// The program and its arguments. The program prints one line per operation:
    /// `{"index":5,"op":{"f":"add","key":"c1","value":14}}`.
    pub command: Vec<CommandArgument>,
}

#[derive(Deserialize)]
struct LoggedOperation {
    index: LogIndex,
    op: Op,
}

impl LogTable {
    /// Runs the command for one node.
    pub(crate) fn read(&self, values: Placeholders<'_>) -> io::Result<Vec<(LogIndex, Op)>> {
        // With a file instead of a pipe, the command cannot block while the harness waits for its end.
        let (output, errors) = (values.node.trace.with_file_name("logged.jsonl"), values.node.client_log());
        let mut command = values.command("log.command", &self.command)?;
        command.stdin(Stdio::null()).stdout(File::create(&output)?);
        let mut child = command.stderr(File::options().append(true).create(true).open(&errors)?).spawn()?;
        let began = Instant::now();
        while child.try_wait()?.is_none() {
            if began.elapsed() > TIME_LIMIT {
                child.kill()?;
                return Err(io::Error::other(format!("did not end within {} s", TIME_LIMIT.as_secs())));
            }
            std::thread::sleep(POLL_PERIOD);
        }
        let status = child.wait()?;
        if !status.success() {
            return Err(io::Error::other(format!("ended with {status}; see {}", errors.display())));
        }
        let text = fs::read_to_string(&output)?;
        let entries = serde_json::Deserializer::from_str(&text).into_iter::<LoggedOperation>();
        let entries = entries
            .map(|entry| entry.map(|LoggedOperation { index, op }| (index, op)))
            .collect::<Result<_, _>>();
        let entries = entries.map_err(|error| io::Error::other(format!("{}: {error}", output.display())))?;
        fs::remove_file(&output)?;
        Ok(entries)
    }
}

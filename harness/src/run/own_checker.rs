//! Runs the program `workload.check` of a description on a history, and records its output in the run
//! directory.
//!
//! The checker `workload` then judges that record. So `explain`, `report` and the summary of a night start no
//! program, and need no consent.

use std::fs::File;
use std::io::{self, BufWriter, Read, Seek, Write};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::{Duration, Instant};

use evidence::CheckerOutput;
use evidence::history::{Completion, History, Object, Op, Operation, Reply, RunStage};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::json;
use systems::error::{Error, Result};

use crate::formats::CHECKER_OUTPUT;
use crate::os::untrusted;
use crate::plan::Plan;
use crate::plan::consent::Admitted;
use crate::results::run_dir::RunDir;

const POLL_PERIOD: Duration = Duration::from_millis(10);
/// The number of bytes of each stream that are recorded.
const OUTPUT_BYTES_MAX: u64 = 4 << 20;

/// Checks a history, if it has a workload of the user. The output is also saved in the run directory, if
/// there is one.
///
/// # Errors
///
/// Fails if the program does not exist, or if its output cannot be saved. Any failure of the program is part
/// of that output.
pub(crate) fn check(
    plan: &Admitted<Plan>,
    run: Option<&RunDir>,
    history: &History,
) -> Result<Option<CheckerOutput>> {
    let system = plan.system();
    let Some(table) = &system.workload else { return Ok(None) };
    if history.object() != Object::Custom {
        return Ok(None);
    }
    let [_, check] = table.commands();
    let mut command = system.file.workload_command(check, plan.program.as_ref())?;
    if let Some(run) = run {
        command.env("HARNESS_RUN", std::path::absolute(run.path()).unwrap_or_default());
    }
    let output = execute(command, history, Duration::from_secs(table.check_limit_s))
        .map_err(|error| Error::harness(format!("cannot run workload.check: {error}")))?;
    run.map_or(Ok(()), |run| save(run, &output))?;
    Ok(Some(output))
}

/// An earlier, different output is kept beside the new one. That of a saved run stays as it is.
fn save(run: &RunDir, output: &CheckerOutput) -> Result<()> {
    let path = run.checker_output();
    let earlier = path.with_extension("earlier.json");
    if let Ok(old) = untrusted::read_text(run.path(), &path) {
        let is_same = CHECKER_OUTPUT.parse::<CheckerOutput>(&old, &path).is_ok_and(|old| old == *output);
        if is_same || run.is_saved() {
            return Ok(());
        }
        if !earlier.exists() {
            crate::os::write(&earlier, &old)?;
        }
    }

    let text = serde_json::to_string_pretty(&CHECKER_OUTPUT.stamp(output)).map_err(Error::harness)?;
    crate::os::write(&path, &(text + "\n"))
}

fn execute(mut command: Command, history: &History, limit: Duration) -> io::Result<CheckerOutput> {
    // With files instead of pipes, the program may read and print as much as it likes, in any order.
    let mut stdin = tempfile::tempfile()?;
    let stdout = tempfile::tempfile()?;
    let stderr = tempfile::tempfile()?;
    let final_reads = history.stage_start(RunStage::FinalReads);
    let mut writer = BufWriter::new(&stdin);
    for operation in history.operations() {
        let is_final = final_reads.is_some_and(|began| operation.invoked_at >= began);
        writeln!(writer, "{}", line(operation, is_final))?;
    }
    writer.into_inner()?;
    stdin.rewind()?;
    let mut child = command
        .stdin(stdin)
        .stdout(stdout.try_clone()?)
        .stderr(stderr.try_clone()?)
        .process_group(0)
        .spawn()?;

    let deadline = Instant::now() + limit;
    let mut failure = loop {
        match child.try_wait()? {
            Some(status) => break (!status.success()).then(|| format!("ended with {status}")),
            None if Instant::now() < deadline => std::thread::sleep(POLL_PERIOD),
            None => break Some(format!("did not end within check_limit_s = {}", limit.as_secs())),
        }
    };
    // The processes may have ended already.
    let _ = killpg(Pid::from_raw(child.id().cast_signed()), Signal::SIGKILL);
    child.wait()?;
    if stdout.metadata()?.len() > OUTPUT_BYTES_MAX {
        failure.get_or_insert(format!("printed more than {} MiB", OUTPUT_BYTES_MAX >> 20));
    }
    let operations = history.operations().len();
    Ok(CheckerOutput { operations, failure, stdout: read(stdout)?, stderr: read(stderr)? })
}

/// An operation with its result. Checkers such as Porcupine want the two together, although a history has
/// them apart.
fn line(operation: &Operation, is_final: bool) -> serde_json::Value {
    let mut line = if let Op::Other(other) = &operation.op { json!(other) } else { json!(operation.op) };
    line["id"] = json!(operation.index);
    line["process"] = json!(operation.process);
    line["node"] = json!(operation.node);
    line["final"] = json!(is_final);
    line["invoked"] = json!(operation.invoked_at);
    // An operation with an unknown outcome may take effect at any later time.
    let completed_at = if operation.is_uncertain() { None } else { operation.completed_at };
    line["completed"] = json!(completed_at);
    line["type"] = json!(match operation.completion {
        Some(Completion::Ok(_)) => "ok",
        Some(Completion::Fail { .. }) => "fail",
        Some(Completion::Info { .. }) | None => "info",
    });
    line["result"] =
        if let Some(Reply::Other { value }) = operation.reply() { json!(value) } else { json!(null) };
    line
}

fn read(mut file: File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

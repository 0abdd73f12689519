//! The workload of a description with a `[workload]` table. The user's program prints the operations, one
//! per line:
//!
//! ```text
//! {"f":"read","writes":false,"final":true}
//! {"f":"transfer","value":{"from":1,"to":2,"amount":5},"writes":true}
//! ```
//!
//! The harness does not know what they mean, only whether they write. That is enough for the checkers of
//! leaders, availability and recovery. A `final` read is kept for the end of the run, and the first one also
//! shows when a booting node serves.
//!
//! The program never learns any result, and a full pipe stops it. So it can be an endless loop.

use std::io::{self, BufRead, BufReader, Read, Seek};
use std::os::unix::process::CommandExt;
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use evidence::history::{Edn, Object, Op, OpKind, OtherOp};
use evidence::text::log_lines::printable;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use rand_pcg::Pcg64Mcg;
use serde::Deserialize;
use systems::System;
use systems::error::{Error, Result};
use systems::program::Program;

use super::{ClientSlot, DEFAULTS, Generator, Part, Workload};

/// The workload of the programs in a description.
pub(crate) const CUSTOM: Workload = Workload {
    name: "custom",
    object: Object::Custom,
    about: "your own operations and checker, from the table [workload] of a description",
    operation_kinds: &[OpKind::Other],
    generator: || Box::<Custom>::default(),
    ..DEFAULTS
};

/// The time within which the program must print its next operation.
const LINE_LIMIT: Duration = Duration::from_secs(30);
/// The number of reads in a row from which the program seems to print nothing else. Without writes, no
/// cluster can show that it has recovered.
const READS_IN_A_ROW_MAX: usize = 1000;
const QUOTED_CHARS: usize = 1000;

const HELP: &str = "`harness list docs own-workload.md` describes the lines that it must print";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    f: String,
    #[serde(default)]
    key: String,
    value: Option<Edn>,
    writes: bool,
    #[serde(default)]
    r#final: bool,
}

#[derive(Default)]
struct Custom {
    running: Option<Running>,
    final_reads: Vec<Op>,
    /// The latest read. The clients that only read repeat it, so that they take no operation out of the order
    /// of the program.
    latest_read: Option<Op>,
    /// The number of operations that the program has printed since its last write.
    reads_in_a_row: usize,
    failure: Option<Error>,
}

struct Running {
    child: Child,
    lines: Receiver<io::Result<String>>,
    stderr: std::fs::File,
}

impl Drop for Running {
    fn drop(&mut self) {
        // The processes may have ended already.
        let _ = killpg(Pid::from_raw(self.child.id().cast_signed()), Signal::SIGKILL);
        let _ = self.child.wait();
    }
}

impl Custom {
    /// Reads one operation, and returns it unless it is a final read.
    fn read(&mut self) -> Result<Option<Op>> {
        let running = self.running.as_mut().expect("the generator has been started");
        let failed = |reason: String| Error::usage(format!("workload.generate {reason}")).help(HELP);

        let text = match running.lines.recv_timeout(LINE_LIMIT) {
            Ok(line) => line.map_err(|error| failed(format!("printed an unreadable line: {error}")))?,
            Err(RecvTimeoutError::Timeout) => {
                return Err(failed(format!("printed nothing for {} s", LINE_LIMIT.as_secs())));
            }
            Err(RecvTimeoutError::Disconnected) => {
                let mut errors = Vec::new();
                let _ = running.stderr.rewind().and_then(|()| running.stderr.read_to_end(&mut errors));
                let end = String::from_utf8_lossy(&errors[errors.len().saturating_sub(QUOTED_CHARS)..]);
                let end = printable(end.trim(), QUOTED_CHARS);
                return Err(failed(format!(
                    "has ended, but must print operations until it is stopped. {end}"
                )));
            }
        };

        let wrong = |reason: &str| failed(format!("printed `{}`: {reason}", printable(&text, QUOTED_CHARS)));
        let line: Line = serde_json::from_str(&text).map_err(|error| wrong(&error.to_string()))?;
        let is_final_read = line.r#final && !line.writes;
        if !is_final_read && (line.r#final || self.final_reads.is_empty()) {
            return Err(wrong(
                r#"the first operation, and each final one, needs "final":true and "writes":false"#,
            ));
        }

        self.reads_in_a_row = if line.writes { 0 } else { self.reads_in_a_row + 1 };
        if self.reads_in_a_row >= READS_IN_A_ROW_MAX {
            return Err(failed(format!("printed {READS_IN_A_ROW_MAX} reads in a row, but must also write")));
        }

        let op = Op::Other(Box::new(OtherOp {
            function: line.f,
            key: line.key,
            value: line.value.unwrap_or(Edn::Nil),
            writes: Some(line.writes),
            partial: None,
        }));
        if !line.writes {
            self.latest_read = Some(op.clone());
        }

        if !is_final_read {
            return Ok(Some(op));
        }
        if !self.final_reads.contains(&op) {
            self.final_reads.push(op);
        }
        Ok(None)
    }

    fn read_ordinary(&mut self) -> Result<Op> {
        loop {
            if let Some(op) = self.read()? {
                return Ok(op);
            }
        }
    }
}

impl Generator for Custom {
    fn start(&mut self, system: &System, program: Option<&Program>, seed: u64) -> Result<()> {
        let [generate, _] = system.workload.as_ref().expect("the plan has been checked").commands();
        let mut command = system.file.workload_command(generate, program)?;
        let mut spawn = || {
            let stderr = tempfile::tempfile()?;
            // Many languages have trouble with larger integers.
            command.env("HARNESS_SEED", (seed >> 33).to_string()).process_group(0);
            command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(stderr.try_clone()?);
            let mut child = command.spawn()?;
            let output = BufReader::new(child.stdout.take().expect("the stream is a pipe"));
            // A pipe has no timeout, but a channel has.
            let (sender, lines) = sync_channel(0);
            std::thread::spawn(move || output.lines().try_for_each(|line| sender.send(line)));
            io::Result::Ok(Running { child, lines, stderr })
        };
        let running =
            spawn().map_err(|error| Error::usage(format!("cannot start workload.generate: {error}")));
        self.running = Some(running?);
        self.read().map(drop)
    }

    fn check_writes(&mut self) -> Result<()> {
        while self.read_ordinary()?.is_read() {}
        Ok(())
    }

    fn next(&mut self, slot: ClientSlot, _: &mut Pcg64Mcg) -> Op {
        if slot.part == Part::Mixed && self.failure.is_none() {
            match self.read_ordinary() {
                Ok(op) => return op,
                Err(error) => self.failure = Some(error),
            }
        }
        self.latest_read.clone().expect("the first operation is a read")
    }

    fn error(&self) -> Option<&Error> {
        self.failure.as_ref()
    }

    fn final_reads(&self) -> Vec<Op> {
        self.final_reads.clone()
    }
}

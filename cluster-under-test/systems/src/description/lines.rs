//! A client that runs a program that the user provides. The client program reads each operation as one line
//! of JSON from its standard input. It writes the completion of each operation as one line of JSON to its
//! standard output. Operations and completions have the same format as in a recorded history. Before the
//! first operation, the client program writes that it is ready. So the start time of an interpreter does not
//! count as latency of the system under test.
//!
//! ```text
//!                                                            ←  {"type":"ready"}
//! {"object":"register","f":"write","key":"r1","value":7}     →
//!                                                            ←  {"type":"ok","reply":"write"}
//! ```
//!
//! A client program has one operation at a time. If it does not answer in time, it keeps running, and another
//! instance takes the next operations. Its late response is discarded, and it is then used again. So a
//! program that is slow to start is started only a few times, and a late response is never mistaken for that
//! of another operation.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use evidence::history::{Completion, Edn, FailureReason, Object, Op, Reply};
use evidence::text::log_lines::printable;
use evidence::trace::SecondResponse;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use sandbox::net::current_address;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::unix::pipe::{Receiver, Sender};
use tokio::time::timeout;

use super::CommandArgument;
use crate::error::Result;
use crate::protocol::operations::ListedOperation;
use crate::protocol::{BoxFuture, Client, ClientOptions, RESPONSE_BYTES_MAX, RequestError, may_change_state};

/// The time within which a client program must report that it is ready.
const START_LIMIT: Duration = Duration::from_secs(30);

/// The client program and the operations that it supports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "the table [client.lines]")]
pub struct LinesOptions {
    /// The program and its arguments.
    pub(crate) command: Vec<CommandArgument>,
    /// The built-in operations that the client program supports. By default all, or none if there is a table
    /// `[workload]`.
    pub(crate) operations: Option<Vec<ListedOperation>>,
    /// The environment variables of the client program, in addition to those of the harness.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) env: BTreeMap<String, String>,
    /// Whether the client program pads the value of a write to the size in the field `bytes`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) large_values: bool,
    /// Whether each update of a list or a counter has a condition, so that the unguarded workloads would show
    /// nothing new.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) guards_updates: bool,
    /// The client port of each node, to which `harness up` forwards connections.
    pub(crate) port: Option<u16>,
    /// The shell commands that `harness up` suggests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) examples: Vec<String>,
}

/// Creates the command of a client program, with its standard error. An error is a message for the user.
pub(crate) type Start = Box<dyn Fn() -> crate::error::Result<Command> + Send + Sync>;

/// The length up to which an error quotes a line of a client program.
const QUOTED_CHARS: usize = 400;

/// The maximum number of instances that still owe a response. Each needs memory, and may never answer.
const LATE_MAX: usize = 2;

/// A client that runs the user's client program for one node.
pub(crate) struct LinesClient {
    node: Ipv4Addr,
    start: Start,
    options: ClientOptions,
    running: Option<Running>,
    /// Why the last start failed, until an operation has reported it.
    start_error: Option<String>,
    /// The instances that have not answered their last operation, beginning with the oldest.
    late: Vec<Running>,
    second_responses: Vec<SecondResponse>,
}

struct Running {
    child: Child,
    /// The address that the node had when the program was started.
    address: Ipv4Addr,
    input: Sender,
    output: BufReader<Receiver>,
    /// The beginning of the next line of `output`.
    line: Vec<u8>,
}

impl Drop for Running {
    fn drop(&mut self) {
        // The children of a script must not send requests later. `killpg` fails only if the whole group has
        // already exited.
        let _ = killpg(Pid::from_raw(self.child.id().cast_signed()), Signal::SIGKILL);
        let _ = self.child.wait();
    }
}

/// The first line that a client program must write, to report that it is ready.
const READY: &str = r#"{"type":"ready"}"#;

/// The line that the client program reads for each operation.
#[derive(Serialize)]
struct RequestLine<'a> {
    /// The type of the object, on which the reply to a read depends.
    object: &'static str,
    #[serde(flatten)]
    op: &'a Op,
    /// The size of the value of a write, in a run with large values.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<usize>,
}

/// A line that the client program may write before any completion.
#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
enum Notice {
    SecondResponse(SecondResponse),
}

impl LinesClient {
    pub(crate) fn new(node: Ipv4Addr, start: Start, options: ClientOptions) -> Self {
        Self {
            node,
            start,
            options,
            running: None,
            start_error: None,
            late: Vec::new(),
            second_responses: Vec::new(),
        }
    }

    /// Starts the client program and waits until it is ready. If the start fails, the error is a message for
    /// the user.
    async fn start_until_ready(&self) -> Result<Running, String> {
        let address = current_address(self.node);
        let mut command = (self.start)().map_err(|error| error.message)?;
        // A program that gives up by itself a little earlier need not be replaced.
        command.env("HARNESS_TIMEOUT_MS", (self.options.timeout.as_millis() * 9 / 10).to_string());
        let program = command.get_program().display().to_string();
        let mut running = self
            .spawn(command, address)
            .map_err(|error| format!("cannot start the client program {program}: {error}"))?;
        let first_line = timeout(START_LIMIT, running.next_line()).await.map_err(|_| {
            format!("the client program {program} did not write {READY} within {} s", START_LIMIT.as_secs())
        })?;
        match first_line.map_err(|reason| format!("the client program {program}: {}", reason.text))? {
            Some(line) if serde_json::from_str::<Json>(&line).is_ok_and(|json| json["type"] == "ready") => {
                Ok(running)
            }
            Some(line) => Err(format!(
                "the client program {program} wrote `{}`, but its first line must be {READY}",
                printable(&line, QUOTED_CHARS)
            )),
            None => Err(format!(
                "the client program {program} exited before it wrote {READY}; see its standard error in client.log"
            )),
        }
    }

    fn spawn(&self, mut command: Command, address: Ipv4Addr) -> io::Result<Running> {
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = sandbox::net::foreign::spawn_client(command, self.node)?;
        let input = OwnedFd::from(child.stdin.take().expect("the stream is a pipe"));
        let output = OwnedFd::from(child.stdout.take().expect("the stream is a pipe"));
        let output = BufReader::new(Receiver::from_owned_fd(output)?);
        Ok(Running { child, address, input: Sender::from_owned_fd(input)?, output, line: Vec::new() })
    }

    /// Returns an instance that has meanwhile answered its last operation. The history already has that
    /// operation.
    async fn take_late(&mut self) -> Option<Running> {
        for at in 0..self.late.len() {
            let response = timeout(Duration::ZERO, self.late[at].response(&mut self.second_responses)).await;
            if let Ok(response) = response {
                let running = self.late.remove(at);
                return response
                    .is_ok_and(|line| parse_completion(&line, self.options.object).is_ok())
                    .then_some(running);
            }
        }
        None
    }

    /// Returns an instance that waits for an operation.
    async fn take_ready(&mut self) -> Result<Running, String> {
        if let Some(reason) = self.start_error.take() {
            return Err(reason);
        }
        if self.running.is_none() {
            self.running = self.take_late().await;
        }
        match self.running.take().and_then(Running::if_alive) {
            Some(running) => Ok(running),
            None => self.start_until_ready().await,
        }
    }

    async fn perform(&mut self, op: &Op) -> Completion {
        let mut running = match self.take_ready().await {
            Ok(running) => running,
            Err(reason) => return Completion::Fail { reason: reason.into() },
        };

        // A lock or a session that an unknown outcome may have left behind ends with its program.
        let may_continue = !matches!(self.options.object, Object::Lock | Object::Election);
        let asked = running.ask(self.options, op, &mut self.second_responses);
        match timeout(self.options.timeout, asked).await {
            Ok(Ok(completion)) => {
                // A program that fails after its node has moved may know only the old address.
                let has_moved = running.address != current_address(self.node);
                let is_kept = match completion {
                    Completion::Ok(_) => true,
                    Completion::Fail { .. } => !has_moved,
                    Completion::Info { .. } => may_continue && !has_moved,
                };
                self.running = is_kept.then_some(running);
                completion
            }
            Ok(Err(reason)) => uncertain(op, reason),
            Err(_) => {
                if may_continue {
                    self.late.push(running);
                }
                self.late.drain(..self.late.len().saturating_sub(LATE_MAX));
                uncertain(op, "timeout".into())
            }
        }
    }
}

impl Running {
    /// Returns `None` if the client program has exited since its last operation. The caller must then start a
    /// new client program for the next operation.
    fn if_alive(mut self) -> Option<Self> {
        matches!(self.child.try_wait(), Ok(None)).then_some(self)
    }

    /// Sends the operation to the client program and reads the completion. If the outcome of the operation is
    /// unknown, the error explains why.
    async fn ask(
        &mut self,
        ClientOptions { object, padding, .. }: ClientOptions,
        op: &Op,
        second_responses: &mut Vec<SecondResponse>,
    ) -> Result<Completion, FailureReason> {
        let bytes = match op {
            Op::Write { key, value } if padding.bytes > 0 => Some(padding.text(key, *value).len()),
            _ => None,
        };
        let request = RequestLine { object: object.name(), op, bytes };
        let line = if let Op::Other(other) = op {
            serde_json::to_string(other)
        } else {
            serde_json::to_string(&request)
        };
        let line = line.expect("an operation has only string keys") + "\n";

        self.input.write_all(line.as_bytes()).await.map_err(|error| failed(&error))?;
        let response = self.response(second_responses).await?;
        let completion = parse_completion(&response, object);
        let response = printable(&response, QUOTED_CHARS);
        let completion = completion.map_err(|error| {
            FailureReason::invalid_response(&format!(
                "cannot parse the response `{response}` of the client program: {error}"
            ))
        })?;

        let reply = if let Completion::Ok(reply) = &completion { Some(reply) } else { None };
        if !op.can_end(&completion) || !(matches!(op, Op::Txn { .. }) || object.supports(op, reply)) {
            let advice = match object {
                Object::Set => "; if it has no sets, list `counter.add` in `operations`, and not `add`",
                Object::Counter => "; if it has no counters, list `set.add` in `operations`, and not `add`",
                _ => "",
            };
            return Err(FailureReason::invalid_response(&format!(
                "the client program wrote `{response}`, which is not a valid response to `{}` on a {}{advice}",
                op.kind(),
                object.name()
            )));
        }
        Ok(completion)
    }

    /// Reads the line with the next completion. If the future is dropped, no input is lost.
    async fn response(
        &mut self,
        second_responses: &mut Vec<SecondResponse>,
    ) -> Result<String, FailureReason> {
        while let Some(line) = self.next_line().await? {
            match serde_json::from_str(&line) {
                Ok(Notice::SecondResponse(responses)) => second_responses.push(responses),
                Err(_) => return Ok(line),
            }
        }
        Err(FailureReason::undeclared(
            "the client program exited without a response; see its standard error in client.log",
        ))
    }

    /// Returns `None` at the end of the output. If the future is dropped, no input is lost.
    async fn next_line(&mut self) -> Result<Option<String>, FailureReason> {
        let room = (RESPONSE_BYTES_MAX + 1).saturating_sub(self.line.len());
        let mut output = (&mut self.output).take(room as u64);
        output.read_until(b'\n', &mut self.line).await.map_err(|error| failed(&error))?;

        let line = std::mem::take(&mut self.line);
        if line.len() > RESPONSE_BYTES_MAX {
            return Err(RequestError::too_large(RESPONSE_BYTES_MAX).reason);
        }
        if line.is_empty() {
            return Ok(None);
        }
        let line = String::from_utf8(line).map_err(|error| RequestError::undecodable(error).reason)?;
        Ok(Some(line.trim_end().to_owned()))
    }
}

/// The success of a user's own operation has no field `reply`, and any `value`.
fn parse_completion(line: &str, object: Object) -> serde_json::Result<Completion> {
    #[derive(Deserialize)]
    #[serde(tag = "type", rename_all = "lowercase", deny_unknown_fields)]
    enum Success {
        Ok { value: Option<Edn> },
    }
    if object == Object::Custom && serde_json::from_str::<Json>(line)?["type"] == "ok" {
        let Success::Ok { value } = serde_json::from_str(line)?;
        return Ok(Completion::Ok(Reply::Other { value: Box::new(value.unwrap_or(Edn::Nil)) }));
    }
    serde_json::from_str(line)
}

fn failed(error: &io::Error) -> FailureReason {
    format!("cannot exchange data with the client program: {error}").into()
}

/// Returns the completion of an operation without a valid response. The completion is `fail` for a read,
/// because a read never has an effect, and `info` for any other operation.
fn uncertain(op: &Op, reason: FailureReason) -> Completion {
    if may_change_state(op) { Completion::Info { reason } } else { Completion::Fail { reason } }
}

impl Client for LinesClient {
    fn ready(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            match self.take_ready().await {
                Ok(running) => self.running = Some(running),
                Err(reason) => self.start_error = Some(reason),
            }
        })
    }

    fn take_second_responses(&mut self) -> Vec<SecondResponse> {
        std::mem::take(&mut self.second_responses)
    }

    fn invoke<'a>(&'a mut self, op: &'a Op) -> BoxFuture<'a, Completion> {
        Box::pin(self.perform(op))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::node::settings::Reads;

    /// Returns a client whose client program is this shell script.
    fn client(script: &str, timeout: Duration) -> LinesClient {
        let script = script.to_owned();
        let start = Box::new(move || {
            let mut command = Command::new("/bin/sh");
            command.args(["-c", &script]).stderr(Stdio::null());
            Ok(command)
        });
        LinesClient::new(
            Ipv4Addr::LOCALHOST,
            start,
            ClientOptions {
                timeout,
                reads: Reads::ReadIndex,
                object: Object::Register,
                guard: crate::Guard::Revision,
                lease: None,
                padding: crate::Padding::default(),
            },
        )
    }

    fn write() -> Op {
        Op::Write { key: "k".to_owned(), value: 7 }
    }

    fn read() -> Op {
        Op::Read { key: "k".to_owned() }
    }

    const MINUTE: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn each_operation_and_each_completion_is_one_line() {
        // The script responds only to requests in the documented format.
        let script = r#"
            echo '{"type":"ready"}'
            while read -r line; do
                case $line in
                    '{"object":"register","f":"write","key":"k","value":7}') echo '{"type":"ok","reply":"write"}' ;;
                    '{"object":"register","f":"write","key":"k","value":7,"bytes":99}') echo '{"type":"fail","reason":"large"}' ;;
                    '{"object":"register","f":"read","key":"k"}') echo '{"type":"ok","reply":"read","value":7}' ;;
                esac
            done"#;
        let mut client = client(script, MINUTE);
        assert_eq!(client.invoke(&write()).await, Completion::Ok(Reply::Write));
        assert_eq!(client.invoke(&read()).await, Completion::Ok(Reply::Read { value: Some(7) }));
        client.options.padding = crate::Padding { bytes: 99, one_in: 1 };
        assert_eq!(client.invoke(&write()).await, Completion::Fail { reason: "large".into() });
    }

    #[tokio::test]
    async fn children_of_a_client_program_are_killed_with_it() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let path = scratch.path().join("output");
        let script = format!("sleep 60 & echo $! > {}; echo '{READY}'; wait", path.display());
        let mut client = client(&script, Duration::from_millis(10));
        assert!(matches!(client.invoke(&write()).await, Completion::Info { .. }));
        drop(client);
        let pid = std::fs::read_to_string(&path).expect("the script has written the file");
        let pid = Pid::from_raw(pid.trim().parse().expect("a pid"));
        let deadline = std::time::Instant::now() + MINUTE;
        while sandbox::os::proc::stat(pid)
            .expect("/proc is readable")
            .is_some_and(sandbox::os::proc::Stat::is_alive)
        {
            assert!(std::time::Instant::now() < deadline, "the child still runs");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    #[tokio::test]
    async fn an_invalid_response_is_info_for_a_write_and_fail_for_a_read() {
        let scripts = [
            ("read line; exit 1", "exited without a response"),
            ("read line; echo hello; sleep 60", "cannot parse the response `hello`"),
            (r#"read line; echo '{"type":"ok","reply":"delete"}'; sleep 60"#, "not a valid response"),
            (
                r#"read line; echo '{"type":"ok","reply":"read-list","values":[]}'; sleep 60"#,
                "not a valid response",
            ),
        ];
        for (script, expected) in scripts {
            let mut client = client(&format!("echo '{READY}'; {script}"), MINUTE);
            let write = client.invoke(&write()).await;
            assert!(
                matches!(&write, Completion::Info { reason } if reason.text.contains(expected)),
                "{write:?}"
            );
            let read = client.invoke(&read()).await;
            assert!(
                matches!(&read, Completion::Fail { reason } if reason.text.contains(expected)),
                "{read:?}"
            );
        }
    }

    #[tokio::test]
    async fn an_operation_fails_if_the_program_is_never_ready() {
        for (script, expected) in [("exit 1", "exited before it wrote"), ("echo hello", "wrote `hello`")] {
            let write = client(script, MINUTE).invoke(&write()).await;
            assert!(
                matches!(&write, Completion::Fail { reason } if reason.text.contains(expected)),
                "{write:?}"
            );
        }
    }

    #[tokio::test]
    async fn a_program_survives_timeouts_and_its_late_response_is_discarded() {
        // Each instance answers its first operation only when it gets SIGUSR1, with the value 1. Then it
        // answers with 2.
        let script = format!(
            r#"trap 'late=1' USR1; echo '{READY}'; read -r line; until [ "$late" ]; do sleep 0.01; done
            echo '{{"type":"ok","reply":"read","value":1}}'
            read -r line; echo '{{"type":"info","reason":"own timeout"}}'
            read -r line; echo '{{"type":"ok","reply":"read","value":2}}'; sleep 60"#
        );
        let mut client = client(&script, Duration::from_millis(10));
        assert!(matches!(client.invoke(&read()).await, Completion::Fail { .. }));
        nix::sys::signal::kill(Pid::from_raw(client.late[0].child.id().cast_signed()), Signal::SIGUSR1)
            .expect("it runs");
        while client.running.is_none() {
            tokio::time::sleep(Duration::from_millis(1)).await;
            client.running = client.take_late().await;
        }
        client.options.timeout = MINUTE;
        assert!(matches!(client.invoke(&write()).await, Completion::Info { .. }));
        assert_eq!(client.invoke(&read()).await, Completion::Ok(Reply::Read { value: Some(2) }));
    }

    #[tokio::test]
    async fn a_new_program_is_started_after_a_timeout() {
        // Each client program appends a line to the same file when it starts. If the file then contains only
        // one line, the client program is the first one, and never responds.
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let starts = scratch.path().join("output");
        let script = format!(
            r#"echo '{READY}'; echo >> {0}; [ "$(wc -l < {0})" = 1 ] && exec sleep 60
               read -r line; echo '{{"type":"ok","reply":"write"}}'; sleep 60"#,
            starts.display()
        );
        let mut client = client(&script, Duration::from_secs(2));
        assert!(matches!(client.invoke(&write()).await, Completion::Info { .. }));
        assert_eq!(client.invoke(&write()).await, Completion::Ok(Reply::Write));
    }
}

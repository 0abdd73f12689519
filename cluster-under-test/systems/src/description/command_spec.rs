//! One command or request that the harness performs for a node, from outside the node and within a time
//! limit.
//!
//! A description uses the same table for *startup commands* (`[[steps]]`), which follow the start of a node
//! and are repeated until they succeed, and for the commands of an action, which are tried once. `steps.log`
//! of the node has their output.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use evidence::text::log_lines::printable;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;
use tokio::runtime::{Handle, Runtime};

use super::action_error::ActionError;
use super::calculation::Condition;
use super::pattern::{Pattern, Subject};
use super::prepare::Nodes;
use super::request::{FilledRequest, RequestLine, Session};
use super::values::Placeholders;
use super::{CommandArgument, DescriptionFile, words};
use crate::node::NodeSpec;
use crate::protocol::{RESPONSE_BYTES_MAX, RequestError};

/// The time between two attempts of a startup command.
const RETRY_PERIOD: Duration = Duration::from_millis(200);
const POLL_PERIOD: Duration = Duration::from_millis(5);
/// The number of characters of an output that `steps.log` contains.
const LOGGED_CHARS: usize = 2000;

/// The fields that ask for the state of one node, for which no other node may answer.
const OF_ONE_NODE: [&str; 5] =
    ["actions.stacks", "actions.status", "actions.digest", "actions.settings", "leader.status"];

/// A command or a request, with what it must return.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table with `command` or `request`")]
pub struct CommandSpec {
    /// The program and its arguments.
    pub(crate) command: Option<Vec<CommandArgument>>,
    /// The method, the port if it is not that of the clients, and the path.
    pub(crate) request: Option<RequestLine>,
    /// The body of the request.
    pub(crate) body: String,
    /// The headers of the request, in addition to those of the clients.
    pub(crate) headers: BTreeMap<String, String>,
    /// The output of a success. By default, a command must exit with status 0, and a request must have a
    /// status 2xx or `OK`.
    pub(crate) expect: Option<Pattern>,
    /// The values that later commands get as placeholders. The command fails if its output lacks one.
    pub(crate) save: BTreeMap<String, Pattern>,
    /// The command is omitted unless this condition holds.
    pub(crate) r#if: Option<Condition>,
    /// The time limit of one attempt, in seconds.
    pub(crate) limit_s: Option<u64>,
    /// For a startup command: the nodes that perform it. By default, n1, or all nodes with `each_start`.
    pub(crate) nodes: Option<Nodes>,
    /// For a startup command: whether it follows each start of a node, and not only the first one.
    pub(crate) each_start: bool,
    /// In `actions.members`: the pointer to the list of members. By default, the whole JSON, or else the
    /// lines.
    pub(crate) list: Option<String>,
    /// In `actions.members`: the ID of a member.
    pub(crate) id: Option<Pattern>,
    /// In `actions.members`: a member without a vote.
    pub(crate) learner: Option<Pattern>,
    /// In `actions.members`: a member that votes only in the old half of a joint configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) leaving: Option<Pattern>,
}

/// What a command or a request has returned.
#[derive(Default)]
pub(super) struct CommandOutput {
    /// The standard output of a command, or the status and the body of a response.
    pub(super) text: String,
    pub(super) saved: Vec<(String, String)>,
    /// Whether another node has answered instead of the one that was asked.
    pub(super) is_redirected: bool,
}

impl CommandSpec {
    /// The texts with placeholders.
    pub(super) fn texts(&self) -> impl Iterator<Item = &String> {
        let command = self.command.iter().flat_map(|command| words(command));
        command
            .chain(self.request.iter().map(|request| &request.0))
            .chain([&self.body])
            .chain(self.headers.values())
    }

    /// Makes one attempt. `limit_s` applies unless the table sets its own.
    pub(super) fn perform(
        &self,
        field: &str,
        values: Placeholders<'_>,
        limit_s: u64,
    ) -> Result<CommandOutput, ActionError> {
        self.texts().try_for_each(|text| values.require(text))?;
        let limit = Duration::from_secs(self.limit_s.unwrap_or(limit_s));

        let (sent, result) = match (&self.command, &self.request) {
            (Some(command), _) => (values.arguments(command).join(" "), run(values, field, command, limit)),
            (None, request) => {
                let request = request.as_ref().expect("validation requires a command or a request");
                (values.fill(&request.0), self.send(values, request, limit, OF_ONE_NODE.contains(&field)))
            }
        };

        // If there is a pattern `expect`, that pattern alone decides whether the command or the request has
        // succeeded.
        let result = result.and_then(|Answered { is_success, text, errors, is_redirected }| {
            let subject = Subject::new(&text);
            let refusal = |reason: &str| {
                format!("{reason}{}", printable(format!("{text} {errors}").trim(), LOGGED_CHARS))
            };
            if !self.expect.as_ref().map_or(is_success, |pattern| pattern.is_match(&subject)) {
                return Err(refusal(if is_success { "`expect` does not match " } else { "" }));
            }
            let saved = self.save.iter().map(|(name, pattern)| match pattern.extract(&subject) {
                Some(value) => Ok((name.clone(), value)),
                None => Err(refusal(&format!("`save.{name}` does not match "))),
            });
            Ok(CommandOutput { saved: saved.collect::<Result<_, _>>()?, text, is_redirected })
        });

        log(values.node, field, &sent, &result);
        result.map_err(ActionError::Failed)
    }

    /// Sends the request. A query is one of [`OF_ONE_NODE`], and changes nothing.
    fn send(
        &self,
        values: Placeholders<'_>,
        request: &RequestLine,
        limit: Duration,
        is_query: bool,
    ) -> Attempt {
        if Handle::try_current().is_ok() {
            // A thread of a runtime cannot wait for another runtime.
            let send = || self.send(values, request, limit, is_query);
            return std::thread::scope(|scope| scope.spawn(send).join().expect("a request does not panic"));
        }

        // An idle connection would block a server that takes one at a time, but not at the port where the
        // clients keep theirs.
        let client = &values.file.description.client;
        let port = request.parts().and_then(|(_, port, _)| port).or(client.port());
        let keeps_connection = is_query && !client.is_program() && port == client.port();

        let deadline = (Instant::now() + limit).into();
        let exchange = |mut session: Session| {
            session.deadline = deadline;
            session.follows_redirects = !is_query;
            let request = FilledRequest::new(values, request, &self.body, &self.headers)
                .map_err(|error| error.to_string())?;
            let response = RUNTIME.with(|runtime| {
                let runtime = runtime.as_ref().map_err(ToString::to_string)?;
                runtime.block_on(session.send(values, request, None, true)).map_err(|error| error.reason.text)
            })?;
            if keeps_connection {
                QUERY_SESSION.set(Some(session));
            }
            let is_redirected = response.from.ip() != values.node.address;
            Ok(Answered {
                is_success: response.is_success,
                text: response.text,
                errors: String::new(),
                is_redirected,
            })
        };

        // The node may have closed an idle connection, or restarted. So only a query, which can be repeated,
        // reuses one.
        match keeps_connection.then(|| QUERY_SESSION.take()).flatten() {
            Some(session) => exchange(session).or_else(|_| exchange(Session::new(limit))),
            None => exchange(Session::new(limit)),
        }
    }
}

thread_local! {
    static RUNTIME: io::Result<Runtime> = tokio::runtime::Builder::new_current_thread().enable_all().build();
    /// The connections of the last query. A thread asks its node for the status several times per second.
    static QUERY_SESSION: RefCell<Option<Session>> = const { RefCell::new(None) };
}

type Attempt = Result<Answered, String>;

struct Answered {
    /// Whether the status reports a success.
    is_success: bool,
    text: String,
    /// The standard error of a command.
    errors: String,
    is_redirected: bool,
}

fn run(values: Placeholders<'_>, field: &str, command: &[CommandArgument], limit: Duration) -> Attempt {
    // With files instead of pipes, neither a long output nor a child in the background can block.
    let create =
        || NamedTempFile::new_in(values.node.trace.with_file_name("")).map_err(|error| error.to_string());
    let files = [create()?, create()?];

    // The committed log of a long run is larger than any response.
    let is_too_large = || {
        let exceeds = |file: &NamedTempFile| {
            file.as_file().metadata().is_ok_and(|found| found.len() > RESPONSE_BYTES_MAX as u64)
        };
        field != "log.command" && files.iter().any(exceeds)
    };
    let wait = |mut command: Command| {
        command.stdin(Stdio::null()).stdout(files[0].reopen()?).stderr(files[1].reopen()?);
        let mut child = command.process_group(0).spawn()?;
        let deadline = Instant::now() + limit;
        while child.try_wait()?.is_none() {
            if Instant::now() > deadline || is_too_large() {
                killpg(Pid::from_raw(child.id().cast_signed()), Signal::SIGKILL)?;
                child.wait()?;
                return Err(io::Error::other(format!("did not end within {} s", limit.as_secs())));
            }
            std::thread::sleep(POLL_PERIOD);
        }
        child.wait()
    };
    let status = values.command(field, command).and_then(wait);

    if is_too_large() {
        return Err(RequestError::too_large(RESPONSE_BYTES_MAX).reason.text);
    }

    let [output, errors] =
        files.map(|file| String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).into_owned());
    match status {
        Ok(status) => {
            let is_success = status.success();
            let errors = if is_success { errors } else { format!("{} ({status})", errors.trim()) };
            Ok(Answered { is_success, text: output, errors, is_redirected: false })
        }
        Err(error) => Err(format!("{error} {output} {errors}").trim().to_owned()),
    }
}

/// Appends an attempt to `steps.log`, unless it repeats the previous one.
fn log(node: &NodeSpec, field: &str, sent: &str, result: &Result<CommandOutput, String>) {
    let text = match result {
        Ok(output) => format!("ok: {}", printable(output.text.trim(), LOGGED_CHARS)),
        Err(reason) => format!("failed: {}", printable(reason, LOGGED_CHARS)),
    };
    let sent = format!("{field}: {}", printable(sent, LOGGED_CHARS));

    // A status changes several times per second, and the trace has its values. The first answer is enough to
    // show the author of a description what the patterns are applied to.
    let gist = if result.is_ok() && field.ends_with(".status") { "ok".to_owned() } else { text.clone() };
    if node.run.lock().outputs.insert((node.id, sent.clone()), gist.clone()) == Some(gist) {
        return;
    }

    let line = format!("{} {sent}\n  {text}\n", humantime::format_rfc3339_millis(SystemTime::now()));
    let file = File::options().append(true).create(true).open(node.steps_log());
    if let Err(error) = file.and_then(|mut file| file.write_all(line.as_bytes())) {
        tracing::warn!(node = %node.id, %error, "cannot write steps.log");
    }
}

impl DescriptionFile {
    /// Performs the startup commands of this node, in order. Each one is repeated until it succeeds. After
    /// each failure, `goes_on` gets its reason, and decides whether to try again. Returns whether all
    /// commands have succeeded.
    pub fn follow_start(&self, node: &NodeSpec, goes_on: &dyn Fn(String) -> bool) -> bool {
        let values = Placeholders::new(self, node);
        for (index, spec) in self.description.steps.iter().enumerate() {
            let nodes = spec.nodes.unwrap_or(if spec.each_start { Nodes::All } else { Nodes::First });
            let is_done = !spec.each_start && node.run.lock().done.contains(&(node.id, index));
            if is_done
                || !nodes.contain(node)
                || spec.r#if.as_ref().is_some_and(|condition| !values.holds(condition))
            {
                continue;
            }

            let field = format!("step {}", index + 1);
            let output = loop {
                match spec.perform(&field, values, self.description.node.boot_limit_s) {
                    Ok(output) => break output,
                    Err(reason) => {
                        std::thread::sleep(RETRY_PERIOD);
                        // Reports quote the reason, and the output from which a value is saved may be a
                        // secret.
                        let reason = if spec.save.is_empty() {
                            reason.to_string()
                        } else {
                            format!(
                                "it has failed, or `save` does not match; see {}",
                                node.steps_log().display()
                            )
                        };
                        if !goes_on(format!("{field}: {reason}")) {
                            return false;
                        }
                    }
                }
            };

            let mut run = node.run.lock();
            run.saved.extend(output.saved);
            run.done.insert((node.id, index));
        }
        true
    }
}

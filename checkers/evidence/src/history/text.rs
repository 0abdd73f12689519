//! The text format of histories: JSON lines. The first line is the header, and each following line contains
//! one event as a flat object. `HISTORY.md` specifies the format.

use std::thread;

use serde::{Deserialize, Serialize};

use super::appendix::{AppendixBuilder, AppendixLine};
use super::script::ScriptEvent;
use super::{
    Completion, Event, FORMAT, FailureReason, History, HistoryBuilder, OLDEST_FORMAT, Op, OtherOp, ProcessId,
    Reply, Time, Values,
};
use crate::history::json::{self, Line, Malformed, Warning};

/// The limit for times, more than a century. Sums of times then cannot overflow.
const TIME_LIMIT: Time = 1 << 62;

/// The first line of a history, which describes the run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The value of `CLOCK_MONOTONIC` at time 0 of the history, in nanoseconds. The timestamps of traces come
    /// from the same clock.
    pub origin_ns: u64,
    /// The system under test.
    pub system: String,
    /// The workload.
    pub workload: String,
    /// The seed of the plan.
    pub seed: u64,
}

impl Header {
    /// Formats the header as one line, without a newline.
    pub fn to_line(&self) -> String {
        format!(r#"{{"format":{FORMAT},"kind":"history",{}}}"#, fields(self))
    }

    /// Like [`Header::to_line`], but the same in each version of the harness, for a digest.
    pub fn to_lasting_line(&self) -> String {
        format!(r#"{{"format":{OLDEST_FORMAT},"kind":"history",{}}}"#, fields(self))
    }

    /// Like [`Header::to_line`], with the plan of the run as the last field. The checkers do not interpret
    /// it.
    pub fn to_line_with(&self, plan: &impl Serialize) -> String {
        let line = self.to_line();
        format!(r#"{},"plan":{}}}"#, &line[..line.len() - 1], to_json(plan))
    }

    fn from_line(line: &Line<'_>) -> Result<Header, Malformed> {
        let kind = line.text("kind")?;
        if kind != "history" {
            return Err(line.malformed("kind", format!("expected `history`, found `{kind}`")));
        }
        if line.field::<u32>("format")? != OLDEST_FORMAT {
            line.expect_format(FORMAT)?;
        }
        Ok(Header {
            origin_ns: line.field("origin_ns")?,
            system: line.field("system")?,
            workload: line.field("workload")?,
            seed: line.field("seed")?,
        })
    }
}

/// Formats an event as one line, without a newline. The time, the type, and the process or node come first.
pub fn write_line(event: &Event) -> String {
    let fields = match event {
        Event::Invoke { process: ProcessId(process), node, op, .. } => {
            let op = if let Op::Other(other) = op { fields(other) } else { fields(op) };
            format!(r#""type":"invoke","process":{process}{},{op}"#, optional("node", node))
        }
        Event::Complete { process: ProcessId(process), node, completion, .. } => {
            let (kind, result) = match completion {
                Completion::Ok(reply) => ("ok", fields(reply)),
                Completion::Fail { reason } => ("fail", fields(reason)),
                Completion::Info { reason } => ("info", fields(reason)),
            };
            format!(r#""type":"{kind}","process":{process}{},{result}"#, optional("node", node))
        }
        Event::Fault { began, injection, fault, action, nodes, receipt, effect, .. } => {
            let injection = optional("injection", injection);
            let fault = to_json(fault);
            let action = to_json(action);
            let nodes = to_json(nodes);
            let effect = to_json(effect);
            let receipt = to_json(receipt);
            format!(
                r#""began":{began},"type":"fault"{injection},"fault":{fault},"action":{action},"nodes":{nodes},"effect":{effect},"receipt":{receipt}"#
            )
        }
        Event::Script { began, event, .. } => {
            format!(r#""began":{began},"type":"{}",{}"#, <&str>::from(event), fields(event))
        }
        Event::UnexpectedExit { node, status, crash, cause, intent, log, .. } => {
            let cause = to_json(cause);
            let intent = to_json(intent);
            let status = to_json(status);
            let log = to_json(log);
            format!(
                r#""type":"unexpected-exit","node":"{node}","status":{status},"crash":{crash},"cause":{cause},"intent":{intent},"log":{log}"#
            )
        }
        Event::NodeError { node, panic, text, .. } => {
            format!(r#""type":"node-error","node":"{node}","panic":{panic},"text":{}"#, to_json(text))
        }
        Event::ChildCrash { node, text, .. } => {
            format!(r#""type":"child-crash","node":"{node}","text":{}"#, to_json(text))
        }
        Event::Spin { node, began, cpu_ms, .. } => {
            format!(r#""began":{began},"type":"spin","node":"{node}","cpu_ms":{cpu_ms}"#)
        }
        Event::NoVisibleLeader { text, .. } => {
            format!(r#""type":"no-visible-leader","text":{}"#, to_json(text))
        }
        Event::NotSteppable { text, .. } => format!(r#""type":"not-steppable","text":{}"#, to_json(text)),
        Event::SandboxFailed { text, .. } => format!(r#""type":"sandbox-failed","text":{}"#, to_json(text)),
        Event::Overload { began, slowdown, .. } => {
            format!(r#""began":{began},"type":"overload","slowdown":{slowdown}"#)
        }
        Event::Shortage { resource, free, nodes, after_growth, .. } => {
            let resource = to_json(resource);
            let nodes = to_json(nodes);
            let growth = if *after_growth { r#","after_growth":true"# } else { "" };
            format!(r#""type":"shortage","resource":{resource},"free":{free},"nodes":{nodes}{growth}"#)
        }
        Event::Stepped { stepping, .. } => format!(r#""type":"stepped","stepping":{}"#, to_json(stepping)),
        Event::Stage { stage, .. } => format!(r#""type":"stage","stage":{}"#, to_json(stage)),
    };
    format!(r#"{{"time":{},{fields}}}"#, event.time())
}

/// Formats the fields of an object, without its braces.
fn fields(object: &impl Serialize) -> String {
    let text = to_json(object);
    text[1..text.len() - 1].to_owned()
}

/// Formats a field after another field, if it has a value.
fn optional(name: &str, value: &Option<impl Serialize>) -> String {
    value.as_ref().map(|value| format!(r#","{name}":{}"#, to_json(value))).unwrap_or_default()
}

fn to_json(line: &impl Serialize) -> String {
    serde_json::to_string(line).expect("a line has string keys and nothing that can fail to serialise")
}

impl History {
    /// Reads a history. `name` is the name of the file relative to the run directory. Errors and findings
    /// contain this name.
    pub fn parse(text: &str, name: &str) -> Result<(History, Vec<Warning>), Malformed> {
        let mut reader = HistoryReader::new(name);
        reader.read(text)?;
        reader.finish()
    }
}

/// Reads the text of a history in parts, so that a long text never has to be in memory completely.
pub struct HistoryReader {
    header: Option<Header>,
    events: HistoryBuilder,
    appendix: AppendixBuilder,
    /// Whether the text so far ends with empty lines, which no other line may follow.
    has_empty_end: bool,
    warnings: Vec<Warning>,
}

/// The number of bytes of text that one thread parses at a time. With this size, the parsed events are still
/// in the CPU cache when their invocations and completions are paired.
const BLOCK: usize = 1 << 18;

impl HistoryReader {
    /// Creates a reader. `name` is the name of the file relative to the run directory.
    pub fn new(name: &str) -> HistoryReader {
        HistoryReader {
            header: None,
            events: HistoryBuilder::new(name, 0),
            appendix: AppendixBuilder::default(),
            has_empty_end: false,
            warnings: Vec::new(),
        }
    }

    /// Reads the next part of the text. Only the last part may end in the middle of a line.
    pub fn read(&mut self, text: &str) -> Result<(), Malformed> {
        let mut rest = json::without_empty_end(text);
        if self.has_empty_end && !rest.is_empty() {
            return Err(self.at_next_line("the line is empty"));
        }
        self.has_empty_end |= rest.len() < text.len();

        if self.header.is_none() {
            let (first, events) = split_lines(rest, 1);
            let mut lines = json::lines(first, &self.events.name);
            if let Some(line) = lines.next() {
                self.header = Some(Header::from_line(&line?)?);
            }
            rest = events;
        }

        let threads = thread::available_parallelism().map_or(1, usize::from);
        let mut read = Vec::new();
        while !rest.is_empty() || !read.is_empty() {
            let mut blocks = Vec::with_capacity(threads);
            while blocks.len() < threads && !rest.is_empty() {
                let (block, after) = split_lines(rest, BLOCK);
                blocks.push(block);
                rest = after;
            }

            let name = self.events.name.clone();
            read = thread::scope(|scope| {
                let reading: Vec<_> =
                    blocks.into_iter().map(|block| scope.spawn(|| read_block(block, &name))).collect();
                // While the threads parse these blocks, pair the invocations and completions of the previous
                // blocks.
                read.into_iter().try_for_each(|block| self.pair(block))?;
                let join = |thread: thread::ScopedJoinHandle<'_, Block>| thread.join();
                let read = reading.into_iter().map(join).collect::<Result<Vec<_>, _>>();
                Ok(read.expect("reading a line never panics"))
            })?;
        }

        Ok(())
    }

    fn pair(&mut self, block: Block) -> Result<(), Malformed> {
        // The line numbers in a block start at 1. Add the lines before the block to get the line number in
        // the file.
        let lines_before = self.lines();
        let after = |error: Malformed| Malformed { line: error.line + lines_before, ..error };
        let (entries, warning) = block.map_err(after)?;
        for entry in entries {
            match entry {
                _ if self.appendix.is_complete => return Err(self.at_next_line("a line follows the verdict")),
                Entry::Event(_) if self.appendix.lines > 0 => {
                    return Err(self.at_next_line("an event follows the lines of the type `trace`"));
                }
                Entry::Event(event) => self.events.add(event)?,
                Entry::Appendix(line) => {
                    let origin_ns = self.header.as_ref().map_or(0, |header| header.origin_ns);
                    let number = self.lines() + 1;
                    self.appendix.add(line, &self.events.name, number, origin_ns);
                }
            }
        }
        let warning = warning.map(|warning| Warning { line: warning.line + lines_before, ..warning });
        self.warnings.extend(warning);
        Ok(())
    }

    /// Returns the number of lines that have been read, including the header.
    fn lines(&self) -> usize {
        usize::from(self.header.is_some()) + self.events.count() + self.appendix.lines
    }

    /// Creates an error about the line that comes next.
    pub fn at_next_line(&self, problem: &str) -> Malformed {
        Malformed {
            file: self.events.name.clone(),
            line: self.lines() + 1,
            field: None,
            problem: problem.to_owned(),
        }
    }

    /// Returns the history after the last part of the text was read.
    pub fn finish(self) -> Result<(History, Vec<Warning>), Malformed> {
        let Some(header) = self.header else {
            let problem = "the file has no header".to_owned();
            return Err(Malformed { file: self.events.name, line: 1, field: None, problem });
        };
        let mut history = self.events.finish(header, Values::default());
        history.appendix_lines = self.appendix.lines;
        history.appendix = self.appendix.finish();
        Ok((history, self.warnings))
    }
}

/// Splits the text after a newline. The first part is as short as possible, but has at least `bytes_min`
/// bytes.
fn split_lines(text: &str, bytes_min: usize) -> (&str, &str) {
    let newline = text.bytes().skip(bytes_min - 1).position(|byte| byte == b'\n');
    text.split_at(newline.map_or(text.len(), |position| bytes_min + position))
}

/// A line after the header.
enum Entry {
    Event(Event),
    Appendix(AppendixLine),
}

type Block = Result<(Vec<Entry>, Option<Warning>), Malformed>;

fn read_block(text: &str, name: &str) -> Block {
    let mut lines = json::lines(text, name);
    let entries = lines.by_ref().map(|line| read_entry(&line?)).collect::<Result<_, _>>()?;
    Ok((entries, lines.warning()))
}

fn read_entry(line: &Line<'_>) -> Result<Entry, Malformed> {
    let kind = line.text("type")?;
    let time = line.field("time")?;
    if time >= TIME_LIMIT {
        return Err(line.malformed("time", format!("{time} is too large")));
    }
    match AppendixLine::read(line, &kind, time)? {
        Some(line) => Ok(Entry::Appendix(line)),
        None => read_event(line, &kind, time).map(Entry::Event),
    }
}

fn read_event(line: &Line<'_>, kind: &str, time: Time) -> Result<Event, Malformed> {
    let complete = |completion| -> Result<Event, Malformed> {
        // They could name another operation than the open one of this process.
        for field in ["f", "key"] {
            if line.optional::<String>(field)?.is_some() {
                return Err(line.malformed(field, "only an invocation can have this field"));
            }
        }
        Ok(Event::Complete {
            time,
            process: line.field("process")?,
            node: line.optional("node")?,
            completion,
        })
    };

    let script = |event| Ok(Event::Script { time, began: read_began(line, time)?, event });

    match kind {
        "invoke" => Ok(Event::Invoke {
            time,
            process: line.field("process")?,
            node: line.optional("node")?,
            op: read_op(line)?,
        }),
        "ok" => complete(Completion::Ok(read_reply(line)?)),
        "fail" => complete(Completion::Fail { reason: read_reason(line)? }),
        "info" => complete(Completion::Info { reason: read_reason(line)? }),
        "fault" => read_fault(line, time),
        "script" => script(ScriptEvent::Script(line.field(kind)?)),
        "step" => script(ScriptEvent::Step(line.field(kind)?)),
        "timers" => script(ScriptEvent::Timers(line.field(kind)?)),
        "failover" => script(ScriptEvent::Failover(line.field(kind)?)),
        "timeouts" => script(ScriptEvent::Timeouts(line.field(kind)?)),
        "unexpected-exit" => Ok(Event::UnexpectedExit {
            time,
            node: line.field("node")?,
            status: line.field("status")?,
            crash: line.field("crash")?,
            cause: line.optional("cause")?.unwrap_or_default(),
            intent: line.optional("intent")?.flatten(),
            log: line.field("log")?,
        }),
        "node-error" => Ok(Event::NodeError {
            time,
            node: line.field("node")?,
            panic: line.field("panic")?,
            text: line.field("text")?,
        }),
        "child-crash" => Ok(Event::ChildCrash { time, node: line.field("node")?, text: line.field("text")? }),
        "spin" => Ok(Event::Spin {
            time,
            node: line.field("node")?,
            began: read_began(line, time)?,
            cpu_ms: line.field("cpu_ms")?,
        }),
        "no-visible-leader" => Ok(Event::NoVisibleLeader { time, text: line.field("text")? }),
        "not-steppable" => Ok(Event::NotSteppable { time, text: line.field("text")? }),
        "overload" => {
            Ok(Event::Overload { time, began: read_began(line, time)?, slowdown: line.field("slowdown")? })
        }
        "sandbox-failed" => Ok(Event::SandboxFailed { time, text: line.field("text")? }),
        "shortage" => Ok(Event::Shortage {
            time,
            resource: line.field("resource")?,
            free: line.field("free")?,
            after_growth: line.optional("after_growth")?.unwrap_or_default(),
            nodes: line.field("nodes")?,
        }),
        "stepped" => Ok(Event::Stepped { time, stepping: line.field("stepping")? }),
        "stage" => Ok(Event::Stage { time, stage: line.field("stage")? }),
        unknown => Err(line.malformed(
            "type",
            format!(
                "`{unknown}` is not a type; expected invoke, ok, fail, info, fault, script, step, timers, failover, timeouts, unexpected-exit, node-error, child-crash, spin, not-steppable, overload, shortage, stepped, stage, trace or verdict"
            ),
        )),
    }
}

fn read_fault(line: &Line<'_>, time: Time) -> Result<Event, Malformed> {
    let fault = line.field("fault")?;
    let action = line.field("action")?;
    let nodes = line.field("nodes")?;
    let receipt = line.field("receipt")?;
    let began = read_began(line, time)?;
    let injection = line.optional("injection")?;
    let effect = line.field("effect")?;
    Ok(Event::Fault { time, began, injection, fault, action, nodes, receipt, effect })
}

fn read_began(line: &Line<'_>, time: Time) -> Result<Time, Malformed> {
    let began = line.field("began")?;
    if began > time {
        return Err(line.malformed("began", format!("{began} is after the event's own time, {time}")));
    }
    Ok(began)
}

fn read_op(line: &Line<'_>) -> Result<Op, Malformed> {
    let function = line.text("f")?;
    let key = || line.field("key");

    // A user's own operation may have any name, also that of a built-in one.
    if let writes @ Some(_) = line.optional("writes")? {
        let value = line.field("value")?;
        let other = OtherOp { function: function.into(), key: key()?, value, writes, partial: None };
        return Ok(Op::Other(Box::new(other)));
    }

    let value = || line.field("value");
    match &*function {
        "read" => Ok(Op::Read { key: key()? }),
        "write" => Ok(Op::Write { key: key()?, value: value()? }),
        "cas" => Ok(Op::Cas { key: key()?, from: line.field("from")?, to: line.field("to")? }),
        "delete" => Ok(Op::Delete { key: key()? }),
        "append" => Ok(Op::Append { key: key()?, value: value()? }),
        "add" => Ok(Op::Add { key: key()?, value: value()? }),
        "enqueue" => Ok(Op::Enqueue { key: key()?, value: value()? }),
        "dequeue" => Ok(Op::Dequeue { key: key()? }),
        "acquire" => Ok(Op::Acquire { key: key()? }),
        "release" => Ok(Op::Release { key: key()? }),
        "campaign" => Ok(Op::Campaign { key: key()? }),
        "resign" => Ok(Op::Resign { key: key()? }),
        "renew" => Ok(Op::Renew { key: key()? }),
        "watch" => Ok(Op::Watch { from: line.field("from")? }),
        "txn" => Ok(Op::Txn { ops: line.field("ops")? }),
        unknown => Err(line.malformed(
            "f",
            format!(
                "`{unknown}` is not an operation; expected read, write, cas, delete, append, add, enqueue, \
                 dequeue, acquire, release, campaign, resign, renew, watch or txn"
            ),
        )),
    }
}

fn read_reply(line: &Line<'_>) -> Result<Reply, Malformed> {
    let reply = line.text("reply")?;
    match &*reply {
        "read" => Ok(Reply::Read { value: line.field("value")? }),
        "read-list" => Ok(Reply::ReadList { values: line.field("values")? }),
        "write" => Ok(Reply::Write),
        "swapped" => Ok(Reply::Swapped),
        "not-swapped" => Ok(Reply::NotSwapped { seen: line.field("seen")? }),
        "mismatch" => Ok(Reply::Mismatch),
        "delete" => Ok(Reply::Delete),
        "append" => Ok(Reply::Append),
        "add" => Ok(Reply::Add),
        "enqueue" => Ok(Reply::Enqueue),
        "dequeue" => Ok(Reply::Dequeue { value: line.field("value")? }),
        "acquire" => Ok(Reply::Acquire),
        "release" => Ok(Reply::Release),
        "elected" => Ok(Reply::Elected { token: line.field("token")? }),
        "resigned" => Ok(Reply::Resigned),
        "deposed" => Ok(Reply::Deposed),
        "renewed" => Ok(Reply::Renewed { ttl_ms: line.field("ttl_ms")? }),
        "expired" => Ok(Reply::Expired),
        "events" => Ok(Reply::Events { events: line.field("events")? }),
        "compacted" => Ok(Reply::Compacted { revision: line.field("revision")? }),
        "txn" => Ok(Reply::Txn { ops: line.field("ops")? }),
        "other" => Ok(Reply::Other { value: line.field("value")? }),
        unknown => Err(line.malformed(
            "reply",
            format!(
                "`{unknown}` is not a reply; expected read, read-list, write, swapped, not-swapped, mismatch, delete, \
                 append, add, enqueue, dequeue, acquire, release, elected, resigned, deposed, renewed, expired, \
                 events, compacted, txn or other"
            ),
        )),
    }
}

fn read_reason(line: &Line<'_>) -> Result<FailureReason, Malformed> {
    let invalid_response = line.optional("invalid_response")?.unwrap_or(false);
    let undeclared = line.optional("undeclared")?.unwrap_or(false);
    Ok(FailureReason { text: line.field("reason")?, invalid_response, undeclared })
}

//! The clients of a simulation. They use the client code of real runs and the API code of the node, and they
//! keep the pace of the clients in [`harness::run`]. Requests and responses are JSON values, without
//! HTTP. The extra requests that a real run sends at each election are left out, so the simulation misses
//! more stale reads.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use evidence::history::{Completion, Event, MILLISECOND, NodeId, Op, ProcessId, Time};
use evidence::timeline::TimelineEvent;
use harness::plan::Plan;
use harness::run::{PROBE_PERIOD, RETRY_DELAY};
use harness::workload::{ClientSlot, TimeoutPolicy, has_written};
use raft_kv::api::{PendingReply, Response};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde_json::Value;
use systems::{Posted, RequestError, simulated_client};
use tokio::sync::{mpsc, oneshot};

use super::agenda::{Due, NEVER, SECOND, nanos};
use super::machine::SimMachine;
use super::world::{SimContext, index};

/// What a client does.
pub(super) enum Job {
    /// The client sends operations at the rate of the plan.
    Work(ClientSlot),
    /// The client sends operations until a write has succeeded.
    Probe(ClientSlot),
    /// The client ends when it holds no lock.
    Finish(ClientSlot),
    /// The client repeats each of these reads until it succeeds.
    Read(Vec<Op>),
    /// The client sends this operation once.
    Once(Option<Op>),
}

/// Whether clients can use a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientAccess {
    Open,
    Cut,
    Paused,
}

/// Set when a node has replied to one of its clients.
#[derive(Default)]
pub(super) struct Replied(AtomicBool);

impl Replied {
    pub(super) fn take(&self) -> bool {
        self.0.load(Ordering::Relaxed) && self.0.swap(false, Ordering::Relaxed)
    }
}

impl Wake for Replied {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

type HttpResult = Result<(u16, Value), RequestError>;
type RunningOperation = Pin<Box<dyn Future<Output = (Box<dyn systems::Client>, Op, Completion)>>>;

pub(super) struct SimClient {
    number: u32,
    pub(super) node: NodeId,
    pub(super) job: Job,
    pub(super) access: ClientAccess,
    /// Whether its last operation has ended without success.
    pub(super) has_failed: bool,
    /// The number of nodes, if the client moves to the next one after a failure.
    leaves_among: Option<u16>,
    /// The time of the current request.
    requested_at: Time,
    pub(super) alarm: Time,
    process: ProcessId,
    /// The client code. During an operation, `operation` owns it.
    idle: Option<Box<dyn systems::Client>>,
    operation: Option<RunningOperation>,
    posted: mpsc::UnboundedReceiver<Posted>,
    request: Option<OpenRequest>,
    replied: Waker,
    /// The start of the current operation, or of the next one.
    due: Time,
    period: Time,

    timeout: Time,
    rng: Pcg64Mcg,
}

/// A request that waits for its response.
struct OpenRequest {
    respond: oneshot::Sender<HttpResult>,
    /// The call at the node, and the time at which the node gives up. `None` if a partition has dropped the
    /// request.
    call: Option<(PendingReply, Time)>,
}

impl SimClient {
    pub(super) fn new(number: u32, node: NodeId, job: Job, plan: &Plan, shared: &mut SimContext) -> Self {
        let (requests, posted) = mpsc::unbounded_channel();
        let patience = TimeoutPolicy::new(number, plan.nodes.into());
        let is_impatient = matches!(job, Job::Work(_)) && patience != TimeoutPolicy::Waits;
        let short_ms = if is_impatient { plan.short_timeout_ms } else { None };
        let leaves = short_ms.is_some() && patience == TimeoutPolicy::Leaves;
        let mut rng = Pcg64Mcg::new(shared.operations.random());
        let period = SECOND * Time::from(plan.concurrency) / Time::from(plan.rate);
        let delay = match job {
            Job::Work(_) => rng.random_range(0..=period),
            // The nemesis waits for a write that is invoked after this instant.
            Job::Once(_) => 1,
            Job::Probe(_) | Job::Finish(_) | Job::Read(_) => 0,
        };
        let due = shared.agenda.now + delay;
        shared.agenda.add(due, Due::Client(number));
        Self {
            number,
            node,
            job,
            access: ClientAccess::Open,
            has_failed: false,
            leaves_among: leaves.then_some(plan.nodes),
            requested_at: 0,
            alarm: due,
            process: shared.new_process(),

            idle: Some(simulated_client(number, requests, plan.client_options())),
            operation: None,
            posted,
            request: None,
            replied: Arc::clone(&shared.replied[index(node)]).into(),
            due,
            period,

            timeout: short_ms.unwrap_or(plan.operation_timeout_ms) * MILLISECOND,
            rng,
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.operation.is_some()
    }

    pub(super) fn is_done(&self, shared: &SimContext) -> bool {
        !self.is_waiting()
            && match &self.job {
                Job::Work(_) | Job::Probe(_) => false,
                Job::Finish(slot) => shared.generator.holds(*slot).is_none(),
                Job::Read(reads) => reads.is_empty(),
                Job::Once(op) => op.is_none(),
            }
    }

    /// Does the work that is due, and schedules the next call.
    pub(super) fn run(&mut self, machine: &mut SimMachine, shared: &mut SimContext) {
        if self.access == ClientAccess::Paused || self.is_done(shared) {
            return;
        }
        if !self.is_waiting() && self.due <= shared.agenda.now {
            self.invoke(shared);
        }
        while self.is_waiting() && self.receive(machine, shared.agenda.now) {
            let operation = self.operation.as_mut().expect("the client is waiting");
            match operation.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Pending => self.send(machine, shared),
                Poll::Ready((client, op, completion)) => {
                    self.idle = Some(client);
                    self.operation = None;

                    self.complete(&op, completion, shared);
                }
            }
        }
        let next = self.request.as_ref().map_or(self.due, |request| {
            let gives_up = request.call.as_ref().map(|(_, at)| *at).filter(|at| *at > shared.agenda.now);
            gives_up.unwrap_or(NEVER).min(self.due + self.timeout)
        });
        shared.agenda.wake(&mut self.alarm, next, Due::Client(self.number));
    }

    fn invoke(&mut self, shared: &mut SimContext) {
        let op = match &mut self.job {
            Job::Work(slot) | Job::Probe(slot) | Job::Finish(slot) => {
                shared.generator.next(*slot, &mut self.rng)
            }
            Job::Read(reads) => reads.last().expect("the client is not done").clone(),
            Job::Once(op) => op.take().expect("the client is not done"),
        };
        shared.record(|time| Event::Invoke {
            time,
            process: self.process,
            node: Some(self.node),
            op: op.clone(),
        });
        self.due = shared.agenda.now;
        self.requested_at = shared.agenda.now;
        shared.timeline.follow(self.requested_at, TimelineEvent::Request(self.node, &op));
        let mut client = self.idle.take().expect("a client has one operation at a time");
        self.operation = Some(Box::pin(async move {
            let completion = client.invoke(&op).await;
            (client, op, completion)
        }));
    }

    fn send(&mut self, machine: &mut SimMachine, shared: &mut SimContext) {
        let Posted { path, body, respond } =
            self.posted.try_recv().expect("a client waits only for responses");
        if self.access == ClientAccess::Cut {
            self.request = Some(OpenRequest { respond, call: None });
        } else if machine.raft().is_none() {
            let _ = respond
                .send(Err(RequestError { may_have_effect: false, reason: "connection refused".into() }));
        } else {
            match machine.gateway.begin(path, body) {
                Err(invalid) => drop(respond.send(received(invalid))),
                Ok((request, call)) => {
                    let gives_up = shared.agenda.now + nanos(machine.settings.request_timeout());
                    self.request = Some(OpenRequest { respond, call: Some((call, gives_up)) });
                    machine.request(request, shared);
                }
            }
        }
    }

    /// Passes a response or a timeout to the client code. Returns false if the client must continue to wait.
    fn receive(&mut self, machine: &SimMachine, now: Time) -> bool {
        let Some(OpenRequest { respond, mut call }) = self.request.take() else { return true };
        let is_open = self.access == ClientAccess::Open;
        let outcome = if is_open
            && let Some((call, _)) = &mut call
            && let Poll::Ready(response) = Pin::new(call).poll(&mut Context::from_waker(&self.replied))
        {
            received(response)
        } else if let Some((call, _)) =
            call.take_if(|(_, gives_up)| *gives_up <= now && is_open && !machine.is_paused())
        {
            received(call.time_out())
        } else if self.due + self.timeout <= now {
            Err(RequestError { may_have_effect: true, reason: "timeout".into() })
        } else {
            self.request = Some(OpenRequest { respond, call });
            return false;
        };
        respond.send(outcome).expect("the operation waits for this response");
        true
    }

    fn complete(&mut self, op: &Op, completion: Completion, shared: &mut SimContext) {
        let now = shared.agenda.now;
        let is_ok = matches!(completion, Completion::Ok(_));
        self.has_failed = !is_ok;
        let process = self.process;
        let earliest = now + if is_ok { 0 } else { nanos(RETRY_DELAY) };
        if is_ok {
            let write = has_written(op, &completion).then_some((op, self.requested_at));
            shared
                .timeline
                .follow(now, TimelineEvent::Answer { first_node: self.node, node: self.node, write });
        }
        self.due = match self.job {
            Job::Work(slot) | Job::Finish(slot) => {
                shared.generator.completed(slot, op, &completion);
                let planned = self.due + self.period / 2 + self.rng.random_range(0..=self.period);
                let planned = planned.max(earliest);

                shared.generator.holds(slot).map_or(planned, |time| earliest + nanos(time))
            }
            Job::Probe(slot) => {
                shared.generator.completed(slot, op, &completion);
                if has_written(op, &completion) {
                    self.job = Job::Finish(slot);
                }
                earliest + nanos(PROBE_PERIOD)
            }
            Job::Read(ref mut reads) => {
                if is_ok {
                    reads.pop();
                }
                earliest
            }
            Job::Once(_) => earliest,
        };
        let next = if is_ok { None } else { self.leaves_among.map(|nodes| NodeId(self.node.0 % nodes + 1)) };
        if let Some(next) = next {
            self.node = next;
            self.access = shared.access[index(next)];
            self.replied = Arc::clone(&shared.replied[index(next)]).into();
        }
        if next.is_some() || matches!(completion, Completion::Info { .. }) {
            self.process = shared.new_process();
        }
        shared.record(|time| Event::Complete { time, process, node: None, completion });
    }
}

fn received(response: Response) -> HttpResult {
    Ok((response.status.as_u16(), response.body))
}

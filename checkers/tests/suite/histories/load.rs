//! Histories of one register with closed-loop clients: each client invokes an operation, waits for its end,
//! and invokes the next operation.
//!
//! An operation takes effect at a random time between its invocation and its return. Some operations never
//! return, and half of the operations that never return still take effect, much later. The generator can
//! insert a stale read near the end of the history. The stale read returns an overwritten value that no later
//! operation can have written again. The generator passes events to the caller and does not store them, so a
//! history may be larger than memory.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};

use checkers::linearizable::ModelCall;
use checkers::model::{Register, SequentialSpec};
use evidence::history::{Completion, Event, Op, ProcessId, Reply, Time};

use super::rng::SeededRng;

/// The parameters of a history.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    pub operations: usize,
    pub clients: usize,
    /// Whether the load contains compare-and-sets. If true, reads, writes and compare-and-sets are equally
    /// frequent. If false, half of the operations are reads and half are writes.
    pub cas: bool,
    /// The number of different values; `None` if each value is written once.
    pub values: Option<u64>,
    /// Whether a refused compare-and-set returns the current value.
    pub reports_seen: bool,
    pub never_return_percent: u64,
    /// Whether a read at 95 % of the history returns a value that was certainly overwritten before the read
    /// began.
    pub violation: bool,
    pub seed: u64,
}

impl Load {
    /// Creates a load with unique values in which every operation returns and no reply is wrong.
    pub fn new(operations: usize, clients: usize, seed: u64) -> Load {
        Load {
            operations,
            clients,
            cas: false,
            values: None,
            reports_seen: true,
            never_return_percent: 0,
            violation: false,
            seed,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    Invoke { client: usize },
    Effect { call: usize },
    Return { call: usize },
}

/// Generates the calls of a load on a register, in the order of their invocations.
pub fn perform(load: Load) -> Vec<ModelCall<Register>> {
    let mut calls: Vec<ModelCall<Register>> = Vec::with_capacity(load.operations);
    perform_for(load, |call, event| match event {
        Event::Invoke { time, op, .. } => {
            calls.push(ModelCall { id: call, op, ret: None, invoked: time, returned: None });
        }
        Event::Complete { time, completion: Completion::Ok(reply), .. } => {
            calls[call].ret = Some(reply);
            calls[call].returned = Some(time);
        }
        _ => {}
    });
    calls
}

/// Generates a load and passes each event, with the number of its call, to `emit`. Returns whether a
/// violation was inserted.
pub fn perform_for(load: Load, emit: impl FnMut(usize, Event)) -> bool {
    let clients = u32::try_from(load.clients).expect("the number of clients fits in 32 bits");
    let client = |process| Client { process, pending_call: None, last_value: None };
    let mut run = Run {
        load,
        emit,
        rng: SeededRng::new(load.seed),
        upcoming: BinaryHeap::new(),
        scheduled: 0,
        register: Register::default(),
        stale_read: load.violation.then(|| StaleRead { value: load.values, ..StaleRead::default() }),
        clients: (0..clients).map(client).collect(),
        processes: clients,
        invoked: 0,
        in_flight: HashMap::new(),
        written: 0,
    };
    for client in 0..load.clients {
        let time = run.rng.below(1_000);
        run.schedule(time, Action::Invoke { client });
    }
    // Each event gets a unique time.
    let mut stamp = 0;
    while let Some(Reverse((time, _, action))) = run.upcoming.pop() {
        stamp += 1;
        match action {
            Action::Invoke { client } => {
                run.time_out(client, stamp);
                if run.invoked < load.operations {
                    run.invoke(client, time, stamp);
                }
            }
            Action::Effect { call } => run.take_effect(call, time),
            Action::Return { call } => run.complete(call, time, stamp),
        }
    }
    run.stale_read.is_some_and(|stale_read| stale_read.is_done)
}

struct Client {
    process: u32,
    /// The open call of the client, if this call will never return.
    pending_call: Option<usize>,
    /// The value that the client last read or wrote.
    last_value: Option<u64>,
}

/// A call that has not yet taken effect or not yet returned.
struct InFlight {
    client: usize,
    op: Op,
    invoked: Time,
    returns: bool,
    takes_effect: bool,
    reply: Option<Reply>,
}

struct Run<F> {
    load: Load,
    emit: F,
    rng: SeededRng,
    upcoming: BinaryHeap<Reverse<(u64, u64, Action)>>,
    scheduled: u64,
    register: Register,
    stale_read: Option<StaleRead>,
    clients: Vec<Client>,
    /// The number of processes used so far. After an operation that never returned, the client continues as a
    /// new process.
    processes: u32,
    invoked: usize,
    in_flight: HashMap<usize, InFlight>,
    written: u64,
}

impl<F: FnMut(usize, Event)> Run<F> {
    fn schedule(&mut self, time: u64, action: Action) {
        self.scheduled += 1;
        self.upcoming.push(Reverse((time, self.scheduled, action)));
    }

    fn fresh_value(&mut self) -> u64 {
        self.written += 1;
        match self.load.values {
            Some(values) => 1 + self.rng.below(values),
            None => self.written,
        }
    }

    fn draw(&mut self, client: usize) -> Op {
        let key = String::new();
        let expected = match self.load.values {
            Some(values) => Some(1 + self.rng.below(values)),
            None => self.clients[client].last_value,
        };
        match (self.rng.below(if self.load.cas { 3 } else { 2 }), expected) {
            (0, _) => Op::Read { key },
            (2, Some(from)) => Op::Cas { key, from, to: self.fresh_value() },
            _ => Op::Write { key, value: self.fresh_value() },
        }
    }

    fn time_out(&mut self, client: usize, stamp: Time) {
        let Some(call) = self.clients[client].pending_call.take() else { return };
        let process = ProcessId(self.clients[client].process);
        let completion = Completion::Info { reason: "".into() };
        (self.emit)(call, Event::Complete { time: stamp, process, node: None, completion });
        self.clients[client].process = self.processes;
        self.processes += 1;
    }

    fn invoke(&mut self, client: usize, time: u64, stamp: Time) {
        let mut op = self.draw(client);
        let mut returns = !self.rng.percent(self.load.never_return_percent);
        let call = self.invoked;
        self.invoked += 1;
        if let Some(stale_read) = &mut self.stale_read {
            let is_near_the_end = call * 100 >= 90 * self.load.operations;
            stale_read.invoke(&mut op, &mut returns, is_near_the_end);
        }
        let process = ProcessId(self.clients[client].process);
        (self.emit)(call, Event::Invoke { time: stamp, process, node: None, op: op.clone() });
        let takes_effect = returns || self.rng.percent(50);
        let in_flight = InFlight { client, op, invoked: stamp, returns, takes_effect, reply: None };
        self.in_flight.insert(call, in_flight);
        let wait = 1 + self.rng.below(500);
        let late = if returns { 1 } else { 1 + self.rng.below(20) };
        self.schedule(time + wait * late, Action::Effect { call });
        if !returns {
            self.clients[client].pending_call = Some(call);
            self.schedule(time + 1_000, Action::Invoke { client });
        }
    }

    fn take_effect(&mut self, call: usize, time: u64) {
        let in_flight = self.in_flight.get_mut(&call).expect("a call takes effect before it returns");
        if in_flight.takes_effect {
            let reply = self.register.invoke(&in_flight.op);
            let is_unreported = matches!(reply, Reply::NotSwapped { .. }) && !self.load.reports_seen;
            in_flight.reply = Some(if is_unreported { Reply::Mismatch } else { reply });
        }
        if in_flight.returns {
            let wait = 1 + self.rng.below(500);
            self.schedule(time + wait, Action::Return { call });
        } else {
            self.in_flight.remove(&call);
        }
    }

    fn complete(&mut self, call: usize, time: u64, stamp: Time) {
        let in_flight = self.in_flight.remove(&call).expect("a call returns once");
        let InFlight { client, op, invoked, reply, .. } = in_flight;
        let mut reply = reply.expect("a call that returns has taken effect");
        if let Some(stale_read) = &mut self.stale_read {
            let is_late = call * 100 >= 95 * self.load.operations;
            stale_read.complete(&op, &mut reply, invoked, stamp, is_late);
        }
        let client_state = &mut self.clients[client];
        client_state.last_value = match (&op, &reply) {
            (_, Reply::Read { value } | Reply::NotSwapped { seen: value }) => *value,
            (Op::Write { value, .. } | Op::Cas { to: value, .. }, Reply::Write | Reply::Swapped) => {
                Some(*value)
            }
            _ => client_state.last_value,
        };
        let process = ProcessId(client_state.process);
        (self.emit)(
            call,
            Event::Complete { time: stamp, process, node: None, completion: Completion::Ok(reply) },
        );
        let pause = self.rng.below(100);
        self.schedule(time + pause, Action::Invoke { client });
    }
}

/// Inserts a stale read that is a violation whatever the other operations of the history are. All writes of
/// the value that the stale read returns have returned before a write of another value begins. The write of
/// the other value returns before the stale read is invoked.
///
/// ```text
/// |- the last write of v -|  |- write of another value -|  |- read v -|
/// ```
///
/// If values repeat, the stale read returns the largest value of the load. Each write of this value is
/// acknowledged. Near the end of the history, no operation writes the largest value until the stale read has
/// returned. If values are unique, the stale read returns the first value that is written near the end of the
/// history.
#[derive(Default)]
struct StaleRead {
    value: Option<u64>,
    /// The number of operations that write the value of the stale read and have not returned.
    open: usize,
    last_return: Time,
    /// The time at which the value of the stale read had certainly been overwritten.
    overwritten: Option<Time>,
    is_done: bool,
}

impl StaleRead {
    fn invoke(&mut self, op: &mut Op, returns: &mut bool, is_near_the_end: bool) {
        let (Op::Write { value, .. } | Op::Cas { to: value, .. }) = op else { return };
        if self.is_done {
            return;
        }
        if self.value.is_none() && is_near_the_end {
            self.value = Some(*value);
        } else if is_near_the_end && self.value == Some(*value) {
            *value = 1;
        }
        if self.value == Some(*value) {
            *returns = true;
            self.open += 1;
            self.overwritten = None;
        }
    }

    fn complete(&mut self, op: &Op, reply: &mut Reply, invoked: Time, now: Time, is_late: bool) {
        if self.is_done {
            return;
        }
        let Some(value_to_read) = self.value else { return };
        match (op, &reply) {
            (Op::Write { value, .. } | Op::Cas { to: value, .. }, _) if *value == value_to_read => {
                self.open -= 1;
                self.last_return = now;
            }
            (_, Reply::Write | Reply::Swapped) if self.open == 0 && invoked > self.last_return => {
                self.overwritten = self.overwritten.or(Some(now));
            }
            (Op::Read { .. }, _) if is_late && self.overwritten.is_some_and(|by| by < invoked) => {
                *reply = Reply::Read { value: Some(value_to_read) };
                self.is_done = true;
            }
            _ => {}
        }
    }
}

//! Checks all keys of a run. The checker keeps a [`Stream`] for each key in use, and only the last value for each idle
//! key.
//!
//! A key is *idle* if no operation on it is open or may still take effect, and only one value can still be observed.
//! All later operations on an idle key are invoked after all earlier operations have ended. So a new stream that starts
//! with the last value reports the same violations as the old stream. The checker therefore removes the stream of an
//! idle key and keeps only the name and the last value of the key.
//!
//! The checker cannot remove the last value of a key, because the key may be read again. So the memory usage grows with
//! the number of keys. The checker therefore checks only the first [`KEYS_MAX`] keys during the run. No violation is
//! missed, because the complete history is judged after the run.

use std::collections::{HashMap, HashSet};

use super::slab::Slab;
use super::violation::Violation;
use super::{State, Stream};
use crate::history::hash::BuildMix;
use crate::history::{Event, ProcessId, Time};
use crate::model::Held;

/// The maximum number of keys that are checked during a run. If a run has more keys, only the first keys are checked. A
/// million keys with short names need about 100 MB of memory.
const KEYS_MAX: usize = 1 << 20;
/// The minimum number of streams at which the checker removes the streams of idle keys. The number of streams must also
/// have doubled since the last removal. So the searches for idle keys take no more time than the creation of the
/// streams.
const STREAMS_MIN: usize = 64;

/// The checker for all keys during a run.
#[derive(Debug, Default)]
pub struct StreamChecker {
    keys: HashMap<String, Key, BuildMix>,
    streams: Slab<Stream>,
    /// For each process with an open operation, the stream of the operation's key.
    active: HashMap<ProcessId, u32, BuildMix>,
    /// The number of streams that remained after the last removal of idle streams.
    in_use: usize,
}

/// The state of a key.
#[derive(Clone, Copy, Debug)]
enum Key {
    InUse(u32),
    Idle(Held),
    /// The key is no longer checked.
    Unchecked,
    /// The checker reported a violation of the key and does not report further violations of this key.
    Violated,
}

impl StreamChecker {
    /// Creates a checker that has not processed any events.
    pub fn new() -> StreamChecker {
        StreamChecker::default()
    }

    /// Processes the next event of the history. Reports only the first violation of each key.
    pub fn on_event(&mut self, event: &Event) -> Option<Violation> {
        let stream = match event {
            Event::Invoke { time, process, op, .. } => {
                let stream = self.stream_of(op.key()?, *time)?;
                self.active.insert(*process, stream);
                stream
            }
            Event::Complete { process, .. } => self.active.remove(process)?,
            Event::Fault { .. }
            | Event::Death { .. }
            | Event::NodeError { .. }
            | Event::Overload { .. }
            | Event::Phase { .. } => {
                return None;
            }
        };
        self.streams[stream].on_event(event)
    }

    /// Returns the stream of a key, and creates the stream if necessary. Returns `None` if the key is not checked.
    fn stream_of(&mut self, name: &str, now: Time) -> Option<u32> {
        let held = match self.keys.get(name) {
            Some(&Key::InUse(stream)) => return Some(stream),
            Some(&Key::Idle(held)) => held,
            Some(Key::Unchecked | Key::Violated) => return None,
            None if self.keys.len() == KEYS_MAX => return None,
            None => None,
        };
        if self.streams.len() >= STREAMS_MIN.max(2 * self.in_use) {
            self.remove_idle_streams(now);
        }
        let stream = self.streams.insert(Stream::with_value(name, held));
        self.keys.insert(name.to_owned(), Key::InUse(stream));
        Some(stream)
    }

    /// Removes the streams of keys that are idle or no longer checked.
    fn remove_idle_streams(&mut self, now: Time) {
        let active: HashSet<u32> = self.active.values().copied().collect();
        let idle: Vec<u32> =
            self.streams.iter().map(|(id, _)| id).filter(|id| !active.contains(id)).collect();
        for id in idle {
            let stream = &mut self.streams[id];
            let key = match stream.state {
                State::Unchecked => Key::Unchecked,
                State::Violated => Key::Violated,
                State::Checking => match stream.only_value(now) {
                    Some(held) => Key::Idle(held),
                    None => continue,
                },
            };
            self.keys.insert(self.streams.remove(id).key, key);
        }
        self.in_use = self.streams.len();
    }

    /// Returns the number of keys, values, blocks and open operations in memory. This number determines the memory
    /// usage.
    pub fn remembered(&self) -> usize {
        let of_stream = |stream: &Stream| stream.stage_of.len() + stream.blocks.len() + stream.open.len();
        let of_streams = self.streams.iter().map(|(_, stream)| of_stream(stream)).sum::<usize>();
        self.keys.len() + of_streams + self.in_doubt()
    }

    /// Returns the number of writes that timed out and whose values were not observed. Each of these writes needs a few
    /// bytes of memory until the end of the run. If no write times out, the memory usage does not grow with the length
    /// of the run.
    pub fn in_doubt(&self) -> usize {
        self.streams.iter().map(|(_, stream)| stream.in_doubt.len()).sum()
    }

    /// Returns the keys that are no longer checked, in any order; see [`Stream::is_unchecked`].
    pub fn unchecked_keys(&self) -> impl Iterator<Item = &str> {
        let is_unchecked = |key: &Key| match *key {
            Key::InUse(stream) => self.streams[stream].is_unchecked(),
            Key::Unchecked => true,
            Key::Idle(_) | Key::Violated => false,
        };
        self.keys.iter().filter(move |(_, key)| is_unchecked(key)).map(|(name, _)| name.as_str())
    }
}

#[cfg(test)]
mod tests {
    use stateright::semantics::SequentialSpec;

    use super::*;
    use crate::history::{Completion, Op, Reply};
    use crate::model::Register;

    fn invoke(time: Time, process: u32, op: Op) -> Event {
        Event::Invoke { time, process: ProcessId(process), node: None, op }
    }

    fn ok(time: Time, process: u32, reply: Reply) -> Event {
        Event::Complete { time, process: ProcessId(process), completion: Completion::Ok(reply) }
    }

    #[test]
    fn idle_keys_need_only_a_value_and_are_still_checked() {
        let mut checker = StreamChecker::new();
        let name = |key: u64| format!("k{key}");
        let mut time = 0;
        let mut perform = |checker: &mut StreamChecker, op: Op, reply: Reply| {
            time += 2;
            assert_eq!(checker.on_event(&invoke(time - 1, 0, op)), None);
            checker.on_event(&ok(time, 0, reply))
        };
        let keys = 20_000;
        for key in 0..keys {
            for value in [1, 2] {
                let found = perform(&mut checker, Op::Write { key: name(key), value }, Reply::Write);
                assert_eq!(found, None);
            }
        }
        assert!(checker.streams.len() <= STREAMS_MIN, "{} streams", checker.streams.len());
        for key in 0..keys {
            // Read every key once. Most reads return the last value, 2. For every thousandth key, the read returns the
            // overwritten value 1, which is a violation.
            let value = if key % 1_000 == 0 { 1 } else { 2 };
            let found =
                perform(&mut checker, Op::Read { key: name(key) }, Reply::Read { value: Some(value) });
            assert_eq!(found.is_some(), value == 1, "{key}");
        }
    }

    /// Compares two checkers on random histories, some of which have violations. One checker removes idle streams
    /// before every event, and the other checker never removes them. Both checkers must report a violation at the same
    /// event.
    #[test]
    fn removing_idle_streams_does_not_change_the_verdict() {
        let mut violated = 0;
        for seed in 0..5_000_u64 {
            let mut state = seed;
            let mut draw = |limit: u64| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                (state >> 33) % limit
            };
            let (mut keeping, mut removing) = (StreamChecker::new(), StreamChecker::new());
            let mut register = Register::default();
            let mut before = register.clone();
            let mut open: [Option<Op>; 3] = [None, None, None];
            let mut time = 0;
            for value in 1..60 {
                // Some events have equal times, so their operations count as concurrent.
                time += draw(2);
                let client = draw(3) as usize;
                let key = "x".to_owned();
                let event = match open[client].take() {
                    None => {
                        let op = match (draw(3), register.value) {
                            (0, _) => Op::Write { key, value },
                            (1, Some(from)) => Op::Cas { key, from, to: value },
                            _ => Op::Read { key },
                        };
                        open[client] = Some(op.clone());
                        invoke(time, client as u32, op)
                    }
                    Some(op) => {
                        let is_stale = matches!(op, Op::Read { .. }) && draw(12) == 0;
                        let stale = before.clone().invoke(&op);
                        before = register.clone();
                        let reply = register.invoke(&op);
                        ok(time, client as u32, if is_stale { stale } else { reply })
                    }
                };
                let found = keeping.on_event(&event);
                removing.remove_idle_streams(time);
                let same = removing.on_event(&event);
                assert_eq!(found.is_some(), same.is_some(), "seed {seed} at {time}: {found:?}, {same:?}");
                if found.is_some() {
                    violated += 1;
                    break;
                }
            }
        }
        assert!(violated > 300, "only {violated} histories have a violation");
    }
}

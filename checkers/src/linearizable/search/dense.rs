//! The calls of one object in the form that the search engines use: sorted by invocation, with small integers
//! for states and values.
//!
//! The state of a register is the number of its value, so the engines compare states without hashing. The
//! states of other models are numbered when they first occur.

use std::cell::RefCell;
use std::collections::HashMap;

use super::reductions::{Reduction, Reductions};
use crate::model::{Held, Model, ModelCall, RegisterView};
use rustc_hash::FxBuildHasher;

/// The effect of a call on the register; `Opaque` if only the model can determine it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RegisterEffect {
    Read(u32),
    Differs(u32),
    Write(u32),
    Swap { from: u32, to: u32 },
    Opaque,
}

impl RegisterEffect {
    pub(super) fn writes(self) -> Option<u32> {
        match self {
            RegisterEffect::Write(value) | RegisterEffect::Swap { to: value, .. } => Some(value),
            RegisterEffect::Read(_) | RegisterEffect::Differs(_) | RegisterEffect::Opaque => None,
        }
    }

    pub(super) fn needs(self) -> Option<u32> {
        match self {
            RegisterEffect::Read(value) | RegisterEffect::Swap { from: value, .. } => Some(value),
            RegisterEffect::Differs(_) | RegisterEffect::Write(_) | RegisterEffect::Opaque => None,
        }
    }
}

/// The return time of a call that never returned.
pub(super) const NEVER: u64 = u64::MAX;

#[derive(Clone, Copy, Debug)]
pub(super) struct DenseCall {
    pub(super) effect: RegisterEffect,
    /// The position of the call in the caller's list of calls.
    pub(super) position: u32,
    /// The return time; [`NEVER`] if the call never returned.
    pub(super) returned: u64,
    pub(super) is_pure: bool,
}

impl DenseCall {
    pub(super) fn never_returned(&self) -> bool {
        self.returned == NEVER
    }
}

/// The number that identifies the initial state.
pub(super) const INITIAL: u32 = 0;

pub(super) struct Dense<'a, M: Model> {
    /// The calls that can affect the verdict, in the order of their invocations.
    pub(super) calls: Vec<DenseCall>,
    /// The invocations and returns of all calls, in time order. The number `2 * call` stands for the
    /// invocation of a call, and `2 * call + 1` for its return. If an invocation and a return have equal
    /// times, the invocation comes first, because calls with equal times are concurrent. The list contains no
    /// returns of calls that never returned.
    pub(super) events: Vec<u32>,
    /// The number of different values; 0 if the object is not a register.
    pub(super) values: usize,
    /// Whether any call is a failed compare-and-set that did not return the current value. Such a call
    /// requires only that the register does *not* hold the expected value.
    pub(super) has_differs: bool,
    /// The caller's list of calls, to which [`DenseCall::position`] refers.
    originals: &'a [ModelCall<M>],
    states: RefCell<States<M>>,
}

impl<'a, M: Model> Dense<'a, M> {
    pub(super) fn new(initial: &M, originals: &'a [ModelCall<M>], reductions: Reductions) -> Self {
        // Leave out calls that never returned and change nothing, because they do not restrict the order.
        let matters = |call: &ModelCall<M>| call.returned.is_some() || !M::is_pure(&call.op, None);
        let mut kept: Vec<u32> = (0..u32::try_from(originals.len())
            .expect("the number of calls fits in 32 bits"))
            .filter(|&position| matters(&originals[position as usize]))
            .collect();
        kept.sort_by_key(|&position| originals[position as usize].invoked);

        let mut values = ValueNumbers { ids: HashMap::default() };
        let held = initial.register_value();
        let mut is_register = held.is_some();
        values.id(held.flatten());
        let mut calls: Vec<DenseCall> = kept
            .into_iter()
            .map(|position| {
                let call = &originals[position as usize];
                let effect = values.effect(M::register_view(&call.op, call.ret.as_ref()));
                is_register &= effect != RegisterEffect::Opaque;
                DenseCall {
                    effect,
                    position,
                    returned: call.returned.unwrap_or(NEVER),
                    is_pure: call.returned.is_some() && M::is_pure(&call.op, call.ret.as_ref()),
                }
            })
            .collect();

        // A single opaque call means that the object cannot be treated as a register.
        if !is_register {
            calls.iter_mut().for_each(|call| call.effect = RegisterEffect::Opaque);
        }

        let has_differs = calls.iter().any(|call| matches!(call.effect, RegisterEffect::Differs(_)));
        let mut dense = Dense {
            events: Vec::new(),
            values: if is_register { values.ids.len() } else { 0 },
            has_differs,
            calls,
            originals,
            states: RefCell::new(States { ids: HashMap::new(), all: Vec::new() }),
        };
        dense.states.borrow_mut().intern(initial.clone());

        if reductions.has(Reduction::Unobservable) {
            dense.drop_unobservable(reductions);
        }
        dense.events = dense.in_time_order();
        dense
    }

    fn in_time_order(&self) -> Vec<u32> {
        let mut events: Vec<(u64, u32)> = Vec::with_capacity(2 * self.calls.len());
        for (index, call) in (0_u32..).zip(&self.calls) {
            // Double all times and add 1 to returns, so that invocations sort before returns at equal times.
            let doubled = |time: u64| time.saturating_mul(2);
            events.push((doubled(self.originals[call.position as usize].invoked), 2 * index));
            if !call.never_returned() {
                events.push((doubled(call.returned).saturating_add(1), 2 * index + 1));
            }
        }
        events.sort_unstable();
        events.into_iter().map(|(_, event)| event).collect()
    }

    /// Removes calls that never returned and write a value that no other call needs. A call needs a value if
    /// it observed the value, or if it is a compare-and-set that expects the value.
    ///
    /// Removing these calls is sound, because a valid order remains valid without a write whose value no
    /// other call needs. If a removed call is a compare-and-set, the value that it expected may no longer be
    /// needed either. So the function repeats the removal until nothing changes.
    ///
    /// If a failed compare-and-set did not return the current value, the function removes nothing. A removed
    /// value might be the reason why the compare-and-set failed.
    fn drop_unobservable(&mut self, reductions: Reductions) {
        if self.values == 0 || self.has_differs && !reductions.breaks(Reduction::Unobservable) {
            return;
        }

        let mut needed = vec![0_u32; self.values];
        for value in self.calls.iter().filter_map(|call| call.effect.needs()) {
            needed[value as usize] += 1;
        }

        loop {
            let before = self.calls.len();
            let mut no_longer_needed = Vec::new();
            self.calls.retain(|call| {
                let unneeded = |value: u32| needed[value as usize] == 0;
                let keep = !call.never_returned() || !call.effect.writes().is_some_and(unneeded);
                if !keep {
                    no_longer_needed.extend(call.effect.needs());
                }
                keep
            });

            for value in no_longer_needed {
                needed[value as usize] -= 1;
            }
            if self.calls.len() == before {
                return;
            }
        }
    }

    /// Returns the state after a call; `None` if the model does not allow the call in this state.
    pub(super) fn after(&self, state: u32, call: usize) -> Option<u32> {
        let DenseCall { effect, position, .. } = self.calls[call];
        match effect {
            RegisterEffect::Read(value) => (state == value).then_some(state),
            RegisterEffect::Differs(value) => (state != value).then_some(state),
            RegisterEffect::Write(value) => Some(value),
            RegisterEffect::Swap { from, to } if state == from => Some(to),
            // A compare-and-set that never returned may have had no effect. The search covers this case by
            // leaving the compare-and-set out of the order.
            RegisterEffect::Swap { .. } => None,
            RegisterEffect::Opaque => {
                self.states.borrow_mut().after(state, &self.originals[position as usize])
            }
        }
    }

    /// Returns the time at which a call was invoked.
    pub(super) fn invoked(&self, call: usize) -> u64 {
        self.originals[self.calls[call].position as usize].invoked
    }

    /// Returns the memory that the states of the model use, in bytes, without the memory of the calls.
    pub(super) fn state_bytes(&self) -> u64 {
        (self.states.borrow().all.len() * (2 * size_of::<M>() + 32)) as u64
    }

    /// Converts the index of each call to its position in the caller's list of calls.
    pub(super) fn positions(&self, calls: impl IntoIterator<Item = u32>) -> Vec<usize> {
        calls.into_iter().map(|call| self.calls[call as usize].position as usize).collect()
    }
}

struct ValueNumbers {
    ids: HashMap<Held, u32, FxBuildHasher>,
}

impl ValueNumbers {
    fn id(&mut self, held: Held) -> u32 {
        let fresh = u32::try_from(self.ids.len()).expect("the number of values fits in 32 bits");
        *self.ids.entry(held).or_insert(fresh)
    }

    fn effect(&mut self, view: RegisterView) -> RegisterEffect {
        match view {
            RegisterView::Read(held) => RegisterEffect::Read(self.id(held)),
            RegisterView::Differs(held) => RegisterEffect::Differs(self.id(held)),
            RegisterView::Write(value) => RegisterEffect::Write(self.id(Some(value))),
            RegisterView::Clear => RegisterEffect::Write(self.id(None)),
            RegisterView::Swap { from, to } => {
                RegisterEffect::Swap { from: self.id(Some(from)), to: self.id(Some(to)) }
            }
            RegisterView::Opaque => RegisterEffect::Opaque,
        }
    }
}

/// The states of the model that have occurred, each with a small number.
struct States<M> {
    ids: HashMap<M, u32>,
    all: Vec<M>,
}

impl<M: Model> States<M> {
    fn intern(&mut self, state: M) -> u32 {
        if let Some(&id) = self.ids.get(&state) {
            return id;
        }
        let id = u32::try_from(self.all.len()).expect("the budget ends a search before 2³² states");
        self.all.push(state.clone());
        self.ids.insert(state, id);
        id
    }

    fn after(&mut self, state: u32, call: &ModelCall<M>) -> Option<u32> {
        let mut after = self.all[state as usize].clone();
        match &call.ret {
            Some(ret) if !after.is_valid_step(&call.op, ret) => return None,
            Some(_) => {}
            None => after.apply_unknown(&call.op),
        }
        Some(self.intern(after))
    }
}

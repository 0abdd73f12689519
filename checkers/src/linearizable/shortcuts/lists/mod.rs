//! The shortcut for lists. If each element is appended or written only once, this check decides in nearly
//! linear time whether a history is linearizable. If elements repeat, [`repeated`] distinguishes their
//! occurrences. If this is not possible, the check has no verdict, and the search judges the list.
//!
//! The result of a read shows the order of all appends before the read. So the last element of a list
//! identifies the whole list, and the list is equivalent to a register that contains only the last element:
//!
//! - A read that returned a list is a read of its last element. The empty list has its own value.
//! - A write replaces the whole list, so it is a write of its element.
//! - An append whose element a read returned is a compare-and-set: it replaces the element before it by its
//!   own element.
//! - An append whose element no read returned is also a plain write. Until the next write of the list,
//!   neither a read nor an append whose element a read returned can follow. The same holds for a plain write
//!   of a value that no operation needs.
//!
//! [`zones`](super::zones) judges the register. Two cases have no equivalent register, but are always
//! violations: two reads returned the same element after different elements, and a read returned an element
//! that no operation wrote or that a write placed after another element.

mod repeated;

use std::collections::{BTreeMap, HashMap, HashSet};

use evidence::history::{Op, Reply, Value, Values};
use rustc_hash::FxBuildHasher;

use super::zones::{Zones, zones};
use crate::finding::Budget;
use crate::linearizable::replay::replay;
use crate::linearizable::search::reductions::Reductions;
use crate::linearizable::search::{SearchOutcome, search};
use crate::model::{List, Model, ModelCall, ObjectJudgement, Register};

/// Judges the calls of a list that is empty at the beginning. Returns `None` if the shortcut has no
/// verdict.
///
/// The replies in a core contain only the elements that the violation concerns. If `budget` is `None`, the
/// core is empty.
fn judge(calls: &[ModelCall<List>], budget: Option<Budget>) -> Option<ObjectJudgement<List>> {
    Some(match check(calls)? {
        Ok(order) => {
            assert!(replay(&List::default(), calls, &order), "the order of the register can be replayed");
            ObjectJudgement::Linearizable
        }
        Err(proof) => {
            let core = budget.map(|budget| core(calls, &proof, budget));
            ObjectJudgement::NotLinearizable(core.unwrap_or_default())
        }
    })
}

/// Returns a valid order of the calls, or the positions of the calls that prove a violation. Returns `None`
/// if the check has no verdict.
fn check(calls: &[ModelCall<List>]) -> Option<Result<Vec<usize>, Vec<usize>>> {
    let (writers, repeated) = writers(calls);
    if !repeated.is_empty() {
        return check(&repeated::label(calls, &repeated)?);
    }
    let places = match places(calls, &writers) {
        Ok(places) => places,
        Err(proof) => return Some(Err(proof)),
    };
    let register = Register { value: Some(EMPTY) };
    match zones(&register, &as_register(calls, &writers, &places)) {
        Zones::Linearizable(order) => Some(Ok(order)),
        Zones::NotLinearizable(mut proof) | Zones::Overwritten(mut proof) => {
            // The register contains the order of the appends, but only reads prove this order.
            let witnesses = proof.iter().filter_map(|&position| places.get(&element(&calls[position])?));
            let witnesses: Vec<usize> = witnesses.map(|place| place.read).collect();
            proof.extend(witnesses);
            Some(Err(proof))
        }
        Zones::NotApplicable => None,
    }
}

/// Returns the position of the last writer of each element, and the positions of all writers of each repeated
/// element.
fn writers(calls: &[ModelCall<List>]) -> (HashMap<Value, usize, FxBuildHasher>, BTreeMap<Value, Vec<usize>>) {
    let mut writers = HashMap::default();
    let mut repeated: BTreeMap<Value, Vec<usize>> = BTreeMap::new();
    for (position, call) in calls.iter().enumerate() {
        let Some(element) = element(call) else { continue };
        if let Some(other) = writers.insert(element, position) {
            repeated.entry(element).or_insert_with(|| vec![other]).push(position);
        }
    }
    (writers, repeated)
}

/// The value of the register if the list is empty. All other values are the positions of the writers, plus
/// one.
const EMPTY: u64 = 0;

/// The place of an element in a list.
struct ListPosition {
    /// The element before this element, if any.
    before: Option<Value>,
    /// The position of a read that returned this element.
    read: usize,
}

/// Returns the element that a call appends or writes.
fn element(call: &ModelCall<List>) -> Option<Value> {
    match call.op {
        Op::Append { value, .. } | Op::Write { value, .. } => Some(value),
        _ => None,
    }
}

/// Returns the list that a read returned.
fn result(call: &ModelCall<List>) -> Option<&[Value]> {
    match &call.ret {
        Some(Reply::ReadList { values }) => Some(values),
        _ => None,
    }
}

/// Returns the place of each element that a read returned. The error contains one or two reads that
/// contradict each other or the writers.
fn places(
    calls: &[ModelCall<List>],
    writers: &HashMap<Value, usize, FxBuildHasher>,
) -> Result<HashMap<Value, ListPosition, FxBuildHasher>, Vec<usize>> {
    // Only the longest result for each first element is examined element by element, because all other
    // results must be prefixes of a longest result.
    let mut longest: Vec<(&[Value], usize)> = Vec::new();
    let mut by_first: HashMap<Value, usize, FxBuildHasher> = HashMap::default();
    for (position, call) in calls.iter().enumerate() {
        let Some(values) = result(call) else { continue };
        let Some(&first) = values.first() else { continue };
        let index = *by_first.entry(first).or_insert(longest.len());
        match longest.get_mut(index) {
            None => longest.push((values, position)),
            Some((known, _)) if known.starts_with(values) => {}
            Some(entry) if values.starts_with(entry.0) => *entry = (values, position),
            Some((_, other)) => return Err(vec![*other, position]),
        }
    }

    let mut places: HashMap<Value, ListPosition, FxBuildHasher> = HashMap::default();
    for (values, read) in longest {
        let mut before = None;
        for &value in values {
            let writer = writers.get(&value).map(|&writer| &calls[writer].op);
            let is_possible = match writer {
                Some(Op::Write { .. }) => before.is_none(),
                Some(_) => true,
                None => false,
            };
            if !is_possible {
                return Err(vec![read]);
            }

            if let Some(other) = places.insert(value, ListPosition { before, read }) {
                return Err(vec![other.read, read]);
            }
            before = Some(value);
        }
    }

    Ok(places)
}

/// Converts the calls of the list to calls of the equivalent register.
fn as_register(
    calls: &[ModelCall<List>],
    writers: &HashMap<Value, usize, FxBuildHasher>,
    places: &HashMap<Value, ListPosition, FxBuildHasher>,
) -> Vec<ModelCall<Register>> {
    let state = |last: Option<Value>| last.map_or(EMPTY, |element| writers[&element] as u64 + 1);
    let key = String::new;

    let call = |call: &ModelCall<List>| {
        let (op, reply) = match call.op {
            Op::Append { value, .. } if places.contains_key(&value) => {
                let (from, to) = (state(places[&value].before), state(Some(value)));
                (Op::Cas { key: key(), from, to }, Reply::Swapped)
            }
            Op::Append { value, .. } | Op::Write { value, .. } => {
                (Op::Write { key: key(), value: state(Some(value)) }, Reply::Write)
            }
            _ => {
                let value = Some(state(result(call).and_then(<[Value]>::last).copied()));
                (Op::Read { key: key() }, Reply::Read { value })
            }
        };
        let ret = call.ret.is_some().then_some(reply);
        ModelCall { id: call.id, op, ret, invoked: call.invoked, returned: call.returned }
    };

    calls.iter().map(call).collect()
}

/// The maximum work to reduce a core, in calls and elements that are examined.
const WORK_MAX: usize = 10_000_000;

/// Reduces a proof to a small core.
///
/// If elements repeat, the function first reduces the proof with a unique label for each occurrence. The
/// result proves the violation only if it also has no valid order without the labels.
fn core(calls: &[ModelCall<List>], proof: &[usize], budget: Budget) -> Vec<ModelCall<List>> {
    let (_, repeated) = writers(calls);
    if !repeated.is_empty()
        && let Some(labelled) = repeated::label(calls, &repeated)
    {
        let pairs =
            labelled.iter().zip(calls).filter_map(|(label, call)| Some((element(label)?, element(call)?)));
        let originals: HashMap<Value, Value, FxBuildHasher> = pairs.collect();
        let mut core = reduce(&labelled, proof, budget);
        for call in &mut core {
            let original = |value: &mut Value| *value = *originals.get(value).unwrap_or(value);
            if let Op::Append { value, .. } | Op::Write { value, .. } = &mut call.op {
                original(value);
            }
            if let Some(Reply::ReadList { values }) = &mut call.ret {
                values.iter_mut().for_each(original);
            }
        }
        if is_illegal(&core) {
            return core;
        }
    }
    reduce(calls, proof, budget)
}

/// Leaves out reads, and elements together with the calls that write them, as long as the rest proves the
/// violation.
///
/// The writer of a repeated element may be known only because of calls that are not part of the proof. In
/// this case, the function starts with all calls.
fn reduce(calls: &[ModelCall<List>], proof: &[usize], budget: Budget) -> Vec<ModelCall<List>> {
    let mut elements: HashSet<Value> =
        proof.iter().filter_map(|&position| element(&calls[position])).collect();
    elements.extend(proof.iter().filter_map(|&position| result(&calls[position])).flatten());
    let is_relevant = |position: usize, call: &ModelCall<List>| match element(call) {
        Some(element) => elements.contains(&element),
        None => proof.contains(&position),
    };
    let relevant = calls.iter().enumerate().filter(|(position, call)| is_relevant(*position, call));
    let mut relevant = Relevant::from_calls(relevant.map(|(_, call)| call.clone()).collect());
    if !is_illegal(&relevant.calls) {
        relevant = Relevant::from_calls(calls.to_vec());
    }

    // Try to remove chunks of calls, and halve the size of the chunks until no single call can be removed.
    let mut kept: Vec<usize> = (0..relevant.calls.len()).collect();
    let mut core = relevant.calls.clone();
    let mut work = 0;
    let mut size = kept.len().div_ceil(2);
    loop {
        let before = kept.len();
        let mut start = 0;
        while start < kept.len() {
            if work > WORK_MAX || budget.is_stopped() {
                return core;
            }

            let end = kept.len().min(start + size);
            let rest = [&kept[..start], &kept[end..]].concat();
            let smaller = relevant.only(&rest);
            work += rest.len() + smaller.iter().filter_map(result).map(<[Value]>::len).sum::<usize>();
            if is_illegal(&smaller) {
                kept = rest;
                core = smaller;
            } else {
                start = end;
            }
        }

        if size > 1 {
            size = size.div_ceil(2);
        } else if kept.len() == before {
            return core;
        }
    }
}

/// If the shortcut has no verdict for a part of a proof, the search judges the part. These are the maximum
/// number of calls and the maximum number of configurations of this search.
const SEARCHED_MAX: usize = 20;
const CONFIGURATIONS_MAX: u64 = 300;

/// Returns whether the calls certainly have no valid order.
fn is_illegal(calls: &[ModelCall<List>]) -> bool {
    match check(calls) {
        Some(result) => result.is_err(),
        None if calls.len() > SEARCHED_MAX => false,
        None => {
            let budget = Budget { configurations: CONFIGURATIONS_MAX, ..Budget::default() };
            let searched = search(&List::default(), calls, budget, Reductions::ALL);
            matches!(searched.outcome, SearchOutcome::NotLinearizable(_))
        }
    }
}

/// The calls from which a core is chosen.
struct Relevant {
    calls: Vec<ModelCall<List>>,
    /// The position in `calls` of the last writer of each element. The other writers of a repeated element
    /// are kept or left out together with the last writer.
    writers: HashMap<Value, usize, FxBuildHasher>,
    /// The elements that a write placed at the beginning of the list.
    written: HashSet<Value>,
}

impl Relevant {
    fn from_calls(calls: Vec<ModelCall<List>>) -> Relevant {
        let writer = |(position, call): (usize, &ModelCall<List>)| Some((element(call)?, position));
        let writers = calls.iter().enumerate().filter_map(writer).collect();
        let written = calls.iter().filter(|call| matches!(call.op, Op::Write { .. })).filter_map(element);
        Relevant { writers, written: written.collect(), calls }
    }

    /// Returns only the calls at the given positions. The elements of all other calls are removed from the
    /// results of reads.
    ///
    /// If the calls of a list are linearizable, the returned calls are linearizable too. The only element
    /// that cannot be removed from a result is an element that a write placed at the beginning of the list.
    /// Without this write, the list would still contain older elements. So this function also returns the
    /// writes of such elements.
    fn only(&self, kept: &[usize]) -> Vec<ModelCall<List>> {
        let mut is_kept = vec![false; self.calls.len()];
        for &position in kept {
            is_kept[position] = true;
            let first = result(&self.calls[position]).and_then(<[Value]>::first);
            if let Some(&writer) =
                first.filter(|first| self.written.contains(first)).and_then(|first| self.writers.get(first))
            {
                is_kept[writer] = true;
            }
        }

        // Calls that write the same element are kept or left out together.
        for (position, call) in self.calls.iter().enumerate() {
            if let Some(element) = element(call) {
                is_kept[position] = is_kept[self.writers[&element]];
            }
        }

        let remains = |element: &Value| self.writers.get(element).is_none_or(|&writer| is_kept[writer]);
        let call = |call: &ModelCall<List>| {
            let mut call = call.clone();
            if let Some(Reply::ReadList { values }) = &mut call.ret {
                values.retain(remains);
            }
            call
        };
        self.calls.iter().zip(&is_kept).filter(|(_, is_kept)| **is_kept).map(|(kept, _)| call(kept)).collect()
    }
}

impl Model for List {
    fn is_pure(op: &Op, _ret: Option<&Reply>) -> bool {
        matches!(op, Op::Read { .. })
    }

    fn judge_without_search(
        &self,
        calls: &[ModelCall<List>],
        budget: Option<Budget>,
    ) -> Option<ObjectJudgement<List>> {
        if self.elements.is_empty() { judge(calls, budget) } else { None }
    }

    fn explain(&self, _op: &Op, ret: &Reply, shown: &Values) -> String {
        match ret {
            Reply::ReadList { values } => {
                format!("it saw {} while the list is {}", shown.list(values), shown.list(&self.elements))
            }
            _ => "the reply does not match the operation".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use stateright::semantics::SequentialSpec;

    use super::*;
    use crate::linearizable::tests::fuzz::{SeededRng, brute_force};
    use crate::model::Model;

    /// Generates a random history of concurrent clients. The function first generates a linearizable history
    /// and then changes the results of up to two reads.
    fn history(seed: u64, repeats: bool) -> Vec<ModelCall<List>> {
        let mut rng = SeededRng(seed << 16);
        let clients = 2 + rng.below(3) as usize;
        let operations = 3 + rng.below(5) as usize;
        let info_percent = [0, 20, 50][rng.below(3) as usize];
        let writes = rng.below(3);
        let mut list = List::default();
        let mut calls: Vec<ModelCall<List>> = Vec::new();
        // For each client, its open call, and the reply if the call has taken effect.
        let mut open: Vec<Option<(usize, Option<Reply>)>> = vec![None; clients];
        let mut lost: Vec<usize> = Vec::new();
        let mut time = 0;
        while calls.len() < operations || open.iter().any(Option::is_some) {
            time += u64::from(rng.below(4) > 0);
            if !lost.is_empty() && rng.below(4) == 0 {
                let late = lost.swap_remove(rng.below(lost.len() as u64) as usize);
                list.apply_unknown(&calls[late].op.clone());
            }
            let client = rng.below(clients as u64) as usize;
            open[client] = match open[client].take() {
                None if calls.len() < operations => {
                    let value = if repeats { rng.below(4) } else { calls.len() as u64 };
                    let key = String::new();
                    let op = match rng.below(6) {
                        0..=2 => Op::Read { key },
                        3 if writes > 0 => Op::Write { key, value },
                        _ => Op::Append { key, value },
                    };
                    calls.push(ModelCall { id: calls.len(), op, ret: None, invoked: time, returned: None });
                    Some((calls.len() - 1, None))
                }
                None => None,
                Some((call, None)) if rng.below(100) < info_percent => {
                    if rng.below(2) == 0 {
                        lost.push(call);
                    }
                    None
                }
                Some((call, None)) => Some((call, Some(list.invoke(&calls[call].op)))),
                Some((call, reply)) => {
                    calls[call].ret = reply;
                    calls[call].returned = Some(time);
                    None
                }
            };
        }
        for _ in 0..rng.below(3) {
            falsify(&mut calls, &mut rng);
        }
        calls
    }

    /// Replaces, removes, exchanges or adds an element in the result of a read.
    fn falsify(calls: &mut [ModelCall<List>], rng: &mut SeededRng) {
        let limit = calls.len() as u64;
        let other = rng.below(limit + 1);
        let Some(Reply::ReadList { values }) = &mut calls[rng.below(limit) as usize].ret else { return };
        let first = rng.below(limit) as usize;
        let second = rng.below(limit) as usize;
        match rng.below(4) {
            0 if first < values.len() => values[first] = other,
            1 if first < values.len() => drop(values.remove(first)),
            2 if first.max(second) < values.len() => values.swap(first, second),
            _ => values.push(other),
        }
    }

    /// Compares the verdict of the shortcut with the verdicts of brute force and of the search. Returns the
    /// number of histories that the shortcut found linearizable and not linearizable.
    fn compare(histories: u64, repeats: bool) -> (u32, u32) {
        let mut legal = 0;
        let mut illegal = 0;
        for seed in 0..histories {
            let calls = history(seed, repeats);
            let expected = brute_force(&List::default(), &calls);
            let searched = search(&List::default(), &calls, Budget::default(), Reductions::ALL).outcome;
            assert_eq!(matches!(searched, SearchOutcome::Linearizable(_)), expected, "{seed}: {calls:#?}");
            match judge(&calls, Some(Budget::default())) {
                Some(ObjectJudgement::Linearizable) => {
                    assert!(expected, "{seed}: {calls:#?}");
                    legal += 1;
                }
                Some(ObjectJudgement::NotLinearizable(core)) => {
                    assert!(!expected, "{seed}: {core:#?} of {calls:#?}");
                    assert!(!brute_force(&List::default(), &core), "{seed}: {core:#?} of {calls:#?}");
                    assert!(repeats || core.len() <= 6, "{seed}: {core:#?} of {calls:#?}");
                    illegal += 1;
                }
                Some(ObjectJudgement::Unknown { .. }) => panic!("the shortcut always has a verdict"),
                None => assert!(repeats, "{seed}: {calls:#?}"),
            }
        }
        (legal, illegal)
    }

    #[test]
    fn the_fast_check_is_exact_for_unique_elements() {
        let cases = crate::cases(100_000) as u32;
        let (legal, illegal) = compare(cases.into(), false);
        assert_eq!(legal + illegal, cases);
        assert!(legal > cases / 5 && illegal > cases / 5, "too one-sided: {legal} legal, {illegal} illegal");
    }

    #[test]
    fn the_fast_check_is_never_wrong_for_repeated_elements() {
        let cases = crate::cases(100_000) as u32;
        let (legal, illegal) = compare(cases.into(), true);
        assert!(
            legal > cases / 5 && illegal > cases / 5,
            "too few verdicts: {legal} legal, {illegal} illegal"
        );
    }
}

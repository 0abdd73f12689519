//! Distinguishes the occurrences of list elements that were appended or written more than once.
//!
//! If real time allows only one writer for each occurrence of a repeated element, the writers and their
//! occurrences get unique labels. The labels do not change the verdict, because each valid order of the calls
//! must use the same writers.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::{element, result};
use crate::model::{List, ModelCall};
use evidence::history::{Op, Reply, Value};
use rustc_hash::FxBuildHasher;

/// An occurrence of a repeated element in the results of reads.
struct RepeatedElement {
    /// The label of the first element of the list.
    first: Value,
    index: usize,
    /// The positions of the calls that can have written the element here.
    writers: Vec<usize>,
}

/// Returns the calls with unique elements. `repeated` contains the positions of the writers of each repeated
/// element. Returns `None` if an occurrence has several possible writers.
///
/// If an occurrence has no possible writer, the calls have no valid order. The occurrence then gets the label
/// of any writer, and the check of the labelled calls finds the violation.
pub(super) fn label(
    calls: &[ModelCall<List>],
    repeated: &BTreeMap<Value, Vec<usize>>,
) -> Option<Vec<ModelCall<List>>> {
    let mut labelled = calls.to_vec();
    let mut used: HashSet<Value, FxBuildHasher> = calls.iter().filter_map(element).collect();
    used.extend(calls.iter().filter_map(result).flatten());
    let mut unused = (0..=Value::MAX).rev().filter(|value| !used.contains(value));
    for &writer in repeated.values().flatten() {
        if let Op::Append { value, .. } | Op::Write { value, .. } = &mut labelled[writer].op {
            *value = unused.next()?;
        }
    }

    // All reads of a list that begins with the same element, by the label of this element.
    let mut lists: BTreeMap<Value, Vec<usize>> = BTreeMap::new();
    for (read, call) in calls.iter().enumerate() {
        let Some(&first) = result(call).and_then(<[Value]>::first) else { continue };
        let label = match repeated.get(&first) {
            None => first,
            Some(writers) => {
                let mut possible = writers.iter().filter(|&&writer| can_begin(calls, writer, call));
                let &writer = possible.next().unwrap_or(&writers[0]);
                if possible.next().is_some() {
                    return None;
                }
                element(&labelled[writer])?
            }
        };
        lists.entry(label).or_default().push(read);
    }
    let mut occurrences: BTreeMap<Value, Vec<RepeatedElement>> = BTreeMap::new();
    for (&first, reads) in &lists {
        let longest =
            reads.iter().filter_map(|&read| result(&calls[read])).max_by_key(|values| values.len())?;
        for (index, value) in longest.iter().enumerate().skip(1) {
            let Some(writers) = repeated.get(value) else { continue };
            let can_write = |writer: &usize| can_append(calls, *writer, reads, index);
            let writers = writers.iter().copied().filter(can_write).collect();
            occurrences.entry(*value).or_default().push(RepeatedElement { first, index, writers });
        }
    }
    let mut labels: HashMap<Value, Vec<(usize, Value, Value)>, FxBuildHasher> = HashMap::default();
    for (&value, occurrences) in &mut occurrences {
        assign(calls, &repeated[&value], occurrences)?;
        for RepeatedElement { first, index, writers } in occurrences {
            labels.entry(*first).or_default().push((*index, value, element(&labelled[writers[0]])?));
        }
    }
    for (first, reads) in lists {
        for read in reads {
            let Some(Reply::ReadList { values }) = &mut labelled[read].ret else { continue };
            values[0] = first;
            for &(index, value, label) in labels.get(&first).into_iter().flatten() {
                if let Some(element) = values.get_mut(index).filter(|element| **element == value) {
                    *element = label;
                }
            }
        }
    }
    Some(labelled)
}

/// Returns whether a call can have written the first element of the list that `read` returned. This is
/// impossible if a write of another list certainly came between the call and the read. An append is also
/// impossible after any write.
fn can_begin(calls: &[ModelCall<List>], writer: usize, read: &ModelCall<List>) -> bool {
    let call = &calls[writer];
    let is_append = matches!(call.op, Op::Append { .. });
    let precedes =
        |a: &ModelCall<List>, b: &ModelCall<List>| a.returned.is_some_and(|returned| returned < b.invoked);
    let prevents = |(position, other): (usize, &ModelCall<List>)| {
        position != writer
            && matches!(other.op, Op::Write { .. })
            && (precedes(call, other) && precedes(other, read) || is_append && precedes(other, call))
    };
    !precedes(read, call) && !calls.iter().enumerate().any(prevents)
}

/// Returns whether a call can have appended the element at `index`, according to the reads of the same list.
/// This is impossible if a read returned the element before the call began, or did not return the element
/// although the read began after the call had returned.
fn can_append(calls: &[ModelCall<List>], writer: usize, reads: &[usize], index: usize) -> bool {
    let call = &calls[writer];
    matches!(call.op, Op::Append { .. })
        && reads.iter().map(|&read| &calls[read]).all(|read| {
            if result(read).is_some_and(|values| values.len() > index) {
                read.returned >= Some(call.invoked)
            } else {
                call.returned.is_none_or(|returned| returned >= read.invoked)
            }
        })
}

/// Reduces the possible writers of each occurrence of an element to one. Returns `None` if several
/// assignments are possible.
fn assign(calls: &[ModelCall<List>], writers: &[usize], occurrences: &mut [RepeatedElement]) -> Option<()> {
    // If one list contains the elements of all writers, and no writer returned before an earlier one, the
    // writers are in the order of their invocations. In any other valid order, two of the writers can be
    // exchanged.
    let mut in_order = writers.to_vec();
    in_order.sort_by_key(|&writer| (calls[writer].invoked, calls[writer].returned.unwrap_or(u64::MAX)));
    let returns = in_order.iter().map(|&writer| calls[writer].returned.unwrap_or(u64::MAX));
    let is_same_list = occurrences.iter().all(|occurrence| occurrence.first == occurrences[0].first);
    if occurrences.len() == writers.len() && is_same_list && returns.is_sorted() {
        for (occurrence, &writer) in occurrences.iter_mut().zip(&in_order) {
            occurrence.writers = vec![writer];
        }
        return Some(());
    }

    // A writer that is the only candidate for one occurrence cannot have written another occurrence.
    for _ in 0..occurrences.len() {
        for index in 0..occurrences.len() {
            if let [writer] = occurrences[index].writers[..] {
                for (other, occurrence) in occurrences.iter_mut().enumerate() {
                    occurrence.writers.retain(|&candidate| other == index || candidate != writer);
                }
            }
        }
    }

    if occurrences.iter().any(|occurrence| occurrence.writers.is_empty()) {
        // The calls have no valid order, whatever the writers are.
        for occurrence in occurrences.iter_mut() {
            occurrence.writers.push(writers[0]);
            occurrence.writers.truncate(1);
        }
    }

    occurrences.iter().all(|occurrence| occurrence.writers.len() == 1).then_some(())
}

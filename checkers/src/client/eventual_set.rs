//! Judges a set that may return added elements late, but must not lose them.
//!
//! An element is in the set as soon as its addition or the first read of it has returned. An element is lost
//! if the last read does not return it although it was in the set before. Reads that miss an element earlier
//! are only stale:
//!
//! ```text
//! add 1  |---|
//! reads          |- {} -|  |- {1} -|  |- {1} -|      stale: 1 appeared late, and the summary has the delay
//! reads          |- {1} -|  |- {} -|  |- {} -|       lost
//! ```
//!
//! If a test marks its final reads, the system had time to exchange its data before them. Then every final
//! read must return all elements, not only the last read.
//!
//! Lost elements, elements that no operation added, and elements that occur twice in one read are violations.
//! The rules agree with Jepsen's `set-full` checker, except that Jepsen ignores elements that no
//! operation added.

use evidence::history::{History, Time, Value, Values, by_key};
use evidence::text::{count, seconds};

use crate::finding::{Finding, FindingBuilder, Opportunities, ViolationKind};
use crate::linearizable::shortcuts::set::{Elements, SetRead};
/// Checks that the sets of a history lose no element.
pub fn eventual_set(history: &History) -> Finding {
    let mut report = FindingBuilder::new(history);
    let mut reads = 0;
    let mut additions = 0;
    let mut delays: Vec<(Time, Value)> = Vec::new();

    for operations in by_key(history.operations()).into_values() {
        let set = Elements::new(history, &operations);
        reads += set.reads.len();
        additions += set.elements.iter().filter(|element| element.attempt.is_some()).count();

        set.check_origins(&mut report);
        if !operations.iter().any(|operation| operation.is_final)
            || set.reads.iter().any(|read| read.operation.is_final)
        {
            check_lost(&set, &mut report);
        } else {
            report.undecided("no final read returned, and other reads may lack elements");
        }
        delays.extend(delays_of_stable(&set));
    }

    let opportunities = if reads == 0 {
        Opportunities::new(reads, "no read returned a set")
    } else if additions == 0 {
        Opportunities::new(additions, "no element was added")
    } else {
        Opportunities::new(delays.len(), "no read returned an element")
    };

    let stale = delays.iter().filter(|(delay, _)| *delay > 0).count();
    report.checked("reads", reads);
    report.checked("elements", additions);
    report.checked("stable elements", delays.len());
    report.checked("stale elements", stale);

    let mut valid = format!("no element was lost; {} stayed in the set", count(delays.len(), "element"));
    if stale > 0 {
        valid.push_str(&format!(
            ", {stale} of them after stale reads; {}",
            quantiles(&mut delays, history.values())
        ));
    }
    report.finish("set-full", opportunities, &valid)
}

fn check_lost(set: &Elements<'_>, report: &mut FindingBuilder<'_>) {
    let values = report.history.values();
    let mut decisive: Vec<&SetRead<'_>> = set.reads.iter().filter(|read| read.operation.is_final).collect();
    let which = if decisive.is_empty() { "last" } else { "final" };
    if decisive.is_empty() {
        decisive.extend(set.reads.last());
    }
    for (read, missed) in set.missing(decisive) {
        let element = &set.elements[missed[0]];
        let proof: Vec<_> =
            element.proof().into_iter().chain(element.last_seen).chain([read.operation]).collect();
        report.checked("lost elements", missed.len());
        report.violation(ViolationKind::LostElement, &proof, &|| {
            let since = element.known_since().unwrap_or_default();
            vec![format!(
                "{}, the {which} read, lacks {}, although the set had contained {} for {}",
                read.operation.label(),
                values.and_more(element.value, missed.len()),
                values.show(element.value),
                seconds(read.invoked().saturating_sub(since))
            )]
        });
    }
}

/// Returns the elements that all reads returned from some time on. The delay is the time from the moment when
/// the element was in the set to the last read that did not return it.
fn delays_of_stable(set: &Elements<'_>) -> Vec<(Time, Value)> {
    // The invocation of the last read that did not return the element. Only elements that all later reads
    // returned are compared with a read, so the work is proportional to the size of the history.
    let mut last_absent: Vec<Option<Time>> = vec![None; set.elements.len()];
    let mut remaining: Vec<usize> = (0..set.elements.len()).collect();
    for read in set.reads.iter().rev() {
        remaining.retain(|position| {
            let is_present = read.elements.contains(*position);
            if !is_present {
                last_absent[*position] = Some(read.invoked());
            }
            is_present
        });
    }
    let stable = set.elements.iter().zip(last_absent).filter_map(|(element, absent)| {
        let known = element.known_since()?;
        let seen = element.last_seen?.invoked_at;
        (absent < Some(seen))
            .then(|| (absent.map_or(0, |absent| absent.saturating_sub(known)), element.value))
    });
    stable.collect()
}

/// Describes the time after which elements became visible.
fn quantiles(delays: &mut [(Time, Value)], values: &Values) -> String {
    delays.sort_unstable();
    let last = delays.len() - 1;
    let quantile = |percent: usize| seconds(delays[(delays.len() * percent / 100).min(last)].0);
    let (worst, element) = delays[last];
    format!(
        "delay {} (median), {} (95 %), {} (99 %), {} (maximum, element {})",
        quantile(50),
        quantile(95),
        quantile(99),
        seconds(worst),
        values.show(element)
    )
}

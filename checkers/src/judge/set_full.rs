//! Judges a set that may return added elements late, but must not lose them.
//!
//! An element is in the set as soon as its addition or the first read of it has returned. An element is lost if the last
//! read does not return it although it was in the set before. Reads that miss an element earlier are only stale:
//!
//! ```text
//! add 1  |---|
//! reads          |- {} -|  |- {1} -|  |- {1} -|      stale: 1 appeared late, and the summary contains the delay
//! reads          |- {1} -|  |- {} -|  |- {} -|       lost
//! ```
//!
//! If a test marks its final reads, the system had time to exchange its data before them. Then every final read must
//! return all elements, not only the last read.
//!
//! Lost elements, elements that no operation added, and elements that occur twice in one read are violations. The rules
//! agree with the checker `set-full` of Jepsen, except that Jepsen ignores elements that no operation added.

use super::elements::{Elements, Read, has_results};
use super::report::{Report, and_more, by_key, phrase};
use super::{ModelName, Question};
use crate::finding::Finding;
use crate::history::edn::Edn;
use crate::history::{Recording, Time};
use crate::text::{count, seconds};

pub(super) fn check(recording: &Recording, question: &Question) -> Finding {
    let has_results = has_results(recording);
    let mut report = Report::new(recording);
    let (mut reads, mut additions) = (0, 0);
    let mut delays: Vec<(Time, &Edn)> = Vec::new();
    for operations in by_key(recording).into_values() {
        let set = match Elements::of(&operations, question.initial(), has_results) {
            Ok(set) => set,
            Err(reason) => {
                report.undecided(reason);
                continue;
            }
        };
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
    if reads == 0 {
        report.undecided("no read returned a set, so there is nothing to check");
    } else if additions == 0 {
        report.undecided("no element was added, so there is nothing to check");
    } else if delays.is_empty() {
        report.undecided("no read returned an element, so there is nothing to check");
    }
    let stale = delays.iter().filter(|(delay, _)| *delay > 0).count();
    report.checked("reads", reads);
    report.checked("elements", additions);
    report.checked("stable elements", delays.len());
    report.checked("stale elements", stale);
    let mut valid = format!("no element was lost; {} stayed in the set", count(delays.len(), "element"));
    if stale > 0 {
        valid.push_str(&format!(", {stale} of them after stale reads; {}", quantiles(&mut delays)));
    }
    report.finding(ModelName::SetFull, valid)
}

fn check_lost(set: &Elements<'_>, report: &mut Report<'_>) {
    let mut decisive: Vec<&Read<'_>> = set.reads.iter().filter(|read| read.operation.is_final).collect();
    let which = if decisive.is_empty() { "last" } else { "final" };
    if decisive.is_empty() {
        decisive.extend(set.reads.last());
    }
    for (read, missed) in set.missing(decisive) {
        let element = &set.elements[missed[0]];
        let proof: Vec<_> =
            element.proof().into_iter().chain(element.last_seen).chain([read.operation]).collect();
        report.checked("lost elements", missed.len());
        report.anomaly("lost element", &proof, || {
            let since = element.known_since().unwrap_or_default();
            format!(
                "{}, the {which} read, lacks {}, although the set had contained {} for {}",
                phrase(read.operation),
                and_more(element.value, missed.len()),
                element.value.shown(),
                seconds(read.invoked().saturating_sub(since))
            )
        });
    }
}

/// Returns the elements that all reads returned from some time on. The delay is the time from the moment when the element
/// was in the set to the last read that did not return it.
fn delays_of_stable<'a>(set: &Elements<'a>) -> Vec<(Time, &'a Edn)> {
    // The invocation of the last read that did not return the element. Only elements that all later reads returned are
    // compared with a read, so the work is proportional to the size of the recording.
    let mut last_absent: Vec<Option<Time>> = vec![None; set.elements.len()];
    let mut remaining: Vec<usize> = (0..set.elements.len()).collect();
    for read in set.reads.iter().rev() {
        remaining.retain(|position| {
            let is_present = read.elements.binary_search(position).is_ok();
            if !is_present {
                last_absent[*position] = Some(read.invoked());
            }
            is_present
        });
    }
    let stable = set.elements.iter().zip(last_absent).filter_map(|(element, absent)| {
        let known = element.known_since()?;
        let seen = element.last_seen?.invoked.time;
        (absent < Some(seen))
            .then(|| (absent.map_or(0, |absent| absent.saturating_sub(known)), element.value))
    });
    stable.collect()
}

/// Describes the time after which elements became visible.
fn quantiles(delays: &mut [(Time, &Edn)]) -> String {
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
        element.shown()
    )
}

#[cfg(test)]
mod tests {
    use super::super::report::testing::{has_verdict, judged, violates};
    use super::*;
    use crate::finding::Verdict;

    const MODEL: ModelName = ModelName::SetFull;
    const ADD: &str = "0 invoke add 0 | 0 ok add 0 |";
    const EMPTY: &str = "1 invoke read | 1 ok read []";
    const FULL: &str = "1 invoke read | 1 ok read [0]";

    #[test]
    fn the_last_read_decides_whether_an_element_is_lost() {
        has_verdict(MODEL, &format!("{ADD}{EMPTY}|{FULL}"), Verdict::Valid);
        violates(MODEL, &format!("{ADD}{FULL}|{EMPTY}"), "lost element: p1's read, the last read, lacks 0");
        violates(MODEL, &format!("{ADD}{EMPTY}"), "lost element");
        let stale = judged(MODEL, &format!("{ADD}{EMPTY}|{FULL}"));
        assert_eq!((stale.checked["stale elements"], stale.checked["stable elements"]), (1, 1));
    }

    #[test]
    fn without_reads_or_additions_there_is_nothing_to_check() {
        for text in [ADD, EMPTY, "0 invoke add 0 | 1 invoke read | 1 ok read []", ""] {
            has_verdict(MODEL, text, Verdict::Unknown);
        }
    }

    #[test]
    fn elements_must_be_added_and_occur_once() {
        violates(MODEL, &format!("{ADD}{EMPTY} | 1 invoke read | 1 ok read [0 1]"), "element from nowhere");
        violates(MODEL, &format!("{ADD}1 invoke read | 1 ok read [0 0]"), "duplicate element");
    }

    #[test]
    fn each_final_read_returns_all_elements() {
        let read = |process: usize, mark: &str, value: &str| {
            format!(
                "{{:process {process}, :type :invoke, :f :read{mark}}}\n\
                 {{:process {process}, :type :ok, :f :read, :value {value}{mark}}}\n"
            )
        };
        let judged = |reads: &[String]| {
            let add = "{:process 0, :type :invoke, :f :add, :value 0}\n{:process 0, :type :ok, :f :add, :value 0}\n";
            let recording = Recording::parse(&format!("{add}{}", reads.concat()), "h").expect("a history");
            check(&recording, &Question::default()).verdict
        };
        let mark = ", :final? true";
        assert_eq!(judged(&[read(1, mark, "[]"), read(2, mark, "[0]")]), Verdict::Invalid);
        assert_eq!(judged(&[read(1, "", "[]"), read(2, mark, "[0]")]), Verdict::Valid);
    }
}

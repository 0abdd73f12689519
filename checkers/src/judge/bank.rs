//! Judges bank accounts: transfers move money between accounts, so the total of all balances never changes.
//!
//! A read returns all balances at one moment: as a map from accounts to balances, or as a list of balances. The expected
//! total is the one of the question. Without it, the reads are compared with each other, and can all be wrong in the same
//! way. An account without a row counts as empty, because some tests delete empty accounts. A row without a balance is an
//! anomaly.
//!
//! The clients of these tests do not overdraw accounts. So a negative balance shows that two transfers did not see each
//! other, unless the question allows negative balances.

use std::collections::{BTreeMap, BTreeSet};

use super::objects::name;
use super::report::{Report, by_key, integer, phrase};
use super::{ModelName, Question};
use crate::finding::Finding;
use crate::history::edn::Edn;
use crate::history::{RecordedOperation, Recording};
use crate::text::count;

pub(super) fn check(recording: &Recording, question: &Question) -> Finding {
    let mut report = Report::new(recording);
    let mut reads = 0;
    for operations in by_key(recording).into_values() {
        reads += check_bank(&operations, question, &mut report);
    }
    if reads == 0 {
        report.undecided("no read returned balances, so there is nothing to check");
    }
    report.checked("reads", reads);
    report.finding(ModelName::Bank, format!("all reads returned the same total ({})", count(reads, "read")))
}

/// A read of all accounts.
struct Read<'a> {
    operation: &'a RecordedOperation,
    total: i128,
    /// The first account with a negative balance, and the balance.
    negative: Option<(String, i128)>,
}

/// Checks one group of accounts. Returns the number of reads.
fn check_bank(operations: &[&RecordedOperation], question: &Question, report: &mut Report<'_>) -> usize {
    let mut reads: Vec<Read<'_>> = Vec::new();
    'reads: for &operation in operations.iter().filter(|operation| operation.function == "read") {
        let Some(reply) = operation.reply() else { continue };
        let Some(balances) = balances(reply) else {
            let line = operation.invoked.line;
            report.undecided(format!(
                "line {line}: the read returned {}, which are not balances",
                reply.shown()
            ));
            continue;
        };
        if let Some((account, _)) = balances.iter().find(|(_, balance)| **balance == Edn::Nil) {
            report.anomaly("missing balance", &[operation], || {
                format!("{} returned account {account} without a balance", phrase(operation))
            });
            continue;
        }
        let mut read = Read { operation, total: 0, negative: None };
        for (account, balance) in balances {
            let Some(amount) = integer(balance) else {
                let line = operation.invoked.line;
                report.undecided(format!("line {line}: the balance {} is not an integer", balance.shown()));
                continue 'reads;
            };
            read.total += amount;
            if amount < 0 {
                read.negative.get_or_insert((account, amount));
            }
        }
        reads.push(read);
    }
    let given = question.initial().and_then(integer);
    if let Some(expected) = given.or_else(|| first_total(&reads)) {
        check_totals(&reads, expected, operations, report);
        if given.is_none() && expected != 0 {
            report.undecided(format!(
                "all reads returned the total {expected}, but no operation deposited it; if the accounts began with this total, \
                 use --initial {expected}"
            ));
        }
    }
    check_accounts(&reads, operations, report);
    if !question.allows_negative_balances {
        check_negative(&reads, report);
    }
    reads.len()
}

/// Finds money in an account that only some reads contain, although no transfer can have created or deleted it.
fn check_accounts(reads: &[Read<'_>], operations: &[&RecordedOperation], report: &mut Report<'_>) {
    let ends = operations.iter().flat_map(|operation| ["from", "to"].map(|end| operation.request.get(end)));
    let named: BTreeSet<String> = ends.flatten().map(name).collect();
    // The number of reads that contain each account, and the first line in which it has money.
    let mut others: BTreeMap<String, (usize, Option<usize>)> = BTreeMap::new();
    for Read { operation, .. } in reads {
        let Some(Edn::Map(accounts)) = operation.reply() else { continue };
        for (account, balance) in accounts.iter().filter(|(account, _)| !named.contains(&name(account))) {
            let (seen, line) = others.entry(name(account)).or_default();
            *seen += 1;
            if *balance != Edn::Integer(0) {
                line.get_or_insert(operation.invoked.line);
            }
        }
    }
    let maps = reads.iter().filter(|read| matches!(read.operation.reply(), Some(Edn::Map(_)))).count();
    for (account, (seen, line)) in others {
        if let Some(line) = line.filter(|_| seen < maps) {
            report.undecided(format!(
                "line {line}: the read returned money in account {account}, which other reads lack and no transfer names"
            ));
        }
    }
}

/// Returns the balances with the names of their accounts.
fn balances(reply: &Edn) -> Option<Vec<(String, &Edn)>> {
    match reply {
        Edn::Map(accounts) => Some(accounts.iter().map(|(name, balance)| (name.shown(), balance)).collect()),
        Edn::Sequence(balances) => {
            Some(balances.iter().enumerate().map(|(number, balance)| (number.to_string(), balance)).collect())
        }
        _ => None,
    }
}

/// Returns the first total that several reads returned, because a single read can be wrong. If all totals differ, returns
/// the first one.
fn first_total(reads: &[Read<'_>]) -> Option<i128> {
    let mut seen: BTreeMap<i128, usize> = BTreeMap::new();
    for read in reads {
        *seen.entry(read.total).or_default() += 1;
    }
    let repeated = reads.iter().find(|read| seen[&read.total] > 1);
    repeated.or(reads.first()).map(|read| read.total)
}

/// Reports the first read of each wrong total.
fn check_totals(
    reads: &[Read<'_>],
    expected: i128,
    operations: &[&RecordedOperation],
    report: &mut Report<'_>,
) {
    let mut wrong: BTreeMap<i128, Vec<&Read<'_>>> = BTreeMap::new();
    for read in reads.iter().filter(|read| read.total != expected) {
        wrong.entry(read.total).or_default().push(read);
    }
    report.checked("reads with a wrong total", wrong.values().map(Vec::len).sum());
    let mut wrong: Vec<_> = wrong.into_values().collect();
    wrong.sort_by_key(|reads| reads[0].operation.invoked);
    for reads in wrong {
        let (operation, total) = (reads[0].operation, reads[0].total);
        let suspect =
            if report.is_full() { None } else { half_transfer(operation, total - expected, operations) };
        let proof: Vec<_> = suspect.into_iter().chain([operation]).collect();
        report.anomaly("wrong total", &proof, || {
            format!("the balances of {} add up to {total} instead of {expected}", phrase(operation))
        });
        if let Some(suspect) = suspect {
            report.explain(|| {
                let change = if total > expected { "deposit" } else { "withdrawal" };
                format!(
                    "the difference is explained if the read saw only the {change} of {}",
                    phrase(suspect)
                )
            });
        }
        if reads.len() > 1 {
            report.explain(|| format!("{} returned this total", count(reads.len(), "read")));
        }
    }
}

/// Returns the only transfer that was concurrent with the read and has the amount by which the total is wrong.
fn half_transfer<'a>(
    read: &RecordedOperation,
    difference: i128,
    operations: &[&'a RecordedOperation],
) -> Option<&'a RecordedOperation> {
    let mut suspects = operations.iter().copied().filter(|transfer| {
        transfer.function == "transfer"
            && transfer.request.get("amount").and_then(integer) == Some(difference.abs())
            && Some(transfer.invoked) < read.completed
            && transfer.returned().is_none_or(|returned| returned > read.invoked.time)
    });
    let suspect = suspects.next()?;
    suspects.next().is_none().then_some(suspect)
}

/// Reports the first read of each negative account.
fn check_negative(reads: &[Read<'_>], report: &mut Report<'_>) {
    let mut seen = BTreeSet::new();
    for Read { operation, negative, .. } in reads {
        let Some((account, balance)) = negative else { continue };
        if seen.insert(account) {
            report.anomaly("negative balance", &[operation], || {
                format!("{} returned the balance {balance} of account {account}", phrase(operation))
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::testing::{has_verdict, judged, judged_with, violates};
    use super::*;
    use crate::finding::Verdict;

    const MODEL: ModelName = ModelName::Bank;
    const READ: &str = "0 invoke read | 0 ok read {0 10, 1 0} |";

    #[test]
    fn all_reads_have_the_same_total() {
        let question = Question { initial: "10".parse().ok(), ..Question::default() };
        for balances in ["{0 3, 1 7}", "{0 10}", "[4 6]"] {
            let text = format!("{READ}0 invoke read | 0 ok read {balances}");
            assert_eq!(judged_with(MODEL, &text, &question).verdict, Verdict::Valid);
            assert!(judged(MODEL, &text).summary.ends_with("use --initial 10"));
        }
        has_verdict(MODEL, "0 invoke transfer {:from 0, :to 1, :amount 3}", Verdict::Unknown);
        has_verdict(MODEL, "0 invoke read | 0 ok read {0 1.5}", Verdict::Unknown);
        violates(
            MODEL,
            &format!("{READ}0 invoke read | 0 ok read {{0 7, 1 0}}"),
            "wrong total: the balances of p0's read add up to 7 instead of 10",
        );
        violates(MODEL, &format!("{READ}0 invoke read | 0 ok read {{0 10, 1 nil}}"), "missing balance");
    }

    #[test]
    fn a_concurrent_transfer_explains_the_difference() {
        let transfer = "1 invoke transfer {:from 0, :to 1, :amount 3} | 0 invoke read | 0 ok read {0 7, 1 0}";
        let finding = judged(MODEL, &format!("{READ}{READ}{transfer}"));
        let text = finding.anomalies[0].text.join("\n");
        assert!(text.contains("saw only the withdrawal of p1's transfer"), "{text}");
    }

    #[test]
    fn the_question_determines_the_total_and_allows_negative_balances() {
        let negative = "0 invoke read | 0 ok read {0 11, 1 -1}";
        violates(MODEL, negative, "negative balance: p0's read returned the balance -1 of account 1");
        let verdict = |initial: &str| {
            let question = Question {
                initial: initial.parse().ok(),
                allows_negative_balances: true,
                ..Question::default()
            };
            judged_with(MODEL, negative, &question).verdict
        };
        assert_eq!((verdict("10"), verdict("11")), (Verdict::Valid, Verdict::Invalid));
    }
}

//! Judges bank accounts: transfers move money between accounts, so the total of all balances never changes.
//!
//! A read returns all balances at one moment: as a map from accounts to balances, or as a list of balances. The expected
//! total is the one of the question. Without it, the reads are compared with each other, and can all be wrong in the same
//! way. An account without a row counts as empty, because some tests delete empty accounts. A row without a balance is an
//! anomaly.
//!
//! The clients of these tests do not overdraw accounts. So a negative balance shows that two transfers did not see each
//! other, unless the question allows negative balances.

use crate::workloads::RecordedValues;
use checkers::finding::{AnomalyKind, Finding, FindingBuilder, Opportunities};
use checkers::history::{Edn, History, Operation, by_key};
use checkers::text::count;
use std::collections::{BTreeMap, BTreeSet};

/// `total` is the total of all accounts at the beginning, if the user has named it.
pub(crate) fn check(history: &History, total: Option<i128>, allows_negative: bool) -> Finding {
    let mut report = FindingBuilder::new(history);
    let mut reads = 0;
    for operations in by_key(history.operations()).into_values() {
        reads += check_bank(&operations, total, allows_negative, &mut report);
    }
    let opportunities = Opportunities::new(reads, "no read returned balances");
    report.checked("reads", reads);
    report.finish(
        "bank",
        opportunities,
        &format!("all reads returned the same total ({})", count(reads, "read")),
    )
}

/// A read of all accounts.
struct BalanceRead<'a> {
    operation: &'a Operation,
    total: i128,
    /// The first account with a negative balance, and the balance.
    negative: Option<(String, i128)>,
}

/// Checks one group of accounts. Returns the number of reads.
fn check_bank(
    operations: &[&Operation],
    given: Option<i128>,
    allows_negative: bool,
    report: &mut FindingBuilder<'_>,
) -> usize {
    let mut reads: Vec<BalanceRead<'_>> = Vec::new();
    'reads: for &operation in operations.iter().filter(|operation| operation.op.name() == "read") {
        let Some(reply) = operation.result() else { continue };
        let Some(balances) = balances(reply) else {
            report.undecided_at(
                operation,
                &format!("the read returned {}, which are not balances", reply.shown()),
            );
            continue;
        };
        if let Some((account, _)) = balances.iter().find(|(_, balance)| **balance == Edn::Nil) {
            report.anomaly(AnomalyKind::MissingBalance, &[operation], &|| {
                vec![format!("{} returned account {account} without a balance", operation.label())]
            });
            continue;
        }
        let mut read = BalanceRead { operation, total: 0, negative: None };
        for (account, balance) in balances {
            let Some(amount) = balance.integer() else {
                report.undecided_at(operation, &format!("the balance {} is not an integer", balance.shown()));
                continue 'reads;
            };
            read.total += amount;
            if amount < 0 {
                read.negative.get_or_insert((account, amount));
            }
        }
        reads.push(read);
    }

    if let Some(expected) = given.or_else(|| first_total(&reads)) {
        check_totals(&reads, expected, operations, report);
        if given.is_none() && expected != 0 {
            report.undecided(&format!(
                "all reads returned the total {expected}, but no operation deposited it; if the accounts began with this total, \
                 use --initial {expected}"
            ));
        }
    }
    check_accounts(&reads, operations, report);
    if !allows_negative {
        check_negative(&reads, report);
    }
    reads.len()
}

/// Finds money in an account that only some reads contain, although no transfer can have created or deleted it.
fn check_accounts(reads: &[BalanceRead<'_>], operations: &[&Operation], report: &mut FindingBuilder<'_>) {
    let ends = operations.iter().flat_map(|operation| ["from", "to"].map(|end| operation.request().get(end)));
    let named: BTreeSet<String> = ends.flatten().map(Edn::name).collect();
    // The number of reads that contain each account, and the first one in which it has money.
    let mut others: BTreeMap<String, (usize, Option<&Operation>)> = BTreeMap::new();
    for BalanceRead { operation, .. } in reads {
        let Some(Edn::Map(accounts)) = operation.result() else { continue };
        for (account, balance) in accounts.iter().filter(|(account, _)| !named.contains(&account.name())) {
            let (seen, first) = others.entry(account.name()).or_default();
            *seen += 1;
            if *balance != Edn::Integer(0) {
                first.get_or_insert(*operation);
            }
        }
    }
    let maps = reads.iter().filter(|read| matches!(read.operation.result(), Some(Edn::Map(_)))).count();
    for (account, (seen, first)) in others {
        if let Some(read) = first.filter(|_| seen < maps) {
            report.undecided_at(read, &format!("the read returned money in account {account}, which other reads lack and no transfer names"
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
fn first_total(reads: &[BalanceRead<'_>]) -> Option<i128> {
    let mut seen: BTreeMap<i128, usize> = BTreeMap::new();
    for read in reads {
        *seen.entry(read.total).or_default() += 1;
    }
    let repeated = reads.iter().find(|read| seen[&read.total] > 1);
    repeated.or(reads.first()).map(|read| read.total)
}

/// Reports the first read of each wrong total.
fn check_totals(
    reads: &[BalanceRead<'_>],
    expected: i128,
    operations: &[&Operation],
    report: &mut FindingBuilder<'_>,
) {
    let mut wrong: BTreeMap<i128, Vec<&BalanceRead<'_>>> = BTreeMap::new();
    for read in reads.iter().filter(|read| read.total != expected) {
        wrong.entry(read.total).or_default().push(read);
    }
    report.checked("reads with a wrong total", wrong.values().map(Vec::len).sum());
    let mut wrong: Vec<_> = wrong.into_values().collect();
    wrong.sort_by_key(|reads| reads[0].operation.invoke_event);
    for reads in wrong {
        let (operation, total) = (reads[0].operation, reads[0].total);
        let suspect = if report.total() < EXPLAINED_MAX {
            half_transfer(operation, total - expected, operations)
        } else {
            None
        };
        let proof: Vec<_> = suspect.into_iter().chain([operation]).collect();
        report.anomaly(AnomalyKind::WrongTotal, &proof, &|| {
            let mut text = vec![format!(
                "the balances of {} add up to {total} instead of {expected}",
                operation.label()
            )];
            let change = if total > expected { "deposit" } else { "withdrawal" };
            let half = |suspect: &Operation| {
                format!(
                    "the difference is explained if the read saw only the {change} of {}",
                    suspect.label()
                )
            };
            text.extend(suspect.map(half));
            text.extend(
                (reads.len() > 1).then(|| format!("{} returned this total", count(reads.len(), "read"))),
            );
            text
        });
    }
}

/// The number of anomalies for which a transfer is searched that explains them.
const EXPLAINED_MAX: usize = 10;

/// Returns the only transfer that was concurrent with the read and has the amount by which the total is wrong.
fn half_transfer<'a>(
    read: &Operation,
    difference: i128,
    operations: &[&'a Operation],
) -> Option<&'a Operation> {
    let mut suspects = operations.iter().copied().filter(|transfer| {
        transfer.op.name() == "transfer"
            && transfer.request().get("amount").and_then(Edn::integer) == Some(difference.abs())
            && Some(transfer.invoke_event) < read.complete_event
            && transfer.returned().is_none_or(|returned| returned > read.invoked_at)
    });
    let suspect = suspects.next()?;
    suspects.next().is_none().then_some(suspect)
}

/// Reports the first read of each negative account.
fn check_negative(reads: &[BalanceRead<'_>], report: &mut FindingBuilder<'_>) {
    let mut seen = BTreeSet::new();
    for BalanceRead { operation, negative, .. } in reads {
        let Some((account, balance)) = negative else { continue };
        if seen.insert(account) {
            report.anomaly(AnomalyKind::NegativeBalance, &[operation], &|| {
                vec![format!("{} returned the balance {balance} of account {account}", operation.label())]
            });
        }
    }
}

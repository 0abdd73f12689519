//! Tries on a correct store all workloads that a search can draw.

use harness::workload::WORKLOADS;

use super::Checkout;

/// A search never draws these. Their violations are no bugs, or they check too little.
const NEVER_DRAWN: [&str; 3] = ["leased-lock", "locked-append", "writes"];

/// Requires that a run without faults is valid with each of the `supported` workloads, and that the system
/// refuses all others. Spaces separate the names.
#[track_caller]
pub(crate) fn assert_workloads(checkout: &Checkout, options: &str, supported: &str) {
    let supported: Vec<_> = supported.split_whitespace().collect();
    for name in WORKLOADS.iter().map(|workload| workload.name).filter(|name| !NEVER_DRAWN.contains(name)) {
        let status = if supported.contains(&name) { 0 } else { 254 };
        checkout
            .run(status, &format!("test {options} --workload {name} --mode stepped --faults none --seed 1"));
    }
}

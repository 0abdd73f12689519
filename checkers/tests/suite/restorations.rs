//! A restoration from a backup begins a new cluster, which is judged separately.

use history_checker::{LINEARIZABLE, Verdict};

use crate::story::Story;

/// Judges a register that is written before (1), during (2) and after (3) a backup, and read in both clusters.
fn verdict(old: &str, restored: &str) -> Verdict {
    let write = |at, value| format!("@{at} 0 invoke write x {value}\n0 ok write x {value}\n");
    let read = |value| format!("1 invoke read x\n1 ok read x {value}\n");
    let loss =
        "@4 fault lose-majority inject installed backup 1.9 2.5 n1\nfault lose-majority heal installed n1\n";
    let text = [write(1, 1), write(2, 2), write(3, 3), read(old), loss.to_owned(), read(restored)];
    let story = Story::read("restoration", &text.concat());
    history_checker::verdict(&history_checker::check(&[&LINEARIZABLE], &story.evidence, story.budget))
}

#[test]
fn a_restored_cluster_has_a_state_from_the_time_of_its_backup() {
    let verdicts = ["nil", "1", "2", "3"].map(|restored| verdict("3", restored));
    assert_eq!(verdicts, [Verdict::Invalid, Verdict::Valid, Verdict::Valid, Verdict::Invalid]);
}

#[test]
fn a_restoration_does_not_explain_a_stale_read_of_the_old_cluster() {
    assert_eq!(verdict("2", "2"), Verdict::Invalid);
}

//! Small histories with the levels that they satisfy and refute.

use checkers::transactions::boundary;
use checkers::{Budget, Finding, Verdict};
use evidence::level::Level;
use import::{CheckOptions, CheckOutcome, ModelName, Recording};

/// Reads a history in which each line contains a process and a transaction. The transactions follow each
/// other, except that those on the same line overlap.
fn recording(lines: &[&[(u32, &str)]]) -> String {
    let mut text = String::new();
    for line in lines {
        for kind in ["invoke", "ok"] {
            for (process, steps) in *line {
                let has_failed = steps.starts_with("failed ");
                let kind = if has_failed && kind == "ok" { "fail" } else { kind };
                let steps = steps.trim_start_matches("failed ");
                text += &format!("{{:process {process}, :type :{kind}, :f :txn, :value [{steps}]}}\n");
            }
        }
    }
    text
}

fn assess(text: &str, level: Level) -> CheckOutcome {
    let model = Some(ModelName::ListAppend);
    let level = Some(level);
    let recording = Recording::parse(text, "history").expect("a history");
    import::judge(recording, &CheckOptions { model, level, ..CheckOptions::default() })
        .expect("the options fit")
}

fn judge(text: &str, level: &str) -> Finding {
    assess(text, level.parse().expect("a level")).findings.remove(0)
}

fn levels(text: &str) -> Option<String> {
    let CheckOutcome { evidence, findings, .. } = assess(text, Level::STRICT_SERIALIZABLE);
    boundary(&evidence, &findings, Budget::default()).map(|levels| levels.to_string())
}

/// Checks that the first level is refuted and that the second one is satisfied.
fn is_between(lines: &[&[(u32, &str)]], refuted: &str, satisfied: &str) {
    let recording = recording(lines);
    let finding = judge(&recording, refuted);
    assert_eq!(finding.verdict(), Verdict::Invalid, "{refuted}: {finding:#?}");
    let finding = judge(&recording, satisfied);
    assert_eq!(finding.verdict(), Verdict::Valid, "{satisfied}: {finding:#?}");
}

#[test]
fn each_violation_refutes_its_level() {
    // A write skew.
    is_between(
        &[&[(0, "[:r a nil] [:append b 1]"), (1, "[:r b nil] [:append a 1]")]],
        "serializable",
        "snapshot-isolation",
    );
    // Two transactions append to the same empty list.
    is_between(
        &[&[(0, "[:r a nil] [:append a 1]"), (1, "[:r a nil] [:append a 2]")]],
        "parallel-snapshot-isolation",
        "strong-prefix",
    );
    // Two readers disagree about the order of independent writes.
    is_between(
        &[&[
            (0, "[:append a 1]"),
            (1, "[:append b 1]"),
            (2, "[:r a [1]] [:r b nil]"),
            (3, "[:r a nil] [:r b [1]]"),
        ]],
        "snapshot-isolation",
        "strong-session-parallel-snapshot-isolation",
    );
    // A reader sees half of a transaction.
    is_between(
        &[&[(0, "[:append a 1] [:append b 1]"), (1, "[:r a [1]] [:r b nil]")]],
        "read-atomic",
        "read-committed",
    );
    // The second read goes back to the state before the first one.
    is_between(
        &[&[(0, "[:append a 1]")], &[(1, "[:r a [1]]")], &[(1, "[:r a nil]")]],
        "monotonic-reads",
        "strong-session-read-committed",
    );
    // A reader sees a reply, but not the message.
    is_between(
        &[&[(0, "[:append a 1]")], &[(1, "[:r a [1]] [:append b 1]")], &[(2, "[:r a nil] [:r b [1]]")]],
        "writes-follow-reads",
        "pram",
    );
    is_between(
        &[&[(0, "failed [:append a 1]"), (1, "[:r a [1]]"), (2, "[:append a 2]")]],
        "read-committed",
        "read-uncommitted",
    );
    is_between(&[&[(0, "[:append a 1]")], &[(1, "[:r a []]")]], "strong-read-atomic", "serializable");
}

#[test]
fn a_transaction_never_reads_its_own_later_write() {
    let steps = "[:r a [7]] [:append a 7]";
    let finding = judge(&recording(&[&[(0, steps)]]), "read-committed");
    assert_eq!(finding.verdict(), Verdict::Invalid);
    assert!(finding.summary.starts_with("future read"), "{}", finding.summary);
}

#[test]
fn single_operations_are_transactions_with_one_step() {
    let text = r#"[{"process":0,"type":"invoke","f":"append","value":1},{"process":0,"type":"ok","f":"append","value":1},
        {"process":1,"type":"invoke","f":"read","value":null},{"process":1,"type":"ok","f":"read","value":null}]"#;
    let recording = text.to_owned();
    assert_eq!(judge(&recording, "serializable").verdict(), Verdict::Valid);
    assert_eq!(judge(&recording, "strict-serializable").verdict(), Verdict::Invalid);
}

#[test]
fn a_lost_update_is_found_although_no_read_shows_the_order() {
    let recording = recording(&[&[(0, "[:r a []] [:append a 1]"), (1, "[:r a []] [:append a 2]")]]);
    let violation = &judge(&recording, "snapshot-isolation").violations[0];
    assert_eq!(violation.title, "G-single (lost update)");
    assert!(violation.text.concat().contains("every other order"), "{violation:#?}");
}

#[test]
fn the_boundary_names_the_strongest_and_the_weakest_levels() {
    assert_eq!(levels(&recording(&[&[(0, "[:append a 1]")]])), None);
    assert_eq!(
        levels(&recording(&[&[(0, "[:r a []] [:append b 1]"), (1, "[:r b []] [:append a 1]")]]))
            .expect("a violation"),
        "refutes serializable and everything stronger; strong snapshot isolation still holds"
    );
}

#[test]
fn every_level_has_a_name_that_can_be_parsed() {
    for level in Level::all() {
        assert_eq!(level.name().parse(), Ok(level));
        assert!(!level.about().is_empty());
    }
    for alias in ["PL-3", "repeatable-read", "strong-serializable", "strong-session-PL-2", "consistent-view"]
    {
        assert!(alias.parse::<Level>().is_ok(), "{alias}");
    }
    let error = "chaos".parse::<Level>().expect_err("not a level").to_string();
    assert!(
        error.starts_with("`chaos` is not a consistency level; expected strict-serializable, "),
        "{error}"
    );
}

/// Lists of operations that are not well-formed transactions must not cause a panic.
#[test]
fn unusual_histories_are_judged() {
    for steps in [
        "",
        "[:r a]",
        "[:x a 1]",
        "7",
        "[:append a 1] [:w a 1]",
        "[:append a 1] [:append a 1] [:r a [1 1]]",
        "[:append a 1] [:r a nil]",
        "[:r a [1 1]]",
        "[:r a {}] [:w a []]",
        "[:w a 1] [:w a 1] [:r a 1]",
        "[:append a nil] [:r a [nil]]",
        "[:r nil nil] [:w nil nil]",
    ] {
        let recording = recording(&[&[(0, steps), (1, steps)], &[(0, steps)]]);
        for level in Level::all() {
            assert!(!assess(&recording, level).findings[0].summary.contains("panicked"), "{steps}");
        }
        levels(&recording);
    }
}

/// The search for a serial order stops at the stale read, and only the transactions around it are examined.
#[test]
fn a_stale_read_in_a_long_history_is_found() {
    let transaction = |at: usize| {
        let seen = if at == 1 || at == 5_000 { "" } else { "1" };
        recording(&[&[(0, &format!("[:r {} [{seen}]] [:append {at} 1]", at - 1))]])
    };
    let finding = judge(&(1..100_100).map(transaction).collect::<String>(), "strict-serializable");
    let violation = &finding.violations[0];
    assert!(violation.events.iter().all(|event| (9_997..=10_000).contains(&event.line)), "{finding:#?}");
    assert!(violation.text.concat().contains("around this violation"), "{finding:#?}");
}

//! Small histories with the levels that they satisfy and refute.

use checkers::transactions::{Level, boundary};
use checkers::{Budget, Finding, Verdict};
use history_import::{Assessment, ModelName, Question, Recording};

/// Reads a history in which each line contains a process and a transaction. The transactions follow each other, except
/// that those on the same line overlap.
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

fn assess(text: &str, level: Level, initial: &str) -> Assessment {
    let (model, level, initial) = (Some(ModelName::Registers), Some(level), initial.parse().ok());
    let recording = Recording::parse(text, "history").expect("a history");
    history_import::judge(recording, &Question { model, level, initial, ..Question::default() })
        .expect("the question fits")
}

fn judge(text: &str, level: &str) -> Finding {
    assess(text, level.parse().expect("a level"), "nil").findings.remove(0)
}

fn levels(text: &str) -> Option<String> {
    let Assessment { evidence, findings, .. } = assess(text, Level::STRICT_SERIALIZABLE, "nil");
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
fn each_anomaly_refutes_its_level() {
    // A write skew.
    is_between(
        &[&[(0, "[:r a nil] [:w b 1]"), (1, "[:r b nil] [:w a 1]")]],
        "serializable",
        "snapshot-isolation",
    );
    // Two transactions increase the same value.
    is_between(
        &[&[(0, "[:r a nil] [:w a 1]"), (1, "[:r a nil] [:w a 2]")]],
        "parallel-snapshot-isolation",
        "strong-prefix",
    );
    // Two readers disagree about the order of independent writes.
    is_between(
        &[&[(0, "[:w a 1]"), (1, "[:w b 1]"), (2, "[:r a 1] [:r b nil]"), (3, "[:r a nil] [:r b 1]")]],
        "snapshot-isolation",
        "strong-session-parallel-snapshot-isolation",
    );
    // A reader sees half of a transaction.
    is_between(&[&[(0, "[:w a 1] [:w b 1]"), (1, "[:r a 1] [:r b nil]")]], "read-atomic", "read-committed");
    // The second read goes back to the state before the first one.
    is_between(
        &[&[(0, "[:w a 1]")], &[(1, "[:r a 1]")], &[(1, "[:r a nil]")]],
        "monotonic-reads",
        "strong-session-read-committed",
    );
    // A reader sees a reply, but not the message.
    is_between(
        &[&[(0, "[:w a 1]")], &[(1, "[:r a 1] [:w b 1]")], &[(2, "[:r a nil] [:r b 1]")]],
        "writes-follow-reads",
        "pram",
    );
    is_between(&[&[(0, "failed [:append a 1]"), (1, "[:r a [1]]")]], "read-committed", "read-uncommitted");
    is_between(&[&[(0, "[:append a 1]")], &[(1, "[:r a []]")]], "strong-read-atomic", "serializable");
}

#[test]
fn a_transaction_never_reads_its_own_later_write() {
    for steps in ["[:r a [7]] [:append a 7]", "[:r a 7] [:w a 7]"] {
        let finding = judge(&recording(&[&[(0, steps)]]), "read-committed");
        assert_eq!(finding.verdict(), Verdict::Invalid);
        assert!(finding.summary.starts_with("future read"), "{}", finding.summary);
    }
}

#[test]
fn single_operations_are_transactions_with_one_step() {
    let text = r#"[{"process":0,"type":"invoke","f":"write","value":1},{"process":0,"type":"ok","f":"write","value":1},
        {"process":1,"type":"invoke","f":"read","value":null},{"process":1,"type":"ok","f":"read","value":null}]"#;
    let recording = text.to_owned();
    assert_eq!(judge(&recording, "serializable").verdict(), Verdict::Valid);
    assert_eq!(judge(&recording, "strict-serializable").verdict(), Verdict::Invalid);
}

#[test]
fn registers_begin_with_nil_or_the_given_value() {
    let zero = recording(&[&[(0, "[:r a 0]")], &[(0, "[:w a 1]")], &[(0, "[:r a 1]")]]);
    assert_eq!(judge(&zero, "strict-serializable").verdict(), Verdict::Invalid);
    let written_later = recording(&[&[(0, "[:r a 0]")], &[(0, "[:w a 0]")]]);
    assert_eq!(judge(&written_later, "strict-serializable").verdict(), Verdict::Invalid);
    assert_eq!(assess(&written_later, Level::STRICT_SERIALIZABLE, "0").verdict(), Verdict::Valid);
    let two = recording(&[&[(0, "[:r a 5]")], &[(0, "[:r a 6]")]]);
    assert!(judge(&two, "read-committed").summary.starts_with("value from nowhere"));
}

#[test]
fn a_contradiction_in_every_order_of_the_writes_is_explained() {
    let recording = recording(&[
        &[(0, "[:w a 1]"), (1, "[:w a 2]")],
        &[(2, "[:r a 1]")],
        &[(2, "[:r a 2]")],
        &[(2, "[:r a 1]")],
    ]);
    let finding = judge(&recording, "strict-serializable");
    assert_eq!(finding.verdict(), Verdict::Invalid);
    let text = finding.anomalies[0].text.join("\n");
    assert!(text.contains("contradiction 2: if 2 was written to a after 1: "), "{text}");
}

#[test]
fn the_boundary_names_the_strongest_and_the_weakest_levels() {
    assert_eq!(levels(&recording(&[&[(0, "[:w a 1]")]])), None);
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
            assert!(!assess(&recording, level, "nil").findings[0].summary.contains("panicked"), "{steps}");
        }
        levels(&recording);
    }
}

/// The search for a serial order stops at the stale read, and only the transactions around it are examined.
#[test]
fn a_stale_read_in_a_long_history_of_registers_is_found() {
    let history = |stale: usize| {
        let step = |at: usize| {
            format!("[:r {} {}] [:w {} {}]", at % 3, at - if at == stale { 30 } else { 0 }, at % 3, at + 3)
        };
        let first = recording(&[&[(0, "[:w 0 33] [:w 1 34] [:w 2 35]")]]);
        first + &(33..6_000).map(|at| recording(&[&[(0, &step(at))]])).collect::<String>()
    };
    assert_eq!(judge(&history(0), "strict-serializable").verdict(), Verdict::Valid);
    let finding = judge(&history(5_000), "strict-serializable");
    assert_eq!(finding.verdict(), Verdict::Invalid);
    assert!(
        finding.anomalies[0].events.iter().all(|event| (9_800..10_000).contains(&event.line)),
        "{finding:#?}"
    );
}

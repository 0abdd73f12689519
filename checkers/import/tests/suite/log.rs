//! The rules of logs in the manner of Kafka.

use checkers::Finding;
use history_import::{ModelName, Question, Recording};

fn check(text: &str) -> Finding {
    let question = Question { model: Some(ModelName::Log), ..Question::default() };
    history_import::judge(Recording::parse(text, "h").expect("a history"), &question)
        .expect("a question")
        .findings
        .remove(0)
}

/// Judges events of the form `process type function value`. Returns the verdict with the summary, and the places of the
/// first anomaly.
fn judge(events: &str) -> (String, Vec<usize>) {
    let event = |line: &str| {
        let mut words = line.trim().splitn(4, ' ');
        let mut word = || words.next().unwrap_or("nil").to_owned();
        format!("{{:process {}, :type :{}, :f :{}, :value {}}}\n", word(), word(), word(), word())
    };
    let text: String = events.trim().lines().map(event).collect();
    let finding = check(&text);
    let lines =
        finding.anomalies.first().map(|anomaly| anomaly.events.iter().map(|event| event.line).collect());
    (format!("{}: {}", finding.verdict(), finding.summary), lines.unwrap_or_default())
}

fn check_valid(events: &str) {
    let (summary, _) = judge(events);
    assert!(summary.starts_with("valid"), "{summary}\n{events}");
}

fn check_invalid(events: &str, expected: &str, lines: &[usize]) {
    let (summary, found) = judge(events);
    assert_eq!((summary.as_str(), &found[..]), (format!("invalid: {expected}").as_str(), lines), "{events}");
}

/// Process 9 sends the messages 1 to 5 to log x, at the offsets 10 to 50.
const SENDS: &str = "9 invoke send [[:send x 1] [:send x 2] [:send x 3] [:send x 4] [:send x 5]]
    9 ok send [[:send x [10 1]] [:send x [20 2]] [:send x [30 3]] [:send x [40 4]] [:send x [50 5]]]\n";

#[test]
fn a_message_before_a_polled_message_must_be_polled() {
    let sends = "0 invoke send [[:send x 1]]\n0 ok send [[:send x [5 1]]]\n1 invoke send [[:send x 2]]\n\
                 1 ok send [[:send x [7 2]]]\n";
    check_invalid(
        &format!("{sends} 2 invoke poll [[:poll]]\n2 ok poll [[:poll {{x [[7 2]]}}]]"),
        "lost write: 1 was sent to log x at offset 5, but no poll returned it",
        &[1, 2, 5, 6],
    );
    // The second message can be polled later.
    let polled = format!("{sends} 2 invoke poll [[:poll]]\n2 ok poll [[:poll {{x [[5 1]]}}]]");
    let expected = "valid: the polls of 2 messages in 1 log agree with the sends; 1 stored message not polled before the \
                    end";
    assert_eq!(judge(&polled).0, expected);
}

#[test]
fn an_unknown_send_is_stored_if_another_message_of_it_was_polled() {
    let unknown = "0 invoke send [[:send x 1] [:send y 2]]\n0 info send [[:send x 1] [:send y [0 2]]]\n\
                   1 invoke send [[:send y 3]]\n1 ok send [[:send y [1 3]]]\n2 invoke poll [[:poll]]\n";
    check_valid(&format!("{unknown} 2 ok poll [[:poll {{y [[1 3]]}}]]"));
    check_invalid(
        &format!("{unknown} 2 ok poll [[:poll {{y [[1 3]], x [[0 1]]}}]]"),
        "lost write: 2 was sent to log y at offset 0, but no poll returned it",
        &[1, 2, 5, 6],
    );
}

#[test]
fn each_offset_has_one_message() {
    let sends = |outcome| {
        format!(
            "0 invoke send [[:send x 1]]\n0 {outcome} send [[:send x [5 1]]]\n1 invoke send [[:send x 2]]\n\
             1 ok send [[:send x [5 2]]]\n2 invoke poll [[:poll]]\n2 ok poll [[:poll {{x [[5 2]]}}]]"
        )
    };
    // A send with an unknown outcome may have had no effect.
    check_valid(&sends("info"));
    check_invalid(
        &sends("ok"),
        "several messages at one offset: log x has 2 messages at offset 5: 1, 2 (and 1 more)",
        &[1, 2, 3, 4],
    );
}

#[test]
fn each_message_has_one_offset() {
    let history = |offset| {
        format!(
            "0 invoke send [[:send x 1]]\n0 ok send [[:send x [5 1]]]\n1 invoke poll [[:poll]]\n\
             1 ok poll [[:poll {{x [[{offset} 1]]}}]]"
        )
    };
    check_valid(&history(5));
    check_invalid(&history(8), "duplicate message: log x contains 1 at 2 offsets: 5, 8", &[1, 2, 3, 4]);
}

#[test]
fn polled_messages_were_sent() {
    let history = |send: &str| format!("{send}\n1 invoke poll [[:poll]]\n1 ok poll [[:poll {{x [[5 1]]}}]]");
    check_valid(&history("0 invoke send [[:send x 1]]"));
    check_invalid(
        &history("0 invoke send [[:send x 1]]\n0 fail send [[:send x 1]]"),
        "aborted read: p1 polled 1 (offset 5) from log x, but the send had failed",
        &[1, 2, 3, 4],
    );
    check_invalid(
        &history("0 invoke send [[:send y 1]]"),
        "message that was never sent: p1 polled 1 (offset 5) from log x, but no client sent it",
        &[2, 3],
    );
    let later = format!("{}\n0 invoke send [[:send x 1]]", history("0 invoke crash"));
    check_invalid(
        &later,
        "message polled before it was sent: p1 polled 1 (offset 5) from log x, but it was sent only later",
        &[2, 3, 4],
    );
}

#[test]
fn uncommitted_messages_are_invisible() {
    check_invalid(
        "0 invoke txn [[:send x 1] [:poll]]\n0 ok txn [[:send x [5 1]] [:poll {x [[5 1]]}]]",
        "read of an uncommitted message: p0 polled 1 (offset 5) from log x, in the same transaction that sent it",
        &[1, 2],
    );
    let mutual = |polled: &str| {
        format!(
            "0 invoke txn [[:send x 1] [:poll]]\n1 invoke txn [[:send y 2] [:poll]]\n\
             0 ok txn [[:send x [0 1]] [:poll {{y [[0 2]]}}]]\n1 ok txn [[:send y [0 2]] [:poll {polled}]]"
        )
    };
    check_valid(&mutual("{}"));
    let (summary, lines) = judge(&mutual("{x [[0 1]]}"));
    assert!(summary.starts_with("invalid: circular reads: a transaction of p0 and one of p1"), "{summary}");
    assert_eq!(lines, [1, 2, 3, 4]);
}

#[test]
fn polls_return_messages_in_order_without_gaps() {
    let history = |first: &str, second: &str| {
        format!(
            "{SENDS} 1 invoke poll [[:poll]]\n1 ok poll [[:poll {{x [{first}]}}]]\n3 invoke poll [[:poll]]\n\
             3 ok poll [[:poll {{x [[10 1] [20 2] [30 3] [40 4] [50 5]]}}]]\n1 invoke poll [[:poll]]\n\
             1 ok poll [[:poll {{x [{second}]}}]]"
        )
    };
    check_valid(&history("[10 1] [20 2]", "[30 3] [40 4] [50 5]"));
    check_invalid(
        &history("[10 1]", "[40 4]"),
        "skipped messages: p1 polled 1 (offset 10) and then 4 (offset 40) from log x, but not 2 (offset 20), 3 (offset 30)",
        &[3, 4, 7, 8],
    );
    check_invalid(
        &history("[10 1] [30 3]", "[40 4]"),
        "skipped messages: p1 polled 1 (offset 10) and then 3 (offset 30) from log x, but not 2 (offset 20)",
        &[3, 4],
    );
    check_invalid(
        &history("[20 2]", "[20 2]"),
        "messages polled out of order: p1 polled 2 (offset 20) and then 2 (offset 20) from log x, again",
        &[3, 4, 7, 8],
    );
    check_invalid(
        &history("[20 2] [10 1]", ""),
        "messages polled out of order: p1 polled 2 (offset 20) and then 1 (offset 10) from log x, against the order of \
         their offsets",
        &[3, 4],
    );
}

#[test]
fn an_assignment_without_the_log_allows_any_position() {
    let history = |assign: &str| {
        format!(
            "{SENDS} 1 invoke poll [[:poll]]\n1 ok poll [[:poll {{x [[10 1] [20 2] [30 3] [40 4] [50 5]]}}]]\n{assign}\n\
             1 invoke poll [[:poll]]\n1 ok poll [[:poll {{x [[20 2] [30 3]]}}]]"
        )
    };
    check_valid(&history("1 invoke assign [y]\n1 ok assign [y]"));
    check_valid(&history("1 invoke crash\n1 info crash"));
    // After a subscription, the system can move logs between clients at any time.
    check_valid(&history("2 invoke subscribe [x y]\n2 ok subscribe [x y]"));
    assert!(judge(&history("1 invoke assign [x y]\n1 ok assign [x y]")).0.contains("out of order"));
    assert!(judge(&history("1 invoke assign [y]\n1 fail assign [y]")).0.contains("out of order"));
}

#[test]
fn after_an_aborted_transaction_the_client_polls_the_same_messages_again() {
    let history = |last: &str| {
        format!(
            "{SENDS} 1 invoke txn [[:poll]]\n1 ok txn [[:poll {{x [[10 1]]}}]]\n1 invoke txn [[:poll]]\n\
             1 fail txn [[:poll {{x [[20 2] [30 3]]}}]]\n1 invoke txn [[:poll]]\n1 ok txn [[:poll {{x [{last}]}}]]"
        )
    };
    check_valid(&history("[20 2]"));
    assert!(judge(&history("[40 4]")).0.starts_with("invalid: skipped messages"));
}

#[test]
fn sends_of_a_client_keep_their_order() {
    let history = |first, second| {
        format!(
            "0 invoke send [[:send x 1]]\n0 ok send [[:send x [{first} 1]]]\n0 invoke send [[:send x 2]]\n\
             0 ok send [[:send x [{second} 2]]]\n1 invoke poll [[:poll]]\n1 ok poll [[:poll {{x []}}]]"
        )
    };
    assert!(judge(&history(1, 5)).0.starts_with("unknown: no poll returned a message"));
    check_invalid(
        &history(5, 1),
        "sends out of order: p0 sent 1 (offset 5) and then 2 (offset 1) to log x, but their offsets have another order",
        &[1, 2, 3, 4],
    );
}

#[test]
fn json_names_logs_by_strings() {
    let text = r#"{"process": 0, "type": "invoke", "f": "send", "value": [["send", 7, 1]]}
        {"process": 0, "type": "ok", "f": "send", "value": [["send", 7, [0, 1]]]}
        {"process": 0, "type": "invoke", "f": "poll", "value": [["poll"]]}
        {"process": 0, "type": "ok", "f": "poll", "value": [["poll", {"7": [[0, 1]]}]]}"#;
    let finding = check(text);
    assert_eq!(finding.summary, "the polls of 1 message in 1 log agree with the sends");
}

#[test]
fn values_of_any_shape_are_judged_or_rejected() {
    let huge = i128::MAX;
    check_valid(&format!(
        "0 invoke send [[:send [] {{}}]]\n0 ok send [[:send [] [{huge} {{}}]]]\n1 invoke poll [[:poll]]\n\
         1 ok poll [[:poll {{[] [[{huge} {{}}]]}}]]"
    ));
    for value in [
        "5",
        "[5]",
        "[[]]",
        "[[:send]]",
        "[[:send x]]",
        "[[:poll 5]]",
        "[[:poll {x 5}]]",
        "[[:poll {x [5]}]]",
    ] {
        let (summary, _) = judge(&format!("0 invoke poll [[:poll]]\n0 ok poll {value}"));
        assert!(summary.contains("line 1: the value"), "{summary}");
    }
}

//! Small histories for each rule of each model.

use checkers::{Finding, Verdict};
use import::{CheckOptions, MODELS, ModelName, Recording, judge};

/// Reads a history in which each line is a process, the type of an event, and an operation with its value:
/// `0 ok read [1 2]`. Several events can share a line if they are separated by `|`.
fn recording(text: &str) -> Recording {
    let events = text.split(['\n', '|']).map(str::trim).filter(|event| !event.is_empty());
    let line = |event: &str| {
        let mut words = event.splitn(4, ' ');
        let mut word = || words.next().unwrap_or_default();
        format!("{} :{} :{} {}\n", word(), word(), word(), word())
    };
    Recording::parse(&events.map(line).collect::<String>(), "h").expect("a history")
}

/// Judges a history by a model.
fn judged(model: ModelName, text: &str) -> Finding {
    judged_with(model, text, &CheckOptions::default())
}

fn judged_with(model: ModelName, text: &str, options: &CheckOptions) -> Finding {
    check(recording(text), model, options)
}

/// Checks that a history violates the model, and that the summary contains the given text.
#[track_caller]
fn violates(model: ModelName, text: &str, summary: &str) {
    let finding = judged(model, text);
    assert!(finding.verdict() == Verdict::Invalid && finding.summary.contains(summary), "{finding:#?}");
}

#[track_caller]
fn has_verdict(model: ModelName, text: &str, verdict: Verdict) {
    let finding = judged(model, text);
    assert_eq!(finding.verdict(), verdict, "{finding:#?}");
}

fn check(recording: Recording, model: ModelName, options: &CheckOptions) -> Finding {
    judge(recording, &CheckOptions { model: Some(model), ..options.clone() })
        .expect("the options fit")
        .findings
        .remove(0)
}

mod set {
    use super::*;

    const ADD_1: &str = "0 invoke add 1 | 0 ok add 1 |";

    #[test]
    fn reads_return_the_elements_in_the_order_of_their_additions() {
        for valid in [
            "1 invoke read | 1 ok read [1] | 1 invoke read | 1 ok read [1]",
            "1 invoke read | 1 ok read [1] | 0 invoke add 2 | 1 invoke read | 1 ok read [2 1] | 0 info add 2",
            "0 invoke add 2 | 1 invoke read | 1 ok read [1] | 0 fail add 2",
            "0 invoke write 2 | 1 invoke read | 0 ok write 2 | 1 ok read #{1}",
        ] {
            has_verdict(ModelName::Set, &format!("{ADD_1}{valid}"), Verdict::Valid);
        }
        has_verdict(ModelName::Set, "0 invoke read | 0 invoke add 1 | 0 ok read nil", Verdict::Unknown);
    }

    #[test]
    fn each_rule_finds_its_violation() {
        for (text, summary) in [
            (
                "1 invoke read | 1 ok read []",
                "lost element: p1's read and all later reads lack 1, although the set had contained 1",
            ),
            ("1 invoke read | 1 ok read [] | 1 invoke read | 1 ok read [1]", "stale read: p1's read lacks 1"),
            ("1 invoke read | 1 ok read [1 1]", "duplicate element: p1's read returned 1 more than once"),
            (
                "1 invoke read | 1 ok read [1] | 1 invoke read | 1 ok read [1 7]",
                "element from nowhere: p1's read returned 7",
            ),
            (
                "0 invoke add 2 | 0 fail add 2 | 1 invoke read | 1 ok read [1 2]",
                "failed addition: p1's read returned 2",
            ),
            (
                "1 invoke read | 1 ok read [1 2] | 0 invoke add 2 | 0 ok add 2 | 1 invoke read | 1 ok read [1]",
                "read from the future",
            ),
            (
                "1 invoke read | 2 invoke read | 0 invoke add 2 | 3 invoke add 3 | 1 ok read [1 2] | 2 ok read [1 3]",
                "contradicting reads: p1's read returned 2 without 3, and p2's read returned 3 without 2",
            ),
            (
                "1 invoke read | 0 invoke add 2 | 0 ok add 2 | 0 invoke add 3 | 0 ok add 3 | 1 ok read [1 3]",
                "additions out of order: p1's read returned 3 without 2",
            ),
        ] {
            violates(ModelName::Set, &format!("{ADD_1}{text}"), summary);
        }
    }

    #[test]
    fn every_read_returns_the_initial_elements() {
        let text =
            "0 invoke add 1 | 1 invoke read | 1 ok read [7] | 0 ok add 1 | 1 invoke read | 1 ok read [7 1]";
        let verdict = |initial: Option<&str>| {
            let options = CheckOptions {
                initial: initial.map(|text| text.parse().expect("a value")),
                ..CheckOptions::default()
            };
            judged_with(ModelName::Set, text, &options).verdict()
        };
        assert_eq!(verdict(None), Verdict::Unknown);
        assert_eq!(verdict(Some("[7]")), Verdict::Valid);
        assert_eq!(verdict(Some("[]")), Verdict::Invalid);
        assert_eq!(verdict(Some("[7 8]")), Verdict::Invalid);
    }
}

mod set_full {
    use super::*;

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
        for text in [ADD, EMPTY, "0 invoke add 0 | 1 invoke read | 1 ok read []"] {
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
            check(recording, MODEL, &CheckOptions::default()).verdict()
        };
        let mark = ", :final? true";
        assert_eq!(judged(&[read(1, mark, "[]"), read(2, mark, "[0]")]), Verdict::Invalid);
        assert_eq!(judged(&[read(1, "", "[]"), read(2, mark, "[0]")]), Verdict::Valid);
    }
}

mod fifo_queue {
    use super::*;

    const MODEL: ModelName = ModelName::FifoQueue;
    const ENQUEUE: &str = "0 invoke enqueue 1 | 0 ok enqueue 1 | 0 invoke enqueue 2 | 0 ok enqueue 2 |";

    #[test]
    fn elements_come_out_in_the_order_of_their_enqueues() {
        for valid in [
            "1 invoke dequeue | 1 ok dequeue 1 | 1 invoke dequeue | 1 ok dequeue 2 | 1 invoke dequeue | 1 ok dequeue nil",
            "1 invoke dequeue | 2 invoke dequeue | 1 ok dequeue 2 | 2 ok dequeue 1",
            "1 invoke dequeue | 2 invoke dequeue | 1 ok dequeue 2 | 2 info dequeue",
            "0 invoke enqueue 1 | 1 invoke dequeue | 1 ok dequeue 1 | 1 invoke dequeue | 1 ok dequeue 2",
        ] {
            has_verdict(MODEL, &format!("{ENQUEUE}{valid}"), Verdict::Valid);
        }
    }

    #[test]
    fn each_rule_finds_its_violation() {
        for (text, summary) in [
            ("1 ok dequeue 2 | 1 invoke dequeue | 1 ok dequeue 1", "wrong order: 1 was enqueued before 2"),
            ("1 ok dequeue 2 | 1 invoke dequeue | 1 info dequeue", "lost element: 1 was enqueued before 2"),
            ("1 ok dequeue 1 | 1 invoke dequeue | 1 ok dequeue 1", "duplicate element"),
            ("1 ok dequeue nil", "queue not empty: p1's dequeue found the queue empty"),
        ] {
            violates(MODEL, &format!("{ENQUEUE}1 invoke dequeue | {text}"), summary);
        }
        let twice = "0 invoke enqueue 1 | 0 ok enqueue 1 | 1 invoke dequeue | 1 ok dequeue 2";
        violates(MODEL, &format!("{ENQUEUE}{twice}"), "not linearizable");
    }

    #[test]
    fn a_failed_drain_does_not_prevent_a_verdict() {
        let twice = "0 invoke enqueue 7 | 0 ok enqueue 7 | 0 invoke enqueue 7 | 0 ok enqueue 7 |";
        let taken = "1 invoke drain | 1 fail drain | 1 invoke dequeue | 1 ok dequeue 7";
        has_verdict(MODEL, &format!("{twice}{taken}"), Verdict::Valid);
    }

    #[test]
    fn a_repeated_element_does_not_hide_the_order_of_the_others() {
        let repeated = "2 invoke enqueue 7 | 2 info enqueue 7 | 3 invoke enqueue 7 | 3 info enqueue 7 |";
        let swapped = "1 invoke dequeue | 1 ok dequeue 2 | 1 invoke dequeue | 1 ok dequeue 1";
        violates(MODEL, &format!("{repeated}{ENQUEUE}{swapped}"), "wrong order: 1 was enqueued before 2");

        let drained = "1 invoke drain | 1 ok drain [7 2 7 1]";
        violates(MODEL, &format!("{repeated}{ENQUEUE}{drained}"), "wrong order: 1 was enqueued before 2");
    }

    /// A history in which no element came out proves nothing, so these tests begin with one that did.
    const SERVED: &str = "0 invoke enqueue -1 | 0 ok enqueue -1 | 0 invoke dequeue | 0 ok dequeue -1 |";

    #[test]
    fn a_timeout_excuses_one_element_and_only_after_it_began() {
        const TIMEOUT: &str = "1 invoke dequeue | 1 info dequeue |";
        for empty in ["2 invoke dequeue | 2 ok dequeue nil", "2 invoke drain | 2 ok drain []"] {
            let twice = format!("{SERVED}{ENQUEUE}{TIMEOUT} 3 invoke dequeue | 3 info dequeue | {empty}");
            has_verdict(MODEL, &twice, Verdict::Valid);
            has_verdict(
                MODEL,
                &format!("{SERVED}{ENQUEUE}1 invoke drain | 1 info drain | {empty}"),
                Verdict::Valid,
            );

            violates(MODEL, &format!("{SERVED}{ENQUEUE}{TIMEOUT}{empty}"), "queue not empty");
            violates(
                MODEL,
                &format!("{SERVED}{ENQUEUE}{empty} | 1 invoke drain | 1 info drain"),
                "queue not empty",
            );
        }
    }

    #[test]
    fn many_timeouts_get_a_verdict() {
        let round = |n: u32| {
            let process = n + 2;
            format!(
                "0 invoke enqueue {n} | 0 ok enqueue {n} | {process} invoke dequeue | {process} info dequeue | "
            )
        };
        let rounds: String = (0..300).map(round).collect();
        let empty = "1 invoke dequeue | 1 ok dequeue nil";

        has_verdict(MODEL, &format!("{SERVED}{rounds}{empty}"), Verdict::Valid);
        violates(
            MODEL,
            &format!("{SERVED}{rounds}0 invoke enqueue 300 | 0 ok enqueue 300 | {empty}"),
            "queue not empty",
        );
    }
}

mod total_queue {
    use super::*;

    const MODEL: ModelName = ModelName::TotalQueue;
    const ENQUEUE: &str = "0 invoke enqueue 1 | 0 ok enqueue 1 | 0 invoke enqueue 2 | 0 ok enqueue 2 |";

    #[test]
    fn every_acknowledged_element_comes_out() {
        has_verdict(MODEL, &format!("{ENQUEUE}1 invoke drain | 1 ok drain [2 1]"), Verdict::Valid);
        violates(
            MODEL,
            &format!("{ENQUEUE}1 invoke drain | 1 ok drain [2]"),
            "lost element: acknowledged, but never dequeued: 1",
        );
        violates(
            MODEL,
            &format!("{ENQUEUE}1 invoke dequeue | 1 fail dequeue"),
            "never dequeued: 1 and 1 more",
        );
        violates(MODEL, &format!("{ENQUEUE}1 invoke drain | 1 ok drain [1 2 3]"), "element from nowhere");
    }

    #[test]
    fn a_dequeue_with_an_unknown_outcome_can_have_taken_an_element() {
        let text = format!("{ENQUEUE}1 invoke dequeue | 1 info dequeue | 2 invoke drain | 2 ok drain");
        has_verdict(MODEL, &format!("{text} [1]"), Verdict::Unknown);
        has_verdict(MODEL, &format!("{text} []"), Verdict::Invalid);
        has_verdict(MODEL, ENQUEUE, Verdict::Unknown);
    }

    #[test]
    fn elements_may_come_out_twice_or_stay_after_the_last_drain() {
        let text = "1 invoke drain | 0 invoke enqueue 3 | 0 ok enqueue 3 | 1 ok drain [1 2 2]";
        let finding = judged(MODEL, &format!("{ENQUEUE}{text}"));
        assert_eq!((finding.verdict(), finding.checked["duplicates"]), (Verdict::Valid, 1));
    }
}

mod unordered_queue {
    use super::*;

    const MODEL: ModelName = ModelName::UnorderedQueue;
    const ENQUEUE: &str = "0 invoke enqueue 1 | 0 ok enqueue 1 |";
    const DEQUEUE: &str = "1 invoke dequeue | 1 ok dequeue 1 |";

    #[test]
    fn an_element_comes_out_once_and_in_any_order() {
        for valid in [
            "0 invoke enqueue 2 | 1 invoke dequeue | 1 ok dequeue 2 | 1 invoke dequeue | 1 ok dequeue 1",
            "1 invoke dequeue | 1 ok dequeue nil | 1 invoke dequeue | 1 fail dequeue | 1 invoke dequeue | 1 ok dequeue 1",
            "0 invoke enqueue 1 | 1 invoke dequeue | 1 ok dequeue 1 | 1 invoke dequeue | 1 ok dequeue 1",
        ] {
            has_verdict(MODEL, &format!("{ENQUEUE}{valid}"), Verdict::Valid);
        }
        has_verdict(MODEL, "1 invoke dequeue | 0 invoke enqueue 1 | 1 ok dequeue 1", Verdict::Valid);
        has_verdict(MODEL, ENQUEUE, Verdict::Unknown);
    }

    #[test]
    fn each_element_has_a_source() {
        violates(
            MODEL,
            DEQUEUE,
            "element from nowhere: p1's dequeue returned 1, which no operation had enqueued",
        );
        violates(MODEL, &format!("{DEQUEUE}{ENQUEUE}"), "dequeue from the future");
        violates(
            MODEL,
            &format!("{ENQUEUE}{DEQUEUE}{DEQUEUE}"),
            "1 was dequeued 2 times, but enqueued at most 1 time",
        );
        violates(MODEL, &format!("0 invoke enqueue 1 | 0 fail enqueue 1 | {DEQUEUE}"), "failed enqueue");
    }
}

#[test]
fn even_amounts_give_a_counter_no_odd_value() {
    let additions =
        "2 invoke read | 2 ok read 0 | 0 invoke add 4 | 0 info add 4 | 1 invoke add 6 | 1 info add 6 |";
    violates(ModelName::Counter, &format!("{additions}2 invoke read | 2 ok read 5"), "multiples of 2");
}

/// Each history is correct, or has a part that one of the models would accept.
#[test]
fn no_model_judges_a_workload_of_another_tool() {
    for (text, tool) in [
        ("0 invoke transfer {:amount 1} | 0 ok transfer | 0 invoke read | 0 ok read {0 4, 1 5}", "Jepsen"),
        ("0 invoke transfer {:amount 1} | 0 fail transfer | 0 invoke read | 0 ok read []", "Jepsen"),
        ("0 invoke read | 0 ok read {0 4, 1 5}", "Jepsen"),
        ("0 invoke generate | 0 ok generate 1", "Maelstrom"),
        ("0 invoke txn [[:send 1 7]] | 0 ok txn [[:send 1 [0 7]]]", "Kafka"),
        ("0 invoke inc | 0 ok inc {x 1} | 0 invoke read | 0 ok read {x 1}", "Jepsen"),
        ("0 invoke add 5 | 0 ok add {:val 1} | 0 invoke read | 0 ok read [{:val 1}]", "Jepsen"),
        ("0 invoke add 1 | 0 ok add 1 | 0 invoke read | 0 ok read [{:val 1 :sts 2}]", "Jepsen"),
        ("0 invoke write [[:w 1 7]] | 0 ok write [[:w 1 7]]", "Elle"),
        ("0 invoke read [[:r 1 nil]] | 0 ok read [[:r 1 nil]]", "Elle"),
        ("0 invoke txn [[:w 1 7]] | 0 fail txn | 0 invoke txn [[:r 1 nil]] | 0 ok txn [[:r 1 nil]]", "Elle"),
        ("0 invoke txn [[:append 1 7] [:w 2 7]] | 0 ok txn [[:append 1 7] [:w 2 7]]", "Elle"),
    ] {
        for model in MODELS.iter().map(|&(model, ..)| Some(model)).chain([None]) {
            let judged = judge(recording(text), &CheckOptions { model, ..CheckOptions::default() })
                .expect("the options fit");
            let summary = &judged.findings[0].summary;
            assert!(
                judged.verdict() == Verdict::Unknown && summary.contains(tool),
                "{model:?}, {text}: {summary}"
            );
        }
    }
}

//! Tests how histories of other tools are judged: each format, each model, and the peculiarities of recorded
//! files.

use checkers::Verdict;
use import::Recording;
use import::{CheckOptions, CheckOutcome, MODELS, ModelName, judge};

fn judged(text: &str, options: &CheckOptions) -> CheckOutcome {
    let recording = Recording::parse(text, "h").unwrap_or_else(|error| panic!("{error}\n{text}"));
    judge(recording, options).expect("the options fit the model")
}

/// Judges a history by the model that its operations show.
fn verdict(text: &str) -> (&'static str, Verdict) {
    let judged = judged(text, &CheckOptions::default());
    (judged.model.name(), judged.verdict())
}

/// Returns the events of operations that follow one another: name, request, reply.
fn sequence(operations: &[(&str, &str, &str)]) -> String {
    let events = operations.iter().map(|(function, request, reply)| {
        format!(
            "{{:process 0, :type :invoke, :f :{function}, :value {request}}}\n\
             {{:process 0, :type :ok, :f :{function}, :value {reply}}}\n"
        )
    });
    events.collect()
}

#[test]
fn every_format_is_read() {
    let edn =
        ["{:process 0, :type :invoke, :f :write, :value 5}", "{:process 0, :type :ok, :f :write, :value 5}"];
    let read = [
        "{:process 1, :type :invoke, :f :read, :value nil}",
        "{:process 1, :type :ok, :f :read, :value VALUE}",
    ];
    let maps = [edn[0], edn[1], read[0], read[1]];
    let json = |text: &str| {
        let mut json = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once(':') {
            let end = after.find([' ', ',', '}']).expect("a keyword ends");
            json += &format!("{before}\"{}\"", &after[..end]);
            json += if after[end..].starts_with(' ') { ":" } else { "" };
            rest = &after[end..];
        }
        (json + rest).replace("nil", "null")
    };
    let log = |prefix: &str| {
        let rows =
            ["0\t:invoke\t:write\t5", "0\t:ok\t:write\t5", "1\t:invoke\t:read\tnil", "1\t:ok\t:read\tVALUE"];
        rows.map(|row| format!("{prefix}{row}\n")).concat()
    };
    let formats = [
        maps.join("\n"),
        format!("[{}]", maps.join("\n")),
        format!("({})", maps.join(" ")),
        format!(
            "#jepsen.history.DenseHistory [{}]",
            maps.map(|map| format!("#jepsen.history.Op{map}")).join("\n")
        ),
        format!("{{:valid? false, :history [{}]}}", maps.join(" ")),
        maps.map(json).join("\n"),
        format!("[{}]", maps.map(json).join(",\n")),
        log(""),
        log("INFO  jepsen.util - "),
        log("INFO [2019-04-01 11:25:23,722] jepsen worker 3 - jepsen.util "),
        format!(
            "2023-04-14 08:20:01,123{{GMT}}\tINFO\t[main] jepsen.core: started\n{}",
            log("2023-04-14 08:20:01,123{GMT}\tINFO\t[jepsen worker 1] jepsen.util: ")
        ),
    ];
    for format in formats {
        for (value, expected) in [("5", Verdict::Valid), ("6", Verdict::Invalid)] {
            assert_eq!(verdict(&format.replace("VALUE", value)), ("register", expected), "{format}");
        }
    }
}

#[test]
fn a_failed_operation_only_did_not_happen() {
    let failed = |function: &str, value: &str| {
        sequence(&[("write", "5", "5")])
            + &format!(
                "{{:process 0, :type :invoke, :f :{function}, :value {value}}}\n{{:process 0, :type :fail, :f :{function}}}\n"
            )
    };
    assert_eq!(verdict(&(failed("cas", "[5 6]") + &sequence(&[("read", "nil", "5")]))).1, Verdict::Valid);
    assert_eq!(verdict(&(failed("cas", "[5 6]") + &sequence(&[("read", "nil", "6")]))).1, Verdict::Invalid);
    assert_eq!(verdict(&(failed("write", "7") + &sequence(&[("read", "nil", "5")]))).1, Verdict::Valid);
}

#[test]
fn a_process_continues_after_an_unknown_outcome_with_one_warning() {
    let unknown =
        "{:process 0, :type :invoke, :f :write, :value 5}\n{:process 0, :type :info, :f :write, :value 5}\n";
    let text = unknown.repeat(3) + &sequence(&[("read", "nil", "5")]);
    let recording = Recording::parse(&text, "h").expect("a history");
    assert_eq!(recording.warnings.len(), 1, "{:?}", recording.warnings);
    assert_eq!(verdict(&text).1, Verdict::Valid);
}

#[test]
fn the_operations_determine_the_model() {
    type Case<'a> = (&'a str, &'a [(&'a str, &'a str, &'a str)], Verdict);
    let cases: [Case<'_>; 12] = [
        ("counter", &[("add", "2", "2"), ("read", "nil", "2")], Verdict::Valid),
        ("counter", &[("add", "2", "2"), ("read", "nil", "3")], Verdict::Invalid),
        ("set-full", &[("add", "2", "2"), ("read", "nil", "#{2}")], Verdict::Valid),
        ("set-full", &[("add", "2", "2"), ("read", "nil", "[]")], Verdict::Invalid),
        (
            "unordered-queue",
            &[("enqueue", "1", "1"), ("enqueue", "2", "2"), ("dequeue", "nil", "2")],
            Verdict::Valid,
        ),
        (
            "unordered-queue",
            &[("enqueue", "1", "1"), ("dequeue", "nil", "1"), ("dequeue", "nil", "1")],
            // A broker may deliver an element again.
            Verdict::Unknown,
        ),
        ("total-queue", &[("enqueue", "1", "1"), ("drain", "nil", "[1]")], Verdict::Valid),
        ("total-queue", &[("enqueue", "1", "1"), ("drain", "nil", "[]")], Verdict::Invalid),
        ("lock", &[("acquire", "nil", "nil"), ("release", "nil", "nil")], Verdict::Valid),
        ("lock", &[("acquire", "nil", "nil"), ("acquire", "nil", "nil")], Verdict::Invalid),
        (
            "list-append",
            &[("txn", "[[:append 1 7]]", "[[:append 1 7]]"), ("txn", "[[:r 1 nil]]", "[[:r 1 [7]]]")],
            Verdict::Valid,
        ),
        (
            "list-append",
            &[("txn", "[[:r 1 nil] [:append 1 7]]", "[[:r 1 [7]] [:append 1 7]]")],
            Verdict::Invalid,
        ),
    ];
    for (model, operations, expected) in cases {
        assert_eq!(verdict(&sequence(operations)), (model, expected), "{operations:?}");
    }
}

#[test]
fn elements_may_appear_late_unless_the_user_says_otherwise() {
    let late = sequence(&[("add", "2", "2"), ("read", "nil", "[]"), ("read", "nil", "[2]")]);
    assert_eq!(verdict(&late), ("set-full", Verdict::Valid));
    says(ModelName::Set, &late, Verdict::Invalid, "");
    let last = late.rfind('}').expect("an event");
    let marked = format!("{}, :final? true}}\n", &late[..last]);
    assert_eq!(verdict(&marked), ("set-full", Verdict::Valid));
    assert_eq!(verdict(&late.replace(":add", ":broadcast")), ("set-full", Verdict::Valid));
}

#[test]
fn queues_keep_their_order_only_if_the_user_says_so() {
    let text = sequence(&[("enqueue", "5", "5"), ("enqueue", "6", "6"), ("dequeue", "nil", "6")]);
    let by = |model| judged(&text, &CheckOptions { model: Some(model), ..CheckOptions::default() }).verdict();
    assert_eq!(by(ModelName::UnorderedQueue), Verdict::Valid);
    assert_eq!(by(ModelName::FifoQueue), Verdict::Invalid);
}

/// Checks the verdict of a history, and a part of its summary.
#[track_caller]
fn says(model: ModelName, text: &str, verdict: Verdict, summary: &str) {
    let judged = judged(text, &CheckOptions { model: Some(model), ..CheckOptions::default() });
    let finding = &judged.findings[0];
    assert!(finding.verdict() == verdict && finding.summary.contains(summary), "{text}{finding:#?}");
}

#[test]
fn every_result_is_judged_or_named_as_not_checked() {
    use ModelName::{FifoQueue, Lock, Register, SetFull, UnorderedQueue};
    use Verdict::{Invalid, Unknown, Valid};
    type Case<'a> = (ModelName, &'a [(&'a str, &'a str, &'a str)], Verdict, &'a str);
    let one = ("enqueue", "1", "1");
    let two = ("enqueue", "2", "2");
    let cases: &[Case<'_>] = &[
        (FifoQueue, &[one, two, ("drain", "nil", "[1 2]")], Valid, ""),
        (FifoQueue, &[one, two, ("drain", "nil", "[2 1]")], Invalid, "wrong order"),
        (FifoQueue, &[one, two, ("drain", "nil", "[1]")], Invalid, "queue not empty"),
        (UnorderedQueue, &[one, two, ("dequeue", "nil", "2")], Valid, "not checked: the order and the loss"),
        (
            SetFull,
            &[("add", "1", "1"), ("read", "nil", "[1]"), ("add", "2", "2")],
            Valid,
            "loss of 1 addition",
        ),
        (Lock, &[("acquire", "nil", "5"), ("release", "nil", "nil")], Valid, "not checked: the tokens"),
        (Register, &[("write", "[:a 1]", "[:a 1]"), ("read", "[\"a\" nil]", "[\"a\" 1]")], Unknown, "line 3"),
        (Register, &[("write", "1", "1")], Unknown, "no read could have seen a write"),
        (Register, &[("write", "[nil 1]", "[5 1]"), ("read", "[nil nil]", "[3 1]")], Valid, "the versions"),
    ];
    for &(model, operations, verdict, summary) in cases {
        says(model, &sequence(operations), verdict, summary);
    }
}

#[test]
fn doubtful_events_are_not_silently_valid() {
    use Verdict::{Unknown, Valid};
    // Each event is a process, a type, an operation, a value, and optionally an index and a time.
    let event = |event: &str| {
        let names = [":process ", ":type :", ":f :", ":value ", ":index ", ":time "];
        let fields: Vec<_> =
            names.iter().zip(event.split(' ')).map(|(name, word)| format!("{name}{word}")).collect();
        format!("{{{}}}\n", fields.join(", "))
    };
    for (events, verdict, summary) in [
        ("0 invoke write 1|0 info write 1|0 fail write 1|1 invoke read nil|1 ok read 1", Unknown, "line 3"),
        ("0 invoke write 1|0 ok write 1|0 ok write 1|1 invoke read nil|1 ok read 1", Unknown, "line 3"),
        ("0 ok write 1|0 ok write 2|1 ok read 1", Valid, "not checked: the real-time order"),
        ("0 invoke write 1|0 ok write 1|0 invoke read nil|0 fail read nil", Unknown, "no read could"),
        (
            "0 invoke write 1|0 ok write 1|1 invoke read nil|1 ok read 1|:nemesis ok read 9",
            Valid,
            "the process :nemesis",
        ),
        ("0 invoke write 1 0|0 ok write 1 1|1 invoke read nil 0|1 ok read nil 1", Unknown, "same index"),
        ("0 invoke write 1 0 0|0 ok write 1 2 5|1 invoke read nil 1 7|1 ok read nil 3 9", Unknown, "line 2"),
        ("0 invoke write 1 0 0|1 invoke read nil 1 7|0 ok write 1 2 5|1 ok read nil 3 9", Valid, ""),
    ] {
        says(ModelName::Register, &events.split('|').map(event).collect::<String>(), verdict, summary);
    }
    assert!(Recording::parse("{:type :ok, :f :read, :value 9, :value 1}", "h").is_err());
}

#[test]
fn values_are_shown_as_recorded() {
    let text = sequence(&[("write", "\"a b\"", "nil"), ("write", "-7", "nil"), ("read", "nil", "\"a b\"")]);
    let judged = judged(&text, &CheckOptions::default());
    let summary = &judged.findings[0].summary;
    assert!(summary.contains("\"a b\"") && summary.contains("-7") && !summary.contains("92233"), "{summary}");
}

/// No input may cause a panic, whatever the model and the shape of the values.
#[test]
fn no_combination_of_values_and_models_panics() {
    let values = [
        "nil",
        "0",
        "-1",
        "1e999",
        "99999999999999999999999999",
        "\"\"",
        "\"é\"",
        ":k",
        "[]",
        "[nil nil]",
        "[[:r 1 nil]]",
        "[[:w 1 2] [:r 1 9]]",
        "[[:append 1 7] [:r 1 [7 7]]]",
        "[[:append 1]]",
        "[[[]]]",
        "{}",
        "{0 1}",
        "{:from 0, :to 0, :amount -1}",
        "#{1 2}",
        "[:a :b]",
        "[[:send 1 2]]",
        "[[:poll {1 [[0 2]]}]]",
    ];
    let functions = [
        "read",
        "write",
        "cas",
        "add",
        "append",
        "txn",
        "enqueue",
        "dequeue",
        "drain",
        "acquire",
        "release",
        "transfer",
        "generate",
        "send",
        "poll",
        "inc",
        "delete",
        "get",
        "put",
        "unheard-of",
    ];
    let mut rng = 1_u64;
    let mut below = |limit: usize| {
        rng = rng.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (rng >> 33) as usize % limit
    };
    for _ in 0..3_000 {
        let mut text = String::new();
        for _ in 0..2 + below(8) {
            let kind = ["invoke", "invoke", "ok", "ok", "fail", "info"][below(6)];
            let function = functions[below(functions.len())];
            let value = values[below(values.len())];
            text += &format!("{{:process {}, :type :{kind}, :f :{function}, :value {value}}}\n", below(3));
        }
        let recording = Recording::parse(&text, "h").expect("a history");
        let model = MODELS[below(MODELS.len())].0;
        for model in [None, Some(model)] {
            let recording = Recording::parse(&text, "h").expect("a history");
            let outcome = judge(recording, &CheckOptions { model, ..CheckOptions::default() })
                .expect("the options fit");
            assert!(!outcome.findings[0].summary.contains("panicked"), "{text}");
        }
        let again =
            Recording::parse(&import::to_edn(&recording.to_history()), "h").expect("the export can be read");
        assert_eq!(again.operation_count(), recording.operation_count(), "{text}");
    }
}

//! Tests how histories in other formats are read and which errors are reported. Also tests that an exported
//! history has the same verdict.

use checkers::{Budget, LINEARIZABLE, Verdict};
use evidence::history::{Completion, History, MicroOp, Reply};
use evidence::{Evidence, Expectations};
use import::{CheckOptions, Format, Recording, judge};

use crate::registers::{Shape, cases, for_all};

fn read(text: &str) -> History {
    let (history, warnings) = crate::parse(text, "history").unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(warnings, []);
    history
}

fn error(text: &str) -> String {
    crate::parse(text, "history").expect_err(text).to_string()
}

/// Formats each operation as `process key: request -> outcome`.
fn operations(history: &History) -> Vec<String> {
    let shown = |completion: &Option<Completion>| match completion {
        Some(Completion::Ok(reply)) => format!("{reply:?}"),
        Some(Completion::Fail { reason }) => format!("fail {}", reason.text),
        Some(Completion::Info { reason }) => format!("info {}", reason.text),
        None => "open".to_owned(),
    };
    history
        .operations()
        .iter()
        .map(|operation| {
            let key = operation.op.key().unwrap_or("-");
            format!("{} {key}: {} -> {}", operation.process.0, operation.op, shown(&operation.completion))
        })
        .collect()
}

fn verdict(history: &History) -> Verdict {
    let evidence = Evidence {
        history: history.clone(),
        traces: Vec::new(),
        expectations: Expectations::default(),
        checker_output: None,
    };
    LINEARIZABLE.check(&evidence, Budget::default()).verdict()
}

#[test]
fn jepsen_edn_with_independent_keys() {
    let text = "\
{:index 0, :time 10, :type :invoke, :process 0, :f :write, :value [\"x\" 3]}
{:type :info, :process :nemesis, :f :start-partition, :value nil}
{:type :invoke, :process 1, :f :read, :value [:y nil], :time 11}
{:type :ok, :process 0, :f :write, :value [\"x\" 3], :time 12}
{:type :ok, :process 1, :f :read, :value [:y nil], :time 12}
{:type :invoke, :process 0, :f :cas, :value [\"x\" [3 4]], :time 13}
{:type :ok, :process 0, :f :cas, :value [\"x\" [3 4]], :time 14}
{:type :invoke, :process 0, :f :cas, :value [\"x\" [3 4]], :time 15}
{:type :fail, :process 0, :f :cas, :value [\"x\" [3 4]], :time 16}
{:type :invoke, :process 0, :f :cas, :value [7 [3 4]], :time 17}
{:type :fail, :process 0, :f :cas, :value [7 [3 4]], :error :no-leader, :time 18}
{:type :invoke, :process 0, :f :write, :value [7 1], :time 19}
{:type :info, :process 0, :f :write, :value [7 1], :error [:timeout 5], :time 20}
";
    let expected = [
        "0 x: write 3 -> Write",
        "1 y: read -> Read { value: None }",
        "0 x: cas 3 4 -> Swapped",
        "0 x: cas 3 4 -> fail no reason given",
        "0 7: cas 3 4 -> fail no-leader",
        "0 7: write 1 -> info [:timeout 5]",
    ];
    assert_eq!(Format::from_text(text), Format::Edn);
    let history = read(text);
    assert_eq!(operations(&history), expected);
    // The events keep the order of the file. The import replaces equal times by increasing times.
    assert_eq!(
        history.recorded().map(|(_, event)| event.time()).take(5).collect::<Vec<_>>(),
        [10, 11, 12, 13, 14]
    );
    // Findings refer to lines of the original file.
    assert_eq!(history.locate(history.operations()[1].invoke_event).line, 3);
    let in_a_vector = format!("[{text}]");
    assert_eq!(operations(&read(&in_a_vector)), expected);
}

#[test]
fn jepsen_edn_without_keys_and_with_tags() {
    let text = "\
#jepsen.history.Op{:process 0, :type :invoke, :f :cas, :value [2 1]}
#jepsen.history.Op{:process 0, :type :ok, :f :cas, :value [2 1]}
#jepsen.history.Op{:process 0, :type :invoke, :f :read, :value nil}
#jepsen.history.Op{:process 0, :type :ok, :f :read, :value 1}
";
    assert_eq!(operations(&read(text)), ["0 x: cas 2 1 -> Swapped", "0 x: read -> Read { value: Some(1) }"]);
}

#[test]
fn jepsen_transactions_and_collections() {
    let text = "\
{:process 0, :type :invoke, :f :txn, :value [[:append 5 1] [:r \"y\" nil]]}
{:process 0, :type :ok, :f :txn, :value [[:append 5 1] [:r \"y\" [1 2]]]}
";
    let history = read(text);
    let Some(Completion::Ok(Reply::Txn { ops })) = &history.operations()[0].completion else {
        panic!("{history:?}")
    };
    assert_eq!(
        ops,
        &[
            MicroOp::Append { key: "5".into(), value: 1 },
            MicroOp::Read { key: "y".into(), values: Some(vec![1, 2]) }
        ]
    );
    let text = "\
{:process 0, :type :invoke, :f :read, :value nil}
{:process 0, :type :ok, :f :read, :value nil}
{:process 0, :type :invoke, :f :add, :value 1}
{:process 0, :type :ok, :f :add, :value 1}
{:process 0, :type :invoke, :f :read, :value nil}
{:process 0, :type :ok, :f :read, :value #{1}}
";
    let history = read(text);
    assert_eq!(history.header().workload, "set");
    assert_eq!(
        operations(&history),
        [
            "0 x: read -> ReadList { values: [] }",
            "0 x: add 1 -> Add",
            "0 x: read -> ReadList { values: [1] }"
        ]
    );
}

#[test]
fn jepsen_log_lines_among_others() {
    let text = "\
INFO  jepsen.core - Worker 0 starting
INFO  jepsen.util - :nemesis\t:info\t:start\tnil
INFO  jepsen.util - 0\t:invoke\t:read\tnil
2026-01-01 12:00:00,000 INFO  jepsen.util: 1   :invoke :cas    [4 2]
INFO  jepsen.util - 0\t:fail\t:read\t:timed-out
INFO  jepsen.util - 1\t:fail\t:cas\t[4 2]
INFO  jepsen.util - 1\t:invoke\t:write\t4
INFO  jepsen.util - 1\t:info\t:write\t4\tconnection refused
INFO  jepsen.util - 2\t:invoke\t:cas\t[4 2]
INFO  jepsen.util - 2\t:fail\t:cas\t:timed-out
";
    assert_eq!(Format::from_text(text), Format::Log);
    assert_eq!(
        operations(&read(text)),
        [
            "0 x: read -> fail timed-out",
            "1 x: cas 4 2 -> fail no reason given",
            "1 x: write 4 -> info connection refused",
            "2 x: cas 4 2 -> fail timed-out",
        ]
    );
}

#[test]
fn porcupine_strings_are_split_into_the_written_values() {
    let row = |kind: &str, function: &str, value: &str| {
        format!("{{:process 0, :type :{kind}, :f :{function}, :key \"k\", :value {value}}}\n")
    };
    let text = |read: &str| {
        row("invoke", "append", "\"ab\"")
            + &row("ok", "append", "\"ab\"")
            + &row("invoke", "put", "\"c\"")
            + &row("ok", "put", "\"c\"")
            + &row("invoke", "append", "\"ab\"")
            + &row("ok", "append", "\"ab\"")
            + &row("invoke", "get", "nil")
            + &row("ok", "get", read)
    };
    assert_eq!(Format::from_text(&text("\"\"")), Format::Edn);
    for (read, expected) in [
        ("\"cab\"", Verdict::Valid),
        ("\"abcab\"", Verdict::Invalid),
        ("\"c\"", Verdict::Invalid),
        ("\"\"", Verdict::Invalid),
        ("\"cabx\"", Verdict::Invalid),
    ] {
        let (history, warnings) = crate::parse(&text(read), "history").expect(read);
        assert_eq!(warnings, []);
        assert_eq!(verdict(&history), expected, "{read}");
        assert_eq!(verdict(&crate::parse(&import::to_edn(&history), "edn").expect(read).0), expected);
    }
    let ambiguous = text("\"cab\"").replace("\"c\"", "\"a\"").replacen("\"ab\"", "\"b\"", 2);
    let ambiguous = ambiguous.replace("\"cab\"", "\"abab\"");
    let judged = judge(Recording::parse(&ambiguous, "history").expect("a history"), &CheckOptions::default());
    assert_eq!(judged.expect("the options fit").verdict(), Verdict::Unknown);
}

#[test]
fn errors_have_line_and_field() {
    let invoke = "{:process 0, :type :invoke, :f :read, :value nil}";
    let ok = "{:process 0, :type :ok, :f :read, :value 1}";
    let cases = [
        (
            format!("{invoke}\n{}\n", ok.replace(":ok", ":okay")),
            "line 2, field `:type`: `:okay` is not a type; expected :invoke, :ok, :fail or :info",
        ),
        (format!("{}\n", invoke.replace(":type :invoke, ", "")), "line 1, field `:type`: missing"),
        (format!("{invoke}\n{}\n{ok}", &ok[..20]), "line 2: not EDN: the text ends inside a form"),
        (
            format!("{invoke}\n7\n"),
            "line 2: `7` is not an event; an event is a map such as {:process 0, :type :invoke, …}",
        ),
        (format!("[{invoke}] {ok}"), "line 1: not EDN: unexpected text after the vector of events"),
    ];
    for (text, expected) in cases {
        assert_eq!(error(&text), format!("history {expected}"), "{text}");
    }
}

#[test]
fn a_truncated_last_line_is_a_warning() {
    let invoke = "{:process 0, :type :invoke, :f :write, :value 17}";
    let whole = format!("{invoke}\n{}", invoke.replace("0", "1"));
    let cut = |text: &str| {
        let (history, warnings) = crate::parse(text, "history").expect(text);
        assert_eq!(history.operations().len(), 1, "{text}");
        warnings.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    let expected = "history line 2: the last line is incomplete and was ignored; the process that wrote the file was interrupted";
    for end in invoke.len() + 2..whole.len() {
        assert_eq!(cut(&whole[..end]), [expected]);
        assert_eq!(cut(&format!("[{}", &whole[..end])), [expected]);
    }
    let log = "INFO  jepsen.util - 0\t:invoke\t:cas\t[1 2]\nINFO  jepsen.util - 0\t:ok\t:cas\t[1";
    assert_eq!(cut(log), [expected]);
}

/// Exports a history and reads the export back. The history that was read back must have the same number of
/// operations and the same verdict.
fn export_has_the_same_verdict(history: &History) {
    let exported = import::to_edn(history);
    let (again, warnings) =
        crate::parse(&exported, "export").unwrap_or_else(|error| panic!("{error}\n{exported}"));
    assert_eq!(warnings, []);
    assert_eq!(again.operations().len(), history.operations().len());
    assert_eq!(verdict(&again), verdict(history), "{exported}");
    // The imported history has no equal times, so exporting it again changes nothing.
    let exported_again = import::to_edn(&again);
    let (third, _) = crate::parse(&exported_again, "export").expect("our export can be read");
    assert_eq!(import::to_edn(&third), exported_again);
}

#[test]
fn an_election_is_exported_with_its_tokens_and_ends() {
    let text = r#"{"format":2,"kind":"history","origin_ns":0,"system":"zookeeper","workload":"election","seed":7}
{"time":1,"type":"invoke","process":0,"f":"campaign","key":"e"}
{"time":2,"type":"ok","process":0,"reply":"elected","token":7}
{"time":3,"type":"invoke","process":0,"f":"resign","key":"e"}
{"time":4,"type":"ok","process":0,"reply":"deposed"}
{"time":5,"type":"invoke","process":1,"f":"campaign","key":"e"}
{"time":6,"type":"ok","process":1,"reply":"elected","token":8}
{"time":7,"type":"invoke","process":1,"f":"resign","key":"e"}
{"time":8,"type":"ok","process":1,"reply":"resigned"}
"#;
    let (history, _) = History::parse(text, "history.jsonl").expect("it is well-formed");
    let (again, _) = crate::parse(&import::to_edn(&history), "export").expect("our export can be read");
    let replies =
        |history: &History| history.operations().iter().map(|op| op.reply().cloned()).collect::<Vec<_>>();
    assert_eq!(replies(&again), replies(&history));
    assert_eq!(again.header().workload, "election");
}

#[test]
fn an_export_read_back_has_the_same_verdict() {
    for_all(
        cases(3_000),
        Shape { operations: 12, clients: 4, values: 4, ties: true },
        export_has_the_same_verdict,
    );
}

#[test]
fn an_export_of_unique_values_read_back_has_the_same_verdict() {
    for_all(
        cases(3_000),
        Shape { operations: 20, clients: 4, values: 200, ties: true },
        export_has_the_same_verdict,
    );
}

#[test]
fn processes_are_paired_and_renumbered() {
    let paired = |text: &str| {
        let (history, warnings) = crate::parse(text, "h").expect("a history");
        let shown = |operation: &evidence::history::Operation| {
            let completed = operation.complete_event.map_or(0, |event| history.line(event));
            (operation.process.0, history.line(operation.invoke_event), completed)
        };
        (
            history.operations().iter().map(shown).collect::<Vec<_>>(),
            warnings.iter().map(|warning| warning.line).collect::<Vec<_>>(),
        )
    };
    // A process has a new number after an unknown outcome.
    let text = "{:process 0, :type :invoke, :f :write, :value 5}\n{:process 0, :type :info, :f :write, :value 5}\n\
                {:process 0, :type :invoke, :f :read}\n{:process 0, :type :ok, :f :read, :value 5}\n\
                {:process 0, :type :invoke, :f :read}\n{:process 0, :type :invoke, :f :read}";
    assert_eq!(paired(text), (vec![(0, 1, 2), (1, 3, 4), (1, 5, 0), (2, 6, 0)], vec![3, 6]));
    // A completion without a process belongs to the matching request.
    let text = "{:type :invoke, :f :read}\n{:type :invoke, :f :write, :value 1}\n{:type :invoke, :f :write, :value 2}\n\
                {:type :ok, :f :write, :value 2}\n{:type :ok, :f :read, :value [1 2]}\n{:type :ok, :f :write, :value 1}";
    assert_eq!(paired(text).0, [(0, 1, 5), (1, 2, 6), (2, 3, 4)]);
    // A completion without an invocation begins after the previous operation.
    let text = "{:process 7, :type :ok, :value [[:append 1 1]], :time 5}\n{:process 7, :type :ok, :value [[:append 1 2]], :time 9}";
    let (history, warnings) = crate::parse(text, "h").expect("a history");
    let periods: Vec<_> =
        history.operations().iter().map(|operation| (operation.invoked_at, operation.returned())).collect();
    assert_eq!((periods, warnings.len()), (vec![(0, Some(5)), (6, Some(9))], 1));
}

/// The reader takes 4 MiB at a time, so these events cross the end of a part.
#[test]
fn a_long_file_is_read_in_parts() {
    let padding = "x".repeat(400_000);
    let event =
        |kind: &str| format!("{{:process 0, :pad \"{padding}\"\n:type :{kind}, :f :write,\n:value 1}}\n");
    let events = (event("invoke") + &event("ok")).repeat(12);
    for text in [events.clone(), format!("[{events}]"), format!("{{:name \"test\", :history [{events}]}}")] {
        let history = read(&text);
        let last = history.operations().last().expect("an operation");
        assert_eq!((last.index, history.line(last.invoke_event)), (11, 67));
    }
    assert!(error(&(events + "{:type :maybe}")).starts_with("history line 73, field `:type`"));
}

#[test]
fn a_counter_that_is_nil_after_additions_has_lost_them() {
    let text = "{:type :invoke, :process 0, :f :add, :value 3} {:type :ok, :process 0, :f :add, :value 3}
        {:type :invoke, :process 0, :f :add, :value 2} {:type :ok, :process 0, :f :add, :value 5}
        {:type :invoke, :process 0, :f :read} {:type :ok, :process 0, :f :read, :value nil}";
    let recording = import::Recording::parse(text, "counter.edn").expect("well-formed");
    let outcome = import::judge(recording, &Default::default()).expect("a counter");
    assert_eq!(outcome.verdict(), checkers::Verdict::Invalid);
}

#[test]
fn the_first_event_of_a_log_may_follow_megabytes_of_other_lines() {
    for start in ["INFO", "[main] INFO"] {
        let setup = format!("{start} {}\n", "setup ".repeat(200)).repeat(4_000);
        let log = setup + "INFO  jepsen.util - 0\t:invoke\t:read\tnil\n";
        assert_eq!(import::Recording::parse(&log, "jepsen.log").expect("a log").operation_count(), 1);
    }
}

#[test]
fn the_first_operation_of_porcupine_may_be_longer_than_a_part() {
    let value = "x".repeat(1 << 20);
    let text = format!(r#"[{{"Input":{{"Op":"put","Key":"k","Value":"{value}"}},"Call":1,"Return":2}}]"#);
    assert_eq!(read(&text).operations().len(), 1);
}

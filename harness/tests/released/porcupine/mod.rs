//! Tests the linearizability checker with histories that other projects recorded and whose verdicts are
//! known. It downloads them with Go.

mod download;

use checkers::{Budget, LINEARIZABLE, Verdict};
use evidence::history::History;
use evidence::{Evidence, Expectations};
use import::{Format, Recording};

use self::download::KnownHistory;

fn verdict(history: History) -> Verdict {
    let evidence =
        Evidence { history, traces: Vec::new(), expectations: Expectations::default(), checker_output: None };
    LINEARIZABLE.check(&evidence, Budget::default()).verdict()
}

#[apply(case)]
fn the_histories_of_porcupine_and_their_exports_have_their_known_verdicts() {
    let histories = download::histories();
    assert_eq!(histories.len(), 108);
    for KnownHistory { name, text, is_linearizable } in histories {
        let format = if name.starts_with("etcd") { Format::Log } else { Format::Edn };
        assert_eq!(Format::from_text(&text), format, "{name}");
        let recording = Recording::parse(&text, &name).unwrap_or_else(|error| panic!("{error}"));
        assert!(recording.warnings.len() <= 1, "{:?}", recording.warnings);
        let history = recording.to_history();
        assert_eq!(history.operations().len(), text.matches(":invoke").count(), "{name}");

        let exported = Recording::parse(&import::to_edn(&history), &name).expect("our export can be read");
        let expected = if is_linearizable { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!([verdict(history), verdict(exported.to_history())], [expected, expected], "{name}");
    }
}

//! Tests the linearizability checker with histories that other projects recorded and whose verdicts are
//! known.

use checkers::{Budget, LINEARIZABLE, Verdict};
use evidence::history::History;
use evidence::{Evidence, Expectations};
use import::Format;

use crate::porcupine::{self, KnownHistory};

fn verdict(history: History) -> Verdict {
    let evidence =
        Evidence { history, traces: Vec::new(), expectations: Expectations::default(), checker_output: None };
    LINEARIZABLE.check(&evidence, Budget::default()).verdict()
}

#[test]
#[ignore = "downloads Porcupine; runs every night"]
fn the_histories_of_porcupine_and_their_exports_have_their_known_verdicts() {
    let histories = porcupine::histories();
    assert_eq!(histories.len(), 108);
    for KnownHistory { name, text, is_linearizable } in histories {
        let format = if name.starts_with("etcd") { Format::Log } else { Format::Edn };
        assert_eq!(Format::of(&text), format, "{name}");
        let (history, warnings) = crate::parse(&text, &name).unwrap_or_else(|error| panic!("{error}"));
        assert!(warnings.len() <= 1, "{warnings:?}");
        assert_eq!(history.operations().len(), text.matches(":invoke").count(), "{name}");

        let (exported, _) = crate::parse(&import::to_edn(&history), &name).expect("our export can be read");
        let expected = if is_linearizable { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!([verdict(history), verdict(exported)], [expected, expected], "{name}");
    }
}

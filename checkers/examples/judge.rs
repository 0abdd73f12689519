//! Judges recorded histories, each by the model that its operations show. Run
//! `cargo run --release --example judge -- history.edn` in `checkers`.

use std::process::ExitCode;

use history_checker::Verdict;
use history_checker::history::Recording;
use history_checker::judge::{Question, judge};

fn main() -> ExitCode {
    let mut worst = Verdict::Valid;
    for path in std::env::args().skip(1) {
        let read = std::fs::read(&path).map_err(|error| error.to_string());
        let recording = read.and_then(|bytes| {
            Recording::parse(&String::from_utf8_lossy(&bytes), &path)
                .map_err(|malformed| malformed.to_string())
        });
        let recording = match recording {
            Ok(recording) => recording,
            Err(problem) => {
                eprintln!("{path}: {problem}");
                worst = worst.max(Verdict::Unknown);
                continue;
            }
        };
        let judged = judge(&recording, &Question::default()).expect("the default question fits every model");
        println!("{path}: {}, judged as {}", judged.verdict(), judged.judged_as);
        for finding in judged.findings.iter().filter(|finding| finding.verdict != Verdict::Valid) {
            println!("  {}", finding.summary);
        }
        worst = worst.max(judged.verdict());
    }
    ExitCode::from(u8::from(worst != Verdict::Valid))
}

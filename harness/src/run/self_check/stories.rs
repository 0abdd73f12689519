//! Tests the checkers on stories: small histories and traces whose verdicts are known.

use checkers::story::Story;
use checkers::{CHECKERS, Checker, Verdict};

use super::defect;
use crate::error::Result;
use crate::results::judgement;

/// The checker, the file name and the text of each story in `checkers/testdata`.
const STORIES: &[(&str, &str, &str)] = include!(concat!(env!("OUT_DIR"), "/stories.rs"));

/// Verifies that each checker gives the known verdict for its stories, and that it rejects at least one of them.
pub(crate) fn test_checkers() -> Result<()> {
    CHECKERS.iter().try_for_each(|&checker| {
        test(checker).map_err(|what| defect(format!("the checker {} of the harness {what}", checker.name)))
    })
}

fn test(checker: &Checker) -> std::result::Result<(), String> {
    let mut has_rejected = false;
    for (_, name, text) in STORIES.iter().filter(|(folder, ..)| *folder == checker.name) {
        let (input, finding) = text.split_once("----\n").expect("a story ends with its finding");
        let (expected, _) = finding.split_once(':').expect("a finding begins with its verdict");
        let story = Story::read(name, input);
        // Some stories show evidence for which a run would skip the checker.
        if !(checker.applies)(&story.evidence) {
            continue;
        }
        let findings = judgement::findings(&[checker], &story.evidence, story.budget);
        let verdict = findings
            .first()
            .map_or_else(|| "not checked".to_owned(), |finding| finding.verdict().to_string());
        if verdict != expected {
            return Err(format!("judges its built-in example {name} as {verdict}, but it is {expected}"));
        }
        has_rejected |= findings.iter().any(|finding| finding.verdict() != Verdict::Valid);
    }
    if has_rejected { Ok(()) } else { Err("rejects none of its built-in examples".to_owned()) }
}

#[cfg(test)]
mod tests {
    #[test]
    fn all_checkers_pass() {
        super::test_checkers().expect("each checker applies to a story that it rejects");
    }
}

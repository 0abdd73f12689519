//! The results that Jepsen's own checkers reported for a history.

use evidence::history::Edn;

/// Summarizes the results of Jepsen's checkers in one line: `invalid: workload (G-single), exceptions`.
/// Returns `None` if the results contain no verdict.
pub(super) fn summary(results: &Edn) -> Option<String> {
    let Edn::Map(checkers) = results else { return None };
    let verdict = verdict(results)?;
    let others = checkers.iter().filter_map(|(name, result)| {
        let found = self::verdict(result)?;
        let reason = reason(result).map(|reason| format!(" ({reason})")).unwrap_or_default();
        (found != "valid").then(|| format!("{}{reason}", name.word().unwrap_or("a checker")))
    });
    let others = others.collect::<Vec<_>>().join(", ");
    Some(if others.is_empty() { verdict.to_owned() } else { format!("{verdict}: {others}") })
}

/// Returns the verdict of one checker.
fn verdict(result: &Edn) -> Option<&'static str> {
    match result.get("valid?")?.word()? {
        "true" => Some("valid"),
        "false" => Some("invalid"),
        _ => Some("unknown"),
    }
}

/// Returns the kinds of anomalies that a checker found, or the names of its parts that are not valid.
fn reason(result: &Edn) -> Option<String> {
    let words = |words: &[Edn]| words.iter().filter_map(Edn::word).collect::<Vec<_>>().join(", ");
    if let Some(anomalies) = result.get("anomaly-types").and_then(Edn::elements) {
        return Some(words(anomalies));
    }
    // A checker that searches the logs lists the lines that it found.
    if let Some([first, ..]) = result.get("matches").and_then(Edn::elements)
        && let Some(line) = first.get("line")
    {
        return Some(line.shown());
    }
    let Edn::Map(parts) = result else { return None };
    let invalid = |(name, part): &(Edn, Edn)| {
        self::verdict(part).is_some_and(|found| found != "valid").then(|| name.word().map(str::to_owned))?
    };
    let parts: Vec<String> = parts.iter().filter_map(invalid).collect();
    (!parts.is_empty()).then(|| parts.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results(text: &str) -> Edn {
        crate::read::one_form(text).expect("EDN")
    }

    #[test]
    fn failed_checkers_are_named_with_their_anomalies() {
        let summary = |text| summary(&results(text));
        assert_eq!(summary("{:stats {:valid? true}, :valid? true}").as_deref(), Some("valid"));
        let text = "{:workload {:valid? false, :anomaly-types [:G-single :G2]}, :ex {:a {:valid? :unknown}, :valid? :unknown}, \
                    :valid? false}";
        assert_eq!(summary(text).as_deref(), Some("invalid: ex (a), workload (G-single, G2)"));
        assert_eq!(summary("{:a 1}"), None);
        assert_eq!(summary("7"), None);
    }
}

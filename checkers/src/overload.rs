//! Decides whether an overloaded machine explains an outage.
//!
//! Limits for outages are in real time. Nodes that wait for a processor miss their heartbeats and start slowly, so even a
//! correct system exceeds these limits.

use crate::finding::seconds;
use crate::history::{Event, History, Time};

/// Describes the overload, if it lasted for more than half of the time from `from` to the end of the history.
pub(crate) fn since(history: &History, from: Time) -> Option<String> {
    let (mut overloaded, mut slowdowns) = (0, Vec::new());
    for (_, event) in history.incidents() {
        if let Event::Overload { time, began, slowdown } = *event
            && time > from
        {
            overloaded = time.saturating_sub(began.max(from)).saturating_add(overloaded);
            slowdowns.push(slowdown);
        }
    }
    slowdowns.sort_unstable();
    let (median, period) = (slowdowns.get(slowdowns.len() / 2)?, history.last_time().saturating_sub(from));
    (overloaded > period / 2).then(|| {
        format!(
            "the machine was overloaded for {} of {}, and about {median} times slower than usual",
            seconds(overloaded),
            seconds(period)
        )
    })
}

#[cfg(test)]
mod tests {
    use crate::Verdict;
    use crate::liveness::Recovery;
    use crate::story::Story;

    /// Judges a node that does not serve between the heal at 100 s and the end at 121 s.
    fn verdict(overload: &str) -> Verdict {
        let text = format!(
            "expect nodes n1\nexpect recovery 20000\n@100 phase recovery\n{overload}\n@121 phase end\n"
        );
        let story = Story::read("overload", &text);
        crate::verdict(&crate::check(&[&Recovery], &story.evidence, story.budget))
    }

    #[test]
    fn only_an_overload_during_most_of_the_recovery_excuses_it() {
        assert_eq!(verdict("@106 overload 100 12\n@120 overload 114 8"), Verdict::Unknown);
        assert_eq!(verdict("@109 overload 0 12"), Verdict::Invalid);
        assert_eq!(verdict(""), Verdict::Invalid);
    }
}

//! A store may log the terms of other nodes. That must cause no alarm, and the README's patterns must ignore
//! it.

use crate::support::{Checkout, assert_contains, repository, require_exactness, with_ordinary};

const OPTIONS: &str = "--system kv.toml --mode stepped --jobs 1 --election-timeout 500ms";
const ONE_VOTE: &str = "self.storage.vote in (None, peer) and ";

/// A store that logs each PreVote request with the term that its sender would begin. The description has
/// this line with the pattern `term`.
fn with_logged_requests(variant: &str, pattern: &str) -> Checkout {
    require_exactness();
    let checkout = with_ordinary(variant);
    checkout.edit("kv.py", "in term {self.term}", "term={self.term}");
    let receive = "def receive(self, peer, term, kind, arguments):";
    let log =
        "if kind == 'request_pre_vote': print(f'vote request term={term + 1} pre=true', file=sys.stderr)";
    checkout.edit("kv.py", receive, &format!("{receive}\n        {log}"));
    checkout.edit("kv.toml", r"term = 'in term (\d+)'", pattern);
    checkout
}

const ANY_TERM: &str = r"term = 'term=(\d+)'";

#[apply(case)]
#[each(["raft one-vote", "pre-vote isolated-node"])]
fn the_term_of_a_logged_request_proves_no_violation(test: &str) {
    let text = with_logged_requests("correct", ANY_TERM).run(2, &format!("suite {test} {OPTIONS}"));
    // The calibration can meet the wrong pattern too. Each failure must name it.
    assert_eq!(text.matches("`leader.term`").count(), text.matches("\n  failure ").count(), "{text}");
    assert_contains(&text, &["`vote request term="]);
}

#[apply(case)]
fn the_patterns_of_the_readme_ignore_requests_and_still_find_bugs() {
    let readme = std::fs::read_to_string(repository().join("README.md")).expect("the README");
    let line = readme.lines().find(|line| line.starts_with("term = ")).expect("its pattern");
    let isolated = format!("suite pre-vote isolated-node {OPTIONS}");

    let checkout = with_logged_requests("correct", line);
    checkout.run(0, &isolated);
    checkout.run(0, "init");
    assert_contains(&checkout.read("mykv.toml"), &[line.split("  #").next().expect("a line")]);

    checkout.edit("kv.py", ONE_VOTE, "");
    assert_contains(&checkout.run(1, &format!("suite raft one-vote {OPTIONS}")), &["two leaders"]);
    let text = with_logged_requests("skips-pre-vote", line).run(1, &isolated);
    assert_contains(&text, &["broken   an isolated node keeps its term"]);
    assert_eq!(text.matches("  broken ").count(), 2, "that rule, and its promise: {text}");
}

#[apply(case)]
fn doctor_quotes_a_term_without_a_role_and_accepts_a_node_that_cannot_lead_alone() {
    let checkout = with_logged_requests("correct", r"term = 'became \S+ term=(\d+)'");
    checkout.edit("kv.toml", "requires.", "# requires.");
    checkout.edit("kv.toml", "[node]", "[node]\nboot_limit_s = 8");
    assert_contains(&checkout.run(0, "doctor --system kv.toml"), &["1 node: NO: a single node"]);
    checkout.edit("kv.toml", r"became \S+ ", "");
    assert_contains(&checkout.output("doctor --system kv.toml"), &["without a role", "vote request term=1"]);
}

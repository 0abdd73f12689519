//! No violation rests on the way in which a node prints its log, and no such way hides a bug.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, STEPPED_ALONE, assert_contains, with_toy};

const PATTERNS: &str =
    r"leader = { term = 'term (\d+)', leader = 'leader', follower = 'follower', candidate = 'candidate' }";

/// The node takes these roles, and passes each line to `log`, a function with this body.
fn with_logger(fields: &str, body: &str, roles: &str) -> Checkout {
    require(Needs::Steps);
    let script =
        format!("def log(line): {body}\nfor role in '{roles}'.split(', '): log(role.replace(' ', ' term '))");
    with_toy(&format!("{PATTERNS}\n{fields}"), &script)
}

const CORRECT: &str = "follower 0, candidate 1, leader 1, follower 2, candidate 3, leader 3";
const TERM_DECREASES: &str = "follower 0, candidate 3, leader 3, follower 1, candidate 2, leader 2";

/// Loggers whose lines have one order, although they are in several places.
const COPYING: [(&str, &str); 4] = [
    ("two-formats", r"os.write(1, f'INFO {line}\n'.encode()); os.write(2, f'msg={line}\n'.encode())"),
    ("warnings-twice", r"[os.write(fd, f'{line}\n'.encode()) for fd in ([2, 1] if 'cand' in line else [1])]"),
    ("late-copy", r"print(line); print(line, file=sys.stderr); threading.Timer(1, sys.stdout.flush).start()"),
    ("file", r"print(line, file=open('raft.log', 'a'), flush=True); print('INFO', line, file=sys.stderr)"),
];

#[apply(case)]
#[each(COPYING.map(|(name, _)| name))]
fn a_copy_of_a_line_causes_no_violation_and_hides_none(name: &str) {
    let (_, body) = COPYING.iter().find(|(known, _)| *known == name).expect(name);
    let fields = if name == "file" { "node.logs = 'raft.log'" } else { "" };
    with_logger(fields, body, CORRECT).run(0, STEPPED_ALONE);
    assert_contains(&with_logger(fields, body, TERM_DECREASES).run(1, STEPPED_ALONE), &["term decreased"]);
}

#[apply(case)]
fn the_order_of_two_streams_proves_nothing() {
    let split = "print(line, file=sys.stderr if 'cand' in line else sys.stdout, flush=True)";
    let checkout = with_logger("", split, CORRECT);
    checkout.run(0, STEPPED_ALONE);
    checkout.run(0, "check results/latest --system mine.toml");

    let late = "print(line, file=sys.stdout if 'foll' in line else sys.stderr); threading.Timer(1, sys.stdout.flush).start()";
    let text = with_logger("", late, CORRECT).run(2, STEPPED_ALONE);
    assert_contains(&text, &["`follower term 0`", "`leader.log`"]);
}

#[apply(case)]
fn a_line_that_cannot_be_read_is_quoted_with_its_field() {
    for (body, roles, expected) in [
        ("os.write(2, f'{line}. '.encode()); time.sleep(0.2)", CORRECT, "several events"),
        ("print(line, file=sys.stderr)", "leader 999, follower 1,000, leader 1,001", "`follower term 1,000`"),
    ] {
        let checkout = with_logger("", body, roles);
        assert_contains(&checkout.run(2, STEPPED_ALONE), &["`leader.term`", expected]);
        checkout.run(2, "check results/latest/history.jsonl");
    }
}

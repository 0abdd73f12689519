//! Ordinary stores and checkouts in other forms, and nodes that exceed the limits on input.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{
    Checkout, STEPPED_ALONE, assert_contains, has_done_harm, require_exactness, with_ordinary, with_toy,
};

const TOUR: &str = "test --system kv.toml --mode stepped --nodes 3 --election-timeout 500ms";

/// The ordinary store with this variant. It prints each line to `both` streams, or `split`s its lines between
/// them, or reports its `errors` with the status 200 and default values.
fn with_habit(variant: &str, habit: &str) -> Checkout {
    require_exactness();
    let checkout = with_ordinary(variant);
    let print = r#"print(f"became {role} in term {self.term}", file=sys.stderr)"#;
    let to = |files| {
        format!(
            r#"for file in {files}: print(f"became {{role}} in term {{self.term}}", file=file, flush=True)"#
        )
    };
    match habit {
        "both" => checkout.edit("kv.py", print, &to("(sys.stdout, sys.stderr)")),
        "split" => checkout.edit("kv.py", print, &to("[sys.stderr if role == 'candidate' else sys.stdout]")),
        _ => {
            let respond = "status, body = await self.execute(method, key, value)";
            let reply = r#"error = "no leader" if status == 503 else "timeout" if random.random() < 0.1 else ""
                found = status == 200 and not error
                status, body = 200, json.dumps({"found": found, "value": int(body or 0) if found else 0, "error": error})"#;
            checkout.edit("kv.py", respond, &format!("{respond}\n                {reply}"));
            let patterns = "not_leader = 'no leader'\nvalue = '/value'\nabsent.'/found' = 'false'\nwritten.'/error' = '^$'";
            checkout.edit("kv.toml", "not_leader = '^503 '", patterns);
            checkout.edit("kv.toml", "[node]", "expected_errors = 'timeout'\n[node]");
        }
    }
    checkout
}

#[apply(case)]
#[each(["both", "split", "errors"])]
fn a_habit_causes_no_alarm_and_hides_no_bug(habit: &str) {
    with_habit("correct", habit).run(0, &format!("{TOUR} --seed 1"));

    let (bug, checker) =
        if habit == "errors" { ("local-read", "linearizable") } else { ("forgets-term", "monotone") };
    let checkout = with_habit(bug, habit);
    for seed in 1..=10 {
        checkout.output(&format!("{TOUR} --seed {seed} --keep-files"));
        if has_done_harm(&checkout) {
            return checkout.assert_verdicts("invalid", &[checker]);
        }
    }
    panic!("the bug has never done harm");
}

#[apply(case)]
fn a_flood_or_an_endless_line_is_unknown() {
    let test = "test --system mine.toml --mode real-time --nodes 1 --faults none --time-limit 2 --rate 20";
    for (script, expected) in [
        ("os.write(1, b'DEBUG nothing\\n' * 5_000_000)", "32 MiB"),
        ("os.write(1, b'.' * 9_000_000)", "longer than the limit of 8 MiB"),
    ] {
        assert_contains(&with_toy("", script).run(2, test), &[expected]);
    }
}

#[apply(case)]
fn a_response_beyond_the_limit_is_unknown() {
    let checkout = with_toy("", "");
    checkout.edit("toy.py", "text = values[-1]", "text = values[-1] + b' ' * 17_000_000");
    let text = checkout
        .run(2, "test --system mine.toml --mode real-time --nodes 1 --faults none --time-limit 2 --rate 5");
    assert_contains(&text, &["larger than the limit of 16 MiB"]);
}

#[apply(case)]
fn a_checkout_with_crlf_runs_or_names_its_script() {
    require(Needs::Steps);
    let checkout = with_toy(
        "node.files.mode = \"\"\"\nnormal\n\"\"\"",
        "assert open('mode', 'rb').read() == b'normal\\n'",
    );
    checkout.write("mine.toml", &checkout.edited("mine.toml", "\n", "\r\n"));
    checkout.write("mine.py", &checkout.edited("mine.py", "\n", "\r\n"));
    checkout.run(0, STEPPED_ALONE);

    checkout.write("start.sh", "exec python3 \"$@\"\r\n");
    checkout.edit("mine.toml", "'python3'", "'sh', '{here}/start.sh'");
    assert_contains(&checkout.run(254, STEPPED_ALONE), &["start.sh has CRLF line ends"]);
}

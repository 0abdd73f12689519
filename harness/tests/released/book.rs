//! Runs the commands of the book as a reader would.

use std::io::Write;
use std::process::Stdio;

use crate::support::frozen::Frozen;
use crate::support::{Checkout, assert_contains, copy, finish, repository, require_exactness, run_command};

/// Returns a shell script with the commands of a page. Each must succeed, unless its comment names other exit
/// statuses.
fn script(page: &str) -> String {
    let mut script = "set -x\n".to_owned();
    for line in page.lines().filter_map(|line| line.strip_prefix("$ ")) {
        let (command, statuses) = line.split_once("# exit status").unwrap_or((line, "0"));
        let statuses = statuses.matches(char::is_numeric).collect::<Vec<_>>().join("|");
        script.push_str(&format!("{command}\ncase $? in {statuses}) ;; *) exit 1 ;; esac\n"));
    }
    script
}

#[apply(case)]
fn the_chapter_on_the_rules_finds_the_forgotten_vote_and_passes_after_the_fix() {
    let checkout = Checkout::with_python();
    copy(&repository().join("examples/ordinary"), &checkout.path("examples/ordinary"));
    let page = include_str!("../../../docs/raft-rules.md");
    let commands =
        script(page.split("\n## ").find(|part| part.starts_with("Catch a bug")).expect("a section"));
    let text = run_command(0, checkout.program("bash", "-c").arg(commands));
    assert_contains(&text, &["two leaders in one term; 1 test failed", "1 test passed"]);
}

#[apply(case)]
fn the_chapter_on_reproducing_leads_from_a_red_night_to_the_wrong_variable_and_a_green_night() {
    require_exactness();
    let page = include_str!("../../../docs/reproduce.md");
    let position = |text| page.find(text).expect(text);
    let freeze = position("$ harness replay $failure --until");
    let fix = position("### 6.");

    let checkout = Checkout::new();
    let root = checkout.root().to_owned();
    let checkout = checkout.env("TMPDIR", root);
    copy(&repository().join("examples/hashicorp-raft"), &checkout.path("examples/hashicorp-raft"));
    // The reader's shell keeps its directory and its variable. Ours restores them from this file.
    checkout.write("session", "");
    let shell = |commands: &str| {
        let mut shell = checkout.program("bash", "-c");
        shell.arg(format!(". ./session\n{commands}"));
        shell
    };
    let remember = r#"echo "cd $PWD; failure=$failure" > $TMPDIR/session"#;
    let text = run_command(0, &mut shell(&(script(&page[..freeze]) + remember)));
    assert_eq!(text.matches("exact    the same run as the record").count(), 2, "{text}");
    assert_contains(&text, &["acknowledged writes were lost", "replay: restoring "]);

    let lines_after =
        |prompt| page[freeze..fix].lines().filter_map(|line| line.strip_prefix(prompt)).collect::<Vec<_>>();
    let [replay, attach] = lines_after("$ ")[..] else { panic!("the chapter uses two terminals") };
    let frozen = Frozen::start(shell(&format!("exec {replay}")));
    let attach = attach.replace("PID", &frozen.pid("n1").to_string());
    let mut debugger = shell(&format!("{attach} --allow-non-terminal-interactive"));
    let mut debugger = debugger.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("bash starts");
    let typed = lines_after("(dlv) ").join("\n") + "\nquit\nn\n";
    debugger.stdin.take().expect("a pipe").write_all(typed.as_bytes()).expect("it reads");
    let text = finish(0, debugger);
    assert!(text.contains("Values: map[string]string []") && !text.contains("Index: 0,"), "{text}");
    frozen.end();

    let next_night = "harness nightly --results artifact --night 2027-01-02 --runs 1 --allow-programs";
    let text = run_command(0, &mut shell(&(script(&page[fix..position("## The commands")]) + next_night)));
    assert_eq!(text.matches("scenario as shrunk in").count(), 2, "{text}");
    assert_contains(&text, &["a different run from the record", "did not recur in", "replay of closed-"]);
}

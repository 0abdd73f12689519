//! A record works in another checkout, and loses nothing as an incomplete copy.

use std::fs;
use std::os::unix::fs::symlink;

use super::Checkout;
use crate::common::{object, shown};

/// Returns a checkout with a failure in `results/saved/lost`.
fn with_failure(name: &str, flaw: &str) -> Checkout {
    let checkout = Checkout::new(name);
    checkout.write("flaws", flaw);
    checkout.run(1, "test --system ./store.toml --scenario ./one-kill.toml --seed 1 --rate 100");
    checkout.run(0, "report results/latest --save lost");
    checkout
}

#[apply(case)]
fn a_replay_runs_this_checkout_and_names_the_differences() {
    let ci = with_failure("recording", "lose-data");
    let laptop = Checkout::new("replaying");
    fs::rename(ci.path("results/saved/lost"), laptop.path("lost")).expect("our own files");
    fs::remove_file(laptop.path("one-kill.toml")).expect("our own file");
    ci.write("flaws", "none");
    laptop.write("flaws", "lose-data");
    laptop.write("store.py", &(laptop.read("store.py") + "# A later commit.\n"));

    let replayed =
        object(&laptop.command("replay lost --runs 1 --allow-programs --json").output().expect("it starts"));
    assert_eq!(replayed["reproduced"], 1, "{replayed}");
    assert_eq!(replayed["ran"]["description"].as_str(), laptop.path("store.toml").to_str());
    assert_eq!(replayed["ran"]["differences"][0]["kind"], "moved");
    assert_eq!(replayed["ran"]["differences"][1]["name"], "store.py");

    drop(ci);
    fs::rename(laptop.path("store.toml"), laptop.path("renamed.toml")).expect("our own file");
    assert!(laptop.run(254, "replay lost --allow-programs").contains("--system FILE.toml"));
    // Without a network, these commands end after they have named their programs.
    for command in ["shrink lost", "test --plan lost/plan.json"] {
        let mut command = laptop.command(&format!("{command} --system ./renamed.toml"));
        let text = shown(&command.env("HARNESS_TUN", "/nonexistent").output().expect("the harness starts"));
        assert!(text.contains("renamed.toml") && text.contains("store.py has changed"), "{text}");
    }
}

#[apply(case)]
fn an_incomplete_copy_keeps_its_violations() {
    let checkout = with_failure("incomplete", "forget-term lose-data");
    let files =
        || ["findings.json", "report.html"].map(|name| checkout.read(&format!("results/latest/{name}")));
    let before = files();
    fs::remove_dir_all(checkout.path("results/latest/nodes")).expect("our own files");
    let history = checkout.read("results/latest/history.jsonl");
    let header = history.find('\n').expect("a header");
    for length in [history.len(), header + (history.len() - header) / 10] {
        checkout.write("results/latest/history.jsonl", &history[..length]);
        let text = checkout.run(1, "check results/latest --verbose");
        assert!(
            text.contains("trace.jsonl is incomplete") && text.contains("term lost at a restart"),
            "{text}"
        );
        checkout.run(1, "explain results/latest");
        assert!(files() == before, "a file was changed");
    }
    checkout.run(0, "report results/latest --save cut");
    assert_eq!(checkout.read("results/saved/cut/findings.json"), before[0]);
}

#[apply(case)]
fn links_pipes_and_endless_files_in_a_record_are_refused() {
    let checkout = Checkout::without_python("stranger");
    checkout.simulate(1, "--rate 10 --scenario outage-under-clock-step.toml --check-quorum off");
    let run = checkout.path("results/latest");
    let require_refusal = |reason: &str| {
        let text = checkout.run(254, "report results/latest --save theirs");
        assert!(text.contains(reason) && !checkout.path("results/saved").exists(), "{text}");
    };
    for name in ["steps.jsonl", "nodes/n1/stacks.txt", "nodes/n1/stdout.log.times"] {
        symlink("/proc/self/environ", run.join(name)).expect(name);
        require_refusal("symbolic links");
        fs::remove_file(run.join(name)).expect(name);
        nix::unistd::mkfifo(&run.join(name), nix::sys::stat::Mode::S_IRWXU).expect(name);
        require_refusal("not a regular file");
        fs::remove_file(run.join(name)).expect(name);
    }
    fs::rename(run.join("nodes"), checkout.path("private")).expect("our own files");
    symlink(checkout.path("private"), run.join("nodes")).expect("a link");
    require_refusal("symbolic links");
    fs::File::create(run.join("history.jsonl"))
        .and_then(|file| file.set_len(1 << 32))
        .expect("a sparse file");
    require_refusal("times its size");
}

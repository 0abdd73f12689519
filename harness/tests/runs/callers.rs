//! The harness behaves like any command, whatever has started it: a pipeline, a container or sudo.

use std::fs;
use std::os::unix::fs::chown;
use std::process::{Command, Stdio};

use nemesis::faults::Needs;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::{Pid, geteuid};
use test_runner::{ignore, require, require_program};

use crate::support::{Checkout, assert_contains, finish, printed, run_command, send, wait_for};

const SHORT: &str = "test --nodes 1 --faults none --time-limit 1 --rate 20 --workload set --seed 1 \
    --election-timeout 300ms --heartbeat 60ms";

fn bash(checkout: &Checkout, script: &str) -> Command {
    require_program("bash");
    let mut command = checkout.program("bash", "-c");
    command.arg(script);
    command
}

#[apply(case)]
fn a_stepped_run_does_not_wait_for_a_child_of_the_shell() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    run_command(0, &mut bash(&checkout, &format!("exec harness {SHORT} --mode stepped 2> >(cat >&2)")));
}

#[apply(case)]
fn the_status_of_a_child_is_known_although_the_caller_ignores_sigchld() {
    let checkout = Checkout::new();
    checkout.copy_record("half-a-quorum", "run");
    run_command(1, &mut bash(&checkout, "trap '' CHLD; exec harness check --max-time 1h run run <&- >&-"));
}

#[apply(case)]
fn sigterm_ends_a_run_although_the_caller_blocks_it() {
    let checkout = Checkout::new();
    SigSet::from(Signal::SIGTERM).thread_block().expect("it is our mask");
    let child = checkout.start("test --nodes 1 --faults none --time-limit 1h --rate 20");
    checkout.wait_for_text("results/latest/history.jsonl", r#""type":"ok""#);
    send(Signal::SIGTERM, &child);
    finish(2, child);
}

#[apply(case)]
fn a_closed_pipe_does_not_change_the_exit_status() {
    let checkout = Checkout::new().env("RUST_LOG", "trace");
    checkout.copy_record("half-a-quorum", "run");
    checkout.write("valid.edn", "{:process 0 :type :invoke :f :write :value 1}");
    let mut commands = vec!["explain run".to_owned(), "check valid.edn --picture none.svg".to_owned()];
    if test_runner::has(Needs::Steps) {
        commands.push(format!("{SHORT} --mode stepped"));
    }
    for arguments in commands {
        let closed = || std::io::pipe().expect("a pipe").1;
        let status = checkout.command(&arguments).stdout(closed()).stderr(closed()).status();
        let code = status.expect("the harness starts").code();
        assert!(matches!(code, Some(0..=2)), "{arguments}: {code:?}");
    }
}

#[apply(case)]
fn as_process_1_it_reaps_orphans_and_obeys_sigterm() {
    require_program("pgrep");
    let checkout = Checkout::new();
    let unshare = |command: &str| {
        checkout.program("unshare", &format!("--map-root-user --pid --kill-child --mount-proc {command}"))
    };
    if !unshare("true").output().is_ok_and(|output| output.status.success()) {
        ignore("this machine has no pid namespaces");
    }
    // The harness waits for this input without a signal handler.
    checkout.write_script("start", "sleep 1000 & exec harness check -");
    let mut child = unshare("./start").stdin(Stdio::piped()).spawn().expect("unshare starts");
    let _input = child.stdin.take();
    let child_of = |parent: Pid, name: &str| {
        let mut found = None;
        wait_for(name, || {
            let mut pgrep = checkout.program("pgrep", &format!("--parent {parent} --exact {name}"));
            found = printed(&pgrep.output().expect("pgrep starts")).trim().parse().ok();
            found.is_some()
        });
        Pid::from_raw(found.expect("the wait has ended"))
    };
    let first = child_of(Pid::from_raw(child.id().cast_signed()), "harness");
    let orphan = child_of(first, "sleep");
    kill(orphan, Signal::SIGKILL).expect("it sleeps");
    wait_for("the removal of the zombie", || kill(orphan, None).is_err());
    kill(first, Signal::SIGTERM).expect("it waits");
    finish(128 + libc::SIGTERM, child);
}

/// `mine.toml` has a download, which is a local archive.
fn with_download() -> Checkout {
    require_program("curl");
    let checkout = Checkout::new();
    checkout.write_script("server", "");
    run_command(0, &mut checkout.program("tar", "-czf mine.tar.gz server"));
    let hash = &run_command(0, &mut checkout.program("sha256sum", "mine.tar.gz"))[..64];
    let url = format!("file://{}", checkout.path("mine.tar.gz").display());
    checkout.write("mine.toml", &checkout.edited("correct.toml", "\"python3\"", "'{program}'"));
    checkout.append("mine.toml", "[[download]]\nversion = '1.0'\nprogram = 'server'");
    checkout.append("mine.toml", &format!("archive = {{ url = '{url}', sha256 = '{hash}' }}"));
    checkout
}

const FETCH: &str = "doctor --fetch ./mine.toml";

#[apply(case)]
fn the_cache_stays_usable_without_a_umask() {
    let checkout = with_download();
    run_command(0, &mut bash(&checkout, &format!("umask 0; harness {FETCH} && harness {FETCH}")));
}

#[apply(case)]
fn root_uses_the_downloads_of_the_caller_of_sudo_only_and_leaves_no_file_in_their_cache() {
    let checkout = with_download();
    checkout.run(0, FETCH);
    checkout.remove("mine.tar.gz");
    if !geteuid().is_root() || chown(checkout.path("cache"), Some(1234), None).is_err() {
        ignore("only root can give files to another user");
    }
    let sudo =
        |status, user, arguments| run_command(status, checkout.command(arguments).env("SUDO_UID", user));
    let entries = || fs::read_dir(checkout.path("cache")).expect("it exists").count();
    let before = entries();
    assert_contains(&sudo(254, "4321", FETCH), &["other users can write"]);
    sudo(0, "1234", FETCH);
    // A run stores the user's consent, even if its node does not start.
    sudo(255, "1234", "test --system ./mine.toml --nodes 1 --faults none");
    assert_eq!(entries(), before);
}

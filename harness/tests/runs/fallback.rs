//! Runs on a machine without namespaces. Each test takes them away from its own process, as a container does.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::process::CommandExt;
use std::process::Stdio;

use nemesis::faults::Needs;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::container::{CONTAINER, refuse, require_relay};
use crate::support::{Checkout, assert_contains, run_command, wait_for};

const DAEMONS: &str = "test --system sockets.toml --nodes 3 --rate 50 --seed 1";

/// Returns a checkout on a machine that can run other programs than raft-kv through the relay.
fn in_container() -> Checkout {
    require_relay();
    Checkout::with_python()
}

/// The faults of the latest run that have a receipt with this outcome, in alphabetical order.
fn faults(checkout: &Checkout, outcome: &str) -> String {
    let events = checkout.events("fault");
    let matching =
        events.iter().filter(|event| event["receipt"]["outcome"] == outcome && event["fault"] != "heal");
    let names: BTreeSet<_> = matching.filter_map(|event| event["fault"].as_str()).collect();
    names.into_iter().collect::<Vec<_>>().join(",")
}

#[apply(case)]
fn the_first_run_does_the_whole_job_with_few_descriptors_and_fits_the_terminal() {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};

    refuse(&CONTAINER);
    let checkout = Checkout::new();
    setrlimit(Resource::RLIMIT_NOFILE, 64, getrlimit(Resource::RLIMIT_NOFILE).expect("a limit").1)
        .expect("it is lower");
    let text = run_command(0, checkout.command("test --seed 1").env("COLUMNS", "80"));
    let clock = if test_runner::has(Needs::Clocks) { "clock-rate," } else { "" };
    assert_eq!(faults(&checkout, "installed"), format!("{clock}kill,partition,pause"), "{text}");
    for part in [
        "VALID    one leader per term",
        "linearizable (",
        "commits are on a majority of disks (",
        "service resumes after the faults (5 nodes)",
        "left out packet and disk faults",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(text.lines().all(|line| line.chars().count() <= 80 || line.ends_with("report.html")), "{text}");
    assert!(text.contains("report.html") && checkout.path("results/latest/report.html").is_file());
    assert!(checkout.read("results/latest/plan.json").contains("leader-returns"));
}

#[apply(case)]
fn a_refusal_names_one_remedy_which_for_root_is_not_sudo() {
    refuse(&CONTAINER);
    let checkout = Checkout::new();
    let text = checkout.run(0, "doctor");
    assert_eq!(text.matches("docker run --privileged").count(), 1, "{text}");
    assert_eq!(text.contains("sudo"), !nix::unistd::geteuid().is_root(), "{text}");
    refuse(&[libc::SYS_ptrace]);
    assert_contains(&checkout.run(255, "test --mode stepped --faults kill"), &["--mode real-time"]);
    checkout.copy_record("half-a-quorum", "run");
    let mut plan = checkout.read_json("run/plan.json");
    plan["stepped"] = true.into();
    checkout.write("run/plan.json", &plan.to_string());
    assert_contains(&checkout.run(255, "replay run --mode stepped"), &["replay with `--mode real-time`"]);
    refuse(&[libc::SYS_pidfd_open]);
    assert_contains(&checkout.run(255, "test"), &["failed to call pidfd_open"]);
}

#[apply(case)]
fn doctor_notices_that_images_lack_pivot_root() {
    test_runner::require(Needs::Packets);
    refuse(&[libc::SYS_pivot_root]);
    assert_contains(&Checkout::new().run(0, "doctor"), &["NO   nodes from images", "pivot_root"]);
}

#[apply(case)]
fn a_night_names_the_faults_that_the_machine_lacks_at_its_start_and_in_its_report() {
    const LACKS: &str = "which the machine lacks (disk faults, packet faults";
    refuse(&CONTAINER);
    let checkout = Checkout::new();
    checkout.write_suite("nodes = 1, faults = 'none', time-limit = '1s', rate = 20");
    let text = checkout.output("nightly --runs 1");
    assert_eq!(text.matches(LACKS).count(), 2, "{text}");
    let summary = checkout.read(&checkout.find("results", "summary.md")[0]);
    assert_contains(summary.split_once("<details>").expect("details").0, &["which the machine lacks"]);
}

#[apply(case)]
fn without_seccomp_and_ptrace_a_stale_read_is_found_and_other_systems_get_one_error() {
    refuse(&[libc::SYS_unshare, libc::SYS_seccomp, libc::SYS_ptrace]);
    let checkout = Checkout::new();
    let text = checkout.run(1, "test --seed 1 --bug stale-read --check-quorum off --keep-going");
    assert!(text.contains("stale read") && text.contains("left out clock-skew"), "{text}");
    assert_eq!(faults(&checkout, "installed"), "kill,partition,pause");
    let text = checkout.run(255, "test --system black-box --runs 4");
    assert_eq!(text.matches("cannot run black-box").count(), 1, "{text}");
    assert!(checkout.run(255, "test --faults loss").contains("loss"));
}

#[apply(case)]
fn daemons_get_partitions_delays_resets_kills_and_pauses() {
    let checkout = in_container();
    let all = "delay,kill,partition-clients,partition-one-way,partition-refuse,pause,reset-connections";
    let text = checkout.run(0, &format!("{DAEMONS} --faults {all} --time-limit 35"));
    assert_eq!(faults(&checkout, "installed"), all, "{text}");
}

#[apply(case)]
fn the_relay_applies_faults_to_one_port() {
    let checkout = in_container();
    checkout.write_steps(3, crate::links::OVERLAPPING);
    checkout.run(0, "test --seed 1 --rate 20 --workload set --mode real-time --scenario ./steps.toml");
    checkout.proven_effects();
}

#[apply(case)]
fn a_partition_that_datagrams_or_unix_sockets_bypass_is_not_installed() {
    let checkout = in_container();
    for (mode, means) in [("udp", "UDP"), ("connected-udp", "UDP"), ("unix", "Unix sockets")] {
        let text = checkout
            .run(2, &format!("{DAEMONS} --param mode={mode} --faults partition:follower --time-limit 6"));
        assert!(text.contains(&format!("left out {means}")), "{text}");

        // The bypass weakens the partition, but does not keep it from ending.
        let events = checkout.events_of("partition");
        let outcomes: Vec<_> = events.iter().map(|event| &event["receipt"]["outcome"]).collect();
        assert_eq!(outcomes, ["indeterminate", "installed"]);
    }
}

#[apply(case)]
fn no_client_program_and_no_node_reaches_another_server_of_the_machine() {
    let checkout = in_container();
    // The server takes its port at all addresses, but is reachable only through loopback.
    let server = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM.nonblocking(), None)
        .expect("a socket");
    server.bind_device(Some(b"lo")).expect("every user may");
    server.bind(&SocketAddr::from(([0; 4], 0)).into()).and_then(|()| server.listen(8)).expect("a free port");
    let server = TcpListener::from(server);
    let port = server.local_addr().expect("it is bound").port();
    checkout.edit("foreign.toml", "PORT", &port.to_string());
    nix::unistd::mkfifo(&checkout.path("tried"), nix::sys::stat::Mode::S_IRWXU).expect("a temporary file");
    let text = checkout.run(255, "test --system foreign.toml --nodes 1 --faults none");
    assert!(text.contains("left out a port"), "{text}");
    assert!(server.accept().is_err());
}

#[apply(case)]
fn a_crash_that_the_relay_may_have_caused_is_unknown_and_another_one_is_invalid() {
    let checkout = in_container();
    let store = checkout.read("store.py");
    // The second form stands for a child that panics while its node keeps running.
    let forms = ["raise ERROR", "print('panic:', ERROR, file=sys.stderr, flush=True)"];
    for (form, errno, status) in
        forms.into_iter().flat_map(|form| [(form, libc::EINTR, 2), (form, libc::EINVAL, 1)])
    {
        let failing = format!("if starts == 2:\n    {form}")
            .replace("ERROR", &format!("OSError({errno}, os.strerror({errno}))"));
        checkout.write("store.py", &store.replace("if starts == 2:", &failing));
        let text = checkout
            .run(status, "test --system store.toml --scenario one-kill.toml --param flaw=none --rate 50");
        assert_eq!(text.contains("because of the relay"), status == 2, "{text}");
    }
}

#[apply(case)]
fn no_daemon_outlives_a_sigkill_of_the_harness_or_of_its_process_group() {
    let checkout = in_container();
    let data = format!("--data-dir={}", checkout.path("").display());
    let nodes = || {
        let processes = std::fs::read_dir("/proc").expect("it is mounted").flatten();
        let commands =
            processes.filter_map(|process| std::fs::read_to_string(process.path().join("cmdline")).ok());
        commands.filter(|command| command.starts_with("harness") && command.contains(&data)).count()
    };
    for sign in [1, -1] {
        let mut command = checkout.command(&format!("{DAEMONS} --faults pause --time-limit 300"));
        let mut harness = command.process_group(0).stdout(Stdio::null()).spawn().expect("the harness starts");
        wait_for("the nodes", || nodes() == 3);
        kill(Pid::from_raw(sign * harness.id().cast_signed()), Signal::SIGKILL).expect("it is our child");
        harness.wait().expect("it is our child");
        wait_for("the end of the nodes", || nodes() == 0);
    }
}

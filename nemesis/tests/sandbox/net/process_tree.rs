//! Tests of the process tree of the sandbox. The processes of the sandbox must forward signals and the exit
//! status, and leave no process behind.
//!
//! Most tests start this program again in a role that enters the sandbox, and observe the processes from the
//! host.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};
use std::time::Duration;

use evidence::history::NodeId;
use nix::sys::prctl::set_child_subreaper;
use nix::sys::signal::{SigHandler, Signal, kill};
use nix::unistd::Pid;
use sandbox::net::{NetworkOptions, Request, Sandbox, doctor, enter};
use sandbox::os::{NodeProcess, NodeProcesses, proc};
use test_runner::{again, tests, tun};

use crate::common::eventually;

tests!(
    Packets, OnHost:
    the_exit_status_is_passed_on,
    a_signal_to_the_outer_process_reaches_the_inner_one,
    killing_the_trampoline_leaves_nothing,
    killing_pid_1_leaves_nothing,
    killing_the_inner_process_leaves_nothing,
    a_normal_exit_leaves_nothing,
    orphans_are_reaped,
    exactly_the_processes_of_a_node_are_found,
    two_sandboxes_share_no_namespace,
    a_process_in_the_sandbox_can_listen_on_the_host,
    an_address_in_use_is_reported_before_anything_starts,
    a_missing_device_is_reported_with_help,
    a_file_that_is_not_a_tun_device_is_reported,
    a_process_with_several_threads_cannot_enter,
    the_doctor_reports_a_working_sandbox,
    the_doctor_reports_what_is_missing,
);

pub(crate) fn run_role(role: &str, argument: &str) -> ExitCode {
    ExitCode::from(enter_and_run_role(role, argument))
}

fn enter_and_run_role(role: &str, argument: &str) -> u8 {
    // Restore the default action of SIGINT and SIGHUP. A process ignores these signals if `nohup`, some CI
    // systems or a shell in the background started the process.
    for signal in [Signal::SIGINT, Signal::SIGHUP] {
        // SAFETY: the default action runs no code of this program.
        unsafe { nix::sys::signal::signal(signal, SigHandler::SigDfl) }.expect("these can be set");
    }
    if role == "threads" {
        // This thread sleeps for longer than the test takes.
        std::thread::spawn(|| std::thread::sleep(Duration::from_secs(60)));
    }
    let host_listeners = match role {
        "listen" => vec![argument.parse::<SocketAddr>().expect("an address")],
        _ => Vec::new(),
    };
    let sandbox = match enter(&Request { tun: tun(), host_listeners }) {
        Ok(sandbox) => sandbox,
        Err(error) => {
            println!("{error}\nhelp: {}", error.help());
            return 255;
        }
    };
    match role {
        "exit" => argument.parse().expect("a status"),
        "cluster" => cluster(&sandbox),
        "listen" => answer(&sandbox),
        "orphan" => orphan(&sandbox),
        "daemons" => daemons(&sandbox),
        "network" => match sandbox.network(&[NodeId(1)], NetworkOptions::default()) {
            Ok(_) => 0,
            Err(error) => {
                println!("{error}\nhelp: {}", error.help());
                255
            }
        },
        other => panic!("unknown role `{other}`"),
    }
}

/// Starts three nodes, each with a process and a detached daemon. Returns when standard input is closed.
fn cluster(sandbox: &Sandbox) -> u8 {
    let nodes = [1, 2, 3].map(NodeId);
    let network =
        sandbox.network(&nodes, NetworkOptions::default()).expect("the machine supports the sandbox");
    let mut children = Vec::new();
    for node in nodes {
        let mut command = Command::new("sh");
        command.args(["-c", "setsid sh -c 'sleep 1000 & sleep 1000' & exec sleep 1000"]).stdin(Stdio::null());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        network.command_in(node, &mut command).expect("the namespace is open");
        children.push(command.spawn().expect("a shell starts"));
    }
    println!("up");
    let _ = std::io::stdin().read_to_end(&mut Vec::new());
    // Dropping the children does not end the nodes. The kernel must end the nodes together with the sandbox.
    drop(children);
    0
}

/// Starts processes that outlive their parent, and waits until only pid 1 and this process are left.
fn orphan(sandbox: &Sandbox) -> u8 {
    let status = Command::new("sh").args(["-c", "for n in 1 2 3; do sleep 0.05 & done"]).status();
    assert!(status.expect("a shell starts").success());
    if sandbox.warnings.is_empty() {
        // This count includes zombies, so pid 1 must have reaped all orphans.
        let pids = || {
            let entries = fs::read_dir("/proc").expect("/proc is mounted").flatten();
            entries
                .filter(|entry| entry.file_name().to_str().is_some_and(|name| name.parse::<i32>().is_ok()))
                .count()
        };
        eventually("the end of all processes except pid 1 and this one", || pids() == 2);
    }
    0
}

/// Starts two nodes. The shell of each node exits and leaves a daemon and a child of the daemon. The child
/// starts another process later.
fn daemons(sandbox: &Sandbox) -> u8 {
    let nodes = [1, 2].map(NodeId);
    let network =
        sandbox.network(&nodes, NetworkOptions::default()).expect("the machine supports the sandbox");
    for node in nodes {
        let mut command = Command::new("sh");
        command.args(["-c", "setsid sh -c '(sleep 0.2; sleep 1000 & wait) & wait' & exit 0"]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        network.command_in(node, &mut command).expect("the namespace is open");
        assert!(command.status().expect("a shell starts").success());
    }
    let [first, second] = nodes.map(|node| network.processes_of(node).expect("the namespace is open"));
    let count = |node: &NodeProcesses| node.list().expect("/proc is readable").len();
    // Each node has three processes: the daemon, its child, and the process that the child has started.
    let last = |node: &NodeProcesses| {
        let name = |pid| proc::text(pid, "cmdline").expect("/proc is readable").unwrap_or_default();
        let processes = node.list().expect("/proc is readable");
        processes.len() == 3 && processes.iter().any(|process| name(process.pid) == "sleep\x001000\0")
    };
    eventually("all are found", || last(&first) && last(&second));

    first.signal(Signal::SIGSTOP).expect("they are our descendants");
    let stopped = |node: &NodeProcesses| {
        let stat = |process: NodeProcess| proc::stat(process.pid).expect("/proc is readable");
        let processes = node.list().expect("/proc is readable").into_iter();
        processes.filter_map(stat).filter(|stat| stat.is_stopped()).count()
    };
    eventually("all are stopped", || stopped(&first) == 3);
    assert_eq!(stopped(&second), 0);
    first.kill(|| ()).expect("they are our descendants");
    assert_eq!((count(&first), count(&second)), (0, 3));
    0
}

fn answer(sandbox: &Sandbox) -> u8 {
    println!("{}", sandbox.host_listeners[0].local_addr().expect("it is bound"));
    let (mut stream, _) = sandbox.host_listeners[0].accept().expect("the host connects");
    let namespace = fs::read_link("/proc/self/ns/net").expect("/proc is mounted");
    write!(stream, "{}", namespace.display()).expect("the host reads");
    0
}

/// The pid and the start time of a process on the host. The pid alone is not enough, because the kernel
/// reuses pids.
type Process = (i32, String);

/// A child process that runs this program in one of the roles, and the standard output of the child process.
struct Started {
    child: Child,
    output: BufReader<std::process::ChildStdout>,
}

impl Started {
    fn role(role: &str, argument: &str) -> Self {
        Self::with_tun(role, argument, tun().into())
    }

    fn with_tun(role: &str, argument: &str, tun: OsString) -> Self {
        let mut child = again(role)
            .arg(argument)
            .env("HARNESS_TUN", tun)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("this program can be started again");
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        Self { child, output }
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).expect("it writes text");
        line.trim_end().to_owned()
    }

    /// Waits until the process exits. Returns the exit status and the rest of the output.
    fn end(mut self) -> (ExitStatus, String) {
        let status = self.child.wait().expect("it is our child");
        let mut text = String::new();
        self.output.read_to_string(&mut text).expect("it writes text");
        (status, text)
    }

    /// Returns the pids of the three processes of the harness: the outer process (the trampoline), pid 1 of
    /// the sandbox, and the process that runs the role.
    fn stages(&self) -> [i32; 3] {
        let trampoline = i32::try_from(self.child.id()).expect("pids fit an i32");
        let only_child = |of| children(of).first().copied().expect("the sandbox is up");
        let init = only_child(trampoline);
        [trampoline, init, only_child(init)]
    }
}

/// The pid, the parent's pid and the start time of every process. Zombies are left out, because their new
/// parent may take a while to reap them.
fn processes() -> Vec<(i32, i32, String)> {
    let entries = fs::read_dir("/proc").expect("/proc is mounted").flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter_map(|pid: i32| {
        // If a process ends during the loop, its `stat` file is missing.
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let fields = stat[stat.rfind(')')? + 2..].split(' ').collect::<Vec<_>>();
        (fields[0] != "Z").then_some((pid, fields[1].parse().ok()?, fields[19].to_owned()))
    })
    .collect()
}

fn children(of: i32) -> Vec<i32> {
    let all = processes();
    all.iter().filter(|(_, parent, _)| *parent == of).map(|(pid, ..)| *pid).collect()
}

/// A process and all its descendants.
fn tree(root: i32) -> BTreeSet<Process> {
    let all = processes();
    let mut found = BTreeSet::from([root]);
    loop {
        let more = all.iter().filter(|(_, parent, _)| found.contains(parent)).map(|(pid, ..)| *pid);
        let grown = found.iter().copied().chain(more).collect::<BTreeSet<_>>();
        if grown.len() == found.len() {
            break;
        }
        found = grown;
    }
    all.into_iter().filter(|(pid, ..)| found.contains(pid)).map(|(pid, _, start)| (pid, start)).collect()
}

/// The namespaces that these processes use and this process does not use.
fn namespaces(tree: &BTreeSet<Process>) -> BTreeSet<String> {
    let of = |pid: &str| {
        let links =
            ["net", "mnt", "pid", "ipc", "uts"].map(|kind| fs::read_link(format!("/proc/{pid}/ns/{kind}")));
        links.into_iter().flatten().map(|link| link.to_string_lossy().into_owned()).collect::<BTreeSet<_>>()
    };
    let ours = of("self");
    tree.iter().flat_map(|(pid, _)| of(&pid.to_string())).filter(|name| !ours.contains(name)).collect()
}

/// Starts a cluster, calls `end` to end it, and waits until no process of the cluster is left.
fn assert_leaves_nothing(end: impl FnOnce(&mut Started)) -> ExitStatus {
    // After this call, orphaned descendants become children of this process.
    set_child_subreaper(true).expect("Linux supports it");
    let mut started = Started::role("cluster", "");
    assert_eq!(started.line(), "up");
    let root = started.stages()[0];
    // The daemons of the nodes need some time to start. Each of the 3 nodes runs 3 `sleep` processes.
    eventually("the start of every process", || {
        let sleeping = processes().into_iter().filter(|(pid, ..)| {
            fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name.trim_end() == "sleep")
        });
        let tree = tree(root);
        sleeping.filter(|(pid, _, start)| tree.contains(&(*pid, start.clone()))).count() == 9
    });
    let before = tree(root);
    let spaces = namespaces(&before);
    assert!(
        spaces.len() >= 8,
        "one network namespace per node, and five namespaces of the sandbox: {spaces:?}"
    );

    end(&mut started);
    let status = started.child.wait().expect("it is our child");
    eventually("the end of every process", || {
        processes().iter().all(|(pid, _, start)| !before.contains(&(*pid, start.clone())))
    });
    // A namespace exists as long as a process uses the namespace or a file descriptor refers to it. The
    // kernel removes the mounts and interfaces of a namespace together with the namespace. Check only the
    // descendants of this process. The kernel reuses namespace numbers, so another sandbox on this machine
    // may have the same numbers by now.
    assert!(namespaces(&tree(std::process::id().cast_signed())).is_disjoint(&spaces));
    status
}

fn send(pid: i32, signal: Signal) {
    kill(Pid::from_raw(pid), signal).expect("the process is ours");
}

fn the_exit_status_is_passed_on() {
    for status in [0, 1, 2, 254] {
        let (ended, _) = Started::role("exit", &status.to_string()).end();
        assert_eq!(ended.code(), Some(status));
    }
}

fn a_signal_to_the_outer_process_reaches_the_inner_one() {
    for signal in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
        let status = assert_leaves_nothing(|started| send(started.stages()[0], signal));
        assert_eq!(status.code(), Some(128 + signal as i32));
    }
}

fn killing_the_trampoline_leaves_nothing() {
    let status = assert_leaves_nothing(|started| send(started.stages()[0], Signal::SIGKILL));
    assert_eq!(status.signal(), Some(Signal::SIGKILL as i32));
}

fn killing_pid_1_leaves_nothing() {
    let status = assert_leaves_nothing(|started| send(started.stages()[1], Signal::SIGKILL));
    assert_eq!(status.code(), Some(128 + Signal::SIGKILL as i32));
}

fn killing_the_inner_process_leaves_nothing() {
    let status = assert_leaves_nothing(|started| send(started.stages()[2], Signal::SIGKILL));
    assert_eq!(status.code(), Some(128 + Signal::SIGKILL as i32));
}

fn a_normal_exit_leaves_nothing() {
    let status = assert_leaves_nothing(|started| drop(started.child.stdin.take()));
    assert_eq!(status.code(), Some(0));
}

fn orphans_are_reaped() {
    assert_eq!(Started::role("orphan", "").end().0.code(), Some(0));
}

fn exactly_the_processes_of_a_node_are_found() {
    assert_eq!(Started::role("daemons", "").end().0.code(), Some(0));
}

fn two_sandboxes_share_no_namespace() {
    let mut clusters = [Started::role("cluster", ""), Started::role("cluster", "")];
    let spaces = clusters.each_mut().map(|started| {
        assert_eq!(started.line(), "up");
        namespaces(&tree(started.stages()[0]))
    });
    assert!(spaces[0].is_disjoint(&spaces[1]));
    for mut started in clusters {
        drop(started.child.stdin.take());
        assert_eq!(started.end().0.code(), Some(0));
    }
}

fn a_process_in_the_sandbox_can_listen_on_the_host() {
    let mut started = Started::role("listen", "127.0.0.1:0");
    let mut stream = TcpStream::connect(started.line()).expect("it listens on the host");
    let mut namespace = String::new();
    stream.read_to_string(&mut namespace).expect("it answers");
    let ours = fs::read_link("/proc/self/ns/net").expect("/proc is mounted");
    assert!(namespace.starts_with("net:["), "{namespace}");
    assert_ne!(
        namespace,
        ours.to_string_lossy(),
        "the process that answers on the host's address is inside the sandbox"
    );
    assert_eq!(started.end().0.code(), Some(0));
}

fn an_address_in_use_is_reported_before_anything_starts() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = taken.local_addr().expect("it is bound").to_string();
    let (status, text) = Started::role("listen", &address).end();
    assert_eq!(status.code(), Some(255));
    assert!(text.contains(&format!("failed to listen on {address}: Address already in use")), "{text}");
}

fn a_missing_device_is_reported_with_help() {
    let empty = tempfile::tempdir().expect("a temporary directory");
    let tun = empty.path().join("tun");
    let (status, text) = Started::with_tun("exit", "0", tun.clone().into()).end();
    assert_eq!(status.code(), Some(255));
    assert!(
        text.contains(&format!("failed to open the TUN device {}: No such file", tun.display()))
            && text.contains("HARNESS_TUN"),
        "{text}"
    );
}

fn a_file_that_is_not_a_tun_device_is_reported() {
    let (status, text) = Started::with_tun("network", "", "/dev/null".into()).end();
    assert_eq!(status.code(), Some(255));
    assert!(text.contains("failed to connect harness: failed to attach tun0"), "{text}");
    assert!(text.contains("not a TUN device"), "{text}");
}

fn a_process_with_several_threads_cannot_enter() {
    let (status, text) = Started::role("threads", "").end();
    assert_eq!(status.code(), Some(255));
    assert!(text.contains("the process has 2 threads"), "{text}");
}

fn the_doctor_reports_a_working_sandbox() {
    let report = doctor::probe(&tun());
    assert!(report.kind.is_ok());
    let check = |name: &str| {
        let found = report.checks.iter().find(|check| check.name.starts_with(name));
        found.unwrap_or_else(|| panic!("the report has no line for {name}")).clone()
    };
    assert!(check("kernel").ok);
    assert!(check("sandbox as root").ok || check("sandbox as a user").ok);
    assert!(report.checks.iter().all(|check| check.ok == check.help.is_none()));
}

fn the_doctor_reports_what_is_missing() {
    let empty = tempfile::tempdir().expect("a temporary directory");
    let report = doctor::probe(&empty.path().join("tun"));
    let missing = report.kind.expect_err("a device that the user names must work");
    assert!(missing.reason.contains("TUN device") && missing.help.contains("HARNESS_TUN"), "{missing:?}");
}

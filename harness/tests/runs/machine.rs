//! Tests that a node behaves like a machine of its own. The nodes are shell scripts beside raft-kv.

use test_runner::{Needs, require};

use crate::common::{Scratch, harness, object, shown};

/// `FIRST` runs at the first start of a node, in its data directory, and `AGAIN` after a restart. Both write to standard output.
const DESCRIPTION: &str = r#"
    name = "machine"
    about = "a script beside raft-kv"
    client.etcd-v3.port = 2379
    node.member = "{id}={address}:2380"
    node.command = ["sh", "-ec", """
        mkdir -p {data}/own; cd {data}/own
        if [ -e {files}/started ]; then AGAIN; else touch {files}/started; FIRST; fi
        exec harness raft-kv --id {id} --peers {members} --listen-client {address}:2379 --data-dir {data}/kv"""]"#;

/// Runs a fault once on n1. Returns the output of n1, the history, and what the report has left out.
fn run(name: &str, (first, again): (&str, &str), fault: &str, options: &str) -> [String; 3] {
    let scratch = Scratch::new(name);
    let [system, scenario] = ["system.toml", "scenario.toml"].map(|name| scratch.path().join(name));
    let steps = format!(
        "[a]\nnodes = [3]\nprefers = 'rate=20'\nsteps = '''wait 0.5s\n{fault} n1\nwait 3.5s\nheal\nwait 2s'''"
    );
    std::fs::write(&system, DESCRIPTION.replace("FIRST", first).replace("AGAIN", again))
        .expect("our own file");
    std::fs::write(&scenario, steps).expect("our own file");
    let mut test = harness(scratch.path(), &["test", "--json", "--seed=1"]);
    test.args(options.split_whitespace()).arg("--system").arg(system).arg("--scenario").arg(scenario);
    let output = test.output().expect("the harness starts");
    assert_eq!(output.status.code(), Some(0), "{}", shown(&output));
    let read = |path: &str| std::fs::read_to_string(scratch.path().join("latest").join(path)).expect(path);
    [read("nodes/n1/stdout.log"), read("history.jsonl"), object(&output)["left_out"].to_string()]
}

#[apply(case)]
#[ignore = "second tier"]
fn links_and_special_files_survive_a_power_loss_but_temporary_files_do_not() {
    require(Needs::Disks);
    let first = "echo a > file; ln file hard; ln -s file soft; mkfifo fifo; mknod device c 0 0 2>&- || true; \
                 [ ! -e /tmp/mine ]; touch /tmp/mine /dev/shm/mine; sync; uname -n; getent hosts n2 | tr -s ' '";
    let again = "cat hard soft; stat -c '%h %F' file fifo; ls /tmp/mine /dev/shm/mine 2>&- || echo gone";
    let [output, history, left_out] = run("machine-files", (first, again), "power-loss", "");
    assert_eq!(output, "n1\n10.77.0.2 n2\na\na\n2 regular file\n1 fifo\ngone\n");
    assert!(history.contains("connections that ended without a packet to the peer"), "{history}");
    assert!(left_out.contains("mknod of a device"), "{left_out}");
}

#[apply(case)]
#[ignore = "second tier"]
fn sync_and_syncfs_reach_the_disk() {
    require(Needs::Disks);
    // The power loss waits for a second start, at which the script writes.
    for (command, expected) in [("sync", "kept\n"), ("sync -f .", "kept\n"), ("true", "")] {
        let scratch = Scratch::new("machine-sync");
        let [system, scenario] = ["system.toml", "scenario.toml"].map(|name| scratch.path().join(name));
        let again = format!(
            "if [ -e {{files}}/written ]; then cat file; else echo kept > file; {command}; touch {{files}}/written; fi"
        );
        let steps = "[a]\nnodes = [1]\nprefers = 'rate=20'\nsteps = '''kill n1\nheal\nuntil 20 answers within 60s\npower-loss n1\nuntil injected'''";
        std::fs::write(&system, DESCRIPTION.replace("FIRST", "touch file; sync").replace("AGAIN", &again))
            .expect("our own file");
        std::fs::write(&scenario, steps).expect("our own file");
        let mut test = harness(scratch.path(), &["test", "--seed=1"]);
        let output =
            test.arg("--system").arg(system).arg("--scenario").arg(scenario).output().expect("it starts");
        let read = std::fs::read_to_string(scratch.path().join("latest/nodes/n1/stdout.log"));
        assert_eq!(read.expect("n1 has run"), expected, "{command}: {}", shown(&output));
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn a_stop_sends_sigterm_to_all_processes() {
    let first = "(trap 'echo terminated; exit' TERM; sleep 600 & wait) & true";
    let [output, history, _] = run("machine-stop", (first, "true"), "stop", "");
    assert!(
        output == "terminated\n" && history.contains("ms after SIGTERM") && !history.contains(r#""death""#),
        "{history}"
    );
}

#[apply(case)]
#[ignore = "second tier"]
fn a_disk_hangs_until_the_heal_under_large_values() {
    require(Needs::Disks);
    let [_, history, _] = run("machine-hang", ("true", "true"), "disk-hang", "--value-bytes 20000 ");
    assert_eq!(history.matches("has not returned from its fsync").count(), 2, "{history}");
}

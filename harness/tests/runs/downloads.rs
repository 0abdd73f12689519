//! Tests downloads against a server on the loopback device, and against scripts in place of the package
//! clients.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;

use test_runner::require_program;

use crate::support::{Checkout, printed, run_command, wait_for};

/// The SHA-256 of an empty file.
const EMPTY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// Returns the command that downloads this source. Programs in the directory `tools` come first.
fn fetch(checkout: &Checkout, source: &str) -> Command {
    let download = format!("[[download]]\nversion = '1.0'\n{source}");
    let text = format!(
        "name = 'mine'\nabout = ''\nnode.command = ['{{program}}']\nclient.http-kv.port = 80\n{download}"
    );
    checkout.write("mine.toml", &text);
    let path = format!("{}:{}", checkout.path("tools").display(), std::env::var("PATH").unwrap_or_default());
    let mut command = checkout.command("doctor --fetch ./mine.toml");
    command.env("PATH", path).env("no_proxy", "*");
    command
}

#[track_caller]
fn expect(command: &mut Command, succeeds: bool, part: &str) {
    let output = command.output().expect("the harness starts");
    assert!(output.status.success() == succeeds && printed(&output).contains(part), "{}", printed(&output));
}

/// The directories of the versions in the cache.
fn versions(checkout: &Checkout) -> Vec<PathBuf> {
    let entries = fs::read_dir(checkout.path("cache")).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_dir() && !path.ends_with("hashes")).collect()
}

#[apply(case)]
fn an_archive_is_unpacked_only_with_its_checksum() {
    require_program("curl");
    let checkout = Checkout::new();

    checkout.write_script("mine-1.0/server", "");
    run_command(0, &mut checkout.program("tar", "-czf mine.tar.gz mine-1.0"));
    let hash = run_command(0, &mut checkout.program("sha256sum", "mine.tar.gz"))[..64].to_owned();
    let body = fs::read(checkout.path("mine.tar.gz")).expect("it exists");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("it is bound");
    // The server ends after two requests, so the third command must use the cache.
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten().take(2) {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
            stream.write_all(&[head.as_bytes(), &body].concat()).expect("the client waits");
        }
    });
    let source = |hash| {
        format!(
            "program = 'mine-{{version}}/server'\narchive = {{ url = 'http://{address}/mine.tar.gz?a=b', sha256 = '{hash}' }}"
        )
    };
    expect(&mut fetch(&checkout, &source(EMPTY)), false, &format!("mine.tar.gz has the SHA-256 {hash}"));
    assert_eq!(versions(&checkout), [] as [PathBuf; 0]);
    expect(&mut fetch(&checkout, &source(&hash)), true, "root/mine-1.0/server");
    expect(&mut fetch(&checkout, &source(&hash)), true, "root/mine-1.0/server");
}

#[apply(case)]
fn pins_refuse_changed_and_additional_files() {
    let checkout = Checkout::new();
    let source = "program = 'lib/a.jar'\nmaven = ['g:a:1']";
    let maven = |text: &str| {
        let _ = fs::remove_dir_all(checkout.path("cache"));
        checkout.write_script("tools/mvn", &format!("cd ../packages; {text}"));
        fetch(&checkout, source)
    };
    expect(&mut maven("touch a.jar"), true, "no checksums are pinned");
    fs::copy(versions(&checkout)[0].join("SHA256SUMS"), checkout.path("SHA256SUMS"))
        .expect("the download lists its files");
    expect(&mut maven("touch a.jar"), true, EMPTY);
    expect(&mut maven("echo >a.jar"), false, &format!("but {EMPTY} is pinned"));
    expect(&mut maven("touch a.jar b.jar"), false, "b.jar, with the SHA-256");
    expect(&mut maven("echo '[ERROR] no such version'; exit 1"), false, "no such version");
    expect(maven("").env("PATH", ""), false, "install mvn");
    fs::write(checkout.path("SHA256SUMS"), format!("{EMPTY}  a.jar")).expect("the file is ours");
    expect(&mut maven("touch a.jar"), false, "as HASH  mine-1.0/FILE");
}

#[apply(case)]
fn a_killed_download_leaves_neither_files_nor_processes() {
    let checkout = Checkout::new();
    let pid = checkout.path("pid");
    checkout.write_script(
        "tools/mvn",
        &format!("touch ../packages/a.jar; echo $$ >{}; exec sleep 600", pid.display()),
    );
    let mut harness =
        fetch(&checkout, "program = 'lib/a.jar'\nmaven = ['g:a:1']").spawn().expect("the harness starts");
    wait_for("the client", || fs::read_to_string(&pid).is_ok_and(|text| text.ends_with('\n')));
    harness.kill().and_then(|()| harness.wait()).expect("it is our child");
    // A process that has ended has no command line, even before it is reaped.
    let command_line = format!("/proc/{}/cmdline", fs::read_to_string(&pid).expect("it exists").trim());
    wait_for("the cleanup", || {
        versions(&checkout).is_empty() && fs::read(&command_line).unwrap_or_default().is_empty()
    });
}

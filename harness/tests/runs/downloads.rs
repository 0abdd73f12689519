//! Tests downloads against a server on the loopback device, and against scripts in place of the package clients.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::common::{Scratch, shown, wait_for};

/// The SHA-256 of an empty file.
const EMPTY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// Returns the command that downloads this source. Programs in `place/tools` come first.
fn fetch(place: &Path, source: &str) -> Command {
    let download = format!("[[download]]\nversion = '1.0'\n{source}");
    let text = format!(
        "name = 'mine'\nabout = ''\nnode.command = ['{{program}}']\nclient.http-kv.port = 80\n{download}"
    );
    fs::write(place.join("mine.toml"), text).expect("the file is ours");
    let path = format!("{}/tools:{}", place.display(), std::env::var("PATH").unwrap_or_default());
    let mut command = Command::new(env!("CARGO_BIN_EXE_harness"));
    command.args(["doctor", "--fetch"]).arg(place.join("mine.toml"));
    command.env("HARNESS_CACHE", place.join("cache")).env("PATH", path).env("no_proxy", "*");
    command
}

#[track_caller]
fn expect(command: &mut Command, succeeds: bool, part: &str) {
    let output = command.output().expect("the harness starts");
    assert!(output.status.success() == succeeds && shown(&output).contains(part), "{}", shown(&output));
}

fn script(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().expect("it has a directory")).expect("it is ours");
    fs::write(path, format!("#!/bin/sh\n{text}\n")).expect("the file is ours");
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("the file is ours");
}

/// The directories of the versions in the cache.
fn versions(place: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(place.join("cache")).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
}

#[apply(case)]
fn an_archive_is_unpacked_only_with_its_checksum() {
    test_runner::require_program("curl");
    let scratch = Scratch::new("archive");
    let place = scratch.path();
    script(&place.join("mine-1.0/server"), "");
    let packed = Command::new("sh")
        .args(["-c", "tar -czf mine.tar.gz mine-1.0 && sha256sum mine.tar.gz"])
        .current_dir(place)
        .output();
    let hash = String::from_utf8_lossy(&packed.expect("sh starts").stdout)[..64].to_owned();
    let (body, listener) = (
        fs::read(place.join("mine.tar.gz")).expect("it exists"),
        TcpListener::bind("127.0.0.1:0").expect("a port"),
    );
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
    expect(&mut fetch(place, &source(EMPTY)), false, &format!("mine.tar.gz has the SHA-256 {hash}"));
    assert_eq!(versions(place), [] as [PathBuf; 0]);
    expect(&mut fetch(place, &source(&hash)), true, "root/mine-1.0/server");
    expect(&mut fetch(place, &source(&hash)), true, "root/mine-1.0/server");
}

#[apply(case)]
fn pins_refuse_changed_and_additional_files() {
    let scratch = Scratch::new("pins");
    let (place, source) = (scratch.path(), "program = 'lib/a.jar'\nmaven = ['g:a:1']");
    let maven = |text: &str| {
        let _ = fs::remove_dir_all(place.join("cache"));
        script(&place.join("tools/mvn"), &format!("cd ../packages; {text}"));
        fetch(place, source)
    };
    expect(&mut maven("touch a.jar"), true, "no checksums are pinned");
    fs::copy(versions(place)[0].join("SHA256SUMS"), place.join("SHA256SUMS"))
        .expect("the download lists its files");
    expect(&mut maven("touch a.jar"), true, EMPTY);
    expect(&mut maven("echo >a.jar"), false, &format!("but {EMPTY} is pinned"));
    expect(&mut maven("touch a.jar b.jar"), false, "b.jar, with the SHA-256");
    expect(&mut maven("echo '[ERROR] no such version'; exit 1"), false, "no such version");
    expect(maven("").env("PATH", ""), false, "install mvn");
    fs::write(place.join("SHA256SUMS"), format!("{EMPTY}  a.jar")).expect("the file is ours");
    expect(&mut maven("touch a.jar"), false, "as HASH  mine-1.0/FILE");
}

#[apply(case)]
fn a_killed_download_leaves_neither_files_nor_processes() {
    let scratch = Scratch::new("killed-download");
    let (place, pid) = (scratch.path(), scratch.path().join("pid"));
    script(
        &place.join("tools/mvn"),
        &format!("touch ../packages/a.jar; echo $$ >{}; exec sleep 600", pid.display()),
    );
    let mut harness =
        fetch(place, "program = 'lib/a.jar'\nmaven = ['g:a:1']").spawn().expect("the harness starts");
    wait_for("the client", || fs::read_to_string(&pid).is_ok_and(|text| text.ends_with('\n')));
    harness.kill().and_then(|()| harness.wait()).expect("it is our child");
    // A process that has ended has no command line, even before it is reaped.
    let command_line = format!("/proc/{}/cmdline", fs::read_to_string(&pid).expect("it exists").trim());
    wait_for("the cleanup", || {
        versions(place).is_empty() && fs::read(&command_line).unwrap_or_default().is_empty()
    });
}

//! A mounted disk for tests, and a program that accesses the files on the disk according to a script.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;

use sandbox::disk::{DEVICE, Disk, DiskAction, DiskOperation, DiskRule, FaultyDisk, Pattern};
use sandbox::net::{Request, enter};
use test_runner::{again, tun};

use crate::common::eventually;

pub(crate) const ROLE: &str = "disk-program";

/// The exit status of a program that stops after a disk error.
const STOPPED: i32 = 74;

/// A disk, and the directory that it is mounted on.
pub(crate) struct Mounted {
    // `disk` must be dropped before `at`, because a directory cannot be removed while a disk is mounted on
    // it.
    pub(crate) disk: Disk,
    pub(crate) at: tempfile::TempDir,
}

impl Mounted {
    pub(crate) fn new() -> Self {
        Self::with_capacity(1 << 30)
    }

    pub(crate) fn with_capacity(bytes: u64) -> Self {
        let at = tempfile::tempdir().expect("a temporary directory");
        let disk = Disk::mount(Path::new(DEVICE), at.path(), bytes).unwrap_or_else(|error| panic!("{error}"));
        Self { disk, at }
    }

    /// Runs a script in the data directory and returns its output.
    pub(crate) fn run(&self, script: &str) -> String {
        let output = program(&self.disk.data(), script).output().expect("a test can start its own binary");
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).expect("the program writes text").trim().to_owned()
    }

    pub(crate) fn spawn(&self, script: &str) -> Child {
        let mut command = program(&self.disk.data(), script);
        command.stdout(Stdio::piped()).spawn().expect("a test can start its own binary")
    }
}

/// The command that starts this program again and runs the script in `directory`. See [`run_role`].
pub(crate) fn program(directory: &Path, script: &str) -> Command {
    let mut command = again(ROLE);
    command.arg(script).arg(directory).current_dir("/").stdin(Stdio::null());
    command
}

/// Runs the commands of a script in order, for example `write log 0 hello; sync log; cat log`.
pub(crate) fn run_role(arguments: &[String]) -> ExitCode {
    let [script, directory] = arguments else { panic!("a script and a directory, not {arguments:?}") };
    for line in script.split(';').map(str::trim).filter(|line| !line.is_empty()) {
        if let Err(error) = step(Path::new(directory), line) {
            println!("{line}: {}", error.raw_os_error().map_or(error.to_string(), errno));
        }
        std::io::stdout().flush().expect("the test reads");
    }
    ExitCode::SUCCESS
}

/// The role of a harness process that is killed. The harness process has its own sandbox, in which a program
/// waits for a sync that takes an hour.
pub(crate) const KILLED_HARNESS: &str = "killed-sandbox";

/// Prints the mount point and `ready`. Then kills its own process if `end` is `killed`. Otherwise waits until
/// the program in the sandbox exits.
pub(crate) fn killed_harness(end: &str) -> ExitCode {
    let request = Request { tun: tun(), host_listeners: Vec::new() };
    let _sandbox = enter(&request).unwrap_or_else(|error| panic!("{error}; {}", error.help()));
    let mounted = Mounted::new();
    println!("{}", mounted.at.path().display());
    let id = mounted.disk.arm(rule(DiskOperation::Fsync, "*", DiskAction::Delay(HOUR)));
    // This child keeps the pipe to the test open until the child exits.
    let mut child = program(&mounted.disk.data(), "write log 0 x; sync log").spawn().expect("its own binary");
    eventually("the sync", || mounted.disk.hits(id) > 0);
    println!("ready");
    if end == "killed" {
        nix::sys::signal::raise(nix::sys::signal::Signal::SIGKILL).expect("it is its own process");
    }
    child.wait().expect("it is our child");
    ExitCode::SUCCESS
}

/// A delay that is longer than any test. So if an operation with this delay ends during a test, the disk has
/// ended the delay early.
pub(crate) const HOUR: Duration = Duration::from_secs(3_600);

/// A rule that affects every operation of this type on this path.
pub(crate) fn rule(operation: DiskOperation, path: &str, action: DiskAction) -> DiskRule {
    let operations = vec![operation];
    let path = Pattern::new(path);
    DiskRule { operations, path, skip: 0, times: None, percent: 100, action, seed: 1 }
}

fn errno(number: i32) -> String {
    format!("{:?}", nix::errno::Errno::from_raw(number))
}

fn step(directory: &Path, line: &str) -> std::io::Result<()> {
    let words = line.split_ascii_whitespace().collect::<Vec<_>>();
    let path = |index: usize| directory.join(words[index]);
    let open = |path: PathBuf| File::options().read(true).write(true).create(true).truncate(false).open(path);
    match words[0] {
        "write" => {
            let mut file = open(path(1))?;
            file.seek(SeekFrom::Start(words[2].parse().expect("an offset")))?;
            file.write_all(words[3].as_bytes())?;
        }
        // Writes the same byte many times.
        "fill" => {
            let length = words[2].parse().expect("a length");
            open(path(1))?.write_all(&vec![words[3].as_bytes()[0]; length])?;
        }
        "append" => {
            File::options().append(true).create(true).open(path(1))?.write_all(words[2].as_bytes())?;
        }
        "cut" => open(path(1))?.set_len(words[2].parse().expect("a length"))?,
        "sync" => File::open(path(1))?.sync_data()?,
        "mkdir" => fs::create_dir(path(1))?,
        "mv" => fs::rename(path(1), path(2))?,
        "cp" => drop(fs::copy(path(1), path(2))?),
        "rm" => fs::remove_file(path(1))?,
        "cat" => println!("{}", String::from_utf8_lossy(&fs::read(path(1))?)),
        "ls" => {
            let names = fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name()));
            let mut names = names.collect::<std::io::Result<Vec<_>>>()?;
            names.sort();
            println!("{}", names.join(OsStr::new(" ")).to_string_lossy());
        }
        "map" => map(&open(path(1))?, words[2].as_bytes())?,
        "allocate" => nix::fcntl::fallocate(
            open(path(1))?,
            nix::fcntl::FallocateFlags::empty(),
            0,
            words[2].parse().expect("a length"),
        )?,
        "lock" => {
            let lock = nix::fcntl::Flock::lock(open(path(1))?, nix::fcntl::FlockArg::LockExclusiveNonblock);
            // Keep the lock until the program exits.
            std::mem::forget(lock.map_err(|(_, errno)| errno)?);
        }
        // Repeatedly appends data to a file and syncs the file, like a database. With `unsynced`, never syncs
        // the file. Exits at the first error.
        "serve" => serve(&path(1), words.get(2) != Some(&"unsynced")),
        "print" => println!("{}", words[1]),
        "sleep" => std::thread::sleep(HOUR),
        other => panic!("unknown command `{other}`"),
    }
    Ok(())
}

fn serve(path: &Path, syncs: bool) {
    let serve = || -> std::io::Result<()> {
        let mut file = File::options().append(true).create(true).open(path)?;
        loop {
            file.write_all(b"0123456789abcdef")?;
            if syncs {
                file.sync_data()?;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    };
    let _stopped = serve();
    std::process::exit(STOPPED);
}

/// Writes to a file through a shared memory mapping, and syncs the mapping.
fn map(file: &File, text: &[u8]) -> std::io::Result<()> {
    let length = std::num::NonZeroUsize::new(4096).expect("not zero");
    let protection = nix::sys::mman::ProtFlags::PROT_READ | nix::sys::mman::ProtFlags::PROT_WRITE;
    let flags = nix::sys::mman::MapFlags::MAP_SHARED;
    // SAFETY: the mapping is new and has the size of one page, and the file contains this page.
    unsafe {
        let mapped = nix::sys::mman::mmap(None, length, protection, flags, file, 0)?;
        std::ptr::copy_nonoverlapping(text.as_ptr(), mapped.as_ptr().cast(), text.len());
        nix::sys::mman::msync(mapped, length.get(), nix::sys::mman::MsFlags::MS_SYNC)?;
    }
    Ok(())
}

//! The resources that are private to a node, as on a separate machine: its host name, its temporary
//! directories, and its System V objects.
//!
//! A thread of the harness lives in these namespaces, and starts the processes of the node, which inherit
//! them. In a sandbox without namespaces, the thread has only the seccomp filter that directs the sockets of
//! the node.

use std::fs::{self, File};
use std::io;
use std::io::Write;
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{Sender, channel};
use std::thread::Builder;

use evidence::history::NodeId;
use nix::fcntl::{OFlag, open};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::Mode;
use nix::unistd::{User, getegid, geteuid};
use rand::RngExt;

use crate::disk::{Disk, syncfs};
use crate::net::{self, Network, SandboxKind};

/// The directories of which each node has its own.
pub const TEMPORARY: [&str; 2] = ["/tmp", "/dev/shm"];

/// A directory that is replaced by an empty one in memory.
#[derive(Clone, Debug)]
pub struct PrivateDirectory {
    /// Its path.
    pub path: PathBuf,
    /// The names in it that stay visible, because the run needs them.
    pub kept: Vec<PathBuf>,
}

/// The machine of a node, from one boot until the next power loss.
pub struct Machine {
    work: Sender<Box<dyn FnOnce() + Send>>,
    /// The end that keeps the pipe of random bytes open.
    random: Option<File>,
}

impl Machine {
    /// Creates the machine of a node. If it has a faulty disk, `sync` and `syncfs` reach this disk.
    ///
    /// # Errors
    ///
    /// The kernel refuses a namespace, a mount or the seccomp filter.
    pub fn boot(
        node: NodeId,
        network: &Network,
        private: Vec<PrivateDirectory>,
        disk: Option<&Disk>,
    ) -> io::Result<Self> {
        let (sender, work) = channel::<Box<dyn FnOnce() + Send>>();
        Builder::new().name(node.to_string()).spawn(move || work.into_iter().for_each(|work| work()))?;
        let machine = Self { work: sender, random: None };
        match network.kind() {
            SandboxKind::Root | SandboxKind::User => machine.run(move || {
                net::become_machine(&node.to_string())?;
                private.iter().try_for_each(replace)
            })?,
            SandboxKind::Loopback => network.serve_sockets(node, machine.run(net::intercept)?)?,
            SandboxKind::Cooperative => {}
        }
        if let Some(disk) = disk {
            let listener = machine.run(syncfs::intercept)?;
            let root = disk.root().to_owned();
            Builder::new().name("disk-syncfs".into()).spawn(move || syncfs::serve(listener, root))?;
        }
        Ok(machine)
    }

    /// Replaces `/dev/urandom` and `/dev/random` by a pipe with the bytes of this generator. `scratch` is an
    /// unused path.
    ///
    /// # Errors
    ///
    /// The machine has no mount namespace, or the pipe cannot be created.
    pub fn seed(&mut self, scratch: PathBuf, mut rng: rand_pcg::Pcg32) -> io::Result<()> {
        nix::unistd::mkfifo(&scratch, Mode::from_bits_truncate(0o644))?;
        self.random = Some(File::options().read(true).write(true).open(&scratch)?);
        let mut pipe = File::options().write(true).open(&scratch)?;
        Builder::new()
            .name("random".into())
            .spawn(move || while pipe.write_all(&rng.random::<[u8; 4096]>()).is_ok() {})?;
        self.run(move || {
            for device in ["/dev/urandom", "/dev/random"] {
                bind(&scratch, Path::new(device))?;
            }
            fs::remove_file(scratch)
        })
    }

    /// Runs `work` on the thread of the machine. The processes that it starts belong to the machine.
    pub fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let (sender, result) = channel();
        self.work
            .send(Box::new(move || drop(sender.send(work()))))
            .expect("the thread lives as long as the machine");
        result.recv().expect("the work does not panic")
    }
}

/// Makes a directory appear at a second path, for this process and for the machines that boot later. The
/// parent of that path must exist. The host sees no change.
///
/// # Errors
///
/// The kernel refuses a mount, or the parent cannot be read.
pub fn mount_at(directory: &Path, path: &Path) -> io::Result<()> {
    // The mount point must not be created on the host, so its parent is replaced by one with the same
    // entries.
    let parent = path.parent().unwrap_or(path);
    let mut kept = Vec::new();
    for entry in fs::read_dir(parent)? {
        kept.push(entry?.file_name().into());
    }
    replace(&PrivateDirectory { path: parent.to_owned(), kept })?;
    fs::create_dir_all(path)?;
    Ok(bind(directory, path)?)
}

/// Makes `directory` visible at `path` too, so that a path which leaves it by `..` still finds its files.
/// The ancestors of `path` below `root` get symbolic links to the entries of the real ancestors. `root` must
/// be a directory that [`mount_at`] has made private.
///
/// # Errors
///
/// The process has no mount namespace of its own.
pub fn mount_with_ancestors(directory: &Path, path: &Path, root: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    let ancestors = path.ancestors().take_while(|ancestor| *ancestor != root).zip(directory.ancestors());
    for (ancestor, real) in ancestors.skip(1) {
        for entry in fs::read_dir(real).into_iter().flatten().flatten() {
            let link = ancestor.join(entry.file_name());
            if !path.starts_with(&link) {
                std::os::unix::fs::symlink(entry.path(), link)?;
            }
        }
    }
    Ok(bind(directory, path)?)
}

fn replace(PrivateDirectory { path, kept }: &PrivateDirectory) -> io::Result<()> {
    // Only this thread changes its working directory, through which it reaches the files below the new mount.
    let before = File::open(".");
    std::env::set_current_dir(path)?;
    mount(Some("tmpfs"), path, Some("tmpfs"), MsFlags::MS_NOSUID | MsFlags::MS_NODEV, Some("mode=1777"))?;
    for name in kept.iter().filter(|name| name.exists()) {
        let target = path.join(name);
        if name.is_dir() { fs::create_dir(&target) } else { fs::write(&target, "") }?;
        bind(name, &target)?;
    }
    before.map_or(Ok(()), |before| Ok(nix::unistd::fchdir(before)?))
}

fn bind(source: &Path, target: &Path) -> nix::Result<()> {
    mount(Some(source), target, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)
}

/// Lets a command see itself as this user, and as the owner of all files of the harness. A user namespace
/// needs no privileges, unlike `setuid`, and keeps the programs and the run directory accessible. Call this
/// function after [`Network::command_in`].
///
/// # Errors
///
/// There is no such user.
pub fn run_as(command: &mut Command, name: &str) -> io::Result<()> {
    let user = User::from_name(name)?
        .ok_or_else(|| io::Error::other(format!("node.user: there is no user `{name}`")))?;
    let maps = [
        (c"/proc/self/setgroups", "deny".to_owned()),
        (c"/proc/self/uid_map", format!("{} {} 1", user.uid, geteuid())),
        (c"/proc/self/gid_map", format!("{} {} 1", user.gid, getegid())),
    ];
    let enter = move || {
        unshare(CloneFlags::CLONE_NEWUSER)?;
        for (path, map) in &maps {
            File::from(open(*path, OFlag::O_WRONLY, Mode::empty())?).write_all(map.as_bytes())?;
        }
        Ok(())
    };
    // SAFETY: the closure runs between fork and exec. It makes only system calls, and does not allocate
    // memory.
    unsafe { command.pre_exec(enter) };
    Ok(())
}

/// Makes the names of the nodes resolve in the sandbox, and on machines that boot later: `file` replaces
/// `/etc/hosts`.
///
/// # Errors
///
/// The file cannot be written or mounted.
pub fn publish_names(nodes: &[(NodeId, Ipv4Addr)], file: &Path) -> io::Result<()> {
    fs::write(file, hosts(nodes)?)?;
    Ok(bind(file, Path::new("/etc/hosts"))?)
}

/// Replaces the addresses in the `file` of [`publish_names`].
///
/// # Errors
///
/// The file cannot be written.
pub fn update_names(nodes: &[(NodeId, Ipv4Addr)], file: &Path) -> io::Result<()> {
    // A new file would not be mounted, and a truncated one would fail a concurrent lookup. So the text keeps
    // its length.
    File::options().write(true).open(file)?.write_all(hosts(nodes)?.as_bytes())
}

fn hosts(nodes: &[(NodeId, Ipv4Addr)]) -> io::Result<String> {
    let lines = nodes.iter().map(|(node, address)| format!("{address:<15} {node}\n")).collect::<String>();
    Ok(format!("{lines}127.0.0.1 localhost {}\n::1 localhost\n", nix::unistd::gethostname()?.display()))
}

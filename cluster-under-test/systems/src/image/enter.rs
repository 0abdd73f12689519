//! The hidden subcommand that starts one command of a node inside its [`Container`](super::Container).
//!
//! It begins in the namespaces of the node, changes its root directory and its user, and replaces itself by
//! the program. So the program has the pid that the harness waits for, and the tracer of the clocks follows
//! it.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{getegid, geteuid, pivot_root};
use serde::{Deserialize, Serialize};

use super::layers::resolve;
use super::{Image, root_of};

/// The name of the subcommand. It is followed by an `Entry` in JSON, and by the arguments of the command.
pub const ARGUMENT: &str = "enter-image";

/// What a container shares with the machine of its node.
const OF_THE_MACHINE: [&str; 4] = ["/dev", "/proc", "/sys", "/etc/hosts"];
/// The `PATH` of Docker, for an image without one.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The exit status if the program cannot start, as in a shell.
const NOT_STARTED: u8 = 127;

/// How a command enters a container. Each `None` stands for what the image says.
#[derive(Serialize, Deserialize)]
pub(crate) struct Entry {
    pub container: PathBuf,
    /// The directories of the machine that keep their paths inside, so that placeholders mean the same there.
    pub visible: Vec<PathBuf>,
    /// The data directory of the node, and the path at which it appears in addition.
    pub data: PathBuf,
    pub volume: Option<PathBuf>,
    /// What precedes the arguments.
    pub entrypoint: Option<Vec<String>>,
    pub directory: Option<PathBuf>,
    pub user: Option<String>,
    pub path: Option<String>,
}

/// Runs the subcommand with the arguments that follow its name. It returns only after an error.
pub fn main(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let entry = serde_json::from_str::<Entry>(&arguments.next().unwrap_or_default().to_string_lossy());
    let Err(error) = entry.map_err(io::Error::from).and_then(|entry| entry.execute(arguments.collect()));
    eprintln!("error: node.image: {error}");
    ExitCode::from(NOT_STARTED)
}

/// Whether this process can become other users. The user namespace of an ordinary user has only one: see
/// user_namespaces(7).
pub(super) fn has_other_users() -> bool {
    fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| map.split_whitespace().skip(2).ne(["1"]))
}

impl Entry {
    fn execute(self, arguments: Vec<OsString>) -> io::Result<std::convert::Infallible> {
        let image = Image::read(&self.container).ok_or_else(|| io::Error::other("it is not mounted"))?;
        let volume = match (&self.volume, &image.volumes().into_iter().collect::<Vec<_>>()[..]) {
            (Some(volume), _) | (None, &[volume]) => Some(volume),
            (None, []) => None,
            (None, several) => {
                return Err(io::Error::other(format!("choose one of {several:?} as node.volume")));
            }
        };
        let user = self.user(&image, volume)?;
        if user.id == 0 && has_other_users() {
            self.restore_owners(&image)?;
        }
        self.change_root(volume)?;
        user.become_current()?;

        // As with `docker run`, arguments replace those of the image, and so does another entry point.
        let config = &image.config;
        let has_own = !arguments.is_empty() || self.entrypoint.is_some();
        let entrypoint = self.entrypoint.as_ref().or(config.entrypoint.as_ref());
        // `ENTRYPOINT [""]` removes that of the base image.
        let first = entrypoint.filter(|words| **words != [""]).into_iter().flatten();
        let usual = if has_own { &[] } else { config.cmd.as_deref().unwrap_or_default() };
        let mut words = first.chain(usual).map(OsString::from).chain(arguments);
        let program = words.next().ok_or_else(|| io::Error::other("it has no command; add node.command"))?;
        let mut command = Command::new(&program);

        // Later variables replace earlier ones. The inherited ones are those of the description, and the
        // `PATH` of the machine.
        command.env("PATH", PATH).env("HOME", &user.home).env("HOSTNAME", nix::unistd::gethostname()?);
        command.envs(config.env.iter().flatten().filter_map(|variable| variable.split_once('=')));
        command.envs(std::env::vars_os().filter(|(name, _)| name != "PATH"));
        command.envs(self.path.iter().map(|path| ("PATH", path)));
        let directory = Path::new("/").join(config.working_dir.as_deref().unwrap_or_default());
        let directory = directory.join(self.directory.clone().unwrap_or_default());
        // Only the description may have a directory created among those of the machine.
        let existing = directory.ancestors().find_map(|path| path.canonicalize().ok()).unwrap_or_default();
        let volume = volume.map(fs::canonicalize).transpose()?;
        let is_in_volume = volume.is_some_and(|volume| existing.starts_with(volume));
        if self.directory.is_some() || is_in_volume || is_in_image(&existing) {
            fs::create_dir_all(&directory)?;
        }
        let error = command.args(words).current_dir(directory).exec();
        Err(io::Error::other(format!("cannot start {} in the image: {error}", program.display())))
    }

    /// Makes the container the root directory.
    ///
    /// All mount points are created before the first mount. Otherwise a link of the image could lead one into
    /// a directory of the machine.
    fn change_root(&self, volume: Option<&PathBuf>) -> io::Result<()> {
        let same = OF_THE_MACHINE.iter().map(Path::new).chain(self.visible.iter().map(PathBuf::as_path));
        let root = root_of(&self.container);
        let failed =
            |target: &Path, error| io::Error::other(format!("cannot mount {}: {error}", target.display()));

        let mut mounts = Vec::new();
        for (source, target) in
            same.map(|path| (path, path)).chain(volume.map(|volume| (&*self.data, &**volume)))
        {
            match source.metadata() {
                Ok(found) => {
                    let point = create_mount_point(&root, target, found.is_dir())
                        .map_err(|error| failed(target, error))?;
                    mounts.push((source, target, point));
                }
                // Without its volume, a node would write where no fault reaches.
                Err(error) if source != target => return Err(error),
                Err(_) => {}
            }
        }

        if let Some(volume) = volume {
            super::volume::prepare(&resolve(&root, volume)?, &self.data)
                .map_err(|error| failed(volume, error))?;
        }

        // The mounts happen in a private namespace, so the machine does not see them.
        let none = None::<&str>;
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none)?;
        for (source, target, point) in mounts {
            mount(Some(source), &point, none, MsFlags::MS_BIND | MsFlags::MS_REC, none)
                .map_err(|error| failed(target, error.into()))?;
        }

        // This needs no directory for the old root: see the notes in pivot_root(2).
        std::env::set_current_dir(root)?;
        pivot_root(".", ".")?;
        umount2(".", MntFlags::MNT_DETACH)?;
        std::env::set_current_dir("/")
    }

    /// Returns the user as whom the command starts.
    fn user(&self, image: &Image, volume: Option<&PathBuf>) -> io::Result<User> {
        let root = root_of(&self.container);
        let named = self.user.as_deref().or(image.config.user.as_deref()).filter(|name| !name.is_empty());
        let user = User::find(&root, named.unwrap_or("0"))?;

        // Many entry points begin as root, and switch to the owner of the volume unless they already are
        // another user. If no process can switch, they begin as that owner.
        if let Some(volume) = volume
            && let Ok(path) = resolve(&root, volume)?.strip_prefix(&root)
            && let Some((id, group)) = image.owners.get(&Path::new("/").join(path))
            && user.id == 0
            && self.user.is_none()
            && !has_other_users()
        {
            return User::find(&root, &format!("{id}:{group}"));
        }
        Ok(user)
    }

    /// Gives the files their owners, because root can become any user. Only the first command of a container
    /// does this, so that the node's own changes stay.
    fn restore_owners(&self, image: &Image) -> io::Result<()> {
        let done = fs::File::options().append(true).create(true).open(self.container.join("owners"))?;
        done.lock()?;
        if done.metadata()?.len() > 0 {
            return Ok(());
        }

        let root = root_of(&self.container);
        for (path, &(id, group)) in &image.owners {
            let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { continue };
            // A later layer may have deleted the file.
            let _ =
                resolve(&root, parent).and_then(|parent| lchown(parent.join(name), Some(id), Some(group)));
        }
        done.set_len(1)
    }
}

/// Creates a directory or a file at this path of the image, and returns its place below `root`.
fn create_mount_point(root: &Path, target: &Path, is_directory: bool) -> io::Result<PathBuf> {
    // A path such as `/a/../b` needs `/a` too.
    for directory in target.ancestors().skip(1) {
        fs::create_dir_all(resolve(root, directory)?)?;
    }
    let point = resolve(root, target)?;
    if is_directory {
        fs::create_dir_all(&point)?;
    } else {
        fs::create_dir_all(point.with_file_name(""))?;
        fs::File::options().append(true).create(true).open(&point)?;
    }
    Ok(point)
}

/// Whether a directory of the container belongs to the image, and not to one of the mounts.
fn is_in_image(directory: &Path) -> bool {
    let device = |path: &Path| path.symlink_metadata().map(|found| found.dev()).ok();
    device(directory) == device(Path::new("/"))
}

struct User {
    id: u32,
    group: u32,
    home: String,
}

impl User {
    /// Resolves `USER[:GROUP]`, with names or numbers. The C library must not do this, because it would load
    /// modules of the image.
    fn find(root: &Path, text: &str) -> io::Result<Self> {
        let (user, group) = text.split_once(':').map_or((text, None), |(user, group)| (user, Some(group)));
        // Both files begin a line with the name, the password and the number: see passwd(5) and group(5).
        let look_up = |file: &str, name: &str| {
            let lines = fs::read_to_string(resolve(root, Path::new(file))?).unwrap_or_default();
            let mut entries =
                lines.lines().map(|line| line.split(':').map(str::to_owned).collect::<Vec<_>>());
            let fields = entries.find(|fields| fields.len() > 2 && (fields[0] == name || fields[2] == name));
            let number = fields.as_ref().map_or(name, |fields| &fields[2]).parse::<u32>();
            let number = number.map_err(|_| io::Error::other(format!("its {file} has no `{name}`")))?;
            io::Result::Ok((number, fields.unwrap_or_default()))
        };
        let (id, fields) = look_up("/etc/passwd", user)?;
        let group = group.or(fields.get(3).map(String::as_str)).unwrap_or("0");
        Ok(Self {
            id,
            group: look_up("/etc/group", group)?.0,
            home: fields.get(5).map_or("/", String::as_str).to_owned(),
        })
    }

    /// Becomes this user: the caller under another number, in a new user namespace, who so owns all files.
    /// This needs no privileges.
    fn become_current(&self) -> io::Result<()> {
        if self.id == 0 {
            return Ok(());
        }
        let maps = [("uid_map", self.id, geteuid().as_raw()), ("gid_map", self.group, getegid().as_raw())];
        unshare(CloneFlags::CLONE_NEWUSER)?;
        fs::write("/proc/self/setgroups", "deny")?;
        for (file, inside, outside) in maps {
            fs::write(format!("/proc/self/{file}"), format!("{inside} {outside} 1"))?;
        }
        Ok(())
    }
}

//! Simulates a power loss. All or some of the data that was not synced is lost.

use std::collections::{BTreeSet, HashMap};
use std::fmt;

use rand::RngExt;
use rand_pcg::Pcg32;

use super::content::{PAGE_BYTES, SECTOR_BYTES};
use super::tree::{FileId, Inode, InodeContent, Names, ROOT, Tree};

/// Which kinds of syncs make a file name durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Only a sync of the directory makes a file name durable. POSIX guarantees no more. If a system fails
    /// only in this mode, the system has a portability problem.
    Strict,
    /// Any sync makes all file names durable, as on ext4 and most other file systems. A file that replaces
    /// another one by a rename is saved, and so is everything that has been dirty for 30 s.
    Ext4,
}

/// What happens to unsynced pages in a power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsynced {
    /// All unsynced pages are lost.
    Lost,
    /// Each unsynced page is either saved completely or lost.
    TornPages {
        /// The probability that a page is saved, in percent.
        survive_percent: u8,
    },
    /// Each sector of an unsynced page is either saved or lost. A sector has 512 bytes.
    TornSectors {
        /// The probability that a sector is saved, in percent.
        survive_percent: u8,
    },
}

/// The data and names that a power loss discarded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// Files with data that was not synced. Paths are relative to the root of the disk.
    pub files: Vec<FileLoss>,
    /// Names that disappeared because their creation was not synced.
    pub names_gone: Vec<String>,
    /// Names that reappeared because their removal was not synced.
    pub names_back: Vec<String>,
    /// The names in `names_gone` and `names_back` that would not have changed with [`Mode::Ext4`], and the
    /// `files` that would have lost less.
    pub by_strict_mode: Vec<String>,
}

/// The data that a power loss discarded from one file. The path alone does not identify a file. After a
/// rename, a new file can have the path of an old file, and a power loss can restore the old file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileLoss {
    /// The id of the file.
    pub file: FileId,
    /// The path before the power loss. If the file had no name at that time, the path after the power loss.
    pub path: String,
    /// The path after the power loss; `None` if no durable name refers to the file.
    pub path_after: Option<String>,
    /// The number of pages that differed from the durable version of the file.
    pub pages: usize,
    /// The number of unsynced pages that were saved, completely or in part.
    pub torn: usize,
    /// The size of the file before the power loss, in bytes.
    pub size_before: u64,
    /// The size of the file after the power loss, in bytes.
    pub size_after: u64,
}

impl Losses {
    /// Whether the power loss discarded nothing.
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.names_gone.is_empty() && self.names_back.is_empty()
    }

    /// Each damaged path, with what it lost.
    pub fn by_path(&self) -> Vec<(&String, String)> {
        let mut parts = Vec::new();
        for file in &self.files {
            let pages = if file.pages == 1 { "page" } else { "pages" };
            let result = match file.torn {
                0 => " lost".to_owned(),
                torn => format!(", {torn} saved at least in part"),
            };
            let size = match (file.size_before, file.size_after) {
                (before, after) if before == after => "size unchanged".to_owned(),
                (before, after) => format!("{before} → {after} bytes"),
            };
            parts.push((&file.path, format!("{} unsynced {pages}{result}, {size}", file.pages)));
        }
        for name in &self.names_gone {
            let change = if self.names_back.contains(name) { "rename" } else { "creation" };
            parts.push((name, format!("unsynced {change} undone")));
        }
        for name in self.names_back.iter().filter(|name| !self.names_gone.contains(name)) {
            parts.push((name, "unsynced removal undone".to_owned()));
        }
        parts
    }
}

impl fmt::Display for Losses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str("no unsynced data");
        }
        f.write_str(
            &self
                .by_path()
                .iter()
                .map(|(path, loss)| format!("{path}: {loss}"))
                .collect::<Vec<_>>()
                .join("; "),
        )
    }
}

impl Tree {
    /// The data and names that a power loss would discard now.
    pub(super) fn unsynced(&self, mode: Mode) -> Losses {
        let mut losses = Losses::default();

        // Find the path of each inode before and after a power loss.
        let by_number = |(path, number)| (number, path);
        let before: HashMap<u64, String> = self.walk().into_iter().map(by_number).collect();
        let after = self.walk_by(|inode| match &inode.kind {
            InodeContent::Directory { strict, ext4, .. } => Some(mode.choose(strict, ext4)),
            _ => None,
        });
        let after: HashMap<u64, String> = after.into_iter().map(by_number).collect();

        for (number, inode) in &self.inodes {
            match &inode.kind {
                InodeContent::File { volatile, durable, .. } => {
                    let durable = match &inode.written_back {
                        Some(saved) if mode == Mode::Ext4 => saved,
                        _ => durable,
                    };

                    let path_after = after.get(number);
                    // A file that has no name before and after the power loss exists only because a program
                    // has the file open. The data of this file does not count as lost.
                    let Some(path) = before.get(number).or(path_after) else { continue };

                    let pages = volatile.differing(durable).len();
                    if pages > 0 || volatile.size() != durable.size() {
                        if mode == Mode::Strict && inode.written_back.is_some() {
                            losses.by_strict_mode.push(path.clone());
                        }
                        losses.files.push(FileLoss {
                            file: FileId(*number),
                            path: path.clone(),
                            path_after: path_after.cloned(),
                            pages,
                            torn: 0,
                            size_before: volatile.size(),
                            size_after: durable.size(),
                        });
                    }
                }
                InodeContent::Directory { volatile, strict, ext4 } => {
                    let changed = |durable: &Names| {
                        (names_only_in(inode, volatile, durable), names_only_in(inode, durable, volatile))
                    };
                    let (gone, back) = changed(mode.choose(strict, ext4));

                    // A change of a name that the ext4 mode would keep is lost only because of the strict
                    // mode.
                    let (gone_anyway, back_anyway) = changed(ext4);
                    let by_mode = gone.iter().filter(|name| !gone_anyway.contains(name));
                    let by_mode = by_mode.chain(back.iter().filter(|name| !back_anyway.contains(name)));
                    losses.by_strict_mode.extend(by_mode.cloned());

                    losses.names_gone.extend(gone);
                    losses.names_back.extend(back);
                }
                InodeContent::Special(..) => (),
            }
        }

        losses.files.sort_by(|a, b| (&a.path, a.file).cmp(&(&b.path, b.file)));
        losses.names_gone.sort();
        losses.names_back.sort();
        losses.by_strict_mode.sort();
        losses
    }

    /// Simulates a power loss. After the power loss, programs must not write to files that they opened
    /// before.
    pub(super) fn lose_power(&mut self, mode: Mode, unsynced: Unsynced, rng: &mut Pcg32) -> Losses {
        let unsynced = if crate::mutant::is("power-loss-keeps-tail") {
            Unsynced::TornPages { survive_percent: 100 }
        } else {
            unsynced
        };
        let mut losses = self.unsynced(mode);
        let account = self.account.clone();

        // Sort the inode numbers, so that the same seed and state always save the same sectors.
        let mut numbers = self.inodes.keys().copied().collect::<Vec<_>>();
        numbers.sort_unstable();
        for number in numbers {
            let inode = self.inodes.get_mut(&number).expect("the number is a key of this map");
            inode.attributes.clone_from(&inode.durable_attributes);
            inode.links = u32::from(number == ROOT);

            match &mut inode.kind {
                InodeContent::Special(..) => (),
                InodeContent::File { volatile, durable, dirty } => {
                    if let Some(saved) = inode.written_back.take()
                        && mode == Mode::Ext4
                    {
                        *durable = saved;
                    }

                    let synced = durable.clone();
                    for page in std::mem::take(dirty) {
                        durable.copy_sectors(volatile, page, &unsynced.survivors(rng), &account);
                    }

                    // The surviving sectors of a page may all be unchanged ones, or only extend the file.
                    let has_grown = durable.size() > synced.size();
                    let torn = durable.differing(&synced).len().max(usize::from(has_grown));
                    if let Some(loss) = losses.files.iter_mut().find(|loss| loss.file == FileId(number)) {
                        loss.torn = torn;
                        loss.size_after = durable.size();
                    }

                    volatile.clone_from(durable);
                }
                InodeContent::Directory { volatile, strict, ext4 } => {
                    volatile.clone_from(mode.choose(strict, ext4));
                    strict.clone_from(volatile);
                    ext4.clone_from(volatile);
                }
            }
        }

        // Derive the paths and the link counts from the names that have survived.
        self.names_changed = None;
        self.update_paths(ROOT, "".into());
        self.remove_unreachable();
        let names = self.inodes.keys().filter_map(|&number| self.names(number).ok());
        for number in names.flat_map(Names::values).copied().collect::<Vec<_>>() {
            self.inodes.get_mut(&number).expect("names lead to inodes").links += 1;
        }
        losses
    }
}

impl Mode {
    fn choose<'a>(self, strict: &'a Names, ext4: &'a Names) -> &'a Names {
        match self {
            Self::Strict => strict,
            Self::Ext4 => ext4,
        }
    }
}

impl Unsynced {
    /// Draws at random which sectors of an unsynced page are saved.
    fn survivors(self, rng: &mut Pcg32) -> BTreeSet<usize> {
        let all = 0..PAGE_BYTES / SECTOR_BYTES;
        let mut survives = |percent: u8| rng.random_range(0..100) < percent;
        match self {
            Self::Lost => BTreeSet::new(),
            Self::TornPages { survive_percent } if survives(survive_percent) => all.collect(),
            Self::TornPages { .. } => BTreeSet::new(),
            Self::TornSectors { survive_percent } => all.filter(|_| survives(survive_percent)).collect(),
        }
    }
}

/// Returns the paths of the names in `has` that `lacks` does not contain, or that refer to another inode in
/// `lacks`.
fn names_only_in(directory: &Inode, has: &Names, lacks: &Names) -> Vec<String> {
    let slash = if directory.path.is_empty() { "" } else { "/" };
    let missing = has.iter().filter(|(name, number)| lacks.get(*name) != Some(number));
    missing.map(|(name, _)| format!("{}{slash}{}", directory.path, name.to_string_lossy())).collect()
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;

    use super::super::tree::InodeType;
    use super::*;

    fn tree() -> Tree {
        Tree::new(1 << 20)
    }

    fn file(tree: &mut Tree, name: &str, bytes: &[u8]) -> u64 {
        let number = tree.create(ROOT, OsStr::new(name), InodeType::File, 0o644).expect("a new name");
        tree.write(number, 0, bytes).expect("there is room");
        number
    }

    fn lose(tree: &mut Tree, mode: Mode) -> String {
        tree.lose_power(mode, Unsynced::Lost, &mut Pcg32::new(1, 1)).to_string()
    }

    fn shown(tree: &Tree) -> String {
        let show = |(path, number): (String, u64)| {
            let bytes = tree.read(number, 0, 1 << 20).unwrap_or_default();
            format!("{path}={}", String::from_utf8_lossy(&bytes))
        };
        tree.walk().into_iter().map(show).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn synced_data_survives_and_unsynced_data_is_lost() {
        let mut tree = tree();
        let log = file(&mut tree, "log", b"synced");
        tree.sync(log).expect("a file");
        tree.write(log, 6, b" and not").expect("there is room");
        let lost = lose(&mut tree, Mode::Ext4);
        assert_eq!(lost, "log: 1 unsynced page lost, 14 → 6 bytes");
        assert_eq!(shown(&tree), "log=synced");
        assert_eq!(lose(&mut tree, Mode::Ext4), "no unsynced data");
    }

    #[test]
    fn the_kernel_saves_replacements_and_old_data_unless_the_mode_is_strict() {
        for (mode, left) in [(Mode::Ext4, "log=old state=new"), (Mode::Strict, "log= state=")] {
            let mut tree = tree();
            let log = file(&mut tree, "log", b"old");
            tree.write_back(std::time::Instant::now() + super::super::tree::WRITEBACK_AFTER);
            tree.write(log, 3, b" and recent").expect("there is room");
            file(&mut tree, "state", b"");
            file(&mut tree, "state.tmp", b"new");
            tree.rename((ROOT, OsStr::new("state.tmp")), (ROOT, OsStr::new("state")), true)
                .expect("both exist");
            tree.sync_directory(ROOT).expect("a directory");
            lose(&mut tree, mode);
            assert_eq!(shown(&tree), left);
        }
    }

    #[test]
    fn links_exchanges_holes_and_attributes_need_a_sync() {
        for (is_synced, left, links) in [(false, "a=aaa b=b", 1), (true, "a=b b=a\0a c=a\0a", 2)] {
            let mut tree = tree();
            let [a, _] =
                [("a", "aaa"), ("b", "b")].map(|(name, text)| file(&mut tree, name, text.as_bytes()));
            tree.sync_all();
            tree.link(a, ROOT, OsStr::new("c")).expect("a new name");
            tree.exchange((ROOT, OsStr::new("a")), (ROOT, OsStr::new("b"))).expect("both exist");
            tree.punch(a, 1..2).expect("a file");
            tree.attributes_mut(a).expect("it exists").insert("user.x".into(), vec![1]);
            if is_synced {
                tree.sync(a).expect("a file");
            }
            lose(&mut tree, Mode::Ext4);
            assert_eq!((&*shown(&tree), tree.inodes[&a].links), (left, links));
            assert_eq!(tree.inodes[&a].attributes.len(), usize::from(is_synced));
        }
    }

    #[test]
    fn an_unsynced_truncation_is_undone() {
        let mut tree = tree();
        let log = file(&mut tree, "log", b"synced");
        tree.sync(log).expect("a file");
        tree.resize(log, 2).expect("a file");
        tree.resize(log, 4).expect("a file");
        assert_eq!(tree.read(log, 0, 9), Ok(b"sy\0\0".to_vec()));
        lose(&mut tree, Mode::Ext4);
        assert_eq!(shown(&tree), "log=synced");
    }

    #[test]
    fn a_name_needs_a_sync_of_its_directory_except_in_ext4_mode() {
        for (mode, left) in [(Mode::Strict, ""), (Mode::Ext4, "log=x")] {
            let mut tree = tree();
            let log = file(&mut tree, "log", b"x");
            tree.sync(log).expect("a file");
            lose(&mut tree, mode);
            assert_eq!(shown(&tree), left, "{mode:?}");
        }
        let mut tree = tree();
        let log = file(&mut tree, "log", b"x");
        tree.sync(log).expect("a file");
        tree.sync_directory(ROOT).expect("a directory");
        assert_eq!(lose(&mut tree, Mode::Strict), "no unsynced data");
        assert_eq!(shown(&tree), "log=x");
    }

    #[test]
    fn names_that_ext4_would_preserve_are_listed_separately() {
        let mut tree = tree();
        let log = file(&mut tree, "log", b"x");
        tree.sync(log).expect("a file");
        file(&mut tree, "never-synced", b"x");
        assert_eq!(tree.unsynced(Mode::Strict).names_gone, ["log", "never-synced"]);
        assert_eq!(tree.unsynced(Mode::Strict).by_strict_mode, ["log"]);
        assert!(tree.unsynced(Mode::Ext4).by_strict_mode.is_empty());
    }

    #[test]
    fn an_unsynced_rename_is_undone() {
        let mut tree = tree();
        let old = file(&mut tree, "state", b"old");
        tree.sync(old).expect("a file");
        tree.sync_directory(ROOT).expect("a directory");
        let new = file(&mut tree, "state.tmp", b"new");
        tree.sync(new).expect("a file");
        let (from, to) = (OsStr::new("state.tmp"), OsStr::new("state"));
        tree.rename((ROOT, from), (ROOT, to), true).expect("both exist");
        assert_eq!(shown(&tree), "state=new");
        let lost = lose(&mut tree, Mode::Ext4);
        assert_eq!(lost, "state: unsynced rename undone; state.tmp: unsynced removal undone");
        assert_eq!(shown(&tree), "state=old state.tmp=new");
    }

    /// After a rename, the old file and the new file both have the path `state`, but the power loss discards
    /// different data from each file. etcd and raft-kv replace their snapshots in this way.
    #[test]
    fn a_file_and_its_replacement_are_distinguished() {
        let mut tree = tree();
        let old = file(&mut tree, "state", b"the old state");
        tree.sync_directory(ROOT).expect("a directory");
        // A program has the old file open.
        tree.inodes.get_mut(&old).expect("it exists").lookups = 1;
        let new = file(&mut tree, "state.tmp", b"new");
        tree.sync(new).expect("a file");
        let (from, to) = (OsStr::new("state.tmp"), OsStr::new("state"));
        tree.rename((ROOT, from), (ROOT, to), true).expect("both exist");
        assert_eq!(tree.inodes[&old].path, tree.inodes[&new].path);
        // The rename is not durable, so the power loss restores the old file, without its content.
        let losses = tree.unsynced(Mode::Ext4);
        let [loss] = &losses.files[..] else { panic!("{losses}") };
        assert_eq!((loss.file, loss.path_after.as_deref(), loss.size_after), (FileId(old), Some("state"), 0));

        tree.sync_directory(ROOT).expect("a directory");
        tree.write(new, 3, b" and more").expect("there is room");
        for seed in 0..20 {
            let torn = Unsynced::TornPages { survive_percent: 50 };
            let losses = tree.lose_power(Mode::Ext4, torn, &mut Pcg32::new(seed, seed));
            // A file without a name does not count as lost.
            let [loss] = &losses.files[..] else { panic!("{losses}") };
            let size = tree.read(new, 0, 100).expect("a file").len() as u64;
            assert_eq!((loss.file, loss.size_after), (FileId(new), size), "{losses}");
            tree.resize(new, 3).expect("a file");
            tree.sync(new).expect("a file");
            tree.write(old, 0, b"still open").expect("there is room");
            tree.write(new, 3, b" and more").expect("there is room");
        }
    }

    #[test]
    fn a_removed_file_reappears_until_its_removal_is_synced_and_then_uses_no_memory() {
        let mut tree = tree();
        let log = file(&mut tree, "log", b"x");
        tree.sync(log).expect("a file");
        tree.unlink(ROOT, OsStr::new("log")).expect("it exists");
        lose(&mut tree, Mode::Ext4);
        assert_eq!(shown(&tree), "log=x");
        tree.unlink(ROOT, OsStr::new("log")).expect("it exists");
        tree.sync_directory(ROOT).expect("a directory");
        assert_eq!(tree.account.used_bytes(), 0);
        lose(&mut tree, Mode::Strict);
        assert_eq!(shown(&tree), "");
    }

    /// Linux behaves in the same way: after a failed sync, the next sync succeeds but does not write the
    /// pages.
    #[test]
    fn pages_of_a_failed_sync_are_never_written_unless_written_again() {
        let mut tree = tree();
        let log = file(&mut tree, "log", b"x");
        assert_eq!(tree.forget_dirty(log), Ok(1));
        tree.sync(log).expect("a file");
        assert_eq!(tree.unsynced(Mode::Ext4).files[0].pages, 1, "the page differs from the durable version");
        lose(&mut tree, Mode::Ext4);
        assert_eq!(shown(&tree), "log=\0");
    }

    #[test]
    fn pages_or_sectors_survive_completely_or_not_at_all() {
        let mut tree = tree();
        let bytes = [7; 40 * PAGE_BYTES];
        let log = file(&mut tree, "log", &bytes);
        let mut rng = Pcg32::new(3, 3);
        tree.sync_directory(ROOT).expect("a directory");
        let losses = tree.lose_power(Mode::Ext4, Unsynced::TornPages { survive_percent: 50 }, &mut rng);
        assert_eq!(losses.files[0].pages, 40);
        assert!((5..36).contains(&losses.files[0].torn), "{losses}");
        let read = tree.read(log, 0, bytes.len()).expect("a file");
        assert!(read.chunks(PAGE_BYTES).all(|page| page.iter().all(|&byte| byte == page[0])));

        tree.resize(log, 0).expect("a file");
        tree.sync(log).expect("a file");
        tree.write(log, 0, &bytes).expect("there is room");
        tree.lose_power(Mode::Ext4, Unsynced::TornSectors { survive_percent: 50 }, &mut rng);
        let read = tree.read(log, 0, bytes.len()).expect("a file");
        assert!(read.chunks(PAGE_BYTES).any(|page| page.iter().any(|&byte| byte != page[0])));
        assert!(read.chunks(SECTOR_BYTES).all(|sector| sector.iter().all(|&byte| byte == sector[0])));
    }

    #[test]
    fn writes_beyond_the_capacity_fail_with_enospc() {
        let mut tree = Tree::new(2 * PAGE_BYTES as u64);
        let log = file(&mut tree, "log", &[1; PAGE_BYTES]);
        tree.sync(log).expect("a file");
        assert_eq!(tree.write(log, 0, &[1; 2 * PAGE_BYTES]), Err(nix::errno::Errno::ENOSPC));
        assert_eq!(tree.refused_by_capacity, 1);
        tree.write(log, 5, b"x").expect("there is room for the copy of one page");
        assert_eq!(tree.account.used_bytes(), 2 * PAGE_BYTES as u64);
    }
}

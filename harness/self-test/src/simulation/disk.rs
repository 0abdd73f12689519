//! A simulated data directory. It has the rules of the faulty disk of real runs ([`sandbox::disk`]), and a
//! power loss discards the data and the names that were not synced.
//!
//! Simulated files are small, so pages and sectors are small too. Otherwise, a torn write would rarely split
//! a record.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use nix::errno::Errno;
use raft_kv::storage::{Directory, OpenFile};
use rand::RngExt;
use rand::seq::IteratorRandom;
use rand_pcg::Pcg64Mcg;
use sandbox::disk::{ArmedRules, DiskAction, DiskOperation, Mode, Pattern, Unsynced};

const PAGE_BYTES: usize = 128;
const SECTOR_BYTES: usize = 16;

/// The disk of one machine. All clones share the same state.
#[derive(Clone, Default)]
pub(super) struct SimDisk(Arc<Mutex<SimDiskState>>);

#[derive(Default)]
pub(super) struct SimDiskState {
    pub(super) rules: ArmedRules,
    /// The number of operations after which the disk freezes, because its node is about to be killed.
    pub(super) operations_left: Option<u32>,
    files: Vec<SimFile>,
    names: FileNames,
    durable_names: FileNames,
    /// The changes of names since the last sync of the directory.
    renames: Vec<Rename>,
    /// The number of `renames` that precede the last sync of a file, and that are therefore durable on ext4.
    journaled: usize,
}

/// The index of the file with each name.
type FileNames = BTreeMap<Arc<str>, usize>;

/// A change of the name of a file. A creation has no `from`, and a removal has no `to`.
struct Rename {
    file: usize,
    from: Option<Arc<str>>,
    to: Option<Arc<str>>,
}

#[derive(Default)]
struct SimFile {
    name: Arc<str>,
    volatile: Vec<u8>,
    durable: Vec<u8>,
    dirty: Vec<Range<usize>>,
    /// The lowest length to which the file was truncated since its last sync.
    truncated: Option<usize>,
}

/// A flipped bit.
#[derive(Clone, Copy)]
pub(super) struct FlippedBit {
    file: usize,
    offset: usize,
    before: u8,
    after: u8,
}

impl SimDisk {
    pub(super) fn lock(&self) -> MutexGuard<'_, SimDiskState> {
        self.0.lock().expect("the disk does not panic")
    }
}

impl Rename {
    fn apply(&self, names: &mut FileNames) {
        if let Some(from) = &self.from {
            names.remove(from);
        }
        names.extend(self.to.clone().map(|to| (to, self.file)));
    }
}

impl SimFile {
    fn save(&mut self, range: Range<usize>) {
        let range = range.start.min(self.volatile.len())..range.end.min(self.volatile.len());
        self.durable.resize(self.durable.len().max(range.end), 0);
        self.durable[range.clone()].copy_from_slice(&self.volatile[range]);
    }

    fn sync(&mut self) {
        self.durable.truncate(self.truncated.take().unwrap_or(usize::MAX));
        self.durable.resize(self.volatile.len(), 0);
        while let Some(range) = self.dirty.pop() {
            self.save(range);
        }
    }

    fn truncate(&mut self, length: usize) {
        self.volatile.resize(length, 0);
        self.truncated = Some(self.truncated.map_or(length, |before| before.min(length)));
    }
}

impl SimDiskState {
    /// Whether the disk accepts no more operations. The node then waits until it is killed.
    pub(super) fn is_frozen(&self) -> bool {
        self.operations_left == Some(0)
    }

    /// Makes all data and all names durable.
    pub(super) fn sync_all(&mut self) {
        self.files.iter_mut().for_each(SimFile::sync);
        self.sync_names();
    }

    fn sync_names(&mut self) {
        self.renames.drain(..).for_each(|rename| rename.apply(&mut self.durable_names));
        self.journaled = 0;
    }

    /// Discards unsynced data and names. In a torn write, each part survives independently of the others, so
    /// a later write can survive an earlier one. Returns whether anything was lost.
    pub(super) fn lose_power(&mut self, mode: Mode, unsynced: Unsynced, rng: &mut Pcg64Mcg) -> bool {
        let (unit, survive_percent) = match unsynced {
            Unsynced::Lost => (PAGE_BYTES, 0),
            Unsynced::TornPages { survive_percent } => (PAGE_BYTES, survive_percent),
            Unsynced::TornSectors { survive_percent } => (SECTOR_BYTES, survive_percent),
        };
        let mut survives = || rng.random_range(0..100) < survive_percent;
        let journaled = std::mem::take(&mut self.journaled);
        for (nth, rename) in self.renames.drain(..).enumerate() {
            if if mode == Mode::Ext4 { nth < journaled } else { survives() } {
                rename.apply(&mut self.durable_names);
            }
        }
        let mut has_lost = self.names != self.durable_names;
        self.names.clone_from(&self.durable_names);
        for (name, &file) in &self.names {
            let file = &mut self.files[file];
            for range in std::mem::take(&mut file.dirty) {
                for start in range.clone().step_by(unit) {
                    if survives() {
                        file.save(start..range.end.min(start + unit));
                    }
                }
            }
            has_lost |= file.volatile != file.durable;
            file.volatile.clone_from(&file.durable);
            file.name = Arc::clone(name);
            file.truncated = None;
        }
        has_lost
    }

    /// Deletes all files.
    pub(super) fn wipe(&mut self) {
        (self.names, self.durable_names, self.renames, self.journaled) = Default::default();
    }

    /// Flips a random bit of a matching file, except in the zeros at its end and the `spared` bytes before
    /// them. Returns `None` if there is no such bit.
    pub(super) fn flip(
        &mut self,
        pattern: &Pattern,
        spared: usize,
        rng: &mut Pcg64Mcg,
    ) -> Option<FlippedBit> {
        let matching = self.names.iter().filter(|(name, _)| pattern.matches(name)).map(|(_, &file)| file);
        let last =
            |file: usize| self.files[file].volatile.iter().rposition(|&byte| byte != 0)?.checked_sub(spared);
        let (file, last) = matching.filter_map(|file| Some((file, last(file)?))).choose(rng)?;
        let offset = rng.random_range(0..=last);
        let before = self.files[file].volatile[offset];
        let flip = FlippedBit { file, offset, before, after: before ^ (1 << rng.random_range(0..8)) };
        self.replace(flip, flip.before, flip.after);
        Some(flip)
    }

    /// Flips a bit back, unless its byte has changed.
    pub(super) fn flip_back(&mut self, flip: FlippedBit) {
        self.replace(flip, flip.after, flip.before);
    }

    fn replace(&mut self, at: FlippedBit, old: u8, new: u8) {
        let SimFile { volatile, durable, .. } = &mut self.files[at.file];
        let bytes = [volatile, durable].into_iter().filter_map(|content| content.get_mut(at.offset));
        bytes.filter(|byte| **byte == old).for_each(|byte| *byte = new);
    }

    /// Applies the rules to an operation on a file, or on the directory. Returns the action that affects a
    /// sync.
    fn admit(&mut self, operation: DiskOperation, file: Option<usize>) -> io::Result<Option<DiskAction>> {
        if let Some(left) = &mut self.operations_left {
            *left = left.checked_sub(1).ok_or(Errno::EIO)?;
        }
        match self.rules.decide(operation, file.map_or("", |file| &self.files[file].name), false) {
            Some(DiskAction::Fail(errno)) => Err(errno.into()),
            Some(DiskAction::Freeze) => {
                self.operations_left = Some(0);
                Err(Errno::EIO.into())
            }
            action => Ok(action),
        }
    }

    fn find(&self, name: &str) -> io::Result<usize> {
        self.names.get(name).copied().ok_or_else(|| Errno::ENOENT.into())
    }

    fn rename(
        &mut self,
        operation: DiskOperation,
        file: usize,
        from: Option<&str>,
        to: Option<&str>,
    ) -> io::Result<()> {
        self.admit(operation, Some(file))?;
        let rename = Rename { file, from: from.map(Arc::from), to: to.map(Arc::from) };
        rename.apply(&mut self.names);
        self.files[file].name = rename.to.clone().unwrap_or_default();
        self.renames.push(rename);
        Ok(())
    }
}

impl Directory for SimDisk {
    fn path(&self) -> &Path {
        Path::new("data")
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.lock().names.keys().map(|name| String::from(&**name)).collect())
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let mut state = self.lock();
        let file = state.find(name)?;
        state.admit(DiskOperation::Read, Some(file))?;
        Ok(state.files[file].volatile.clone())
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn OpenFile>> {
        if let Ok(existing) = self.open(name) {
            return existing.truncate(0).map(|()| existing);
        }
        let mut state = self.lock();
        let file = state.files.len();
        state.files.push(SimFile { name: name.into(), ..SimFile::default() });
        state.rename(DiskOperation::Create, file, None, Some(name))?;
        Ok(Box::new(Handle { disk: self.clone(), file }))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn OpenFile>> {
        Ok(Box::new(Handle { file: self.lock().find(name)?, disk: self.clone() }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let file = self.lock().find(from)?;
        self.lock().rename(DiskOperation::Rename, file, Some(from), Some(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let file = self.lock().find(name)?;
        self.lock().rename(DiskOperation::Unlink, file, Some(name), None)
    }

    fn sync(&self) -> io::Result<()> {
        let state = &mut *self.lock();
        state.admit(DiskOperation::FsyncDirectory, None)?;
        state.sync_names();
        Ok(())
    }

    /// The simulated directory itself is never lost.
    fn sync_parent(&self) -> io::Result<()> {
        self.lock().admit(DiskOperation::FsyncDirectory, None).map(drop)
    }
}

struct Handle {
    disk: SimDisk,
    file: usize,
}

impl OpenFile for Handle {
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.lock();
        state.admit(DiskOperation::Write, Some(self.file))?;
        let file = &mut state.files[self.file];
        let range = offset as usize..offset as usize + bytes.len();
        file.volatile.resize(file.volatile.len().max(range.end), 0);
        file.volatile[range.clone()].copy_from_slice(bytes);
        file.dirty.push(range);
        Ok(())
    }

    fn truncate(&self, length: u64) -> io::Result<()> {
        let mut state = self.disk.lock();
        state.admit(DiskOperation::Truncate, Some(self.file))?;
        state.files[self.file].truncate(length as usize);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let state = &mut *self.disk.lock();
        let action = state.admit(DiskOperation::Fsync, Some(self.file))?;
        let file = &mut state.files[self.file];
        if let Some(DiskAction::FailAndForget(_) | DiskAction::Lie) = action {
            file.dirty.clear();
            return if let Some(DiskAction::FailAndForget(errno)) = action {
                Err(errno.into())
            } else {
                Ok(())
            };
        }
        file.sync();
        state.journaled = state.renames.len();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what a power loss leaves of a file with 4 synced and 64 unsynced bytes, whose directory was
    /// not synced.
    fn after_power_loss(mode: Mode, unsynced: Unsynced, seed: u128) -> io::Result<Vec<u8>> {
        let disk = SimDisk::default();
        let file = disk.create("log")?;
        file.write(b"kept", 0)?;
        file.sync()?;
        file.write(&[1; 64], 4)?;
        disk.lock().lose_power(mode, unsynced, &mut Pcg64Mcg::new(seed));
        disk.read("log")
    }

    #[test]
    fn a_power_loss_discards_unsynced_data_and_names() {
        assert_eq!(after_power_loss(Mode::Ext4, Unsynced::Lost, 1).expect("ext4 keeps the name"), b"kept");
        assert!(after_power_loss(Mode::Strict, Unsynced::Lost, 1).is_err());
    }

    #[test]
    fn a_torn_write_can_keep_its_end_and_lose_its_start() {
        let torn = Unsynced::TornSectors { survive_percent: 50 };
        let mut files = (0..50).flat_map(|seed| after_power_loss(Mode::Ext4, torn, seed));
        assert!(files.any(|file| file.starts_with(b"kept\0") && file.ends_with(&[1])));
    }
}

//! An in-memory disk for the nodes of the test cluster. The disk performs and records the requests of faults.
//! The nodes do not write to the disk.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use nemesis::Rng;
use sandbox::disk::{
    Counts, DiskAction, DiskOperation, DiskRule, FaultyDisk, FileId, FileLoss, FileState, Losses, Mode,
    Pattern, ProbeResults, RuleId, Unsynced,
};

/// The only file on the disk.
const FILE: &str = "data/wal";

#[derive(Default)]
pub(crate) struct TestDisk(Mutex<State>);

#[derive(Default)]
struct State {
    rules: BTreeMap<u64, DiskRule>,
    next: u64,
    is_frozen: bool,
    /// Whether a power loss discarded data.
    has_lost: bool,
    /// The value of every byte of the file.
    byte: u8,
}

impl TestDisk {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no test panics here")
    }

    /// Whether the disk has active rules or returns data that was not written.
    pub(crate) fn is_faulty(&self) -> bool {
        let state = self.state();
        !state.rules.is_empty() || state.byte != 0
    }

    pub(crate) fn has_lost(&self) -> bool {
        self.state().has_lost
    }
}

impl FaultyDisk for TestDisk {
    fn arm(&self, rule: DiskRule) -> RuleId {
        let mut state = self.state();
        state.is_frozen |= rule.action == DiskAction::Freeze;
        state.next += 1;
        let id = state.next;
        state.rules.insert(id, rule);
        RuleId(id)
    }

    fn disarm(&self, id: RuleId) -> u64 {
        u64::from(self.state().rules.remove(&id.0).is_some())
    }

    fn disarm_all(&self) -> usize {
        std::mem::take(&mut self.state().rules).len()
    }

    fn hits(&self, _id: RuleId) -> u64 {
        u64::MAX
    }

    fn is_used(&self) -> bool {
        true
    }

    fn counts(&self) -> Counts {
        Counts::default()
    }

    fn unsynced(&self, _mode: Mode) -> Losses {
        Losses::default()
    }

    fn lose_power(&self, _mode: Mode, _unsynced: Unsynced, _rng: &mut Rng) -> Losses {
        self.state().has_lost = true;
        let file = FileId(1);
        let path = FILE.to_owned();
        let path_after = Some(FILE.to_owned());
        let lost = FileLoss { file, path, path_after, pages: 1, torn: 0, size_before: 9, size_after: 4 };
        Losses { files: vec![lost], ..Losses::default() }
    }

    fn file(&self, path: &str) -> Option<FileId> {
        (path == FILE).then_some(FileId(1))
    }

    fn path(&self, _file: FileId) -> Option<String> {
        Some(FILE.to_owned())
    }

    fn flip(&self, _path: &str, _offset: u64, bit: u8) -> Option<u8> {
        let mut state = self.state();
        state.byte ^= 1 << bit;
        Some(state.byte)
    }

    fn filled_ranges(&self, path: &str) -> Vec<std::ops::Range<u64>> {
        std::iter::once(0..self.files()[path]).collect()
    }

    fn files(&self) -> BTreeMap<String, u64> {
        [(FILE.to_owned(), if self.state().has_lost { 4 } else { 9 })].into()
    }

    fn look(&self, paths: &[String]) -> io::Result<Vec<Option<FileState>>> {
        let files = self.files();
        let hash = u64::from(self.state().byte);
        Ok(paths.iter().map(|path| files.get(path).map(|&bytes| FileState { bytes, hash })).collect())
    }

    fn byte(&self, _path: &str, _offset: u64) -> io::Result<u8> {
        Ok(self.state().byte)
    }

    fn probe(&self, _pattern: &Pattern, _delay: Duration) -> io::Result<ProbeResults> {
        Ok(ProbeResults {
            create: Ok(()),
            write: Ok(()),
            sync: Ok(()),
            read: Ok(()),
            sync_time: Duration::ZERO,
        })
    }

    fn wait_until_frozen(&self, _limit: Duration) -> Option<(DiskOperation, String)> {
        self.state().is_frozen.then(|| (DiskOperation::Fsync, FILE.to_owned()))
    }

    fn thaw(&self) {
        self.state().is_frozen = false;
    }

    fn abandon(&self) {}
}

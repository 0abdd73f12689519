//! Tests of the data directory after crashes, truncation and bit flips.

use std::path::{Path, PathBuf};

use raft_kv::raft::rules::PAPER;
use raft_kv::raft::{Entry, HardState, Index, Members, Payload, RequestId, Snapshot, Term, Write};
use raft_kv::storage::{
    Files, Opened, OsDirectory, SEGMENT_BYTES, Storage, StorageError, Writer, write_taken,
};

/// The data directory of one test. It does not exist until the storage is opened.
struct Dir {
    path: PathBuf,
    _parent: tempfile::TempDir,
}

impl Dir {
    fn new() -> Self {
        let parent = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
        Self { path: parent.path().join("data"), _parent: parent }
    }

    fn open(&self) -> Result<Opened, StorageError> {
        open(&self.path, SEGMENT_BYTES)
    }

    fn files(&self, suffix: &str) -> Vec<PathBuf> {
        let mut files: Vec<PathBuf> = std::fs::read_dir(&self.path)
            .unwrap()
            .map(|file| file.unwrap().path())
            .filter(|path| path.to_str().unwrap().ends_with(suffix))
            .collect();
        files.sort();
        files
    }

    fn log(&self) -> PathBuf {
        self.files(".log").pop().unwrap()
    }

    /// Returns the content of the last segment without the zeros after its records. No record in these tests
    /// ends with a zero.
    fn written(&self) -> Vec<u8> {
        let mut bytes = std::fs::read(self.log()).unwrap();
        bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
        bytes
    }
}

fn entry(index: Index, term: Term) -> Entry {
    let request = RequestId { node: 1, incarnation: 1, sequence: index };
    Entry { index, term, payload: Payload::Command { request, command: vec![7; 20] } }
}

fn entries(range: std::ops::RangeInclusive<Index>, term: Term) -> Write {
    Write { entries: range.map(|index| entry(index, term)).collect(), ..Write::default() }
}

fn vote(term: Term, vote: u64) -> Write {
    Write { hard_state: Some(HardState { term, vote: Some(vote) }), ..Write::default() }
}

fn snapshot(index: Index, term: Term) -> Write {
    let members = Members::founders(&[1, 2, 3]);
    Write { snapshot: Some(Snapshot { index, term, members, data: vec![9; 100].into() }), ..Write::default() }
}

fn installed(index: Index, term: Term) -> Write {
    Write { reset_log: true, ..snapshot(index, term) }
}

/// Returns the index and term of each entry.
fn log(opened: &Opened) -> Vec<(Index, Term)> {
    opened.recovered.entries.iter().map(|entry| (entry.index, entry.term)).collect()
}

fn open(dir: &Path, segment_bytes: u64) -> Result<Opened, StorageError> {
    Storage::open(Files::new(std::sync::Arc::new(OsDirectory::lock(dir)?), &PAPER), segment_bytes)
}

#[apply(case)]
fn a_new_directory_is_empty_and_what_is_written_comes_back() {
    let dir = Dir::new();
    let mut opened = dir.open().unwrap();
    assert_eq!(opened.recovered, Default::default());
    let write = Write { hard_state: Some(HardState { term: 2, vote: Some(3) }), ..entries(1..=3, 2) };
    opened.storage.write(vec![vote(1, 1), write]).unwrap();
    drop(opened);
    let opened = dir.open().unwrap();
    assert_eq!(opened.recovered.hard_state, HardState { term: 2, vote: Some(3) });
    assert_eq!(opened.recovered.entries, (1..=3).map(|index| entry(index, 2)).collect::<Vec<_>>());
    assert_eq!(opened.torn_bytes, 0);
}

#[apply(case)]
fn a_tail_torn_at_any_byte_is_cut_and_reported() {
    let dir = Dir::new();
    let mut storage = dir.open().unwrap().storage;
    storage.write(vec![entries(1..=2, 1)]).unwrap();
    let whole = dir.written();
    storage.write(vec![entries(3..=3, 1)]).unwrap();
    drop(storage);
    let longer = dir.written();
    for end in whole.len()..longer.len() {
        for room in [0, 5000] {
            std::fs::write(dir.log(), [&longer[..end], &vec![0; room]].concat()).unwrap();
            let torn = dir.written().len() - whole.len();
            let opened = dir.open().unwrap();
            assert_eq!(opened.torn_bytes, torn as u64);
            assert_eq!(log(&opened), [(1, 1), (2, 1)]);
            assert_eq!(dir.written(), whole, "the incomplete record is removed from the file");
        }
    }
    // The node must be able to read entries that it writes after the removal of an incomplete record.
    std::fs::write(dir.log(), &longer[..longer.len() - 1]).unwrap();
    dir.open().unwrap().storage.write(vec![entries(3..=4, 2)]).unwrap();
    assert_eq!(log(&dir.open().unwrap()), [(1, 1), (2, 1), (3, 2), (4, 2)]);
}

#[apply(case)]
fn a_batch_whose_pages_reached_the_disk_out_of_order_is_a_torn_tail() {
    let dir = Dir::new();
    let mut storage = dir.open().unwrap().storage;
    storage.write(vec![entries(1..=2, 1)]).unwrap();
    let begin = dir.written().len();
    storage.write((3..=9).map(|index| entries(index..=index, 1)).collect()).unwrap();
    drop(storage);
    let mut bytes = dir.written();
    bytes[begin..begin + 30].fill(0);
    std::fs::write(dir.log(), &bytes).unwrap();
    let opened = dir.open().unwrap();
    assert_eq!(log(&opened), [(1, 1), (2, 1)]);
    assert_eq!(opened.torn_bytes, (bytes.len() - begin) as u64);
}

#[apply(case)]
fn a_flipped_bit_in_what_was_synced_is_refused() {
    let dir = Dir::new();
    let mut storage = dir.open().unwrap().storage;
    storage.write(vec![entries(1..=1, 1)]).unwrap();
    let begin = dir.written().len();
    storage.write(vec![entries(2..=2, 1)]).unwrap();
    let end = dir.written().len();
    storage.write(vec![entries(3..=3, 1)]).unwrap();
    drop(storage);
    let whole = std::fs::read(dir.log()).unwrap();
    for position in 0..end {
        let mut bytes = whole.clone();
        bytes[position] ^= 0x10;
        std::fs::write(dir.log(), &bytes).unwrap();
        let error = dir.open().map(drop).expect_err("damage is not an incomplete record");
        let StorageError::Damaged { path, offset, .. } = &error else { panic!("{position}: {error}") };
        assert_eq!(path, &dir.log());
        if position >= begin {
            assert_eq!(*offset, begin as u64, "{error}");
        }
        assert_eq!(std::fs::read(dir.log()).unwrap(), bytes, "a refused directory is left as it is");
    }
    std::fs::write(dir.log(), &whole).unwrap();
    assert_eq!(log(&dir.open().unwrap()).len(), 3);
}

#[apply(case)]
fn a_bad_record_in_an_earlier_segment_is_refused_even_at_its_end() {
    let dir = Dir::new();
    let mut storage = open(&dir.path, 1).unwrap().storage;
    storage.write(vec![entries(1..=1, 1)]).unwrap();
    storage.write(vec![entries(2..=2, 1)]).unwrap();
    drop(storage);
    let first = &dir.files(".log")[0];
    let mut bytes = std::fs::read(first).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(first, &bytes).unwrap();
    let error = dir.open().map(drop).expect_err("the first segment was synced");
    assert!(matches!(&error, StorageError::Damaged { path, .. } if path == first), "{error}");
}

#[apply(case)]
fn truncated_entries_do_not_return_after_a_restart() {
    let dir = Dir::new();
    let mut storage = dir.open().unwrap().storage;
    storage.write(vec![entries(1..=5, 1)]).unwrap();
    let conflict = Write { truncate_from: Some(3), ..entries(3..=4, 2) };
    storage.write(vec![conflict]).unwrap();
    drop(storage);
    let mut opened = dir.open().unwrap();
    assert_eq!(log(&opened), [(1, 1), (2, 1), (3, 2), (4, 2)]);
    opened.storage.write(vec![Write { truncate_from: Some(4), ..Write::default() }]).unwrap();
    drop(opened);
    assert_eq!(log(&dir.open().unwrap()), [(1, 1), (2, 1), (3, 2)]);
}

#[apply(case)]
fn segments_are_deleted_after_a_snapshot_and_the_vote_is_kept() {
    let dir = Dir::new();
    let mut storage = open(&dir.path, 400).unwrap().storage;
    storage.write(vec![vote(7, 2)]).unwrap();
    for index in 1..=60 {
        storage.write(vec![entries(index..=index, 7)]).unwrap();
    }
    let before = dir.files(".log").len();
    assert!(before > 5, "{before} segments");
    storage.write(vec![snapshot(50, 7)]).unwrap();
    let after = dir.files(".log").len();
    assert!(after < before && after > 1, "{after} of {before} segments are left");
    drop(storage);
    let mut opened = open(&dir.path, 400).unwrap();
    assert_eq!(opened.recovered.hard_state, HardState { term: 7, vote: Some(2) });
    assert_eq!(opened.recovered.snapshot.as_ref().map(|snapshot| snapshot.index), Some(50));
    assert_eq!(log(&opened), (51..=60).map(|index| (index, 7)).collect::<Vec<_>>());
    opened.storage.write(vec![entries(61..=61, 7), snapshot(61, 7)]).unwrap();
    assert_eq!(dir.files(".snap").len(), 1, "older snapshots are removed");
    assert_eq!(dir.files(".log").len(), 1);
    drop(opened);
    let opened = open(&dir.path, 400).unwrap();
    assert_eq!(opened.recovered.hard_state, HardState { term: 7, vote: Some(2) });
    assert_eq!(log(&opened), []);
}

/// Gives each write its own segment, with and without restarts between them, and checks what is recovered.
fn after_rotations(writes: &[Write], check: impl Fn(&Opened)) {
    for per_start in [1, writes.len()] {
        let dir = Dir::new();
        for batch in writes.chunks(per_start) {
            open(&dir.path, 1).unwrap().storage.write(batch.to_vec()).unwrap();
        }
        check(&dir.open().unwrap());
    }
}

#[apply(case)]
fn a_vote_outlives_its_segment_but_not_its_term() {
    let term = || Write { hard_state: Some(HardState { term: 5, vote: None }), ..Write::default() };
    for (writes, kept) in [
        ([term(), vote(5, 3), installed(1, 4)], Some(3)),
        ([vote(4, 3), term(), installed(1, 4)], None),
        ([vote(4, 3), entries(1..=1, 4), installed(2, 5)], None),
    ] {
        after_rotations(&writes, |opened| {
            assert_eq!(opened.recovered.hard_state, HardState { term: 5, vote: kept });
        });
    }
}

#[apply(case)]
fn a_new_segment_continues_a_truncated_or_replaced_log() {
    let cut = Write { truncate_from: Some(1), ..Write::default() };
    for (change, next) in [(cut, 1), (installed(5, 2), 6)] {
        let writes = [entries(1..=9, 1), change, entries(next..=next, 2)];
        after_rotations(&writes, |opened| assert_eq!(log(opened), [(next, 2)]));
    }
}

#[apply(case)]
fn a_segment_is_kept_for_one_entry_after_the_snapshot() {
    after_rotations(&[entries(1..=3, 1), snapshot(2, 1)], |opened| assert_eq!(log(opened), [(3, 1)]));
}

#[apply(case)]
fn only_the_last_segment_has_zeros_after_its_records() {
    let dir = Dir::new();
    let mut storage = open(&dir.path, 10_000).unwrap().storage;
    let length = || std::fs::metadata(dir.log()).unwrap().len() as usize;
    storage.write(vec![entries(1..=1, 1)]).unwrap();
    let first = length();
    assert!(first > 2 * dir.written().len());
    storage.write(vec![entries(2..=2, 1)]).unwrap();
    assert_eq!(length(), first, "the second record replaces zeros");
    for index in 3..=600 {
        storage.write(vec![entries(index..=index, 1)]).unwrap();
    }
    drop(storage);
    assert!(dir.files(".log").len() > 2);
    let mut opened = open(&dir.path, 10_000).unwrap();
    assert_eq!((log(&opened).len(), opened.torn_bytes), (600, 0));
    opened.storage.write(vec![entries(601..=601, 1)]).unwrap();
    drop(opened);
    assert_eq!(log(&dir.open().unwrap()).len(), 601);
}

#[apply(case)]
fn a_snapshot_that_was_written_before_is_used_when_it_is_recorded() {
    let dir = Dir::new();
    let mut storage = dir.open().unwrap().storage;
    storage.write(vec![entries(1..=9, 1)]).unwrap();
    let taken = snapshot(5, 1).snapshot.unwrap();
    write_taken(storage.files(), &taken).unwrap();
    let noted =
        Write { snapshot: Some(Snapshot { data: Vec::new().into(), ..taken.clone() }), ..Write::default() };
    storage.write(vec![noted]).unwrap();
    drop(storage);
    let opened = dir.open().unwrap();
    assert_eq!(opened.recovered.snapshot, Some(taken), "it was not written again");
    assert_eq!(log(&opened), (6..=9).map(|index| (index, 1)).collect::<Vec<_>>());
}

#[apply(case)]
fn a_missing_segment_is_refused() {
    let dir = Dir::new();
    let mut storage = open(&dir.path, 1).unwrap().storage;
    for index in 1..=4 {
        storage.write(vec![entries(index..=index, 1)]).unwrap();
    }
    drop(storage);
    // Do not remove the first segment, which contains no entries, or the last segment, whose loss cannot be
    // detected.
    let files = dir.files(".log");
    for file in &files[1..files.len() - 1] {
        let bytes = std::fs::read(file).unwrap();
        std::fs::remove_file(file).unwrap();
        let error = dir.open().map(drop).expect_err("entries are missing");
        assert!(matches!(&error, StorageError::Missing { .. }), "{error}");
        std::fs::write(file, bytes).unwrap();
    }
    assert_eq!(log(&dir.open().unwrap()).len(), 4);
}

#[apply(case)]
fn a_deleted_segment_may_reappear_after_a_crash() {
    let dir = Dir::new();
    let mut storage = open(&dir.path, 1).unwrap().storage;
    for index in 1..=4 {
        storage.write(vec![entries(index..=index, 1)]).unwrap();
    }
    let files = dir.files(".log");
    let oldest = std::fs::read(&files[1]).unwrap();
    storage.write(vec![snapshot(4, 1), entries(5..=5, 1)]).unwrap();
    drop(storage);
    assert!(!files[1].exists() && !files[2].exists());
    std::fs::write(&files[1], oldest).unwrap();
    assert_eq!(log(&dir.open().unwrap()), [(5, 1)]);
    assert!(!files[1].exists());
}

#[apply(case)]
fn an_installed_snapshot_replaces_the_log() {
    let dir = Dir::new();
    let mut storage = dir.open().unwrap().storage;
    storage.write(vec![entries(1..=9, 1)]).unwrap();
    storage.write(vec![installed(20, 3), entries(21..=22, 3)]).unwrap();
    drop(storage);
    assert_eq!(log(&dir.open().unwrap()), [(21, 3), (22, 3)]);
}

#[apply(case)]
fn a_crash_before_a_snapshot_is_recorded_leaves_a_matching_log() {
    for (name, logged, left) in
        [("short", 1..=5, vec![]), ("matching", 1..=9, vec![(8, 1), (9, 1)]), ("conflicting", 1..=9, vec![])]
    {
        let dir = Dir::new();
        let mut storage = dir.open().unwrap().storage;
        storage.write(vec![entries(logged, 1)]).unwrap();
        let without_note = std::fs::read(dir.log()).unwrap();
        let term = if name == "conflicting" { 2 } else { 1 };
        storage.write(vec![installed(7, term)]).unwrap();
        drop(storage);
        std::fs::write(dir.log(), without_note).unwrap();
        let mut opened = dir.open().unwrap();
        assert_eq!(log(&opened), left, "{name}");
        assert!(opened.recovered.hard_state.term >= term, "the term of the snapshot is restored");
        // The index of the next entry follows the last index that the protocol core knows.
        let next = left.last().map_or(8, |(index, _)| index + 1);
        opened.storage.write(vec![entries(next..=next, 4)]).unwrap();
        drop(opened);
        assert_eq!(log(&dir.open().unwrap()).last(), Some(&(next, 4)), "{name}");
    }
}

#[apply(case)]
fn temporary_files_of_a_crash_are_removed() {
    let dir = Dir::new();
    drop(dir.open().unwrap());
    let half = dir.path.join("snap-0000000000000009-0000000000000001.tmp");
    std::fs::write(&half, b"half").unwrap();
    drop(dir.open().unwrap());
    assert!(!half.exists());
    // The temporary file must also be removed if the first segment is incomplete and must be created again.
    std::fs::write(&half, b"half").unwrap();
    std::fs::write(dir.log(), b"").unwrap();
    drop(dir.open().unwrap());
    assert!(!half.exists());
}

#[apply(case)]
fn a_damaged_or_lost_snapshot_is_refused() {
    let dir = Dir::new();
    let mut storage = dir.open().unwrap().storage;
    storage.write(vec![entries(1..=9, 1), snapshot(5, 1)]).unwrap();
    drop(storage);
    let file = dir.files(".snap").pop().unwrap();
    let whole = std::fs::read(&file).unwrap();
    for position in 0..whole.len() {
        let mut bytes = whole.clone();
        bytes[position] ^= 0x40;
        std::fs::write(&file, bytes).unwrap();
        let error = dir.open().map(drop).expect_err("the checksum covers everything");
        assert!(matches!(error, StorageError::Damaged { .. } | StorageError::Version { .. }), "{error}");
    }
    std::fs::remove_file(&file).unwrap();
    let error = dir.open().map(drop).expect_err("the log notes a snapshot");
    assert!(matches!(error, StorageError::Missing { .. }), "{error}");
}

#[apply(case)]
fn an_incomplete_new_segment_is_created_again_with_the_vote() {
    let dir = Dir::new();
    let mut storage = open(&dir.path, 1).unwrap().storage;
    storage.write(vec![vote(5, 3), entries(1..=1, 5)]).unwrap();
    storage.write(vec![snapshot(1, 5)]).unwrap();
    storage.write(vec![entries(2..=2, 5)]).unwrap();
    drop(storage);
    let last = dir.log();
    let whole = std::fs::read(&last).unwrap();
    let sequence = u64::from_str_radix(&last.file_stem().unwrap().to_str().unwrap()[4..], 16).unwrap();
    let next = dir.path.join(format!("wal-{:016x}.log", sequence + 1));
    for cut in 0..24 {
        std::fs::write(&next, &whole[..cut]).unwrap();
        let opened = dir.open().unwrap();
        assert_eq!(opened.recovered.hard_state, HardState { term: 5, vote: Some(3) });
        assert_eq!(log(&opened), [(2, 5)]);
        assert_eq!(opened.torn_bytes, cut as u64);
        drop(opened);
        // The new segment now contains the vote, so a node may delete the older segments.
        let mut opened = dir.open().unwrap();
        assert_eq!((opened.torn_bytes, opened.recovered.hard_state.term), (0, 5));
        opened.storage.write(vec![entries(3..=3, 5)]).unwrap();
        drop(opened);
        assert_eq!(log(&dir.open().unwrap()), [(2, 5), (3, 5)]);
        std::fs::remove_file(&next).unwrap();
    }
}

#[apply(case)]
fn two_nodes_cannot_share_a_directory() {
    let dir = Dir::new();
    let opened = dir.open().unwrap();
    let error = dir.open().map(drop).expect_err("the first one still runs");
    assert!(matches!(error, StorageError::Locked { .. }), "{error}");
    drop(opened);
    drop(dir.open().unwrap());
}

#[apply(case)]
fn waiting_writes_share_a_sync_and_the_last_one_is_reported() {
    let dir = Dir::new();
    let (report, reports) = std::sync::mpsc::channel();
    let writer = Writer::start(dir.open().unwrap().storage, move |outcome| {
        report.send(outcome.unwrap()).unwrap();
    })
    .unwrap();
    for seq in 1..=1000 {
        writer.submit(Write { seq, ..entries(seq..=seq, 1) });
    }
    writer.stop();
    let reported: Vec<u64> = reports.iter().collect();
    assert_eq!(reported.last(), Some(&1000));
    assert!(reported.is_sorted() && reported.len() < 1000, "{} syncs for 1000 writes", reported.len());
    assert_eq!(log(&dir.open().unwrap()).len(), 1000);
}

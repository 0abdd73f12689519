//! The content of a file, as a list of pages. Several versions of a file share a page until one version
//! changes the page (copy-on-write).
//!
//! Shared pages make a sync and a simulated power loss fast, because both copy only references to pages.
//! Comparing two versions of a file is also fast, because shared pages have the same address. Each page adds
//! its size to an account, so the memory use of the disk is known exactly.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The size of a page in bytes. The kernel reads and writes files in pages.
pub(super) const PAGE_BYTES: usize = 4096;
/// The size of a sector in bytes. Disks write data in sectors. If a power loss interrupts the write of a
/// page, some sectors of the page are written and others are not.
pub(super) const SECTOR_BYTES: usize = 512;

const PAGE: u64 = PAGE_BYTES as u64;

/// Counts the bytes of all existing pages. All clones of an account share one counter.
#[derive(Clone, Debug, Default)]
pub(super) struct ByteCounter(Arc<AtomicU64>);

impl ByteCounter {
    pub(super) fn used_bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A page of a file. The account counts the page until the page is dropped.
#[derive(Debug)]
pub(super) struct CachedPage {
    bytes: [u8; PAGE_BYTES],
    account: ByteCounter,
}

impl CachedPage {
    fn new(account: &ByteCounter) -> Self {
        account.0.fetch_add(PAGE, Ordering::Relaxed);
        Self { bytes: [0; PAGE_BYTES], account: account.clone() }
    }
}

impl Clone for CachedPage {
    fn clone(&self) -> Self {
        let mut page = Self::new(&self.account);
        page.bytes = self.bytes;
        page
    }
}

impl Drop for CachedPage {
    fn drop(&mut self) {
        self.account.0.fetch_sub(PAGE, Ordering::Relaxed);
    }
}

/// One version of a file's content. Pages that were never written are read as zeros and use no memory.
#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    pages: BTreeMap<u64, Arc<CachedPage>>,
    size: u64,
}

impl Content {
    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// The offsets of each page that is not all zeros, without the zeros at its end.
    pub(super) fn filled_ranges(&self) -> Vec<Range<u64>> {
        let filled = |(number, page): (&u64, &Arc<CachedPage>)| {
            let last = page.bytes.iter().rposition(|&byte| byte != 0)? as u64;
            Some(number * PAGE..number * PAGE + last + 1)
        };
        self.pages.iter().filter_map(filled).collect()
    }

    /// The runs of pages that have been written. All other pages are zeros.
    pub(super) fn written_ranges(&self) -> Vec<Range<u64>> {
        let numbers: Vec<_> = self.pages.keys().collect();
        let runs = numbers.chunk_by(|one, next| **one + 1 == **next);
        runs.map(|run| run[0] * PAGE..(run[run.len() - 1] + 1) * PAGE).collect()
    }

    /// Returns `length` bytes from `offset`, or fewer if the file ends earlier.
    pub(super) fn read(&self, offset: u64, length: usize) -> Vec<u8> {
        let end = self.size.min(offset.saturating_add(length as u64));
        let mut bytes =
            vec![0; usize::try_from(end.saturating_sub(offset)).expect("at most `length`, a usize")];
        for (number, within, part) in parts(offset, bytes.len()) {
            if let Some(page) = self.pages.get(&number) {
                bytes[part.clone()].copy_from_slice(&page.bytes[within..within + part.len()]);
            }
        }
        bytes
    }

    /// Writes bytes and extends the file if necessary. Returns the numbers of the changed pages.
    pub(super) fn write(&mut self, offset: u64, bytes: &[u8], account: &ByteCounter) -> Vec<u64> {
        let mut touched = Vec::new();
        for (number, within, part) in parts(offset, bytes.len()) {
            touched.push(number);
            // Programs fill large journals with zeros in advance.
            if bytes[part.clone()] == [0; PAGE_BYTES] {
                self.pages.remove(&number);
                continue;
            }
            let page = self.pages.entry(number).or_insert_with(|| Arc::new(CachedPage::new(account)));
            Arc::make_mut(page).bytes[within..within + part.len()].copy_from_slice(&bytes[part]);
        }
        self.size = self.size.max(offset + bytes.len() as u64);
        touched
    }

    /// Writes the content as a sparse file.
    pub(super) fn save(&self, path: &Path) -> io::Result<()> {
        let file = File::create(path)?;
        for (number, page) in &self.pages {
            file.write_all_at(&page.bytes, number * PAGE)?;
        }
        file.set_len(self.size)
    }

    /// Truncates or extends the file. Returns the numbers of the changed pages.
    pub(super) fn resize(&mut self, size: u64) -> Vec<u64> {
        let mut touched = self.pages.split_off(&size.div_ceil(PAGE)).into_keys().collect::<Vec<_>>();
        // Fill the rest of the last page with zeros. Programs must read zeros there if the file is extended
        // later.
        if size < self.size
            && let (Some(page), rest @ 1..) = (self.pages.get_mut(&(size / PAGE)), (size % PAGE) as usize)
        {
            Arc::make_mut(page).bytes[rest..].fill(0);
            touched.push(size / PAGE);
        }
        self.size = size;
        touched
    }

    /// The memory that the pages of this version use, in bytes.
    pub(super) fn allocated_bytes(&self) -> u64 {
        self.pages.len() as u64 * PAGE
    }

    /// Replaces a range by zeros. Returns the numbers of the changed pages.
    pub(super) fn punch(&mut self, range: std::ops::Range<u64>) -> Vec<u64> {
        let touched: Vec<_> = self
            .pages
            .range(range.start / PAGE..range.end.div_ceil(PAGE))
            .map(|(&number, _)| number)
            .collect();
        for number in &touched {
            let [start, end] =
                [range.start, range.end].map(|at| at.saturating_sub(number * PAGE).min(PAGE) as usize);
            match self.pages.get_mut(number) {
                Some(page) if end - start < PAGE_BYTES => Arc::make_mut(page).bytes[start..end].fill(0),
                _ => drop(self.pages.remove(number)),
            }
        }
        touched
    }

    /// Copies these pages and the size from another version of the file.
    pub(super) fn copy_pages(&mut self, from: &Self, pages: impl IntoIterator<Item = u64>) {
        for number in pages {
            match from.pages.get(&number) {
                Some(page) => self.pages.insert(number, Arc::clone(page)),
                None => self.pages.remove(&number),
            };
        }
        self.size = from.size;
    }

    /// Copies the `sectors` of one page from another version of the file, as if a power loss had interrupted
    /// the write of the page. If necessary, extends the file up to the last copied sector. Never truncates
    /// the file, because the power loss occurs before the new size is written.
    pub(super) fn copy_sectors(
        &mut self,
        from: &Self,
        number: u64,
        sectors: &BTreeSet<usize>,
        account: &ByteCounter,
    ) {
        let Some(last) = sectors.last() else { return };
        let page = self.pages.entry(number).or_insert_with(|| Arc::new(CachedPage::new(account)));
        let page = Arc::make_mut(page);
        for sector in sectors {
            let range = sector * SECTOR_BYTES..(sector + 1) * SECTOR_BYTES;
            match from.pages.get(&number) {
                Some(source) => page.bytes[range.clone()].copy_from_slice(&source.bytes[range]),
                None => page.bytes[range].fill(0),
            }
        }
        let reach = number * PAGE + ((last + 1) * SECTOR_BYTES) as u64;
        self.size = self.size.max(reach.min(from.size));
    }

    /// The numbers of the pages that differ between two versions.
    pub(super) fn differing(&self, other: &Self) -> Vec<u64> {
        let numbers = self.pages.keys().chain(other.pages.keys()).copied().collect::<BTreeSet<_>>();
        let differ = |number: &u64| match (self.pages.get(number), other.pages.get(number)) {
            (Some(a), Some(b)) => !Arc::ptr_eq(a, b) && a.bytes != b.bytes,
            (Some(page), None) | (None, Some(page)) => page.bytes.iter().any(|&byte| byte != 0),
            (None, None) => unreachable!("the number is from one of the two"),
        };
        numbers.into_iter().filter(differ).collect()
    }

    /// The maximum number of bytes of memory that a write allocates.
    pub(super) fn write_allocates_bytes_max(offset: u64, length: usize) -> u64 {
        parts(offset, length).count() as u64 * PAGE
    }

    /// Flips one bit and returns the new byte; `None` if nothing was written at this offset.
    pub(super) fn flip(&mut self, offset: u64, bit: u8) -> Option<u8> {
        if offset >= self.size {
            return None;
        }
        let byte = &mut Arc::make_mut(self.pages.get_mut(&(offset / PAGE))?).bytes[(offset % PAGE) as usize];
        *byte ^= 1 << bit;
        Some(*byte)
    }
}

/// Splits a range of bytes at page boundaries. Each item consists of the page number, the offset within the
/// page, and the position of this part within the range.
fn parts(offset: u64, length: usize) -> impl Iterator<Item = (u64, usize, Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        if done == length {
            return None;
        }
        let at = offset + done as u64;
        let within = (at % PAGE) as usize;
        let part = done..length.min(done + PAGE_BYTES - within);
        done = part.end;
        Some((at / PAGE, within, part))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug)]
    enum ContentChange {
        Write(u64, Vec<u8>),
        Resize(u64),
    }

    fn changes() -> impl Strategy<Value = Vec<ContentChange>> {
        let write = (0..20_000u64, prop::collection::vec(any::<u8>(), 1..6_000))
            .prop_map(|(offset, bytes)| ContentChange::Write(offset, bytes));
        prop::collection::vec(prop_oneof![write, (0..20_000u64).prop_map(ContentChange::Resize)], 0..12)
    }

    proptest! {
        /// Compares the content with a vector of bytes. Also checks that a clone stays the same when the
        /// original changes.
        #[test]
        fn reads_match_a_vector_of_bytes(changes in changes()) {
            let account = ByteCounter::default();
            let mut content = Content::default();
            let mut plain = Vec::<u8>::new();
            for change in changes {
                let copy = content.clone();
                let before = plain.clone();
                match change {
                    ContentChange::Write(offset, bytes) => {
                        let offset_usize = offset as usize;
                        plain.resize(plain.len().max(offset_usize + bytes.len()), 0);
                        plain[offset_usize..offset_usize + bytes.len()].copy_from_slice(&bytes);
                        content.write(offset, &bytes, &account);
                    }
                    ContentChange::Resize(size) => {
                        plain.resize(size as usize, 0);
                        content.resize(size);
                    }
                }
                prop_assert_eq!(content.read(0, usize::MAX / 2), plain.clone());
                prop_assert_eq!(copy.read(0, usize::MAX / 2), before);
            }
            let kept = content.pages.len() as u64 * PAGE;
            prop_assert_eq!(account.used_bytes(), kept);
            drop(content);
            prop_assert_eq!(account.used_bytes(), 0);
        }
    }

    #[test]
    fn a_torn_page_has_old_and_new_sectors() {
        let account = ByteCounter::default();
        let mut old = Content::default();
        let mut new = Content::default();
        old.write(0, &[1; 1000], &account);
        new.write(0, &[2; 3000], &account);
        old.copy_sectors(&new, 0, &BTreeSet::from([1, 3]), &account);
        let read = old.read(0, 10_000);
        assert_eq!(read.len(), 4 * SECTOR_BYTES, "extended up to the last copied sector");
        assert_eq!((read[0], read[511], read[512], read[1023]), (1, 1, 2, 2));
        assert_eq!((read[1024], read[1535], read[1536], read[2047]), (0, 0, 2, 2));
    }
}

//! A memory allocator that records the number of bytes in use and the peak of this number since the last
//! reset.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering};

/// The system allocator with counters.
pub(crate) struct Counting;

static IN_USE: AtomicUsize = AtomicUsize::new(0);
static PEAK: AtomicUsize = AtomicUsize::new(0);

fn grow(bytes: usize) {
    let in_use = IN_USE.fetch_add(bytes, Ordering::Relaxed) + bytes;
    PEAK.fetch_max(in_use, Ordering::Relaxed);
}

// SAFETY: every call is passed to the system allocator with unchanged arguments. The counters do not access
// the allocated memory.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller fulfills the contract of `alloc`, and the system allocator has the same
        // contract.
        let memory = unsafe { System.alloc(layout) };
        if !memory.is_null() {
            grow(layout.size());
        }
        memory
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        // SAFETY: `alloc` above returned this memory, so it belongs to the system allocator.
        unsafe { System.dealloc(memory, layout) };
        IN_USE.fetch_sub(layout.size(), Ordering::Relaxed);
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: see `dealloc` and `alloc`.
        let moved = unsafe { System.realloc(memory, layout, size) };
        if !moved.is_null() {
            grow(size);
            IN_USE.fetch_sub(layout.size(), Ordering::Relaxed);
        }
        moved
    }
}

/// Resets the peak to the number of bytes now in use, and returns this number.
pub(crate) fn reset_peak() -> usize {
    let in_use = IN_USE.load(Ordering::Relaxed);
    PEAK.store(in_use, Ordering::Relaxed);
    in_use
}

/// Returns the peak of the number of bytes in use since the last call of [`reset_peak`].
pub(crate) fn peak() -> usize {
    PEAK.load(Ordering::Relaxed)
}

/// Returns free memory to the system, so that the next measurement includes the time to request new memory,
/// as in a new process.
pub(crate) fn trim() {
    #[cfg(target_env = "gnu")]
    // SAFETY: the function takes a number and does not change memory that is in use.
    unsafe {
        nix::libc::malloc_trim(0);
    }
}

//! The command line program. Its code is in the library of this package.

use std::alloc::{GlobalAlloc, Layout, System};
use std::process::ExitCode;

use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// mimalloc, except for huge blocks. The FUSE server of each disk asks for 16 MiB of zeros, and uses a hundredth of them. mimalloc
/// would write them all, and each later fork would copy their page tables.
struct Allocator;

fn is_huge(bytes: usize) -> bool {
    bytes >= 16 << 20
}

// SAFETY: the size of a block decides which of two correct allocators owns it, and callers pass that size.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller has the same obligations.
        unsafe { if is_huge(layout.size()) { System.alloc(layout) } else { MiMalloc.alloc(layout) } }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as above.
        unsafe {
            if is_huge(layout.size()) { System.alloc_zeroed(layout) } else { MiMalloc.alloc_zeroed(layout) }
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: as above. A block that changes its owner is copied, as in the default of this method.
        unsafe {
            match (is_huge(layout.size()), is_huge(bytes)) {
                (false, false) => MiMalloc.realloc(block, layout, bytes),
                (true, true) => System.realloc(block, layout, bytes),
                _ => {
                    let moved = self.alloc(Layout::from_size_align_unchecked(bytes, layout.align()));
                    if !moved.is_null() {
                        moved.copy_from_nonoverlapping(block, bytes.min(layout.size()));
                        self.dealloc(block, layout);
                    }
                    moved
                }
            }
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe {
            if is_huge(layout.size()) {
                System.dealloc(block, layout)
            } else {
                MiMalloc.dealloc(block, layout)
            }
        }
    }
}

fn main() -> ExitCode {
    harness::cli::main()
}

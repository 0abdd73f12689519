//! The machine code that replaces the clock functions of the vDSO in a hooked process. The code is
//! position-independent, and each [architecture](super::arch) has its own.
//!
//! Each function of the hook reads the clock of the machine and converts the result. The reading and the
//! conversion must happen in the same read section of the sequence lock of the [control page](super::page).
//! If the hook converted a reading with a mapping that is newer than the reading, the clock could go
//! backward. If the clock is not skewed or its id is above 15, the hook returns the reading as it is.
//!
//! While the harness writes to the control page, the hook waits and yields the CPU, because the writer may
//! have been preempted. If the harness is killed during a write, the write never completes. In that case, the
//! hook gives up after a million attempts and returns the real time.

use super::arch;

/// A label in the code of the hook. The harness never calls it.
pub(super) type Label = unsafe extern "C" fn();

unsafe extern "C" {
    fn nemesis_clock_hook_start();
    fn nemesis_clock_hook_end();
}

/// Returns the code for one process. It begins with these addresses in that process: that of the control
/// page, and those of [`arch::ORIGINALS`].
pub(super) fn code(addresses: &[u64]) -> Vec<u8> {
    let length = offset_of(nemesis_clock_hook_end) as usize;
    // SAFETY: the two labels enclose a part of this program's text section, which is readable and never
    // written.
    let mut code =
        unsafe { std::slice::from_raw_parts(nemesis_clock_hook_start as *const u8, length) }.to_vec();
    for (slot, address) in code.as_chunks_mut().0.iter_mut().zip(addresses) {
        *slot = address.to_le_bytes();
    }
    code
}

/// Returns the offset in the code of what replaces this function of the vDSO; `None` if the function stays.
pub(super) fn replacement(function: &str, is_stepped: bool) -> Option<u64> {
    arch::replacement(function, is_stepped).map(offset_of)
}

fn offset_of(label: Label) -> u64 {
    label as *const () as u64 - nemesis_clock_hook_start as *const () as u64
}

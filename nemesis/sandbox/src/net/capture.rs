//! Writes the packets of the nodes to a pcap file, which Wireshark and tcpdump can read.
//!
//! The switch captures each packet on arrival, before it applies any rule. So the file contains packets that
//! a fault dropped, but not the copies that a fault created. Long packets are truncated, and the file size is
//! limited. If the packets of a run do not fit into the file, the file contains only the *first* part of the
//! run. The first part of a run usually explains more than the last part. The file also stays readable when
//! the switch stops writing.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;

/// The maximum number of captured bytes per packet. 512 bytes suffice for all headers and the beginning of
/// the payload.
const SNAP_BYTES: usize = 512;
/// The maximum size of the file, in bytes.
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// The magic number of a pcap file with nanosecond timestamps.
const MAGIC_NANOSECONDS: u32 = 0xa1b2_3c4d;
/// The pcap link type for packets that begin with their IP header.
const LINKTYPE_RAW: u32 = 101;

/// The state of a packet capture.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CaptureState {
    /// The number of packets in the file.
    pub packets: u64,
    /// The number of packets that were not captured because the file was full or an earlier write had failed.
    pub left_out: u64,
    /// The error of the first write that failed, or `None` if no write failed.
    pub error: Option<String>,
}

pub(super) struct Capture<W: Write> {
    out: BufWriter<W>,
    bytes: u64,
    open: bool,
    /// Whether the buffer contains unwritten data.
    pending: bool,
}

impl Capture<File> {
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        Self::new(File::create(path)?)
    }
}

impl<W: Write> Capture<W> {
    fn new(out: W) -> io::Result<Self> {
        let mut header = Vec::with_capacity(24);
        header.extend_from_slice(&MAGIC_NANOSECONDS.to_le_bytes());
        header.extend_from_slice(&2_u16.to_le_bytes());
        header.extend_from_slice(&4_u16.to_le_bytes());
        header.extend_from_slice(&[0; 8]);
        header.extend_from_slice(&(SNAP_BYTES as u32).to_le_bytes());
        header.extend_from_slice(&LINKTYPE_RAW.to_le_bytes());
        let mut out = BufWriter::with_capacity(64 * 1024, out);
        out.write_all(&header)?;
        out.flush()?;
        Ok(Self { out, bytes: header.len() as u64, open: true, pending: false })
    }

    /// Adds a packet, unless the file is full.
    pub(super) fn record(&mut self, packet: &[u8], state: &Mutex<CaptureState>) {
        let kept = &packet[..packet.len().min(SNAP_BYTES)];
        let record_bytes = 16 + kept.len() as u64;
        if self.open && self.bytes + record_bytes > FILE_BYTES_MAX {
            self.open = false;
            tracing::warn!(
                bytes = self.bytes,
                "the packet capture has reached its maximum size; it contains only the first part of the run"
            );
        }
        if !self.open {
            state.lock().left_out += 1;
            return;
        }
        let written = self.write_record(packet.len(), kept);
        self.bytes += record_bytes;
        self.pending = true;
        match written {
            Ok(()) => state.lock().packets += 1,
            Err(error) => self.fail(&error, state),
        }
    }

    /// Writes the buffered data to the file, so that the data is not lost if the harness crashes.
    pub(super) fn flush(&mut self, state: &Mutex<CaptureState>) {
        if !self.pending {
            return;
        }
        self.pending = false;
        if let Err(error) = self.out.flush() {
            self.fail(&error, state);
        }
    }

    fn write_record(&mut self, length: usize, kept: &[u8]) -> io::Result<()> {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO);
        // A pcap file stores the seconds as a 32-bit number, which overflows in 2106.
        let seconds = now.as_secs() as u32;
        for field in [seconds, now.subsec_nanos(), kept.len() as u32, length as u32] {
            self.out.write_all(&field.to_le_bytes())?;
        }
        self.out.write_all(kept)
    }

    /// Stops the capture after an error. The network continues to work, because the capture is only a
    /// debugging aid.
    fn fail(&mut self, error: &io::Error, state: &Mutex<CaptureState>) {
        if self.open {
            tracing::warn!(%error, "failed to write the packet capture; it is incomplete");
            state.lock().error = Some(error.to_string());
        }
        self.open = false;
        self.pending = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A writer that stores only the first bytes that it receives, but counts all bytes.
    struct Counting(Vec<u8>, u64);

    impl Write for Counting {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let kept = bytes.len().min(4096_usize.saturating_sub(self.0.len()));
            self.0.extend_from_slice(&bytes[..kept]);
            self.1 += bytes.len() as u64;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn word(bytes: &[u8], at: usize) -> u32 {
        u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
    }

    #[test]
    fn long_packets_are_truncated_and_their_original_length_is_recorded() {
        let state = Mutex::default();
        let mut capture = Capture::new(Counting(Vec::new(), 0)).expect("memory does not fail");
        capture.record(&[7; 1500], &state);
        capture.record(&[8; 40], &state);
        capture.flush(&state);
        let bytes = &capture.out.get_ref().0;
        assert_eq!((word(bytes, 0), word(bytes, 20)), (MAGIC_NANOSECONDS, LINKTYPE_RAW));
        assert_eq!((word(bytes, 32), word(bytes, 36)), (512, 1500));
        let second = 24 + 16 + 512;
        assert_eq!((word(bytes, second + 8), word(bytes, second + 12)), (40, 40));
        assert_eq!(bytes.len(), second + 16 + 40);
        assert_eq!(*state.lock(), CaptureState { packets: 2, left_out: 0, error: None });
    }

    #[test]
    fn the_file_size_is_limited_and_omitted_packets_are_counted() {
        let state = Mutex::default();
        let mut capture = Capture::new(Counting(Vec::new(), 0)).expect("memory does not fail");
        let fits = (FILE_BYTES_MAX - 24) / (16 + SNAP_BYTES as u64);
        for _ in 0..fits + 10 {
            capture.record(&[1; SNAP_BYTES], &state);
        }
        capture.flush(&state);
        assert_eq!(*state.lock(), CaptureState { packets: fits, left_out: 10, error: None });
        assert!(capture.out.get_ref().1 <= FILE_BYTES_MAX);
    }
}

//! Turns the bytes of a file into text. Every file that a user brings is read through here.
//!
//! A file is in UTF-8, or in UTF-16 with a byte order mark. Invalid bytes are replaced and noted, because
//! only the caller knows whether they matter: in a comment they do not, but two values must never become one.

use std::io::{self, BufRead, BufReader, ErrorKind, Read};

use encoding_rs_io::DecodeReaderBytesBuilder;

/// The maximum size of one event of a history, and of any line that must be read at once.
pub const EVENT_BYTES_MAX: usize = 32 << 20;

/// Reads a text in parts, because it may be larger than the memory.
pub struct TextReader<'a> {
    input: Box<dyn BufRead + 'a>,
    /// The bytes of the last part, whose memory is used again.
    part: Vec<u8>,
    /// The line that the next part begins in.
    line: usize,
    first_invalid_line: Option<usize>,
}

impl<'a> TextReader<'a> {
    /// Creates a reader of these bytes.
    pub fn new(bytes: impl Read + 'a) -> Self {
        let decoded = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(bytes);
        Self { input: Box::new(BufReader::new(decoded)), part: Vec::new(), line: 1, first_invalid_line: None }
    }

    /// Appends about this number of bytes to `text`, and returns whether that was the end of the input.
    ///
    /// # Errors
    ///
    /// Fails if the input cannot be read.
    pub fn append_to(&mut self, text: &mut String, bytes: usize) -> io::Result<bool> {
        let part = &mut self.part;
        part.clear();
        part.shrink_to(bytes.saturating_mul(2));
        self.input.by_ref().take(bytes as u64).read_to_end(part)?;
        // A character has up to three more bytes after its first one.
        for _ in 0..3 {
            let [byte @ 0x80..=0xbf, ..] = *self.input.fill_buf()? else { break };
            part.push(byte);
            self.input.consume(1);
        }

        match str::from_utf8(part) {
            Ok(valid) => text.push_str(valid),
            Err(error) => {
                self.first_invalid_line.get_or_insert(self.line + count_lines(&part[..error.valid_up_to()]));
                text.push_str(&String::from_utf8_lossy(part));
            }
        }
        self.line += count_lines(part);
        Ok(self.input.fill_buf()?.is_empty())
    }

    /// Checks that no bytes were replaced so far.
    ///
    /// # Errors
    ///
    /// The error names the first line with invalid bytes.
    pub fn require_valid(&self) -> io::Result<()> {
        let Some(line) = self.first_invalid_line else { return Ok(()) };
        Err(io::Error::new(ErrorKind::InvalidData, format!("line {line}: not UTF-8 text")))
    }

    /// Returns the whole text.
    ///
    /// # Errors
    ///
    /// Fails if the input cannot be read, or has invalid bytes.
    pub fn read_all(mut self) -> io::Result<String> {
        let mut text = String::new();
        self.append_to(&mut text, usize::MAX)?;
        self.require_valid().map(|()| text)
    }
}

/// Returns the number of line breaks.
pub fn count_lines(bytes: &[u8]) -> usize {
    // Summing in a `u8` lets the compiler use vector instructions.
    let in_chunk =
        |chunk: &[u8]| chunk.iter().fold(0_u8, |sum, byte| sum.wrapping_add((*byte == b'\n').into()));
    bytes.chunks(128).map(|chunk| usize::from(in_chunk(chunk))).sum()
}

/// Describes an event that exceeds [`EVENT_BYTES_MAX`].
pub fn too_long() -> String {
    format!("this event or line is longer than the limit of {} MiB", EVENT_BYTES_MAX >> 20)
}

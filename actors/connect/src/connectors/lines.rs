//! Finds and decodes the lines in a chunk of a text file.
//!
//! Lines are found before they are decoded, so that positions count the file's own bytes in every encoding.

use std::borrow::Cow;
use std::ops::Range;

use bytes::Bytes;
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use odeon_connect_data::Text;

/// The first bytes of files that are not text, and what they are.
const SIGNATURES: &[(&[u8], &str)] = &[
    (b"\x1f\x8b\x08", "compressed with gzip"),
    (b"\x28\xb5\x2f\xfd", "compressed with zstd"),
    (b"\xfd7zXZ\0", "compressed with xz"),
    (b"BZh91AY&SY", "compressed with bzip2"),
    (b"PK\x03\x04", "a ZIP archive or an .xlsx or .ods workbook"),
    (b"\xd0\xcf\x11\xe0", "an .xls workbook"),
    (b"\xff\xfe\0\0", "encoded in UTF-32"),
    (b"\0\0\xfe\xff", "encoded in UTF-32"),
];

/// Returns the encoding that the first bytes of a file show, if any, and the length of its byte order mark.
///
/// # Errors
/// The file is not text in a supported encoding.
pub(super) fn sniff(start: &[u8]) -> Result<Option<(&'static Encoding, usize)>, String> {
    let mut signatures = SIGNATURES.iter();
    if let Some((_, what)) = signatures.find(|(magic, _)| start.starts_with(magic)) {
        return Err(format!("it is {what}; convert it to UTF-8 text"));
    }
    Ok(Encoding::for_bom(start).or(match start {
        [1..=127, 0, 1..=127, 0, ..] => Some((UTF_16LE, 0)),
        [0, 1..=127, 0, 1..=127, ..] => Some((UTF_16BE, 0)),
        _ => None,
    }))
}

/// A line, as offsets into its chunk.
#[derive(Debug, Clone)]
pub(super) struct Line {
    /// The line without its terminator.
    pub(super) text: Range<usize>,
    /// The start of the next line.
    pub(super) next: usize,
}

impl Line {
    pub(super) fn is_terminated(&self) -> bool {
        self.next > self.text.end
    }
}

/// A part of a file that starts at a line. As in Kafka, a line ends with LF, CRLF or CR.
#[derive(Debug, Clone)]
pub(super) struct Lines<'a> {
    pub(super) chunk: &'a Bytes,
    pub(super) encoding: &'static Encoding,
    /// Whether the end of the chunk also ends a line.
    pub(super) is_complete: bool,
    /// Whether a line that is not UTF-8 is read as Windows-1252. The first UTF-8 beyond ASCII turns this off.
    pub(super) may_guess: bool,
    pub(super) has_guessed: bool,
}

impl Lines<'_> {
    /// The size of a code unit in bytes.
    pub(super) fn unit(&self) -> usize {
        if self.encoding == UTF_16LE || self.encoding == UTF_16BE { 2 } else { 1 }
    }

    /// Returns the line that starts at `start`, unless its end has not been written yet.
    pub(super) fn at(&self, start: usize) -> Option<Line> {
        let (length, unit) = (self.chunk.len(), self.unit());
        let is_break = |at: &usize| matches!(self.unit_at(*at), Some(0x0a | 0x0d));
        let end = match unit {
            1 => memchr::memchr2(b'\n', b'\r', &self.chunk[start..]).map(|at| start + at),
            _ => (start..length).step_by(unit).find(is_break),
        };
        let Some(end) = end else {
            let (text, next) = (start..length, length);
            return (self.is_complete && start < length).then_some(Line { text, next });
        };
        let units = match (self.unit_at(end), self.unit_at(end + unit)) {
            (Some(0x0d), Some(0x0a)) => 2,
            (Some(0x0d), None) if !self.is_complete => return None,
            _ => 1,
        };
        Some(Line { text: start..end, next: end + units * unit })
    }

    pub(super) fn unit_at(&self, at: usize) -> Option<u16> {
        if self.unit() == 1 {
            return self.chunk.get(at).map(|byte| u16::from(*byte));
        }
        let pair = *self.chunk.get(at..)?.first_chunk()?;
        Some(if self.encoding == UTF_16LE {
            u16::from_le_bytes(pair)
        } else {
            u16::from_be_bytes(pair)
        })
    }

    /// Returns the text of a line, with U+FFFD in place of bytes that are not valid in the file's encoding.
    pub(super) fn decode_lossy(&self, line: &Line) -> Text {
        let raw = &self.chunk[line.text.clone()];
        Text::from(&*self.encoding.decode_without_bom_handling(raw).0)
    }

    /// Returns the text of a line. UTF-8 is not copied.
    ///
    /// # Errors
    /// The line is not valid in the file's encoding.
    pub(super) fn decode(&mut self, line: &Line) -> Result<Text, String> {
        let raw = &self.chunk[line.text.clone()];
        let mut encoding = self.encoding;
        if encoding == UTF_8 {
            if let Ok(text) = Text::try_from(self.chunk.slice(line.text.clone())) {
                self.may_guess = self.may_guess && raw.is_ascii();
                return Ok(text);
            }
            if self.may_guess && looks_western(raw) {
                (encoding, self.has_guessed) = (WINDOWS_1252, true);
            }
        }
        match encoding.decode_without_bom_handling_and_without_replacement(raw) {
            Some(Cow::Borrowed(text)) => Ok(text.into()),
            Some(Cow::Owned(text)) => Ok(text.into()),
            None => Err(format!(
                "the text is not valid {}; set `encoding` to the file's encoding, such as windows-1252",
                encoding.name()
            )),
        }
    }
}

/// In Western European text, letters beyond ASCII are isolated. Other scripts have long runs of such bytes.
fn looks_western(raw: &[u8]) -> bool {
    raw.split(u8::is_ascii).all(|run| run.len() < 4)
}

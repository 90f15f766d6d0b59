//! Reads lines, an array's elements, or all of standard input or a file, without blocking the runtime's threads.

use std::fmt;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use odeon_kernel::Blocking;
use odeon_record_tools::array::{self, Splitter};

use super::{Failure, text_file, text_stream};

/// The most lines that one read returns.
const BURST: usize = 4096;
/// Bytes that are read ahead.
const BUFFER_BYTES: usize = 256 * 1024;

const LIMIT_HINT: &str = "Use --max-record-bytes to raise the limit.";

/// What takes the place of a line.
pub(super) enum Framing {
    Lines,
    Whole,
    Array(Splitter),
}

/// Where in the input a record is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Line(u64),
    Whole,
    Element { number: u64, line: u64 },
}

impl Place {
    pub(super) fn number(self) -> u64 {
        match self {
            Self::Line(number) | Self::Element { number, .. } => number,
            Self::Whole => 1,
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(line) => write!(out, "line {line}"),
            Self::Whole => out.write_str("the input"),
            Self::Element { number, line } => write!(out, "line {line}, element {number}"),
        }
    }
}

/// A source of lines.
pub(super) struct Lines {
    /// `None` while a read is in flight.
    source: Option<Source>,
    size_bytes: Option<u64>,
}

struct Source {
    reader: BufReader<Box<dyn Read + Send>>,
    framing: Framing,
    longest: usize,
    /// Whether only LF ends a line, and all other bytes belong to it.
    is_raw: bool,
    /// The input, until the first read finds its encoding.
    undecoded: Option<Box<dyn Read + Send>>,
    /// Whether the last line ended in CR, so that an LF may follow that ends no line.
    after_cr: bool,
    number: u64,
    /// The error that followed the lines of the last burst.
    failed: Option<Failure>,
}

/// Lines without their terminators, and whether the input has ended.
pub(super) struct Burst {
    pub(super) lines: Vec<(Place, Vec<u8>)>,
    pub(super) is_last: bool,
}

impl Lines {
    /// Reads standard input, or `file`; lines of more than `longest` bytes are an error. With `is_raw`, the input
    /// is not treated as text.
    pub(super) fn open(file: Option<&Path>, longest: usize, is_raw: bool) -> Result<Self, Failure> {
        let (input, size_bytes) = text_file::open(file.unwrap_or(Path::new("-")))?;
        let source = Source::new(input, longest, is_raw);
        Ok(Self { source: Some(source), size_bytes })
    }

    pub(super) fn framed(self, framing: Framing) -> Self {
        Self { source: self.source.map(|source| Source { framing, ..source }), ..self }
    }

    /// The size of the input, if it is known.
    pub(super) fn size_bytes(&self) -> Option<u64> {
        self.size_bytes
    }

    /// Waits for a line or the end of the input, and returns the lines that are then available.
    ///
    /// Not cancel safe: the source is lost.
    pub(super) async fn next(&mut self) -> Result<Burst, Failure> {
        let Some(mut source) = self.source.take() else {
            return Err(Failure::interrupted());
        };
        let (source, burst) = Blocking::Pool
            .run(move || {
                let burst = source.burst();
                (source, burst)
            })
            .await;
        self.source = Some(source);
        burst
    }
}

impl Source {
    fn new(input: Box<dyn Read + Send>, longest: usize, is_raw: bool) -> Self {
        Self {
            reader: BufReader::new(Box::new(io::empty())),
            framing: Framing::Lines,
            longest,
            is_raw,
            undecoded: Some(input),
            after_cr: false,
            number: 0,
            failed: None,
        }
    }

    /// Returns the lines before an unreadable one first, and its error on the next call.
    fn burst(&mut self) -> Result<Burst, Failure> {
        if let Some(failed) = self.failed.take() {
            return Err(failed);
        }
        let mut lines = Vec::new();
        match self.fill(&mut lines) {
            Err(error) if lines.is_empty() => Err(error),
            Err(error) => {
                self.failed = Some(error);
                Ok(Burst { lines, is_last: false })
            }
            Ok(is_last) => Ok(Burst { lines, is_last }),
        }
    }

    /// Returns whether the input has ended.
    fn fill(&mut self, lines: &mut Vec<(Place, Vec<u8>)>) -> Result<bool, Failure> {
        if let Some(mut input) = self.undecoded.take() {
            if !self.is_raw {
                input = text_stream::decoded(input).map_err(unreadable)?;
            }
            self.reader = BufReader::with_capacity(BUFFER_BYTES, input);
        }
        let splitter = match &mut self.framing {
            Framing::Lines => return self.fill_lines(lines),
            Framing::Whole => {
                lines.push((Place::Whole, self.read_whole()?));
                return Ok(true);
            }
            Framing::Array(splitter) => splitter,
        };
        let buffer = self.reader.fill_buf().map_err(unreadable)?;
        let (count, mut bytes) = (buffer.len(), buffer.iter());
        let split = |byte: &u8| {
            if let Some(element) = splitter.push(*byte)? {
                self.number += 1;
                lines
                    .push((Place::Element { number: self.number, line: splitter.line() }, element));
            }
            Ok(())
        };
        let result = if count > 0 { bytes.try_for_each(split) } else { splitter.finish() };
        self.reader.consume(count);
        result.map(|()| count == 0).map_err(|error| {
            let place = Place::Element { number: self.number + 1, line: splitter.line() };
            let failure = Failure::new(format!("{place}: {error}"));
            if matches!(error, array::Error::TooLong(_)) {
                failure.hint(LIMIT_HINT)
            } else {
                failure
            }
        })
    }

    fn read_whole(&mut self) -> Result<Vec<u8>, Failure> {
        let (mut all, longest) = (Vec::new(), self.longest);
        let mut reader = self.reader.by_ref().take((longest as u64).saturating_add(1));
        if reader.read_to_end(&mut all).map_err(unreadable)? > longest {
            return Err(
                Failure::new(format!("the input is longer than {longest} bytes")).hint(LIMIT_HINT)
            );
        }
        Ok(all)
    }

    fn fill_lines(&mut self, lines: &mut Vec<(Place, Vec<u8>)>) -> Result<bool, Failure> {
        let is_raw = self.is_raw;
        let is_end = |byte: &u8| *byte == b'\n' || *byte == b'\r' && !is_raw;
        let mut line = Vec::new();
        loop {
            // Returns before a read that may block.
            let must_return = !lines.is_empty() && line.is_empty();
            if must_return && (lines.len() >= BURST || self.reader.buffer().is_empty()) {
                return Ok(false);
            }
            let buffer = self.reader.fill_buf().map_err(unreadable)?;
            if buffer.is_empty() {
                lines.extend((!line.is_empty()).then_some((Place::Line(self.number + 1), line)));
                return Ok(true);
            }
            if std::mem::take(&mut self.after_cr) && buffer.starts_with(b"\n") {
                self.reader.consume(1);
                continue;
            }
            let end = buffer.iter().position(is_end);
            if must_return && end.is_none() {
                return Ok(false);
            }
            let (text, rest) = buffer.split_at(end.unwrap_or(buffer.len()));
            if line.len() + text.len() > self.longest {
                let (number, longest) = (self.number + 1, self.longest);
                let message = format!("line {number} is longer than {longest} bytes");
                return Err(Failure::new(message).hint(LIMIT_HINT));
            }
            line.extend_from_slice(text);
            self.after_cr = rest.starts_with(b"\r");
            let count = text.len() + usize::from(end.is_some());
            self.reader.consume(count);
            if end.is_some() {
                self.number += 1;
                lines.push((Place::Line(self.number), std::mem::take(&mut line)));
            }
        }
    }
}

fn unreadable(error: io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::InvalidData => Failure::new(error.to_string())
            .hint("Save it as UTF-8, or use --raw to send its bytes unchanged."),
        _ => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    /// Returns at most `step` bytes from each read, as a pipe may.
    struct Trickle(Cursor<Vec<u8>>, usize);

    impl Read for Trickle {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let count = buffer.len().min(self.1);
            self.0.read(&mut buffer[..count])
        }
    }

    fn source(bytes: &[u8], step: usize, longest: usize, is_raw: bool) -> Source {
        Source::new(Box::new(Trickle(Cursor::new(bytes.to_vec()), step)), longest, is_raw)
    }

    fn all(mut source: Source) -> Result<Vec<Vec<u8>>, Failure> {
        let mut lines = Vec::new();
        loop {
            let burst = source.burst()?;
            lines.extend(burst.lines.into_iter().map(|(_, line)| line));
            if burst.is_last {
                return Ok(lines);
            }
        }
    }

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn line_ends_marks_and_utf16_give_the_same_lines_however_the_bytes_arrive() {
        let windows = "\u{feff}a\r\n\r\né😀\r\n";
        let files = [
            "a\n\né😀".into(),
            "a\r\ré😀\r".into(),
            windows.into(),
            utf16(windows, u16::to_le_bytes),
            utf16(windows, u16::to_be_bytes),
        ];
        for bytes in files {
            for step in 1..=bytes.len() {
                let lines = all(source(&bytes, step, 6, false)).unwrap();
                assert_eq!(lines, ["a", "", "é😀"].map(str::as_bytes), "{bytes:?} by {step}");
            }
        }
    }

    #[test]
    fn raw_input_keeps_every_byte_but_the_line_feeds() {
        let lines = all(source(b"\xff\xfea\r\n\rb", 64, 10, true)).unwrap();
        assert_eq!(lines, [&b"\xff\xfea\r"[..], b"\rb"]);
    }

    #[test]
    fn text_that_cannot_be_decoded_is_named() {
        for (bytes, named) in [
            (&b"a\0b\0\n\0"[..], "without a byte order mark"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
            (b"\xff\xfea\0b", "not valid UTF-16"),
        ] {
            let error = all(source(bytes, 64, 10, false)).unwrap_err();
            assert!(error.to_string().contains(named), "{error}");
        }
    }

    #[test]
    fn a_line_beyond_the_limit_is_an_error_with_its_number() {
        let mut source = source(b"1234\n12345\n", 64, 4, false);
        let burst = source.burst().unwrap();
        assert_eq!((burst.lines, burst.is_last), (vec![(Place::Line(1), b"1234".to_vec())], false));
        let error = source.burst().err().unwrap();
        assert_eq!(error.to_string(), "line 2 is longer than 4 bytes");
    }
}

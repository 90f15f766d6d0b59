//! Reads a stream of text without its byte order mark, and UTF-16 as UTF-8.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use odeon_connect::process::text_file::is_utf32;

type Stream = Box<dyn Read + Send>;

const MARKS: [&[u8]; 5] =
    [b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff", b"\xff\xfe\0\0", b"\0\0\xfe\xff"];

/// Returns the text of a stream. Without a byte order mark, the bytes are passed on unchanged. Blocks until the
/// first bytes arrive.
pub(super) fn decoded(mut stream: Stream) -> io::Result<Stream> {
    let mut start = Vec::new();
    // Reads on only while a mark is incomplete, so that a short line typed at a terminal is not held back.
    let is_incomplete = |start: &[u8]| {
        let mut marks = MARKS.iter();
        marks.any(|mark| mark.len() > start.len() && mark.starts_with(start))
    };
    while is_incomplete(&start) {
        let mut chunk = [0; 64];
        match stream.read(&mut chunk)? {
            0 => return Ok(Box::new(Cursor::new(without_mark(start)))),
            count => start.extend(chunk.iter().take(count)),
        }
    }
    if is_utf32(&start) {
        return Err(invalid("the input is UTF-32 text"));
    }
    if looks_like_utf16(&start) {
        return Err(invalid("the input looks like UTF-16 text without a byte order mark"));
    }
    let encoding = Encoding::for_bom(&start).map_or(UTF_8, |(encoding, _)| encoding);
    let stream: Stream = Box::new(Cursor::new(without_mark(start)).chain(stream));
    if encoding == UTF_8 {
        return Ok(stream);
    }
    Ok(Box::new(Utf16 {
        stream: BufReader::with_capacity(64 << 10, stream),
        decoder: Some(encoding.new_decoder_without_bom_handling()),
        decoded: Cursor::default(),
        is_malformed: false,
    }))
}

fn without_mark(mut start: Vec<u8>) -> Vec<u8> {
    start.split_off(Encoding::for_bom(&start).map_or(0, |(_, length)| length))
}

/// Whether the first characters are ASCII text, each with a zero byte on the same side.
fn looks_like_utf16(start: &[u8]) -> bool {
    let is_text = |byte: u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    let units = || start.as_chunks::<2>().0.iter().take(4);
    start.len() >= 4
        && (units().all(|[low, high]| is_text(*low) && *high == 0)
            || units().all(|[high, low]| is_text(*low) && *high == 0))
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

struct Utf16 {
    stream: BufReader<Stream>,
    /// `None` after the end of the stream, or after a malformed character.
    decoder: Option<Decoder>,
    decoded: Cursor<Vec<u8>>,
    is_malformed: bool,
}

impl Read for Utf16 {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.decoded.fill_buf()?.is_empty() {
            let Some(decoder) = &mut self.decoder else {
                return match self.is_malformed {
                    true => {
                        Err(invalid("the input starts as UTF-16 text, but is not valid UTF-16"))
                    }
                    false => Ok(0),
                };
            };
            let bytes = self.stream.fill_buf()?;
            let is_last = bytes.is_empty();
            // A unit of two bytes becomes three at most; the rest is for a character left from the last read.
            let mut text = String::with_capacity(bytes.len() * 2 + 16);
            let (result, count) =
                decoder.decode_to_string_without_replacement(bytes, &mut text, is_last);
            self.stream.consume(count);
            self.decoded = Cursor::new(text.into_bytes());
            self.is_malformed = matches!(result, DecoderResult::Malformed(..));
            if is_last || self.is_malformed {
                self.decoder = None;
            }
        }
        self.decoded.read(buffer)
    }
}

//! Finds a text in any case: in the bytes, with JSON's escapes resolved, and in JSON as a page indents it.

use memchr::memchr;
use memchr::memmem::Finder;
use serde::de::IgnoredAny;

#[derive(Debug)]
pub(super) struct Text {
    whole: Needle,
    /// For a text with white space: its longest word, which no layout changes, and the text with single spaces.
    spaced: Option<(Needle, Needle)>,
    buffers: [Vec<u8>; 2],
}

impl Text {
    pub(super) fn new(text: &str) -> Self {
        let mut spaced = Vec::new();
        text.bytes().for_each(|byte| push(&mut spaced, byte));
        let words = text.split(|one: char| one.is_ascii_whitespace() || "{}[],:".contains(one));
        let word = words.max_by_key(|word| word.len()).unwrap_or_default();
        Self {
            whole: Needle::new(text.as_bytes()),
            spaced: spaced
                .contains(&b' ')
                .then(|| (Needle::new(word.as_bytes()), Needle::new(&spaced))),
            buffers: Default::default(),
        }
    }

    pub(super) fn is_in(&mut self, data: &[u8]) -> bool {
        let buffers = &mut self.buffers;
        let Some((word, spaced)) = &self.spaced else {
            return self.whole.is_in(data, buffers);
        };
        word.is_in(data, buffers)
            && (self.whole.is_in(data, buffers)
                || matches!(data.trim_ascii_start().first(), Some(b'{' | b'['))
                    && spaced.is_in(&indented(data), buffers)
                    && serde_json::from_slice::<IgnoredAny>(data).is_ok())
    }
}

/// A text whose case is folded.
#[derive(Debug)]
struct Needle(Finder<'static>);

impl Needle {
    fn new(text: &[u8]) -> Self {
        Self(Finder::new(fold(text, &mut Vec::new())).into_owned())
    }

    fn is_in(&self, data: &[u8], [folded, plain]: &mut [Vec<u8>; 2]) -> bool {
        self.0.find(fold(data, folded)).is_some()
            || memchr(b'\\', data).is_some()
                && self.0.find(fold(unescape(data, plain), folded)).is_some()
    }
}

/// Gives all cases of a text the same bytes. Bytes that are not UTF-8 stay as they are.
fn fold<'a>(data: &[u8], out: &'a mut Vec<u8>) -> &'a [u8] {
    out.clear();
    if data.is_ascii() {
        out.extend_from_slice(data);
    } else {
        for chunk in data.utf8_chunks() {
            let mut rest = chunk.valid();
            while let Some(at) = rest.bytes().position(|byte| !byte.is_ascii()) {
                out.extend_from_slice(&rest.as_bytes()[..at]);
                let mut characters = rest[at..].chars();
                // Only İ has a lower case of two characters. The upper case then unites ß with ss, and ς with σ.
                let lower = characters.next().and_then(|one| one.to_lowercase().next());
                for upper in lower.into_iter().flat_map(char::to_uppercase) {
                    out.extend_from_slice(upper.encode_utf8(&mut [0; 4]).as_bytes());
                }
                rest = characters.as_str();
            }
            out.extend_from_slice(rest.as_bytes());
            out.extend_from_slice(chunk.invalid());
        }
    }
    out.make_ascii_uppercase();
    out
}

/// Resolves JSON's escapes, wherever they are: JSON is often only a part of a log line.
fn unescape<'a>(mut data: &[u8], out: &'a mut Vec<u8>) -> &'a [u8] {
    out.clear();
    while let Some(at) = memchr(b'\\', data) {
        let (character, length) = escaped(&data[at..]).unwrap_or(('\\', 1));
        out.extend_from_slice(&data[..at]);
        out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        data = &data[at + length..];
    }
    out.extend_from_slice(data);
    out
}

/// The character of the escape at the start of `data`, and the escape's length.
fn escaped(data: &[u8]) -> Option<(char, usize)> {
    let unit = |escape: &[u8; 6]| {
        let mut digits = escape.strip_prefix(b"\\u")?.iter();
        digits.try_fold(0, |unit: u16, digit| {
            Some((unit << 4) | char::from(*digit).to_digit(16)? as u16)
        })
    };
    let character = match *data.get(1)? {
        byte @ (b'"' | b'\\' | b'/') => char::from(byte),
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        _ => {
            let units = data.as_chunks::<6>().0.iter().map_while(unit);
            let character = char::decode_utf16(units).next()?.ok()?;
            return Some((character, 6 * character.len_utf16()));
        }
    };
    Some((character, 2))
}

/// Appends a byte, but only one space for a run of white space.
fn push(text: &mut Vec<u8>, byte: u8) {
    if !byte.is_ascii_whitespace() {
        text.push(byte);
    } else if text.last() != Some(&b' ') {
        text.push(b' ');
    }
}

/// JSON in the layout of a page, with one space for each run of white space.
fn indented(json: &[u8]) -> Vec<u8> {
    let (mut out, mut previous) = (Vec::with_capacity(json.len() + json.len() / 4), 0);
    let (mut is_in_string, mut is_escaped) = (false, false);
    for &byte in json {
        if is_in_string {
            is_in_string = is_escaped || byte != b'"';
            is_escaped = !is_escaped && byte == b'\\';
        } else if byte.is_ascii_whitespace() {
            continue;
        } else {
            let (opens, closes) = (matches!(previous, b'{' | b'['), matches!(byte, b'}' | b']'));
            if opens != closes || matches!(previous, b',' | b':') {
                out.push(b' ');
            }
            (previous, is_in_string) = (byte, byte == b'"');
        }
        push(&mut out, byte);
    }
    out
}

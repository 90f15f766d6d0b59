//! MySQL's character sets.
//!
//! Text must decode to what `SELECT` returns. The server's mappings differ from the standard ones and between
//! versions, so only Unicode and `latin1` are built in. For any other set, the server converts each character once.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use encoding_rs::{Encoding, GB18030, UTF_16BE, UTF_16LE, WINDOWS_1252};
use odeon_connect::Result;

use crate::connection::quote;
use crate::protocol::Client;
use crate::reader::malformed;

/// How a character set's bytes become Unicode.
#[derive(Debug, Clone)]
pub(crate) enum Charset {
    Utf8,
    Utf32,
    Standard(&'static Encoding),
    Mapped(Arc<Mapping>),
}

impl Charset {
    /// Whether these bytes are their own UTF-8 form, if they are valid.
    pub(crate) fn is_utf8(&self, bytes: &[u8]) -> bool {
        match self {
            Self::Utf8 => true,
            Self::Utf32 => false,
            Self::Standard(encoding) => encoding.is_ascii_compatible() && bytes.is_ascii(),
            Self::Mapped(mapping) => mapping.extends_ascii && bytes.is_ascii(),
        }
    }

    /// Decodes text. Invalid Unicode becomes U+FFFD, and an unmapped character becomes `?`, as in the server.
    pub(crate) fn decode<'a>(&self, bytes: &'a [u8]) -> Cow<'a, str> {
        match self {
            Self::Utf8 => String::from_utf8_lossy(bytes),
            Self::Utf32 => {
                let codes = bytes.as_chunks().0.iter().map(|code| u32::from_be_bytes(*code));
                codes
                    .map(|code| char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER))
                    .collect()
            }
            Self::Standard(encoding) => encoding.decode_without_bom_handling(bytes).0,
            Self::Mapped(mapping) => mapping.decode(bytes).into(),
        }
    }
}

/// Whether the same bytes are the same text in both sets.
pub(crate) fn same_encoding(a: &str, b: &str) -> bool {
    a == b || (a.starts_with("utf8") && b.starts_with("utf8"))
}

/// The most bytes that a character takes.
pub(crate) fn max_bytes(charset: &str) -> u32 {
    match charset {
        "utf8mb4" | "utf16" | "utf16le" | "utf32" | "gb18030" => 4,
        "utf8mb3" | "ujis" | "eucjpms" => 3,
        "ucs2" | "big5" | "sjis" | "cp932" | "euckr" | "gb2312" | "gbk" => 2,
        _ => 1,
    }
}

/// The server's conversion of one character set.
#[derive(Debug)]
pub(crate) struct Mapping {
    /// By a character's bytes, as a big-endian number.
    characters: HashMap<u32, char>,
    max_bytes: usize,
    extends_ascii: bool,
}

impl Mapping {
    fn new(charset: &str, characters: HashMap<u32, char>) -> Self {
        Self {
            extends_ascii: ('\0'..='\x7f')
                .all(|ascii| characters.get(&ascii.into()) == Some(&ascii)),
            max_bytes: max_bytes(charset) as usize,
            characters,
        }
    }

    fn decode(&self, mut bytes: &[u8]) -> String {
        let mut text = String::with_capacity(bytes.len());
        while !bytes.is_empty() {
            let (character, length) = self.first(bytes);
            text.push(character);
            bytes = &bytes[length..];
        }
        text
    }

    /// The first character and its length.
    fn first(&self, bytes: &[u8]) -> (char, usize) {
        let mut code = 0;
        for (length, byte) in (1..=self.max_bytes).zip(bytes) {
            code = code << 8 | u32::from(*byte);
            if let Some(character) = self.characters.get(&code) {
                return (*character, length);
            }
        }
        match bytes {
            // GB 18030 maps the characters beyond U+FFFF by a formula.
            [0x81..=0xfe, 0x30..=0x39, 0x81..=0xfe, 0x30..=0x39, ..] if self.max_bytes == 4 => {
                let text = GB18030.decode_without_bom_handling_and_without_replacement(&bytes[..4]);
                (text.and_then(|text| text.chars().next()).unwrap_or('?'), 4)
            }
            _ => ('?', 1),
        }
    }
}

/// The character sets of one server.
#[derive(Debug, Default)]
pub(crate) struct Charsets {
    /// The character set of each collation id.
    pub(crate) collations: HashMap<u16, String>,
    mappings: HashMap<String, Arc<Mapping>>,
}

impl Charsets {
    pub(crate) fn of_collation(&self, id: u16) -> Option<&str> {
        self.collations.get(&id).map(String::as_str)
    }

    /// `None` for a set that needs [`Self::load`] first.
    pub(crate) fn named(&self, name: &str) -> Option<Charset> {
        Some(match name {
            "utf8mb4" | "utf8mb3" | "utf8" | "binary" => Charset::Utf8,
            "utf32" => Charset::Utf32,
            "ucs2" | "utf16" => Charset::Standard(UTF_16BE),
            "utf16le" => Charset::Standard(UTF_16LE),
            "latin1" => Charset::Standard(WINDOWS_1252),
            _ => Charset::Mapped(Arc::clone(self.mappings.get(name)?)),
        })
    }

    /// Reads a set's mapping from the server.
    pub(crate) async fn load(&mut self, client: &mut Client, name: &str) -> Result<()> {
        let mut forms = vec![vec![0..=0xff]];
        let width = max_bytes(name);
        forms.extend((width > 1).then(|| vec![0x81..=0xfe, 0x40..=0xfe]));
        forms.extend((width == 3).then(|| vec![0x8f..=0x8f, 0xa1..=0xfe, 0xa1..=0xfe]));
        forms
            .extend((width == 4).then(|| vec![0x81..=0x84, 0x30..=0x39, 0x81..=0xfe, 0x30..=0x39]));
        let mut characters = HashMap::new();
        for form in forms {
            for row in client.query(&conversions(name, &form)).await? {
                let code = u32::from_str_radix(row.get(0), 16)
                    .map_err(|_| malformed("a character has no code"))?;
                characters.extend(row.get(1).parse::<char>().map(|character| (code, character)));
            }
        }
        self.mappings.insert(name.to_owned(), Arc::new(Mapping::new(name, characters)));
        Ok(())
    }
}

/// A query for the code and the Unicode form of each character whose bytes are in these ranges.
fn conversions(charset: &str, form: &[RangeInclusive<u8>]) -> String {
    let (mut bytes, mut tables) = (Vec::new(), Vec::new());
    for (index, range) in form.iter().enumerate() {
        let values: Vec<_> = range.clone().map(|byte| format!("SELECT {byte} n")).collect();
        tables.push(format!("({}) b{index}", values.join(" UNION ALL ")));
        bytes.push(format!("b{index}.n"));
    }
    let code = format!("CHAR({})", bytes.join(", "));
    // The conversion changes a code that is not valid in the set.
    let text = format!("CONVERT({code} USING {})", quote(charset));
    format!(
        "SELECT HEX({code}), CONVERT({text} USING utf8mb4) FROM {} WHERE HEX({text}) = HEX({code})",
        tables.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mapping_decodes_characters_of_every_length_and_marks_the_others() {
        let mapping =
            Mapping::new("gb18030", [(0x61, 'a'), (0xd6d0, '中'), (0x8130_8130, '\u{80}')].into());
        let bytes = b"a\xd6\xd0\x81\x30\x81\x30\x94\x39\xfc\x36\x85\x30\x81\x30\xd6";
        assert_eq!(mapping.decode(bytes), "a中\u{80}😀??");
    }
}

//! MySQL's character sets.

use std::borrow::Cow;
use std::collections::HashMap;

use encoding_rs::Encoding;

/// How a character set's bytes become Unicode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Charset {
    Utf8,
    Utf32,
    Other(&'static Encoding),
}

impl Charset {
    /// `None` for the few sets without a decoder, such as `dec8` and `cp850`.
    pub(crate) fn named(name: &str) -> Option<Self> {
        let label = match name {
            "utf8mb4" | "utf8mb3" | "utf8" | "ascii" | "binary" => return Some(Self::Utf8),
            "utf32" => return Some(Self::Utf32),
            "ucs2" | "utf16" => "utf-16be",
            "utf16le" => "utf-16le",
            "latin7" => "iso-8859-13",
            "koi8r" => "koi8-r",
            "koi8u" => "koi8-u",
            "tis620" => "tis-620",
            "macroman" => "macintosh",
            "cp932" => "sjis",
            "ujis" | "eucjpms" => "euc-jp",
            "euckr" => "euc-kr",
            // These names are also labels of the Encoding Standard, where `latin1` is Windows-1252, as in MySQL.
            "latin1" | "latin2" | "latin5" | "greek" | "hebrew" | "cp866" | "cp1250" | "cp1251"
            | "cp1256" | "cp1257" | "sjis" | "big5" | "gb2312" | "gbk" | "gb18030" => name,
            _ => return None,
        };
        Encoding::for_label(label.as_bytes()).map(Self::Other)
    }

    /// Whether bytes below 128 are ASCII characters.
    pub(crate) fn extends_ascii(self) -> bool {
        match self {
            Self::Other(encoding) => encoding.is_ascii_compatible(),
            own => own == Self::Utf8,
        }
    }

    /// Decodes text. An invalid sequence becomes U+FFFD.
    pub(crate) fn decode(self, bytes: &[u8]) -> Cow<'_, str> {
        match self {
            Self::Utf8 => String::from_utf8_lossy(bytes),
            Self::Utf32 => {
                let codes = bytes
                    .as_chunks()
                    .0
                    .iter()
                    .map(|code| u32::from_be_bytes(*code));
                codes
                    .map(|code| char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER))
                    .collect()
            }
            Self::Other(encoding) => encoding.decode_without_bom_handling(bytes).0,
        }
    }
}

/// The character set of each collation id, as the server lists them.
#[derive(Debug, Default)]
pub(crate) struct Collations(pub(crate) HashMap<u16, String>);

impl Collations {
    pub(crate) fn charset(&self, id: u16) -> Option<&str> {
        self.0.get(&id).map(String::as_str)
    }
}

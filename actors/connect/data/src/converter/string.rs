//! `StringConverter`: text in one of Java's standard character sets.

use std::sync::Arc;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::java::text;
use crate::{ConfigError, Converter, Data, DataError, Factory, Schema, Text, Type, Value};

const DOCUMENTATION: &str = "Text. Other values are written as Java prints them, such as `Struct{id=1}`. \
    Bytes that are not valid in the encoding are read as a bytes value, and a bytes value is written unchanged.";

#[derive(Deserialize, JsonSchema)]
struct Settings {
    /// The character set: `UTF-8`, `ISO-8859-1`, `US-ASCII`, `UTF-16`, `UTF-16BE` or `UTF-16LE`.
    #[serde(default = "utf8")]
    converter_encoding: String,
}

fn utf8() -> String {
    "UTF-8".into()
}

#[derive(Clone, Copy, PartialEq)]
enum Encoding {
    Utf8,
    /// One byte for each character, up to this one.
    SingleByte(char),
    /// Big-endian, unless a byte order mark says otherwise.
    Utf16,
    Utf16Be,
    Utf16Le,
}

pub(super) fn factory() -> Factory<dyn Converter> {
    let class = "org.apache.kafka.connect.storage.StringConverter";
    Factory::<dyn Converter>::new(class, DOCUMENTATION, |settings: Settings| {
        let name = settings.converter_encoding;
        let encoding = match &*name.to_ascii_uppercase().replace(['-', '_'], "") {
            "UTF8" => Encoding::Utf8,
            "ISO88591" | "LATIN1" => Encoding::SingleByte('\u{ff}'),
            "USASCII" | "ASCII" => Encoding::SingleByte('\u{7f}'),
            "UTF16" => Encoding::Utf16,
            "UTF16BE" => Encoding::Utf16Be,
            "UTF16LE" => Encoding::Utf16Le,
            _ => {
                let expected =
                    "expected one of UTF-8, ISO-8859-1, US-ASCII, UTF-16, UTF-16BE, UTF-16LE";
                return Err(vec![ConfigError::invalid("converter.encoding", &name, expected)]);
            }
        };
        Ok(Box::new(StringConverter { encoding, schema: Arc::new(Schema::string().optional()) }))
    })
}

struct StringConverter {
    encoding: Encoding,
    schema: Arc<Schema>,
}

impl Converter for StringConverter {
    fn encode(&mut self, _: &str, data: &Data) -> Result<Option<Bytes>, DataError> {
        match &data.value {
            Value::Null => Ok(None),
            Value::Bytes(bytes) => Ok(Some(bytes.clone())),
            Value::String(text) => self.encoding.encode(text).map(Some),
            other => {
                let mut text = String::new();
                text::write_object(other, &mut text);
                self.encoding.encode(&text.into()).map(Some)
            }
        }
    }

    fn decode(&mut self, _: &str, bytes: Option<Bytes>) -> Result<Data, DataError> {
        Ok(match bytes.map(|bytes| self.encoding.decode(&bytes).ok_or(bytes)).transpose() {
            Ok(text) => Data::new(Arc::clone(&self.schema), text),
            Err(bytes) => Data::new(Schema::shared(&Type::Bytes, true), bytes),
        })
    }
}

impl Encoding {
    fn encode(self, text: &Text) -> Result<Bytes, DataError> {
        Ok(match self {
            Self::Utf8 => text.as_bytes().clone(),
            Self::SingleByte(last) if text.chars().any(|character| character > last) => {
                return Err(DataError::new(
                    "the text has a character that converter.encoding cannot represent",
                ));
            }
            Self::SingleByte(_) => text.chars().map(|character| character as u8).collect(),
            Self::Utf16Le => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            Self::Utf16 | Self::Utf16Be => {
                let mark = (self == Self::Utf16 && !text.is_empty()).then_some(0xfeff);
                mark.into_iter().chain(text.encode_utf16()).flat_map(u16::to_be_bytes).collect()
            }
        })
    }

    fn decode(self, bytes: &Bytes) -> Option<Text> {
        let (bytes, unit): (_, fn([u8; 2]) -> u16) = match (self, &bytes[..]) {
            (Self::Utf8, _) => return Text::try_from(bytes.clone()).ok(),
            (Self::SingleByte(last), bytes) => {
                let characters =
                    bytes.iter().map(|byte| Some(char::from(*byte)).filter(|found| *found <= last));
                return characters.collect::<Option<String>>().map(Text::from);
            }
            (Self::Utf16, [0xff, 0xfe, bytes @ ..]) | (Self::Utf16Le, bytes) => {
                (bytes, u16::from_le_bytes)
            }
            (Self::Utf16, [0xfe, 0xff, bytes @ ..]) | (_, bytes) => (bytes, u16::from_be_bytes),
        };
        let (units, []) = bytes.as_chunks() else {
            return None;
        };
        char::decode_utf16(units.iter().copied().map(unit))
            .collect::<Result<String, _>>()
            .ok()
            .map(Text::from)
    }
}

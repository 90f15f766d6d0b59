//! The names of topics, schemas and fields.

use crate::config::NameAdjustment;

pub(crate) const MAX_TOPIC_BYTES: usize = 249;

pub(crate) fn is_topic_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '_' | '-')
}

/// Replaces what a topic's name cannot contain. With `escapes`, such a character or an underscore becomes its code.
pub(crate) fn topic(name: &str, escapes: bool) -> String {
    let mut topic = if escapes {
        escape(name, |_, character| character != '_' && is_topic_character(character))
    } else {
        replace(name, is_topic_character)
    };
    topic.truncate(MAX_TOPIC_BYTES);
    topic
}

/// Writes an underscore for each UTF-16 code unit of a character that is not allowed, as Java code does.
fn replace(name: &str, is_allowed: impl Fn(char) -> bool) -> String {
    let replaced = name.chars().flat_map(|character| {
        let kept = if is_allowed(character) { character } else { '_' };
        std::iter::repeat_n(kept, character.len_utf16())
    });
    replaced.collect()
}

/// Writes `_u` and the code of each UTF-16 code unit that is not allowed. Debezium pads only codes below 256.
fn escape(name: &str, is_allowed: impl Fn(usize, char) -> bool) -> String {
    let units = name.encode_utf16().enumerate();
    let escaped = units.map(|(at, unit)| match u8::try_from(unit).map(char::from) {
        Ok(kept) if is_allowed(at, kept) => kept.into(),
        Ok(_) => format!("_u00{unit:x}"),
        Err(_) => format!("_u{unit:x}"),
    });
    escaped.collect()
}

impl NameAdjustment {
    /// Adjusts a name without dots.
    pub(crate) fn field(self, name: &str) -> String {
        let adjusted = match self {
            Self::None => return name.to_owned(),
            Self::Avro => replace(name, |character| character.is_ascii_alphanumeric()),
            Self::AvroUnicode => escape(name, |at, character| {
                character.is_ascii_alphabetic() || at > 0 && character.is_ascii_digit()
            }),
        };
        match adjusted.starts_with(|first: char| first.is_ascii_digit()) {
            true => format!("_{adjusted}"),
            false => adjusted,
        }
    }

    /// Adjusts each part of a dotted name.
    pub(crate) fn schema(self, name: &str) -> String {
        let parts: Vec<_> = name.split('.').map(|part| self.field(part)).collect();
        parts.join(".")
    }
}

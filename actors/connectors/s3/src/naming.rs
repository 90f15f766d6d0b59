//! The keys of objects: `TOPICS_DIR/TOPIC/PATH/TOPIC+PARTITION+OFFSET.ENDING`.

use std::fmt::Write;

use odeon_connect::{ConfigError, TopicPartition};

use crate::config::S3Config;

/// The limit of S3.
const MAX_KEY_BYTES: usize = 1024;
/// The limit of stores that keep objects in a file system, such as MinIO.
const MAX_SEGMENT_BYTES: usize = 255;
/// The most digits of an offset, padded or not.
const MAX_OFFSET_DIGITS: usize = 20;

pub(crate) struct Naming {
    /// Empty, or ends with a slash.
    prefix: String,
    delimiter: String,
    pad_width: usize,
}

impl Naming {
    pub(crate) fn new(config: &S3Config) -> Result<Self, ConfigError> {
        let prefix = match config.topics_dir.trim_matches('/') {
            "" => String::new(),
            directory => format!("{}/", configured_path("topics.dir", directory)?),
        };
        Ok(Self {
            prefix,
            delimiter: configured_text("file.delim", &config.file_delim)?.to_owned(),
            pad_width: config.filename_offset_zero_pad_width.into(),
        })
    }

    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Appends the directory of a topic, with its last slash. A transform may have made any text the topic.
    pub(crate) fn push_topic(&self, out: &mut String, topic: &str) {
        out.push_str(&self.prefix);
        match topic {
            "." | ".." => out.push_str(&topic.replace('.', "%2E")),
            _ => push_escaped(out, topic),
        }
        out.push('/');
    }

    /// The key of an object without its ending.
    ///
    /// The name has the topic that was consumed, so that topics which a transform merges cannot collide.
    pub(crate) fn stem(&self, directory: &str, source: &TopicPartition, offset: i64) -> String {
        let (delimiter, width) = (&self.delimiter, self.pad_width);
        format!(
            "{directory}/{}{delimiter}{}{delimiter}{offset:0width$}",
            source.topic, source.partition
        )
    }

    /// Checks that the store can hold the objects of a directory, whatever their offsets.
    pub(crate) fn check(
        &self,
        directory: &str,
        source: &TopicPartition,
        ending: &str,
    ) -> Result<(), String> {
        let (topic, delimiter) = (&source.topic, &self.delimiter);
        let offset = "0".repeat(MAX_OFFSET_DIGITS);
        let key = format!(
            "{directory}/{topic}{delimiter}{}{delimiter}{offset}{ending}",
            source.partition
        );
        check_path(&key).map_err(|reason| format!("the key of its object is invalid: {reason}"))
    }
}

/// Appends text from a record so that it stays within one directory's name. Hive and Spark decode the escapes.
pub(crate) fn push_escaped(out: &mut String, text: &str) {
    for character in text.chars() {
        if character.is_control() || matches!(character, '/' | '\\' | '%' | '=') {
            for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                let _ = write!(out, "%{byte:02X}");
            }
        } else {
            out.push(character);
        }
    }
}

pub(crate) fn check_path(path: &str) -> Result<(), String> {
    if path.len() > MAX_KEY_BYTES {
        Err(format!("a key may have at most {MAX_KEY_BYTES} bytes"))
    } else if path.split('/').any(|segment| segment.len() > MAX_SEGMENT_BYTES) {
        Err(format!("a name between slashes may have at most {MAX_SEGMENT_BYTES} bytes"))
    } else if path.split('/').any(|segment| matches!(segment.trim(), "" | "." | "..")) {
        Err("a name between slashes must not be empty, . or ..".to_owned())
    } else if path.contains(|character: char| character.is_control() || character == '\\') {
        Err("a key must not contain control characters or backslashes".to_owned())
    } else {
        Ok(())
    }
}

/// Checks one or more directories from the configuration.
pub(crate) fn configured_path<'a>(key: &str, path: &'a str) -> Result<&'a str, ConfigError> {
    check_path(path).map_err(|reason| ConfigError::invalid(key, path, reason))?;
    Ok(path)
}

/// Checks a part of an object's name from the configuration.
pub(crate) fn configured_text<'a>(key: &str, text: &'a str) -> Result<&'a str, ConfigError> {
    match text.len() > 32 || text.contains(|it: char| it.is_control() || matches!(it, '/' | '\\')) {
        true => Err(ConfigError::invalid(key, text, "expected at most 32 bytes, without slashes")),
        false => Ok(text),
    }
}

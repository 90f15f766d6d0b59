//! Kafka's `FileStreamSourceConnector`: sends the lines of one file as strings.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};

use odeon_connect_data::ConfigError;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::file_source::fingerprint::Fingerprint;
use super::lines;
use super::output::{Output, check_topic};
use super::parser::{self, CHUNK_BYTES, Cursor, End, Format, Parser};
use crate::access::Access;
use crate::api::{ConnectError, Position, Result, Source, SourceBatch, TaskContext};

const UNFINISHED_LINE: &str = "waiting for the newline of the file's last line; append one, or use FileSource with \
    complete.after.ms";

/// Sends each line of one file as a string, and follows the file as it grows. For files that are rotated, use
/// `FileSource`.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct FileStreamSourceConfig {
    /// The file to read, within `odeon.connect.file.dirs`; a relative path starts at the first of those directories.
    /// If it does not exist, the task waits for it. Unlike in Kafka, there is no default of standard input.
    #[schemars(length(min = 1))]
    file: String,
    /// The topic to write to.
    topic: String,
    /// The most records in a batch. By default a batch has up to 1 MiB of text.
    #[schemars(range(min = 1))]
    batch_size: Option<i32>,
    /// The encoding of a file without a byte order mark, such as `windows-1252`. The default is UTF-8. Bytes that
    /// are not valid in it are sent as U+FFFD.
    encoding: Option<String>,
    /// The longest line, in bytes. A longer line is rejected, and follows `errors.tolerance`.
    #[serde(default = "parser::default_max_line_bytes")]
    #[schemars(range(min = 1, max = 16_777_216))]
    max_line_bytes: u32,
}

#[derive(Debug)]
pub(crate) struct FileStreamSource {
    task: TaskContext,
    name: String,
    parser: Parser,
    output: Output,
    file: Option<File>,
    cursor: Cursor,
    /// That of the bytes before the cursor. It is empty for a position from Kafka or the offsets API.
    fingerprint: Fingerprint,
    /// The length of the file when its rest was last found to be an unfinished line.
    stalled_at: Option<u64>,
    /// The size of the next read. A small `batch.size` uses only the start of a chunk.
    read_bytes: usize,
    has_warned: bool,
}

/// Checks the key `file` of both FileStream connectors.
pub(super) fn check_file(file: &str, access: &Access) -> Result<(), ConfigError> {
    if fs::metadata(access.check("file", file)?).is_ok_and(|it| !it.is_file()) {
        let reason = "expected a regular file, not a directory, pipe or device";
        return Err(ConfigError::invalid("file", file, reason));
    }
    Ok(())
}

impl Source for FileStreamSource {
    const NAME: &'static str = "org.apache.kafka.connect.file.FileStreamSourceConnector";
    const HOST_BOUND: bool = true;
    type Config = FileStreamSourceConfig;

    fn topics(config: &Self::Config) -> Vec<&str> {
        vec![&config.topic]
    }

    fn validate(config: &Self::Config, access: &Access) -> Result<(), ConfigError> {
        check_file(&config.file, access)?;
        parser::encoding(config.encoding.as_deref())?;
        check_topic("topic", &config.topic)
    }

    async fn open(config: Self::Config, task: &TaskContext) -> Result<Self> {
        task.access().create_allowed_dir(&config.file)?;
        let (mut cursor, mut fingerprint) = (Cursor::default(), Fingerprint::default());
        let stored = task.position(&json!({ "filename": config.file }));
        if let Some(offset) = stored.filter(|offset| !offset.is_null()) {
            cursor.position = offset["position"].as_u64().ok_or_else(|| {
                ConnectError::fatal(format!(
                    "the stored offset {offset} is invalid: expected {{\"position\": BYTES}}"
                ))
            })?;
            cursor.skipping = offset["skipping"] == true;
            if let Some(text) = offset[Position::CONTENT_KEY].as_str() {
                let invalid = |error| {
                    ConnectError::fatal(format!("the stored offset {offset} is invalid: {error}"))
                };
                fingerprint = serde_json::from_str(text).map_err(invalid)?;
            }
        }
        let encoding = parser::encoding(config.encoding.as_deref());
        Ok(Self {
            task: task.clone(),
            name: config.file,
            parser: Parser {
                format: Format::LossyLines,
                encoding: encoding.map_err(ConnectError::fatal)?,
                max_line_bytes: config.max_line_bytes as usize,
            },
            output: Output::new(&config.topic, config.batch_size.map(|it| it as usize)),
            file: None,
            cursor,
            fingerprint,
            stalled_at: None,
            read_bytes: CHUNK_BYTES,
            has_warned: false,
        })
    }

    async fn poll(&mut self) -> Result<SourceBatch> {
        let before = (self.cursor.position, self.fingerprint);
        let Some(file) = self.file.take().map_or_else(|| self.open_file(), |it| Ok(Some(it)))?
        else {
            self.report_wait(true, false);
            return Ok(SourceBatch::new());
        };
        // The successor is examined first: once it has data, the writer has finished the open file.
        let successor = fs::metadata(self.task.access().absolute(&self.name));
        let is_missing = matches!(&successor, Err(it) if it.kind() == ErrorKind::NotFound);
        let metadata = file.metadata()?;
        let is_replaced = successor.is_ok_and(|it| {
            it.len() > 0 && (it.dev(), it.ino()) != (metadata.dev(), metadata.ino())
        });
        let length = metadata.len();
        let is_truncated = length < self.cursor.position || !self.fingerprint.holds(&file)?;
        if is_truncated || (is_replaced && length == self.cursor.position) {
            tracing::warn!(
                file = self.name,
                position = self.cursor.position,
                "the source file was truncated or replaced; reading it from the start"
            );
            (self.cursor, self.stalled_at) = (Cursor::default(), None);
            self.fingerprint = Fingerprint::default();
        } else {
            if is_replaced || self.stalled_at != Some(length) {
                self.read(&file, length, is_replaced)?;
            }
            if self.cursor.position != before.0 || self.fingerprint == Fingerprint::default() {
                let next = Fingerprint::of(&file, self.cursor.position)?;
                // If the file was overwritten during the read, the next poll starts again.
                if let Some(next) = next
                    && self.fingerprint.holds(&file)?
                {
                    self.fingerprint = next;
                }
            }
            self.file = Some(file);
        }
        self.report_wait(is_missing, self.stalled_at == Some(length));
        let lossy = std::mem::take(&mut self.output.lossy_lines);
        if lossy > 0 && self.task.count_event("lines with invalid bytes", lossy) == lossy {
            tracing::warn!(
                file = self.name,
                "the source file has bytes that are not valid in its encoding, which are sent as U+FFFD; \
                 set `encoding` to the file's encoding"
            );
        }
        let mut batch = self.output.take();
        if (self.cursor.position, self.fingerprint) != before {
            batch.set_position(json!({ "filename": self.name }), self.offset());
        }
        batch.set_lag(length.saturating_sub(self.cursor.position));
        Ok(batch)
    }
}

impl FileStreamSource {
    fn report_wait(&self, is_missing: bool, is_unfinished: bool) {
        let path = is_missing.then(|| self.task.access().absolute(&self.name));
        let text = path.map(|path| format!("waiting for the file {}", path.display()));
        let text = text.or_else(|| is_unfinished.then(|| UNFINISHED_LINE.to_owned()));
        self.task.set_progress(text.unwrap_or_default());
    }

    fn open_file(&mut self) -> Result<Option<File>> {
        let file = match self.task.access().open(&self.name) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    let file = self.task.access().absolute(&self.name);
                    tracing::warn!(?file, "the source file does not exist; waiting for it");
                }
                return Ok(None);
            }
            file => file?,
        };
        // Kafka's position has no room for the encoding.
        if let Ok(Some((encoding, mark))) = lines::sniff(&read_at(&file, 0, 4)?)
            && (mark > 0 || self.parser.encoding.is_none())
        {
            self.cursor.encoding = Some(encoding.name().into());
        }
        Ok(Some(file))
    }

    fn read(&mut self, file: &File, length: u64, is_complete: bool) -> Result<()> {
        let window = self.parser.window();
        while self.cursor.position < length && !self.output.is_full() {
            let start = self.cursor.position;
            let size = (length - start).min(self.read_bytes as u64) as usize;
            let chunk = read_at(file, start, size)?.into();
            let is_last = start + size as u64 == length;
            let end = match is_last && is_complete {
                true => End::Complete,
                false => End::Open,
            };
            let (name, cursor) = (&self.name, &mut self.cursor);
            let parsed = self.parser.parse(name, cursor, &chunk, end, &mut self.output);
            parsed
                .map_err(|reason| ConnectError::fatal(format!("cannot read {name:?}: {reason}")))?;
            let used = (self.cursor.position - start) as usize;
            if used == 0 && !self.output.is_full() {
                if is_last || size >= window {
                    self.stalled_at = Some(length);
                    break;
                }
                self.read_bytes = window;
            } else {
                self.read_bytes = (used * 2).clamp(4096, CHUNK_BYTES);
            }
        }
        Ok(())
    }

    fn offset(&self) -> Json {
        let mut offset = json!({ "position": self.cursor.position });
        if self.cursor.skipping {
            offset["skipping"] = true.into();
        }
        // Kafka Connect allows no nested values in an offset.
        offset[Position::CONTENT_KEY] = json!(self.fingerprint).to_string().into();
        offset
    }
}

/// Reads `size` bytes at `start`, or fewer if the file ends before.
pub(super) fn read_at(file: &File, start: u64, size: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; size];
    let mut filled = 0;
    while filled < size {
        match file.read_at(&mut bytes[filled..], start + filled as u64) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    bytes.truncate(filled);
    Ok(bytes)
}

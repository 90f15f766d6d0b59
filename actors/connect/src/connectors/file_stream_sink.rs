//! Kafka's `FileStreamSinkConnector`: appends each record's value to a file as a line.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;
use std::sync::Arc;

use odeon_connect_data::ConfigError;
use schemars::JsonSchema;
use serde::Deserialize;

use super::file_stream_source::check_file;
use crate::access::Access;
use crate::api::{ConnectError, Offsets, Result, Sink, SinkRecord, TaskContext};

/// Appends the value of each record to a file, one line a record. Strings and bytes are written as they are, and
/// other values as JSON. Delivery is at-least-once.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct FileStreamSinkConfig {
    /// The file to append to, within `odeon.connect.file.dirs`; a relative path starts at the first of those
    /// directories. The file is created if it does not exist. Unlike in Kafka, there is no default of standard output.
    #[schemars(length(min = 1))]
    file: String,
}

#[derive(Debug)]
pub(crate) struct FileStreamSink {
    access: Arc<Access>,
    path: PathBuf,
    file: File,
    buffer: Vec<u8>,
}

impl Sink for FileStreamSink {
    const NAME: &'static str = "org.apache.kafka.connect.file.FileStreamSinkConnector";
    // A second task could append to a line that the first one left torn.
    const MAX_TASKS: u32 = 1;
    const HOST_BOUND: bool = true;
    type Config = FileStreamSinkConfig;

    fn validate(config: &Self::Config, access: &Access) -> Result<(), ConfigError> {
        check_file(&config.file, access)
    }

    async fn open(config: Self::Config, task: &TaskContext) -> Result<Self> {
        let access = Arc::clone(task.access());
        let path = access.absolute(config.file);
        let file = open(&access, &path)?;
        let buffer = Vec::new();
        Ok(Self { access, path, file, buffer })
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        self.buffer.clear();
        for record in records {
            match record.value.value.as_bytes() {
                Some(bytes) => self.buffer.extend_from_slice(bytes),
                None => serde_json::to_writer(&mut self.buffer, &record.value.value)?,
            }
            self.buffer.push(b'\n');
        }
        self.follow_rotation()
            .and_then(|()| self.file.write_all(&self.buffer))
            .map_err(|error| self.failed(&error))
    }

    async fn flush(&mut self, offsets: Offsets) -> Result<Offsets> {
        self.file.sync_data().map_err(|error| self.failed(&error))?;
        Ok(offsets)
    }
}

impl FileStreamSink {
    /// Opens the path again if the file has been renamed or deleted.
    fn follow_rotation(&mut self) -> io::Result<()> {
        let open_file = self.file.metadata()?;
        let is_same = |it: fs::Metadata| (it.dev(), it.ino()) == (open_file.dev(), open_file.ino());
        if !fs::metadata(&self.path).is_ok_and(is_same) {
            self.file.sync_data()?;
            self.file = open(&self.access, &self.path)?;
        }
        Ok(())
    }

    fn failed(&self, error: &io::Error) -> ConnectError {
        ConnectError::retriable(format!("cannot write to {:?}: {error}", self.path))
    }
}

fn open(access: &Access, path: &std::path::Path) -> io::Result<File> {
    let mut file = access.append(path)?;
    let mut last = *b"\n";
    match file.metadata()?.len().checked_sub(1) {
        Some(at) => file.read_exact_at(&mut last, at)?,
        // A new file survives a power loss only once its directory is synced.
        None => File::open(access.resolve(path)?.with_file_name("."))?.sync_all()?,
    }
    // The unfinished line may be someone else's text, so it is ended rather than removed.
    if last != *b"\n" {
        file.write_all(b"\n")?;
    }
    Ok(file)
}

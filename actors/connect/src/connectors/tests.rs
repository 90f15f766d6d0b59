//! Tests that drive the connectors through their traits, on real files.

mod csv_detection;
mod file_source;
mod file_stream;
mod formats;
mod json;
mod rotation_model;
mod singer;

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::FutureExt;
use odeon_connect_data::{Config, Properties, config};
use tempfile::TempDir;

use super::FileSource;
use crate::access::Access;
use crate::api::{Position, Source, SourceBatch, TaskContext};

type Settings<'a> = &'a [(&'a str, &'a str)];

/// An allowed directory, and what a worker would have committed for one connector.
struct Fixture {
    dir: TempDir,
    access: Arc<Access>,
    positions: BTreeMap<String, Position>,
    /// The key and the value of each committed record.
    records: Vec<(String, String)>,
    rejections: Vec<String>,
}

fn parse<C: Config>(settings: Settings<'_>) -> C {
    let pairs = settings.iter().map(|(key, value)| (key.to_string(), value.to_string()));
    config::parse(&pairs.collect::<Properties>()).unwrap()
}

impl Fixture {
    /// The directory `data` in it is forbidden, and the file `tap` is an allowed program.
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let programs = BTreeMap::from([("tap".into(), dir.path().join("tap"))]);
        let access = Access::new(vec![dir.path().into()], vec![dir.path().join("data")], programs);
        Self {
            dir,
            access: Arc::new(access),
            positions: BTreeMap::new(),
            records: Vec::new(),
            rejections: Vec::new(),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn append(&self, name: &str, bytes: impl AsRef<[u8]>) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let file = OpenOptions::new().append(true).create(true).open(path);
        file.unwrap().write_all(bytes.as_ref()).unwrap();
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    fn context(&self) -> TaskContext {
        TaskContext::new("test", 0, 1)
            .with_access(Arc::clone(&self.access))
            .with_positions(self.positions.values().cloned().collect())
    }

    fn open<S: Source>(&self, settings: Settings<'_>) -> S {
        let config = parse(settings);
        S::validate(&config, &self.access).unwrap();
        S::open(config, &self.context()).now_or_never().unwrap().unwrap()
    }

    /// Opens a `FileSource` that scans at every poll.
    fn file_source(&self, settings: Settings<'_>) -> FileSource {
        let defaults = [("path", "*.log"), ("topic", "t"), ("poll.interval.ms", "0")];
        self.open(&[&defaults, settings].concat())
    }

    fn commit(&mut self, batch: &SourceBatch) {
        let records = batch.records();
        self.records.extend(records.map(|it| (it.key.to_string(), it.value.to_string())));
        self.rejections.extend(batch.rejected().map(|(_, reason)| reason.to_owned()));
        for position in batch.positions() {
            let key = position.partition.to_string();
            match position.offset.is_null() {
                true => self.positions.remove(&key),
                false => self.positions.insert(key, position.clone()),
            };
        }
    }

    /// Polls and commits until three polls in a row are empty. Returns the new values.
    fn drain(&mut self, source: &mut impl Source) -> Vec<String> {
        let (before, mut empty) = (self.records.len(), 0);
        while empty < 3 {
            let batch = poll(source);
            empty = if batch.is_empty() { empty + 1 } else { 0 };
            self.commit(&batch);
        }
        let new = self.records[before..].iter();
        new.map(|(_, value)| value.clone()).collect()
    }

    /// Opens a `FileSource` at the committed positions, drains it and drops it.
    fn run(&mut self, settings: Settings<'_>) -> Vec<String> {
        let mut source = self.file_source(settings);
        self.drain(&mut source)
    }
}

/// Polls a source that does not wait.
fn poll(source: &mut impl Source) -> SourceBatch {
    source.poll().now_or_never().unwrap().unwrap()
}

const NONE: [&str; 0] = [];

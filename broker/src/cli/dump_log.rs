//! `odeon dump-log`: prints the contents of log files, and the faults in them. It prints no password.
//!
//! Lines have the field names of Kafka's own tool, so that scripts for that tool work with this one.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use clap::Args;
use odeon_actors::{group, transaction};
use odeon_kernel::disk::Disk;
use odeon_kernel::{RealDisk, SharedDisk};
use odeon_log::{Dumped, JournalView, LogError, dump, parse_dir_name};
use odeon_records::{BatchHeader, ControlRecord, Limits, RecordView, records};
use serde_json::json;

use super::Failure;
use super::output::{self, Output};
use super::printable::printable_json;

mod fields;
mod piped;

use fields::{Fields, batch_fields, entry_fields, timestamp_name};

const DUMP_HELP: &str = "\
Examples:
  odeon dump-log odeon-data/orders-0
  odeon dump-log --deep odeon-data/orders-0/00000000000000000000.log
  odeon dump-log --offsets-decoder odeon-data/__consumer_offsets-3
  odeon dump-log --quiet odeon-data/orders-*

Reads segments (.log), indexes, producer snapshots, leader-epoch-checkpoint, partition.metadata and
the checkpoints of a log directory. It changes nothing, so the node can be running. Exit code 1
means that a fault was found.

Segments include the newest records of a running or killed node, which may be only in the journal
of their log directory.";

#[derive(Debug, Args)]
#[command(after_help = DUMP_HELP)]
pub(super) struct DumpLogArgs {
    /// Log files, partition directories or log directories. A pipe without a file extension, or `-`, is read as a
    /// segment.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Also decode, verify and print the records of each batch.
    #[arg(long)]
    deep: bool,
    /// Decode and print records of __consumer_offsets.
    #[arg(long)]
    offsets_decoder: bool,
    /// Decode and print records of __transaction_state.
    #[arg(long)]
    transaction_log_decoder: bool,
    /// Print only the faults that are found.
    #[arg(long, short = 'q')]
    quiet: bool,
    /// Print each line as a JSON object, whose `type` is file, batch, record, entry or fault.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &DumpLogArgs) -> Result<(), Failure> {
    let disk: SharedDisk = Arc::new(RealDisk);
    let mut printer = Printer {
        args,
        out: Output::new(),
        file: String::new(),
        files: 0,
        faults: 0,
        failed: None,
    };
    let mut journal = None;
    for path in &with_partitions(&args.files)? {
        let (disk, path) = match piped::load(path)? {
            Some(copy) => copy,
            None => (with_journal(&disk, path, &mut journal, &mut printer)?, path.clone()),
        };
        // Both callbacks print.
        let shared = std::cell::RefCell::new(&mut printer);
        let read = dump(&disk, &path, &mut |file| shared.borrow_mut().begin(file), &mut |dumped| {
            shared.borrow_mut().show(&dumped)
        });
        if let Err(error) = read {
            printer.out.flush()?;
            return Err(Failure::new(error.to_string()));
        }
        if let Some(failure) = printer.failed.take() {
            return Err(failure);
        }
    }
    printer.out.flush()?;
    let (faults, files) = (printer.faults, printer.files);
    if faults == 0 {
        return Ok(());
    }
    Err(Failure::new(format!(
        "{} in {}",
        output::count(faults, "fault"),
        output::count(files, "file")
    )))
}

/// Returns `paths`, with the partition directories of each log directory before it. The metadata log has a format of
/// its own, and is left out.
fn with_partitions(paths: &[PathBuf]) -> Result<Vec<PathBuf>, Failure> {
    let mut all = Vec::new();
    for path in paths {
        if path.is_dir() {
            let entries = RealDisk.read_dir(path).map_err(|error| {
                Failure::new(format!("cannot list {}: {error}", path.display()))
            })?;
            let partitions = entries.iter().filter(|entry| {
                parse_dir_name(&entry.name).is_some_and(|one| &*one.topic != "__cluster_metadata")
            });
            all.extend(partitions.map(|entry| path.join(&entry.name)).filter(|path| path.is_dir()));
        }
        all.push(path.clone());
    }
    Ok(all)
}

/// Returns a disk on which the segments at `path` include their journal. `last` caches one log directory's journal.
fn with_journal(
    disk: &SharedDisk,
    path: &Path,
    last: &mut Option<(PathBuf, JournalView)>,
    printer: &mut Printer<'_>,
) -> Result<SharedDisk, Failure> {
    let failed = |error: LogError| Failure::new(error.to_string());
    let mut folder = std::path::absolute(path)?;
    if !folder.is_dir() {
        folder.pop();
    }
    let root = folder.parent().unwrap_or(&folder);
    let journal = match last.take() {
        Some((known, journal)) if known == root => journal,
        _ => {
            let mut journal = JournalView::read(disk, root);
            if journal.as_ref().is_ok_and(JournalView::is_damaged) {
                // A running node may have written during the read.
                journal = JournalView::read(disk, root);
            }
            printer.file = root.display().to_string();
            let journal = journal.unwrap_or_else(|error| {
                printer.fault(&format!("only the segments are read, without the journal: {error}"));
                JournalView::default()
            });
            if journal.is_damaged() {
                printer.fault("the journal is damaged, so the newest records may be missing");
            }
            journal
        }
    };
    let (_, journal) = last.insert((root.to_owned(), journal));
    journal.overlay(disk, &folder).map_err(failed)
}

struct Printer<'a> {
    args: &'a DumpLogArgs,
    out: Output,
    file: String,
    files: u64,
    faults: u64,
    failed: Option<Failure>,
}

impl Printer<'_> {
    fn begin(&mut self, file: &Path) {
        self.files += 1;
        self.file = file.display().to_string();
        if !self.args.quiet {
            self.line(&match self.args.json {
                true => printable_json(&json!({"type": "file", "file": self.file})),
                false => format!("Dumping {}", self.file),
            });
        }
    }

    fn fields(&mut self, kind: &str, fields: Fields) {
        self.line(&match (self.args.json, kind) {
            (true, _) => {
                printable_json(&fields.into_iter().chain([("type", kind.into())]).collect())
            }
            (false, "record") => format!("| {}", fields::text(&fields)),
            (false, _) => fields::text(&fields),
        });
    }

    #[expect(clippy::disallowed_methods, reason = "a visitor cannot end the reading of a file")]
    fn line(&mut self, text: &str) {
        let written = self.out.write(format!("{}\n", super::printable::printable(text)).as_bytes());
        if let Err(failure) = written {
            self.failed.get_or_insert(failure);
        }
        if self.out.is_closed() {
            // The reader, such as `head`, has closed the pipe. Exiting is safe, because no file is open for writing.
            std::process::exit(i32::from(self.faults > 0));
        }
    }

    fn fault(&mut self, what: &str) {
        self.faults += 1;
        self.line(&match self.args.json {
            true => printable_json(&json!({"type": "fault", "file": self.file, "message": what})),
            false => format!("FAULT {}: {what}", self.file),
        });
    }

    fn show(&mut self, dumped: &Dumped) {
        match dumped {
            Dumped::Fault(what) => self.fault(what),
            Dumped::Batch { position, header, bytes } => {
                if !self.args.quiet {
                    self.fields("batch", batch_fields(*position, header));
                }
                let decodes = self.args.offsets_decoder || self.args.transaction_log_decoder;
                if self.args.deep || decodes {
                    self.records(header, bytes);
                }
            }
            _ if self.args.quiet => {}
            other => self.fields("entry", entry_fields(other)),
        }
    }

    fn records(&mut self, header: &BatchHeader, bytes: &Bytes) {
        for (index, record) in (0..).zip(records(bytes, Limits::default())) {
            match record {
                Ok(record) if !self.args.quiet => {
                    self.fields("record", self.record_fields(header, &record, index));
                }
                Ok(_) => {}
                Err(error) => {
                    let base = header.base_offset;
                    self.fault(&format!(
                        "cannot read the records of the batch at offset {base}: {error}"
                    ));
                }
            }
        }
    }

    fn record_fields(&self, header: &BatchHeader, record: &RecordView, index: i32) -> Fields {
        let size = |bytes: &Option<Bytes>| bytes.as_ref().map_or(-1, |bytes| bytes.len() as i64);
        let mut fields: Fields = vec![
            ("offset", record.offset.into()),
            (timestamp_name(header), record.timestamp.into()),
            ("keySize", size(&record.key).into()),
            ("valueSize", size(&record.value).into()),
        ];
        if header.base_sequence >= 0 {
            let delta = i32::try_from(record.offset - header.base_offset).unwrap_or(index);
            let sequence = header.base_sequence.wrapping_add(delta) & i32::MAX;
            fields.push(("sequence", sequence.into()));
        }
        let names = record.headers.iter();
        let names = names.map(|header| String::from_utf8_lossy(&header.key));
        fields.push(("headerKeys", names.collect()));
        if header.is_control() {
            let control = ControlRecord::parse(record.key.as_deref(), record.value.as_deref());
            let shown = control.map_or_else(|error| error.to_string(), |it| format!("{it:?}"));
            fields.push(("control", shown.into()));
            return fields;
        }
        let words = record.key.as_ref().and_then(|key| {
            let value = record.value.as_ref();
            if self.args.offsets_decoder {
                Some(group::describe_record(key, value))
            } else if self.args.transaction_log_decoder {
                Some(transaction::describe_record(key, value))
            } else {
                None
            }
        });
        if let Some(words) = words {
            let words = match words {
                Ok(Some(words)) => words,
                Ok(None) => "unknown record type".to_owned(),
                Err(error) => format!("cannot decode the record: {error}"),
            };
            fields.push(("decoded", words.into()));
            return fields;
        }
        if self.file.contains("__cluster_metadata-") {
            // Kafka's metadata records hold SCRAM keys and passwords.
            fields.push(("payload", "[hidden]".into()));
            return fields;
        }
        let mut record = record.clone();
        odeon_console::hide_secrets(&mut record);
        for (name, bytes) in [("key", &record.key), ("payload", &record.value)] {
            if let Some(bytes) = bytes {
                fields.push((name, String::from_utf8_lossy(bytes).into()));
            }
        }
        fields
    }
}

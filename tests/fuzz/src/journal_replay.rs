//! A log directory with arbitrary journal files. Loading it never panics and writes only to existing segments, and
//! a second start finds the same log without the journal.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use arbitrary::Arbitrary;
use crc_fast::crc32_iscsi as crc32c;
use odeon_kernel::Rng;
use odeon_kernel::disk::{Disk, OpenMode};
use odeon_kernel::sim::{SimClock, SimDisk};
use odeon_log::{Lease, LogConfig, LogManager, ManagerConfig, Origin};
use odeon_model::{TopicPartition, Uuid};
use odeon_records::{BatchBuilder, PreparedBatch};

const DIR: &str = "/data";
const TOPIC_ID: Uuid = Uuid([7; 16]);

#[derive(Debug, Arbitrary)]
pub(crate) struct Input {
    files: [Vec<Piece>; 2],
    fences: Option<Vec<u8>>,
}

/// A part of a journal file. All but `Raw` get valid checksums.
#[derive(Debug, Arbitrary)]
enum Piece {
    Raw(Vec<u8>),
    Header {
        first_sequence: i64,
    },
    Body(Vec<u8>),
    /// An entry for the log that exists. Without `bytes`, it has a valid batch at `offset`.
    Entry {
        sequence: i64,
        position: u32,
        offset: u8,
        bytes: Option<Vec<u8>>,
    },
}

impl Piece {
    fn encode(&self) -> Vec<u8> {
        let frame = |body: &[u8]| {
            let (length, crc) = (body.len() as u32, crc32c(body));
            [&length.to_be_bytes(), &crc.to_be_bytes(), body].concat()
        };
        match self {
            Self::Raw(bytes) => bytes.clone(),
            Self::Header { first_sequence } => {
                // Version 1, and a salt of 0.
                let header =
                    [&b"ODEONJNL\0\0\0\x01\0\0\0\0"[..], &first_sequence.to_be_bytes()].concat();
                [&header[..], &crc32c(&header).to_be_bytes()].concat()
            }
            Self::Body(body) => frame(body),
            Self::Entry { sequence, position, offset, bytes } => {
                let offset = i64::from(*offset);
                let valid = || batch(offset).to_bytes().to_vec();
                let fields = [
                    &sequence.to_be_bytes()[..],
                    &TOPIC_ID.0,
                    // Partition 0, and the segment at offset 0.
                    &[0; 12],
                    &position.to_be_bytes(),
                    &(offset + 1).to_be_bytes(),
                    b"\x06orders",
                    &bytes.clone().unwrap_or_else(valid),
                ];
                frame(&fields.concat())
            }
        }
    }
}

fn batch(offset: i64) -> PreparedBatch {
    let mut builder = BatchBuilder::new();
    builder.push(1_000, None, Some(b"value"), &[]).expect("it is small");
    let bytes = builder.build().expect("it has a record");
    let mut batch = PreparedBatch::from_trusted(bytes.into()).expect("it is complete");
    batch.set_base_offset(offset);
    batch
}

fn load(disk: &SimDisk) -> odeon_log::Result<LogManager> {
    let config = ManagerConfig {
        dirs: vec![PathBuf::from(DIR)],
        node_id: 1,
        cluster_id: Some("cluster".to_owned()),
        defaults: LogConfig::default(),
        max_open_files: 100,
        recovery_threads: 1,
        sync_later_bytes: u64::MAX,
        journal_bytes: 1 << 20,
    };
    let (clock, rng) = (Arc::new(SimClock::new(1_000)), Arc::new(Rng::from_seed(1)));
    let manager = LogManager::open(config, Arc::new(disk.clone()), clock, rng)?;
    manager.load_all().map(|_| manager)
}

/// A directory with one log of one record.
static DISK: LazyLock<SimDisk> = LazyLock::new(|| {
    let disk = SimDisk::new(Arc::new(SimClock::new(1_000)));
    let fill = || {
        let manager = load(&disk)?;
        let log =
            manager.create(&TopicPartition::new("orders", 0), TOPIC_ID, LogConfig::default())?;
        let mut writer = log.take_lease(Lease { leader_epoch: 1, incarnation: 0 })?;
        writer.stage(batch(0), Origin::Client)?;
        writer.write()?;
        log.close()
    };
    fill().expect("the disk works");
    disk.kill_process();
    disk
});

fn write(disk: &SimDisk, name: &str, bytes: &[u8]) {
    let file = disk.open(&Path::new(DIR).join(name), OpenMode::Create);
    let written = file.and_then(|file| file.write_all_at(&[IoSlice::new(bytes)], 0));
    written.expect("the disk works");
}

fn ends(manager: LogManager) -> Vec<i64> {
    manager.logs().iter().map(|log| log.view().log_end()).collect()
}

pub(crate) fn check(input: Input) {
    let disk = DISK.fork();
    for (index, pieces) in input.files.iter().enumerate() {
        let bytes: Vec<u8> = pieces.iter().flat_map(Piece::encode).collect();
        write(&disk, &format!("odeon-journal-{index}"), &bytes);
    }
    if let Some(fences) = &input.fences {
        write(&disk, "odeon-journal-fences", fences);
    }
    let Ok(replayed) = load(&disk).map(ends) else {
        return;
    };
    let entries = disk.read_dir(Path::new(DIR)).expect("the disk works");
    assert_eq!(entries.iter().filter(|entry| entry.is_dir).count(), 1);
    assert!(
        !entries
            .iter()
            .any(|entry| entry.name.starts_with("odeon-journal")
                && !entry.name.ends_with(".damaged"))
    );
    disk.power_cut_losing_all();
    assert_eq!(load(&disk).map(ends).ok(), Some(replayed));
}

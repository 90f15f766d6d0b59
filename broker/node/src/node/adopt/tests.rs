//! Kafka's metadata log, and the settings that follow from it.

use std::path::Path;
use std::sync::Arc;

use odeon_kernel::sim::{DiskFault, DiskOp, SimDisk};
use odeon_kernel::{MemoryDisk, OpenMode, Rng, Seams, SharedDisk};
use odeon_log::LogSource;
use odeon_metadata::MetadataRecord;
use odeon_model::Uuid;
use odeon_model::config::{BrokerLayers, ConfigMap};
use odeon_records::BatchBuilder;
use odeon_schema::metadata::{
    AbortTransactionRecord, BeginTransactionRecord, ConfigRecord, EndTransactionRecord,
    RemoveTopicRecord, TopicRecord,
};

use super::configs::{Candidate, SourceCluster, TopicSettings};
use super::kafka_log::{BadBatch, read_batch};

const ID: Uuid = Uuid([1; 16]);
const LOG: &str = "/k/__cluster_metadata-0/00000000000000000000.log";
const DAY_MS: i64 = 86_400_000;

fn topic(topic_id: Uuid) -> MetadataRecord {
    let name = "orders".to_owned();
    TopicRecord { name, topic_id, ..Default::default() }.into()
}

/// A setting of the topic `orders`, of a broker, or of all brokers. A key alone deletes it.
fn config(resource: &str, setting: &str) -> MetadataRecord {
    let mut parts = setting.split('=').map(str::to_owned);
    let record = ConfigRecord {
        resource_type: if resource == "orders" { 2 } else { 4 },
        resource_name: resource.to_owned(),
        name: parts.next().unwrap(),
        value: parts.next(),
        ..Default::default()
    };
    record.into()
}

fn batch(offset: i64, value: &[u8], is_control: bool) -> Vec<u8> {
    let mut builder = BatchBuilder::new().base_offset(offset).control(is_control);
    builder.push(0, None, Some(value), &[]).unwrap();
    builder.build().unwrap()
}

fn batches(base: i64, records: &[MetadataRecord]) -> Vec<u8> {
    let each = (base..).zip(records);
    each.flat_map(|(offset, record)| batch(offset, &record.encode().unwrap(), false)).collect()
}

fn map(text: &str) -> ConfigMap {
    odeon_model::parse_properties(&text.replace(' ', "\n")).unwrap()
}

/// An import of `orders` from broker 1.
#[derive(Default)]
struct Import<'a> {
    kafka_config: Option<&'a str>,
    node_config: &'a str,
    given: &'a str,
    age_ms: i64,
    has_gaps: bool,
}

impl Import<'_> {
    fn of_files(&self, files: &[(&str, Vec<u8>)]) -> TopicSettings {
        let disk: SharedDisk = Arc::new(MemoryDisk::new(Seams::real().clock, 1 << 20));
        let common = [
            ("/k/meta.properties", b"version=1\nnode.id=1\n".to_vec()),
            ("/k/orders-0/partition.metadata", format!("version: 0\ntopic_id: {ID}").into_bytes()),
        ];
        for (path, bytes) in files.iter().chain(&common) {
            disk.create_dir_all(Path::new(path).parent().unwrap()).unwrap();
            disk.write_atomic(path.as_ref(), bytes).unwrap();
        }
        let cluster = SourceCluster::read(&disk, ["/k".into()].into(), self.kafka_config.map(map));
        let topic = Candidate {
            sources: &LogSource::find(&disk, "/k/orders-0".as_ref()).unwrap(),
            given: &map(self.given).into_iter().collect::<Vec<_>>(),
            age_ms: self.age_ms,
            has_gaps: self.has_gaps,
        };
        cluster.settings(topic, BrokerLayers::of_statics(&map(self.node_config)))
    }

    fn of_log(&self, configs: &[(&str, &str)]) -> TopicSettings {
        let configs = configs.iter().map(|(resource, setting)| config(resource, setting));
        let records: Vec<_> = [topic(ID)].into_iter().chain(configs).collect();
        self.of_files(&[(LOG, batches(0, &records))])
    }
}

#[test]
fn the_log_is_replayed_with_deletions_transactions_and_unknown_records() {
    let topic_id = Uuid([2; 16]);
    let records = [
        topic(topic_id),
        config("orders", "segment.ms=1"),
        RemoveTopicRecord { topic_id, ..Default::default() }.into(),
        topic(ID),
        config("orders", "flush.ms=2"),
        config("orders", "flush.ms"),
        BeginTransactionRecord::default().into(),
        config("orders", "retention.bytes=3"),
        AbortTransactionRecord::default().into(),
        BeginTransactionRecord::default().into(),
        config("orders", "retention.ms=4"),
        EndTransactionRecord::default().into(),
        BeginTransactionRecord::default().into(),
        config("orders", "retention.ms=5"),
    ];
    let (unknown, torn) = (batch(14, &[1, 99, 7, 0], false), batch(15, &[0; 40], false));
    let log = [&batches(0, &records), &unknown, &torn[..70]].concat();
    let settings = Import::default().of_files(&[(LOG, log)]);
    assert_eq!((settings.configs, settings.notes), (map("retention.ms=4"), Vec::new()));
}

#[test]
fn the_newest_snapshot_replaces_the_records_before_its_offset() {
    let state = batches(1, &[topic(ID), config("orders", "retention.ms=1")]);
    let snapshot = [batch(0, b"", true), state, batch(3, b"", true)].concat();
    let log = batches(
        8,
        &[
            config("orders", "flush.ms=9"),
            config("orders", "retention.ms=9"),
            config("orders", "segment.ms=2"),
        ],
    );
    let segment = ("/k/__cluster_metadata-0/00000000000000000008.log", log);
    let files = [
        ("/k/__cluster_metadata-0/00000000000000000005-0000000001.checkpoint", vec![1; 99]),
        ("/k/__cluster_metadata-0/00000000000000000010-0000000001.checkpoint", snapshot),
        segment.clone(),
    ];
    assert_eq!(Import::default().of_files(&files).configs, map("retention.ms=1 segment.ms=2"));
    let without = Import::default().of_files(&[segment]);
    assert!(without.notes[0].contains("from offset 0 on are missing"), "{without:?}");
}

#[test]
fn a_topic_overrides_its_broker_which_overrides_the_cluster_and_the_file() {
    let import = Import {
        kafka_config: Some("log.retention.hours=1 log.roll.hours=2 num.partitions=3"),
        given: "delete.retention.ms=8",
        ..Import::default()
    };
    let settings = import.of_log(&[
        ("", "log.retention.ms=1"),
        ("", "log.retention.bytes=2"),
        ("", "log.cleanup.policy=compact"),
        ("", "min.insync.replicas=2"),
        ("1", "log.retention.ms=3"),
        ("2", "log.retention.ms=4"),
        ("orders", "retention.bytes=5"),
        ("orders", "delete.retention.ms=6"),
    ]);
    let expected = "cleanup.policy=compact delete.retention.ms=8 retention.bytes=5 retention.ms=3 segment.ms=7200000";
    assert_eq!(settings.configs, map(expected));
}

#[test]
fn a_setting_that_cannot_be_used_is_named_and_the_others_survive() {
    let dropped = [
        "leader.replication.throttled.replicas=0:1",
        "message.format.version=2.8",
        "remote.storage.enable=true",
    ];
    let mut configs: Vec<_> = dropped.iter().map(|setting| ("orders", *setting)).collect();
    configs.push(("orders", "retention.ms=1"));
    let settings = Import::default().of_log(&configs);
    assert_eq!(settings.configs, map("retention.ms=1"));
    let named: Vec<_> = settings.notes.iter().map(|note| note.split(' ').next().unwrap()).collect();
    assert_eq!(named, dropped);
}

#[test]
fn the_defaults_of_this_node_never_delete_what_kafka_kept() {
    let cases = [
        (DAY_MS, false, "", ""),
        (30 * DAY_MS, false, "", "retention.ms=-1"),
        (DAY_MS, true, "", "retention.ms=-1"),
        (DAY_MS, false, "log.cleanup.policy=compact", "cleanup.policy=delete"),
    ];
    for (age_ms, has_gaps, node_config, expected) in cases {
        let settings = Import { age_ms, has_gaps, node_config, ..Import::default() }.of_log(&[]);
        assert_eq!(settings.configs, map(expected));
        assert_eq!(settings.notes.is_empty(), expected.is_empty());
    }
}

#[test]
fn a_missing_or_mutated_log_gives_the_right_settings_or_keeps_everything() {
    let everything = map("retention.bytes=-1 retention.ms=-1");
    let import = Import::default();
    assert_eq!(import.of_files(&[]).configs, everything);
    assert_eq!(import.of_files(&[(LOG, batches(0, &[topic(Uuid([2; 16]))]))]).configs, everything);
    let log = batches(0, &[topic(ID), config("orders", "retention.ms=1")]);
    // An empty last segment, so that nothing before it can be a torn tail.
    let last = ("/k/__cluster_metadata-0/00000000000000000002.log", Vec::new());
    let rng = Rng::from_seed(1);
    for _ in 0..500 {
        let mut mutated = log.clone();
        let at = usize::try_from(rng.below(log.len() as u64)).unwrap();
        match rng.below(4) {
            0 => mutated.truncate(at),
            _ => mutated[at] ^= 1 << rng.below(8),
        }
        let settings = import.of_files(&[(LOG, mutated), last.clone()]);
        let is_safe = settings.configs == everything && !settings.notes.is_empty();
        assert!(is_safe || settings.configs == map("retention.ms=1"), "byte {at}: {settings:?}");
    }
}

#[test]
fn a_failed_read_is_neither_corruption_nor_the_end_of_the_log() {
    let faulty = SimDisk::new(Seams::real().clock);
    let disk: SharedDisk = Arc::new(faulty.clone());
    let file = disk.open(Path::new("/segment"), OpenMode::Create).unwrap();
    faulty.fail(DiskFault::next(DiskOp::Read));
    assert!(matches!(read_batch(&*file, 0, 100), Err(BadBatch::Unreadable(_))));
}

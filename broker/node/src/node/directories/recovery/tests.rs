//! A recovery keeps the metadata, skips counters, and survives a power loss at any disk operation.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use odeon_kernel::sim::{SimClock, SimDisk};
use odeon_metadata::{MetadataRecord, NO_LEADER};
use odeon_schema::metadata::{
    AccessControlEntryRecord, BeginTransactionRecord, PartitionRecord, ProducerIdsRecord,
    RemoveTopicRecord, TopicRecord, UserScramCredentialRecord,
};

use super::*;

fn stale_image() -> MetadataImage {
    let topic_id = Uuid([7; 16]);
    let records: [MetadataRecord; 7] = [
        TopicRecord { name: "orders".to_owned(), topic_id, ..Default::default() }.into(),
        PartitionRecord {
            topic_id,
            partition_id: 0,
            replicas: vec![2, 1, 3],
            isr: vec![2, 1],
            leader: 2,
            leader_epoch: 5,
            ..Default::default()
        }
        .into(),
        ProducerIdsRecord { next_producer_id: 1 << 41, ..Default::default() }.into(),
        UserScramCredentialRecord::default().into(),
        AccessControlEntryRecord::default().into(),
        BeginTransactionRecord::default().into(),
        RemoveTopicRecord { topic_id, ..Default::default() }.into(),
    ];
    let mut image = MetadataImage::new("old");
    image.apply_entry(&records, Position { index: 9, term: 2 });
    image
}

/// A stopped node with two log directories.
fn stopped_node(rng: &Rng) -> (BrokerConfig, SimDisk) {
    let listen = odeon_client::parse_address("127.0.0.1:0").unwrap();
    let (config, _) =
        BrokerConfig::from_properties(&crate::default_properties(&listen, "/a,/b")).unwrap();
    let sim = SimDisk::new(Arc::new(SimClock::new(0)));
    let disk: SharedDisk = Arc::new(sim.clone());
    for dir in &config.log_dirs {
        odeon_log::claim_directory(&disk, rng, 1, Some("old"), dir.as_ref()).unwrap();
    }
    let node = Survivor::lock(&config, &disk).unwrap();
    node.commit(&stale_image()).unwrap();
    node.complete(rng).unwrap();
    drop(node);
    (config, sim)
}

fn recover(config: &BrokerConfig, disk: &SharedDisk, rng: &Rng) -> io::Result<String> {
    let node = Survivor::lock(config, disk)?;
    if !node.is_interrupted() {
        node.commit(&Survivor::plan(&node.metadata()?, None, rng)?)?;
    }
    node.complete(rng)
}

#[test]
fn a_power_loss_leaves_the_old_cluster_or_the_new_one_or_a_node_that_does_not_start() {
    let rng = Rng::from_seed(1);
    let (config, original) = stopped_node(&rng);
    let mut interruptions = 0;
    for limit in 0.. {
        let (sim, count) = (original.fork(), AtomicU64::new(0));
        sim.set_hook(Arc::new(move |_, _| match count.fetch_add(1, Ordering::Relaxed) < limit {
            true => Ok(()),
            false => Err(io::Error::other("power loss")),
        }));
        let disk: SharedDisk = Arc::new(sim.clone());
        let outcome = recover(&config, &disk, &rng);
        sim.clear_faults();
        sim.power_cut(limit);
        let read = || Survivor::lock(&config, &disk)?.metadata();
        let is_complete = match read() {
            Ok(image) => image != stale_image(),
            Err(error) => {
                assert!(error.to_string().contains("was interrupted"), "{error}");
                interruptions += 1;
                false
            }
        };
        if !is_complete {
            assert!(outcome.is_err());
            recover(&config, &disk, &rng).unwrap();
        }
        let image = read().unwrap();
        let partition = image.partition("orders", 0).unwrap();
        assert!(is_successor(image.cluster_id(), "old") && !image.has_open_transaction());
        assert_eq!((partition.leader, partition.leader_epoch), (NO_LEADER, 1_000_005));
        assert_eq!((&partition.replicas, &partition.elr), (&vec![2, 1, 3], &vec![2, 1]));
        assert!(image.next_producer_id() >= (1 << 41) + (1 << 32));
        assert_eq!((image.scram_credentials().count(), image.acls().count()), (1, 1));
        if outcome.is_ok() {
            break;
        }
    }
    assert!(interruptions > 10);
}

#[test]
fn a_node_joins_only_a_successor_of_its_own_cluster() {
    let plan = |id: &str| Survivor::plan(&stale_image(), Some(id), &Rng::from_seed(1));
    assert!(plan(&successor_id("old", Uuid::ONE)).unwrap().is_empty());
    assert!(plan(&successor_id("other", Uuid::ONE)).is_err() && plan("old").is_err());
}

//! The faults. A round begins and ends with one running cluster, which owns the store.

use std::sync::atomic::Ordering;
use std::time::Duration;

use odeon_actors::tiering::StoreFaults;
use odeon_metadata::ConfigResource;
use odeon_model::NodeId;

use super::super::TOPIC;
use super::origins::Origin;
use super::site::{SEGMENT_RECORDS, Site, bytes_of};

/// The number of records that total retention keeps, when it is limited.
const RETAINED: usize = 2 * SEGMENT_RECORDS;
/// The most that a disk may then hold: a segment that is partly due, and what arrives between two checks, are added.
const ON_DISK_MAX: usize = RETAINED + 3 * SEGMENT_RECORDS;

/// Runs a round, and returns the cluster that remains.
pub(super) async fn round(mut owner: Site) -> Site {
    let world = owner.world.clone();
    world.state().counts.faults += 1;
    match world.rng.below(10) {
        0 => Box::pin(outage(&owner)).await,
        1 => Box::pin(damage_manifests(&owner)).await,
        2 | 3 if world.nodes > 1 => Box::pin(roll_back_one(&owner)).await,
        _ => owner = Box::pin(copy(owner)).await,
    }
    Box::pin(owner.settle()).await;
    owner
}

impl Site {
    /// Changes the store's ordinary faults, and may restart a node or change the leader.
    pub(super) async fn disturb(&self) {
        let (failure_percent, lost_response_percent) =
            self.world.pick(&[(0, 0), (0, 0), (10, 0), (0, 10), (5, 5)]);
        self.set_store_faults(StoreFaults {
            jitter: Duration::from_millis(1 + self.world.rng.below(40)),
            failure_percent,
            lost_response_percent,
            ..StoreFaults::default()
        });
        self.disturb_nodes().await;
    }

    async fn disturb_nodes(&self) {
        let (world, id) = (&self.world, self.world.any_node());
        match world.rng.below(4) {
            0 => {
                self.note(&format!("node {id} loses power"));
                self.cluster.power_cut(id);
            }
            1 => {
                self.note(&format!("node {id} stops"));
                self.cluster.stop(id).await;
            }
            2 => return self.elect(id).await,
            _ => return,
        }
        world.state().counts.restarts += 1;
        world.sleep(world.rng.below(500)).await;
        self.boot().await;
        self.until_in_sync().await;
    }

    /// Makes a node the leader.
    async fn elect(&self, id: NodeId) {
        let mut replicas: Vec<NodeId> = self.cluster.ids().collect();
        replicas.sort_by_key(|other| *other != id);
        let mut client = self.cluster.client("operator");
        for attempt in 0..100 {
            if self.topic.leader(0).await == id {
                self.world.state().counts.failovers += u64::from(attempt > 0);
                return;
            }
            if client.reassign(id, TOPIC, 0, &replicas).await.is_ok() {
                let result = client.elect_preferred(id, TOPIC, 0).await;
                self.note(&format!("election of node {id}: {result:?}"));
            }
            self.world.sleep(100).await;
        }
        panic!("cluster {} does not elect node {id}", self.number);
    }

    async fn set_retention_bytes(&self, value: &str) {
        const KEY: &str = "retention.bytes";
        let mut client = self.cluster.client("operator");
        for _ in 0..20 {
            if client.set_topic_config(1, TOPIC, KEY, value).await.is_ok() {
                break;
            }
        }
        let has_value = |id| {
            let image = self.cluster.image(id).unwrap();
            image
                .config_map(&ConfigResource::topic(TOPIC))
                .get(KEY)
                .is_some_and(|found| found == value)
        };
        self.until("the retention is set", || self.cluster.ids().all(has_value)).await;
    }

    /// Limits total retention for some time in which nothing can be uploaded, and checks that it frees the disks.
    async fn check_retention(&self) {
        self.note("total retention is limited");
        self.ledger().retain(Some(RETAINED));
        self.set_retention_bytes(&bytes_of(RETAINED).to_string()).await;
        self.until_written(ON_DISK_MAX / 2).await;
        self.disturb_nodes().await;
        self.until_written(ON_DISK_MAX / 2 + 1).await;
        let is_within =
            |id| self.log(id).is_some_and(|log| log.reader().size_bytes() <= bytes_of(ON_DISK_MAX));
        self.until("its disks are within total retention", || self.cluster.ids().all(is_within))
            .await;
        // A worker may have read the old limit, but it has read the log's size before that.
        self.set_retention_bytes("-1").await;
        self.ledger().retain(None);
    }
}

/// The store is down for longer than total retention lasts.
async fn outage(site: &Site) {
    site.note("the store is down");
    site.world.state().counts.outages += 1;
    site.set_store_faults(StoreFaults { failure_percent: 100, ..StoreFaults::default() });
    site.check_retention().await;
    site.expire_in_store();
    site.set_store_faults(StoreFaults::default());
    site.check_uploads().await;
}

/// The newest manifest is corrupted or deleted, or all are deleted. That needs no operator.
async fn damage_manifests(site: &Site) {
    let world = &site.world;
    site.check_uploads().await;
    site.disturb().await;
    world.state().counts.damaged_manifests += 1;
    let keys = world.manifest_keys();
    let newest = keys.last().unwrap();
    match world.rng.below(4) {
        0 => {
            site.note("all manifests are deleted");
            world.bucket.objects().retain(|key, _| !keys.contains(key));
        }
        1 => {
            site.note(&format!("{newest} is deleted"));
            world.bucket.objects().remove(newest);
        }
        _ => {
            site.note(&format!("{newest} is corrupted"));
            let mut bytes = world.bucket.objects()[newest].to_vec();
            let position = world.rng.below(bytes.len() as u64) as usize;
            bytes[position] ^= 1 << world.rng.below(8);
            world.bucket.objects().insert(newest.clone(), bytes.into());
        }
    }
    site.disturb().await;
    site.check_uploads().await;
}

/// One of three nodes returns with an old disk, and later leads. Nothing is lost, and no operator is needed.
async fn roll_back_one(site: &Site) {
    let (snapshot, id) = (site.snapshot().await, site.world.any_node());
    site.work().await;
    site.disturb().await;
    site.work().await;
    site.until_in_sync().await;
    site.note(&format!("node {id} is rolled back"));
    site.world.state().counts.damaged_disks += 1;
    site.cluster.kill(id);
    snapshot.disks[&id].put_back(site.cluster.disk(id)).unwrap();
    site.boot().await;
    site.until_written(1).await;
    site.until_in_sync().await;
    site.elect(id).await;
    site.check_uploads().await;
}

/// A copy replaces the original, which is a rollback of all nodes, or runs concurrently with it.
async fn copy(original: Site) -> Site {
    let world = original.world.clone();
    let earlier = world.state().snapshot.take().filter(|_| world.one_in(3));
    let snapshot = match earlier {
        Some(earlier) => earlier,
        None => original.snapshot().await,
    };
    world.state().snapshot = Some(snapshot.clone());
    original.work().await;
    original.disturb().await;
    match world.rng.below(8) {
        0 => Box::pin(outage(&original)).await,
        1..6 => original.check_uploads().await,
        _ => original.until("the store has the topic", || world.tiered_end() > 0).await,
    }
    let origin = world.pick(&[
        Origin::Cloned,
        Origin::Cloned,
        Origin::Recovered,
        Origin::Recovered,
        Origin::Restored,
    ]);
    let is_replaced = world.one_in(2);
    if is_replaced {
        original.end();
    }
    let copy = Box::pin(original.copy(origin, &snapshot)).await;
    // A diverged log often grows past the tiered end, and is then restarted.
    for _ in 0..2 {
        copy.work().await;
        if is_replaced || world.one_in(2) { &copy } else { &original }.disturb().await;
    }
    copy.check_reports_foreign_segments().await;
    copy.check_serves_all().await;
    if is_replaced {
        return copy;
    }
    match origin {
        _ if copy.is_read_only.load(Ordering::SeqCst) => original.check_uploads().await,
        Origin::Recovered | Origin::Restored => copy.check_uploads().await,
        Origin::Cloned => {}
    }
    Box::pin(compete([original, copy])).await
}

/// Two clusters take writes, and take the topic from each other. Returns the one that is then kept.
async fn compete(sites: [Site; 2]) -> Site {
    let world = sites[0].world.clone();
    let take_overs = world.rng.below(3);
    for turn in 0..=take_overs {
        until_one_reports(&sites).await;
        for site in &sites {
            site.check_reports_foreign_segments().await;
            site.check_serves_all().await;
        }
        if turn == take_overs {
            break;
        }
        // A failed request hides the report until the next attempt.
        until_one_reports(&sites).await;
        let (loser, owner) = world.pick(&[(&sites[0], &sites[1]), (&sites[1], &sites[0])]);
        let (loser, owner) = if loser.needs_take_over() { (loser, owner) } else { (owner, loser) };
        if world.one_in(6) {
            Box::pin(loser.check_retention()).await;
            owner.check_serves_all().await;
        }
        loser.take_over().await;
        loser.check_uploads().await;
        world.pick(&[loser, owner]).disturb().await;
    }
    let kept = world.rng.below(2) as usize;
    sites[1 - kept].end();
    // A node that has run beside its twin deletes nothing until its restart.
    let site = sites[kept].clone();
    for id in site.cluster.ids() {
        site.cluster.stop(id).await;
        site.boot().await;
        site.until_in_sync().await;
    }
    site
}

async fn until_one_reports(sites: &[Site; 2]) {
    let reports = || sites.iter().any(Site::needs_take_over);
    sites[0].until("one of two clusters reports the other", reports).await;
}

//! Backups, and the ways to make a cluster from one or from the store.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_model::NodeId;
use odeon_tests::damage::Backup;

use super::super::TOPIC;
use super::site::{Ledger, Site};

/// How a cluster is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// From the backups of all nodes, unchanged.
    Cloned,
    /// From the backups of one node or of all, with `odeon cluster recover`.
    Recovered,
    /// From the store, with `odeon topic restore` in an empty cluster.
    Restored,
}

/// The disks of all nodes at one moment.
pub(super) struct Snapshot {
    pub(super) disks: BTreeMap<NodeId, Backup>,
    ledger: Ledger,
    /// The first offset that is on any of the disks.
    local_start: i64,
    /// The nodes that a recovery uses. The first one becomes the voter, and the nodes that are not listed start empty.
    survivors: Vec<NodeId>,
}

impl Site {
    /// Copies all disks while no write is in flight. In half of the calls, one node is stopped for it.
    pub(super) async fn snapshot(&self) -> Arc<Snapshot> {
        let (world, cluster) = (&self.world, &self.cluster);
        let _writing = self.writing.lock().await;
        self.until_in_sync().await;
        let logs = cluster.ids().filter_map(|id| self.log(id));
        let local_start = logs.map(|log| log.view().local_start()).min().unwrap();
        let mut survivors = vec![world.any_node()];
        if world.one_in(2) {
            cluster.stop(survivors[0]).await;
        } else if let Some(controller) = cluster.controller().filter(|_| world.one_in(2)) {
            survivors = cluster.ids().collect();
            survivors.sort_by_key(|id| *id != controller);
        }
        let ledger = self.ledger().clone();
        self.note(&format!(
            "backup at offset {} while {:?} run",
            ledger.acknowledged,
            cluster.running()
        ));
        let take = |id| (id, Backup::take(cluster.disk(id), Path::new("/data")).unwrap());
        let disks = cluster.ids().map(take).collect();
        self.boot().await;
        self.until_in_sync().await;
        Arc::new(Snapshot { disks, ledger, local_start, survivors })
    }

    /// Starts another cluster on the store, whose segments must be this cluster's. This one may have ended.
    pub(super) async fn copy(&self, origin: Origin, snapshot: &Snapshot) -> Self {
        let (world, copy) = (&self.world, Self::new(&self.world));
        copy.note(&format!(
            "{origin:?}, with the backup at offset {}",
            snapshot.ledger.acknowledged
        ));
        world.state().counts.copies += 1;
        let is_prefix = self.ledger().values.starts_with(&snapshot.ledger.values);
        // A recovered copy does not continue at the tiered end if it would give up records that the store has expired.
        let has_expired = world.first_kept(&self.ledger()) as i64 > snapshot.local_start;
        let (source, inherited_min) = match origin {
            Origin::Recovered if is_prefix && has_expired => {
                (self.ledger.clone(), snapshot.ledger.acknowledged)
            }
            Origin::Restored => (self.ledger.clone(), world.tiered_end()),
            Origin::Recovered if is_prefix => {
                (self.ledger.clone(), world.tiered_end().max(snapshot.ledger.acknowledged))
            }
            _ => (Arc::new(Mutex::new(snapshot.ledger.clone())), snapshot.ledger.acknowledged),
        };
        match origin {
            Origin::Cloned => {
                for (id, backup) in &snapshot.disks {
                    backup.put_back(copy.cluster.disk(*id)).unwrap();
                }
            }
            Origin::Recovered => copy.recover(snapshot),
            Origin::Restored => {}
        }
        copy.boot().await;
        if origin == Origin::Restored || copy.awaits_take_over().await {
            copy.take_over().await;
        }
        // As in a drill, which only reads.
        if world.one_in(2) {
            copy.until_in_sync().await;
            copy.disturb().await;
            copy.check_serves(&source, inherited_min).await;
        }
        copy.begin(&source, inherited_min).await;
        copy.until_in_sync().await;
        copy
    }

    /// Waits until the leader starts, or reports that it cannot start without a take-over. Only a recovered cluster
    /// may do so, if the store has leader epochs from an earlier recovery that are above its own.
    async fn awaits_take_over(&self) -> bool {
        let is_waiting = |id| {
            let node = self.cluster.with_node(id, |node| node.handle().clone())?;
            let topic_id = node.image.get().topic(TOPIC)?.id;
            let cause = node.tiering.as_ref()?.awaited(topic_id, 0, Duration::ZERO)?;
            Some(cause.contains("--take-over"))
        };
        let has_asked = || self.cluster.ids().any(|id| is_waiting(id) == Some(true));
        self.until("its leader starts", || self.stats().is_some() || has_asked()).await;
        if !has_asked() {
            return false;
        }
        let stored_epoch = self.world.manifest().epochs.last().map(|last| last.0);
        let own_epoch = self.cluster.leader_of(TOPIC, 0).map(|leader| leader.1);
        assert!(
            self.is_read_only.load(Ordering::SeqCst) && stored_epoch > own_epoch,
            "cluster {} does not start without a take-over",
            self.number
        );
        true
    }

    fn recover(&self, snapshot: &Snapshot) {
        self.note(&format!("survivors {:?}", snapshot.survivors));
        self.is_read_only.store(true, Ordering::SeqCst);
        let mut cluster_id = None;
        for id in &snapshot.survivors {
            snapshot.disks[id].put_back(self.cluster.disk(*id)).unwrap();
            cluster_id = Some(self.cluster.recover(*id, cluster_id.as_deref()).unwrap());
        }
    }
}

//! Removes the logs that the metadata does not assign to this broker.
//!
//! A log is deleted only if the metadata shows its removal, and the removal is later than the directory's bookmark,
//! which is `CLUSTER-ID INDEX`. Any other log is set aside: the metadata may be an older copy, or an operator may have
//! put the log there.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use odeon_kernel::locks::lock;
use odeon_log::{Bookmark, DirState, Log, LogConfig};
use odeon_metadata::MetadataImage;
use odeon_model::TopicPartition;
use ractor::ActorRef;

use super::{BrokerMsg, BrokerState, DesiredState};
use crate::broker::handover::Handover;
use crate::broker::logs::set_aside;
use crate::broker::reconcile::{Which, is_stray, removals};

/// The removals that are not complete.
#[derive(Debug)]
pub(super) struct Removing {
    actor: ActorRef<BrokerMsg>,
    /// The logs that stay until their partition's leader has their reports of lost records.
    handovers: Mutex<BTreeMap<TopicPartition, Handover>>,
    is_bookmark_due: AtomicBool,
}

impl Removing {
    pub(super) fn new(actor: ActorRef<BrokerMsg>) -> Self {
        Self { actor, handovers: Mutex::default(), is_bookmark_due: AtomicBool::new(false) }
    }
}

impl BrokerState {
    /// Deletes or sets aside the logs that a starting broker finds, but that belong to none of its partitions.
    pub(super) async fn remove_strays(&self, image: &Arc<MetadataImage>, unchecked: Vec<Log>) {
        let (node, logs, known) =
            (self.arguments.node_id, self.arguments.logs.clone(), image.clone());
        let is_wanted = move |name: &_, topic_id| !is_stray(node, &known, name, topic_id);
        let sort_out = move || logs.set_failed_aside(is_wanted);
        if let Err(error) = self.arguments.blocking.run(sort_out).await {
            tracing::error!(%error, "failed to set aside logs that could not be loaded; they stay in place");
        }
        let (bookmarks, removed) = (self.read_bookmarks().await, removals(node, image));
        let current = removed.values().copied().max().unwrap_or(0)..=image.position().index;
        let is_current = |index: &Option<u64>| index.is_some_and(|index| current.contains(&index));
        self.removing.is_bookmark_due.store(!bookmarks.values().all(is_current), Ordering::Relaxed);
        let desired = DesiredState::new(image, &self.arguments);
        for log in unchecked {
            let (name, topic_id) = (log.partition(), log.topic_id());
            if !is_stray(node, image, name, topic_id) {
                continue;
            }
            let which = Which { topic: name.topic.clone(), topic_id, partition: name.partition };
            let bookmark = bookmarks.get(log.directory().path()).copied().flatten();
            let removal = removed.get(&(topic_id, name));
            let is_removed =
                bookmark.zip(removal).is_some_and(|(bookmark, removal)| *removal > bookmark);
            // If the new replicas have failed since the move, this log may be the only copy.
            let moved = image.partition_by_id(topic_id, name.partition);
            let is_proven = is_removed && moved.is_none_or(|one| one.has_all_records());
            // No replica has configured the log. Other settings could move the start of one that is still needed.
            if is_proven && log.lost_ranges().is_empty() && log.conflict().is_none() {
                log.set_config(LogConfig {
                    file_delete_delay_ms: desired
                        .config(&name.topic, topic_id)
                        .file_delete_delay_ms,
                    ..LogConfig::default()
                });
            }
            self.remove(image, &which, !is_proven).await;
        }
    }

    /// Stops a replica, and deletes its log or sets it aside. If the replica has moved, its partition's leader first
    /// gets the losses that no operator has accepted.
    pub(super) async fn remove(&self, image: &MetadataImage, which: &Which, keeps_files: bool) {
        let arguments = &self.arguments;
        let name = which.name();
        assert!(
            is_stray(arguments.node_id, image, &name, which.topic_id),
            "the replica of {name} would be removed, although the metadata assigns it to this broker"
        );
        self.removing.is_bookmark_due.store(true, Ordering::Relaxed);
        let has_moved = |log: &Log| {
            let partition = image.partition(&which.topic, which.partition);
            partition.is_some()
                && image.topic(&which.topic).is_some_and(|topic| topic.id == log.topic_id())
        };
        let moved = arguments.logs.get(&name).filter(has_moved);
        self.stop(which).await;
        let conflict = moved.as_ref().and_then(Log::conflict);
        match moved.filter(|log| conflict.is_some() || !log.lost_ranges().is_empty()) {
            Some(log) => {
                let actor = self.removing.actor.clone();
                let done = move || drop(actor.cast(BrokerMsg::Reconcile));
                let handover = Handover::start(arguments, log, conflict, keeps_files, done);
                lock(&self.removing.handovers).insert(name, handover);
            }
            None => self.remove_log(&name, keeps_files).await,
        }
    }

    /// Removes the logs whose handover is complete or no longer needed.
    pub(super) async fn finish_handovers(&self, image: &MetadataImage) {
        let handovers = std::mem::take(&mut *lock(&self.removing.handovers));
        for (name, handover) in handovers {
            let topic_id = handover.log.topic_id();
            if !is_stray(self.arguments.node_id, image, &name, topic_id) {
                continue;
            }
            if handover.is_done() || image.topic_by_id(topic_id).is_none() {
                self.remove_log(&name, handover.keeps_files).await;
            } else {
                lock(&self.removing.handovers).insert(name, handover);
            }
        }
    }

    async fn remove_log(&self, name: &TopicPartition, keeps_files: bool) {
        let (logs, partition, summaries) =
            (self.arguments.logs.clone(), name.clone(), self.summaries.clone());
        let remove = move || match logs.get(&partition).filter(|_| keeps_files) {
            Some(log) => set_aside(&logs, &partition, log.topic_id(), &summaries),
            None if keeps_files => Ok(()),
            None => logs.delete(&partition),
        };
        if let Err(error) = self.arguments.blocking.run(remove).await {
            tracing::error!(partition = %name, %error, "failed to remove a log of no replica; it stays in place");
        }
    }

    /// Returns the index in the bookmark of each online directory. That of another cluster does not count.
    async fn read_bookmarks(&self) -> BTreeMap<PathBuf, Option<u64>> {
        let (logs, cluster_id) = (self.arguments.logs.clone(), self.arguments.cluster_id.clone());
        let read = move || {
            let index = |dir: &DirState| {
                let line = logs.bookmark(dir, Bookmark::Removals)?;
                let (_, index) = line.rsplit_once(' ').filter(|(id, _)| *id == &*cluster_id)?;
                index.parse().ok()
            };
            let online = logs.directories().filter(|dir| !dir.is_offline());
            online.map(|dir| (dir.path().to_owned(), index(dir))).collect()
        };
        self.arguments.blocking.run(read).await
    }

    /// Records that the removals up to `image` are complete, if there were any.
    pub(super) async fn save_bookmarks(&self, image: &MetadataImage) {
        let removing = &self.removing;
        if !lock(&removing.handovers).is_empty()
            || !removing.is_bookmark_due.swap(false, Ordering::Relaxed)
        {
            return;
        }
        let line = format!("{} {}", self.arguments.cluster_id, image.position().index);
        let (logs, hung) = (self.arguments.logs.clone(), self.arguments.hung_dirs.borrow().clone());
        let save = move || {
            for dir in logs.directories().filter(|dir| !hung.contains(dir.path())) {
                if let Err(error) = logs.set_bookmark(dir, Bookmark::Removals, &line) {
                    tracing::debug!(%error, "failed to record which removals of replicas a log directory has had");
                }
            }
        };
        self.arguments.blocking.run(save).await;
    }
}

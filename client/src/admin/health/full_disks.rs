//! Finds the partitions that reject writes because their disks are full.
//!
//! A leader with a full disk resigns in favour of an in-sync replica that has space, so only partitions without one
//! count.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use odeon_model::{NodeId, TopicPartition, disk_headroom_bytes};

use super::problems::{list, problem, user_topics_first};
use super::{HealthProblem, HealthStatus, ProblemKind};
use crate::{Admin, LogDir, LogDirs, Topic};

type Replicas = BTreeSet<(NodeId, TopicPartition)>;

fn is_full(dir: &LogDir) -> bool {
    dir.usable_bytes.zip(dir.total_bytes).is_some_and(|(free, total)| {
        let headroom = disk_headroom_bytes(total);
        // Writes stop as soon as the next batch does not fit. This allows 1 MiB for it, and less on a small disk.
        free < headroom + headroom / 64
    })
}

impl Admin {
    /// Queries only the brokers that have a full disk. The error of one that fails replaces its entry in `log_dirs`.
    pub(super) async fn replicas_on_full_disks(
        &self,
        log_dirs: &mut LogDirs,
        limit: Duration,
    ) -> Replicas {
        let mut nodes = Vec::new();
        for (node, dirs) in log_dirs.iter() {
            if dirs.iter().flatten().any(is_full) {
                nodes.push(*node);
            }
        }
        let mut replicas = Replicas::new();
        for (node, dirs) in self.log_dirs_of(nodes, None, limit).await {
            match dirs {
                Ok(dirs) => {
                    for dir in dirs.into_iter().filter(is_full) {
                        replicas.extend(dir.replica_sizes.into_keys().map(|name| (node, name)));
                    }
                }
                Err(error) => {
                    log_dirs.insert(node, Err(error));
                }
            }
        }
        replicas
    }
}

/// Reports the partitions whose in-sync replicas are all among the `full` ones.
pub(super) fn unwritable(topics: &[Arc<Topic>], full: &Replicas) -> Option<HealthProblem> {
    let mut nodes: BTreeSet<NodeId> = BTreeSet::new();
    let mut partitions = Vec::new();
    // Internal topics may use most of the headroom.
    for topic in topics.iter().filter(|topic| !topic.internal) {
        for one in &topic.partitions {
            let name = TopicPartition::new(topic.name.clone(), one.index);
            let lacks_space = |node: &NodeId| full.contains(&(*node, name.clone()));
            if one.leader.as_ref().is_some_and(lacks_space) && one.isr.iter().all(lacks_space) {
                nodes.extend(&one.isr);
                partitions.push(name);
            }
        }
    }
    if partitions.is_empty() {
        return None;
    }
    let partitions = user_topics_first(partitions);
    let message = format!(
        "Writes to {} fail, because the disks of all in-sync replicas are full. Free or add disk space.",
        list(&partitions)
    );
    Some(HealthProblem {
        severity: HealthStatus::Unavailable,
        partitions,
        ..problem(ProblemKind::DiskAlmostFull, message, Vec::from_iter(nodes))
    })
}

//! Copies reports of lost records to the other replicas of their partition, so that they outlive any one broker.
//!
//! A moved replica's log stays until the leader has stored its reports. Until then, health checks find them here.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use odeon_kernel::{Backoff, StallKind, TaskGuard, Waiter};
use odeon_log::Log;
use odeon_mesh::MAX_MESSAGE_BYTES;
use odeon_model::{NodeId, Offset, PartitionId, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::actor::BrokerArguments;
use super::peer_reports;

const SERVICE: &str = "lost-records";
const DEADLINE: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
/// How often a broker with reports checks for replicas that lack them.
const SHARE_INTERVAL: Duration = Duration::from_secs(1);

static HANDOVER: StallKind = StallKind {
    symptom: "cannot pass a moved replica's report of lost records to the leader, and keeps the replica's files",
    remedy: "Start or upgrade the leader's node, or accept the loss with `odeon partition accept-loss`.",
};

#[derive(Debug, Serialize, Deserialize)]
struct LostRecords {
    topic_id: TopicId,
    partition: PartitionId,
    ranges: Vec<Range<Offset>>,
}

/// A log that belongs to no replica any more. Dropping this cancels the handover.
#[derive(Debug)]
pub(super) struct Handover {
    pub(super) log: Log,
    /// Whether the log is to be set aside instead of deleted.
    pub(super) keeps_files: bool,
    is_done: Arc<AtomicBool>,
    _task: TaskGuard<()>,
}

impl Handover {
    /// Calls `done` at the end. The records of a `conflict` exist only in this log, so it is kept, and they are lost.
    pub(super) fn start(
        arguments: &BrokerArguments,
        log: Log,
        conflict: Option<Range<Offset>>,
        keeps_files: bool,
        done: impl FnOnce() + Send + 'static,
    ) -> Self {
        let keeps_files = keeps_files || conflict.is_some();
        let is_done = Arc::new(AtomicBool::new(false));
        let (arguments, moved, flag) = (arguments.clone(), log.clone(), is_done.clone());
        let task = TaskGuard::spawn(async move {
            let mut stall = arguments.stalls.track(&HANDOVER);
            let mut backoff = BACKOFF;
            while let Err(error) = send(&arguments, &moved, conflict.clone()).await {
                stall.fail(moved.partition(), error);
                arguments.clock.sleep(backoff.next_delay()).await;
            }
            flag.store(true, Ordering::Release);
            done();
        });
        Self { log, keeps_files, is_done, _task: task }
    }

    pub(super) fn is_done(&self) -> bool {
        self.is_done.load(Ordering::Acquire)
    }
}

async fn send(
    arguments: &BrokerArguments,
    log: &Log,
    conflict: Option<Range<Offset>>,
) -> Result<(), String> {
    let ranges: Vec<_> = log.lost_ranges().into_iter().chain(conflict).collect();
    if ranges.is_empty() {
        // An operator has accepted the loss.
        return Ok(());
    }
    let image = arguments.image.get();
    let partition = image.partition_by_id(log.topic_id(), log.partition().partition);
    let leader =
        partition.filter(|one| one.has_leader()).ok_or("the partition has no leader")?.leader;
    send_to(arguments, leader, log, ranges).await
}

async fn send_to(
    arguments: &BrokerArguments,
    node: NodeId,
    log: &Log,
    ranges: Vec<Range<Offset>>,
) -> Result<(), String> {
    let request =
        LostRecords { topic_id: log.topic_id(), partition: log.partition().partition, ranges };
    let sent =
        odeon_mesh::call(&*arguments.mesh, node, SERVICE, &request, DEADLINE, MAX_MESSAGE_BYTES);
    sent.await.map_err(|error| format!("node {node}: {error}"))
}

/// Sends this broker's reports to each other replica: once, and again after they change or its broker restarts.
pub(super) async fn share(arguments: BrokerArguments) {
    let mut waiter = Waiter::new();
    for dir in arguments.logs.directories() {
        waiter.register(dir.new_losses());
    }
    let mut sent = BTreeMap::new();
    loop {
        let (image, mut logs) = (arguments.image.get(), arguments.logs.logs());
        logs.retain(|log| {
            !log.lost_ranges().is_empty()
                || log.conflict().is_some()
                || !log.peer_losses().is_empty()
        });
        let (earlier, has_reports) = (std::mem::take(&mut sent), !logs.is_empty());
        for log in logs {
            peer_reports::exchange(&arguments, &image, &log).await;
            let key = (log.topic_id(), log.partition().partition);
            let Some(partition) = image.partition_by_id(key.0, key.1) else {
                continue;
            };
            for &node in &partition.replicas {
                let state = (image.broker(node).map(|broker| broker.epoch), log.lost_ranges());
                let is_peer = node != arguments.node_id && image.is_active(node);
                if earlier.get(&(key, node)) == Some(&state)
                    || is_peer
                        && !state.1.is_empty()
                        && send_to(&arguments, node, &log, state.1.clone()).await.is_ok()
                {
                    sent.insert((key, node), state);
                }
            }
        }
        drop(image);
        tokio::select! {
            biased;
            () = waiter.wait() => {}
            () = arguments.clock.sleep(SHARE_INTERVAL), if has_reports => {}
        }
    }
}

/// Accepts the reports of other brokers.
pub(super) fn serve(arguments: &BrokerArguments) {
    peer_reports::serve(arguments);
    // The mesh outlives the node, and must not keep its log directories locked.
    let logs = Arc::downgrade(&arguments.logs);
    let (node, image, blocking) = (arguments.node_id, arguments.image.clone(), arguments.blocking);
    let receive = move |from: NodeId, request: LostRecords| {
        let (logs, image) = (logs.upgrade(), image.clone());
        async move {
            let find = || {
                let image = image.get();
                let topic = image.topic_by_id(request.topic_id)?;
                topic.partition(request.partition).filter(|one| one.replicas.contains(&node))?;
                let log = logs
                    .as_ref()?
                    .get(&TopicPartition::new(topic.name.clone(), request.partition))?;
                (log.topic_id() == topic.id).then_some(log)
            };
            let missing = "the broker has no replica of the partition";
            let (log, mut ranges) = (find().ok_or(missing)?, request.ranges.clone());
            let accepted = peer_reports::stored(&log, from, true);
            if ranges.iter().any(|range| accepted.contains(range)) {
                return Err(
                    "the sender has not received the acceptance of this loss yet".to_owned()
                );
            }
            let known = log.lost_ranges();
            // An empty range has an unknown length, so only an equal one covers it.
            let covers = |one: &Range<Offset>, new: &Range<Offset>| {
                one == new || !new.is_empty() && one.start <= new.start && new.end <= one.end
            };
            ranges.retain(|new| !known.iter().any(|one| covers(one, new)));
            let record = move || ranges.into_iter().try_for_each(|range| log.record_loss(range));
            blocking.run(record).await.map_err(|error| error.to_string())?;
            // A replica that was moved meanwhile may have been removed without a handover.
            find().map(drop).ok_or_else(|| missing.to_owned())
        }
    };
    odeon_mesh::serve(&*arguments.mesh, SERVICE, MAX_MESSAGE_BYTES, receive);
}

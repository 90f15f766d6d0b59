//! The committer writes the bundles that tasks have sealed, and commits their offsets.
//!
//! - Supervised by: the instance. If it fails, the outcome of its last commit may be unknown, so all tasks restart
//!   from what Kafka has.
//! - Owns: the instance's only producer, and the bundles until their outcome is known.
//! - Receives: [`Request`], only between commits.

mod writer;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_client::{ClientError, ErrorCode, TopicPartition};
use odeon_kernel::{Backoff, locks};
use tokio::sync::{mpsc, oneshot};

use self::writer::Writer;
pub(super) use self::writer::fence;
use super::instance::Instance;
use super::log_ends::LogEnds;
use crate::engine::Bundle;
use crate::{Error, StoreId, TaskId, TopicKind};

/// Tasks seal at the same moments. The committer waits this long for the others after the first.
const LINGER: Duration = Duration::from_millis(2);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

#[derive(Debug)]
pub(super) enum Request {
    Commit(Arc<Link>, Arc<Bundle>),
    /// Gets a reply when no earlier run of the sender's task can commit any more.
    Barrier(oneshot::Sender<()>),
}

/// The offset after a bundle's last record in each changelog, or why the bundle cannot be written.
pub(super) type Outcome = Result<Vec<(StoreId, i64)>, ClientError>;

/// One run of a task, from its restore to its stop or failure. Its bundles are committed in order and without gaps.
#[derive(Debug)]
pub(super) struct Link {
    task: TaskId,
    ownership: u64,
    outcomes: mpsc::UnboundedSender<Outcome>,
    is_rejected: AtomicBool,
    /// As of its last commit.
    ends: Mutex<LogEnds>,
}

impl Link {
    /// When the receiver is dropped, so are the bundles that are not being committed yet.
    pub(super) fn new(
        task: TaskId,
        ownership: u64,
        ends: LogEnds,
    ) -> (Arc<Self>, mpsc::UnboundedReceiver<Outcome>) {
        let (outcomes, receiver) = mpsc::unbounded_channel();
        (
            Arc::new(Self {
                task,
                ownership,
                outcomes,
                is_rejected: false.into(),
                ends: ends.into(),
            }),
            receiver,
        )
    }

    fn is_open(&self) -> bool {
        !self.outcomes.is_closed() && !self.is_rejected.load(Ordering::Relaxed)
    }
}

#[derive(Debug)]
struct Pending {
    link: Arc<Link>,
    bundle: Arc<Bundle>,
    /// Without transactions: set once the records are written, so that a retry only commits the offsets.
    written: Option<Vec<(StoreId, i64)>>,
}

pub(super) async fn run(instance: Arc<Instance>) -> Result<(), Error> {
    let mut mailbox = instance.committer.receiver.lock().await;
    let mut writer = Writer::start(&instance).await?;
    let mut queue: VecDeque<Pending> = VecDeque::new();
    // How many of the queued bundles are committed one by one, to find the one that Kafka rejects.
    let mut suspects = 0_usize;
    let mut backoff = BACKOFF;
    loop {
        if queue.is_empty() {
            suspects = 0;
            accept(mailbox.recv().await, &mut queue);
            if !queue.is_empty() && instance.assignment.borrow().active.len() > 1 {
                instance.sleep(LINGER).await;
            }
        }
        while let Ok(request) = mailbox.try_recv() {
            accept(Some(request), &mut queue);
        }
        let mut assignments = instance.assignment.subscribe();
        let group = {
            let assignment = assignments.borrow_and_update();
            let is_owner = |link: &Link| {
                assignment.active.get(&link.task).is_some_and(|one| one.number == link.ownership)
            };
            queue.retain(|pending| pending.link.is_open() && is_owner(&pending.link));
            assignment.group.clone()
        };
        let Some(group) = group.filter(|_| !queue.is_empty()) else {
            continue;
        };
        let count = if suspects == 0 { queue.len() } else { 1 };
        let mut round = Vec::from_iter(queue.drain(..count));
        let Err(error) = Box::pin(writer.commit(&instance, &group, &mut round)).await? else {
            (suspects, backoff) = (suspects.saturating_sub(round.len()), BACKOFF);
            acknowledge(&instance, round);
            continue;
        };
        instance.totals.failed_commits.fetch_add(1, Ordering::Relaxed);
        if !is_rejection(&error) {
            log_retry(&instance, &error);
            instance.within(backoff.next_delay(), assignments.changed()).await;
        } else if round.len() == 1 {
            suspects = suspects.saturating_sub(round.len());
            round[0].link.is_rejected.store(true, Ordering::Relaxed);
            drop(round[0].link.outcomes.send(Err(error)));
            continue;
        } else {
            suspects = round.len();
        }
        round.into_iter().rev().for_each(|pending| queue.push_front(pending));
    }
}

fn accept(request: Option<Request>, queue: &mut VecDeque<Pending>) {
    match request {
        Some(Request::Commit(link, bundle)) => {
            queue.push_back(Pending { link, bundle, written: None })
        }
        Some(Request::Barrier(reply)) => reply.send(()).unwrap_or_default(),
        None => {}
    }
}

fn acknowledge(instance: &Instance, round: Vec<Pending>) {
    let topics = &instance.context.topology.description().topics;
    instance.totals.commits.fetch_add(1, Ordering::Relaxed);
    for Pending { link, bundle, written } in round {
        let records = bundle.outputs().len()
            + bundle.changes.iter().map(|store| store.rows.len()).sum::<usize>();
        instance.totals.records_written.fetch_add(records as u64, Ordering::Relaxed);
        for (topic, offset) in &bundle.offsets {
            if topics[*topic].kind == TopicKind::Repartition {
                let partition =
                    TopicPartition::new(Arc::clone(&topics[*topic].name), link.task.partition);
                locks::lock(&instance.purgeable).insert(partition, *offset);
            }
        }
        drop(link.outcomes.send(Ok(written.unwrap_or_default())));
    }
}

fn cause(error: &ClientError) -> &ClientError {
    match error {
        ClientError::TransactionAborted { cause: Some(inner) } => cause(inner),
        _ => error,
    }
}

/// Whether Kafka rejects the size or the content of a record, so that it may accept the others.
pub(super) fn is_about_a_record(error: &ClientError) -> bool {
    let error = cause(error);
    matches!(
        error,
        ClientError::RecordTooLarge { .. } | ClientError::Records(_) | ClientError::Encode(_)
    ) || matches!(
        error.code(),
        Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge | ErrorCode::InvalidRecord)
    )
}

/// Whether Kafka rejects something in the bundles, so that a retry would fail too.
fn is_rejection(error: &ClientError) -> bool {
    is_about_a_record(error)
        || matches!(
            cause(error).code(),
            Some(
                ErrorCode::InvalidTimestamp
                    | ErrorCode::OffsetMetadataTooLarge
                    | ErrorCode::TopicAuthorizationFailed
                    | ErrorCode::GroupAuthorizationFailed
            )
        )
}

fn log_retry(instance: &Instance, error: &ClientError) {
    let application = instance.application();
    match error.code() {
        Some(
            ErrorCode::IllegalGeneration
            | ErrorCode::RebalanceInProgress
            | ErrorCode::UnknownMemberId,
        ) => {
            tracing::debug!(application, %error, "a rebalance interrupted a commit; retrying");
        }
        _ => tracing::warn!(application, %error, "a commit failed; retrying"),
    }
}

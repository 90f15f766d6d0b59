//! Checks that a store is fit for manifests, and that the brokers share it.
//!
//! Each broker creates the marker `clusters/CLUSTER_ID/NODE_ID`, and looks for those of the others.
//!
//! A broker uploads only if it sees the markers of more than half of the unfenced brokers. One misconfigured broker of
//! three therefore stops only its own uploads, but one of two stops both.

use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::Waiter;
use odeon_kernel::locks::lock;
use odeon_metadata::MetadataImage;
use odeon_model::NodeId;

use super::{RemoteStorage, Store, StoreError, TieringError};
use crate::controller::{remote_deletions, topic_writer};
use crate::tiering::TieringContext;

const LOG_INTERVAL: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(1);
/// A store that has not responded this long after the node's start counts as unusable.
const FIRST_CHECK: Duration = Duration::from_secs(2);

impl RemoteStorage {
    /// Returns whether the last check has failed, or the first one is overdue.
    pub(crate) fn is_unusable(&self, image: &MetadataImage) -> bool {
        let has_failed = lock(&self.0.check).as_ref().map(Result::is_err);
        has_failed.unwrap_or_else(|| {
            self.0.clock.monotonic() >= self.0.started_at + FIRST_CHECK
                && !only_reads(image.cluster_id(), image)
        })
    }
}

/// Checks the store until it passes, and again whenever the set of unfenced brokers changes.
pub(super) async fn run(node: TieringContext, storage: RemoteStorage) {
    let mut changed = Waiter::new();
    changed.register(node.image.signal());
    let mut logged_at: Option<Duration> = None;
    loop {
        while only_reads(&node.cluster_id, &node.image.get()) {
            changed.wait().await;
        }
        let (store, checked) = (&**storage.store(), brokers(&node));
        let result = match check_store(store, &node.cluster_id, node.node_id).await {
            Ok(()) => check_shared(store, &node.cluster_id, &checked).await,
            failed => failed,
        };
        let previous = lock(&storage.0.check).replace(result.clone());
        let now = node.clock.monotonic();
        note_result(&storage, result.is_ok(), now);
        if let Err(error) = result {
            // At the first attempt, the marker of a broker that has just started may be in flight.
            let is_certain =
                matches!(error, TieringError::Store(_)) || matches!(previous, Some(Err(_)));
            if is_certain && logged_at.is_none_or(|at| now >= at + LOG_INTERVAL) {
                logged_at = Some(now);
                tracing::error!(%error, "the check of remote storage failed; nothing is uploaded until it passes");
            }
            node.clock.sleep(RETRY).await;
            continue;
        }
        if logged_at.take().is_some() {
            tracing::info!("the check of remote storage has passed");
        }
        while brokers(&node) == checked {
            changed.wait().await;
        }
    }
}

fn note_result(storage: &RemoteStorage, has_passed: bool, now: Duration) {
    let mut since = lock(&storage.0.check_failing_since);
    *since = since.or(Some(now)).filter(|_| !has_passed);
}

/// Returns whether the cluster is recovered and has nothing to write, so that it must not create a marker either.
fn only_reads(cluster_id: &str, image: &MetadataImage) -> bool {
    odeon_mesh::is_recovered(cluster_id)
        && image.topics().all(|topic| topic_writer(image, &topic.name).is_none())
        && remote_deletions(image).is_empty()
}

/// Returns this broker and the other unfenced ones.
fn brokers(node: &TieringContext) -> Vec<NodeId> {
    let image = node.image.get();
    let others = image.brokers().filter(|broker| !broker.fenced && broker.id != node.node_id);
    others.map(|broker| broker.id).chain([node.node_id]).collect()
}

/// Creates this broker's marker, and verifies that the store rejects creating it again.
///
/// # Errors
/// `Store`, or `Other` if the store ignores the condition.
pub async fn check_store(
    store: &dyn Store,
    cluster_id: &str,
    node_id: NodeId,
) -> Result<(), TieringError> {
    let key = format!("clusters/{cluster_id}/{node_id}");
    for _ in 0..2 {
        match store.create(&key, Bytes::from_static(b"odeon\n")).await {
            Err(StoreError::AlreadyExists(_)) => return Ok(()),
            created => created?,
        }
    }
    Err(TieringError::Other(format!(
        "remote storage overwrote {key} despite If-None-Match; tiered storage needs conditional writes"
    )))
}

/// Verifies that the store has the markers of most `brokers`. One misconfigured broker of three stops only itself.
pub(super) async fn check_shared(
    store: &dyn Store,
    cluster_id: &str,
    brokers: &[NodeId],
) -> Result<(), TieringError> {
    let markers = store.list(&format!("clusters/{cluster_id}")).await?;
    let mut missing = brokers.to_vec();
    missing.retain(|id| !markers.contains(&id.to_string()));
    if missing.len() * 2 < brokers.len() {
        return Ok(());
    }
    Err(TieringError::Other(format!(
        "remote storage lacks the markers of brokers {missing:?} under clusters/{cluster_id}; \
         all brokers must use the same bucket or shared directory, and the same key prefix"
    )))
}

//! Checks that a store is fit for manifests, and that the brokers share it.
//!
//! Each broker creates the marker `clusters/CLUSTER_ID/NODE_ID`, and looks for those of the others.

use bytes::Bytes;
use odeon_model::NodeId;

use super::{Store, StoreError, TieringError};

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

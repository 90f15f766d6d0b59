//! Makes a cluster's coordinators end their transactions. Copied ones have no coordinator there.

use futures_util::FutureExt;
use odeon_client::{ClientError, TransactionalConfig};
use odeon_model::{ErrorCode, TopicPartition};

use crate::endpoint::{Endpoint, rejection};

/// Ends the transactions that have written to fenced partitions. Without the right to a transactional id, its
/// transaction ends by its timeout, for which the next step waits.
pub(super) async fn end_transactions(
    cluster: &Endpoint,
    partitions: &[TopicPartition],
) -> Result<(), ClientError> {
    let open = cluster.admin().open_transactions(partitions).await?;
    if open.is_empty() {
        return Ok(());
    }
    for listed in cluster.admin().list_transactions().await? {
        if open.iter().any(|one| one.producer_id == listed.producer_id) {
            try_end(cluster, listed.transactional_id).await?;
        }
    }
    Ok(())
}

/// Ends the transactions that include a topic although they have not written to it. Its history can end within an
/// earlier transaction of the same producer, to which the fresh copy would apply their markers.
pub(super) async fn end_unwritten(cluster: &Endpoint, topic: &str) -> Result<(), ClientError> {
    let admin = cluster.admin();
    for listed in admin.list_transactions().boxed().await? {
        if listed.state == "Ongoing" || listed.state.starts_with("Prepare") {
            let described = admin.describe_transaction(&listed.transactional_id).boxed().await?;
            if described.partitions.iter().any(|one| *one.topic == *topic)
                && !try_end(cluster, listed.transactional_id).await?
            {
                return Err(still_open(topic));
            }
        }
    }
    Ok(())
}

/// A retriable error.
pub(super) fn still_open(topic: &str) -> ClientError {
    let what = format!("wait for the open transactions of topic '{topic}'");
    let remedy =
        "run the command again after their timeout, or end one that hangs with `odeon transaction`";
    rejection(what, ErrorCode::RequestTimedOut, Some(remedy.to_owned()))
}

/// Returns false if the client lacks the right to the transactional id.
async fn try_end(cluster: &Endpoint, id: String) -> Result<bool, ClientError> {
    match Box::pin(cluster.client.transactional_producer(TransactionalConfig::new(id))).await {
        Err(error) if error.code() == Some(ErrorCode::TransactionalIdAuthorizationFailed) => {
            Ok(false)
        }
        ended => ended.map(|_| true),
    }
}

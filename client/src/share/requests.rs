//! Sends a share consumer's fetches and acknowledgements.
//!
//! A session has one connection for its whole life. Any failure closes it, which makes the broker release the records.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use odeon_model::{NodeId, TopicId, tags};
use odeon_protocol::messages::{
    ShareAcknowledgeRequest, ShareFetchRequest, share_acknowledge_request as ack,
    share_fetch_request as fetch,
};
use odeon_protocol::{ApiKey, RawTaggedField};

use super::decode::{Decoded, decode};
use super::session::{AckRange, FINAL_EPOCH, GIVE_BACK, Request};
use super::state::Response;
use super::{Outcome, PartitionKey, Shared, TICK};
use crate::ClientError;
use crate::connection::Connection;
use crate::error::check;
use crate::retry::millis;

/// The first version of both APIs with renewals and `record_limit`.
const VERSION: i16 = 2;
/// The acquire mode that never exceeds `max_records` (KIP-1206).
const RECORD_LIMIT: i8 = 1;
/// The size limit of a response. A broker exceeds it for a single larger batch.
const MAX_BYTES: i32 = 8 << 20;

/// Runs until it is dropped.
pub(super) async fn run(shared: &Shared) {
    let mut connections: BTreeMap<NodeId, Connection> = BTreeMap::new();
    let mut in_flight = FuturesUnordered::new();
    loop {
        // The records of a session that ended between requests may already belong to other members.
        connections.retain(|node, connection| {
            let has_ended = connection.has_ended();
            if has_ended {
                let error = ClientError::Disconnected {
                    address: connection.address().clone(),
                    reason: "its share session has ended".into(),
                };
                shared.state().complete(*node, &Request::default(), Err(error), shared.now());
                shared.reroute.notify_one();
            }
            !has_ended
        });
        let requests = shared.state().next_requests(shared.now());
        for (node, request) in requests {
            let connection = connections.remove(&node);
            in_flight.push(async move {
                let result = Box::pin(send(shared, node, connection, &request)).await;
                (node, request, result)
            });
        }
        tokio::select! {
            biased;
            Some((node, request, result)) = in_flight.next() => {
                let result = result.map(|(connection, response)| {
                    if request.epoch != FINAL_EPOCH {
                        connections.insert(node, connection);
                    }
                    response
                });
                let mut state = shared.state();
                state.complete(node, &request, result, shared.now());
                if state.fetch_failure.is_some() {
                    shared.reroute.notify_one();
                }
                shared.progress.notify_one();
            }
            () = shared.wait(&shared.send, TICK) => {}
        }
    }
}

async fn send(
    shared: &Shared,
    node: NodeId,
    connection: Option<Connection>,
    request: &Request,
) -> Result<(Connection, Response), ClientError> {
    let connection = match connection {
        Some(connection) => connection,
        None => shared.client.new_pool().get(shared.client.cluster().reach(node)?).await?,
    };
    if connection.version_up_to::<ShareFetchRequest>(VERSION)? < VERSION {
        return Err(ClientError::Unsupported {
            address: connection.address().clone(),
            api: ApiKey::ShareFetch,
        });
    }
    // Replacing a connection whose login expires would end the session.
    if connection.is_closed() {
        connection.authenticate().await?;
    }
    let response = match request.max_records {
        0 => send_acknowledge(shared, &connection, request).await?,
        _ => send_fetch(shared, &connection, request).await?,
    };
    Ok((connection, response))
}

fn fetch_request(shared: &Shared, request: &Request) -> ShareFetchRequest {
    let added = request.added.iter().filter(|key| !request.acks.contains_key(*key));
    let topics = by_topic(added.chain(request.acks.keys()), |key| {
        let ranges = request.acks.get(&key).into_iter().flatten();
        let batches = ranges.map(|range| fetch::AcknowledgementBatch {
            first_offset: range.first,
            last_offset: range.last,
            acknowledge_types: acknowledge_types(range),
            unknown_tagged_fields: tagged_fields(range),
        });
        fetch::FetchPartition {
            partition_index: key.1,
            acknowledgement_batches: batches.collect(),
            ..Default::default()
        }
    });
    let topics = topics.map(|(topic_id, partitions)| fetch::FetchTopic {
        topic_id,
        partitions,
        ..Default::default()
    });
    let forgotten =
        by_topic(request.forgotten.iter(), |key| key.1).map(|(topic_id, partitions)| {
            fetch::ForgottenTopic { topic_id, partitions, ..Default::default() }
        });
    let max_records = i32::try_from(request.max_records).unwrap_or(i32::MAX);
    ShareFetchRequest {
        group_id: Some(shared.config.group_id.clone()),
        member_id: Some(shared.member_id.clone()),
        share_session_epoch: request.epoch,
        max_wait_ms: millis(request.max_wait),
        min_bytes: 1,
        max_bytes: MAX_BYTES,
        max_records,
        batch_size: max_records,
        share_acquire_mode: RECORD_LIMIT,
        topics: topics.collect(),
        forgotten_topics_data: forgotten.collect(),
        ..Default::default()
    }
}

async fn send_fetch(
    shared: &Shared,
    connection: &Connection,
    request: &Request,
) -> Result<Response, ClientError> {
    let timeout = shared.client.config().request_timeout.saturating_add(request.max_wait);
    let body = connection.call_at(&fetch_request(shared, request), VERSION, timeout).await?;
    let what = || format!("fetch for share group '{}'", shared.config.group_id);
    check(what, body.error_code, body.error_message.as_ref())?;
    let mut response = empty_response(body.acquisition_lock_timeout_ms);
    for topic in body.responses {
        for data in topic.partitions {
            let key = (topic.topic_id, data.partition_index);
            let Some(partition) = request.partitions.get(&key) else {
                continue;
            };
            let what = || format!("acknowledge records of {partition}");
            let result =
                check(what, data.acknowledge_error_code, data.acknowledge_error_message.as_ref());
            response.acknowledged.insert(key, result);
            let result = check(
                || format!("fetch {partition}"),
                data.error_code,
                data.error_message.as_ref(),
            );
            let decoded = match result {
                Ok(()) => {
                    decode(partition, data.records.unwrap_or_default(), data.acquired_records)
                }
                Err(error) => Decoded { error: Some(error), ..Default::default() },
            };
            response.fetched.push((key, decoded));
        }
    }
    Ok(response)
}

async fn send_acknowledge(
    shared: &Shared,
    connection: &Connection,
    request: &Request,
) -> Result<Response, ClientError> {
    let topics = by_topic(request.acks.keys(), |key| {
        let batches = request.acks[&key].iter().map(|range| ack::AcknowledgementBatch {
            first_offset: range.first,
            last_offset: range.last,
            acknowledge_types: acknowledge_types(range),
            unknown_tagged_fields: tagged_fields(range),
        });
        ack::AcknowledgePartition {
            partition_index: key.1,
            acknowledgement_batches: batches.collect(),
            ..Default::default()
        }
    });
    let body = ShareAcknowledgeRequest {
        group_id: Some(shared.config.group_id.clone()),
        member_id: Some(shared.member_id.clone()),
        share_session_epoch: request.epoch,
        is_renew_ack: request.renews(),
        topics: topics
            .map(|(topic_id, partitions)| ack::AcknowledgeTopic {
                topic_id,
                partitions,
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    };
    let body = connection.call_at(&body, VERSION, shared.client.config().request_timeout).await?;
    let what = || format!("acknowledge records of share group '{}'", shared.config.group_id);
    check(what, body.error_code, body.error_message.as_ref())?;
    let mut response = empty_response(body.acquisition_lock_timeout_ms);
    for topic in body.responses {
        for data in topic.partitions {
            let result = check(what, data.error_code, data.error_message.as_ref());
            response.acknowledged.insert((topic.topic_id, data.partition_index), result);
        }
    }
    Ok(response)
}

fn acknowledge_types(range: &AckRange) -> Vec<i8> {
    match range.kind {
        GIVE_BACK => vec![Outcome::Release as i8],
        kind => vec![kind],
    }
}

fn tagged_fields(range: &AckRange) -> Vec<RawTaggedField> {
    Vec::from_iter(
        (range.kind == GIVE_BACK)
            .then(|| RawTaggedField { tag: tags::UNCOUNTED_RELEASE, value: bytes::Bytes::new() }),
    )
}

fn empty_response(lock_duration_ms: i32) -> Response {
    Response {
        lock_duration: Duration::from_millis(u64::try_from(lock_duration_ms).unwrap_or(0)),
        ..Default::default()
    }
}

fn by_topic<'a, T>(
    keys: impl Iterator<Item = &'a PartitionKey>,
    entry: impl Fn(PartitionKey) -> T,
) -> std::collections::btree_map::IntoIter<TopicId, Vec<T>> {
    let mut topics: BTreeMap<TopicId, Vec<T>> = BTreeMap::new();
    for key in keys {
        topics.entry(key.0).or_default().push(entry(*key));
    }
    topics.into_iter()
}

//! The routes that read, alter and reset a connector's offsets (KIP-875).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_client::{ClientError, ErrorCode, TopicPartition, TransactionalConfig};
use odeon_kernel::clock;
use serde_json::{Value as Json, json};

use super::{Outcome, Request, Response, connector, notes, ok, stored_offsets};
use crate::api::{Offsets, Position};
use crate::control::{ConnectorRecord, Target};
use crate::positions::{self, End, Stored};
use crate::rights::Rights;
use crate::shared::Shared;
use crate::topics;

/// How long a change waits for the tasks of a stopped connector to be fenced.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) async fn of_group(worker: &Shared, group: &str) -> Result<Offsets, ClientError> {
    match worker.admin().await?.admin().group_offsets(group).await {
        Ok(offsets) => Ok(offsets
            .into_iter()
            .map(|(partition, committed)| (partition, committed.offset))
            .collect()),
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(Offsets::new()),
        Err(error) => Err(error),
    }
}

async fn of_source(
    worker: &Shared,
    name: &str,
    record: &ConnectorRecord,
    end: End,
) -> Result<Vec<Stored>, ClientError> {
    match topics::exists(worker.admin().await?, &record.offsets_topic).await? {
        true => worker.positions(&record.offsets_topic, name, end).await,
        false => Ok(Vec::new()),
    }
}

pub(super) async fn get(worker: &Shared, name: &str, request: &Request) -> Outcome {
    let (record, caller) = (connector(worker, name)?, request.rights(worker));
    caller.check_state(worker, &record)?;
    let position = |(partition, offset): (TopicPartition, i64)| Position {
        partition: json!({"kafka_topic": partition.topic, "kafka_partition": partition.partition}),
        offset: json!({"kafka_offset": offset}),
    };
    let offsets: Vec<_> = match &record.sink_group {
        Some(group) => of_group(worker, group)
            .await?
            .into_iter()
            .filter(|(partition, _)| caller.may_describe(&partition.topic))
            .map(position)
            .collect(),
        None => Stored::readable(of_source(worker, name, &record, End::Reported).await?)
            .map_err(|error| Response::error(500, error))?
            .into_iter()
            .map(Position::without_content)
            .collect(),
    };
    ok(json!({"offsets": offsets}))
}

/// Waits until a stopped connector has no task that could still commit.
async fn require_stopped(worker: &Shared, name: &str) -> Result<(), Response> {
    let mut state = worker.state.subscribe();
    let settled = async {
        let state = state
            .wait_for(|state| {
                state.target(name) != Target::Stopped || state.assignments_of(name).next().is_none()
            })
            .await;
        state.is_ok_and(|state| state.target(name) == Target::Stopped)
    };
    match clock::timeout(&*worker.clock, STOP_TIMEOUT, settled).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(Response::error(
            400,
            format!(
                "Offsets can change only in the STOPPED state; stop the connector with PUT /connectors/{name}/stop"
            ),
        )),
        Err(_) => {
            Err(Response::error(503, "The connector's tasks have not stopped yet; try again"))
        }
    }
}

pub(super) async fn alter(worker: &Arc<Shared>, name: &str, request: &Request) -> Outcome {
    let (record, caller) = (connector(worker, name)?, request.rights(worker));
    caller.check_state(worker, &record)?;
    let body = request.parse_body()?;
    let position = |one: &Json| {
        let (partition, offset) = (one["partition"].clone(), one["offset"].clone());
        (partition.is_object() && (offset.is_object() || offset.is_null()))
            .then_some(Position { partition, offset })
    };
    let changes: Option<Vec<_>> =
        body["offsets"].as_array().and_then(|all| all.iter().map(position).collect());
    let shape =
        r#"The body must be {"offsets": [{"partition": {...}, "offset": {...} or null}, ...]}"#;
    let changes =
        changes.filter(|changes| !changes.is_empty()).ok_or_else(|| Response::error(400, shape))?;
    require_stopped(worker, name).await?;
    match &record.sink_group {
        Some(group) => {
            let changed = alter_group(worker, &caller, group, &changes).await?;
            Box::pin(notes::forget(worker, name, Some(changed.as_slice()))).await?;
            stored_offsets::forget(worker, name, &record, Some(changed)).await?;
        }
        None => store(worker, name, &record, changes).await?,
    }
    tracing::info!(connector = name, "altered connector's offsets");
    ok(json!({"message": "The offsets for this connector have been altered successfully"}))
}

pub(super) async fn reset(worker: &Arc<Shared>, name: &str, request: &Request) -> Outcome {
    let (record, caller) = (connector(worker, name)?, request.rights(worker));
    caller.check_state(worker, &record)?;
    require_stopped(worker, name).await?;
    match &record.sink_group {
        Some(group) => {
            caller.check_delete_group(group)?;
            ignore_missing_group(worker.admin().await?.admin().delete_group(group).await)?;
            stored_offsets::forget(worker, name, &record, None).await?;
        }
        None => {
            let stored = of_source(worker, name, &record, End::Confirmed).await?;
            if !stored.is_empty() {
                Box::pin(notes::mark_reset(worker, name)).await?;
            }
            let deleted = |one: Stored| Position { offset: Json::Null, ..one.position };
            store(worker, name, &record, stored.into_iter().map(deleted).collect()).await?;
        }
    }
    Box::pin(notes::forget(worker, name, None)).await?;
    tracing::info!(connector = name, "reset connector's offsets");
    ok(json!({"message": "The offsets for this connector have been reset successfully"}))
}

fn ignore_missing_group(result: Result<(), ClientError>) -> Result<(), ClientError> {
    result.or_else(|error| {
        if error.code() == Some(ErrorCode::GroupIdNotFound) { Ok(()) } else { Err(error) }
    })
}

/// Writes a source's positions in one transaction.
async fn store(
    worker: &Shared,
    name: &str,
    record: &ConnectorRecord,
    changes: Vec<Position>,
) -> Result<(), ClientError> {
    let (client, topic) = (worker.admin().await?, &record.offsets_topic);
    worker.ensure_offsets_topic(client, topic).await?;
    let config = TransactionalConfig::new(format!("{}-{name}-offsets", worker.config.group()));
    let mut producer = client.transactional_producer(config).await?;
    let transaction = producer.begin().await?;
    for position in &changes {
        transaction.enqueue(positions::record(topic, name, position)).await?;
    }
    transaction.commit().await
}

/// Returns the partitions that it has changed.
async fn alter_group(
    worker: &Shared,
    caller: &Rights,
    group: &str,
    changes: &[Position],
) -> Result<Vec<TopicPartition>, Response> {
    // Kafka accepts the numbers as strings too.
    let number = |value: &Json| {
        value.as_i64().or_else(|| value.as_str()?.parse().ok()).filter(|number| *number >= 0)
    };
    let parse = |Position { partition, offset }: &Position| {
        let index = number(&partition["kafka_partition"])?.try_into().ok()?;
        let offset = if offset.is_null() { None } else { Some(number(&offset["kafka_offset"])?) };
        Some((TopicPartition::new(partition["kafka_topic"].as_str()?, index), offset))
    };
    let shape = "A sink's partition needs kafka_topic and kafka_partition, and its offset is null or has kafka_offset; \
                 the numbers must not be negative";
    let changes: BTreeMap<_, _> = changes
        .iter()
        .map(parse)
        .collect::<Option<_>>()
        .ok_or_else(|| Response::error(400, shape))?;
    for partition in changes.keys() {
        caller.check_read(&partition.topic)?;
    }
    let admin = worker.admin().await?.admin();
    let set: Offsets = changes
        .iter()
        .filter_map(|(partition, offset)| Some((partition.clone(), (*offset)?)))
        .collect();
    for partition in set.keys() {
        let topic = admin
            .describe_topics(&[&partition.topic])
            .await?
            .pop()
            .and_then(|(_, topic)| topic.ok());
        if topic.is_none_or(|topic| topic.partition(partition.partition).is_none()) {
            return Err(Response::error(400, format!("Partition {partition} does not exist")));
        }
    }
    admin.alter_group_offsets(group, &set).await?;
    let deleted: Vec<_> =
        changes.keys().filter(|partition| !set.contains_key(partition)).cloned().collect();
    if !deleted.is_empty() {
        ignore_missing_group(admin.delete_group_offsets(group, &deleted).await)?;
    }
    Ok(changes.into_keys().collect())
}

//! Serves [`TaskContext::inspect_log`](crate::TaskContext::inspect_log) with the task's client.

use std::convert::Infallible;
use std::time::Duration;

use odeon_client::{
    Client, ClientError, ConfigResource, ConsumerConfig, ErrorCode, Isolation, OffsetReset,
    OffsetSpec, Start, TopicPartition,
};
use tokio::sync::mpsc;

use super::run::Run;
use crate::api::{Bookmark, ConnectError, LogRequest, LogState};
use crate::failure::{Cause, Failure};

const POLL_WAIT: Duration = Duration::from_millis(500);

pub(super) async fn serve(
    run: &Run,
    client: &Client,
    mut requests: mpsc::Receiver<LogRequest>,
) -> Infallible {
    while let Some((partition, record, reply)) = requests.recv().await {
        let inspecting = async {
            run.rights.check_read(&partition.topic)?;
            let what = format!("read the log of {partition}");
            let state = run
                .kafka(&what, inspect(client, &partition, record))
                .await?;
            state.ok_or_else(|| {
                Failure::new(
                    Cause::Infrastructure,
                    format!("failed to {what}: it has no offsets"),
                )
            })
        };
        reply.send(
            inspecting
                .await
                .map_err(|failure| ConnectError::retriable(failure.message)),
        );
    }
    std::future::pending().await
}

async fn inspect(
    client: &Client,
    partition: &TopicPartition,
    record: Option<Bookmark>,
) -> Result<Option<LogState>, ClientError> {
    let admin = client.admin();
    let described = Box::pin(admin.describe_topics(&[&partition.topic]))
        .await?
        .pop();
    let topic = described.map(|(_, topic)| topic).transpose()?;
    let start = find(client, partition, OffsetSpec::Earliest).await?;
    let end = find(client, partition, OffsetSpec::Latest).await?;
    let (Some(topic), Some(start), Some(end)) = (topic, start, end) else {
        return Ok(None);
    };
    let lineages = Box::pin(admin.lineages(&[&*topic])).await?;
    let has_record = match record {
        Some(record) if record.offset >= end => Some(false),
        Some(record) if record.offset >= start => {
            Box::pin(has_record(client, partition, record)).await?
        }
        _ => None,
    };
    Ok(Some(LogState {
        topic_id: lineages.origin(topic.id).to_string(),
        may_be_copy: lineages.check_known(topic.id).is_err(),
        offsets: start..end,
        has_record,
    }))
}

async fn find(
    client: &Client,
    partition: &TopicPartition,
    spec: OffsetSpec,
) -> Result<Option<i64>, ClientError> {
    let wanted = [(partition.clone(), spec)].into();
    let mut found = client
        .admin()
        .list_offsets(&wanted, Isolation::ReadUncommitted)
        .await?;
    Ok(found.remove(partition).flatten().map(|found| found.offset))
}

async fn has_record(
    client: &Client,
    partition: &TopicPartition,
    wanted: Bookmark,
) -> Result<Option<bool>, ClientError> {
    let mut consumer = client.consumer(ConsumerConfig {
        isolation: Isolation::ReadUncommitted,
        reset: OffsetReset::Error,
        // A fetch returns one batch, and a prefetch does not block the connection.
        max_partition_bytes: 1024,
        max_wait: Duration::from_millis(10),
        ..ConsumerConfig::default()
    });
    consumer.assign([(partition.clone(), Start::At(wanted.offset))]);
    loop {
        let found = consumer.poll(POLL_WAIT).await?.first().map(Bookmark::of);
        let is_fetched = consumer.high_watermark(partition).is_some();
        if let Some(found) = found.filter(|found| found.offset == wanted.offset) {
            return Ok(Some(found == wanted));
        } else if is_fetched && Box::pin(may_be_compacted(client, &partition.topic)).await? {
            return Ok(None);
        } else if consumer.position(partition) > Some(wanted.offset) {
            // A transaction marker has the offset.
            return Ok(Some(false));
        }
    }
}

async fn may_be_compacted(client: &Client, topic: &str) -> Result<bool, ClientError> {
    let (admin, topic) = (client.admin(), ConfigResource::Topic(topic.into()));
    match Box::pin(admin.describe_configs(&topic)).await {
        Ok(settings) => Ok(!settings
            .iter()
            .any(|one| one.name == "cleanup.policy" && one.value.as_deref() == Some("delete"))),
        Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Ok(true),
        Err(error) => Err(error),
    }
}

//! Reads the topic settings that an instance depends on, and raises the size limit of its internal topics.
//!
//! A setting is assumed only if the application lacks the right to read it. Any other failure stops the start.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_client::{ClientError, ConfigChange, ConfigEntry, ErrorCode};

use super::instance::Context;
use crate::{Error, TopicKind};

const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
const DELETE_RETENTION_MS: &str = "delete.retention.ms";
const DEFAULT_DELETE_RETENTION_MS: i64 = 24 * 60 * 60 * 1000;
/// How long a broker may take to learn of a new topic.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The size limit for a new internal topic, if Kafka's default is too low.
pub(super) fn size_limit(context: &Context) -> Option<(String, String)> {
    let bytes = max_message_bytes(context);
    (bytes > 1 << 20).then(|| (MAX_MESSAGE_BYTES.to_owned(), bytes.to_string()))
}

fn max_message_bytes(context: &Context) -> i64 {
    i32::try_from(context.config.max_record_bytes).unwrap_or(i32::MAX).into()
}

/// Raises the size limits that are too low. Returns the `delete.retention.ms` of each store's topic.
pub(super) async fn reconcile(context: &Context) -> Result<BTreeMap<Arc<str>, i64>, Error> {
    let (plan, mut retentions) = (context.topology.description(), BTreeMap::new());
    for (id, info) in plan.topics.iter().enumerate() {
        let (topic, is_internal) = (&*info.name, info.kind != TopicKind::External);
        let has_store = plan.stores.iter().any(|store| store.topic == id);
        if !is_internal && !has_store {
            continue;
        }
        let Some(configs) = describe(context, topic).await? else {
            tracing::warn!(
                application = plan.application,
                topic,
                "not authorized to describe a topic's configs; assuming a delete.retention.ms of at least one day \
                 and a sufficient max.message.bytes"
            );
            retentions.insert(Arc::clone(&info.name), DEFAULT_DELETE_RETENTION_MS);
            continue;
        };
        let number = |name: &str| -> Option<i64> {
            let entry = configs.iter().find(|entry| entry.name == name)?;
            entry.value.as_ref()?.parse().ok()
        };
        // If a broker does not report it, a state file that is behind is never trusted.
        retentions.insert(Arc::clone(&info.name), number(DELETE_RETENTION_MS).unwrap_or(0));
        if is_internal && number(MAX_MESSAGE_BYTES) < Some(max_message_bytes(context)) {
            raise_size_limit(context, topic).await?;
        }
    }
    Ok(retentions)
}

/// Returns `None` if access is denied.
async fn describe(context: &Context, topic: &str) -> Result<Option<Vec<ConfigEntry>>, ClientError> {
    let clock = &context.seams.clock;
    let deadline = clock.monotonic() + PROPAGATION_TIMEOUT;
    loop {
        match context.client.admin().topic_configs(topic).await {
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                return Ok(None);
            }
            Err(error) if error.is_retriable() && clock.monotonic() < deadline => {
                clock.sleep(Duration::from_millis(100)).await;
            }
            configs => return configs.map(Some),
        }
    }
}

async fn raise_size_limit(context: &Context, topic: &str) -> Result<(), ClientError> {
    let (application, bytes) = (context.topology.application(), max_message_bytes(context));
    let change = ConfigChange::Set(MAX_MESSAGE_BYTES.to_owned(), bytes.to_string());
    match context.client.admin().alter_topic_configs(topic, &[change]).await {
        Ok(()) => tracing::info!(
            application,
            topic,
            bytes,
            "raised an internal topic's max.message.bytes"
        ),
        Err(error) if error.is_retriable() => return Err(error),
        Err(error) => tracing::warn!(
            application,
            topic,
            bytes,
            %error,
            "failed to raise an internal topic's max.message.bytes; a record above its limit will stop its task"
        ),
    }
    Ok(())
}

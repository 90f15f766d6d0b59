//! Reads the topic settings that an instance depends on, and raises the limits of its internal topics.
//!
//! A setting is assumed only if the application lacks the right to read it. Any other failure stops the start.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odeon_client::{ClientError, ConfigChange, ConfigEntry, ErrorCode, TopicPartition};

use super::instance::Context;
use crate::{Error, TopicInfo, TopicKind};

const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
const RETENTION_MS: &str = "retention.ms";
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

#[derive(Debug, Clone, Copy)]
pub(super) struct TopicConfig {
    /// How long the topic keeps tombstones.
    pub(super) delete_retention_ms: i64,
    /// Whether tasks must delete its expired rows, because it has no retention.
    pub(super) is_purged: bool,
}

/// Raises the size limits and retentions that are too low. Returns the settings of each store's topic.
pub(super) async fn reconcile(context: &Context) -> Result<BTreeMap<Arc<str>, TopicConfig>, Error> {
    let (plan, mut retentions) = (context.topology.description(), BTreeMap::new());
    for (id, info) in plan.topics.iter().enumerate() {
        let (topic, is_internal) = (&*info.name, info.kind != TopicKind::External);
        let store = plan.stores.iter().find(|store| store.topic == id);
        if !is_internal && store.is_none() {
            continue;
        }
        let Some(configs) = describe(context, topic).await? else {
            tracing::warn!(
                application = plan.application,
                topic,
                "not authorized to describe a topic's configs; assuming a delete.retention.ms of at least one day \
                 and a sufficient max.message.bytes"
            );
            retentions.insert(
                Arc::clone(&info.name),
                TopicConfig { delete_retention_ms: DEFAULT_DELETE_RETENTION_MS, is_purged: false },
            );
            continue;
        };
        let number = |name: &str| -> Option<i64> {
            let entry = configs.iter().find(|entry| entry.name == name)?;
            entry.value.as_ref()?.parse().ok()
        };
        // If a broker does not report it, a state file that is behind is never trusted.
        let delete_retention_ms = number(DELETE_RETENTION_MS).unwrap_or(0);
        if is_internal && number(MAX_MESSAGE_BYTES) < Some(max_message_bytes(context)) {
            let risk = "a record above its limit will stop its task";
            raise(context, topic, (MAX_MESSAGE_BYTES, max_message_bytes(context)), risk).await?;
        }
        let has_expiry = store.is_some_and(|store| store.retention_ms.is_some());
        let is_purged = match number(RETENTION_MS).filter(|_| has_expiry) {
            Some(current) => {
                current < 0 || Box::pin(remove_retention(context, info, current)).await?
            }
            None => false,
        };
        retentions.insert(Arc::clone(&info.name), TopicConfig { delete_retention_ms, is_purged });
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

/// Removes a changelog's retention, unless an operator has set it or tasks cannot purge. Returns whether it did.
async fn remove_retention(
    context: &Context,
    info: &TopicInfo,
    current_ms: i64,
) -> Result<bool, ClientError> {
    let (application, topic) = (context.topology.application(), &*info.name);
    let risk = "a restore can lose the windows that idle input keeps open";
    let reason = if info.configs.contains(&(RETENTION_MS.to_owned(), current_ms.to_string())) {
        let nothing = [(TopicPartition::new(topic, 0), 0)].into();
        match context.client.admin().delete_records(&nothing).await {
            Ok(_) => return raise(context, topic, (RETENTION_MS, -1), risk).await,
            Err(error) if error.is_retriable() => return Err(error),
            Err(error) => error.to_string(),
        }
    } else {
        "it is not the default; set it to -1, and tasks delete only expired rows".to_owned()
    };
    tracing::warn!(
        application,
        topic,
        current_ms,
        reason,
        "a changelog keeps its retention.ms, so {risk}"
    );
    Ok(false)
}

/// Returns whether the brokers accepted the value.
async fn raise(
    context: &Context,
    topic: &str,
    (name, value): (&str, i64),
    risk: &str,
) -> Result<bool, ClientError> {
    let application = context.topology.application();
    let change = ConfigChange::Set(name.to_owned(), value.to_string());
    match context.client.admin().alter_topic_configs(topic, &[change]).await {
        Ok(()) => tracing::info!(application, topic, value, "raised an internal topic's {name}"),
        Err(error) if error.is_retriable() => return Err(error),
        Err(error) => {
            tracing::warn!(application, topic, value, %error, "failed to raise an internal topic's {name}; {risk}");
            return Ok(false);
        }
    }
    Ok(true)
}

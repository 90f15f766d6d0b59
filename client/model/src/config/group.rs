//! The typed settings of a group, and their validation.
//!
//! Source: `org.apache.kafka.coordinator.group.GroupConfig`.

use super::error::{ConfigError, shorten};
use super::layers::{BrokerLayers, effective};
use super::registry::{ConfigMap, find_group};
use super::value::{Value, iso_duration_ms, validate};

/// Where a share group starts in a partition for which it has no start offset (`share.auto.offset.reset`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShareOffsetReset {
    /// At the log start offset.
    Earliest,
    /// At the end of the log.
    Latest,
    /// At the first record that is at most this many milliseconds old.
    ByDuration(i64),
}

impl ShareOffsetReset {
    /// Converts a value that has passed validation.
    fn from_valid(text: &str) -> Self {
        match text.strip_prefix("by_duration:").and_then(iso_duration_ms) {
            Some(age_ms) => Self::ByDuration(age_ms),
            None if text == "earliest" => Self::Earliest,
            None => Self::Latest,
        }
    }
}

/// A group's configs, its own settings laid over the broker's, within the broker's bounds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupConfig {
    /// A silent member of a consumer group is removed after this time.
    pub consumer_session_timeout_ms: i64,
    /// How often members of a consumer group send heartbeats.
    pub consumer_heartbeat_interval_ms: i64,
    /// Shortest time between two assignments of a consumer group.
    pub consumer_assignment_interval_ms: i64,
    /// A silent member of a share group is removed after this time.
    pub share_session_timeout_ms: i64,
    /// How often members of a share group send heartbeats.
    pub share_heartbeat_interval_ms: i64,
    /// How long a member holds a record.
    pub share_record_lock_duration_ms: i64,
    /// How often a record is offered.
    pub share_delivery_count_limit: i64,
    /// The wait after a record's first failed delivery.
    pub share_retry_backoff_ms: i64,
    /// The longest wait between two deliveries.
    pub share_retry_backoff_max_ms: i64,
    /// Most records of a partition that are locked at a time.
    pub share_partition_max_record_locks: i64,
    /// Where a share group starts.
    pub share_auto_offset_reset: ShareOffsetReset,
    /// Shortest time between two assignments of a share group.
    pub share_assignment_interval_ms: i64,
    /// Whether a member may renew its lock on a record.
    pub share_renew_acknowledge_enable: bool,
    /// The dead letter topic of a share group, if it has one.
    pub dead_letter_topic: Option<String>,
    /// Whether a dead letter includes the contents of the original record.
    pub dead_letter_copy_record: bool,
    /// Whether a share group sees only committed records.
    pub share_read_committed: bool,
    /// A silent member of a streams group is removed after this time.
    pub streams_session_timeout_ms: i64,
    /// How often members of a streams group send heartbeats.
    pub streams_heartbeat_interval_ms: i64,
    /// Standby copies of each task.
    pub streams_num_standby_replicas: i64,
    /// The client tags over which the copies of a task are spread.
    pub streams_rack_aware_assignment_tags: Vec<String>,
    /// The minimum time between two assignments of a streams group.
    pub streams_assignment_interval_ms: i64,
    /// How long an empty streams group waits for more members before it assigns tasks.
    pub streams_initial_rebalance_delay_ms: i64,
}

impl GroupConfig {
    /// The key of `share_retry_backoff_ms`.
    pub const RETRY_BACKOFF: &str = "odeon.share.retry.backoff.ms";
    /// The key of `share_retry_backoff_max_ms`.
    pub const RETRY_BACKOFF_MAX: &str = "odeon.share.retry.backoff.max.ms";

    /// The wait of a share group's record after this many failed deliveries.
    pub fn share_retry_wait_ms(&self, deliveries: i64) -> i64 {
        let factor = 1_i64 << (deliveries.clamp(1, 32) - 1);
        let wait_ms = self.share_retry_backoff_ms.saturating_mul(factor);
        wait_ms.min(self.share_retry_backoff_max_ms)
    }

    /// Lays a group's settings over the broker's. Texts that are not valid count as unset, and
    /// numbers outside the broker's bounds become the nearest bound.
    pub fn resolve(overrides: &ConfigMap, broker: BrokerLayers<'_>) -> Self {
        let view = View { overrides, broker };
        Self {
            consumer_session_timeout_ms: view.bounded("consumer.session.timeout.ms"),
            consumer_heartbeat_interval_ms: view.bounded("consumer.heartbeat.interval.ms"),
            consumer_assignment_interval_ms: view.bounded("consumer.assignment.interval.ms"),
            share_session_timeout_ms: view.bounded("share.session.timeout.ms"),
            share_heartbeat_interval_ms: view.bounded("share.heartbeat.interval.ms"),
            share_record_lock_duration_ms: view.bounded("share.record.lock.duration.ms"),
            share_delivery_count_limit: view.bounded("share.delivery.count.limit"),
            share_retry_backoff_ms: view.bounded(Self::RETRY_BACKOFF),
            share_retry_backoff_max_ms: view.bounded(Self::RETRY_BACKOFF_MAX),
            share_partition_max_record_locks: view.bounded("share.partition.max.record.locks"),
            share_auto_offset_reset: ShareOffsetReset::from_valid(
                &view.text("share.auto.offset.reset"),
            ),
            share_assignment_interval_ms: view.bounded("share.assignment.interval.ms"),
            share_renew_acknowledge_enable: view.is_true("share.renew.acknowledge.enable"),
            dead_letter_topic: Some(view.text("errors.deadletterqueue.topic.name"))
                .filter(|name| !name.is_empty()),
            dead_letter_copy_record: view.is_true("errors.deadletterqueue.copy.record.enable"),
            share_read_committed: view.text("share.isolation.level") == "read_committed",
            streams_session_timeout_ms: view.bounded("streams.session.timeout.ms"),
            streams_heartbeat_interval_ms: view.bounded("streams.heartbeat.interval.ms"),
            streams_num_standby_replicas: view.bounded("streams.num.standby.replicas"),
            streams_rack_aware_assignment_tags: view
                .value("streams.rack.aware.assignment.tags")
                .and_then(|tags| tags.as_list().map(<[String]>::to_vec))
                .unwrap_or_default(),
            streams_assignment_interval_ms: view.bounded("streams.assignment.interval.ms"),
            streams_initial_rebalance_delay_ms: view.bounded("streams.initial.rebalance.delay.ms"),
        }
    }
}

impl Default for GroupConfig {
    /// A group without settings on a broker without settings.
    fn default() -> Self {
        Self::resolve(&ConfigMap::new(), BrokerLayers::default())
    }
}

/// Checks the settings that a group would have: every key alone, against the broker's bounds, and
/// the keys together.
///
/// # Errors
/// The first key that is unknown, not valid, out of the broker's bounds, or at odds with another;
/// the code is `InvalidConfig`.
pub fn validate_group(proposed: &ConfigMap, broker: BrokerLayers<'_>) -> Result<(), ConfigError> {
    let view = View { overrides: proposed, broker };
    for (name, text) in proposed {
        let Some(def) = find_group(name) else {
            let message = format!("Unknown group config name: {}", shorten(name));
            return Err(ConfigError::new(name, message));
        };
        let value = validate(def, text)?;
        let (min, max) = view.bounds(name);
        if value.as_i64().is_some_and(|number| number < min || number > max) {
            let message = match (min, max) {
                (i64::MIN, max) => format!("{name} must be no more than {max}"),
                (min, i64::MAX) => format!("{name} must be at least {min}"),
                (min, max) => format!("{name} must be from {min} to {max}"),
            };
            return Err(ConfigError::new(name, message));
        }
        check_text(name, &value, broker)?;
    }
    for kind in ["consumer", "share", "streams"] {
        let (session, heartbeat) =
            (format!("{kind}.session.timeout.ms"), format!("{kind}.heartbeat.interval.ms"));
        let touched = proposed.contains_key(&session) || proposed.contains_key(&heartbeat);
        if touched && view.bounded(&session) <= view.bounded(&heartbeat) {
            let message = format!("{session} must be larger than {heartbeat}");
            return Err(ConfigError::new(&session, message));
        }
    }
    let (first, max) = (GroupConfig::RETRY_BACKOFF, GroupConfig::RETRY_BACKOFF_MAX);
    let (first_ms, max_ms) = (view.bounded(first), view.bounded(max));
    if max_ms < first_ms {
        let message = format!("{max} ({max_ms}) must be at least {first} ({first_ms})");
        return Err(ConfigError::new(max, message));
    }
    Ok(())
}

fn check_text(name: &str, value: &Value, broker: BrokerLayers<'_>) -> Result<(), ConfigError> {
    let text = value.as_str().unwrap_or_default();
    match name {
        "errors.deadletterqueue.topic.name" if text.starts_with("__") => {
            Err(ConfigError::new(name, format!("{name} must not start with two underscores")))
        }
        "streams.assignor.name" => {
            let offered = broker.value("group.streams.assignors");
            let offered = offered.as_ref().and_then(Value::as_list).unwrap_or_default();
            if offered.iter().any(|one| one == text) {
                return Ok(());
            }
            let message =
                format!("{name} '{}' is not among: {}", shorten(text), offered.join(", "));
            Err(ConfigError::new(name, message))
        }
        _ => Ok(()),
    }
}

struct View<'a> {
    overrides: &'a ConfigMap,
    broker: BrokerLayers<'a>,
}

impl View<'_> {
    fn value(&self, name: &str) -> Option<Value> {
        effective(find_group(name)?, self.overrides, self.broker)
    }

    fn text(&self, name: &str) -> String {
        self.value(name).and_then(|value| value.as_str().map(str::to_owned)).unwrap_or_default()
    }

    fn is_true(&self, name: &str) -> bool {
        self.value(name).and_then(|value| value.as_bool()) == Some(true)
    }

    fn bounded(&self, name: &str) -> i64 {
        let (min, max) = self.bounds(name);
        let number = self.value(name).and_then(|value| value.as_i64()).unwrap_or_default();
        number.min(max).max(min)
    }

    /// The broker's bounds of a key: `share.x.y` lies between `group.share.min.x.y` and
    /// `group.share.max.x.y`, where such keys exist.
    fn bounds(&self, name: &str) -> (i64, i64) {
        let Some((kind, rest)) = name.split_once('.') else {
            return (i64::MIN, i64::MAX);
        };
        let rest = rest.strip_prefix("num.").unwrap_or(rest);
        let bound = |which: &str| {
            let value = self.broker.value(&format!("group.{kind}.{which}.{rest}"))?;
            value.as_i64()
        };
        (bound("min").unwrap_or(i64::MIN), bound("max").unwrap_or(i64::MAX))
    }
}

//! The source's keys.

#[cfg(test)]
mod tests;

use odeon_connect::{Access, ConfigError};
use rumqttc::QoS;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::broker::BrokerConfig;

/// The filters are part of the position, which every transaction writes.
const MAX_FILTER_BYTES: usize = 64 << 10;

/// Subscribes to MQTT topics, and acknowledges each message after it is committed in Kafka.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct MqttConfig {
    #[serde(flatten)]
    pub(crate) broker: BrokerConfig,
    /// The topic filters to subscribe to, which may have the wildcards `+` and `#`.
    pub(crate) mqtt_topics: Vec<String>,
    /// The Kafka topic.
    #[serde(default = "kafka_topic")]
    pub(crate) kafka_topic: String,
    /// The quality of service of the subscriptions. With 0, messages are lost while the task is not connected.
    #[serde(default = "qos")]
    #[schemars(range(max = 2))]
    mqtt_qos: u8,
    /// Whether the broker discards the session, with its unacknowledged messages, whenever the task disconnects.
    #[serde(default)]
    pub(crate) mqtt_clean_session_enabled: bool,
    /// The name of the session on the broker. The default is `odeon-` and the connector's name.
    #[serde(default)]
    mqtt_client_id: String,
    /// What the task does when the broker has lost its persistent session, and with it any messages that waited there.
    #[serde(default)]
    pub(crate) mqtt_behavior_on_lost_session: OnLostSession,
    /// The largest payload. A larger message is a bad record. For more than the default, also raise
    /// `producer.override.max.request.size` and the topic's `max.message.bytes`.
    #[serde(default = "message_bytes")]
    #[schemars(range(min = 1, max = 33_554_432))]
    pub(crate) mqtt_max_message_bytes: u32,
    /// The most messages that the task reads at a time.
    #[serde(default = "batch_size")]
    #[schemars(range(min = 1))]
    pub(crate) max_batch_size: u32,
    /// With MQTT 5, the most unacknowledged messages that the broker may send. The broker may have a lower limit.
    #[serde(default = "receive_maximum")]
    #[schemars(range(min = 1))]
    pub(crate) mqtt_receive_maximum: u16,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum OnLostSession {
    #[default]
    Fail,
    Warn,
}

fn kafka_topic() -> String {
    "mqtt".into()
}

pub(crate) fn qos() -> u8 {
    1
}

fn message_bytes() -> u32 {
    1_000_000
}

fn receive_maximum() -> u16 {
    20_000
}

fn batch_size() -> u32 {
    4_096
}

impl MqttConfig {
    pub(crate) fn validate(&self, access: &Access) -> Result<(), ConfigError> {
        self.broker.validate(&self.mqtt_client_id, access)?;
        self.validate_topics()
    }

    fn validate_topics(&self) -> Result<(), ConfigError> {
        let filters = &self.mqtt_topics;
        if filters.is_empty()
            || filters.iter().map(|filter| filter.len() + 1).sum::<usize>() > MAX_FILTER_BYTES
        {
            let message = format!(
                "mqtt.topics needs at least one topic filter, and at most {MAX_FILTER_BYTES} bytes"
            );
            return Err(ConfigError::new("mqtt.topics", message));
        }
        let is_valid =
            |filter: &str| rumqttc::valid_filter(filter) && !filter.contains(char::is_control);
        if let Some(filter) = filters.iter().find(|filter| !is_valid(filter)) {
            let reason = "expected a topic filter, in which + is a whole level and # is the whole last level";
            return Err(ConfigError::invalid("mqtt.topics", filter, reason));
        }
        let topic = &self.kafka_topic;
        if !(1..=249).contains(&topic.len())
            || !topic.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it))
        {
            let reason = "expected one topic name of at most 249 letters, digits, dots, underscores and hyphens";
            return Err(ConfigError::invalid("kafka.topic", topic, reason));
        }
        Ok(())
    }

    pub(crate) fn client_id(&self, connector: &str) -> String {
        match self.mqtt_client_id.as_str() {
            "" => format!("odeon-{connector}"),
            id => id.to_owned(),
        }
    }

    pub(crate) fn qos(&self) -> QoS {
        rumqttc::qos(self.mqtt_qos).unwrap_or(QoS::AtLeastOnce)
    }
}

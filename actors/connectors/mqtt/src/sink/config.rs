//! The sink's keys.

use odeon_connect::data::config::enabled;
use odeon_connect::{ConfigError, TaskContext};
use rumqttc::QoS;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::broker::BrokerConfig;
use crate::connection::Login;
use crate::frames::Limits;

/// Publishes each record's value to the MQTT topic with the name of its topic, in order and at least once.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct SinkConfig {
    #[serde(flatten)]
    pub(super) broker: BrokerConfig,
    /// The quality of service of the messages. With 0, the broker acknowledges none, and may drop them.
    #[serde(default = "crate::config::qos")]
    #[schemars(range(max = 2))]
    mqtt_qos: u8,
    /// Whether the broker keeps the last message of each topic, and sends it to later subscribers.
    #[serde(default = "enabled")]
    pub(super) mqtt_retained_enabled: bool,
    /// The session is always clean, because Kafka's offsets say what to publish again. False only logs a warning.
    #[serde(default = "enabled")]
    pub(super) mqtt_clean_session_enabled: bool,
    /// The client id of task 0. Task N appends `-N`. The default is `odeon-sink-` and the connector's name.
    #[serde(default)]
    pub(super) mqtt_client_id: String,
    /// Whether a tombstone is skipped, a bad record, or an empty message, which clears its topic's retained message.
    #[serde(default)]
    pub(super) behavior_on_null_values: OnNull,
    /// How long a task reconnects and publishes again before it fails and restarts. The most is four minutes.
    #[serde(default = "retry_time")]
    pub(super) max_retry_time_ms: u64,
    /// A record whose packet is larger is a bad record. Set it for an MQTT 3.1.1 broker, which states no limit.
    #[schemars(range(min = 1))]
    pub(super) mqtt_max_packet_bytes: Option<u32>,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum OnNull {
    #[default]
    Ignore,
    Fail,
    Write,
}

fn retry_time() -> u64 {
    30_000
}

impl SinkConfig {
    pub(super) fn qos(&self) -> QoS {
        rumqttc::qos(self.mqtt_qos).unwrap_or(QoS::AtLeastOnce)
    }

    /// The session is always clean. In a resumed one, the broker would take a new message with QoS 2 for the repetition
    /// of an old one with the same packet id, and drop it.
    pub(super) fn login(&self, task: &TaskContext) -> Login {
        let mut client_id = match self.mqtt_client_id.as_str() {
            "" => format!("odeon-sink-{}", task.connector()),
            id => id.to_owned(),
        };
        if task.index() > 0 {
            client_id += &format!("-{}", task.index());
        }
        Login::new(&self.broker, client_id)
    }

    /// Checks that the broker accepts messages with these settings.
    pub(super) fn check_limits(&self, limits: &Limits) -> Result<(), ConfigError> {
        if let Some(most) = limits.max_qos.filter(|most| *most < self.mqtt_qos) {
            let message = format!("the MQTT broker accepts only QoS {most}; set mqtt.qos={most}");
            return Err(ConfigError::new("mqtt.qos", message));
        }
        if self.mqtt_retained_enabled && limits.rejects_retained {
            let message =
                "the MQTT broker does not retain messages; set mqtt.retained.enabled=false";
            return Err(ConfigError::new("mqtt.retained.enabled", message));
        }
        Ok(())
    }
}

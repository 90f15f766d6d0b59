//! The source's keys.

#[cfg(test)]
mod tests;

use std::fmt;

use odeon_connect::tls::{TlsOptions, Verification};
use odeon_connect::{Access, ConfigError, Password};
use rumqttc::{ConnectAuth, QoS};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(crate) const SERVER_URI: &str = "mqtt.server.uri";
pub(crate) const TRUST_STORE: &str = "mqtt.ssl.trust.store.path";
const KEY_STORE: &str = "mqtt.ssl.key.store.path";
const MAX_SERVERS: usize = 16;
/// The filters are part of the position, which every transaction writes.
const MAX_FILTER_BYTES: usize = 64 << 10;
/// The limit of MQTT for a string.
const MAX_STRING_BYTES: usize = 65_535;

/// Subscribes to MQTT topics, and acknowledges each message after it is committed in Kafka.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct MqttConfig {
    /// The broker, as `tcp://HOST[:1883]` or `ssl://HOST[:8883]`. Several addresses of one cluster are tried in order.
    pub(crate) mqtt_server_uri: Vec<String>,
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
    /// The user. Empty connects without a login.
    #[serde(default)]
    mqtt_username: String,
    /// The user's password.
    mqtt_password: Option<Password>,
    /// A PEM, PKCS#12 or JKS file with the certificates to trust, instead of the system's.
    #[serde(default)]
    mqtt_ssl_trust_store_path: String,
    /// The password of the trust store.
    mqtt_ssl_trust_store_password: Option<Password>,
    /// A PEM, PKCS#12 or JKS file with the client's certificate and private key.
    #[serde(default)]
    mqtt_ssl_key_store_path: String,
    /// The password of the key store.
    mqtt_ssl_key_store_password: Option<Password>,
    /// The password of the private key, if it is not the key store's.
    mqtt_ssl_key_password: Option<Password>,
    /// How long each address may take to accept the connection.
    #[serde(default = "connect_timeout")]
    #[schemars(range(min = 1, max = 3_600))]
    pub(crate) mqtt_connect_timeout_seconds: u16,
    /// The MQTT keep-alive interval. A broker that does not respond for this long after a ping counts as lost.
    #[serde(default = "keep_alive")]
    #[schemars(range(min = 1))]
    pub(crate) mqtt_keepalive_interval_seconds: u16,
    /// The largest payload. A larger message is a bad record. For more than the default, also raise
    /// `producer.override.max.request.size` and the topic's `max.message.bytes`.
    #[serde(default = "message_bytes")]
    #[schemars(range(min = 1, max = 33_554_432))]
    pub(crate) mqtt_max_message_bytes: u32,
    /// The most messages that the task reads at a time.
    #[serde(default = "batch_size")]
    #[schemars(range(min = 1))]
    pub(crate) max_batch_size: u32,
    /// The version of MQTT. By default a session keeps its version, and a new one uses 5 if the broker accepts it.
    pub(crate) mqtt_protocol_version: Option<Version>,
    /// With MQTT 5, the most unacknowledged messages that the broker may send. The broker may have a lower limit.
    #[serde(default = "receive_maximum")]
    #[schemars(range(min = 1))]
    pub(crate) mqtt_receive_maximum: u16,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) enum Version {
    #[default]
    #[serde(rename = "3.1.1")]
    V3,
    #[serde(rename = "5")]
    V5,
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

fn qos() -> u8 {
    1
}

fn connect_timeout() -> u16 {
    30
}

fn keep_alive() -> u16 {
    60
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

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Server {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) uses_tls: bool,
}

impl Server {
    fn parse(uri: &str) -> Result<Self, &'static str> {
        const FORM: &str = "expected tcp://HOST[:PORT] or ssl://HOST[:PORT]";
        let (scheme, address) = uri.split_once("://").ok_or(FORM)?;
        let (uses_tls, default_port) = match scheme.to_ascii_lowercase().as_str() {
            "tcp" | "mqtt" => (false, 1883),
            "ssl" | "tls" | "mqtts" => (true, 8883),
            "ws" | "wss" => {
                return Err(
                    "MQTT over WebSocket is not supported; use the broker's TCP or TLS listener",
                );
            }
            _ => return Err(FORM),
        };
        if address.contains('@') {
            return Err("a login goes in mqtt.username and mqtt.password");
        }
        let address = address.trim_end_matches('/');
        let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
            Some((host, port)) => (
                host,
                port.parse().ok().filter(|port| *port > 0).ok_or(FORM)?,
            ),
            None => (address, default_port),
        };
        let host = match host
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'))
        {
            Some(ip) if ip.parse::<std::net::Ipv6Addr>().is_ok() => ip,
            _ if !host.is_empty()
                && host
                    .chars()
                    .all(|it| it.is_ascii_alphanumeric() || ".-_".contains(it)) =>
            {
                host
            }
            _ => return Err(FORM),
        };
        Ok(Self {
            host: host.to_owned(),
            port,
            uses_tls,
        })
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

impl MqttConfig {
    pub(crate) fn validate(&self, access: &Access) -> Result<(), ConfigError> {
        let servers = self.servers()?;
        for (key, path) in [
            (TRUST_STORE, &self.mqtt_ssl_trust_store_path),
            (KEY_STORE, &self.mqtt_ssl_key_store_path),
        ] {
            if !path.is_empty() {
                if !servers.iter().all(|server| server.uses_tls) {
                    return Err(ConfigError::invalid(
                        key,
                        path,
                        "mqtt.server.uri does not start with ssl://",
                    ));
                }
                access.check(key, path)?;
            }
        }
        self.validate_topics()?;
        let password = given(&self.mqtt_password).map_or("", Password::expose);
        if self.mqtt_username.is_empty() && !password.is_empty() {
            return Err(ConfigError::new(
                "mqtt.username",
                "mqtt.username is required with mqtt.password",
            ));
        }
        let strings = [
            ("mqtt.username", &*self.mqtt_username),
            ("mqtt.password", password),
            ("mqtt.client.id", &self.mqtt_client_id),
        ];
        if let Some((key, _)) = strings
            .iter()
            .find(|(_, text)| text.len() > MAX_STRING_BYTES || text.contains('\0'))
        {
            return Err(ConfigError::new(
                *key,
                format!("{key} may have at most {MAX_STRING_BYTES} bytes and no NUL"),
            ));
        }
        Ok(())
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
            || !topic
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || "._-".contains(it))
        {
            let reason = "expected one topic name of at most 249 letters, digits, dots, underscores and hyphens";
            return Err(ConfigError::invalid("kafka.topic", topic, reason));
        }
        Ok(())
    }

    pub(crate) fn servers(&self) -> Result<Vec<Server>, ConfigError> {
        // The value is not quoted, because it may contain a password.
        let invalid = |reason: &str| {
            ConfigError::new(
                SERVER_URI,
                format!("Invalid value for {SERVER_URI}: {reason}"),
            )
        };
        if !(1..=MAX_SERVERS).contains(&self.mqtt_server_uri.len()) {
            return Err(invalid(&format!("expected 1 to {MAX_SERVERS} addresses")));
        }
        self.mqtt_server_uri
            .iter()
            .map(|uri| Server::parse(uri).map_err(invalid))
            .collect()
    }

    pub(crate) fn tls(&self, access: &Access) -> Result<TlsOptions, ConfigError> {
        let mut options = TlsOptions::new(Verification::Full);
        if !self.mqtt_ssl_trust_store_path.is_empty() {
            let password = given(&self.mqtt_ssl_trust_store_password);
            options = options.trust_store(
                access,
                TRUST_STORE,
                &self.mqtt_ssl_trust_store_path,
                password,
            )?;
        }
        if !self.mqtt_ssl_key_store_path.is_empty() {
            let (password, key_password) = (
                given(&self.mqtt_ssl_key_store_password),
                given(&self.mqtt_ssl_key_password),
            );
            options = options.key_store(
                access,
                KEY_STORE,
                &self.mqtt_ssl_key_store_path,
                password,
                key_password,
            )?;
        }
        Ok(options)
    }

    pub(crate) fn login(&self) -> ConnectAuth {
        let username = self.mqtt_username.clone();
        match given(&self.mqtt_password) {
            _ if username.is_empty() => ConnectAuth::None,
            None => ConnectAuth::Username { username },
            Some(password) => ConnectAuth::UsernamePassword {
                username,
                password: password.expose().to_owned().into(),
            },
        }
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

fn given(password: &Option<Password>) -> Option<&Password> {
    password
        .as_ref()
        .filter(|password| !password.expose().is_empty())
}

//! The keys that the source and the sink share: where the broker is, and how to log in.

use std::fmt;

use odeon_connect::tls::{TlsOptions, Verification};
use odeon_connect::{Access, ConfigError, Password};
use rumqttc::ConnectAuth;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(crate) const SERVER_URI: &str = "mqtt.server.uri";
pub(crate) const TRUST_STORE: &str = "mqtt.ssl.trust.store.path";
const KEY_STORE: &str = "mqtt.ssl.key.store.path";
const MAX_SERVERS: usize = 16;
/// The limit of MQTT for a string.
pub(crate) const MAX_STRING_BYTES: usize = 65_535;

#[derive(Deserialize, JsonSchema)]
pub(crate) struct BrokerConfig {
    /// The broker, as `tcp://HOST[:1883]` or `ssl://HOST[:8883]`. Several addresses of one cluster are tried in order.
    pub(crate) mqtt_server_uri: Vec<String>,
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
    /// The version of MQTT. By default a session keeps its version, and a new one uses 5 if the broker accepts it.
    pub(crate) mqtt_protocol_version: Option<Version>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) enum Version {
    #[default]
    #[serde(rename = "3.1.1")]
    V3,
    #[serde(rename = "5")]
    V5,
}

fn connect_timeout() -> u16 {
    30
}

fn keep_alive() -> u16 {
    60
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Server {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) uses_tls: bool,
}

impl Server {
    pub(crate) fn parse(uri: &str) -> Result<Self, &'static str> {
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
            Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0).ok_or(FORM)?),
            None => (address, default_port),
        };
        let host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(ip) if ip.parse::<std::net::Ipv6Addr>().is_ok() => ip,
            _ if !host.is_empty()
                && host.chars().all(|it| it.is_ascii_alphanumeric() || ".-_".contains(it)) =>
            {
                host
            }
            _ => return Err(FORM),
        };
        Ok(Self { host: host.to_owned(), port, uses_tls })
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

impl BrokerConfig {
    pub(crate) fn validate(&self, client_id: &str, access: &Access) -> Result<(), ConfigError> {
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
            ("mqtt.client.id", client_id),
        ];
        if let Some((key, _)) =
            strings.iter().find(|(_, text)| text.len() > MAX_STRING_BYTES || text.contains('\0'))
        {
            return Err(ConfigError::new(
                *key,
                format!("{key} may have at most {MAX_STRING_BYTES} bytes and no NUL"),
            ));
        }
        Ok(())
    }

    pub(crate) fn servers(&self) -> Result<Vec<Server>, ConfigError> {
        // The value is not quoted, because it may contain a password.
        let invalid = |reason: &str| {
            ConfigError::new(SERVER_URI, format!("Invalid value for {SERVER_URI}: {reason}"))
        };
        if !(1..=MAX_SERVERS).contains(&self.mqtt_server_uri.len()) {
            return Err(invalid(&format!("expected 1 to {MAX_SERVERS} addresses")));
        }
        self.mqtt_server_uri.iter().map(|uri| Server::parse(uri).map_err(invalid)).collect()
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
            let (password, key_password) =
                (given(&self.mqtt_ssl_key_store_password), given(&self.mqtt_ssl_key_password));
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
}

fn given(password: &Option<Password>) -> Option<&Password> {
    password.as_ref().filter(|password| !password.expose().is_empty())
}

//! The `odeon.http.*` settings, and what the listeners' security means for the HTTP ports.

use std::net::IpAddr;
use std::time::Duration;

use odeon_model::config::{BrokerConfig, Listener};
use odeon_tls::TlsSettings;

/// The name of the HTTP ports' own stores among those of the listeners, and the prefix of their keys.
pub(crate) const OWN_STORE: &str = "odeon.http";
const KEY_STORE: &str = "odeon.http.ssl.keystore.location";
const TRUST_STORE: &str = "odeon.http.ssl.truststore.location";
const CLIENT_AUTH: &str = "odeon.http.ssl.client.auth";
const LISTENER: &str = "odeon.http.listener.name";
const HOSTS: &str = "odeon.http.allowed.hosts";
const TLS: &str = "odeon.http.tls";
const CONSOLE_MODE: &str = "odeon.http.console.mode";
const CONSOLE_OPEN: &str = "odeon.http.console.open";
/// The default of `odeon.http.console.session.ms`.
const SESSION_MS: u64 = 43_200_000;

/// What the console's pages and JSON API may do (`odeon.http.console.mode`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConsoleMode {
    /// Everything that the user may do.
    ReadWrite,
    /// No changes.
    ReadOnly,
    /// They are not served.
    Off,
}

/// How a node's HTTP ports are secured.
#[derive(Debug, Clone)]
pub struct HttpSettings {
    /// The listener whose users can log in.
    pub(super) listener: Option<String>,
    /// The stores that a port with TLS uses.
    store: Option<String>,
    /// `odeon.http.tls`; `None` is `auto`.
    tls: Option<bool>,
    requires_login: bool,
    has_passwords: bool,
    is_metrics_open: bool,
    allowed_hosts: Vec<String>,
    console_mode: ConsoleMode,
    is_console_open: bool,
    /// How long a login to the console lasts.
    pub(super) session: Duration,
}

impl HttpSettings {
    /// Reads the settings. A node calls [`HttpSettings::check`] before it starts.
    pub fn read(config: &BrokerConfig) -> Self {
        let serving = serving_listeners(config);
        let first = |is_wanted: &dyn Fn(&Listener) -> bool| {
            serving.iter().copied().find(|one| is_wanted(one))
        };
        let with_login = first(&|one| one.protocol.uses_sasl())
            .or_else(|| first(&|one| requires_certificate(config, one)));
        let with_tls = first(&|one| one.protocol.uses_tls());
        let listener = match text(config, LISTENER) {
            Some(name) => first(&|one| one.name.eq_ignore_ascii_case(name)),
            None => first(&|one| one.protocol.uses_sasl() && one.protocol.uses_tls())
                .or(with_login)
                .or(with_tls),
        };
        let store = match has_own_store(config) {
            true => Some(OWN_STORE.to_owned()),
            false => (listener.filter(|one| one.protocol.uses_tls())).map(|one| one.name.clone()),
        };
        let hosts = text(config, HOSTS).unwrap_or_default().split(',');
        let hosts = hosts.map(str::trim).filter(|host| !host.is_empty());
        let session_ms = text(config, "odeon.http.console.session.ms");
        let session_ms = session_ms.and_then(|text| text.parse().ok());
        Self {
            listener: listener.map(|one| one.name.clone()),
            store,
            tls: [("on", true), ("off", false)]
                .into_iter()
                .find_map(|(value, tls)| is(config, TLS, value).then_some(tls)),
            requires_login: with_login.is_some() || is(config, CLIENT_AUTH, "required"),
            has_passwords: listener.is_some_and(|one| one.protocol.uses_sasl()),
            is_metrics_open: is(config, "odeon.http.metrics.open", "true"),
            allowed_hosts: hosts.map(str::to_owned).collect(),
            console_mode: match text(config, CONSOLE_MODE) {
                None | Some("read-write") => ConsoleMode::ReadWrite,
                Some("read-only") => ConsoleMode::ReadOnly,
                Some(_) => ConsoleMode::Off,
            },
            is_console_open: is(config, CONSOLE_OPEN, "true"),
            session: Duration::from_millis(session_ms.unwrap_or(SESSION_MS)),
        }
    }

    /// Rejects settings that cannot be honoured.
    ///
    /// # Errors
    /// The text names the key.
    pub fn check(config: &BrokerConfig) -> Result<(), String> {
        let (settings, has_own) = (Self::read(config), has_own_store(config));
        if let Some(name) = text(config, LISTENER).filter(|_| settings.listener.is_none()) {
            return Err(format!(
                "{LISTENER}={name}: this node has no client listener of that name"
            ));
        }
        let mut keys = config.properties.keys();
        let is_of_store =
            |key: &&String| key.starts_with("odeon.http.ssl.") && text(config, key).is_some();
        if let Some(key) = keys.find(is_of_store).filter(|_| !has_own) {
            return Err(format!("{key} needs {KEY_STORE}"));
        }
        if has_own && settings.tls == Some(false) {
            return Err(format!("{KEY_STORE} is set, but {TLS} is off"));
        }
        if settings.tls == Some(true) && settings.store.is_none() {
            return Err(format!("{TLS}=on needs a listener with TLS, or {KEY_STORE}"));
        }
        let asks_for_certificates =
            is(config, CLIENT_AUTH, "required") || is(config, CLIENT_AUTH, "requested");
        if asks_for_certificates && text(config, TRUST_STORE).is_none() {
            return Err(format!("{CLIENT_AUTH} needs {TRUST_STORE}"));
        }
        if settings.is_console_open && settings.requires_login {
            return Err(format!(
                "{CONSOLE_OPEN}=true cannot be honoured: this node's console requires a login"
            ));
        }
        let is_name = |host: &&String| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
            host.bytes().all(is_allowed)
        };
        match settings.allowed_hosts.iter().find(|host| !is_name(host)) {
            Some(host) => Err(format!(
                "{HOSTS}: {host:?} is not a host name; write it without a scheme, port or wildcard"
            )),
            None => Ok(()),
        }
    }

    /// Whether the node's own configuration requires a login.
    pub fn requires_login(&self) -> bool {
        self.requires_login
    }

    /// Whether `/metrics` needs no login (`odeon.http.metrics.open`).
    pub fn is_metrics_open(&self) -> bool {
        self.is_metrics_open
    }

    /// What the console's pages and JSON API may do.
    pub fn console_mode(&self) -> ConsoleMode {
        self.console_mode
    }

    /// Whether other hosts may use the console's pages and JSON API without a login (`odeon.http.console.open`).
    pub fn is_console_open(&self) -> bool {
        self.is_console_open
    }

    /// The names in `odeon.http.allowed.hosts`.
    pub fn allowed_hosts(&self) -> &[String] {
        &self.allowed_hosts
    }

    /// Whether a port at `address` uses TLS.
    pub fn uses_tls(&self, address: IpAddr) -> bool {
        self.store(address).is_some()
    }

    /// Whether a port at `address` requires a login that no client can give without TLS, and has no TLS.
    pub fn lacks_tls(&self, address: IpAddr) -> bool {
        self.needs_tls(address) && !self.uses_tls(address)
    }

    fn needs_tls(&self, address: IpAddr) -> bool {
        self.requires_login && !(self.has_passwords && address.to_canonical().is_loopback())
    }

    /// The name of the stores of a port at `address`, if it uses TLS.
    pub(super) fn store(&self, address: IpAddr) -> Option<&str> {
        let store = self.store.as_deref()?;
        let by_default = store == OWN_STORE || self.needs_tls(address);
        self.tls.unwrap_or(by_default).then_some(store)
    }
}

pub(crate) fn has_own_store(config: &BrokerConfig) -> bool {
    text(config, KEY_STORE).is_some()
}

/// The client listeners, or the controller listeners of a node that has no others.
pub(super) fn serving_listeners(config: &BrokerConfig) -> Vec<&Listener> {
    let network = &config.network;
    let (controllers, clients): (Vec<_>, Vec<_>) = (network.listeners.iter())
        .partition(|one| network.controller_listener_names.contains(&one.name));
    if clients.is_empty() { controllers } else { clients }
}

fn requires_certificate(config: &BrokerConfig, listener: &Listener) -> bool {
    let (name, protocol) = (&listener.name, listener.protocol);
    let settings = TlsSettings::of_listener(&config.properties, name, protocol.uses_sasl());
    let value = settings.value("ssl.client.auth");
    protocol.uses_tls() && value.is_some_and(|value| value.eq_ignore_ascii_case("required"))
}

fn text<'a>(config: &'a BrokerConfig, key: &str) -> Option<&'a str> {
    let value = config.properties.get(key)?.trim();
    (!value.is_empty()).then_some(value)
}

fn is(config: &BrokerConfig, key: &str, value: &str) -> bool {
    text(config, key).is_some_and(|set| set.eq_ignore_ascii_case(value))
}

//! The key store and trust store of one listener, and their replacement while it runs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use odeon_kernel::{SharedClock, View, locks};
use odeon_model::config::{BrokerConfig, ConfigMap, SecurityProtocol};
use odeon_tls::rustls::ServerConfig;
use odeon_tls::{StoreFiles, TlsContext, TlsError, TlsSettings, format_time};

use crate::http::{OWN_STORE, WORKER_STORE};

/// One version of a listener's stores. A connection keeps the version that it started with.
#[derive(Debug)]
pub struct LoadedTls {
    /// The stores and settings.
    pub context: TlsContext,
    /// The configuration for client connections. `None` if this node only connects to the listener.
    pub server: Option<Arc<ServerConfig>>,
}

/// What a version is loaded from.
#[derive(Debug, PartialEq, Eq)]
struct Source {
    settings: TlsSettings,
    files: Result<StoreFiles, TlsError>,
}

fn select(properties: &ConfigMap, listener: &str, protocol: SecurityProtocol) -> TlsSettings {
    match listener {
        OWN_STORE | WORKER_STORE => TlsSettings::below(properties, listener),
        _ => TlsSettings::of_listener(properties, listener, protocol.uses_sasl()),
    }
}

impl Source {
    fn read(properties: &ConfigMap, listener: &str, protocol: SecurityProtocol) -> Self {
        let settings = select(properties, listener, protocol);
        let files = settings.read_files();
        Self { settings, files }
    }

    fn load(&self, is_own: bool) -> Result<LoadedTls, TlsError> {
        let context = TlsContext::load(&self.settings, self.files.as_ref().map_err(Clone::clone)?)?;
        let server = is_own.then(|| context.server_config(context.client_auth()));
        let server = server.transpose()?.map(Arc::new);
        Ok(LoadedTls { context, server })
    }
}

/// The TLS state of one listener.
#[derive(Debug)]
pub struct ListenerTls {
    name: String,
    protocol: SecurityProtocol,
    /// Whether this node opens the listener.
    is_own: bool,
    advertised_host: Option<String>,
    clock: SharedClock,
    current: View<LoadedTls>,
    /// The latest attempt to load, and its outcome. The lock is held while loading.
    attempt: Mutex<(Source, Result<(), String>)>,
    is_stale: AtomicBool,
}

impl ListenerTls {
    pub(super) fn load(
        config: &BrokerConfig,
        name: &str,
        protocol: SecurityProtocol,
        clock: &SharedClock,
    ) -> Result<Self, String> {
        let network = &config.network;
        let is_own = name == OWN_STORE || network.listeners.iter().any(|one| one.name == name);
        let advertised = (network.advertised_listeners.iter()).find(|one| one.name == name);
        let host = advertised.map(|one| match one.host.as_str() {
            "" => odeon_kernel::system::host_name(),
            host => host.to_owned(),
        });
        Self::new(&config.properties, name, protocol, is_own, host, clock)
    }

    pub(crate) fn new(
        properties: &ConfigMap,
        name: &str,
        protocol: SecurityProtocol,
        is_own: bool,
        advertised_host: Option<String>,
        clock: &SharedClock,
    ) -> Result<Self, String> {
        let source = Source::read(properties, name, protocol);
        let loaded = source.load(is_own).map_err(|error| format!("listener {name}: {error}"))?;
        let tls = Self {
            name: name.to_owned(),
            protocol,
            is_own,
            advertised_host,
            clock: clock.clone(),
            current: View::new(loaded),
            attempt: Mutex::new((source, Ok(()))),
            is_stale: AtomicBool::new(false),
        };
        tls.log_loaded();
        Ok(tls)
    }

    /// Returns the listener's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the stores for a new connection.
    pub fn current(&self) -> Arc<LoadedTls> {
        self.current.get()
    }

    pub(super) fn uses_sasl(&self) -> bool {
        self.protocol.uses_sasl()
    }

    pub(super) fn is_stale(&self) -> bool {
        self.is_stale.load(Ordering::Relaxed)
    }

    pub(super) fn settings(&self, properties: &ConfigMap) -> TlsSettings {
        select(properties, &self.name, self.protocol)
    }

    /// Checks that the stores of `properties` load and may replace the current ones. Blocks.
    pub(super) fn check(&self, properties: &ConfigMap) -> Result<(), String> {
        let loaded = Source::read(properties, &self.name, self.protocol).load(self.is_own);
        let checked = loaded.and_then(|new| new.context.check_replaces(&self.current().context));
        checked.map_err(|error| format!("listener {}: {error}", self.name))
    }

    /// Loads the stores again if the settings or files have changed since the last attempt. Blocks.
    ///
    /// `properties` is called under the lock, so that older settings cannot overtake newer ones.
    pub(crate) fn refresh(&self, properties: impl FnOnce() -> ConfigMap) -> Result<(), String> {
        let mut attempt = locks::lock(&self.attempt);
        let source = Source::read(&properties(), &self.name, self.protocol);
        if source != attempt.0 {
            let outcome = self.replace(&source).map_err(|error| {
                tracing::warn!(
                    listener = self.name,
                    %error,
                    "failed to reload the TLS stores; the previous ones stay in use"
                );
                format!("listener {}: {error}", self.name)
            });
            self.is_stale.store(outcome.is_err(), Ordering::Relaxed);
            *attempt = (source, outcome);
        }
        attempt.1.clone()
    }

    fn replace(&self, source: &Source) -> Result<(), TlsError> {
        let (new, old) = (source.load(self.is_own)?, self.current());
        // New settings were checked when they were requested, possibly before a restart. New files were not.
        if source.settings == *old.context.settings() {
            new.context.check_replaces(&old.context)?;
        }
        self.current.publish(new);
        self.log_loaded();
        Ok(())
    }

    fn log_loaded(&self) {
        if let Some(store) = self.current().context.key_store() {
            let (subject, expires) =
                (&store.certificate().subject, format_time(store.certificate().not_after));
            tracing::info!(listener = self.name, subject, expires, "loaded the TLS stores");
        }
        self.log_warnings();
    }

    pub(super) fn log_warnings(&self) {
        let (host, now) = (self.advertised_host.as_deref(), self.clock.now_ms() / 1000);
        for warning in self.current().context.warnings(host, now) {
            tracing::warn!(listener = self.name, "TLS: {warning}");
        }
    }
}

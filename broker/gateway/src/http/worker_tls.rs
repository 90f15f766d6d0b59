//! TLS on the REST port of `odeon connect`, which has no node. Its stores and limits are like those of a listener.

use std::net::IpAddr;
use std::sync::Arc;

use odeon_kernel::{Blocking, SharedClock};
use odeon_model::config::{ConfigMap, SecurityProtocol};
use odeon_tls::{ClientAuth, TlsSettings};
use tokio::net::TcpStream;

use super::{Accepted, handshake};
use crate::audit::{AuditLog, AuditSink};
use crate::login::{LoginConfig, Logins};
use crate::tls::{ListenerTls, TlsListeners, keep_reloading};

/// The name of the port's stores, and the prefix of their keys.
pub(crate) const WORKER_STORE: &str = "listeners.https";
/// The most connections that have not finished their handshake. It is below the server's limit on all connections.
const MAX_PENDING: usize = 256;

/// The stores of a worker's `https` listener.
pub struct WorkerTls {
    properties: ConfigMap,
    stores: Arc<ListenerTls>,
    listeners: TlsListeners,
    logins: Logins,
    clock: SharedClock,
}

impl WorkerTls {
    /// Loads the stores that the keys `listeners.https.ssl.*` name. Blocks.
    ///
    /// # Errors
    /// A store cannot be loaded or a setting cannot be honoured. The text names the key.
    pub fn load(properties: &ConfigMap, clock: &SharedClock) -> Result<Self, String> {
        let settings = TlsSettings::below(properties, WORKER_STORE);
        let is_read = |key: &&String| {
            let short = key.strip_prefix(WORKER_STORE).and_then(|rest| rest.strip_prefix('.'));
            short.is_some_and(|short| settings.value(short).is_some())
        };
        if let Some(key) = properties.keys().find(|key| !is_read(key)) {
            return Err(format!("{} is not a TLS setting", key.escape_debug()));
        }
        let stores =
            ListenerTls::new(properties, WORKER_STORE, SecurityProtocol::Ssl, true, None, clock)?;
        let context = &stores.current().context;
        if context.client_auth() != ClientAuth::None && context.trust_store().is_none() {
            return Err(format!(
                "{WORKER_STORE}.ssl.client.auth needs {WORKER_STORE}.ssl.truststore.location"
            ));
        }
        let stores = Arc::new(stores);
        let audit = Arc::new(AuditLog::new(AuditSink::Nowhere, clock.clone()));
        let logins = LoginConfig {
            listeners: Default::default(),
            delegation: None,
            max_pending: MAX_PENDING,
        };
        Ok(Self {
            properties: properties.clone(),
            listeners: TlsListeners::new(
                [(WORKER_STORE.to_owned(), stores.clone())].into(),
                clock,
                audit,
            )?,
            stores,
            logins: Logins::new(logins, clock.clone()),
            clock: clock.clone(),
        })
    }

    /// Whether every client must present a trusted certificate.
    pub fn requires_certificate(&self) -> bool {
        self.stores.current().context.client_auth() == ClientAuth::Required
    }

    /// Like [`HttpAccess::accept`](super::HttpAccess::accept).
    pub async fn accept(&self, stream: TcpStream, address: IpAddr) -> Option<Accepted> {
        let mut pending = self.logins.admit(address.to_canonical());
        let handshake = Box::pin(handshake(&self.listeners, &self.stores, stream, address));
        pending.guard(handshake).await?
    }

    /// Reloads the stores whenever their files change. Never returns.
    pub async fn keep_reloading(self: Arc<Self>) {
        let refresh = || {
            let tls = self.clone();
            // The stores log their own failure.
            Blocking::Pool.run(move || drop(tls.stores.refresh(|| tls.properties.clone())))
        };
        keep_reloading(&self.listeners, &self.clock, refresh).await;
    }
}

impl std::fmt::Debug for WorkerTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The properties may contain passwords.
        f.debug_tuple("WorkerTls").field(&self.stores).finish()
    }
}

//! Key stores and trust stores that follow their files, for clients that outlive a certificate or an authority.
//!
//! The files are compared before each new connection. Stores that do not load never replace those in use.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use odeon_kernel::{Blocking, locks};
use odeon_model::config::HostPort;
use odeon_tls::{StoreFiles, TlsContext, TlsSettings, rustls};

use crate::{ClientConfig, Session, Transport};

/// Makes clients use the current contents of `ssl.keystore.location` and `ssl.truststore.location` for each new
/// connection. Clones share the loaded stores.
///
/// ```
/// use odeon_client::{ClientConfig, ReloadingStores};
///
/// # let properties = Default::default();
/// let (config, _) = ClientConfig::from_properties(&properties)?;
/// let config = ReloadingStores::new(&properties).apply(config);
/// # Ok::<(), odeon_client::ClientError>(())
/// ```
#[derive(Debug, Clone)]
pub struct ReloadingStores(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    settings: TlsSettings,
    /// The result of the last read, so that each change is loaded or reported once.
    files: Option<Result<StoreFiles, String>>,
    loaded: Option<Arc<rustls::ClientConfig>>,
}

impl ReloadingStores {
    /// Takes the `ssl.*` keys of the properties from which the clients' [`TlsConfig`](crate::TlsConfig) was read.
    pub fn new(properties: &BTreeMap<String, String>) -> Self {
        Self(Arc::new(Mutex::new(State {
            settings: TlsSettings::of_listener(properties, "", false),
            files: None,
            loaded: None,
        })))
    }

    /// Returns `config` with these stores, unless it does not use TLS. Assigning to its `transport` undoes this.
    #[must_use]
    pub fn apply(&self, mut config: ClientConfig) -> ClientConfig {
        if config.tls.is_some() {
            config.transport = Some(Arc::new(WithStores(config.transport.take(), self.clone())));
        }
        config
    }

    /// Returns the last stores that have loaded, if any have.
    pub(crate) async fn current(&self) -> Option<Arc<rustls::ClientConfig>> {
        let state = Arc::clone(&self.0);
        Blocking::Pool.run(move || locks::lock(&state).reload()).await
    }
}

impl State {
    fn reload(&mut self) -> Option<Arc<rustls::ClientConfig>> {
        let files = self.settings.read_files().map_err(|error| error.to_string());
        if self.files.as_ref() != Some(&files) {
            self.files = Some(files.clone());
            let load = |files| TlsContext::load(&self.settings, &files)?.client_config();
            match files.and_then(|files| load(files).map_err(|error| error.to_string())) {
                Ok(config) => self.loaded = Some(Arc::new(config)),
                Err(error) => {
                    tracing::warn!(
                        error,
                        "failed to reload a client's TLS stores; the previous ones stay in use"
                    );
                }
            }
        }
        self.loaded.clone()
    }
}

/// `ClientConfig` cannot gain fields, so its transport carries the stores.
#[derive(Debug)]
struct WithStores(Option<Arc<dyn Transport>>, ReloadingStores);

impl Transport for WithStores {
    fn open(&self, address: &HostPort, client_id: &Arc<str>) -> Option<Box<dyn Session>> {
        self.0.as_ref()?.open(address, client_id)
    }

    fn stores(&self) -> Option<&ReloadingStores> {
        Some(&self.1)
    }
}

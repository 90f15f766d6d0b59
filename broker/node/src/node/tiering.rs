//! Opens the store of tiered storage when a broker starts.
//!
//! Invalid settings always stop the start. A store that rejects them stops only a node without data, because any other
//! node must serve its local records. A store that does not respond never stops a start.

use std::sync::Arc;

use odeon_actors::settings::memory_limit_bytes;
use odeon_actors::tiering::{RemoteStorage, SharedStore};
use odeon_kernel::{Rng, Seams, SharedClock};
use odeon_model::config::{BrokerConfig, Value};

use super::directories::{State, Stored};
use super::{Node, NodeError, NodeOptions, sasl, supported};

#[cfg(feature = "s3")]
mod backend;
mod cache;
#[cfg(feature = "s3")]
mod settings;
#[cfg(feature = "s3")]
mod store;
#[cfg(test)]
#[cfg(feature = "s3")]
mod tests;

/// The setting that enables tiered storage.
pub const ENABLE: &str = "remote.log.storage.system.enable";
/// The setting that names a directory as the store.
pub const ROOT: &str = "rsm.config.storage.root";

/// Returns the directory of a store, unless it looks like a URL, an ARN or `HOST:PORT`.
pub fn parse_root(text: &str) -> Result<String, String> {
    let (first, rest) = text.trim().split_once('/').unwrap_or((text, ""));
    let lacks_colon = rest.starts_with('/')
        && ["s3", "s3a", "gs", "http", "https"].contains(&first.to_lowercase().as_str());
    if first.contains(':') || lacks_colon {
        return Err(format!(
            "expected a directory, not a URL or an address. For a bucket of S3 or a compatible store, set \
             {ENABLE}=true, rsm.config.storage.s3.bucket.name and, unless it is Amazon's, \
             rsm.config.storage.s3.endpoint.url. For a directory of this name, put ./ before it"
        ));
    }
    Ok(text.to_owned())
}

impl Node {
    /// Like [`Node::start_on`], with a store that replaces the one of the `rsm.config.storage` settings.
    #[doc(hidden)]
    pub async fn start_on_with_store(
        seams: Seams,
        options: NodeOptions,
        store: Option<SharedStore>,
    ) -> Result<Self, NodeError> {
        supported::check_supported(&options.config, &options.mesh)?;
        let sasl = sasl::prepare(&options.config, None, seams.blocking).await?;
        super::start::run(
            options,
            (seams, store),
            Vec::new(),
            (None, super::registry::Port::Off),
            (None, false),
            sasl,
            Vec::new(),
        )
        .await
    }
}

/// Returns `None` unless the node is a broker with tiered storage.
pub(super) async fn open(
    config: &BrokerConfig,
    given: Option<SharedStore>,
    stored: &Stored,
    clock: &SharedClock,
    rng: &Arc<Rng>,
) -> Result<Option<RemoteStorage>, NodeError> {
    let is_enabled = config.layers().value(ENABLE) == Some(Value::Boolean(true));
    if !is_enabled && config.properties.keys().any(|key| key.starts_with("rsm.config.")) {
        tracing::warn!("not honoured: rsm.config.*: {ENABLE} is false");
    }
    if !is_enabled || !config.roles.broker {
        return Ok(None);
    }
    let store = match given {
        Some(store) => store,
        None => Box::pin(connect(config, stored.state == State::New, clock)).await?,
    };
    let (cache_bytes, warning) = cache::size_bytes(config, memory_limit_bytes());
    if let Some(warning) = warning {
        tracing::warn!("{warning}");
    }
    Ok(Some(RemoteStorage::new(store, cache_bytes, clock.clone(), rng.clone())))
}

#[cfg(feature = "s3")]
async fn connect(
    config: &BrokerConfig,
    is_new: bool,
    clock: &SharedClock,
) -> Result<SharedStore, NodeError> {
    const PROBE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

    let invalid = |reason| NodeError::Unsupported(format!("cannot use tiered storage: {reason}"));
    let config = config.clone();
    let backend = odeon_kernel::Blocking::Pool.run(move || settings::backend(&config, is_new));
    let store =
        store::ObjectStorage::new(backend.await.map_err(invalid)?).map_err(NodeError::Runtime)?;
    // The archiver reports any other failure, and retries.
    if is_new
        && let Ok(Some(reason)) =
            odeon_kernel::clock::timeout(&**clock, PROBE_TIMEOUT, store.rejection()).await
    {
        return Err(invalid(reason));
    }
    Ok(Arc::new(store))
}

#[cfg(not(feature = "s3"))]
async fn connect(_: &BrokerConfig, _: bool, _: &SharedClock) -> Result<SharedStore, NodeError> {
    Err(NodeError::Unsupported(format!(
        "{ENABLE} needs a build of Odeon with the Cargo feature `s3`"
    )))
}

//! Opens the store of tiered storage when a broker starts.
//!
//! Invalid settings always stop the start. A store that rejects them stops only a node without data, because any other
//! node must serve its local records. A store that does not respond never stops a start.

use std::sync::Arc;

use odeon_actors::tiering::{RemoteStorage, SharedStore};
use odeon_kernel::{Rng, Seams, SharedClock};
use odeon_model::config::{BrokerConfig, Value};

use super::directories::{State, Stored};
use super::{Node, NodeError, NodeOptions, sasl, supported};

#[cfg(feature = "s3")]
mod backend;
#[cfg(feature = "s3")]
mod settings;
#[cfg(feature = "s3")]
mod store;
#[cfg(test)]
#[cfg(feature = "s3")]
mod tests;

pub(crate) const ENABLE: &str = "remote.log.storage.system.enable";
pub(crate) const ROOT: &str = "rsm.config.storage.root";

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
        Self::start_bound(
            options,
            (seams, store),
            Vec::new(),
            None,
            None,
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
    if !is_enabled
        && config
            .properties
            .keys()
            .any(|key| key.starts_with("rsm.config."))
    {
        tracing::warn!("not honoured: rsm.config.*: {ENABLE} is false");
    }
    if !is_enabled || !config.roles.broker {
        return Ok(None);
    }
    let store = match given {
        Some(store) => store,
        None => Box::pin(connect(config, stored.state == State::New, clock)).await?,
    };
    let cache_bytes = config.layers().value("rsm.config.fetch.chunk.cache.size");
    let cache_bytes = cache_bytes
        .and_then(|value| value.as_i64())
        .expect("the key has a default");
    let cache_bytes = usize::try_from(cache_bytes).unwrap_or(usize::MAX);
    Ok(Some(RemoteStorage::new(
        store,
        cache_bytes,
        clock.clone(),
        rng.clone(),
    )))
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

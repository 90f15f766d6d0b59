//! The latest settings of a replica. A restarted actor needs them, because its arguments are out of date.

use std::sync::{Arc, Mutex};

use odeon_kernel::locks;
use odeon_model::config::TopicConfig;

/// A topic's settings and `producer.id.expiration.ms`.
type Newest = (Arc<TopicConfig>, i64);

/// Holds the settings once they have changed. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Settings(Arc<Mutex<Option<Newest>>>);

impl Settings {
    pub(crate) fn put(&self, config: Arc<TopicConfig>, producer_id_expiration_ms: i64) {
        let mut held = locks::lock(&self.0);
        *held = Some((config, producer_id_expiration_ms));
    }

    pub(crate) fn get(&self) -> Option<Newest> {
        locks::lock(&self.0).clone()
    }
}

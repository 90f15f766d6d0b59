//! Checks the records of a global table before they become rows, so that a bad one does not replace a good row.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::engine::WarningLimit;
use crate::engine::program::{FaultKind, catch, not_decoded};
use crate::{BoxError, Failure, Key, RecordPosition, StoreId, StoreInfo, Topic, Topology};

/// The [`Topic`] of a global table, without its types.
pub(crate) trait GlobalTopic: Any + fmt::Debug + Send + Sync {
    fn check(&self, key: &[u8], value: &Bytes) -> Result<(), BoxError>;
}

impl<K: Key, V: 'static> GlobalTopic for Topic<K, V> {
    fn check(&self, key: &[u8], value: &Bytes) -> Result<(), BoxError> {
        K::decode(key).map_err(|error| format!("invalid key: {error}"))?;
        self.format.decode(value).map(drop)
    }
}

impl StoreInfo {
    pub(crate) fn global_topic<K: 'static, V: 'static>(&self) -> Option<&Topic<K, V>> {
        let topic: &dyn Any = self.global.as_deref()?;
        topic.downcast_ref()
    }
}

/// Applies the plan's error handler to the records of its global tables.
#[derive(Debug)]
pub(crate) struct GlobalRows {
    topology: Topology,
    log: WarningLimit,
}

impl GlobalRows {
    /// Returns `None` for a plan without an error handler, which skips nothing.
    pub(crate) fn new(topology: &Topology) -> Option<Self> {
        topology.programs[0]
            .handler
            .is_some()
            .then(|| Self { topology: topology.clone(), log: WarningLimit::default() })
    }

    /// Whether a record does not decode and the handler skips it. A bad record that is not skipped becomes a row, and
    /// stops the tasks that read it until the topic has a good one. A record that cannot be checked because of an
    /// outage is an error, so that it is read again.
    pub(crate) fn skips(
        &mut self,
        store: StoreId,
        (partition, offset): (i32, i64),
        (key, value): (&[u8], Option<&Bytes>),
        now: i64,
    ) -> Result<bool, crate::Error> {
        let description = self.topology.description();
        let store = &description.stores[store];
        let Some((topic, value)) = store.global.as_ref().zip(value) else {
            return Ok(false);
        };
        let checked = catch(|| topic.check(key, value).map_err(not_decoded));
        let (stage, cause) = match checked.map_err(|fault| *fault) {
            Err(FaultKind::Record(stage, cause)) => (stage, cause),
            Err(FaultKind::Fatal(error)) => return Err(error),
            _ => return Ok(false),
        };
        let topic = Arc::clone(&description.topics[store.topic].name);
        let failure = Failure {
            stage,
            operator: format!("global table {}", store.name),
            position: Some(RecordPosition { topic, partition, offset }),
            cause: cause.into(),
        };
        let skips = self.topology.programs[0].skips(&failure);
        if skips && let Some(skipped) = self.log.count(now) {
            let (application, error) = (&description.application, failure.to_string());
            tracing::warn!(
                application,
                skipped,
                ?error,
                "a global table skipped a record that failed"
            );
        }
        Ok(skips)
    }
}

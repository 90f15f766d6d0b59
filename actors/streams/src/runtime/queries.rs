//! Queries of a running instance's committed state.

use std::ops::RangeBounds;
use std::sync::Arc;

use odeon_client::TopicPartition;
use odeon_kernel::locks;

use super::instance::Instance;
use super::member::task_of;
use super::{Application, Phase};
use crate::engine::Stores;
use crate::{
    Error, Key, KeyValueQuery, StoreId, Stored, TaskId, TopicKind, VersionedQuery, WindowQuery,
    Windowed,
};

/// The result of a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer<T> {
    /// This instance has the partition.
    Here(Found<T>),
    /// Another instance has it. This is its [`Config::address`](crate::Config::address), if it has one.
    Elsewhere(Option<String>),
    /// The task is moving or restoring its state, so try again soon. This is the number of changelog offsets that it
    /// lacks, if that is known.
    Restoring(Option<u64>),
}

impl<T> Answer<T> {
    /// Returns the value if this instance has it.
    pub fn here(self) -> Option<T> {
        match self {
            Self::Here(found) => Some(found.value),
            Self::Elsewhere(_) | Self::Restoring(_) => None,
        }
    }
}

/// What a query read on this instance.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Found<T> {
    /// The result.
    pub value: T,
    /// The task's committed offsets: the result reflects exactly the inputs before them. Empty for a standby and for a
    /// global table.
    pub offsets: Vec<(TopicPartition, i64)>,
    /// Whether it came from a standby, which may lag.
    pub is_stale: bool,
}

/// Reads a store of a running application. It stays valid when tasks move or restart.
///
/// It sees committed state only. Its methods fail if a row does not decode, the disk fails, or the instance has ended.
/// They also fail if a key may be on another instance, because the input has a partitioner that its
/// [`Topic`](crate::Topic) does not declare.
#[derive(Debug, Clone)]
pub struct StoreHandle<Q> {
    application: Application,
    query: Arc<Q>,
    store: StoreId,
    allows_stale: bool,
}

impl Application {
    fn handle<Q>(&self, store: StoreId, query: Q) -> StoreHandle<Q> {
        StoreHandle {
            application: self.clone(),
            query: Arc::new(query),
            store,
            allows_stale: false,
        }
    }

    /// Returns a handle for the store of a table, an aggregation without windows, a processor or a global table.
    ///
    /// # Errors
    /// There is no such store, or it is of another kind or has other types.
    pub fn key_value_store<K: Key, V: Stored>(
        &self,
        name: &str,
    ) -> Result<StoreHandle<KeyValueQuery<K, V>>, Error> {
        let query = self.instance().context.topology.key_value_store(name)?;
        Ok(self.handle(query.store(), query))
    }

    /// Returns a handle for the store of a windowed aggregation. `K` is the key without its window.
    ///
    /// # Errors
    /// As [`Application::key_value_store`].
    pub fn window_store<K: Key, V: Stored>(
        &self,
        name: &str,
    ) -> Result<StoreHandle<WindowQuery<K, V>>, Error> {
        let query = self.instance().context.topology.window_store(name)?;
        Ok(self.handle(query.store(), query))
    }

    /// Returns a handle for the store of a versioned table.
    ///
    /// # Errors
    /// As [`Application::key_value_store`].
    pub fn versioned_store<K: Key, V: Stored>(
        &self,
        name: &str,
    ) -> Result<StoreHandle<VersionedQuery<K, V>>, Error> {
        let query = self.instance().context.topology.versioned_store(name)?;
        Ok(self.handle(query.store(), query))
    }
}

impl<Q: Send + Sync + 'static> StoreHandle<Q> {
    /// Also reads from standbys on this instance, which may lag.
    #[must_use]
    pub fn allow_stale(self) -> Self {
        Self { allows_stale: true, ..self }
    }

    /// The number of the store's partitions. A global table counts as one.
    pub fn partitions(&self) -> i32 {
        let instance = self.application.instance();
        self.sub_topology(&instance)
            .map_or(1, |sub| instance.layout.counts.of_sub_topology(sub).cast_signed())
    }

    fn sub_topology(&self, instance: &Instance) -> Option<usize> {
        instance.context.topology.description().stores[self.store].sub_topology
    }

    /// Reads a key's partition. If the key is absent, it also searches where another partitioner may have put it.
    async fn read_key<K: Key, T: Send + 'static>(
        &self,
        (key, partition): (K, i32),
        is_absent: fn(&T) -> bool,
        read: impl FnOnce(&Q, &dyn Stores, &K) -> Result<T, Error> + Clone + Send + 'static,
    ) -> Result<Answer<T>, Error> {
        let crc32 = crate::topic::crc32(&key);
        let read = move |query: &Q, stores: &dyn Stores| read(query, stores, &key);
        let first = self.read(partition, read.clone()).await?;
        let instance = self.application.instance();
        let plan = instance.context.topology.description();
        let store = &plan.stores[self.store];
        let topic = &plan.topics[store.keyed_like];
        let is_assumed = store.global.is_none()
            && topic.kind == TopicKind::External
            && topic.partitioner.is_none();
        if !is_assumed || !matches!(&first, Answer::Here(found) if is_absent(&found.value)) {
            return Ok(first);
        }
        let is_misplaced = instance.reports.borrow().iter().any(|(id, report)| {
            Some(id.sub_topology) == store.sub_topology && report.has_misplaced_keys
        });
        let count = instance.layout.counts.of_topic(store.keyed_like);
        let candidates = (0..count).filter(|other| is_misplaced || *other == crc32 % count);
        let candidates: Vec<i32> =
            candidates.map(u32::cast_signed).filter(|other| *other != partition).collect();
        let mut result = Ok(first);
        for other in candidates {
            result = match self.read(other, read.clone()).await {
                Ok(Answer::Here(found)) if is_absent(&found.value) => continue,
                found @ Ok(Answer::Here(_)) => return found,
                _ if !is_misplaced => continue,
                Ok(Answer::Elsewhere(_)) => Err(Error::Usage(format!(
                    "cannot locate a key of store {}: topic {} is not partitioned by murmur2; declare its partitioner \
                     with `Topic::partitioned_by_crc32` or `partitioned_by`",
                    store.name, topic.name
                ))),
                unavailable => unavailable,
            };
        }
        result
    }

    async fn read<T: Send + 'static>(
        &self,
        partition: i32,
        read: impl FnOnce(&Q, &dyn Stores) -> Result<T, Error> + Send + 'static,
    ) -> Result<Answer<T>, Error> {
        if let Some(outcome) = self.application.shared.outcome.borrow().clone() {
            return Err(outcome
                .err()
                .unwrap_or_else(|| Error::Usage("the instance has stopped".to_owned())));
        }
        let instance = self.application.instance();
        let task =
            self.sub_topology(&instance).map(|sub_topology| TaskId { sub_topology, partition });
        if task.is_some_and(|task| !instance.slots.contains_key(&task)) {
            return Err(Error::Usage(format!("the store has no partition {partition}")));
        }
        let (query, allows_stale, blocking) =
            (Arc::clone(&self.query), self.allows_stale, instance.context.seams.blocking);
        let work = move || {
            let view = locks::read(&instance.slot(task).view);
            let is_stale = task.is_some() && view.input_offsets().is_empty();
            if !view.is_readable() || is_stale && !allows_stale {
                drop(view);
                return redirect(&instance, task);
            }
            let topics = &instance.context.topology.description().topics;
            let offsets = view.input_offsets().iter();
            let offsets = offsets.map(|(topic, offset)| {
                (TopicPartition::new(Arc::clone(&topics[*topic].name), partition), *offset)
            });
            Ok(Answer::Here(Found {
                value: read(&query, &*view)?,
                offsets: offsets.collect(),
                is_stale,
            }))
        };
        blocking.run(work).await
    }
}

/// The result for a state that cannot be read here.
fn redirect<T>(instance: &Instance, task: Option<TaskId>) -> Result<Answer<T>, Error> {
    let Some(task) = task else {
        return Ok(Answer::Restoring(Some(*instance.global_lag.borrow())));
    };
    let owner = instance
        .assignment
        .borrow()
        .peers
        .iter()
        .find(|peer| peer.active.contains(&task_of(&task)))
        .cloned();
    let status = instance.reports.borrow()[&task].status.clone();
    match (owner, status.error) {
        (Some(owner), _) if owner.instance != instance.instance_id => {
            Ok(Answer::Elsewhere(owner.address))
        }
        (_, Some(error)) if status.phase == Phase::Failed => Err(error),
        _ => Ok(Answer::Restoring(status.lag)),
    }
}

impl<K: Key, V: Stored> StoreHandle<KeyValueQuery<K, V>> {
    /// Returns the value of a key.
    ///
    /// # Errors
    /// See [`StoreHandle`].
    pub async fn get(&self, key: K) -> Result<Answer<Option<V>>, Error> {
        let partition = self.query.partition(&key, &self.application.instance().layout.counts);
        self.read_key((key, partition), Option::is_none, KeyValueQuery::get).await
    }

    /// Returns the first `limit` rows of a partition in a range of keys, in the order of the encoded keys.
    ///
    /// # Errors
    /// See [`StoreHandle`].
    pub async fn range(
        &self,
        partition: i32,
        keys: impl RangeBounds<K> + Send + 'static,
        limit: usize,
    ) -> Result<Answer<Vec<(K, V)>>, Error> {
        self.read(partition, move |query, stores| query.range(stores, keys, limit)).await
    }
}

impl<K: Key, V: Stored> StoreHandle<WindowQuery<K, V>> {
    /// Returns a key's windows that start in a range of times, in the order of their ends.
    ///
    /// # Errors
    /// See [`StoreHandle`].
    pub async fn fetch(
        &self,
        key: K,
        starts: impl RangeBounds<i64> + Send + 'static,
    ) -> Result<Answer<Vec<(Windowed<K>, V)>>, Error> {
        let partition = self.query.partition(&key, &self.application.instance().layout.counts);
        let starts = (starts.start_bound().cloned(), starts.end_bound().cloned());
        self.read_key((key, partition), Vec::is_empty, move |query, stores, key| {
            query.fetch(stores, key, starts)
        })
        .await
    }

    /// Returns the first `limit` windows of a partition that start in a range of times, in the order of their ends.
    ///
    /// # Errors
    /// See [`StoreHandle`].
    pub async fn fetch_all(
        &self,
        partition: i32,
        starts: impl RangeBounds<i64> + Send + 'static,
        limit: usize,
    ) -> Result<Answer<Vec<(Windowed<K>, V)>>, Error> {
        self.read(partition, move |query, stores| query.fetch_all(stores, starts, limit)).await
    }
}

impl<K: Key, V: Stored> StoreHandle<VersionedQuery<K, V>> {
    /// Returns the newest value of a key.
    ///
    /// # Errors
    /// See [`StoreHandle`].
    pub async fn get(&self, key: K) -> Result<Answer<Option<V>>, Error> {
        self.get_as_of(key, i64::MAX).await
    }

    /// Returns the value that a key had at a time. Before the table's history it may be missing.
    ///
    /// # Errors
    /// See [`StoreHandle`].
    pub async fn get_as_of(&self, key: K, time: i64) -> Result<Answer<Option<V>>, Error> {
        let partition = self.query.partition(&key, &self.application.instance().layout.counts);
        self.read_key((key, partition), Option::is_none, move |query, stores, key| {
            query.get_as_of(stores, key, time)
        })
        .await
    }
}

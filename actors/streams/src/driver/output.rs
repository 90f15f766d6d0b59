//! What a test reads from the driver: output topics, stores and counters.

use super::{Driver, RawRecord};
use crate::engine::{Counters, Input};
use crate::{Error, Key, Record, Stored, Topic, Windowed};

/// Output and state. Reading a topic returns the committed records that were not read before, in the order in
/// which they were written. Each method returns [`Error::Usage`] for an unknown name or the wrong types.
impl Driver {
    /// Reads a topic as bytes.
    pub fn read_raw(&mut self, topic: &str) -> Result<Vec<RawRecord>, Error> {
        let id = self.topic(topic)?;
        let written = self.cluster()?.order[id].len();
        let from = self.read.insert(id, written).unwrap_or(0);
        let cluster = self.cluster()?;
        let raw = |at: &(usize, usize)| {
            let Input { key, value, timestamp, headers, .. } = cluster.record(id, *at).clone();
            RawRecord { key, value, timestamp, headers, partition: Some(at.0 as i32) }
        };
        Ok(cluster.order[id][from..].iter().map(raw).collect())
    }

    /// Reads a topic's records. The value of a tombstone is `None`.
    pub fn changes<K: Key, V: 'static>(
        &mut self,
        topic: &Topic<K, V>,
    ) -> Result<Vec<Record<K, Option<V>>>, Error> {
        let decode = |raw: RawRecord| {
            let key = raw.key.as_deref().map(K::decode).transpose()?;
            Ok(Record {
                key,
                value: topic.decode(raw.value.as_ref(), &raw.headers)?,
                timestamp: raw.timestamp,
            })
        };
        let records: Result<_, crate::BoxError> =
            self.read_raw(&topic.name)?.into_iter().map(decode).collect();
        records.map_err(|error| {
            Error::Usage(format!("a record of topic {} does not decode: {error}", topic.name))
        })
    }

    /// Reads a topic's records, without tombstones.
    pub fn records<K: Key, V: 'static>(
        &mut self,
        topic: &Topic<K, V>,
    ) -> Result<Vec<Record<K, V>>, Error> {
        let changes = self.changes(topic)?.into_iter();
        Ok(changes
            .filter_map(|Record { key, value, timestamp }| {
                Some(Record { key, value: value?, timestamp })
            })
            .collect())
    }

    /// Reads a topic's values, without tombstones.
    pub fn values<K: Key, V: 'static>(&mut self, topic: &Topic<K, V>) -> Result<Vec<V>, Error> {
        Ok(self.records(topic)?.into_iter().map(|record| record.value).collect())
    }

    /// Returns the value of a key in a key-value store.
    pub fn get<K: Key, V: Stored>(&mut self, store: &str, key: &K) -> Result<Option<V>, Error> {
        let query = self.topology.key_value_store(store)?;
        let mut values = self.cluster()?.views(query.store()).map(|stores| query.get(&stores, key));
        values.find_map(Result::transpose).transpose()
    }

    /// Returns all rows of a key-value store, in the order of their encoded keys.
    pub fn rows<K: Key, V: Stored>(&mut self, store: &str) -> Result<Vec<(K, V)>, Error> {
        let (query, mut rows) = (self.topology.key_value_store(store)?, Vec::new());
        for stores in self.cluster()?.views(query.store()) {
            rows.extend(query.range(&stores, .., usize::MAX)?);
        }
        rows.sort_by_cached_key(|(key, _)| crate::key::encoded(key));
        Ok(rows)
    }

    /// Returns a key's windows in the store of a windowed aggregation, in the order of their ends.
    pub fn windows<K: Key, V: Stored>(
        &mut self,
        store: &str,
        key: &K,
    ) -> Result<Vec<(Windowed<K>, V)>, Error> {
        let (query, mut rows) = (self.topology.window_store(store)?, Vec::new());
        for stores in self.cluster()?.views(query.store()) {
            rows.extend(query.fetch(&stores, key, ..)?);
        }
        Ok(rows)
    }

    /// The committed counts of all tasks, such as those of dropped records.
    pub fn counters(&self) -> Counters {
        self.cluster.as_ref().map(|cluster| cluster.counters.clone()).unwrap_or_default()
    }
}

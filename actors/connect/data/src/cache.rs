//! Bounded caches of what converters, transforms and predicates derive from a schema or a topic name.

use std::collections::HashMap;
use std::sync::Arc;

use crate::{DataError, Schema, Type, Value};

/// The memory that the schemas in one cache may take, approximately.
pub(crate) const MAX_CACHE_BYTES: usize = 16 << 20;

/// Maps the address of a schema to a derived value. A full cache starts again empty.
#[derive(Debug)]
pub struct SchemaCache<V> {
    /// An entry keeps its schema alive, so that no other schema can get the same address.
    entries: Vec<(Arc<Schema>, V)>,
    positions: HashMap<usize, usize>,
    last: usize,
    capacity: usize,
    bytes: usize,
}

impl<V> Default for SchemaCache<V> {
    fn default() -> Self {
        Self::new(1000)
    }
}

impl<V> SchemaCache<V> {
    pub(crate) fn new(capacity: usize) -> Self {
        Self { entries: Vec::new(), positions: HashMap::new(), last: 0, capacity, bytes: 0 }
    }

    /// Returns the value for a schema, and derives it if the schema is new.
    ///
    /// # Errors
    /// The error of `derive`, which is not cached.
    pub fn get(
        &mut self,
        schema: &Arc<Schema>,
        derive: impl FnOnce() -> Result<V, DataError>,
    ) -> Result<&V, DataError> {
        let last = self.entries.get(self.last).map(|(last, _)| last);
        if !last.is_some_and(|last| Arc::ptr_eq(last, schema)) {
            let address = Arc::as_ptr(schema).addr();
            if let Some(&position) = self.positions.get(&address) {
                self.last = position;
            } else if last != Some(schema) {
                // The comparison serves a connector that builds an equal schema for every record.
                let derived = derive()?;
                if self.entries.len() >= self.capacity || self.bytes >= MAX_CACHE_BYTES {
                    *self = Self::new(self.capacity);
                }
                self.bytes += size_bytes(schema);
                self.last = self.entries.len();
                self.positions.insert(address, self.last);
                self.entries.push((Arc::clone(schema), derived));
            }
        }
        Ok(&self.entries[self.last].1)
    }
}

/// Estimates the memory of a schema and its parts.
pub(crate) fn size_bytes(schema: &Schema) -> usize {
    let parts = match &schema.kind {
        Type::Array(items) => size_bytes(items),
        Type::Map(keys, values) => size_bytes(keys) + size_bytes(values),
        _ => schema.fields().iter().map(|field| field.name.len() + size_bytes(&field.schema)).sum(),
    };
    let parameters = schema.parameters.iter().flat_map(|(name, value)| [name, value]);
    let texts: usize =
        schema.name.iter().chain(&schema.doc).chain(parameters).map(|text| text.len()).sum();
    size_of::<Schema>() + parts + texts + schema.default.as_ref().map_or(0, Value::size_bytes)
}

/// Maps a topic name to the result of a regular expression. A full cache starts again empty.
#[derive(Debug, Default)]
pub struct TopicCache<V>(HashMap<Arc<str>, V>);

impl<V: Clone> TopicCache<V> {
    const CAPACITY: usize = 4096;

    /// Returns the value for a topic, and derives it if the topic is new.
    pub fn get(&mut self, topic: &Arc<str>, derive: impl FnOnce() -> V) -> V {
        if let Some(known) = self.0.get(topic) {
            return known.clone();
        } else if self.0.len() >= Self::CAPACITY {
            self.0.clear();
        }
        self.0.entry(Arc::clone(topic)).or_insert_with(derive).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_is_derived_once_and_the_cache_stays_within_its_capacity() {
        let mut cache = SchemaCache::new(3);
        let schemas: Vec<_> =
            (0..10).map(|version| Arc::new(Schema::string().version(version))).collect();
        let mut derivations = 0;
        for index in [0, 1, 0, 2, 1, 1, 0] {
            let derive = || {
                derivations += 1;
                Ok(index)
            };
            assert_eq!(cache.get(&schemas[index], derive), Ok(&index));
        }
        assert_eq!(derivations, 3);
        let equal = Arc::new(Schema::string().version(0));
        assert_eq!(cache.get(&equal, || Ok(99)), Ok(&0));
        for (index, schema) in schemas.iter().enumerate() {
            assert_eq!(cache.get(schema, || Ok(index)), Ok(&index));
            assert!(cache.entries.len() <= 3);
        }
    }
}

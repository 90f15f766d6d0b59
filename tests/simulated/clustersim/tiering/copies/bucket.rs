//! Reads the store's contents, and checks each change that a node makes.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use odeon_actors::tiering::{Manifest, MemoryStore, SharedStore, Store, StoreError, Upload};
use odeon_tests::records;

use super::World;

impl World {
    /// The keys of the manifests, oldest first.
    pub(super) fn manifest_keys(&self) -> Vec<String> {
        let objects = self.bucket.objects();
        let keys = objects.keys().filter(|key| key.contains("/0/manifest/"));
        keys.cloned().collect()
    }

    /// The newest manifest. It is empty if there is none, or if it is corrupt.
    pub(super) fn manifest(&self) -> Manifest {
        let newest = self.manifest_keys().pop();
        let decoded = newest.and_then(|key| Manifest::decode(&self.bucket.objects()[&key]).ok());
        decoded.unwrap_or_default()
    }

    /// The offsets and values in the newest manifest's segments, from the one that has the offset `from`.
    pub(super) fn stored(&self, from: usize) -> Vec<(usize, String)> {
        let manifest = self.manifest();
        let objects = self.bucket.objects().clone();
        let mut stored = Vec::new();
        for segment in manifest.segments_from(from as i64) {
            let name = format!("/0/{}.log", segment.name());
            let Some((_, bytes)) = objects.iter().find(|(key, _)| key.ends_with(&name)) else {
                panic!("manifest {} lists the missing object {name}", manifest.number);
            };
            let found = records::read(bytes).into_iter();
            stored.extend(found.map(|(offset, _, value)| (offset as usize, value)));
        }
        stored
    }

    pub(super) fn tiered_end(&self) -> usize {
        self.manifest().next_offset() as usize
    }
}

/// A node's store, which panics at a change that its cluster must not make.
#[derive(Debug, Clone)]
pub(super) struct CheckedStore {
    pub(super) inner: SharedStore,
    pub(super) bucket: MemoryStore,
    pub(super) is_read_only: Arc<AtomicBool>,
}

impl CheckedStore {
    fn check_change(&self, key: &str) {
        let is_read_only = self.is_read_only.load(Ordering::SeqCst);
        assert!(!is_read_only, "a recovered copy changes {key} before its take-over");
    }

    /// Checks a write that would replace an existing object. No object of a partition may be replaced.
    fn check_replacement(&self, key: &str) {
        self.check_change(key);
        let is_replaced = key.contains("/0/") && self.bucket.objects().contains_key(key);
        assert!(!is_replaced, "{key} is overwritten");
    }
}

#[ractor::async_trait]
impl Store for CheckedStore {
    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.inner.get(key, range).await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.check_replacement(key);
        self.inner.put(key, bytes).await
    }

    async fn create(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.check_change(key);
        self.inner.create(key, bytes).await
    }

    fn upload(&self, key: &str) -> Box<dyn Upload> {
        self.check_replacement(key);
        self.inner.upload(key)
    }

    async fn list(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        self.inner.list(directory).await
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.check_change(key);
        self.inner.delete(key).await
    }
}

//! A store in memory with latency and faults, for tests and simulations. Its behaviour follows from a seed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use odeon_kernel::locks::lock;
use odeon_kernel::{Rng, SharedClock};

use super::{Store, StoreError, Upload};

type Objects = BTreeMap<String, Bytes>;

/// How a [`MemoryStore`] misbehaves.
#[derive(Debug, Clone, Copy, Default)]
pub struct StoreFaults {
    /// The time before a request takes effect.
    pub latency: Duration,
    /// The most that is added to the latency at random.
    pub jitter: Duration,
    /// The share of requests that fail without effect. At 100, the store is down.
    pub failure_percent: u64,
    /// The share of the other requests that take effect, and then fail.
    pub lost_response_percent: u64,
    /// Requests whose keys end with this text wait until it is changed.
    pub stalled_suffix: Option<&'static str>,
}

/// A client of a bucket in memory. Its clones share its faults.
#[derive(Clone)]
pub struct MemoryStore {
    objects: Arc<Mutex<Objects>>,
    faults: Arc<Mutex<StoreFaults>>,
    requests: Arc<AtomicU64>,
    clock: SharedClock,
    rng: Arc<Rng>,
}

impl std::fmt::Debug for MemoryStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MemoryStore").finish_non_exhaustive()
    }
}

impl MemoryStore {
    /// Reads of an object with these contents fail as if it were in an archive storage class.
    pub const ARCHIVED: &str = "InvalidObjectState";

    /// Creates an empty bucket without faults.
    pub fn new(clock: SharedClock, seed: u64) -> Self {
        Self {
            objects: Arc::default(),
            faults: Arc::default(),
            requests: Arc::default(),
            clock,
            rng: Arc::new(Rng::from_seed(seed)),
        }
    }

    /// Returns another client of the same bucket, with its own faults.
    #[must_use]
    pub fn client(&self) -> Self {
        Self { faults: Arc::default(), ..self.clone() }
    }

    /// Replaces this client's faults.
    pub fn set_faults(&self, faults: StoreFaults) {
        *lock(&self.faults) = faults;
    }

    /// Locks the bucket, so that a test can inspect or corrupt it.
    pub fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        lock(&self.objects)
    }

    /// Returns the number of requests from all clients.
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    fn faults(&self) -> StoreFaults {
        *lock(&self.faults)
    }

    async fn request<T>(
        &self,
        key: &str,
        effect: impl FnOnce(&mut Objects) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let faults = self.faults();
        let jitter = Duration::from_micros(self.rng.below(faults.jitter.as_micros() as u64));
        self.clock.sleep(faults.latency + jitter).await;
        while self.faults().stalled_suffix.is_some_and(|suffix| key.ends_with(suffix)) {
            self.clock.sleep(Duration::from_millis(50)).await;
        }
        let fail = |percent: u64| match self.rng.below(100) < percent {
            true => {
                Err(StoreError::Failed { key: key.to_owned(), reason: "injected fault".to_owned() })
            }
            false => Ok(()),
        };
        fail(faults.failure_percent)?;
        let result = effect(&mut self.objects());
        fail(faults.lost_response_percent)?;
        result
    }
}

#[ractor::async_trait]
impl Store for MemoryStore {
    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.request(key, |objects| {
            let bytes = objects.get(key).ok_or_else(|| StoreError::NotFound(key.to_owned()))?;
            if bytes.starts_with(Self::ARCHIVED.as_bytes()) {
                let reason = Self::ARCHIVED.to_owned();
                return Err(StoreError::Archived { key: key.to_owned(), reason });
            }
            let within = |position: u64| position.min(bytes.len() as u64) as usize;
            Ok(bytes.slice(within(range.start)..within(range.end)))
        })
        .await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.request(key, |objects| {
            objects.insert(key.to_owned(), bytes);
            Ok(())
        })
        .await
    }

    async fn create(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.request(key, |objects| {
            if objects.contains_key(key) {
                return Err(StoreError::AlreadyExists(key.to_owned()));
            }
            objects.insert(key.to_owned(), bytes);
            Ok(())
        })
        .await
    }

    fn upload(&self, key: &str) -> Box<dyn Upload> {
        Box::new(MemoryUpload { store: self.clone(), key: key.to_owned(), bytes: Vec::new() })
    }

    async fn list(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        let prefix = match directory {
            "" => String::new(),
            _ => format!("{directory}/"),
        };
        self.request(directory, |objects| {
            let below = objects
                .range(prefix.clone()..)
                .map_while(|(key, _)| key.strip_prefix(prefix.as_str()));
            let names: BTreeSet<&str> = below.filter_map(|rest| rest.split('/').next()).collect();
            Ok(names.into_iter().map(str::to_owned).collect())
        })
        .await
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.request(key, |objects| {
            objects.remove(key);
            Ok(())
        })
        .await
    }
}

struct MemoryUpload {
    store: MemoryStore,
    key: String,
    bytes: Vec<u8>,
}

#[ractor::async_trait]
impl Upload for MemoryUpload {
    async fn write(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        self.bytes.extend_from_slice(&bytes);
        Ok(())
    }

    async fn finish(self: Box<Self>) -> Result<(), StoreError> {
        let Self { store, key, bytes } = *self;
        store.put(&key, bytes.into()).await
    }
}

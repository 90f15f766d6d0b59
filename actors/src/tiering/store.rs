//! What tiered storage needs from an object store.

use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

/// A store that several actors use.
pub type SharedStore = Arc<dyn Store>;

/// Why a request to the store failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The object with this key does not exist.
    #[error("object {0} does not exist in remote storage")]
    NotFound(String),
    /// The object with this key exists, so it was not created.
    #[error("object {0} already exists in remote storage")]
    AlreadyExists(String),
    /// The object is intact, but in an archive storage class, so it cannot be read until an operator restores it.
    #[error("the request to remote storage for {key} failed: {reason}")]
    Archived {
        /// The object's key.
        key: String,
        /// The store's response, and the remedy.
        reason: String,
    },
    /// Any other failure. A write may have taken effect, or may still do so.
    #[error("the request to remote storage for {key} failed: {reason}")]
    Failed {
        /// The object's key, or the listed prefix.
        key: String,
        /// The cause.
        reason: String,
    },
}

/// An object store with strongly consistent reads and listings.
///
/// Keys are relative to the configured prefix. A successful write is atomic and durable. Every request ends within a
/// bounded time.
#[ractor::async_trait]
pub trait Store: Debug + Send + Sync {
    /// Reads a nonempty range of an object. Returns fewer bytes if the object ends within the range.
    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError>;

    /// Writes an object, replacing any with the same key.
    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError>;

    /// Writes an object unless it exists. At most one of several concurrent calls succeeds.
    async fn create(&self, key: &str, bytes: Bytes) -> Result<(), StoreError>;

    /// Starts writing an object that may be too large for memory.
    fn upload(&self, key: &str) -> Box<dyn Upload>;

    /// Returns the names of the objects and directories directly under `directory`, in any order. Neither has a
    /// trailing slash, and the root is `""`. A directory that does not exist is empty.
    async fn list(&self, directory: &str) -> Result<Vec<String>, StoreError>;

    /// Deletes an object. Succeeds if it does not exist.
    async fn delete(&self, key: &str) -> Result<(), StoreError>;
}

/// An object that is being written. Dropping it before [`Upload::finish`] aborts the upload.
#[ractor::async_trait]
pub trait Upload: Send {
    /// Appends any number of bytes. Waits while the upload's bounded buffer is full.
    async fn write(&mut self, bytes: Bytes) -> Result<(), StoreError>;

    /// Makes the object durable and visible.
    async fn finish(self: Box<Self>) -> Result<(), StoreError>;
}

//! The actors' [`Store`], which runs a [`Backend`] on threads of its own.
//!
//! Hashing, TLS and a shared directory that hangs therefore occupy no thread that serves the local tail.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use object_store::{PutMode, PutPayloadMut};
use odeon_actors::tiering::{Store, StoreError, Upload};
use odeon_kernel::TaskGuard;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::backend::{Backend, Part, failed};
use crate::node::SystemRuntime;

/// The size of every part of an upload but the last. An upload holds two parts in memory.
pub(super) const PART_BYTES: usize = 8 << 20;
const MAX_THREADS: usize = 4;
const STOPPED: &str = "the request's task has stopped";

#[derive(Debug)]
pub(super) struct ObjectStorage {
    backend: Arc<Backend>,
    runtime: SystemRuntime,
}

impl ObjectStorage {
    pub(super) fn new(backend: Backend) -> std::io::Result<Self> {
        let cores = odeon_kernel::system::usable_cores();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads((cores / 2).clamp(1, MAX_THREADS))
            .thread_name("odeon-tiering")
            .enable_all()
            .build()?;
        Ok(Self { backend: Arc::new(backend), runtime: runtime.into() })
    }

    /// See [`Backend::rejection`].
    pub(super) async fn rejection(&self) -> Option<String> {
        let probe = self.run("", |backend, _| async move { Ok(backend.rejection().await) });
        probe.await.unwrap_or_else(|error| Some(error.to_string()))
    }

    /// Dropping the future cancels the request.
    async fn run<T, F>(
        &self,
        key: &str,
        request: impl FnOnce(Arc<Backend>, String) -> F,
    ) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        let mut task = {
            let _runtime = self.runtime.handle.enter();
            TaskGuard::spawn(request(self.backend.clone(), key.to_owned()))
        };
        task.join().await.unwrap_or_else(|| Err(failed(key, STOPPED)))
    }

    async fn write(&self, key: &str, bytes: Bytes, mode: PutMode) -> Result<(), StoreError> {
        self.run(key, |backend, key| async move { backend.put(&key, bytes.into(), mode).await })
            .await
    }
}

#[ractor::async_trait]
impl Store for ObjectStorage {
    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.run(key, |backend, key| async move { backend.get(&key, range).await }).await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.write(key, bytes, PutMode::Overwrite).await
    }

    async fn create(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.write(key, bytes, PutMode::Create).await
    }

    fn upload(&self, key: &str) -> Box<dyn Upload> {
        let (parts, receiver) = mpsc::channel(1);
        let (backend, owned) = (self.backend.clone(), key.to_owned());
        let upload = async move { backend.upload(&owned, receiver).await };
        Box::new(PartWriter {
            key: key.to_owned(),
            part: PutPayloadMut::new(),
            parts,
            task: Some(self.runtime.handle.spawn(upload)),
        })
    }

    async fn list(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        self.run(directory, |backend, key| async move { backend.list(&key).await }).await
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.run(key, |backend, key| async move { backend.delete(&key).await }).await
    }
}

/// Fills one part while its task sends the previous one. The task outlives it, to abort an unfinished upload.
struct PartWriter {
    key: String,
    part: PutPayloadMut,
    parts: mpsc::Sender<Part>,
    task: Option<JoinHandle<Result<(), StoreError>>>,
}

impl PartWriter {
    /// Waits until the task has taken the part, or for the upload's result after the last part or a failure.
    async fn send(&mut self, is_last: bool) -> Result<(), StoreError> {
        let payload = std::mem::take(&mut self.part).freeze();
        let is_sent = self.parts.send(Part { payload, is_last }).await.is_ok();
        if is_sent && !is_last && self.parts.reserve().await.is_ok() {
            return Ok(());
        }
        let task = self.task.take().ok_or_else(|| failed(&self.key, STOPPED))?;
        task.await.map_err(|error| failed(&self.key, error))?
    }
}

#[ractor::async_trait]
impl Upload for PartWriter {
    async fn write(&mut self, mut bytes: Bytes) -> Result<(), StoreError> {
        while !bytes.is_empty() {
            match PART_BYTES - self.part.content_length() {
                0 => self.send(false).await?,
                free => self.part.push(bytes.split_to(free.min(bytes.len()))),
            }
        }
        Ok(())
    }

    async fn finish(mut self: Box<Self>) -> Result<(), StoreError> {
        self.send(true).await
    }
}

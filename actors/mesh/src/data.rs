//! Data services, whose replies are large. See [`Mesh::call_data`](crate::Mesh::call_data).

use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::os::fd::BorrowedFd;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use odeon_model::NodeId;
use tokio::runtime::Handle;

use crate::{Handler, handler};

/// The largest reply on a data connection: 4 MiB.
pub const MAX_DATA_BYTES: usize = 4 << 20;

/// A range of a file that the kernel sends from the page cache.
pub trait FileRange: Debug + Send + Sync {
    /// The bytes that have not been sent yet.
    fn size_bytes(&self) -> usize;

    /// Sends as much as a non-blocking socket accepts.
    ///
    /// # Errors
    /// `WouldBlock` if the socket's buffer is full. Any other error closes the connection.
    fn send(&mut self, socket: BorrowedFd<'_>) -> io::Result<()>;
}

/// A piece of a reply. The caller receives the pieces concatenated.
#[derive(Debug)]
pub enum Chunk {
    /// Bytes in memory.
    Memory(Bytes),
    /// Bytes in a file. Only allowed if [`ReplyLimits::allows_files`].
    File(Box<dyn FileRange>),
}

impl Chunk {
    /// The size of the piece.
    pub fn size_bytes(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::File(range) => range.size_bytes(),
        }
    }

    /// Copies chunks into one buffer. Returns `None` if one of them is in a file.
    pub fn concat(chunks: &[Self]) -> Option<Bytes> {
        let slices = chunks.iter().map(|chunk| match chunk {
            Self::Memory(bytes) => Some(&bytes[..]),
            Self::File(_) => None,
        });
        Some(slices.collect::<Option<Vec<_>>>()?.concat().into())
    }
}

/// What the connection on which a request arrived can carry back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplyLimits {
    /// The largest reply.
    pub max_bytes: usize,
    /// Whether the reply may contain [`Chunk::File`].
    pub allows_files: bool,
}

type Reply = Result<Vec<Chunk>, String>;
type ReplyFuture = Pin<Box<dyn Future<Output = Reply> + Send>>;

/// A data service's handler, and the runtime on which the handler and its connections run.
#[derive(Clone)]
pub struct DataService {
    pub(crate) runtime: Handle,
    pub(crate) handler: Arc<dyn Fn(NodeId, Bytes, ReplyLimits) -> ReplyFuture + Send + Sync>,
}

impl DataService {
    /// Wraps an async function, which yields the reply or the reason for rejecting the request.
    pub fn new<F, A>(runtime: Handle, respond: F) -> Self
    where
        F: Fn(NodeId, Bytes, ReplyLimits) -> A + Send + Sync + 'static,
        A: Future<Output = Reply> + Send + 'static,
    {
        Self {
            runtime,
            handler: Arc::new(move |from, request, limits| {
                Box::pin(respond(from, request, limits))
            }),
        }
    }

    /// Returns a handler for requests that do not arrive on a data connection's socket.
    pub(crate) fn in_memory(&self, max_bytes: usize) -> Handler {
        let service = self.clone();
        let limits = ReplyLimits { max_bytes, allows_files: false };
        handler(move |from, request| {
            let reply = (service.handler)(from, request, limits);
            let task = service.runtime.spawn(async move {
                Chunk::concat(&reply.await?).ok_or_else(|| "the reply contains a file".to_owned())
            });
            async move {
                match task.await {
                    Ok(reply) => reply,
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    Err(error) => Err(error.to_string()),
                }
            }
        })
    }
}

impl Debug for DataService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DataService")
    }
}

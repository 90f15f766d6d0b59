//! Workers that process the records of a queue, and the set from which a pool takes them.
//!
//! A worker has at most one record at a time, so its crash or hang affects no other record.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use odeon_kernel::watch;
use ractor::{ActorRef, ActorStatus, RpcReplyPort};
use tokio::sync::oneshot;

use crate::typed::function::Function;
use crate::{AcquiredRecord, ConsumedRecord, Outcome};

mod attempt;
mod dispatcher;
mod policy;
mod retries;
mod settings;
mod typed;

pub use typed::WorkerPool;

/// A record for a [`ractor`] worker. The actor's message type is this type or implements `From` for it.
#[derive(Debug)]
pub struct Job {
    /// The record.
    pub record: ConsumedRecord,
    /// The number of this delivery, from 1. It includes the retries in this pool.
    pub delivery_count: u16,
    /// Reply on this port after processing the record. Dropping the port releases the record.
    pub done: RpcReplyPort<Outcome>,
}

impl ractor::Message for Job {}

/// A processor of a queue's records.
///
/// Implemented for every [`ActorRef`] whose message type implements `From<Job>`. With the `actix` feature it is also
/// implemented for `actix::Recipient<AcquiredRecord>`, whose handler returns the [`Outcome`].
pub trait Worker: Send + Sync + 'static {
    /// Processes a record. Resolves to `None` if the worker failed, which releases the record.
    fn process(&self, record: AcquiredRecord) -> BoxFuture<'_, Option<Outcome>>;

    /// Returns whether the worker has stopped permanently, which removes it from its pool.
    fn has_stopped(&self) -> bool {
        false
    }
}

impl<M: ractor::Message + From<Job>> Worker for ActorRef<M> {
    fn process(&self, acquired: AcquiredRecord) -> BoxFuture<'_, Option<Outcome>> {
        let (done, reply) = oneshot::channel::<Outcome>();
        let job = Job {
            record: acquired.record,
            delivery_count: acquired.delivery_count,
            done: done.into(),
        };
        // A failed send drops the port.
        let _ = self.cast(M::from(job));
        // The task keeps the port open, so that a reply after the pool has stopped does not fail the actor.
        let reply = odeon_kernel::spawn(reply);
        Box::pin(async move { reply.await.ok()?.ok() })
    }

    fn has_stopped(&self) -> bool {
        matches!(
            self.get_status(),
            ActorStatus::Draining | ActorStatus::Stopping | ActorStatus::Stopped
        )
    }
}

#[cfg(feature = "actix")]
impl actix::Message for AcquiredRecord {
    type Result = Outcome;
}

#[cfg(feature = "actix")]
impl<A: actix::Actor> actix::dev::MessageResponse<A, AcquiredRecord> for Outcome {
    fn handle(self, _: &mut A::Context, reply: Option<actix::dev::OneshotSender<Self>>) {
        if let Some(reply) = reply {
            let _ = reply.send(self);
        }
    }
}

#[cfg(feature = "actix")]
impl Worker for actix::Recipient<AcquiredRecord> {
    fn process(&self, record: AcquiredRecord) -> BoxFuture<'_, Option<Outcome>> {
        Box::pin(async move { self.send(record).await.ok() })
    }

    fn has_stopped(&self) -> bool {
        !self.connected()
    }
}

/// Identifies a worker in its [`Workers`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkerId(u64);

/// The workers of [`Client::work`](crate::Client::work). They can join and leave while the pool runs. Clones refer to
/// the same set.
#[derive(Clone)]
pub struct Workers(Arc<watch::Sender<Members>>);

#[derive(Clone)]
enum Processor {
    Worker(Arc<dyn Worker>),
    /// Unlike a [`Worker`], it reports why it failed.
    Function(Function),
}

impl Processor {
    fn has_stopped(&self) -> bool {
        matches!(self, Self::Worker(worker) if worker.has_stopped())
    }
}

#[derive(Default)]
struct Members {
    next_id: u64,
    idle: VecDeque<(WorkerId, Processor)>,
    busy: BTreeSet<WorkerId>,
}

impl Workers {
    /// Returns an empty set.
    pub fn new() -> Self {
        Self(Arc::new(watch::Sender::new(Members::default())))
    }

    /// Adds a worker, which gets one record at a time. Add it several times to give it several.
    pub fn add(&self, worker: impl Worker) -> WorkerId {
        self.add_processor(Processor::Worker(Arc::new(worker)))
    }

    fn add_processor(&self, worker: Processor) -> WorkerId {
        let mut id = WorkerId(0);
        self.0.send_modify(|members| {
            id = WorkerId(members.next_id);
            members.next_id += 1;
            // Without records, nothing else would remove stopped workers.
            if members.idle.len().is_power_of_two() {
                members.idle.retain(|(_, worker)| !worker.has_stopped());
            }
            members.idle.push_back((id, worker));
        });
        id
    }

    /// Removes a worker, which still finishes its current record. A stopped actor is removed automatically.
    pub fn remove(&self, id: WorkerId) {
        self.0.send_modify(|members| {
            members.idle.retain(|(other, _)| *other != id);
            members.busy.remove(&id);
        });
    }

    /// The number of idle workers. It may include stopped ones, unless all have stopped.
    fn idle(&self) -> usize {
        let members = self.0.borrow();
        members.idle.len()
            - members.idle.iter().take_while(|(_, worker)| worker.has_stopped()).count()
    }

    /// Takes the worker that has been idle longest.
    fn reserve(&self) -> Option<BusyWorker> {
        let mut found = None;
        self.0.send_if_modified(|members| {
            found = std::iter::from_fn(|| members.idle.pop_front())
                .find(|(_, worker)| !worker.has_stopped());
            members.busy.extend(found.as_ref().map(|(id, _)| *id));
            false
        });
        found.map(|(id, worker)| BusyWorker { id, worker, workers: self.clone() })
    }
}

impl Default for Workers {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Workers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Workers").field("idle", &self.idle()).finish_non_exhaustive()
    }
}

/// A worker that has a record. Dropping this makes it idle again.
struct BusyWorker {
    id: WorkerId,
    worker: Processor,
    workers: Workers,
}

impl Drop for BusyWorker {
    fn drop(&mut self) {
        self.workers.0.send_modify(|members| {
            if members.busy.remove(&self.id) {
                members.idle.push_back((self.id, self.worker.clone()));
            }
        });
    }
}

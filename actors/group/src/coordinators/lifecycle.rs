//! A coordinator's lifecycle: it starts by replaying its log, and stops when it cannot write to it.

use std::time::Duration;

use odeon_kernel::supervisor::{Backoff, ChildSpec, Restart};
use odeon_kernel::{Slot, TaskGuard};
use odeon_model::PartitionId;
use ractor::{Actor, ActorProcessingErr, ActorRef, Message};

use super::log::CoordinatorLogError;
use super::running::child_name;

/// Describes the coordinator of one partition to its supervisor. It stops normally when the partition has another
/// leader. After any other exit it restarts with a backoff, so that a log that rejects appends for a while does not
/// stop the node.
pub(crate) fn child<A: Actor>(
    kind: &str,
    partition: PartitionId,
    slot: &Slot<A::Msg>,
    make: impl Fn() -> (A, A::Arguments) + Send + Sync + 'static,
) -> ChildSpec {
    let backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
    let name = child_name(kind, partition);
    ChildSpec::actor(name, Restart::Transient, slot, make).backoff(backoff)
}

/// Replays the log in the background, so that the coordinator can report that it is loading. `loaded` builds the
/// message that delivers the result.
pub(crate) fn load<M: Message, T: Send + 'static>(
    myself: ActorRef<M>,
    reading: impl Future<Output = Result<T, CoordinatorLogError>> + Send + 'static,
    loaded: impl FnOnce(Result<Box<T>, CoordinatorLogError>) -> M + Send + 'static,
) -> TaskGuard<()> {
    TaskGuard::spawn(async move {
        let read = reading.await.map(Box::new);
        let _ = myself.cast(loaded(read));
    })
}

/// Stops a coordinator after an error of its log. The exit is normal if the partition has another leader.
///
/// # Errors
/// Any other error is returned. The state is then invalid, so the next incarnation replays the log.
pub(crate) fn end<M: Message>(
    myself: &ActorRef<M>,
    error: CoordinatorLogError,
) -> Result<(), ActorProcessingErr> {
    match error {
        CoordinatorLogError::NotLeader => {
            myself.stop(Some("the partition has another leader".to_owned()));
            Ok(())
        }
        error => Err(error.into()),
    }
}

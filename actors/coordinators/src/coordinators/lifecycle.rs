//! A coordinator's life: it begins with reading its log, and ends when that cannot be written.

use std::time::Duration;

use odeon_kernel::supervisor::{Backoff, ChildSpec, Restart};
use odeon_kernel::{Slot, TaskGuard};
use odeon_model::PartitionId;
use ractor::{Actor, ActorProcessingErr, ActorRef, Message};

use super::log::CoordinatorLogError;
use super::running::child_name;

/// The child that coordinates what lives in one partition. It ends normally when the partition has
/// another leader, and is restarted after anything else, after growing pauses: a log that takes no
/// appends for a while must not take the node down.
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

/// Lets the log be read while the coordinator answers that it is. What came of it reaches the
/// coordinator in the message that `loaded` makes.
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

/// What becomes of a coordinator whose log has failed: it ends normally if the partition has another
/// leader.
///
/// # Errors
/// The same error if not. What was decided is worthless then: the next incarnation reads the log again.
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

//! Where leaders and followers write: on their own thread, which is the fastest, unless their disk stalls.

use odeon_kernel::{Blocking, SharedClock};
use odeon_log::{Deferral, Lane, Log, LogError, LogWriter, Written};
use odeon_model::config::{Durability, TopicConfig};

/// Writes the staged batches. Not cancel safe: a cancelled call may still write them.
///
/// # Errors
/// As [`LogWriter::write`].
pub(super) async fn write(
    writer: &mut LogWriter,
    deferral: Deferral,
    blocking: Blocking,
    clock: &SharedClock,
) -> Result<Written, LogError> {
    let dir = writer.log().directory();
    let began = clock.monotonic();
    if dir.stalls().is_likely(began) {
        // Boxed, so that it does not enlarge the future of every message that the actor handles.
        return Box::pin(write_on_pool(writer.clone(), deferral, blocking, clock.clone())).await;
    }
    let written = writer.write_with(deferral);
    dir.stalls().note(began, clock.monotonic());
    written
}

async fn write_on_pool(
    mut writer: LogWriter,
    deferral: Deferral,
    blocking: Blocking,
    clock: SharedClock,
) -> Result<Written, LogError> {
    let dir = writer.log().directory();
    let permit = dir.slots(Lane::Write).acquire(1).await;
    let work = move || {
        let began = clock.monotonic();
        let written = writer.write_with(deferral);
        dir.stalls().note(began, clock.monotonic());
        drop(permit);
        written
    };
    blocking.run(work).await
}

/// With `page-cache` durability, the whole log counts as written, including what was deferred under other settings.
pub(super) fn prepare_durability(log: &Log, config: &TopicConfig) -> Result<(), LogError> {
    match config.durability {
        Durability::PageCache => log.write_deferred(),
        Durability::Fsync => Ok(()),
    }
}

#[cfg(test)]
mod tests;

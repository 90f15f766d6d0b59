//! Where leaders and followers write: on their own thread, which is the fastest, unless their disk stalls.

use odeon_kernel::{Blocking, SharedClock};
use odeon_log::{Lane, LogError, LogWriter, Written};

/// Writes what is staged. Not cancel safe: it may be written all the same.
///
/// # Errors
/// As [`LogWriter::write`].
pub(super) async fn write(
    writer: &mut LogWriter,
    blocking: Blocking,
    clock: &SharedClock,
) -> Result<Written, LogError> {
    let dir = writer.log().directory();
    let began = clock.monotonic();
    if dir.stalls().is_likely(began) {
        // Boxed, or each message of an actor would carry its room.
        return Box::pin(aside(writer.clone(), blocking, clock.clone())).await;
    }
    let written = writer.write();
    dir.stalls().note(began, clock.monotonic());
    written
}

async fn aside(
    mut writer: LogWriter,
    blocking: Blocking,
    clock: SharedClock,
) -> Result<Written, LogError> {
    let dir = writer.log().directory();
    let turn = dir.slots(Lane::Write).acquire(1).await;
    let work = move || {
        let began = clock.monotonic();
        let written = writer.write();
        dir.stalls().note(began, clock.monotonic());
        drop(turn);
        written
    };
    blocking.run(work).await
}

#[cfg(test)]
mod tests;

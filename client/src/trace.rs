//! Runs a handler in a `tracing` span, and copies its record's W3C trace context to the records that it produces.

use odeon_records::RecordHeader;
use tracing::Instrument;

use crate::{ConsumedRecord, Record};

const TRACEPARENT: &str = "traceparent";
const TRACESTATE: &str = "tracestate";
/// A longer header is ignored. W3C asks to propagate at least 512 characters.
const MAX_HEADER_BYTES: usize = 1024;

tokio::task_local! {
    /// The trace headers of the record that the task handles.
    static CONTEXT: Vec<RecordHeader>;
}

/// Runs one attempt to handle `record`.
pub(crate) fn in_span<F: Future>(
    record: &ConsumedRecord,
    group: &str,
    attempt: F,
) -> impl Future<Output = F::Output> + use<F> {
    let header = |name| record.header(name).filter(|value| value.len() <= MAX_HEADER_BYTES);
    let traceparent = header(TRACEPARENT);
    let span = tracing::info_span!(
        "handle",
        group,
        partition = %record.partition,
        offset = record.offset,
        traceparent = traceparent.and_then(|value| str::from_utf8(value).ok()),
    );
    let context = [TRACEPARENT, TRACESTATE]
        .into_iter()
        .filter(|_| traceparent.is_some())
        .filter_map(|name| Some(RecordHeader::new(name, header(name)?.clone())));
    CONTEXT.scope(context.collect(), attempt).instrument(span)
}

/// Adds the trace context of the running handler, unless the record has its own.
pub(crate) fn propagate(record: &mut Record) {
    let _ = CONTEXT.try_with(|context| {
        for header in context {
            // The first is `traceparent`, without which `tracestate` has no meaning.
            if record.headers.iter().any(|own| own.key == header.key) {
                return;
            }
            record.headers.push(header.clone());
        }
    });
}

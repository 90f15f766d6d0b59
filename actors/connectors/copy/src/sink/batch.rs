//! Decodes the records of a topic, and joins consecutive changes so that they share a transaction.

use odeon_connect::{Bookmark, Result, SinkRecord};
use odeon_connect_cdc::copy::wire::{Body, Message};

/// The most bytes of records that are joined.
const MAX_BYTES: usize = 512 << 10;

fn value(record: &SinkRecord) -> &[u8] {
    record.original().value.as_deref().unwrap_or_default()
}

/// Removes at least one record from `records`. Returns their message, and the bookmark of the last one.
pub(super) fn take(records: &mut &[SinkRecord]) -> (Result<Message>, Bookmark) {
    let all = *records;
    let (mut message, mut bytes, mut count) =
        (Message::decode(value(&all[0])), value(&all[0]).len(), 1);
    if let Ok(Message { table, origin, body: Body::Changes { shape, changes } }) = &mut message {
        while let Some(record) = all.get(count)
            && bytes + value(record).len() <= MAX_BYTES
            && let Ok(next) = Message::decode(value(record))
            && let Body::Changes { shape: next_shape, changes: more } = next.body
            && (&next.table, &next.origin, &next_shape) == (&*table, &*origin, &*shape)
        {
            changes.extend(more);
            (bytes, count) = (bytes + value(record).len(), count + 1);
        }
    }
    *records = &all[count..];
    (message, Bookmark::of(all[count - 1].original()))
}

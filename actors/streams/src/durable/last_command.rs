//! The row that identifies the last command of a partition, and the actors that other rows belong to.
//!
//! Its value is the command's offset and then its time. Release 0.1.3 writes only the offset, and compares the whole
//! value with an offset, which gives the same result for both forms.

use bytes::Bytes;

use super::operator::Actors;
use super::rows::{self, CALLS, CallRow, HELD};
use crate::BoxError;
use crate::engine::program::Flow;
use crate::engine::task::Task;
use crate::state::codec::Reader;
use crate::state::due_queue::OTHER_ROWS;

/// The row's key in the store `requests`.
pub(crate) const LAST_OFFSET: &[u8] = &[0xff];

/// Returns the offset and the time in the row.
pub(crate) fn decode(row: &[u8]) -> Result<(i64, Option<i64>), BoxError> {
    let mut reader = Reader(row);
    let offset = reader.time()?;
    Ok((offset, reader.0.first_chunk().copied().map(i64::from_be_bytes)))
}

/// The actor that a row of the store `timers` or `requests` names, if any.
pub(crate) fn actor_of(key: &[u8], row: Option<&[u8]>) -> Option<Bytes> {
    match *key.first()? {
        OTHER_ROWS | HELD => Some(Bytes::copy_from_slice(rows::split_key(key).ok()?.0)),
        CALLS => Some(rows::decode::<CallRow>(row?).ok()?.actor.0),
        _ => None,
    }
}

impl Actors {
    /// Stores the command's offset, and returns whether it is new. The group's offsets alone would not do: they expire
    /// while no host runs.
    pub(super) fn advance_offset(
        &self,
        offset: [u8; 8],
        stored_at: i64,
        task: &mut Task<'_>,
    ) -> Flow<bool> {
        let is_new =
            task.get(self.requests.0, LAST_OFFSET)?.is_none_or(|last| last[..] < offset[..]);
        if is_new {
            let (row, time) = ([offset, stored_at.to_be_bytes()], task.stream_time());
            task.open.put(self.requests.0, LAST_OFFSET, Some(row.as_flattened()), time);
        }
        Ok(is_new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_row_is_read_with_and_without_its_time() {
        let row = b"\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\x01\0";
        assert_eq!(decode(row).unwrap(), (7, Some(256)));
        assert_eq!(decode(&row[..8]).unwrap(), (7, None));
    }
}

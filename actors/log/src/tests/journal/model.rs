//! What a partition must contain after a crash.

use super::*;

/// The base offset, the end offset, and a timestamp that no other batch has.
pub(super) type Batch = (i64, i64, i64);

/// What a partition must and may contain.
#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) id: Uuid,
    pub(super) batches: Vec<Batch>,
    /// Records before this offset may be gone.
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) acknowledged: i64,
    /// A deletion or a restart at another offset was interrupted.
    pub(super) may_be_reset: bool,
}

impl Model {
    /// Compares with what recovery found, and continues from there.
    pub(super) fn check(&mut self, log: &Log) -> std::result::Result<(), String> {
        let (start, end) = (log.view().log_start(), log.view().log_end());
        let mut found = Vec::new();
        let mut offset = start;
        while offset < end {
            let read = log.reader().read(offset, 1 << 20, i64::MAX, true);
            let read = read.map_err(|error| error.to_string())?;
            for (header, _) in split_batches(read.records).map(|batch| batch.unwrap()) {
                found.push((header.base_offset, header.next_offset(), header.max_timestamp));
            }
            offset = read.next_offset;
        }
        if std::mem::take(&mut self.may_be_reset) {
            self.acknowledged = 0;
        } else {
            let is_owed = self.acknowledged > self.start;
            if is_owed && (start > self.start || end < self.acknowledged) {
                return Err(format!("lost records: {start}..{end} of {self:?}"));
            }
            let expected = self.batches.iter().filter(|one| one.1 > start && one.0 < end);
            if !found.iter().eq(expected) {
                return Err(format!("wrong records: {found:?} of {self:?}"));
            }
        }
        (self.batches, self.start, self.end) = (found, start, end);
        self.acknowledged = self.acknowledged.min(end).max(log.view().durable_end());
        Ok(())
    }
}

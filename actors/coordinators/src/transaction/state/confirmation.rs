//! Which replies must wait until the coordinator has confirmed that it still leads.
//!
//! A paused or partitioned coordinator does not know that it was replaced, and its producers continue with its
//! successor. A decision that writes a record is safe, because that append fails. One that writes nothing could fence a
//! healthy producer, or take a new commit for a retry of the last one.

use odeon_model::{ErrorCode, TopicPartition};

use super::{Refusal, Turn};
use crate::producer_ids::Producer;
use crate::transaction::message::AddRequest;
use crate::transaction::record;

impl Turn<'_> {
    /// Makes the result of InitProducerId or EndTxn depend on an append, unless the client will retry anyway.
    pub(crate) fn confirm(
        &mut self,
        result: Result<Producer, Refusal>,
    ) -> Result<Producer, Refusal> {
        match result {
            Err(Refusal::WantsProducerId) => {}
            Err(Refusal::Code(code)) if !is_final(code) => {}
            _ => self.ensure_record(),
        }
        result
    }

    /// The same for AddPartitionsToTxn. A successful verification writes nothing, because every transaction of version
    /// 1 needs one for each partition. `can_write` is false while too few replicas are in sync.
    pub(crate) fn confirm_add(
        &mut self,
        request: &AddRequest,
        result: Result<Vec<TopicPartition>, ErrorCode>,
        can_write: bool,
    ) -> Result<Vec<TopicPartition>, ErrorCode> {
        match &result {
            Ok(missing) if request.verify_only && missing.is_empty() => {}
            Err(code) if !is_final(*code) => {}
            _ if !can_write => return Err(ErrorCode::CoordinatorNotAvailable),
            _ => self.ensure_record(),
        }
        result
    }

    /// No producer can have the empty id, so its tombstone changes nothing, and compaction keeps at most one.
    fn ensure_record(&mut self) {
        if self.effects.records.is_empty() {
            self.effects.records.extend(record::encode("", None));
        }
    }
}

/// Whether an error follows from the id's state, and ends a transaction or its producer.
fn is_final(code: ErrorCode) -> bool {
    use ErrorCode::*;
    matches!(code, ProducerFenced | InvalidTxnState | InvalidProducerIdMapping)
}

//! Allocates producer ids, which only increase, and decides the first records of a newly active controller.

use odeon_metadata::{MetadataImage, MetadataRecord};
use odeon_model::{BrokerEpoch, ErrorCode, NodeId};
use odeon_schema::metadata::{AbortTransactionRecord, NoOpRecord, ProducerIdsRecord};

use super::{ControllerSettings, Decisions, Draft};
use crate::controller::message::FIRST_RANGE_START;
use crate::controller::message::{ProducerIdBlock, Refusal};

/// How many producer ids a broker gets at a time.
pub const PRODUCER_ID_BLOCK: i32 = 1_000;

impl Decisions {
    /// Returns the record that moves the cluster to its own range of producer ids, unless it has one. The range
    /// starts at a random multiple of 2^32 below 2^53, so that its ids are exact as JSON numbers.
    pub(in crate::controller) fn claim_producer_ids(
        &self,
        image: &MetadataImage,
    ) -> Option<MetadataRecord> {
        (image.next_producer_id() < FIRST_RANGE_START).then(|| {
            let ranges = ((1 << 53) - FIRST_RANGE_START.unsigned_abs()) >> 32;
            let record = ProducerIdsRecord {
                broker_id: -1,
                broker_epoch: -1,
                next_producer_id: FIRST_RANGE_START + (self.rng.below(ranges) << 32) as i64,
                ..Default::default()
            };
            record.into()
        })
    }

    /// Allocates a block of unused producer ids to a broker.
    pub(in crate::controller) fn allocate_producer_ids(
        &self,
        draft: &mut Draft,
        broker_id: NodeId,
        broker_epoch: BrokerEpoch,
    ) -> Result<ProducerIdBlock, Refusal> {
        self.check_broker_epoch(&draft.image, broker_id, broker_epoch)?;
        let first = draft.image.next_producer_id();
        let Some(next_producer_id) = first.checked_add(i64::from(PRODUCER_ID_BLOCK)) else {
            let message = "All producer ids have been allocated";
            return Err(Refusal::new(ErrorCode::UnknownServerError, message));
        };
        draft.push(ProducerIdsRecord {
            broker_id,
            broker_epoch,
            next_producer_id,
            ..Default::default()
        });
        Ok(ProducerIdBlock { first, len: PRODUCER_ID_BLOCK })
    }

    /// Returns the first entry of a controller's term, which is committed before any response. It aborts a metadata
    /// transaction that the previous controller left open, and gives a new cluster its features, defaults and users.
    pub(in crate::controller) fn activate(
        settings: &ControllerSettings,
        image: &MetadataImage,
    ) -> Vec<MetadataRecord> {
        let mut draft = Draft::new(image);
        if image.has_open_transaction() {
            let reason = Some("the controller that began it was replaced".to_owned());
            draft.push(AbortTransactionRecord { reason, ..Default::default() });
        } else {
            draft.push(NoOpRecord::default());
        }
        if image.metadata_version() == 0 {
            settings.bootstrap_features(&mut draft);
            draft.push(crate::balancer_mode::first_record());
            for user in &settings.first_users {
                draft.push(user.clone());
            }
        }
        draft.records
    }
}

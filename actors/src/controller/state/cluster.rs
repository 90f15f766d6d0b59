//! Producer ids, and what a controller writes first.

use odeon_metadata::{MetadataImage, MetadataRecord};
use odeon_model::{BrokerEpoch, ErrorCode, NodeId};
use odeon_schema::metadata::{AbortTransactionRecord, NoOpRecord, ProducerIdsRecord};

use super::{ControllerSettings, Decisions, Draft};
use crate::controller::message::{ProducerIdBlock, Refusal};

/// How many producer ids a broker gets at a time.
pub const PRODUCER_ID_BLOCK: i32 = 1_000;

impl Decisions {
    /// Gives a broker a block of producer ids that nobody else ever gets.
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
        Ok(ProducerIdBlock {
            first,
            len: PRODUCER_ID_BLOCK,
        })
    }

    /// What a controller writes first: an entry of its own term, before which it answers nothing.
    /// It ends a bracket that its predecessor left open, and gives a new cluster its features and first users.
    pub(in crate::controller) fn activate(
        settings: &ControllerSettings,
        image: &MetadataImage,
    ) -> Vec<MetadataRecord> {
        let mut draft = Draft::new(image);
        if image.has_open_transaction() {
            let reason = Some("the controller that began it was replaced".to_owned());
            draft.push(AbortTransactionRecord {
                reason,
                ..Default::default()
            });
        } else {
            draft.push(NoOpRecord::default());
        }
        if image.metadata_version() == 0 {
            settings.found(&mut draft);
            for user in &settings.first_users {
                draft.push(user.clone());
            }
        }
        draft.records
    }
}

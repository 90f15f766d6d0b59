//! Loading the leader epochs of a log from its checkpoint file, or rebuilding them from its batches.

use odeon_model::LeaderEpoch;
use odeon_records::BatchHeader;

use super::Loading;
use crate::error::{LogError, Result};
use crate::format::checkpoint::{self, LEADER_EPOCHS};
use crate::format::epoch_cache::EpochCache;
use crate::partition::segment::Place;

impl Loading<'_> {
    /// Epochs as the batches tell them.
    pub(super) fn walk_epochs(&mut self) -> Result<()> {
        for segment in &self.segments {
            let file = segment.log.get()?;
            let mut walk = segment.walk(&*file, 0);
            while let Some((_, header)) = walk.next()? {
                note_epoch(&mut self.epochs, &header);
            }
        }
        Ok(())
    }
}

pub(super) fn note_epoch(epochs: &mut EpochCache, header: &BatchHeader) {
    let epoch: LeaderEpoch = header.partition_leader_epoch;
    if epochs.latest().is_none_or(|latest| latest.epoch < epoch) {
        epochs.assign(epoch, header.base_offset);
    }
}

/// The epochs, and whether they were there.
pub(super) fn load_epochs(place: &Place) -> Result<(EpochCache, bool)> {
    let path = place.folder.join(LEADER_EPOCHS);
    let text = match checkpoint::read_text(&place.disk, &path) {
        Ok(Some(text)) => text,
        Ok(None) => return Ok((EpochCache::default(), false)),
        Err(LogError::Corrupt { .. }) => String::new(),
        Err(error) => return Err(error),
    };
    Ok(match EpochCache::parse(&text) {
        Ok(epochs) => (epochs, true),
        Err(_) => {
            tracing::warn!(path = %path.display(), "leader epoch checkpoint is malformed; rebuilding it from the log");
            (EpochCache::default(), false)
        }
    })
}

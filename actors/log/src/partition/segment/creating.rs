//! New, empty segments.

use std::sync::Arc;

use odeon_model::Offset;

use super::{Place, Segment};
use crate::error::Result;
use crate::file_io::files::empty;
use crate::partition::preallocation::{Claim, Spare};

impl Segment {
    /// A new, empty segment; files of its name are emptied.
    pub(crate) fn create(place: &Place, base_offset: Offset) -> Result<Arc<Self>> {
        Ok(Self::create_in(place, base_offset, "", None)?.0)
    }

    /// The same with `more` behind the files' names, and with its batches in the `spare` file if that can be done:
    /// then with the blocks of that.
    pub(crate) fn create_in(
        place: &Place,
        base_offset: Offset,
        more: &str,
        spare: Option<Spare>,
    ) -> Result<(Arc<Self>, Option<Claim>)> {
        let segment = Self::named(place, base_offset, 0, more);
        segment.index.create()?;
        segment.time_index.create()?;
        segment.txn_index.create()?;
        // Last: with it this is a segment, and without it the others are nobody's.
        let claim = spare.and_then(|spare| spare.name(&segment.log.path()));
        let made = segment.log.create();
        let emptied = made.and_then(|file| empty(&*file, &segment.log.path()));
        if emptied.is_err() {
            let _ = segment.log.remove();
        }
        emptied.map(|_| (segment, claim))
    }
}

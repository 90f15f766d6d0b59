//! What a log stores about the losses of the partition's other replicas, for the time that their brokers are down.

use std::ops::Range;

use odeon_kernel::locks::lock;
use odeon_model::{NodeId, Offset};

use crate::error::Result;
use crate::file_io::files::remove_if_there;
use crate::format::checkpoint::{self, PEER_LOSSES};
use crate::format::summary::parse_range;
use crate::partition::log::Log;
use crate::partition::segment::Place;

/// A report of another replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerLoss {
    /// The broker of that replica.
    pub node: NodeId,
    /// If true, an operator accepted this loss while the broker was down. Otherwise it is its [`Log::conflict`].
    pub is_accepted: bool,
    /// The records.
    pub offsets: Range<Offset>,
}

impl PeerLoss {
    pub(crate) fn parse(line: &str) -> Option<Self> {
        let mut values = line.split(' ');
        Some(Self {
            node: values.next()?.parse().ok()?,
            is_accepted: values.next()?.parse().ok()?,
            offsets: parse_range(values.next()?)?,
        })
    }

    fn render(&self) -> String {
        let (start, end) = (self.offsets.start, self.offsets.end);
        format!("{} {} {start}..{end}", self.node, self.is_accepted)
    }
}

impl Log {
    /// Returns the stored reports of other replicas.
    pub fn peer_losses(&self) -> Vec<PeerLoss> {
        lock(&self.shared.losses.peers).clone()
    }

    /// Durably changes [`Log::peer_losses`]. Blocks.
    ///
    /// # Errors
    /// `Io`, `Closed`, `Offline`.
    pub fn change_peer_losses(&self, change: impl FnOnce(&mut Vec<PeerLoss>)) -> Result<()> {
        self.change_losses(|shared| {
            let (place, mut peers) = (shared.place(), self.peer_losses());
            change(&mut peers);
            if peers.is_empty() {
                remove_if_there(&place.disk, &place.folder.join(PEER_LOSSES))?;
                place.sync_folder()?;
            } else {
                shared.dir().with_reserve(|| save_peer_losses(&place, &peers))?;
            }
            *lock(&shared.losses.peers) = peers;
            shared.dir().new_losses().notify();
            Ok(())
        })
    }
}

/// Durably writes the reports to a partition directory, if there are any.
pub(crate) fn save_peer_losses(place: &Place, peers: &[PeerLoss]) -> Result<()> {
    if peers.is_empty() {
        return Ok(());
    }
    let lines = peers.iter().map(PeerLoss::render);
    checkpoint::write_lines(&place.disk, &place.folder.join(PEER_LOSSES), lines)?;
    place.sync_made()
}

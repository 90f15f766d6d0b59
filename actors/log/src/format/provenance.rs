//! A partition's `odeon-provenance` file: facts about a log that its batches do not show.
//!
//! ```text
//! version  removed_to  removal_id  imported_to  held_to  held_since_ms  CRC-32C of the text before it
//! ```
//!
//! The file is one line of numbers. It exists once the log has been compacted or imported, or copied from such a log.

use odeon_model::Offset;

pub(crate) const PROVENANCE: &str = "odeon-provenance";

/// The facts about a log that a copy must receive together with its batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Provenance {
    /// Compaction may have removed tombstones and transaction markers below this offset.
    pub removed_to: Offset,
    /// A random number that changes with every such removal.
    pub removal_id: i64,
    /// The batches below this offset were imported, so their producer ids may be another cluster's.
    pub imported_to: Offset,
}

impl Provenance {
    /// Returns the provenance of a copy that ends at `log_end` and continues with the batches of `source`.
    ///
    /// Returns `None` if the copy may hold a record whose tombstone or marker the source has removed. A copy that
    /// started empty after the source's latest removal holds no such record.
    pub(crate) fn continued_from(
        self,
        source: Self,
        log_end: Offset,
        is_empty: bool,
    ) -> Option<Self> {
        let removal = |of: Self| (of.removed_to, of.removal_id);
        let (removed_to, removal_id) = if source.removed_to <= log_end {
            (self.removed_to.min(log_end), self.removal_id)
        } else if is_empty || removal(self) == removal(source) {
            removal(source)
        } else {
            return None;
        };
        let imported_to = source.imported_to.max(self.imported_to.min(log_end));
        Some(Self { removed_to, removal_id, imported_to })
    }
}

/// Expired tombstones and markers that compaction keeps for a copy that lacks them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Hold {
    /// The offset after the last of them; 0 if there are none.
    pub(crate) to: Offset,
    /// When compaction first kept them, in milliseconds since the Unix epoch.
    pub(crate) since_ms: i64,
}

pub(crate) fn render(provenance: Provenance, Hold { to, since_ms }: Hold) -> String {
    let Provenance { removed_to, removal_id, imported_to } = provenance;
    let fields = format!("1 {removed_to} {removal_id} {imported_to} {to} {since_ms} ");
    format!("{fields}{}\n", crc_fast::crc32_iscsi(fields.as_bytes()))
}

/// Returns `None` if the text has another version or a wrong checksum.
pub(crate) fn parse(text: &str) -> Option<(Provenance, Hold)> {
    let mut fields = text.split(' ').skip(1);
    let mut next = || fields.next()?.parse::<i64>().ok();
    let provenance = Provenance { removed_to: next()?, removal_id: next()?, imported_to: next()? };
    let hold = Hold { to: next()?, since_ms: next()? };
    (render(provenance, hold) == text).then_some((provenance, hold))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_6_is_read_and_every_flipped_bit_is_detected() {
        let fixture = "1 120 -7 40 150 1700000000000 49204871\n";
        let provenance = Provenance { removed_to: 120, removal_id: -7, imported_to: 40 };
        let hold = Hold { to: 150, since_ms: 1_700_000_000_000 };
        assert_eq!(parse(fixture), Some((provenance, hold)));
        for bit in 0..fixture.len() * 8 {
            let mut bytes = fixture.as_bytes().to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(parse(&String::from_utf8_lossy(&bytes)), None, "bit {bit}");
        }
    }
}

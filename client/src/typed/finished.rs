//! The records after a committed offset that are already finished, and their text in the commit's metadata. Pure.
//!
//! ```text
//! odeon.finished.1:<committed offset>:<leader epoch>:<runs>
//! ```
//!
//! The runs are the lengths of alternating unfinished and finished ranges of offsets, from the committed one on. The
//! first length is stored plus one, because it may be zero. Each is an Elias gamma code, and the bits are padded with
//! zeros and written as URL-safe Base64. Omitting any range is safe: its records are handled again.

use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use odeon_model::{LeaderEpoch, Offset};

const PREFIX: &str = "odeon.finished.1";
/// The default `offset.metadata.max.bytes` of Odeon and Kafka.
pub(super) const MAX_METADATA_BYTES: usize = 4096;
/// Records whose [`record_bits`] add up to this always fit into [`MAX_METADATA_BYTES`]: 10,000 consecutive offsets.
pub(super) const MAX_BITS: u64 = 20_000;

/// The most bits that a record adds to the runs, if it is `distance` offsets after the previous one.
pub(super) fn record_bits(distance: Offset) -> u64 {
    2 * u64::from(distance.max(1).ilog2()) + 2
}

/// Ascending ranges of offsets that have no unfinished record.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Finished {
    ranges: Vec<Range<Offset>>,
    /// The ranges apply to the records up to this leader epoch.
    pub(super) epoch: LeaderEpoch,
}

impl Finished {
    /// Appends a range that starts at or after the [`end`](Self::end).
    pub(super) fn add(&mut self, range: Range<Offset>) {
        match self.ranges.last_mut() {
            _ if range.is_empty() => {}
            Some(last) if last.end == range.start => last.end = range.end,
            _ => self.ranges.push(range),
        }
    }

    pub(super) fn contains(&self, offset: Offset) -> bool {
        self.starting_at(offset).next().is_some_and(|range| range.start == offset)
    }

    /// The offset after the last finished one, or 0.
    pub(super) fn end(&self) -> Offset {
        self.ranges.last().map_or(0, |range| range.end)
    }

    /// The ranges without the offsets before `offset`.
    pub(super) fn starting_at(&self, offset: Offset) -> impl Iterator<Item = Range<Offset>> {
        let first = self.ranges.partition_point(|range| range.end <= offset);
        let ranges = self.ranges[first..].iter();
        ranges.map(move |range| range.start.max(offset)..range.end)
    }

    /// The metadata of a commit at `offset`. It omits the last ranges if they exceed `max_bytes`.
    pub(super) fn encode(&self, offset: Offset, max_bytes: usize) -> String {
        let head = format!("{PREFIX}:{offset}:{}:", self.epoch);
        let max_bits = max_bytes.saturating_sub(head.len()) / 4 * 24;
        let (mut bits, mut previous_end) = (Vec::new(), offset - 1);
        for range in self.starting_at(offset) {
            let before = bits.len();
            for length in [range.start - previous_end, range.end - range.start] {
                let top = length.ilog2();
                bits.extend((0..top).map(|_| 0));
                bits.extend((0..=top).rev().map(|bit| u8::from(length >> bit & 1 == 1)));
            }
            if bits.len() > max_bits {
                bits.truncate(before);
                break;
            }
            previous_end = range.end;
        }
        if bits.is_empty() {
            return String::new();
        }
        bits.resize(bits.len().next_multiple_of(8), 0);
        let byte = |bits: &[u8]| bits.iter().fold(0, |byte, bit| byte << 1 | bit);
        head + &URL_SAFE_NO_PAD.encode(Vec::from_iter(bits.chunks(8).map(byte)))
    }

    /// Reads the metadata of a commit at `offset`. Returns `None` for any other text, and for that of another offset,
    /// which a tool has moved or translated.
    pub(super) fn decode(metadata: &str, offset: Offset) -> Option<Self> {
        let (epoch, runs) =
            metadata.strip_prefix(&format!("{PREFIX}:{offset}:"))?.split_once(':')?;
        let bytes = URL_SAFE_NO_PAD.decode(runs).ok()?;
        let mut bits = bytes.iter().flat_map(|byte| (0..8).rev().map(move |bit| byte >> bit & 1));
        let (mut finished, mut start, mut end) = (Self::default(), None, offset - 1);
        finished.epoch = epoch.parse().ok()?;
        while let Some(zeros) = bits.position(|bit| bit == 1) {
            let mut length: Offset = 1;
            for _ in 0..zeros {
                length = length.checked_mul(2)? + Offset::from(bits.next()?);
            }
            end = end.checked_add(length)?;
            match start.take() {
                Some(start) => finished.add(start..end),
                None => start = Some(end),
            }
        }
        start.is_none().then_some(finished)
    }
}

#[cfg(test)]
mod tests {
    use odeon_kernel::Rng;

    use super::*;

    #[test]
    fn the_stored_form_is_read_only_at_its_own_offset() {
        let (text, finished) =
            ("odeon.finished.1:100:3:TJA", Finished { ranges: vec![101..104, 108..109], epoch: 3 });
        assert_eq!(finished.encode(100, MAX_METADATA_BYTES), text);
        assert_eq!(Finished::decode(text, 100), Some(finished));
        assert_eq!(Finished::decode(text, 10), None);
        for other in ["", "AgAAAZc", "odeon.finished.2:100:TJA", "odeon.finished.1:100:3:QA"] {
            assert_eq!(Finished::decode(other, 100), None, "{other}");
        }
    }

    #[test]
    fn any_size_limit_keeps_the_first_ranges_and_random_text_does_not_panic() {
        for seed in 0..200 {
            let rng = Rng::from_seed(seed);
            let distance = || rng.below(1 << rng.below(50)) as Offset;
            let mut finished = Finished::default();
            for _ in 0..rng.below(50) {
                let start = finished.end() + distance();
                finished.add(start..start + distance());
            }
            let (offset, max_bytes) = (distance(), rng.below(1_500) as usize);
            let text = finished.encode(offset, max_bytes);
            let read = Finished::decode(&text, offset).unwrap_or_default();
            let expected = Vec::from_iter(finished.starting_at(offset));
            assert!(text.len() <= max_bytes && expected.starts_with(&read.ranges));
            assert!(max_bytes < 1_400 || read.ranges == expected);

            let noise = (0..40).map(|_| (rng.below(256) * (rng.below(8) / 7)) as u8);
            let noise = URL_SAFE_NO_PAD.encode(Vec::from_iter(noise));
            let read = Finished::decode(&format!("{PREFIX}:7:0:{noise}"), 7).unwrap_or_default();
            assert!(read.ranges.iter().all(|range| range.start >= 7));
        }
    }
}

//! What each log's files looked like at the last checkpoint. Kafka's formats have no checksums for this.
//!
//! ```text
//! odeon-log-summaries   0        format version
//!                       2        lines
//!                       #crc32c -1 CRC
//!                       TOPIC PARTITION TOPIC-ID EPOCHS SEGMENTS HAS-PRODUCERS DAMAGE [BASE=CRC]... [START..END]...
//! ```
//!
//! After a crash, a summary can be older than the files. A difference therefore only makes recovery check or rebuild
//! them.

use std::collections::BTreeMap;
use std::ops::Range;

use odeon_model::{Offset, TopicPartition, Uuid};

pub(crate) const SUMMARIES: &str = "odeon-log-summaries";

pub(crate) type Summaries = BTreeMap<TopicPartition, Summary>;

/// One log's line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) topic_id: Uuid,
    /// The checksum of `leader-epoch-checkpoint`.
    pub(crate) epochs: u32,
    /// The checksum of the closed segments' offsets and sizes.
    pub(crate) segments: u32,
    pub(crate) has_producers: bool,
    /// The first offset that is known to be corrupt; -1 in the file for none.
    pub(crate) damage: Option<Offset>,
    /// The checksums of the transaction indexes that have entries, by base offset.
    pub(crate) txn_indexes: BTreeMap<Offset, u32>,
    pub(crate) gaps: Gaps,
}

/// The gaps between segments that a log had when it was first loaded. Kafka's compaction leaves them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Gaps(Vec<Range<Offset>>);

impl Gaps {
    /// Adds a gap after the known ones.
    pub(crate) fn push(&mut self, gap: Range<Offset>) {
        match self.0.last_mut() {
            Some(last) if last.end == gap.start => last.end = gap.end,
            _ => self.0.push(gap),
        }
    }

    /// Returns whether a segment may start at `base` if the previous one ends at `end`. Odeon itself leaves a gap only
    /// where it is too wide for a segment's index.
    pub(crate) fn allow(&self, end: Offset, base: Offset) -> bool {
        let contains = |gap: &Range<Offset>| gap.start <= end && end < base && base <= gap.end;
        end == base || base.saturating_sub(end) > i64::from(i32::MAX) || self.0.iter().any(contains)
    }
}

impl Summary {
    pub(crate) fn render(&self, partition: &TopicPartition) -> String {
        let Self { topic_id, epochs, segments, has_producers, .. } = self;
        let (topic, index) = (&partition.topic, partition.partition);
        let damage = self.damage.unwrap_or(-1);
        let mut line =
            format!("{topic} {index} {topic_id} {epochs} {segments} {has_producers} {damage}");
        line.extend(self.txn_indexes.iter().map(|(base, crc)| format!(" {base}={crc}")));
        line.extend(self.gaps.0.iter().map(|gap| format!(" {}..{}", gap.start, gap.end)));
        line
    }

    pub(crate) fn parse(line: &str) -> Option<(TopicPartition, Self)> {
        let mut words = line.split(' ');
        let partition = TopicPartition::new(words.next()?, words.next()?.parse().ok()?);
        let mut summary = Self {
            topic_id: words.next()?.parse().ok()?,
            epochs: words.next()?.parse().ok()?,
            segments: words.next()?.parse().ok()?,
            has_producers: words.next()?.parse().ok()?,
            damage: Some(words.next()?.parse().ok()?).filter(|offset: &Offset| *offset >= 0),
            txn_indexes: BTreeMap::new(),
            gaps: Gaps::default(),
        };
        for word in words {
            if let Some((base, crc)) = word.split_once('=') {
                summary.txn_indexes.insert(base.parse().ok()?, crc.parse().ok()?);
            } else {
                summary.gaps.push(parse_range(word)?);
            }
        }
        Some((partition, summary))
    }
}

/// Parses `START..END`.
pub(crate) fn parse_range(text: &str) -> Option<Range<Offset>> {
    let (start, end) = text.split_once("..")?;
    Some(start.parse().ok()?..end.parse().ok()?)
}

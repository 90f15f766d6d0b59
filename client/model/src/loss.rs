//! Lost records as a broker reports them, and their encoding in a tagged field of Kafka's protocol.

use std::fmt;
use std::ops::Range;

use crate::{Offset, TopicPartition};

/// What happened to the records of a [`RecordLoss`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum LossKind {
    /// The records are gone, and the partition continues without them.
    Lost,
    /// This replica's log is corrupt and has not been repaired yet.
    Corrupt,
    /// This follower has committed records that its leader lacks. It keeps them and does not replicate.
    Conflict,
}

impl LossKind {
    /// All kinds.
    pub const ALL: &[Self] = &[Self::Lost, Self::Corrupt, Self::Conflict];

    /// Returns `lost`, `corrupt` or `conflict`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Lost => "lost",
            Self::Corrupt => "corrupt",
            Self::Conflict => "conflict",
        }
    }
}

/// Records of one replica that are lost or cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordLoss {
    /// The partition.
    pub partition: TopicPartition,
    /// What happened to the records.
    pub kind: LossKind,
    /// The offsets. An empty range means that only the start is known.
    pub offsets: Range<Offset>,
}

impl RecordLoss {
    /// The released name of [`crate::tags::RECORD_LOSS`].
    #[doc(hidden)]
    pub const TAG: u32 = crate::tags::RECORD_LOSS;

    /// Describes a loss.
    pub fn new(partition: TopicPartition, kind: LossKind, offsets: Range<Offset>) -> Self {
        Self { partition, kind, offsets }
    }

    /// Encodes the loss as one line of the tagged field.
    #[doc(hidden)]
    pub fn to_line(&self) -> String {
        let (TopicPartition { topic, partition }, kind) = (&self.partition, self.kind.name());
        let Range { start, end } = self.offsets;
        format!("{topic} {partition} {kind} {start} {end}\n")
    }

    /// Decodes one line of the tagged field. Later versions may append further values.
    #[doc(hidden)]
    pub fn from_line(line: &str) -> Option<Self> {
        let mut values = line.split_whitespace();
        let partition = TopicPartition::new(values.next()?, values.next()?.parse().ok()?);
        let name = values.next()?;
        let kind = *LossKind::ALL.iter().find(|kind| kind.name() == name)?;
        let offsets = values.next()?.parse().ok()?..values.next()?.parse().ok()?;
        Some(Self::new(partition, kind, offsets))
    }
}

impl fmt::Display for RecordLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (partition, Range { start, end }) = (&self.partition, &self.offsets);
        match self.offsets.is_empty() {
            true => write!(f, "{partition} from offset {start}"),
            false => write!(f, "{partition} at offsets {start} to {}", end - 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_decoded_only_if_it_has_all_values() {
        let loss = RecordLoss::new(TopicPartition::new("a.b", 3), LossKind::Conflict, 5..9);
        let line = "a.b 3 conflict 5 9\n";
        assert_eq!(loss.to_line(), line);
        assert_eq!(loss.to_string(), "a.b-3 at offsets 5 to 8");
        assert_eq!(RecordLoss::from_line(line), Some(loss));
        for len in 0..line.len() - 1 {
            assert_eq!(RecordLoss::from_line(&line[..len]), None);
        }
    }
}

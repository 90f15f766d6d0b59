//! Where reading starts, as a request writes it: `from`, `partition` and `cursor`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::tz::Offset;
use odeon_model::PartitionId;

use crate::api::ApiError;

/// The most partitions that one request reads. It bounds the length of a cursor.
pub(super) const MAX_PARTITIONS: usize = 1_000;

/// A place in every partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::api) enum Place {
    Beginning,
    End,
    Offset(i64),
    Time(i64),
}

impl Place {
    /// A time without an offset is in UTC.
    pub(in crate::api) fn parse(text: &str) -> Result<Self, ApiError> {
        let number = |text: &str| text.parse().ok().filter(|number: &i64| *number >= 0);
        let time = |text: &str| {
            let civil = || Offset::UTC.to_timestamp(text.parse().ok()?).ok();
            let time: jiff::Timestamp = text.parse().ok().or_else(civil)?;
            Some(time.as_millisecond().max(0))
        };
        let text = text.trim();
        let place = match &*text.to_ascii_lowercase() {
            "beginning" | "earliest" => Some(Self::Beginning),
            "end" | "latest" => Some(Self::End),
            _ => match text.strip_prefix('@') {
                Some(time_ms) => number(time_ms).map(Self::Time),
                None => (number(text).map(Self::Offset)).or_else(|| time(text).map(Self::Time)),
            },
        };
        place.ok_or_else(|| {
            ApiError::invalid(format!(
                "expected beginning, end, an offset, @MS or a time such as 2026-11-22T09:30:00Z, not '{text}'"
            ))
        })
    }
}

/// Parses a list such as `0,4-7`.
pub(super) fn parse_partitions(text: &str) -> Result<BTreeSet<PartitionId>, ApiError> {
    let invalid = || {
        ApiError::invalid(format!(
            "partition must be a list such as 0,4-7 of at most {MAX_PARTITIONS} partitions"
        ))
    };
    let number = |text: &str| text.trim().parse::<PartitionId>().map_err(|_| invalid());
    let mut partitions = Vec::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let range = number(first)?..=number(last)?;
        partitions.extend(range.clone().take(MAX_PARTITIONS + 1));
        if range.is_empty() || partitions.len() > MAX_PARTITIONS {
            return Err(invalid());
        }
    }
    Ok(partitions.into_iter().collect())
}

/// A direction, and an offset in each partition: the first to read, or the one after the first when reading backwards.
///
/// While a partition is offline, its offset may be ListOffsets' code for the start or the end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cursor {
    pub(super) is_backward: bool,
    pub(super) offsets: BTreeMap<PartitionId, i64>,
}

impl Cursor {
    pub(super) fn parse(text: &str) -> Result<Self, ApiError> {
        let entry = |entry: &str| {
            let (partition, offset) = entry.split_once(':')?;
            let offset = offset.parse().ok().filter(|offset| *offset >= -2)?;
            Some((partition.parse().ok()?, offset))
        };
        let parse = || {
            let offsets = text.strip_prefix(['b', 'f'])?.split(',').map(entry);
            let cursor = Self {
                is_backward: text.starts_with('b'),
                offsets: offsets.collect::<Option<_>>()?,
            };
            (cursor.offsets.len() <= MAX_PARTITIONS).then_some(cursor)
        };
        parse().ok_or_else(|| ApiError::invalid("cursor must be a response's next or follow"))
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut prefix = if self.is_backward { 'b' } else { 'f' };
        for (partition, offset) in &self.offsets {
            write!(f, "{prefix}{partition}:{offset}")?;
            prefix = ',';
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use odeon_kernel::Rng;

    use super::*;
    use crate::api::target::tests::mutated;

    #[test]
    fn a_time_may_be_written_in_several_ways() {
        for text in [
            "@86400000",
            "1970-01-02",
            "1970-01-02T00:00",
            "1970-01-02 00:00:00Z",
            "1970-01-02t01:00:00.000+01:00",
        ] {
            assert_eq!(Place::parse(text), Ok(Place::Time(86_400_000)), "{text}");
        }
        assert_eq!(Place::parse("19700102"), Ok(Place::Offset(19_700_102)));
        assert!(Place::parse("-1").is_err() && Place::parse("@-2").is_err());
    }

    #[test]
    fn mutated_positions_are_rejected_or_within_the_limits() {
        assert_eq!(parse_partitions("0, 4-6"), Ok([0, 4, 5, 6].into()));
        let rng = Rng::from_seed(2);
        for _ in 0..3_000 {
            if let Ok(cursor) = Cursor::parse(&mutated("b0:17,1:-1,22:0", &rng)) {
                assert_eq!(Cursor::parse(&cursor.to_string()), Ok(cursor));
            }
            if let Ok(partitions) = parse_partitions(&mutated("0,4-700", &rng)) {
                assert!((1..=MAX_PARTITIONS).contains(&partitions.len()));
            }
            let place = Place::parse(&mutated("2026-11-22T09:30:00Z", &rng));
            assert!(!matches!(place, Ok(Place::Offset(..0) | Place::Time(..0))));
        }
    }
}

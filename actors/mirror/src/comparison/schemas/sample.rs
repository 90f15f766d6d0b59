//! Tells the schema ids of Confluent's wire format from other binary data that starts with a zero byte. Pure.

use std::collections::BTreeSet;

use odeon_records::{RecordView, SchemaId};

const HEADERS: [&[u8]; 2] = [b"__key_schema_id", b"__value_schema_id"];
/// How far a time in a record, such as a deadline, may be from its timestamp. Confluent Cloud's first id reads as 2023.
const YEAR_MS: u64 = 366 * 86_400_000;

/// Some records of one topic.
#[derive(Debug, Default)]
pub(super) struct Sample {
    /// The keys and the values.
    sides: [Side; 2],
    in_headers: BTreeSet<SchemaId>,
}

#[derive(Debug, Default)]
struct Side {
    /// The number of fields that are not text.
    binary: usize,
    /// What would be the ids of those that look like the wire format.
    ids: Vec<i32>,
    /// Whether one of those has no other explanation.
    is_unexplained: bool,
}

impl Sample {
    pub(super) fn add(&mut self, record: &RecordView) {
        for ((side, field), name) in
            self.sides.iter_mut().zip([&record.key, &record.value]).zip(HEADERS)
        {
            side.add(field.as_deref().unwrap_or_default(), record.timestamp);
            let header = record.headers.iter().rfind(|header| header.key == name);
            self.in_headers.extend(match header.and_then(|header| header.value.as_deref()) {
                Some(&[0, a, b, c, d, ..]) => Some(SchemaId::Id(i32::from_be_bytes([a, b, c, d]))),
                Some([1, rest @ ..]) => rest.first_chunk().copied().map(SchemaId::Guid),
                _ => None,
            });
        }
    }

    pub(super) fn ids(self) -> BTreeSet<SchemaId> {
        self.sides.iter().flat_map(Side::ids).map(SchemaId::Id).chain(self.in_headers).collect()
    }
}

impl Side {
    fn add(&mut self, field: &[u8], timestamp_ms: i64) {
        self.binary += usize::from(field.contains(&0) || std::str::from_utf8(field).is_err());
        let &[0, 0, a, b, c, ..] = field else { return };
        let id = i32::from_be_bytes([0, a, b, c]);
        // Small numbers of 4 or 8 bytes, one after another, have a zero as their fifth byte.
        let is_number = field.len() == 8 || c == 0;
        let is_time = field
            .first_chunk()
            .is_some_and(|first| i64::from_be_bytes(*first).abs_diff(timestamp_ms) < YEAR_MS);
        let is_length = (id >> 8) as usize + 4 == field.len() || id as usize + 5 == field.len();
        self.is_unexplained |= !(is_number || is_time || is_length);
        self.ids.extend((id > 0).then_some(id));
    }

    /// Most binary fields must have an id, and the ids must repeat, which counters and random bytes do not.
    fn ids(&self) -> BTreeSet<i32> {
        let distinct = BTreeSet::from_iter(self.ids.iter().copied());
        let repeats = distinct.len() <= (self.ids.len() / 2).max(3);
        match self.is_unexplained && self.ids.len() * 2 > self.binary && repeats {
            true => distinct,
            false => BTreeSet::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use odeon_kernel::Rng;

    use super::*;

    const NOW_MS: i64 = 1_800_000_000_000;

    fn ids(field: impl Fn(i64) -> Vec<u8>) -> Vec<i32> {
        let mut side = Side::default();
        (0..50).for_each(|index| side.add(&field(index), NOW_MS));
        Vec::from_iter(side.ids())
    }

    fn framed(id: i64) -> Vec<u8> {
        [&id.to_be_bytes()[3..], b"\x0ahello"].concat()
    }

    #[test]
    fn ids_are_found_also_among_text() {
        assert_eq!(ids(|n| framed(100_001 + n % 2)), [100_001, 100_002]);
        assert_eq!(ids(|n| if n == 9 { framed(1) } else { b"text".to_vec() }), [1]);
    }

    #[test]
    fn numbers_times_lengths_and_random_bytes_are_not_ids() {
        for shift in 0..63 {
            assert!(ids(|n| ((1_i64 << shift) + n).to_be_bytes().to_vec()).is_empty());
            let rng = Rng::from_seed(shift);
            assert!(ids(|n| rng.bytes16()[..n as usize % 17].to_vec()).is_empty());
        }
        assert!(ids(|n| [7, n as i32, 3].map(i32::to_be_bytes).concat()).is_empty());
        assert!(ids(|n| [NOW_MS + 86_400_000 + n, n].map(i64::to_be_bytes).concat()).is_empty());
        assert!(ids(|n| [&n.to_be_bytes()[4..], b"payload"].concat()).is_empty());
        assert!(ids(|_| b"\0\0\0\x05hello".to_vec()).is_empty());
    }
}

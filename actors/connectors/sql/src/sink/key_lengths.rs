//! Divides the bytes of a MySQL index among the strings of a key. A schema does not say how long they can be.

/// The limit of InnoDB with its default row format and page size.
const MAX_INDEX_BYTES: usize = 3072;

/// A column of a key.
pub(super) struct Part {
    pub(super) sql_type: String,
    /// The length of its longest value, in the unit of its type.
    pub(super) needed: usize,
}

impl Part {
    /// For a type of variable length: that length, and the bytes of each unit.
    pub(super) fn length(&self) -> Option<(usize, usize)> {
        let (name, rest) = self.sql_type.split_once('(')?;
        let unit = match &*name.to_ascii_lowercase() {
            "varchar" => 4,
            "varbinary" => 1,
            _ => return None,
        };
        Some((rest.split_once(')')?.0.parse().ok()?, unit))
    }

    /// Raises `needed` to the length of a value.
    pub(super) fn include(&mut self, value: &odeon_connect::Value) {
        self.needed = self.needed.max(match (value.as_str(), self.length()) {
            (Some(text), Some((_, 4))) => text.chars().count(),
            (Some(text), _) => text.len(),
            (None, _) => value.as_bytes().map_or(0, |bytes| bytes.len()),
        });
    }

    /// The most bytes that it takes in an index, for the types that the sink creates.
    fn bytes(&self) -> usize {
        let name = self.sql_type.to_ascii_lowercase();
        match self.length() {
            Some((length, unit)) => length * unit,
            None if name.starts_with("char(36)") => 36 * 4,
            None if name.starts_with("decimal") => 32,
            None => 8,
        }
    }
}

pub(super) fn fits(key: &[Part]) -> bool {
    key.iter().map(Part::bytes).sum::<usize>() <= MAX_INDEX_BYTES
}

/// If the key is too long, gives each string what it needs and an equal share of the rest, provided that this fits.
pub(super) fn divide(key: &mut [Part]) {
    let least =
        |part: &Part| part.length().map_or(part.bytes(), |(_, unit)| part.needed.max(1) * unit);
    let spare = MAX_INDEX_BYTES.checked_sub(key.iter().map(least).sum());
    let Some(spare) = spare.filter(|_| !fits(key)) else {
        return;
    };
    let strings = key.iter().filter_map(Part::length).count();
    for part in key {
        if let Some((old, unit)) = part.length() {
            let new = part.needed.max(1) + spare / strings / unit;
            part.sql_type = part.sql_type.replacen(&format!("({old})"), &format!("({new})"), 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const TYPES: &[&str] = &["VARCHAR(255) CHARSET utf8mb4", "varbinary(1024)", "CHAR(36)", "INT"];

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_divided_key_fits_its_index_and_its_values(
            parts in prop::collection::vec((prop::sample::select(TYPES), 0..48usize), 1..=16),
        ) {
            let part = |(name, needed): (&str, usize)| Part { sql_type: name.into(), needed };
            let mut key: Vec<_> = parts.into_iter().map(part).collect();
            divide(&mut key);
            prop_assert!(fits(&key));
            prop_assert!(key.iter().all(|part| part.length().is_none_or(|(length, _)| length >= part.needed)));
        }
    }
}

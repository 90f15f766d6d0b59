//! Chooses the delimiter of a CSV file: the one that divides the most rows into the same number of fields.

use super::Options;
use super::sample::{Row, Sample, usual_length};

/// Of delimiters that fit equally well the last is preferred, because commas are the most common inside values.
const DELIMITERS: [u8; 4] = [b',', b'|', b';', b'\t'];

/// The sample, divided by one delimiter.
pub(super) struct Table {
    pub(super) delimiter: u8,
    pub(super) rows: Vec<Row>,
    /// The rows with the usual number of fields, plus those with the configured number; 0 for a single column.
    pub(super) fit: usize,
    /// Another delimiter that is as likely.
    pub(super) alternative: Option<u8>,
}

/// Divides the lines from index `first` by the `known` delimiter, or else by the one that fits best.
pub(super) fn divide(sample: &Sample, first: usize, known: Option<u8>, options: &Options) -> Table {
    let table = |delimiter| {
        let rows = sample.rows(first, delimiter, options.trim);
        Table { delimiter, fit: fit(&rows, options), rows, alternative: None }
    };
    if let Some(known) = known {
        return table(known);
    }
    let mut best = table(DELIMITERS[0]);
    for mut next in DELIMITERS[1..].iter().copied().map(table) {
        if next.fit > 0 && next.fit >= best.fit {
            let is_tied = next.fit == best.fit && !next.has_in_values(best.delimiter);
            next.alternative = is_tied.then_some(best.delimiter);
            best = next;
        }
    }
    best
}

fn fit(rows: &[Row], options: &Options) -> usize {
    let expected = match rows.first() {
        Some(header) if options.header_line.is_some() => header.cells.len(),
        _ => options.columns.len(),
    };
    let matching = rows.iter().filter(|row| row.cells.len() == expected).count();
    match (expected, usual_length(rows)) {
        (1, _) | (0, (1, _)) => 0,
        (_, (1, _)) => matching,
        (_, (_, usual)) => matching + usual,
    }
}

impl Table {
    /// Whether `other` plainly belongs to the values: it is between tabs, or a comma as in `1,5` and `Doe, Jane`.
    fn has_in_values(&self, other: u8) -> bool {
        let is_punctuation = |(before, after): (&str, &str)| {
            let is_decimal =
                before.ends_with(char::is_numeric) && after.starts_with(char::is_numeric);
            !after.contains(',') && (after.starts_with(' ') || is_decimal && self.delimiter == b';')
        };
        let mut cells = self.rows.iter().flat_map(|row| &row.cells);
        self.delimiter == b'\t'
            || other == b',' && cells.all(|cell| cell.split_once(',').is_none_or(is_punctuation))
    }
}

/// Reads Excel's `sep=;` line.
pub(super) fn declared(line: &str) -> Option<u8> {
    let (key, value) = line.trim_matches('"').split_once('=')?;
    let delimiter = *value.as_bytes().first().filter(|it| it.is_ascii())?;
    let is_alone = value.bytes().all(|it| it == delimiter);
    (key.eq_ignore_ascii_case("sep") && is_alone && delimiter != b'"').then_some(delimiter)
}

//! The lines ahead of the reader, from which the delimiter, the header and the notation of numbers are decided.

use std::collections::BTreeMap;
use std::ops::Range;

use odeon_connect_data::Text;

use super::fields::{Fields, width};
use crate::connectors::lines::Lines;

/// How many lines that are not empty are examined.
pub(super) const SAMPLE_LINES: usize = 200;

pub(super) struct Sample {
    pub(super) texts: Vec<Text>,
    /// The offset of each line, and of the line after the last.
    pub(super) starts: Vec<usize>,
    /// The index of the first line that is not valid in the file's encoding, and the error.
    pub(super) undecodable: Option<(usize, String)>,
    /// Whether the chunk had all the requested lines.
    pub(super) is_full: bool,
}

/// A well-formed row of the sample that is not empty.
pub(super) struct Row {
    pub(super) cells: Vec<Text>,
    /// The indexes of its lines.
    pub(super) lines: Range<usize>,
}

impl Sample {
    /// Reads from the offset `start` until it has `count` lines that are not empty.
    pub(super) fn read(lines: &Lines<'_>, start: usize, count: usize) -> Self {
        let (mut texts, mut starts, mut filled) = (Vec::new(), vec![start], 0);
        let (mut lines, mut undecodable) = (lines.clone(), None);
        while filled < count
            && let Some(line) = lines.at(starts[texts.len()])
        {
            let text = lines.decode(&line).unwrap_or_else(|reason| {
                undecodable.get_or_insert((texts.len(), reason));
                lines.decode_lossy(&line)
            });
            filled += usize::from(!text.is_empty());
            texts.push(text);
            starts.push(line.next);
        }
        Self { texts, starts, undecodable, is_full: filled == count }
    }

    /// Splits the lines from `first` into rows. A line that starts a badly quoted row is left out.
    pub(super) fn rows(&self, mut first: usize, delimiter: u8, trim: bool) -> Vec<Row> {
        let (texts, mut rows) = (&self.texts, Vec::new());
        while first < texts.len() {
            let mut fields = Fields::new(delimiter, trim);
            let mut fed = (first..texts.len()).map(|index| (index, fields.feed(&texts[index])));
            let Some((last, Ok(true))) = fed.find(|(_, result)| *result != Ok(false)) else {
                first += 1;
                continue;
            };
            let (cells, lines) = (fields.finish(), first..last + 1);
            if width(&cells) > 0 {
                rows.push(Row { cells, lines });
            }
            first = last + 1;
        }
        rows
    }
}

/// Returns the most common number of fields, and how many rows have it. Leading rows of one field do not count.
pub(super) fn usual_length(rows: &[Row]) -> (usize, usize) {
    let mut counts = BTreeMap::new();
    for row in rows.iter().skip_while(|row| row.cells.len() == 1) {
        *counts.entry(row.cells.len()).or_insert(0) += 1;
    }
    let usual = counts.into_iter().max_by_key(|(_, count)| *count);
    usual.unwrap_or((1, 0))
}

//! Splits the lines of one CSV row into fields (RFC 4180).
//!
//! `csv-core` accepts any quoting, so one stray quote would merge two rows without an error. This splitter reports
//! it, and shares the line's memory. A property test compares the two on well-formed rows.

use odeon_connect_data::Text;

/// The most fields in a row.
pub(in crate::connectors) const MAX_COLUMNS: usize = 4096;

/// The fields of a row, as far as its lines have been fed.
#[derive(Debug)]
pub(in crate::connectors) struct Fields {
    delimiter: u8,
    trim: bool,
    cells: Vec<Text>,
    /// The text so far of a quoted field that continues on the next line.
    open: Option<String>,
}

impl Fields {
    /// `delimiter` is ASCII. With `trim`, spaces and tabs around a field are removed, but not those inside quotes.
    pub(in crate::connectors) fn new(delimiter: u8, trim: bool) -> Self {
        Self { delimiter, trim, cells: Vec::new(), open: None }
    }

    /// Reads a line without its terminator, and returns whether it ends the row. A quoted line break becomes LF.
    ///
    /// # Errors
    /// Text follows a closing quote, or there are too many fields.
    pub(in crate::connectors) fn feed(&mut self, line: &Text) -> Result<bool, String> {
        let (delimiter, trim) = (char::from(self.delimiter), self.trim);
        let is_padding = |it: char| trim && it != delimiter && matches!(it, ' ' | '\t');
        let mut rest: &str = line;
        loop {
            if self.open.is_none() {
                rest = rest.trim_start_matches(is_padding);
                if let Some(quoted) = rest.strip_prefix('"') {
                    (rest, self.open) = (quoted, Some(String::new()));
                }
            }
            let cell = match self.open.take() {
                Some(mut text) => loop {
                    let Some((part, after)) = rest.split_once('"') else {
                        self.open = Some(text + rest + "\n");
                        return Ok(false);
                    };
                    if let Some(after) = after.strip_prefix('"') {
                        text = text + part + "\"";
                        rest = after;
                        continue;
                    }
                    rest = after.trim_start_matches(is_padding);
                    break match text.is_empty() {
                        true => line.slice_ref(part),
                        false => (text + part).into(),
                    };
                },
                None => {
                    let (cell, after) = rest.split_at(rest.find(delimiter).unwrap_or(rest.len()));
                    rest = after;
                    line.slice_ref(cell.trim_end_matches(is_padding))
                }
            };
            if self.cells.len() == MAX_COLUMNS {
                return Err(format!("the row has more than {MAX_COLUMNS} fields"));
            }
            self.cells.push(cell);
            if rest.is_empty() {
                return Ok(true);
            }
            rest = rest.strip_prefix(delimiter).ok_or(
                "text follows a closing quote; double the quotes inside a quoted field, or set csv.delimiter",
            )?;
        }
    }

    pub(in crate::connectors) fn finish(self) -> Vec<Text> {
        self.cells
    }
}

/// The number of cells up to the last one that is not empty.
pub(super) fn width(cells: &[Text]) -> usize {
    let last = cells.iter().rposition(|cell| !cell.is_empty());
    last.map_or(0, |index| index + 1)
}

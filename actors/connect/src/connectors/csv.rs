//! Reads the rows of a CSV file as structs of optional strings.

mod fields;
mod header;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};

use super::lines::{Line, Lines};
use super::parser::Step;
use crate::data::{Struct, Text};
use crate::{Data, Schema, Value};
pub(super) use fields::{Fields, MAX_COLUMNS};
pub(super) use header::{column_names, find_header};

/// The `csv.*` keys of a connector.
#[derive(Debug, Default)]
pub(super) struct Options {
    pub(super) delimiter: Option<u8>,
    /// The number of the header's line, from 1.
    pub(super) header_line: Option<u32>,
    pub(super) columns: Vec<String>,
    /// Whether numbers have a decimal comma. By default they do in files with semicolons.
    pub(super) decimal_comma: Option<bool>,
    pub(super) trim: bool,
    pub(super) allow_short_rows: bool,
    pub(super) warned_of_encoding: AtomicBool,
    pub(super) warned_of_comma: AtomicBool,
    /// The last schema. Converters cache their work by its address.
    pub(super) schema: std::sync::Mutex<Option<Arc<Schema>>>,
}

impl Options {
    pub(super) fn warn_once(&self, file: &str, guessed_encoding: bool, saw_comma: bool) {
        if guessed_encoding && !self.warned_of_encoding.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                file,
                "CSV file is not UTF-8 and is read as Windows-1252; set `encoding` if it has another encoding"
            );
        }
        if saw_comma && !self.warned_of_comma.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                file,
                "CSV file has values such as 1,5, which are sent as written; \
                 set csv.decimal.separator to comma or point"
            );
        }
    }

    fn schema(&self, columns: &[String]) -> Arc<Schema> {
        let mut last = self.schema.lock().unwrap_or_else(|it| it.into_inner());
        let fits = |schema: &Arc<Schema>| {
            let names = schema.fields().iter().map(|field| &*field.name);
            names.eq(columns.iter().map(String::as_str))
        };
        let schema = last.take().filter(fits).unwrap_or_else(|| {
            let cell = Arc::new(Schema::string().optional());
            let fields = columns.iter().map(|name| (&**name, Arc::clone(&cell)));
            Arc::new(Schema::structure(fields))
        });
        Arc::clone(last.insert(schema))
    }
}

/// What the start of a file has shown. It is stored with the position.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Layout {
    delimiter: char,
    columns: Vec<String>,
}

/// Reads the rows of one chunk.
pub(super) struct Rows<'a> {
    options: &'a Options,
    delimiter: u8,
    schema: Arc<Schema>,
    max_bytes: usize,
    /// A quote that is open at the end of a line before this offset is known not to close properly.
    /// Without this, every line of a file could be searched to the limit.
    unclosed_until: usize,
    /// Whether a value looked like a number with a decimal comma, and was left as it is for lack of a setting.
    pub(super) saw_comma: bool,
}

impl<'a> Rows<'a> {
    pub(super) fn new(options: &'a Options, layout: &Layout, max_bytes: usize) -> Self {
        Self {
            options,
            delimiter: if layout.delimiter.is_ascii() {
                layout.delimiter as u8
            } else {
                b','
            },
            schema: options.schema(&layout.columns),
            max_bytes,
            unclosed_until: 0,
            saw_comma: false,
        }
    }

    /// Reads the row that starts with `first`. If a quote is not closed, only that line is rejected.
    pub(super) fn read(&mut self, lines: &mut Lines<'_>, first: Line) -> Step {
        let mut fields = Fields::new(self.delimiter, self.options.trim);
        let (start, mut line, mut count) = (first.text.start, first, 1);
        let mut bad_text = None;
        loop {
            let text = lines.decode(&line).unwrap_or_else(|reason| {
                bad_text = Some(reason);
                Text::from(&*String::from_utf8_lossy(&lines.chunk[line.text.clone()]))
            });
            match fields.feed(&text) {
                Ok(true) => break,
                Ok(false) if line.next <= self.unclosed_until => return self.unclosed(),
                Ok(false) => {}
                Err(reason) if count == 1 => return Step::Reject(bad_text.unwrap_or(reason)),
                Err(_) => {
                    self.unclosed_until = line.text.start;
                    return self.unclosed();
                }
            }
            match lines.at(line.next) {
                Some(next) if next.text.end - start <= self.max_bytes => line = next,
                None if !lines.is_complete && lines.chunk.len() - start <= self.max_bytes + 4 => {
                    return Step::Wait;
                }
                _ => {
                    self.unclosed_until = line.next;
                    return self.unclosed();
                }
            }
            count += 1;
        }
        match bad_text.map_or_else(|| self.value(fields.finish()), Err) {
            Ok(value) => Step::Take(value, line, count),
            Err(reason) => Step::RejectRow(line, count, reason),
        }
    }

    fn unclosed(&self) -> Step {
        Step::Reject(format!(
            "a quoted field is not closed before a delimiter, the end of the file or max.line.bytes ({} bytes)",
            self.max_bytes
        ))
    }

    /// Returns nothing for an empty row or a repeated header.
    fn value(&mut self, mut cells: Vec<Text>) -> Result<Option<Data>, String> {
        let columns = self.schema.fields();
        let (expected, filled) = (columns.len(), fields::width(&cells));
        let names = columns.iter().map(|column| &column.name);
        if filled == 0 || (expected > 1 && cells.iter().eq(names)) {
            return Ok(None);
        }
        if filled > expected {
            return Err(format!(
                "the row has {filled} fields, but there are {expected} columns; quote values that contain {:?}, \
                 or set csv.delimiter or csv.header.line",
                char::from(self.delimiter)
            ));
        }
        if cells.len() < expected && !self.options.allow_short_rows {
            return Err(format!(
                "the row has {} of {expected} fields; set csv.allow.short.rows=true to read the rest as null",
                cells.len()
            ));
        }
        cells.resize(expected, Text::new());
        let values = cells.into_iter().map(|cell| self.cell(cell)).collect();
        let row = Struct::new(Arc::clone(&self.schema), values);
        Ok(Some(row.map_err(|error| error.to_string())?.into()))
    }

    fn cell(&mut self, cell: Text) -> Value {
        if cell.is_empty() {
            return Value::Null;
        }
        let setting = self.options.decimal_comma;
        if setting != Some(false)
            && let Some(number) = with_decimal_point(&cell)
        {
            if setting == Some(true) || self.delimiter == b';' {
                return number.into();
            }
            self.saw_comma = true;
        }
        cell.into()
    }
}

/// Rewrites a number with a decimal comma, such as `-1.234,5` or `1,5E-3`, as `-1234.5` or `1.5E-3`.
fn with_decimal_point(cell: &str) -> Option<String> {
    const GROUPING: [char; 5] = ['.', ' ', '\'', '\u{a0}', '\u{202f}'];
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
    let unsigned = cell.strip_prefix(['-', '+']).unwrap_or(cell);
    if !unsigned.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    let (whole, fraction) = unsigned.split_once(',')?;
    let (digits, exponent) = fraction.split_once(['e', 'E']).unwrap_or((fraction, "0"));
    let mut groups = whole.split(GROUPING);
    let first = groups.next()?;
    let is_number = is_digits(first)
        && groups.all(|group| first.len() <= 3 && group.len() == 3 && is_digits(group))
        && is_digits(digits)
        && is_digits(exponent.strip_prefix(['-', '+']).unwrap_or(exponent));
    is_number.then(|| cell.replace(GROUPING, "").replace(',', "."))
}

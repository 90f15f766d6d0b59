//! Reads the rows of a CSV file as structs of optional strings.

mod delimiter;
mod fields;
mod header;
mod numbers;
mod sample;
mod titles;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use odeon_connect_data::{Data, Schema, Struct, Text, Value};
use serde::{Deserialize, Serialize};

use super::lines::{Line, Lines};
use super::parser::Step;

pub(super) use fields::{Fields, MAX_COLUMNS};
pub(super) use header::{column_names, find_header};
use numbers::Form;
use sample::{SAMPLE_LINES, Sample};

/// The `csv.*` keys of a connector.
#[derive(Debug, Default)]
pub(super) struct Options {
    pub(super) delimiter: Option<u8>,
    /// The number of the header's line, from 1.
    pub(super) header_line: Option<u32>,
    pub(super) columns: Vec<String>,
    /// Whether numbers have a decimal comma. By default, that is decided by column in files with semicolons.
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
    /// Whether each column has decimal commas, as far as that is decided.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    decimal_commas: Vec<Option<bool>>,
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
    /// As in [`Layout`]. It is empty if all values are sent as written.
    decimal_commas: Vec<Option<bool>>,
    /// The rows before this offset are known not to decide the remaining columns.
    sampled_until: usize,
    /// Whether a value looked like a number with a decimal comma, and was left as it is for lack of a setting.
    pub(super) saw_comma: bool,
}

impl<'a> Rows<'a> {
    pub(super) fn new(options: &'a Options, layout: &Layout, max_bytes: usize) -> Self {
        let converts = options.decimal_comma.unwrap_or(layout.delimiter == ';');
        let mut decimal_commas = layout.decimal_commas.clone();
        decimal_commas.resize(if converts { layout.columns.len() } else { 0 }, None);
        Self {
            decimal_commas,
            sampled_until: 0,
            options,
            delimiter: if layout.delimiter.is_ascii() { layout.delimiter as u8 } else { b',' },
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
                lines.decode_lossy(&line)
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
        let cells = fields.finish();
        if !self.decide_columns(&cells, lines, start) {
            return Step::Wait;
        }
        match bad_text.map_or_else(|| self.value(cells), Err) {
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
        let cells = cells.into_iter().enumerate();
        let values =
            cells.map(|(column, cell)| self.cell(column, cell)).collect::<Result<_, _>>()?;
        let row = Struct::new(Arc::clone(&self.schema), values);
        Ok(Some(row.map_err(|error| error.to_string())?.into()))
    }

    /// Decides the columns that the row at offset `start` needs. Returns false if more of the file may decide one.
    fn decide_columns(&mut self, cells: &[Text], lines: &Lines<'_>, start: usize) -> bool {
        let is_undecided = |columns: &[Option<bool>]| {
            let mut pairs = columns.iter().zip(cells);
            pairs.any(|(column, cell)| column.is_none() && Form::of(cell).needs_decision())
        };
        if start < self.sampled_until || !is_undecided(&self.decimal_commas) {
            return true;
        }
        let own_lines: usize = cells.iter().map(|cell| cell.matches('\n').count()).sum();
        let sample = Sample::read(lines, start, SAMPLE_LINES + own_lines);
        let mut rows = sample.rows(0, self.delimiter, self.options.trim);
        rows.retain(|row| fields::width(&row.cells) <= self.decimal_commas.len());
        let is_configured = self.options.decimal_comma.is_some();
        numbers::decide(&mut self.decimal_commas, &rows, is_configured);
        if !is_undecided(&self.decimal_commas) {
            return true;
        }
        self.sampled_until = rows.last().map_or(start, |row| sample.starts[row.lines.end]);
        sample.is_full || lines.is_complete || lines.chunk.len() - start > self.max_bytes
    }

    fn cell(&mut self, column: usize, cell: Text) -> Result<Value, String> {
        if cell.is_empty() {
            return Ok(Value::Null);
        }
        let (setting, form) = (self.options.decimal_comma, Form::of(&cell));
        let has_comma = matches!(form, Form::Comma | Form::AmbiguousComma);
        if has_comma
            && setting == Some(true)
            && let Some(decided) = self.decimal_commas.get_mut(column)
        {
            *decided = Some(true);
        }
        let problem = match self.decimal_commas.get(column).copied().unwrap_or(Some(false)) {
            None if form.needs_decision() => {
                "has another value with a decimal comma than with a decimal point"
            }
            Some(true) if form == Form::Other && setting.is_none() => {
                "does not fit the decimal commas of earlier rows"
            }
            Some(true) => {
                return Ok(
                    numbers::with_decimal_point(&cell).map_or_else(|| cell.into(), Value::from)
                );
            }
            _ => {
                self.saw_comma |= has_comma && setting.is_none();
                return Ok(cell.into());
            }
        };
        let name: &str = &self.schema.fields()[column].name;
        Err(format!(
            "{:.40} in column {name:?} {problem}; set csv.decimal.separator to comma, or to point to send values as \
             written",
            &*cell
        ))
    }

    /// Stores the decisions about columns.
    pub(super) fn finish(self, layout: &mut Layout) {
        if self.decimal_commas.iter().any(Option::is_some) {
            layout.decimal_commas = self.decimal_commas;
        }
    }
}

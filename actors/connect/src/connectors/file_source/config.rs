//! The configuration of `FileSource`.

use odeon_connect_data::ConfigError;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::connectors::csv;
use crate::connectors::parser::{self, Parser};

/// Reads lines, JSON Lines, JSON arrays or CSV from the files that match globs, and follows them as they grow and are
/// rotated. Delivery is exactly-once.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct FileSourceConfig {
    /// The files to read: globs with `*`, `?`, `[a-z]` and `**`, within `odeon.connect.file.dirs`. A relative glob
    /// starts at the first of those directories. The rotated files of a matching name, such as `app.log.1`, are read
    /// too.
    #[schemars(length(min = 1))]
    pub(super) path: Vec<String>,
    /// The topic to write to.
    pub(super) topic: String,
    /// What a record is: a line as a string (`lines`), a line as a JSON value (`jsonl`), an element of a JSON array
    /// (`json`), or a row as a struct of strings (`csv`).
    #[serde(default)]
    format: Format,
    /// The record's key: null (`none`), the file's name (`name`), or its path (`path`). Both are those from before
    /// rotation, so that all lines of a log go to one partition and stay in order.
    #[serde(default)]
    pub(super) key: Key,
    /// Globs for the names of files that are not read.
    #[serde(default = "default_exclude")]
    pub(super) exclude: Vec<String>,
    /// The encoding of files without a byte order mark, such as `windows-1251`. The default is UTF-8; a CSV file that
    /// is not UTF-8 is read as Windows-1252.
    encoding: Option<String>,
    /// The longest line, JSON element or CSV row, in bytes. A longer one is rejected, and follows `errors.tolerance`.
    #[serde(default = "parser::default_max_line_bytes")]
    #[schemars(range(min = 1, max = 16_777_216))]
    max_line_bytes: u32,
    /// The time between checks for new data, in milliseconds. It grows by this much for every 500 files.
    #[serde(default = "default_poll_interval_ms")]
    pub(super) poll_interval_ms: u32,
    /// A file that has not changed for this many milliseconds is complete, and its last line is sent even without a
    /// newline; -1 is never. The default is never for `lines`, and 5000 for `csv` and for a whole JSON object or array.
    #[schemars(range(min = -1))]
    pub(super) complete_after_ms: Option<i64>,
    /// A regular expression for the text that rotation adds to a file's name. The default matches the endings `.1`,
    /// `-20260131` and `.2026-01-31-09`. If it is empty, only files that have been read are followed when renamed.
    #[serde(default = "default_rotation_suffix")]
    pub(super) rotation_suffix: String,
    /// How long a writer has to finish its last line in a rotated file, in milliseconds. After that the line is sent
    /// without a newline.
    #[serde(default = "default_rotation_wait_ms")]
    pub(super) rotation_wait_ms: u32,
    /// The character between CSV fields, or `tab` or `space`. By default a comma, semicolon, tab or `|` is detected in
    /// each file.
    csv_delimiter: Option<String>,
    /// The line of the CSV header, from 1. By default it is the first row that is not a title.
    #[schemars(range(min = 1, max = 1000))]
    csv_header_line: Option<u32>,
    /// The names of the columns, for CSV files without a header. With `csv.header.line`, they replace the header.
    #[serde(default)]
    csv_columns: Vec<String>,
    /// With `comma`, a CSV value such as `1.234,5` is sent as `1234.5`. With `point`, all values are sent as written.
    /// `auto` decides for each column of a file with semicolons between the fields, and is otherwise `point`.
    #[serde(default)]
    csv_decimal_separator: DecimalSeparator,
    /// Whether spaces around a CSV field are removed. Spaces inside quotes are always kept.
    #[serde(default = "default_csv_trim")]
    csv_trim: bool,
    /// Whether the missing fields of a short CSV row are null. Otherwise the row is rejected.
    #[serde(default)]
    csv_allow_short_rows: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Format {
    #[default]
    Lines,
    Jsonl,
    Json,
    Csv,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum Key {
    #[default]
    None,
    Name,
    Path,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum DecimalSeparator {
    #[default]
    Auto,
    Point,
    Comma,
}

fn default_exclude() -> Vec<String> {
    let globs = ["*.gz", "*.zst", "*.xz", "*.bz2", "*.zip"];
    globs.map(String::from).into()
}

fn default_poll_interval_ms() -> u32 {
    100
}

fn default_rotation_suffix() -> String {
    r"(\.\d+|[._-]\d{4}-?\d\d-?\d\d[\d._:T-]*)$".into()
}

fn default_rotation_wait_ms() -> u32 {
    5000
}

fn default_csv_trim() -> bool {
    true
}

impl FileSourceConfig {
    pub(super) fn parser(&self) -> Result<Parser, ConfigError> {
        let csv_keys = [
            ("csv.delimiter", self.csv_delimiter.is_some()),
            ("csv.header.line", self.csv_header_line.is_some()),
            ("csv.columns", !self.csv_columns.is_empty()),
            ("csv.decimal.separator", self.csv_decimal_separator != DecimalSeparator::Auto),
            ("csv.trim", !self.csv_trim),
            ("csv.allow.short.rows", self.csv_allow_short_rows),
        ];
        let format = match (self.format, csv_keys.iter().find(|(_, is_set)| *is_set)) {
            (Format::Csv, _) => parser::Format::Csv(self.csv_options()?),
            (_, Some((key, _))) => {
                let message = format!("{key} has an effect only with format=csv");
                return Err(ConfigError::new(*key, message));
            }
            (Format::Lines, None) => parser::Format::Lines,
            (Format::Jsonl, None) => parser::Format::Jsonl,
            (Format::Json, None) => parser::Format::Json,
        };
        let encoding = parser::encoding(self.encoding.as_deref())?;
        // In Shift JIS and its like, the second byte of a character may look like a backslash.
        if self.format == Format::Json
            && encoding.is_some_and(|it| !it.is_single_byte() && !it.name().starts_with("UTF"))
        {
            let message =
                "format=json needs UTF-8, UTF-16 or an encoding with one byte a character";
            return Err(ConfigError::new("encoding", message));
        }
        Ok(Parser { format, encoding, max_line_bytes: self.max_line_bytes as usize })
    }

    fn csv_options(&self) -> Result<csv::Options, ConfigError> {
        let delimiter = match self.csv_delimiter.as_deref() {
            None | Some("auto") => None,
            Some("tab" | "\\t") => Some(b'\t'),
            Some("space") => Some(b' '),
            Some(one) if one.len() == 1 && one != "\"" => Some(one.as_bytes()[0]),
            Some(other) => {
                let reason = "expected tab, space, or one ASCII character that is not a quote";
                return Err(ConfigError::invalid("csv.delimiter", other, reason));
            }
        };
        if self.csv_columns.len() > csv::MAX_COLUMNS {
            let message = format!("csv.columns may have at most {} names", csv::MAX_COLUMNS);
            return Err(ConfigError::new("csv.columns", message));
        }
        Ok(csv::Options {
            delimiter,
            header_line: self.csv_header_line,
            columns: csv::column_names(self.csv_columns.iter().map(String::as_str)),
            decimal_comma: match self.csv_decimal_separator {
                DecimalSeparator::Auto => None,
                separator => Some(separator == DecimalSeparator::Comma),
            },
            trim: self.csv_trim,
            allow_short_rows: self.csv_allow_short_rows,
            ..csv::Options::default()
        })
    }
}

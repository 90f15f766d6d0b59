//! Tables and JSON for standard output.

use std::fmt::Display;
use std::io::{self, BufWriter, IsTerminal, Stdout, Write};
use std::time::Duration;

use indicatif::{HumanBytes, ProgressBar, ProgressDrawTarget, ProgressStyle};
use odeon_kernel::system::has_reader;
use serde_json::Value;

use super::printable::{printable, printable_json, printable_lines};
use super::{Failure, embedded};

/// Buffered standard output.
#[derive(Debug)]
pub(super) struct Output {
    out: BufWriter<Stdout>,
    closed: bool,
}

impl Output {
    pub(super) fn new() -> Self {
        Self { out: BufWriter::with_capacity(64 * 1024, io::stdout()), closed: false }
    }

    /// Writes bytes. It is not an error if the reader, such as `head`, has closed the pipe.
    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        if embedded::is_active() {
            return Ok(());
        }
        let result = self.out.write_all(bytes);
        self.check(result)
    }

    /// Flushes the buffer.
    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        let result = self.out.flush();
        self.check(result)
    }

    /// Whether the reader has closed the pipe.
    pub(super) fn is_closed(&self) -> bool {
        self.closed
    }

    /// Detects a closed pipe without writing to it.
    pub(super) fn detect_closed(&mut self) {
        self.closed |= !has_reader(&io::stdout());
    }

    fn check(&mut self, result: io::Result<()>) -> Result<(), Failure> {
        match result {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                self.closed = true;
                Ok(())
            }
            result => result.map_err(Failure::from),
        }
    }
}

/// Prints lines of columns, each as wide as its widest text. Control characters in a cell are escaped.
pub(super) fn table(heads: &[&str], rows: &[Vec<String>]) -> Result<(), Failure> {
    let mut out = Output::new();
    out.write(render(heads, rows).as_bytes())?;
    out.flush()
}

fn render(heads: &[&str], rows: &[Vec<String>]) -> String {
    let escape = |row: &Vec<String>| row.iter().map(|cell| printable(cell)).collect();
    let rows: Vec<Vec<String>> = rows.iter().map(escape).collect();
    let width = |column: usize| {
        let texts = rows.iter().filter_map(|row| row.get(column));
        let widest = texts.map(|text| text.chars().count()).max().unwrap_or(0);
        widest.max(heads.get(column).map_or(0, |head| head.chars().count()))
    };
    let widths: Vec<_> = (0..heads.len()).map(width).collect();
    let line = |texts: &mut dyn Iterator<Item = &str>| {
        let mut line = String::new();
        for (text, width) in texts.zip(&widths) {
            line.push_str(text);
            line.extend(std::iter::repeat_n(' ', width - text.chars().count() + 2));
        }
        let mut line = line.trim_end().to_owned();
        line.push('\n');
        line
    };
    let mut text = line(&mut heads.iter().copied());
    for row in &rows {
        text.push_str(&line(&mut row.iter().map(String::as_str)));
    }
    text
}

/// Prints a value as JSON, on one line.
pub(super) fn json(value: &Value) -> Result<(), Failure> {
    let mut out = Output::new();
    out.write(format!("{}\n", printable_json(value)).as_bytes())?;
    out.flush()
}

/// Prints a command's result as JSON or as one line of text.
pub(super) fn result(as_json: bool, value: &Value, text: &str) -> Result<(), Failure> {
    match as_json {
        true => json(value),
        false => line(&printable(text)),
    }
}

/// Prints objects as a JSON array, or some of their fields as a table. A table shows the fields that end in `_bytes`
/// and `_ms` with units.
pub(super) fn objects(as_json: bool, fields: &[&str], objects: Vec<Value>) -> Result<(), Failure> {
    if as_json {
        return json(&Value::Array(objects));
    }
    let head = |field: &&str| {
        let name = field.trim_end_matches("_bytes").trim_end_matches("_ms");
        name.replace('_', " ").to_uppercase()
    };
    let heads: Vec<String> = fields.iter().map(head).collect();
    let row = |object: &Value| fields.iter().map(|field| cell(field, &object[field])).collect();
    let rows: Vec<Vec<String>> = objects.iter().map(row).collect();
    table(&heads.iter().map(String::as_str).collect::<Vec<_>>(), &rows)
}

/// Like [`objects`], with a sentence in place of an empty table.
pub(super) fn objects_or(
    as_json: bool,
    fields: &[&str],
    all: Vec<Value>,
    empty: &str,
) -> Result<(), Failure> {
    match all.is_empty() && !as_json {
        true => line(empty),
        false => objects(as_json, fields, all),
    }
}

fn cell(field: &str, value: &Value) -> String {
    match (value, value.as_u64()) {
        (_, Some(bytes)) if field.ends_with("_bytes") => HumanBytes(bytes).to_string(),
        (_, Some(ms)) if field.ends_with("_ms") => {
            let rounded = if ms < 1000 { ms } else { ms - ms % 1000 };
            humantime::format_duration(Duration::from_millis(rounded)).to_string()
        }
        (Value::Null, _) => "-".to_owned(),
        (Value::Bool(is_set), _) => if *is_set { "yes" } else { "no" }.to_owned(),
        (Value::String(text), _) => text.clone(),
        (Value::Array(items), _) => {
            items.iter().map(|item| cell("", item)).collect::<Vec<_>>().join(",")
        }
        (Value::Object(_), _) => format!("{}-{}", cell("", &value["topic"]), value["partition"]),
        (Value::Number(number), _) => number.to_string(),
    }
}

/// `1 partition`, `2 partitions`.
pub(super) fn count(number: impl Display, noun: &str) -> String {
    let number = number.to_string();
    format!("{number} {noun}{}", if number == "1" { "" } else { "s" })
}

/// Prints to standard error, and ignores a failed write.
pub(super) fn note(text: &str) {
    if !embedded::is_active() {
        let _ = writeln!(io::stderr(), "{}", printable_lines(text));
    }
}

/// Prints text with its control characters escaped. Line breaks stay, so pass names through [`printable`].
pub(super) fn line(text: &str) -> Result<(), Failure> {
    let mut out = Output::new();
    out.write(format!("{}\n", printable_lines(text)).as_bytes())?;
    out.flush()
}

/// Returns a progress bar that is drawn only on a terminal. `bytes` is the total, if it is known.
pub(super) fn progress(bytes: Option<u64>) -> ProgressBar {
    match bytes {
        Some(bytes) => on_terminal(
            ProgressBar::new(bytes),
            "{bar:30} {bytes}/{total_bytes} {bytes_per_sec} {msg}",
        ),
        None => on_terminal(ProgressBar::new_spinner(), "{spinner} {bytes} {bytes_per_sec} {msg}"),
    }
}

/// Like [`progress`], for a number of partitions.
pub(super) fn partitions(count: usize) -> ProgressBar {
    let bar = ProgressBar::new(count as u64);
    on_terminal(bar, "{bar:30} {pos}/{len} partitions {elapsed} {msg}")
}

/// Shows a message and the elapsed time on a terminal.
pub(super) fn spinner() -> ProgressBar {
    on_terminal(ProgressBar::new_spinner(), "{spinner} {elapsed} {msg}")
}

fn on_terminal(bar: ProgressBar, template: &str) -> ProgressBar {
    if !io::stderr().is_terminal() || embedded::is_active() {
        return ProgressBar::hidden();
    }
    bar.set_draw_target(ProgressDrawTarget::stderr_with_hz(5));
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar
}

/// `1234 records, 5.00 MiB in 1.2 s (1028 records/s, 4.17 MiB/s)`.
pub(super) fn summary(records: u64, bytes: u64, took: Duration) -> String {
    let seconds = took.as_secs_f64().max(0.001);
    let rate = records as f64 / seconds;
    let bytes_rate = HumanBytes((bytes as f64 / seconds) as u64);
    let (records, size) = (count(records, "record"), HumanBytes(bytes));
    format!("{records}, {size} in {seconds:.1} s ({rate:.0}/s, {bytes_rate}/s)")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up() {
        let row = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        let text = render(&["NAME", "N"], &[row(&["a", "10"]), row(&["long-name", ""])]);
        assert_eq!(text, "NAME       N\na          10\nlong-name\n");
    }

    #[test]
    fn a_summary_counts_and_rates() {
        let text = summary(1, 2048, Duration::from_secs(2));
        assert_eq!(text, "1 record, 2.00 KiB in 2.0 s (0/s, 1.00 KiB/s)");
    }
}

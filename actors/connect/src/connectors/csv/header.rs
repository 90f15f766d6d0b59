//! Finds the layout of a CSV file in its first lines. A file that can be read in two ways is rejected.

use std::collections::{HashMap, HashSet};

use super::delimiter::{self, Table};
use super::fields::width;
use super::sample::{Row, SAMPLE_LINES, Sample};
use super::{Layout, Options, titles};
use crate::connectors::lines::Lines;

/// The names are stored with each position.
const MAX_HEADER_BYTES: usize = 64 << 10;
const ADVICE: &str =
    "set csv.header.line to the header's line, or csv.columns if the file has no header";

/// The layout of a file, and where its rows begin.
pub(in crate::connectors) struct Header {
    pub(in crate::connectors) layout: Layout,
    /// The offset of the line after the header.
    pub(in crate::connectors) next: usize,
    /// The number of lines before that offset.
    pub(in crate::connectors) lines: u64,
}

/// Examines the lines from `start`. Returns `None` until the first row after the header has been written.
/// `is_full` says that no larger chunk will be offered.
///
/// # Errors
/// The delimiter is ambiguous, or the header cannot be distinguished from the other rows.
pub(in crate::connectors) fn find_header(
    name: &str,
    options: &Options,
    lines: &Lines<'_>,
    start: usize,
    is_full: bool,
) -> Result<Option<Header>, String> {
    let given = options.header_line.map(|line| line as usize - 1);
    let sample = Sample::read(lines, start, SAMPLE_LINES + given.unwrap_or(0));
    let is_final = is_full || sample.is_full;
    let is_settled = is_final || lines.is_complete;
    let declared = sample.texts.first().and_then(|line| delimiter::declared(line));
    let first = given.unwrap_or(usize::from(declared.is_some()));
    let table = delimiter::divide(&sample, first, options.delimiter.or(declared), options);
    let (rows, delimiter) = (&table.rows, char::from(table.delimiter));

    let has_header = given.is_some() || options.columns.is_empty();
    let index = match locate(&table, has_header && given.is_none()) {
        Ok(index) if table.fit > 0 || is_settled => index,
        Err(reason) if is_settled => return Err(reason),
        _ => return Ok(None),
    };
    if rows.len() <= index + usize::from(has_header) {
        let last = rows.get(index).map_or(first, |row| row.lines.end);
        let is_content = |it: char| it != '"' && it != delimiter && it != ' ';
        let has_bad_rows = sample.texts.iter().skip(last).any(|text| text.contains(is_content));
        if !is_settled {
            return Ok(None);
        }
        if !(is_final || index > 0 || has_bad_rows) {
            if given.is_none() && !rows.is_empty() {
                check_detected(name, &sample, first, rows, 0)?;
                tracing::warn!(
                    file = name,
                    "CSV file has only one row, which is taken as its header; set csv.columns if it has no header"
                );
            }
            return Ok(None);
        }
        if has_header && (rows.len() <= index || index > 0) {
            return Err(format!(
                "no header followed by a row was found within max.line.bytes; {ADVICE}"
            ));
        }
    }
    let (mut columns, mut end) = (options.columns.clone(), first);
    if let Some(header) = rows.get(index).filter(|_| has_header) {
        check_text(&sample, header, given)?;
        if given.is_none() {
            check_detected(name, &sample, first, rows, index)?;
        }
        if columns.is_empty() {
            let widest = rows[index..].iter().map(|row| width(&row.cells)).max();
            columns =
                column_names(header.cells.iter().take(widest.unwrap_or(0)).map(|cell| &**cell));
        }
        end = header.lines.end;
    }
    Ok(Some(Header {
        layout: Layout { delimiter, columns, decimal_commas: Vec::new() },
        next: sample.starts[end],
        lines: end as u64,
    }))
}

/// Returns the index of the table's first row, or what is ambiguous about the file.
fn locate(table: &Table, may_have_titles: bool) -> Result<usize, String> {
    let delimiter = char::from(table.delimiter);
    if let Some(other) = table.alternative.map(char::from) {
        return Err(format!(
            "both {other:?} and {delimiter:?} could separate the fields; set csv.delimiter"
        ));
    }
    if !may_have_titles || table.fit == 0 {
        return Ok(0);
    }
    titles::header_index(&table.rows).ok_or_else(|| {
        let line = table.rows[0].lines.start + 1;
        format!(
            "line {line} could be the header or a title: with the delimiter {delimiter:?}, it has fewer fields than \
             later rows; {ADVICE}"
        )
    })
}

/// Checks that the header's text can be used. `given` is the index of the line that `csv.header.line` names.
fn check_text(sample: &Sample, header: &Row, given: Option<usize>) -> Result<(), String> {
    let line = header.lines.start + 1;
    if let Some((at, reason)) = &sample.undecodable
        && header.lines.contains(at)
    {
        return Err(format!("line {line}: {reason}"));
    }
    if sample.starts[header.lines.end] - sample.starts[header.lines.start] > MAX_HEADER_BYTES {
        return Err(format!(
            "the header on line {line} is longer than {MAX_HEADER_BYTES} bytes; {ADVICE}"
        ));
    }
    if given.is_some_and(|given| given != header.lines.start) {
        return Err("the line that csv.header.line names is empty or badly quoted".into());
    }
    Ok(())
}

/// Checks the detected header `rows[index]` against the lines around it, and logs what is skipped from line `first`.
fn check_detected(
    file: &str,
    sample: &Sample,
    first: usize,
    rows: &[Row],
    index: usize,
) -> Result<(), String> {
    let (line, data) = (rows[index].lines.start + 1, &rows[index + 1..]);
    if titles::looks_like_data(&rows[index].cells, data) {
        return Err(format!(
            "line {line} should be the header, but has numbers or dates, or resembles the rows below it; {ADVICE}"
        ));
    }
    if data.len() > 2 && titles::names_numbers(data) {
        let mut pairs = rows[index].cells.iter().zip(&data[0].cells).skip(1);
        if pairs.any(|(above, below)| above.is_empty() && !below.is_empty()) {
            return Err(format!("both line {line} and the next row could be the header; {ADVICE}"));
        }
        tracing::warn!(
            file,
            line,
            "the row after the CSV header looks like a second header or units, and is sent as a record; \
             set csv.header.line to skip the header's first row, or with csv.columns to skip both"
        );
    }
    let is_title = |at: &usize| rows[..index].iter().any(|row| row.lines.contains(at));
    if (first..line - 1)
        .any(|at| sample.texts[at].contains(char::is_alphanumeric) && !is_title(&at))
    {
        return Err(format!(
            "a line above line {line} is badly quoted; set csv.delimiter, or {ADVICE}"
        ));
    }
    if index > 0 {
        tracing::info!(
            file,
            line,
            "skipping the lines above the CSV header; set csv.header.line if the header is elsewhere"
        );
    }
    Ok(())
}

/// Makes names unique: a blank third name becomes `column_3`, and the second `id` becomes `id_2`.
pub(in crate::connectors) fn column_names<'a>(
    names: impl Iterator<Item = &'a str> + Clone,
) -> Vec<String> {
    let written: HashSet<_> = names.clone().map(str::trim).collect();
    let (mut used, mut numbers) = (HashSet::new(), HashMap::new());
    let unique = |(index, name): (usize, &str)| {
        let base = match name.trim() {
            "" => format!("column_{}", index + 1),
            name => name.to_owned(),
        };
        let mut unique = base.clone();
        while (unique != name.trim() && written.contains(&*unique)) || !used.insert(unique.clone())
        {
            let number = numbers.entry(base.clone()).or_insert(1);
            *number += 1;
            unique = format!("{base}_{number}");
        }
        unique
    };
    names.enumerate().map(unique).collect()
}

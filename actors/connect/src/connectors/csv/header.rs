//! Finds the delimiter and the header in the first lines of a CSV file.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::fields::{Fields, width};
use super::{Layout, Options};
use crate::connectors::lines::Lines;
use crate::data::Text;

/// Of delimiters that fit equally well the last wins, because commas are the most common inside values.
const DELIMITERS: [u8; 4] = [b',', b'|', b';', b'\t'];
/// How many lines that are not empty are examined, beyond `csv.header.line`.
const SAMPLE_LINES: usize = 200;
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

/// A well-formed row of the sample that is not empty.
struct Row {
    cells: Vec<Text>,
    /// The indexes of its lines.
    lines: std::ops::Range<usize>,
}

/// Examines the lines from `start`. Returns `None` until the first row after the header has been written.
/// `is_full` says that no larger chunk will be offered.
///
/// # Errors
/// The header cannot be told from the other rows.
pub(in crate::connectors) fn find_header(
    name: &str,
    options: &Options,
    lines: &mut Lines<'_>,
    start: usize,
    is_full: bool,
) -> Result<Option<Header>, String> {
    let given = options.header_line.map(|line| line as usize - 1);
    let (mut texts, mut starts, mut filled) = (Vec::new(), vec![start], 0);
    let mut undecodable = None;
    let mut probe = lines.clone();
    while let Some(line) = probe.at(starts[texts.len()])
        && filled < SAMPLE_LINES + given.unwrap_or(0)
    {
        let text = probe.decode(&line).unwrap_or_else(|reason| {
            undecodable.get_or_insert((texts.len(), reason));
            Text::from(&*String::from_utf8_lossy(&probe.chunk[line.text.clone()]))
        });
        filled += usize::from(!text.is_empty());
        texts.push(text);
        starts.push(line.next);
    }
    let is_final = is_full || filled >= SAMPLE_LINES + given.unwrap_or(0);
    let declared = texts.first().and_then(|line| declared_delimiter(line));
    let first = given.unwrap_or(usize::from(declared.is_some()));
    let candidates = options.delimiter.or(declared);
    let candidates = candidates
        .as_ref()
        .map_or(&DELIMITERS[..], std::slice::from_ref);
    let (mut delimiter, mut rows, mut best) = (candidates[0], Vec::new(), 0);
    for (index, candidate) in candidates.iter().enumerate() {
        let split = split(&texts, first, *candidate, options.trim);
        let fit = fit(&split);
        if index == 0 || (fit > 0 && fit >= best) {
            (delimiter, rows, best) = (*candidate, split, fit);
        }
    }

    let has_header = given.is_some() || options.columns.is_empty();
    let index = match given {
        None if has_header && best > 0 => rows.iter().take_while(is_title(&rows)).count(),
        _ => 0,
    };
    let is_settled = is_final || lines.is_complete;
    if rows.len() <= index + usize::from(has_header) || (best == 0 && !is_settled) {
        let last = rows.get(index).map_or(first, |row| row.lines.end);
        let has_bad_rows = texts.iter().skip(last).any(|text| {
            let is_content = |it: char| it != '"' && it != char::from(delimiter) && it != ' ';
            text.contains(is_content)
        });
        if !is_settled || !(is_final || index > 0 || has_bad_rows) {
            return Ok(None);
        }
        if has_header && (rows.len() <= index || index > 0) {
            return Err(format!(
                "no header followed by a row was found within max.line.bytes; {ADVICE}"
            ));
        }
    }
    let header = rows.get(index).filter(|_| has_header);
    let end = header.map_or(first, |header| header.lines.end);
    if let Some(header) = header {
        let line = header.lines.start + 1;
        if let Some((_, reason)) = undecodable.filter(|(at, _)| header.lines.contains(at)) {
            return Err(format!("line {line}: {reason}"));
        }
        if starts[end] - starts[header.lines.start] > MAX_HEADER_BYTES {
            return Err(format!(
                "the header on line {line} is longer than {MAX_HEADER_BYTES} bytes; {ADVICE}"
            ));
        }
        if given.is_some_and(|given| given != header.lines.start) {
            return Err("the line that csv.header.line names is empty or badly quoted".into());
        }
        if given.is_none() && looks_like_data(&header.cells) {
            return Err(format!(
                "line {line} should be the header, but has numbers or dates; {ADVICE}"
            ));
        }
        if given.is_none() && is_second_header(&rows[index + 1..]) {
            tracing::warn!(
                file = name,
                line,
                "the row after the CSV header looks like a second header or units, and is sent as a record; \
                 set csv.header.line to skip the header's first row, or with csv.columns to skip both"
            );
        }
        let mut above = texts[first.min(line - 1)..line - 1].iter();
        if let Some(title) = above.find(|text| text.contains(char::is_alphanumeric)) {
            let mut before = rows[..index].iter().map(|row| row.lines.len());
            if title.contains('"') && before.next().is_none() {
                return Err(format!(
                    "a line above line {line} is badly quoted; set csv.delimiter, or {ADVICE}"
                ));
            }
            tracing::info!(
                file = name,
                line,
                "skipping the lines above the CSV header; set csv.header.line if the header is elsewhere"
            );
        }
    }
    let columns = match header {
        Some(header) if options.columns.is_empty() => {
            let widest = rows[index..].iter().map(|row| width(&row.cells)).max();
            let count = header.cells.len().min(widest.unwrap_or(0));
            column_names(header.cells[..count].iter().map(|cell| &**cell))
        }
        _ => options.columns.clone(),
    };
    let delimiter = char::from(delimiter);
    Ok(Some(Header {
        layout: Layout { delimiter, columns },
        next: starts[end],
        lines: end as u64,
    }))
}

/// Reads Excel's `sep=;` line.
fn declared_delimiter(line: &str) -> Option<u8> {
    let (key, value) = line.trim_matches('"').split_once('=')?;
    let delimiter = *value.as_bytes().first().filter(|it| it.is_ascii())?;
    let is_alone = value.bytes().all(|it| it == delimiter);
    (key.eq_ignore_ascii_case("sep") && is_alone && delimiter != b'"').then_some(delimiter)
}

/// Splits the lines from `first` into rows. A line that starts a badly quoted row is left out.
fn split(texts: &[Text], mut first: usize, delimiter: u8, trim: bool) -> Vec<Row> {
    let mut rows = Vec::new();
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

/// Returns the most common number of fields, and how many rows have it. Leading rows of one field do not count.
fn usual_length(rows: &[Row]) -> (usize, usize) {
    let mut counts = BTreeMap::new();
    for row in rows.iter().skip_while(|row| row.cells.len() == 1) {
        *counts.entry(row.cells.len()).or_insert(0) += 1;
    }
    let usual = counts.into_iter().max_by_key(|(_, count)| *count);
    usual.unwrap_or((1, 0))
}

/// How well a delimiter fits: the number of rows that it divides into the usual number of fields.
fn fit(rows: &[Row]) -> usize {
    match usual_length(rows) {
        (1, _) => 0,
        (_, count) => count,
    }
}

/// A title or a note above the header fills much less of the table's width than the header does.
fn is_title(rows: &[Row]) -> impl Fn(&&Row) -> bool {
    let (usual, _) = usual_length(rows);
    let table = rows.iter().filter(|row| row.cells.len() == usual);
    let full = table.map(|row| width(&row.cells)).max().unwrap_or(0);
    move |row| {
        let filled = row.cells.iter().filter(|cell| !cell.is_empty()).count();
        let (width, first) = (width(&row.cells), &row.cells[0]);
        let is_note = first.starts_with('#') && row.cells.len() != usual
            || first.ends_with(':') && width < full;
        is_note || width * 2 <= full || (filled == 1 && full > 2)
    }
}

/// Years, and numbers beside mostly names, are usual in a header. Fractions and leading numbers are not.
fn looks_like_data(cells: &[Text]) -> bool {
    let is_number = |cell: &Text| {
        let is_year = cell
            .parse()
            .is_ok_and(|it: u32| (1900..=2100).contains(&it));
        let is_part = |it: char| it.is_ascii_digit() || "+-.,:/ ".contains(it);
        !is_year && cell.chars().all(is_part) && cell.contains(|it: char| it.is_ascii_digit())
    };
    let is_fraction = |cell: &Text| {
        let parts = cell.split_once(['.', ',']);
        is_number(cell) && parts.is_some_and(|(_, rest)| rest.parse::<u64>().is_ok())
    };
    cells.first().is_some_and(is_number) || cells.iter().any(is_fraction)
}

/// Whether the first of these rows has no number, and has text in a column that otherwise holds only numbers.
fn is_second_header(rows: &[Row]) -> bool {
    let is_number = |cell: &Text| cell.replace(',', ".").parse::<f64>().is_ok();
    let [first, rest @ ..] = rows else {
        return false;
    };
    let is_numeric = |column: usize| {
        rest.iter()
            .all(|row| row.cells.get(column).is_some_and(is_number))
    };
    let mut texts = first
        .cells
        .iter()
        .enumerate()
        .filter(|(_, cell)| !cell.is_empty());
    rest.len() >= 2
        && !first.cells.iter().any(is_number)
        && texts.any(|(column, _)| is_numeric(column))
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

//! Distinguishes the header of a CSV file from the titles above it and from the data below it.
//!
//! Skipping a row of data loses it, so rows are skipped only if the file shows that its table starts below them.

use odeon_connect_data::Text;

use super::fields::width;
use super::sample::{Row, usual_length};

/// The most rows above a header that are not marked as notes.
const MAX_TITLES: usize = 10;

/// Returns the index of the header among `rows`, or `None` if the file is ambiguous.
pub(super) fn header_index(rows: &[Row]) -> Option<usize> {
    let (usual, _) = usual_length(rows);
    let table = rows.iter().filter(|row| row.cells.len() == usual);
    let mut widths: Vec<_> = table.map(|row| width(&row.cells)).collect();
    widths.sort_unstable();
    // The table is as wide as its widest row, unless a few rows have a remark beside them.
    let candidates = [*widths.last()?, widths[(widths.len() - 1) - widths.len() / 4]];
    let titles = |full| rows.iter().take_while(|row| is_title(row, usual, full)).count();
    candidates.map(titles).into_iter().find(|index| starts_table(rows, *index))
}

/// A title or a note fills much less of the table's `full` width than the header does.
fn is_title(row: &Row, usual: usize, full: usize) -> bool {
    let (width, first) = (width(&row.cells), &row.cells[0]);
    let is_note =
        first.starts_with('#') && row.cells.len() != usual || first.ends_with(':') && width < full;
    is_note || width * 2 <= full || (filled(row) == 1 && full > 2)
}

fn filled(row: &Row) -> usize {
    row.cells.iter().filter(|cell| !cell.is_empty()).count()
}

/// Whether the rows before `index` can be skipped without losing data.
fn starts_table(rows: &[Row], index: usize) -> bool {
    let (above, table) = rows.split_at(index);
    let (Some(last), [header, data @ ..]) = (above.last(), table) else {
        return index == 0;
    };
    let is_note = |row: &&Row| row.cells[0].starts_with('#') || row.cells[0].ends_with(':');
    let titles: Vec<_> = above.iter().filter(|row| !is_note(row)).collect();
    let Some(widest) = titles.iter().map(|row| filled(row)).max() else {
        return true;
    };
    let wider = data.iter().filter(|row| filled(row) > widest).count();
    let is_plausible = titles.len() <= MAX_TITLES
        && wider * 2 > data.len()
        && !header.cells.iter().any(|cell| is_number(cell) && !is_year(cell))
        && !(above.len() > 2 && names_numbers(above));
    // A spreadsheet pads its title with delimiters. Without them, the line could be the header of a single column.
    let is_sheet_title =
        matches!(titles[..], [title] if widest == 1 && title.cells.len() == header.cells.len());
    let follows_gap = last.lines.end < header.lines.start;
    is_plausible && (follows_gap || is_sheet_title || names_numbers(table))
}

/// Whether a cell is a number, a date or a time.
fn is_number(cell: &Text) -> bool {
    let is_part = |it: char| it.is_ascii_digit() || "+-.,:/ ".contains(it);
    cell.chars().all(is_part) && cell.contains(|it: char| it.is_ascii_digit())
}

fn is_year(cell: &Text) -> bool {
    cell.parse().is_ok_and(|it: u32| (1900..=2100).contains(&it))
}

/// Years, and numbers beside mostly names, are usual in a header. Fractions and leading numbers are not, nor are cells
/// that resemble the `data` below them.
pub(super) fn looks_like_data(cells: &[Text], data: &[Row]) -> bool {
    let below = data.iter().filter(|row| row.cells != cells);
    let mut pairs = below.flat_map(|row| cells.iter().zip(&row.cells));
    let is_fraction = |cell: &Text| {
        let parts = cell.split_once(['.', ',']);
        is_number(cell) && parts.is_some_and(|(_, rest)| rest.parse::<u64>().is_ok())
    };
    cells.first().is_some_and(|first| is_number(first) && !is_year(first))
        || cells.iter().any(is_fraction)
        || (!has_numeric_column(cells, data) && pairs.any(|(cell, below)| resembles(cell, below)))
}

/// Whether two cells are both e-mail addresses, or differ only in their digits, as `A-1` and `A-25` do.
fn resembles(cell: &Text, other: &Text) -> bool {
    let shape = |it: &Text| {
        let mut shape =
            Vec::from_iter(it.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte }));
        shape.dedup_by(|a, b| (*a, *b) == (b'0', b'0'));
        shape.contains(&b'0').then_some(shape)
    };
    let is_address = |it: &Text| it.split_once('@').is_some_and(|(_, host)| host.contains('.'));
    (is_address(cell) && is_address(other))
        || (!is_year(cell) && shape(cell).is_some_and(|it| Some(it) == shape(other)))
}

/// Whether the first row has no number, and has text in a column that otherwise holds only numbers.
pub(super) fn names_numbers(rows: &[Row]) -> bool {
    rows.split_first().is_some_and(|(first, data)| {
        !first.cells.iter().any(is_number) && has_numeric_column(&first.cells, data)
    })
}

/// Whether one of the `names` is text above a column of numbers.
fn has_numeric_column(names: &[Text], data: &[Row]) -> bool {
    names.iter().enumerate().any(|(column, name)| {
        let cells = data.iter().filter_map(|row| row.cells.get(column));
        let mut cells = cells.filter(|cell| !cell.is_empty()).peekable();
        !name.is_empty() && !is_number(name) && cells.peek().is_some() && cells.all(is_number)
    })
}

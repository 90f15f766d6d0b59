//! Decides which columns of a CSV file have decimal commas, and rewrites their numbers with a decimal point.
//!
//! A column is decided once, from the rows at and after its first value with a comma or a point. The decision is stored
//! with the position, so all values of a column follow one rule.

use std::collections::HashSet;

use super::sample::Row;

/// What separates thousands in any notation.
const GROUPING: [char; 4] = [' ', '\'', '\u{a0}', '\u{202f}'];

/// What a value shows about the notation of its column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// It is not a number.
    Text,
    /// It has neither a comma nor a point.
    Plain,
    /// It is a number only with a decimal comma: `1,5` or `1.234,5`.
    Comma,
    /// `1,234`: a fraction with a decimal comma, otherwise an integer.
    AmbiguousComma,
    /// `12.000`: an integer with a decimal comma, otherwise a fraction.
    AmbiguousPoint,
    /// `10.100.200.250`: an integer with a decimal comma, or an address or code.
    Points,
    /// Digits and separators that do not fit a decimal comma: `1.5`, `1,234.50` or `3,14,15`.
    Other,
}

impl Form {
    pub(super) fn of(cell: &str) -> Self {
        let is_part =
            |it: char| it.is_ascii_digit() || ".,+-eE".contains(it) || GROUPING.contains(&it);
        if !cell.chars().all(is_part) || !cell.contains(|it: char| it.is_ascii_digit()) {
            return Self::Text;
        }
        if !cell.contains([',', '.']) {
            return Self::Plain;
        }
        match (is_number(cell, ',', '.'), is_number(cell, '.', ','), cell.contains(',')) {
            (false, ..) => Self::Other,
            (true, false, true) => Self::Comma,
            (true, false, false) => Self::Points,
            (true, true, true) => Self::AmbiguousComma,
            (true, true, false) => Self::AmbiguousPoint,
        }
    }

    /// Whether the value can be read only once its column is decided.
    pub(super) fn needs_decision(self) -> bool {
        !matches!(self, Self::Text | Self::Plain)
    }
}

fn is_number(cell: &str, decimal: char, thousands: char) -> bool {
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
    let unsigned = cell.strip_prefix(['-', '+']).unwrap_or(cell);
    let (whole, fraction) = unsigned.split_once(decimal).unwrap_or((unsigned, "0"));
    let (digits, exponent) = fraction.split_once(['e', 'E']).unwrap_or((fraction, "0"));
    let mut groups = whole.split(|it| it == thousands || GROUPING.contains(&it));
    let first = groups.next().unwrap_or_default();
    let may_group = first.len() <= 3 && !first.starts_with('0');
    is_digits(first)
        && groups.all(|group| may_group && group.len() == 3 && is_digits(group))
        && is_digits(digits)
        && is_digits(exponent.strip_prefix(['-', '+']).unwrap_or(exponent))
}

/// Rewrites a number such as `-1.234,5`, `12.000` or `1,5E-3` as `-1234.5`, `12000` or `1.5E-3`.
pub(super) fn with_decimal_point(cell: &str) -> Option<String> {
    is_number(cell, ',', '.').then(|| cell.replace(GROUPING, "").replace('.', "").replace(',', "."))
}

/// Sets whether each undecided column has decimal commas, if `rows` show it. `is_configured` stands for
/// `csv.decimal.separator=comma`, which leaves nothing ambiguous.
pub(super) fn decide(columns: &mut [Option<bool>], rows: &[Row], is_configured: bool) {
    let mut ambiguous = Vec::new();
    for (index, column) in columns.iter_mut().enumerate().filter(|(_, column)| column.is_none()) {
        let cells = rows.iter().filter_map(|row| row.cells.get(index));
        // Each word counts once, so that a frequent placeholder such as `n/a` does not make a column text.
        let mut words = HashSet::new();
        let forms: Vec<_> = cells
            .filter(|cell| !cell.is_empty())
            .filter_map(|cell| {
                Some(Form::of(cell)).filter(|form| *form != Form::Text || words.insert(&**cell))
            })
            .collect();
        if !forms.iter().any(|form| form.needs_decision()) {
            continue;
        }
        let has = |form| forms.contains(&form);
        let is_text = forms.iter().filter(|form| **form == Form::Text).count() * 2 > forms.len();
        if is_configured && (has(Form::Comma) || has(Form::AmbiguousComma)) {
            *column = Some(true);
        } else if has(Form::Other) || is_text && !is_configured {
            *column = Some(false);
        } else if has(Form::Comma) || has(Form::AmbiguousPoint) && is_configured {
            *column = Some(true);
        } else if has(Form::AmbiguousComma) || has(Form::AmbiguousPoint) {
            ambiguous.push((index, has(Form::AmbiguousComma)));
        } else if has(Form::Points) {
            *column = Some(false);
        }
    }
    // A column of only `1,234` or only `12.000` holds fractions, if that agrees with the rest of the file.
    let file_has_commas = columns.contains(&Some(true));
    for (index, has_commas) in ambiguous {
        columns[index] = (has_commas == file_has_commas).then_some(has_commas);
    }
}

//! Lines and tables in the layout of Kafka's scripts.

use std::fmt::Display;

use crate::cli::Failure;
use crate::cli::output::Output;
use crate::cli::printable::printable;

/// Prints one line. Control characters other than tabs are escaped.
pub(super) fn line(text: &str) -> Result<(), Failure> {
    let mut out = Output::new();
    out.write((join(text.split('\t').map(printable), "\t") + "\n").as_bytes())?;
    out.flush()
}

/// Prints a line after an empty one.
pub(super) fn paragraph(text: &str) -> Result<(), Failure> {
    line("").and_then(|()| line(text))
}

pub(super) fn join(items: impl IntoIterator<Item = impl Display>, separator: &str) -> String {
    let items: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    items.join(separator)
}

pub(super) fn or_dash(value: Option<impl Display>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// How the cells of a column are padded.
#[derive(Debug, Clone, Copy)]
pub(super) enum Width {
    /// To this width. A longer cell shifts the rest of its row.
    Fixed(usize),
    /// To the longest cell, and at least to this width.
    Fit(usize),
    Hidden,
}

impl Width {
    pub(super) fn only_if(self, is_shown: bool) -> Self {
        if is_shown { self } else { Self::Hidden }
    }
}

pub(super) fn table<const N: usize>(
    columns: [(&str, Width); N],
    rows: &[[String; N]],
) -> Result<(), Failure> {
    let widths: [Option<usize>; N] = std::array::from_fn(|index| match columns[index].1 {
        Width::Fixed(width) => Some(width),
        Width::Fit(least) => {
            Some(rows.iter().map(|row| row[index].chars().count()).fold(least, usize::max))
        }
        Width::Hidden => None,
    });
    let pad = |cell: &String, width: usize| {
        cell.clone() + &" ".repeat(width.saturating_sub(cell.chars().count()))
    };
    for row in [columns.map(|(head, _)| head.to_owned())].iter().chain(rows) {
        let cells = row.iter().zip(widths).filter_map(|(cell, width)| Some(pad(cell, width?)));
        line(&join(cells, " "))?;
    }
    Ok(())
}

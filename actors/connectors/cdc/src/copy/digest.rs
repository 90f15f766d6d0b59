//! Digests of rows, which are equal if two servers hold the same values in whatever types.
//!
//! Each server prints its own values, and this module brings the text into a canonical form. It shares no code with the
//! conversions of the sources and the sink, so that their mistakes show as differences. Topics hold digests and rules,
//! so a change to a canonical form needs a new rule.

mod catalog;
mod nested;
mod scalars;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::Flavor;
pub use catalog::{Described, catalog_query, columns, described, session};

/// A column of the source, and how it is compared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    /// The name in the source.
    pub name: String,
    /// `None` if the column is not compared. A column of the key always has a rule.
    pub rule: Option<Rule>,
    /// Whether the column is part of the key.
    pub is_key: bool,
}

/// What a column's values mean in the source. The default compares their text.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    scalar: Scalar,
    is_array: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Scalar {
    #[default]
    Text,
    /// An integer, a decimal or a boolean.
    Number,
    Float32,
    Float64,
    Bytes,
    /// With the number of bits.
    Bits(u16),
    Date,
    Timestamp,
    Time,
    /// A time with an offset, for a target that has no such type.
    UtcTime,
    Interval,
    Json,
    Geometry,
}

/// How a server prints a column, where the text alone does not show it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Plain,
    /// Digits that identify a 32-bit float.
    Single,
    /// MySQL's stored bytes in hex.
    Hex,
    /// Bits without leading zeros.
    Unpadded,
    /// The table lacks the column.
    Missing,
}

/// The hashes of one row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// The hash of the key.
    pub key: u64,
    /// The hash of all compared columns, including the key.
    pub row: u64,
    /// A byte for each [`Column`], which serves only to name the columns that differ.
    #[serde(with = "serde_bytes")]
    pub columns: Vec<u8>,
}

/// Computes the digests of one table on one server.
#[derive(Debug, Clone)]
pub struct Digester {
    /// The rule and the form of each compared column, and whether it is part of the key.
    readers: Vec<Option<(Rule, Form, bool)>>,
    expressions: Vec<String>,
}

impl Digester {
    /// Prepares to read the source's `columns` from a table that has the columns `own`.
    pub fn new(flavor: Flavor, columns: &[Column], own: &[Described]) -> Self {
        let mut expressions = Vec::new();
        let reader = |column: &Column| {
            let rule = column.rule?;
            let exact = own.iter().find(|own| own.name == column.name);
            let folded =
                || own.iter().find(|own| own.name.to_lowercase() == column.name.to_lowercase());
            let (expression, form) = match exact.or_else(folded) {
                Some(own) if flavor == Flavor::Postgres => own.postgres_expression(rule),
                Some(own) => own.mysql_expression(rule),
                None => ("concat('')".to_owned(), Form::Missing),
            };
            expressions.push(expression);
            Some((rule, form, column.is_key))
        };
        let readers = columns.iter().map(reader).collect();
        Self { readers, expressions }
    }

    /// What to select: an expression of type text for each column that has a rule.
    pub fn expressions(&self) -> &[String] {
        &self.expressions
    }

    /// Hashes the values of the [`expressions`](Self::expressions). A value without a canonical form, such as
    /// `NaN`, equals only the same text.
    pub fn digest<'a>(&self, cells: impl IntoIterator<Item = Option<&'a [u8]>>) -> Digest {
        let (mut key, mut row) = (Sha256::new(), Sha256::new());
        let (mut cells, mut buffer) = (cells.into_iter(), Vec::with_capacity(64));
        let mut columns = vec![0; self.readers.len()];
        for (reader, byte) in self.readers.iter().zip(&mut columns) {
            let Some((rule, form, is_key)) = *reader else { continue };
            buffer.clear();
            match cells.next().filter(|_| form != Form::Missing) {
                None => buffer.push(b'?'),
                Some(None) => buffer.push(NULL),
                Some(Some(cell)) => frame(cell, &mut buffer, |out| {
                    let text = str::from_utf8(cell).ok()?;
                    match rule.is_array {
                        true => nested::array(rule.scalar, form, text, out),
                        false => scalars::write(rule.scalar, form, text, out),
                    }
                }),
            }
            row.update(&buffer);
            if is_key {
                key.update(&buffer);
            }
            // With an odd factor, a change of one byte always changes the result.
            *byte = buffer
                .iter()
                .fold(0u8, |hash, next| (hash.rotate_left(3) ^ next).wrapping_mul(167));
        }
        Digest { key: finish(key), row: finish(row), columns }
    }
}

const NULL: u8 = b'0';

/// Appends a tag, a length, and what `canonical` writes, or else `raw`.
fn frame(raw: &[u8], out: &mut Vec<u8>, canonical: impl FnOnce(&mut Vec<u8>) -> Option<()>) {
    let tag = out.len();
    out.extend(b"=\0\0\0\0");
    let start = out.len();
    if canonical(out).is_none() {
        out.truncate(start);
        out[tag] = b'!';
        out.extend(raw);
    }
    let length = (out.len() - start) as u32;
    out[tag + 1..start].copy_from_slice(&length.to_le_bytes());
}

fn finish(hash: Sha256) -> u64 {
    hash.finalize().into_iter().take(8).fold(0, |word, byte| (word << 8) | u64::from(byte))
}

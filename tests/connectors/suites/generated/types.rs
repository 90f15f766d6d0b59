//! The column types and their values, from `fixtures/generated/*.types`.
//!
//! A line has the fields of [`ColumnType`], separated by ` ; `. In its SQL, `$` is the column, `#` the row's id,
//! `{step}` the number of the statement, `{text}` a random string and `{charset}` a random character set clause.
//! A line that begins with `copy` is only for the seeds that end in the SQL sink, and one with `events` for the others.

use crate::harness::Random;

/// The character sets of MySQL that the connector decodes.
const CHARSETS: &str = "utf8mb4 utf8mb3 ascii utf32 ucs2 utf16 utf16le latin1 latin2 latin5 latin7 koi8r koi8u tis620 \
    macroman cp932 ujis eucjpms euckr greek hebrew cp866 cp1250 cp1251 cp1256 cp1257 sjis big5 gb2312 gbk gb18030";

/// The first code point and the length of some Unicode blocks, so that each character set has a part of a text.
const BLOCKS: [(usize, usize); 14] = [
    (0x20, 0x5f),
    (0xa0, 0x20),
    (0xc0, 0xc0),
    (0x384, 0x4b),
    (0x400, 0x60),
    (0x5d0, 0x1b),
    (0x621, 0x32),
    (0xe01, 0x3a),
    (0x2010, 0x18),
    (0x3000, 0x20),
    (0x4e00, 0x5000),
    (0xac00, 0x100),
    (0xffe0, 6),
    (0x1f600, 0x40),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Postgres,
    MySql,
}

impl Dialect {
    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(super) fn fixture(self, extension: &str) -> String {
        let path = format!("fixtures/generated/{}.{extension}", self.name());
        std::fs::read_to_string(path).unwrap()
    }

    pub(super) fn types(self, is_copied: bool) -> Vec<ColumnType> {
        let (own, other) = if is_copied { ("copy ", "events ") } else { ("events ", "copy ") };
        let text = self.fixture("types");
        let lines = text
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with("--") && !line.starts_with(other));
        Vec::from_iter(lines.map(|line| ColumnType::parse(line.trim_start_matches(own))))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// The row's number.
    Id,
    /// A key column with a different value for each id.
    Unique,
    /// A key column with few values, which follow from the id.
    Prefix,
    /// The number of the statement that last wrote the row.
    Step,
    /// A large value, so that few rows fill several batches. Events have only its first byte.
    Pad,
    Value,
}

impl Role {
    pub(super) fn is_for_keys(self) -> bool {
        matches!(self, Self::Id | Self::Unique | Self::Prefix)
    }
}

#[derive(Debug, Clone)]
pub(super) struct ColumnType {
    pub(super) role: Role,
    /// The type, and after `=>` another to which it can be altered without a change of the values.
    pub(super) definitions: Vec<String>,
    /// The expression with which the server computes the text that an event must have. `-` skips the comparison.
    pub(super) expected: String,
    /// Expressions to write. A generated column has none.
    pub(super) values: Vec<String>,
    /// Those that begin with `=>`, which only the second type can hold.
    pub(super) wide_values: Vec<String>,
}

impl ColumnType {
    fn parse(line: &str) -> Self {
        let mut fields = line.split(" ; ").map(str::to_owned);
        let role = match &*fields.next().unwrap() {
            "id" => Role::Id,
            "unique" => Role::Unique,
            "prefix" => Role::Prefix,
            "step" => Role::Step,
            "pad" => Role::Pad,
            "value" => Role::Value,
            other => panic!("unknown role {other}"),
        };
        let definitions = Vec::from_iter(fields.next().unwrap().split(" => ").map(str::to_owned));
        let expected = fields.next().unwrap();
        let (wide, values): (Vec<_>, _) = fields.partition(|value| value.starts_with("=> "));
        Self {
            role,
            definitions,
            expected,
            values,
            wide_values: Vec::from_iter(wide.iter().map(|value| value[3..].to_owned())),
        }
    }
}

pub(super) fn charset(random: &Random) -> &'static str {
    random.pick(&Vec::from_iter(CHARSETS.split(' ')))
}

/// A string literal. MySQL stores a question mark for a character that the column's character set lacks.
pub(super) fn text(random: &Random, dialect: Dialect) -> String {
    let characters = BLOCKS
        .map(|(first, length)| char::from_u32((first + random.below(length)) as u32).unwrap());
    let text = String::from_iter(characters).replace('\'', "''");
    match dialect {
        Dialect::Postgres => format!("'{text}'"),
        Dialect::MySql => format!("'{}'", text.replace('\\', r"\\")),
    }
}

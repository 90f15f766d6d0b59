//! Column definitions, as `CREATE TABLE` and `ALTER TABLE` have them.

use std::collections::BTreeSet;

use super::Session;
use super::tokens::{Cursor, Token};
use crate::table::{Column, Kind, Literal, same_name};

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Place {
    First,
    After(String),
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct ColumnClause {
    /// Its character set is `None` if the table's default applies.
    pub(super) column: Column,
    pub(super) is_primary_key: bool,
    pub(super) is_unique: bool,
    /// Whether it has a default other than NULL, which may be an expression.
    pub(super) has_default: bool,
    pub(super) is_generated: bool,
    pub(super) place: Option<Place>,
}

/// Spellings of types, longer ones first, and the name that the server shows for them.
const SYNONYMS: &[(&[&str], &str)] = &[
    (&["INTEGER", "INT4"], "INT"),
    (&["INT1"], "TINYINT"),
    (&["INT2"], "SMALLINT"),
    (&["INT3", "MIDDLEINT"], "MEDIUMINT"),
    (&["INT8"], "BIGINT"),
    (&["BOOL"], "BOOLEAN"),
    (&["DEC", "NUMERIC", "FIXED"], "DECIMAL"),
    (&["FLOAT4"], "FLOAT"),
    (&["DOUBLE PRECISION", "FLOAT8"], "DOUBLE"),
    (&["LONG VARBINARY"], "MEDIUMBLOB"),
    (
        &[
            "LONG VARCHAR",
            "LONG VARCHARACTER",
            "LONG CHAR VARYING",
            "LONG CHARACTER VARYING",
            "LONG",
        ],
        "MEDIUMTEXT",
    ),
    (
        &[
            "CHAR VARYING",
            "CHARACTER VARYING",
            "VARCHARACTER",
            "NVARCHAR",
            "NCHAR VARCHAR",
            "NCHAR VARCHARACTER",
            "VARCHAR2",
            "NCHAR VARYING",
        ],
        "VARCHAR",
    ),
    (&["CHARACTER", "NCHAR"], "CHAR"),
    (&["RAW"], "VARBINARY"),
    (&["CLOB"], "LONGTEXT"),
    (&["SQL_TSI_YEAR"], "YEAR"),
    (&["GEOMCOLLECTION"], "GEOMETRYCOLLECTION"),
];

pub(super) fn parse(mut cursor: Cursor<'_>) -> Option<ColumnClause> {
    let mut clause = ColumnClause::default();
    clause.column.name = cursor.name()?;
    clause.column.nullable = true;
    if cursor.eat("SERIAL") {
        "BIGINT".clone_into(&mut clause.column.type_name);
        clause.column.unsigned = true;
        clause.make_serial();
    } else {
        data_type(&mut cursor, &mut clause.column)?;
    }
    while !cursor.is_empty() {
        clause.attribute(&mut cursor)?;
    }
    // MariaDB creates only one key for a column.
    clause.is_unique &= !(clause.is_primary_key && cursor.session.is_mariadb);
    clause.column.unsigned &= clause.column.kind() != Some(Kind::Year);
    clause.column.default =
        stored_default(&clause.column).map(Literal::Text).or(clause.column.default);
    Some(clause)
}

/// The default as the server stores it, for the types whose values it rewrites.
fn stored_default(column: &Column) -> Option<String> {
    let Some(Literal::Text(text)) = &column.default else {
        return None;
    };
    let trimmed = text.trim_end_matches(' ');
    let label = |name: &str| {
        let exact = column.labels.iter().position(|label| label == name);
        exact.or_else(|| column.labels.iter().position(|label| same_name(label, name)))
    };
    Some(match column.kind()? {
        Kind::Char => trimmed.to_owned(),
        Kind::Enum => column.labels[label(trimmed)?].clone(),
        Kind::Set => {
            let members: BTreeSet<_> = trimmed.split(',').map(label).collect::<Option<_>>()?;
            members.iter().map(|at| &*column.labels[*at]).collect::<Vec<_>>().join(",")
        }
        Kind::Integer(_) if text.contains(['.', 'e', '+', ' ']) => {
            text.trim().parse::<f64>().ok()?.round().to_string()
        }
        Kind::Decimal => {
            let ((whole, fraction), scale) = (text.split_once('.')?, column.scale? as usize);
            let digits: i128 = format!("{whole}{}", fraction.get(..=scale)?).parse().ok()?;
            let mut rounded =
                format!("{:01$}", (digits.unsigned_abs() + 5) / 10, scale.min(38) + 1);
            rounded.insert(rounded.len().checked_sub(scale)?, '.');
            [if digits <= -5 { "-" } else { "" }, rounded.trim_end_matches('.')].concat()
        }
        Kind::Date | Kind::DateTime | Kind::Timestamp if text == "0" => "0000-00-00".to_owned(),
        _ => return None,
    })
}

fn data_type(cursor: &mut Cursor<'_>, column: &mut Column) -> Option<()> {
    let session = cursor.session;
    let is_oracle = cursor.eat("ORACLE_SCHEMA")
        || (!cursor.eat("MARIADB_SCHEMA") && session.is_mariadb && session.has(Session::ORACLE));
    cursor.eat_symbol('.');
    if cursor.eat("NATIONAL") || cursor.is_at(&["NCHAR", "NVARCHAR"]) {
        column.charset = Some("utf8mb3".to_owned());
    }
    let synonym = SYNONYMS.iter().find(|(names, _)| cursor.eat_any(names));
    let written = match synonym {
        Some((_, name)) => (*name).to_owned(),
        None => cursor.name()?.to_ascii_uppercase(),
    };
    for argument in cursor.group().into_iter().flat_map(Cursor::items) {
        let mut argument = argument;
        if matches!(written.as_str(), "ENUM" | "SET") {
            let label = match literal(&mut argument)? {
                Literal::Text(text) => text,
                Literal::Bytes(bytes) => String::from_utf8(bytes).ok()?,
                Literal::Now => return None,
            };
            column.labels.push(label.trim_end_matches(' ').to_owned());
        } else if column.length.is_none() {
            column.length = Some(argument.name()?.parse().ok()?);
        } else {
            column.scale = Some(argument.name()?.parse().ok()?);
        }
    }
    let name = match written.as_str() {
        "BOOLEAN" if !session.keeps_booleans => {
            column.length = Some(1);
            "TINYINT"
        }
        "DATE" if is_oracle => "DATETIME",
        "NUMBER" if column.length.is_some() => "DECIMAL",
        "REAL" if session.has(Session::REAL_AS_FLOAT) => "FLOAT",
        "REAL" | "NUMBER" => "DOUBLE",
        "FLOAT" if column.scale.is_none() => match column.length.take() {
            Some(25..) => "DOUBLE",
            _ => "FLOAT",
        },
        "JSON" if session.is_mariadb => {
            column.charset = Some("utf8mb4".to_owned());
            "LONGTEXT"
        }
        other => other,
    };
    name.clone_into(&mut column.type_name);
    match column.kind() {
        Some(Kind::Decimal) => {
            column.length = column.length.filter(|length| *length > 0).or(Some(10));
            column.scale = column.scale.or(Some(0));
        }
        Some(Kind::Bit | Kind::Char | Kind::Binary) => column.length = column.length.or(Some(1)),
        _ => {}
    }
    Some(())
}

impl ColumnClause {
    fn make_serial(&mut self) {
        self.column.nullable = false;
        self.column.auto_increment = true;
        self.is_unique = true;
    }

    fn attribute(&mut self, cursor: &mut Cursor<'_>) -> Option<()> {
        let column = &mut self.column;
        if cursor.eat_charset(&mut column.charset) {
            return Some(());
        }
        if cursor.eat("UNSIGNED") {
            column.unsigned = true;
        } else if cursor.eat("ZEROFILL") {
            (column.unsigned, column.zerofill) = (true, true);
        } else if cursor.eat("ASCII") {
            column.charset = Some("latin1".to_owned());
        } else if cursor.eat("UNICODE") {
            column.charset = Some("ucs2".to_owned());
        } else if cursor.eat("BYTE") {
            column.charset = Some("binary".to_owned());
        } else if cursor.eat("NOT NULL") {
            column.nullable = false;
        } else if cursor.eat("NULL") {
            column.nullable = !(column.auto_increment && cursor.session.is_mariadb);
        } else if cursor.eat("AUTO_INCREMENT") {
            (column.auto_increment, column.nullable) = (true, false);
        } else if cursor.eat("SERIAL DEFAULT VALUE") {
            self.make_serial();
        } else if cursor.eat_any(&["SET DEFAULT", "SET NULL", "DEFAULT NULL"]) {
            // The first two are actions of a foreign key. None of them allows NULL.
        } else if cursor.eat("ON UPDATE") {
            column.on_update |= literal(cursor) == Some(Literal::Now);
        } else if cursor.eat("DEFAULT") {
            column.default = literal(cursor);
            self.has_default = true;
        } else if cursor.eat("AS") {
            self.is_generated = true;
        } else if cursor.eat_any(&["UNIQUE KEY", "UNIQUE"]) {
            self.is_unique = true;
        } else if cursor.eat_any(&["PRIMARY KEY", "KEY"]) {
            self.is_primary_key = true;
        } else if cursor.eat("REFERENCES") {
            cursor.table_name();
        } else if cursor.eat("CONSTRAINT") {
            if !cursor.is_at(&["CHECK"]) {
                cursor.name();
            }
        } else if cursor.eat("FIRST") {
            self.place = Some(Place::First);
        } else if cursor.eat("AFTER") {
            self.place = Some(Place::After(cursor.name()?));
        } else {
            cursor.skip();
        }
        Some(())
    }
}

/// Consumes a constant. Returns `None` for NULL and for an expression, which may be consumed only in part.
pub(super) fn literal(cursor: &mut Cursor<'_>) -> Option<Literal> {
    if cursor.eat_any(&["CURRENT_TIMESTAMP", "NOW", "LOCALTIMESTAMP", "LOCALTIME"]) {
        return Some(Literal::Now);
    }
    for (keyword, number) in [("TRUE", "1"), ("FALSE", "0")] {
        if cursor.eat(keyword) {
            return Some(Literal::Text(number.to_owned()));
        }
    }
    // A character set or a type may precede a string.
    if matches!(cursor.peek()?, Token::Word(word) if word.starts_with('_'))
        || cursor.is_at(&["N", "DATE", "TIME", "TIMESTAMP"])
    {
        cursor.next();
    }
    for (prefix, bits) in [("X", 4), ("B", 1)] {
        if cursor.eat(prefix) {
            return bytes(&cursor.name()?, bits);
        }
    }
    let mut text = String::new();
    match cursor.peek()? {
        Token::Text(_) => {
            while let Some(Token::Text(part)) = cursor.peek() {
                text.push_str(part);
                cursor.next();
            }
        }
        Token::Word(word) if word.starts_with("0x") => return bytes(&cursor.name()?[2..], 4),
        Token::Word(word) if word.starts_with("0b") => return bytes(&cursor.name()?[2..], 1),
        _ => {
            loop {
                match cursor.peek() {
                    Some(Token::Symbol(sign @ ('-' | '+' | '.'))) => text.push(*sign),
                    Some(Token::Word(word)) if word.starts_with(|c: char| c.is_ascii_digit()) => {
                        text.push_str(word);
                    }
                    _ => break,
                }
                cursor.next();
            }
            text.parse::<f64>().ok()?;
        }
    }
    Some(Literal::Text(text))
}

/// The bytes of digits that have `bits` bits each.
fn bytes(digits: &str, bits: usize) -> Option<Literal> {
    let chunks = digits.as_bytes().rchunks(8 / bits).rev();
    let parsed =
        chunks.map(|chunk| u8::from_str_radix(str::from_utf8(chunk).ok()?, 1 << bits).ok());
    parsed.collect::<Option<_>>().map(Literal::Bytes)
}

//! How each database writes names, parameters and literals.

use std::borrow::Cow;
use std::fmt::Write;

use odeon_connect::data::{Bytes, Text};
pub(crate) use odeon_connect_mysql::connection::hex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    Postgres,
    /// MySQL and MariaDB.
    MySql,
}

/// Whether names keep their case. They are quoted either way, so that they stay names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Quoting {
    #[default]
    Always,
    Never,
}

impl Quoting {
    pub(crate) fn fold(self, dialect: Dialect, name: &str) -> Cow<'_, str> {
        let folds = self == Self::Never && dialect == Dialect::Postgres;
        match folds && name.bytes().any(|byte| byte.is_ascii_uppercase()) {
            true => name.to_ascii_lowercase().into(),
            false => name.into(),
        }
    }
}

/// The value of a statement's parameter. The database converts it to its column's type.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Param {
    Null,
    Int(i64),
    Text(Text),
    Bytes(Bytes),
    /// A timestamp in UTC, which the statement converts to the time zone of its MySQL session.
    Utc(Text),
}

impl Param {
    pub(crate) fn text(text: impl Into<Text>) -> Self {
        Self::Text(text.into())
    }

    /// Its size on the wire, approximately.
    pub(crate) fn size_bytes(&self) -> usize {
        8 + match self {
            Self::Text(text) | Self::Utc(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            Self::Null | Self::Int(_) => 0,
        }
    }
}

/// Quotes a result of MySQL's `CURRENT_USER()`.
pub(crate) fn quote_account(account: &str) -> String {
    let (user, host) = account.rsplit_once('@').unwrap_or((account, "%"));
    [user, host].map(|name| Dialect::MySql.quote(name)).join("@")
}

impl Dialect {
    pub(crate) fn quote(self, name: &str) -> String {
        match self {
            Self::Postgres => odeon_connect_postgres::connection::quote(name),
            Self::MySql => odeon_connect_mysql::connection::quote(name),
        }
    }

    /// Rejects a name that the database cannot hold. PostgreSQL would truncate a long one to another table's name.
    pub(crate) fn check_name(self, name: &str) -> Result<(), String> {
        let problem = match self {
            _ if name.is_empty() => "is empty",
            _ if name.contains('\0') => "has a NUL character",
            Self::Postgres if name.len() > 63 => "is longer than PostgreSQL's limit of 63 bytes",
            Self::MySql if name.chars().count() > 64 => {
                "is longer than MySQL's limit of 64 characters"
            }
            Self::MySql if name.ends_with(' ') || name.chars().any(|c| c > '\u{ffff}') => {
                "ends with a space or has a character beyond U+FFFF, which MySQL does not allow"
            }
            _ => return Ok(()),
        };
        let start = &name[..name.floor_char_boundary(80)];
        Err(format!("the name {start:?} {problem}"))
    }

    /// Appends the placeholder of parameter `number`, from 1.
    pub(crate) fn push_placeholder(self, sql: &mut String, number: usize) {
        let _ = match self {
            Self::Postgres => write!(sql, "${number}"),
            Self::MySql => write!(sql, "?"),
        };
    }

    /// Rewrites our own SQL, in which `?` appears only as a placeholder.
    pub(crate) fn placeholders(self, sql: &str) -> String {
        let mut result = String::new();
        for (number, part) in sql.split('?').enumerate() {
            if number > 0 {
                self.push_placeholder(&mut result, number);
            }
            result.push_str(part);
        }
        result
    }

    /// A literal for DDL, which has no parameters. It means the same whatever the session's rules for backslashes.
    pub(crate) fn literal(self, value: &Param) -> Result<String, String> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || " .+-_:".contains(c);
        Ok(match (self, value) {
            (_, Param::Null) => "NULL".into(),
            (_, Param::Int(number)) => format!("'{number}'"),
            (_, Param::Utc(_)) => {
                return Err("a default cannot depend on the session's time zone".into());
            }
            (_, Param::Text(text)) if text.chars().all(is_plain) => format!("'{text}'"),
            (Self::Postgres, Param::Text(text)) if text.contains('\0') => {
                return Err("PostgreSQL cannot store a NUL character in text".into());
            }
            (Self::Postgres, Param::Text(text)) => {
                format!("E'{}'", text.replace('\\', r"\\").replace('\'', "''"))
            }
            (Self::Postgres, Param::Bytes(bytes)) => format!(r"E'\\x{}'", hex(bytes)),
            // MariaDB stores `_utf8mb4 X'..'` as text without escapes, and then parses that.
            (Self::MySql, Param::Text(text)) => {
                format!("(CONVERT(X'{}' USING utf8mb4))", hex(text.as_bytes()))
            }
            (Self::MySql, Param::Bytes(bytes)) => format!("X'{}'", hex(bytes)),
        })
    }
}

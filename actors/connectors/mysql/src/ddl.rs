//! Reads from SQL statements what changes the columns and keys of tables.
//!
//! The server has accepted every statement that arrives here. The parser therefore validates nothing and skips what it
//! does not need, so that options of later server versions do not stop it.

mod alter;
mod column;
mod create;
mod foreign_keys;
mod keys;
mod statement;
#[cfg(test)]
mod tests;
mod tokens;

pub(crate) use alter::{Alteration, RowMovement};
pub(crate) use foreign_keys::{Cascade, cascades};
pub(crate) use statement::{Definition, Statement, parse};

/// The settings of the session that ran a statement, as far as they change its meaning.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Session<'a> {
    /// The database of unqualified names.
    pub(crate) database: &'a str,
    /// The bits of `sql_mode`.
    pub(crate) sql_mode: u64,
    pub(crate) is_mariadb: bool,
    /// Whether the server turns the names of databases and tables into lower case (`lower_case_table_names`).
    pub(crate) lower_case_names: bool,
    /// Whether `BOOLEAN` is a type of its own, instead of the `TINYINT(1)` that the server makes of it.
    pub(crate) keeps_booleans: bool,
}

impl Session<'_> {
    const REAL_AS_FLOAT: u64 = 1;
    const ANSI_QUOTES: u64 = 1 << 2;
    const ORACLE: u64 = 1 << 9;
    const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;
    /// `STRICT_TRANS_TABLES` or `STRICT_ALL_TABLES`.
    const STRICT: u64 = 3 << 21;

    fn has(&self, mode: u64) -> bool {
        self.sql_mode & mode != 0
    }
}

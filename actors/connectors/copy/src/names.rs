//! The names of a copy's connectors, topics and tables.

use odeon_connect_cdc::{Flavor, TableId};
use sha2::{Digest, Sha256};

/// The table in the target that has the owner, the position and the results of each copied table.
pub const REGISTRY: &str = "_odeon_copies";

/// The connector that reads the source of the copy `name`.
pub fn source_connector(name: &str) -> String {
    odeon_connect::copies::source_name(name)
}

/// The connector that writes the target of the copy `name`.
pub fn sink_connector(name: &str) -> String {
    format!("copy-{name}-sink")
}

/// The start of the names of a copy's topics.
pub fn topic_prefix(name: &str, id: &str) -> String {
    format!("copy.{name}.{id}")
}

/// The comment of the tables that a copy has created.
pub fn comment(id: &str) -> String {
    format!("Odeon copy {id}")
}

/// The schema and the name of a table's copy. The tables of the namespace `home` go to the default schema.
pub fn target(table: &TableId, home: &str, dialect: Flavor) -> (Option<String>, String) {
    match dialect {
        _ if table.namespace == home => (None, table.table.clone()),
        Flavor::Postgres => (Some(table.namespace.clone()), table.table.clone()),
        Flavor::MySql | Flavor::MariaDb => (None, format!("{}_{}", table.namespace, table.table)),
    }
}

/// 24 hex digits that stand for a text. They are stored, so the function must never change.
pub(crate) fn hash(text: &str) -> String {
    odeon_connect_mysql::connection::hex(&Sha256::digest(text)[..12]).to_ascii_lowercase()
}

/// The start of an approval's token that the table's next pass outdates.
pub const PASS_TOKEN: &str = "pass-";

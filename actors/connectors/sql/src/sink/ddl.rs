//! The DDL that a row needs: a table, more columns, wider columns, or fewer of the sink's own constraints.
//!
//! The comment of each column that the sink creates has its first definition. That tells the sink's choices from the
//! user's.

use std::collections::HashSet;

use super::change::check_key;
use super::config::Settings;
use super::encode::Encoder;
use super::fit::{Fitted, fit};
use super::key_lengths::{Part, divide};
use super::kind::{Kind, LONG_TEXT, column_type, declared_decimal};
use super::row::{Operation, Row, RowField};
use crate::database::ServerTypes;
use crate::dialect::{Dialect, Param};
use crate::limit::Limit;
use crate::table::{Class, Column, Table, TableName};

const COMMENT_PREFIX: &str = "Created by Odeon as ";
/// InnoDB has room for this many columns of the largest types in a row. Wider rows get narrower decimals.
const WIDE_ROW_FIELDS: usize = 190;
const NOT_NULL: &str = " NOT NULL";
/// Ends the comment of a column that the sink gave a default.
pub(super) const WITH_DEFAULT: &str = " with a default";

#[derive(Debug, PartialEq)]
pub(super) enum Ddl {
    /// Statements that create the table, or add columns to it.
    Add {
        sql: String,
        columns: Vec<String>,
    },
    Modify(Vec<Modification>),
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Modification {
    pub(super) column: Column,
    /// The new type. Without one, the column loses its `NOT NULL`, or if it is nullable, its default.
    pub(super) wider: Option<String>,
}

impl Ddl {
    pub(super) fn purpose(&self) -> String {
        let change = |one: &Modification| match &one.wider {
            Some(wider) => format!("change the column {:?} to {wider}", one.column.name),
            None if one.column.is_nullable => {
                format!("drop the default of the column {:?}", one.column.name)
            }
            None => format!("drop NOT NULL from the column {:?}", one.column.name),
        };
        match self {
            Self::Add { columns, .. } => format!("create the columns {columns:?}"),
            Self::Modify(all) => all.iter().map(change).collect::<Vec<_>>().join(" and "),
        }
    }
}

/// The type with which the sink created a column.
pub(super) fn created_as(column: &Column) -> Option<&str> {
    let definition = column.comment.strip_prefix(COMMENT_PREFIX)?;
    let definition = definition.trim_end_matches(WITH_DEFAULT);
    Some(definition.trim_end_matches(NOT_NULL))
}

/// The columns whose `NOT NULL` or default the sink has created and may drop, and for which the row has no value.
pub(super) fn blocking_constraints<'a>(
    row: &'a Row<'_>,
    table: &'a Table,
    settings: &'a Settings,
) -> impl Iterator<Item = &'a Column> {
    let writes = !matches!(row.operation, Operation::Delete | Operation::Truncate);
    let columns = if settings.evolves && writes { &table.columns[..] } else { &[] };
    let is_blocking = move |(index, column): &(usize, &Column)| {
        let is_marked =
            column.comment.starts_with(COMMENT_PREFIX) && column.comment.ends_with(NOT_NULL);
        let may_be_older = settings.predates_0_1_2
            && settings.creates
            && column.comment.is_empty()
            && !column.has_default;
        let has_own_default = column.is_nullable
            && column.has_default
            && column.comment.starts_with(COMMENT_PREFIX)
            && column.comment.ends_with(WITH_DEFAULT);
        if !has_own_default && (column.is_nullable || !(is_marked || may_be_older)) {
            return false;
        }
        // Fields usually have the order and the case of their columns.
        let field = row.fields.get(*index).filter(|field| field.name == column.name);
        let field = field
            .or_else(|| row.fields.iter().find(|field| table.find(&field.name) == Some(*index)));
        if has_own_default {
            return field.is_none() && row.operation != Operation::Update;
        }
        let lacks_value = match field {
            Some(field) => field.value.is_null() && !field.is_unavailable,
            None => row.operation != Operation::Update && !column.has_default,
        };
        lacks_value && !table.is_key(column) && (is_marked || is_older_table(row, table))
    };
    columns.iter().enumerate().filter(is_blocking).map(|(_, column)| column)
}

/// Releases before 0.1.2 wrote no comments, so their tables are known only by having nothing that they did not create.
/// Without a schema they created no constraints.
fn is_older_table(row: &Row<'_>, table: &Table) -> bool {
    let is_created = |column: &Column| {
        let is_mysql = table.dialect == Dialect::MySql;
        let has_created_type = match column.limit {
            Limit::Decimal(precision, _) => is_mysql && precision == 65,
            Limit::Chars(_) | Limit::Bytes(_) => {
                is_mysql && (table.is_key(column) || column.sql_type == "varchar(64)")
            }
            Limit::PaddedChars(length) => is_mysql && length == 36,
            Limit::PaddedBytes(_) | Limit::Labels | Limit::Year => false,
            _ => !column.is_domain && !column.is_auto_increment && !column.is_generated,
        };
        created_as(column).is_some() || (has_created_type && column.comment.is_empty())
    };
    row.fields.iter().any(|field| field.schema.is_some())
        && !table.is_view
        && table.unique_keys.len() <= 1
        && table.columns.iter().all(is_created)
}

/// A column that is to be created.
struct NewColumn<'a> {
    name: &'a str,
    /// Its type, and `NOT NULL` if it has that.
    definition: String,
    default: String,
}

impl<'a> NewColumn<'a> {
    /// A nullable column without a default. Existing rows get null: the schema's default may be a placeholder for a
    /// function, may have changed since, or may belong to a renamed column.
    fn new(
        field: &'a RowField<'_>,
        row: &Row<'_>,
        is_key: bool,
        types: &ServerTypes,
        dialect: Dialect,
    ) -> Result<Self, String> {
        dialect.check_name(&field.name)?;
        let schema_name = field.schema.and_then(|schema| schema.name.as_deref());
        let definition = match (&types.postgis_schema, Kind::of(field.schema, &field.value)) {
            (Some(schema), Kind::Geometry)
                if schema_name.is_some_and(|name| name.ends_with("Geography")) =>
            {
                format!("{schema}.geography")
            }
            (Some(schema), Kind::Geometry) => format!("{schema}.geometry"),
            _ => {
                column_type(dialect, field.schema, &field.value, is_key.then_some(&types.text_key))
            }
        };
        let is_wide = dialect == Dialect::MySql && row.fields.len() > WIDE_ROW_FIELDS;
        let narrower = field.schema.filter(|_| is_wide).and_then(declared_decimal);
        Ok(Self {
            name: &field.name,
            definition: narrower.unwrap_or(definition),
            default: String::new(),
        })
    }

    /// Adds the default or the `NOT NULL` of the schema. A key gets no default: Debezium reports 0 for a serial one.
    fn constrained(
        mut self,
        field: &RowField<'_>,
        is_key: bool,
        settings: &Settings,
    ) -> Result<Self, String> {
        let encoder = Encoder { dialect: settings.endpoint.dialect, zone: &settings.zone };
        let is_required =
            field.schema.is_some_and(|schema| !schema.optional) && !field.is_unavailable;
        match field.schema.and_then(|schema| schema.default.as_ref()) {
            Some(default) if !is_key => {
                let class = Class::of_new(&self.definition);
                let invalid = |what| format!("the default of the field {:?} is {what}", self.name);
                let literal = encoder
                    .dialect
                    .literal(&encoder.encode(&class, field.schema, default).map_err(invalid)?)?;
                self.default = if needs_expression(&self.definition) {
                    format!(" DEFAULT ({literal})")
                } else {
                    format!(" DEFAULT {literal}")
                };
            }
            _ if is_key || is_required => self.definition += NOT_NULL,
            _ => {}
        }
        Ok(self)
    }
}

/// Whether this is one of MySQL's large types, which allow a default only as an expression.
pub(super) fn needs_expression(sql_type: &str) -> bool {
    sql_type.starts_with("LONG") || sql_type == "JSON"
}

/// `statement` takes the definitions of the columns, and returns the statement that creates them.
fn add(
    columns: &[NewColumn<'_>],
    table: &str,
    dialect: Dialect,
    statement: impl FnOnce(Vec<String>) -> String,
) -> Result<Ddl, String> {
    let (mut parts, mut comments) = (Vec::new(), String::new());
    for NewColumn { name, definition, default } in columns {
        let name = dialect.quote(name);
        let mark = if default.is_empty() { "" } else { WITH_DEFAULT };
        let comment = format!("{COMMENT_PREFIX}{definition}{mark}");
        parts.push(match dialect {
            Dialect::Postgres => {
                let comment = dialect.literal(&Param::text(comment))?;
                comments += &format!("; COMMENT ON COLUMN {table}.{name} IS {comment}");
                format!("{name} {definition}{default}")
            }
            // MySQL's types have neither quotes nor backslashes.
            Dialect::MySql => format!("{name} {definition}{default} COMMENT '{comment}'"),
        });
    }
    Ok(Ddl::Add {
        sql: statement(parts) + &comments,
        columns: columns.iter().map(|column| column.name.into()).collect(),
    })
}

/// The fields that need a column, with their positions. Of names that differ only in case, it keeps the first.
fn typed_fields<'a>(row: &'a Row<'a>) -> impl Iterator<Item = (usize, &'a RowField<'a>)> {
    let mut names = HashSet::new();
    let fields = row.fields.iter().enumerate();
    fields.filter(move |(_, field)| field.has_type() && names.insert(field.name.to_lowercase()))
}

pub(super) fn create_table(
    row: &Row<'_>,
    name: &TableName,
    types: &ServerTypes,
    settings: &Settings,
) -> Result<Ddl, String> {
    let dialect = settings.endpoint.dialect;
    let columns = typed_fields(row).map(|(index, field)| {
        let is_key = index < row.key_length;
        NewColumn::new(field, row, is_key, types, dialect)?.constrained(field, is_key, settings)
    });
    let mut columns = columns.collect::<Result<Vec<_>, _>>()?;
    let mut key = Vec::new();
    for (column, field) in columns.iter().zip(&row.fields[..row.key_length]) {
        let mut part = Part { sql_type: column.definition.clone(), needed: 0 };
        part.include(&field.value);
        key.push(part);
    }
    divide(&mut key);
    for (column, part) in columns.iter_mut().zip(key) {
        column.definition = part.sql_type;
    }
    if columns.is_empty() {
        return Err("the record has no field to write".into());
    }
    let name = name.quoted(dialect);
    add(&columns, &name, dialect, |mut parts| {
        let key = row.fields[..row.key_length].iter();
        let key: Vec<_> = key.map(|field| dialect.quote(&field.name)).collect();
        parts.extend((!key.is_empty()).then(|| format!("PRIMARY KEY ({})", key.join(", "))));
        format!("CREATE TABLE {name} ({})", parts.join(", "))
    })
}

/// The next change that the table needs for the row, if any. A delete gets no new columns.
pub(super) fn evolve(
    row: &Row<'_>,
    table: &Table,
    types: &ServerTypes,
    settings: &Settings,
) -> Result<Option<Ddl>, String> {
    check_key(row, table)?;
    let missing = typed_fields(row).filter(|(_, field)| table.candidates(&field.name).is_empty());
    let missing = missing.map(|(_, field)| NewColumn::new(field, row, false, types, table.dialect));
    let missing = missing.collect::<Result<Vec<_>, _>>()?;
    if !missing.is_empty() && row.operation != Operation::Delete {
        let name = table.name.quoted(table.dialect);
        let statement = |parts: Vec<String>| {
            format!("ALTER TABLE {name} ADD COLUMN {}", parts.join(", ADD COLUMN "))
        };
        return add(&missing, &name, table.dialect, statement).map(Some);
    }
    let lifted = blocking_constraints(row, table, settings);
    let mut changes: Vec<_> =
        lifted.map(|column| Modification { column: column.clone(), wider: None }).collect();
    for (_, field) in typed_fields(row).filter(|(_, field)| !field.is_unavailable) {
        let column = table.find(&field.name).map(|index| &table.columns[index]);
        let Some(column) = column.filter(|column| !column.is_generated) else {
            continue;
        };
        let wider = match fit(field, table, column, settings) {
            // The row will be rejected, so no column changes for it.
            Fitted::Rejected { reason, wider: None } => return Err(reason),
            Fitted::Rejected { wider: Some(wider), .. }
                if wider == LONG_TEXT && table.is_key(column) =>
            {
                types.text_key.clone()
            }
            Fitted::Rejected { wider: Some(wider), .. } => wider,
            Fitted::Exact(_) | Fitted::Rounded(_) => continue,
        };
        changes.push(Modification { column: column.clone(), wider: Some(wider) });
    }
    Ok((!changes.is_empty()).then_some(Ddl::Modify(changes)))
}

//! New tables, with their columns, keys and partitions.

use super::Script;
use crate::generated::table::{
    Column, IDS, IDS_PER_PARTITION, Layout, Table, list, table_identity,
};
use crate::generated::types::{self, Dialect, Role};

/// The first three have the id, which the key of a partitioned table must.
const KEYS: [&[Role]; 6] = [
    &[Role::Id],
    &[Role::Prefix, Role::Id],
    &[Role::Unique, Role::Id],
    &[Role::Prefix, Role::Unique],
    &[Role::Unique],
    &[Role::Unique],
];

impl Script {
    pub(super) fn add_table(&mut self, namespace: &str, is_padded: bool) {
        let identity = format!("t{}", self.next_step());
        let mut table = Table {
            namespace: namespace.to_owned(),
            name: self.table_name(&identity),
            charset: self.random.pick(&[self.charset, types::charset(&self.random)]),
            ..Table::default()
        };
        let mut roles = vec![Role::Id, Role::Step, Role::Unique, Role::Prefix];
        roles.extend(vec![Role::Value; 2 + self.random.below(4)]);
        roles.extend(is_padded.then_some(Role::Pad));
        for role in roles {
            let column = self.new_column(&table, role);
            table.columns.insert(self.random.below(table.columns.len() + 1), column);
        }
        // The tables of the late namespace need an incremental snapshot, and so a key.
        let has_key =
            is_padded || self.is_copied || namespace != self.namespace || !self.random.one_in(6);
        let path = table.path();
        self.create(&mut table, &path, has_key);
        table.former_keys.clear();
        self.fill(&mut table);
        self.tables.push(table);
    }

    /// A name at a random place in the order in which a snapshot reads tables.
    pub(super) fn table_name(&mut self, identity: &str) -> String {
        let letter = char::from(b'a' + self.random.below(25) as u8);
        format!("{letter}_{identity}_{}", self.next_step())
    }

    pub(super) fn new_column(&mut self, table: &Table, role: Role) -> Column {
        let step = self.next_step();
        let kinds = Vec::from_iter(self.types.iter().filter(|kind| kind.role == role));
        Column {
            name: match role {
                Role::Id | Role::Step | Role::Pad => format!("{role:?}").to_lowercase(),
                _ => format!("c{step}"),
            },
            kind: self.random.pick(&kinds).clone(),
            charset: self.random.pick(&[table.charset, types::charset(&self.random)]),
            added_at: step,
            named_at: step,
            is_retyped: false,
        }
    }

    /// Chooses a key, and returns its clause.
    pub(super) fn new_key(&mut self, table: &mut Table) -> String {
        let (step, is_mysql) = (self.next_step(), self.dialect == Dialect::MySql);
        // With the full identity, PostgreSQL's log does not mark the key. If a key is created and replaced within one
        // lag, the connector cannot know it, and its events have an earlier key or none.
        if table.has_full_identity && table.key_created_at > self.caught_up_at {
            table.former_keys.push((&[], step));
            for (_, until) in &mut table.former_keys {
                *until = step;
            }
        }
        table.former_keys.push((table.key, step));
        table.key_created_at = step;
        table.key = match table.layout {
            Layout::Ranges | Layout::Hashed => self.random.pick(&KEYS[..3]),
            _ => self.random.pick(&KEYS),
        };
        let columns = list(table.key.iter().map(|role| {
            let descends = is_mysql && table.layout != Layout::MyIsam && self.random.one_in(5);
            table.column(*role).unwrap().name.clone() + if descends { " DESC" } else { "" }
        }));
        let (kind, dropped) = match is_mysql {
            true if self.random.one_in(4) => ("UNIQUE", format!("INDEX key{step}")),
            true => ("PRIMARY KEY", "PRIMARY KEY".to_owned()),
            false => ("PRIMARY KEY", format!("CONSTRAINT key{step}")),
        };
        table.drop_key = Some(format!("DROP {dropped}"));
        format!("CONSTRAINT key{step} {kind} ({columns})")
    }

    /// Creates `path` with the columns of `table`, which gets a new layout and key.
    pub(super) fn create(&mut self, table: &mut Table, path: &str, has_key: bool) {
        let special = match self.dialect {
            Dialect::Postgres => Layout::Inherited,
            Dialect::MySql => Layout::MyIsam,
        };
        table.layout = match self.random.below(7) {
            0 | 1 => Layout::Ranges,
            2 if !self.is_copied => special,
            _ => Layout::Plain,
        };
        let step = self.next_step();
        table.parts =
            Vec::from_iter((0..IDS / IDS_PER_PARTITION).map(|index| format!("part{step}_{index}")));
        table.parts_created_at = step;
        let key = has_key.then(|| self.new_key(table));
        let columns = table.columns.iter().map(|column| column.definition(table.charset));
        let head = format!("CREATE TABLE {path} ({})", list(columns.chain(key)));
        let rest = match self.dialect {
            Dialect::Postgres => self.postgres_layout(table, path),
            Dialect::MySql => self.mysql_layout(table),
        };
        self.ddl(head + &rest);
    }

    fn postgres_layout(&mut self, table: &mut Table, path: &str) -> String {
        table.has_full_identity = table.key.is_empty() || self.random.one_in(3);
        let layout = match table.layout {
            Layout::Ranges => {
                let partitions =
                    (0..table.parts.len()).map(|index| create_partition(table, path, index));
                format!(" PARTITION BY RANGE (id); {}", Vec::from_iter(partitions).join("; "))
            }
            Layout::Inherited => {
                // A child that the list names has the parent's identity, so that both make up one copy.
                if self.random.one_in(2) {
                    table.parts[0] = self.table_name(table_identity(&table.name).unwrap());
                }
                let child = format!("{}.{}", table.namespace, table.parts[0]);
                let identity = replica_identity(table, &child);
                format!("; CREATE TABLE {child} ({}) INHERITS ({path}){identity}", child_key(table))
            }
            _ => String::new(),
        };
        layout + &replica_identity(table, path)
    }

    fn mysql_layout(&self, table: &Table) -> String {
        let mut options = String::new();
        if table.charset != self.charset {
            options += &format!(" CHARSET {}", table.charset);
        }
        match table.layout {
            Layout::MyIsam => options + " ENGINE MyISAM",
            Layout::Ranges => {
                let partitions = table.parts.iter().zip(1..).map(|(name, number)| {
                    format!("PARTITION {name} VALUES LESS THAN ({})", number * IDS_PER_PARTITION)
                });
                format!("{options} PARTITION BY RANGE (id) ({})", list(partitions))
            }
            _ => options,
        }
    }
}

/// A child does not inherit its parent's key.
fn child_key(table: &Table) -> String {
    let columns = list(table.key.iter().map(|role| &table.column(*role).unwrap().name));
    match table.key {
        [] => String::new(),
        _ => format!("PRIMARY KEY ({columns})"),
    }
}

pub(super) fn create_partition(table: &Table, parent: &str, index: usize) -> String {
    let path = format!("{}.{}", table.namespace, table.parts[index]);
    let (from, to) = (index * IDS_PER_PARTITION, (index + 1) * IDS_PER_PARTITION);
    let identity = replica_identity(table, &path);
    format!(
        "CREATE TABLE {path} PARTITION OF {parent} FOR VALUES FROM ({from}) TO ({to}){identity}"
    )
}

fn replica_identity(table: &Table, path: &str) -> String {
    match table.has_full_identity {
        true => format!("; ALTER TABLE {path} REPLICA IDENTITY FULL"),
        false => String::new(),
    }
}

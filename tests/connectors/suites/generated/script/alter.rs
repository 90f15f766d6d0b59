//! DDL on an existing table.

use super::Script;
use super::create::create_partition;
use crate::generated::table::{
    Column, IDS_PER_PARTITION, Layout, Table, column_identity, list, table_identity,
};
use crate::generated::types::{self, Dialect, Role};

impl Script {
    /// Adds a random change. If the chosen one does not apply to the table, it adds a column.
    pub(super) fn alter(&mut self, table: &mut Table) {
        let index = self.random.below(table.columns.len());
        let (role, is_mysql) = (table.columns[index].kind.role, self.dialect == Dialect::MySql);
        match self.random.below(20) {
            0 | 1 if !self.publishes_via_root || self.can_drop_parts(table) => self.rename(table),
            2 | 3 if self.can_drop_parts(table) => self.swap(table),
            4 => self.truncate(table),
            5 | 6 if table.layout != Layout::Inherited => {
                let drop = table.drop_key.take();
                let add = format!("ADD {}", self.new_key(table));
                self.alter_table(table, &list(drop.into_iter().chain([add])));
            }
            7..10 if table.layout == Layout::Ranges => self.empty_partition(table),
            7..12 if role == Role::Value => self.drop_column(table, index),
            10..15 if matches!(role, Role::Value | Role::Unique | Role::Prefix) => {
                self.rename_column(table, index)
            }
            15 | 16 => self.retype(table),
            17 | 18 if is_mysql => self.change_charset(table),
            17 => self.ddl(format!("VACUUM FULL {}", table.path())),
            _ => self.add_column(table),
        }
    }

    /// Adds a change that must stop no task. Only a rebuild needs an operator.
    pub(super) fn migrate(&mut self, table: &mut Table) {
        let index = self.random.below(table.columns.len());
        let role = table.columns[index].kind.role;
        let is_free = !table.key.contains(&role) && !matches!(role, Role::Id | Role::Step);
        let is_narrow = |column: &Column| !column.is_retyped && !column.kind.wide_values.is_empty();
        match (self.random.below(19), table.columns.iter().position(is_narrow)) {
            (0, _) => self.truncate(table),
            (1 | 2, _) if table.layout == Layout::Ranges => self.empty_partition(table),
            (1..4, _) if is_free => self.drop_column(table, index),
            (4..7, _) if is_free => self.rename_column(table, index),
            (7, _) => self.retype(table),
            (16, _) => self.save_rows(table),
            (17 | 18, _) => self.rebuild(table),
            (8..12, Some(narrow)) => self.retype_column(table, narrow),
            _ => self.add_column(table),
        }
    }

    /// Keeps rows in a table without a key, whose deletes must still work.
    fn save_rows(&mut self, table: &Table) {
        let name = format!("k_t{}_0", self.next_step());
        self.ddl(format!(
            "CREATE TABLE {}.{name} AS SELECT id FROM {}",
            self.namespace,
            table.path()
        ));
        self.keyless.push(name);
        self.dml(format!("DELETE FROM {}.{} WHERE id < 100", self.namespace, self.keyless[0]));
    }

    /// Replaces the table by one that lacks some of its rows.
    fn rebuild(&mut self, table: &mut Table) {
        let (path, name, columns) = (table.path(), table.name.clone(), table.writable_names());
        let fill = format!(
            "INSERT INTO {path}_new ({columns}) SELECT {columns} FROM {path} WHERE id % 5 > 0"
        );
        if self.dialect == Dialect::Postgres {
            self.ddl(format!(
                "CREATE TABLE {path}_new (LIKE {path} INCLUDING ALL); {fill}; DROP TABLE {path} CASCADE; \
                 ALTER TABLE {path}_new RENAME TO {name}"
            ));
            (table.layout, table.has_full_identity) = (Layout::Plain, false);
        } else {
            self.ddl(format!("CREATE TABLE {path}_new LIKE {path}"));
            self.dml(fill);
            self.ddl(format!("RENAME TABLE {path} TO {path}_old, {path}_new TO {path}"));
            self.ddl(format!("DROP TABLE {path}_old"));
        }
        table.ids.retain(|id| id % 5 > 0);
        self.rebuilt.push(name);
    }

    fn truncate(&mut self, table: &mut Table) {
        self.ddl(format!("TRUNCATE TABLE {}", table.path()));
        table.ids.clear();
        table.removed_silently.clear();
        self.fill(table);
    }

    fn drop_column(&mut self, table: &mut Table, index: usize) {
        let column = table.columns.remove(index);
        self.alter_table(table, &format!("DROP COLUMN {}", column.name));
    }

    /// PostgreSQL's log does not name the parent of a partition or child. If one is created and dropped while the
    /// connector lags, nothing tells to which table its changes belong. With `publish_via_partition_root`, the log
    /// names the parent, but does not show that it was renamed.
    fn can_drop_parts(&self, table: &Table) -> bool {
        let needs_catalog = match (self.dialect, table.layout) {
            (Dialect::Postgres, Layout::Ranges) => true,
            (_, Layout::Inherited) => table.listed_child().is_none(),
            _ => false,
        };
        !needs_catalog || table.parts_created_at <= self.caught_up_at
    }

    fn alter_table(&mut self, table: &Table, clauses: &str) {
        self.ddl(format!("ALTER TABLE {} {clauses}", table.path()));
    }

    fn rename(&mut self, table: &mut Table) {
        let old = table.path();
        table.name = self.table_name(table_identity(&table.name).unwrap());
        self.ddl(match self.dialect {
            Dialect::Postgres => format!("ALTER TABLE {old} RENAME TO {}", table.name),
            Dialect::MySql if self.random.one_in(2) => {
                format!("ALTER TABLE {old} RENAME {}", table.path())
            }
            Dialect::MySql => format!("RENAME TABLE {old} TO {}", table.path()),
        });
    }

    /// Copies the table and renames the copy into its place, as online migration tools do.
    fn swap(&mut self, table: &mut Table) {
        let (path, name, columns) = (table.path(), table.name.clone(), table.writable_names());
        if self.dialect == Dialect::MySql && self.random.one_in(2) {
            self.ddl(format!("CREATE TABLE {path}_new LIKE {path}"));
        } else {
            self.create(table, &format!("{path}_new"), true);
        }
        self.dml(format!("INSERT INTO {path}_new ({columns}) SELECT {columns} FROM {path}"));
        self.ddl(match self.dialect {
            Dialect::Postgres => {
                format!("ALTER TABLE {path} RENAME TO {name}_old; ALTER TABLE {path}_new RENAME TO {name}")
            }
            Dialect::MySql => format!("RENAME TABLE {path} TO {path}_old, {path}_new TO {path}"),
        });
        self.ddl(format!("DROP TABLE {path}_old CASCADE"));
    }

    fn empty_partition(&mut self, table: &mut Table) {
        let index = self.random.below(table.parts.len());
        let (path, namespace, part) = (table.path(), &table.namespace, &table.parts[index]);
        self.ddl(match self.dialect {
            Dialect::MySql => format!("ALTER TABLE {path} TRUNCATE PARTITION {part}"),
            Dialect::Postgres
                if self.random.one_in(2)
                    || !(self.publishes_via_root || self.can_drop_parts(table)) =>
            {
                format!("TRUNCATE {namespace}.{part}")
            }
            Dialect::Postgres => {
                format!("DROP TABLE {namespace}.{part}; {}", create_partition(table, &path, index))
            }
        });
        table.parts_created_at = self.next_step();
        let is_removed = |id: &usize| id / IDS_PER_PARTITION == index;
        table.removed_silently.extend(table.ids.iter().copied().filter(is_removed));
        table.ids.retain(|id| !is_removed(id));
    }

    pub(super) fn add_column(&mut self, table: &mut Table) {
        let column = self.new_column(table, Role::Value);
        let mut clause = format!("ADD COLUMN {}", column.definition(table.charset));
        let constant = column.kind.values.iter().find(|value| !value.contains(['#', '{']));
        let allows_default = self.dialect == Dialect::Postgres
            || !["blob", "json", "long"].iter().any(|large| clause.contains(large));
        if let Some(value) = constant.filter(|_| self.random.one_in(2) && allows_default) {
            clause += &format!(" DEFAULT {value}");
        }
        if self.dialect == Dialect::MySql {
            clause += self.random.pick(&["", " FIRST", " AFTER id"]);
        }
        self.alter_table(table, &clause);
        table.columns.push(column);
    }

    fn rename_column(&mut self, table: &mut Table, index: usize) {
        let column = &mut table.columns[index];
        let old = column.name.clone();
        column.named_at = self.next_step();
        column.name = format!("{}_{}", column_identity(&old), column.named_at);
        let clause = match self.dialect == Dialect::MySql && self.random.one_in(2) {
            true => format!("CHANGE {old} {} AFTER step", column.definition(table.charset)),
            false => format!("RENAME COLUMN {old} TO {}", column.name),
        };
        self.alter_table(table, &clause);
    }

    fn retype(&mut self, table: &mut Table) {
        let has_two_types = |index: &usize| {
            let kind = &table.columns[*index].kind;
            // PostgreSQL 18 fails to recreate the `NOT NULL` constraint of a child's key column.
            kind.definitions.len() > 1
                && !(table.layout == Layout::Inherited && table.key.contains(&kind.role))
        };
        let index =
            self.random.pick(&Vec::from_iter((0..table.columns.len()).filter(has_two_types)));
        self.retype_column(table, index);
    }

    fn retype_column(&mut self, table: &mut Table, index: usize) {
        let column = &mut table.columns[index];
        column.is_retyped = true;
        let mut clause = match self.dialect {
            Dialect::Postgres => {
                format!("ALTER {} TYPE {}", column.name, column.kind.definitions[1])
            }
            Dialect::MySql => format!("MODIFY {}", column.definition(table.charset)),
        };
        if self.dialect == Dialect::MySql
            && table.layout == Layout::Plain
            && table.key.contains(&Role::Id)
        {
            table.layout = Layout::Hashed;
            clause += " PARTITION BY KEY (id) PARTITIONS 2";
        }
        self.alter_table(table, &clause);
    }

    fn change_charset(&mut self, table: &mut Table) {
        if self.random.one_in(2) {
            table.charset = types::charset(&self.random);
            return self.alter_table(table, &format!("DEFAULT CHARSET {}", table.charset));
        }
        table.charset = "utf8mb4";
        for column in &mut table.columns {
            column.charset = table.charset;
        }
        self.alter_table(table, "CONVERT TO CHARACTER SET utf8mb4");
    }
}

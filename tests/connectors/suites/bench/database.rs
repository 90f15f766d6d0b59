//! The benchmark's tables and writes, in each database's SQL.

use serde_json::{Value, json};

use super::ROWS_PER_TRANSACTION;
use crate::harness::*;

pub(super) enum Database {
    Postgres(Postgres),
    MySql(MySql),
}

impl Database {
    pub(super) async fn postgres() -> Self {
        Self::Postgres(Postgres::start().await)
    }

    pub(super) async fn mysql() -> Self {
        let args = [
            "--cte-max-recursion-depth=1000000000",
            "--innodb-buffer-pool-size=256M",
            "--innodb-redo-log-capacity=256M",
        ];
        Self::MySql(MySql::start_with(Flavor::MySql, &args, None).await)
    }

    pub(super) async fn sql(&self, statements: &str) {
        match self {
            Self::Postgres(server) => server.sql(statements).await,
            Self::MySql(server) => server.sql(statements).await,
        };
    }

    /// Creates the schema `name`, with `rows` in its table `items` and one in `marker`.
    pub(super) async fn create(&self, name: &str, rows: u64) {
        let time = match self {
            Self::Postgres(_) => "timestamptz",
            Self::MySql(_) => "timestamp",
        };
        let setup = format!(
            "create schema {name};
            create table {name}.items (id bigint primary key, name text, price numeric(10, 2), at {time}, paid boolean);
            create table {name}.marker (id serial primary key);
            insert into {name}.marker values (default); {}",
            self.insert(&format!("{name}.items"), "1", rows)
        );
        self.sql(&setup).await;
    }

    pub(super) fn config(&self, name: &str, bootstrap: &str) -> Value {
        match self {
            Self::Postgres(server) => {
                let own = json!({"schema.include.list": name, "slot.name": name, "errors.retry.delay.max.ms": null});
                crate::postgres::config(server.port, own)
            }
            Self::MySql(server) => {
                let own = json!({
                    "database.include.list": name, "schema.history.internal.kafka.bootstrap.servers": bootstrap,
                    "database.ssl.mode": "disabled",
                    "key.converter": null, "value.converter": null,
                });
                crate::mysql::config(server, own)
            }
        }
    }

    /// Inserts `count` rows with ids from `first`, which is an SQL expression.
    pub(super) fn insert(&self, table: &str, first: &str, count: u64) -> String {
        let last = format!("{first} + {}", count - 1);
        match self {
            Self::Postgres(_) => format!(
                "insert into {table} select i, md5(i::text), i % 10000 / 100.0,
                    '2024-01-01Z'::timestamptz + i * interval '1 s', i % 2 = 0 from generate_series({first}, {last}) i"
            ),
            Self::MySql(_) => format!(
                "insert into {table}
                    with recursive s(i) as (select {first} union all select i + 1 from s where i < {last})
                    select i, md5(i), i % 10000 / 100, '2024-01-01' + interval i second, i % 2 = 0 from s"
            ),
        }
    }

    /// Inserts `count` rows after the id `after`, in transactions of [`ROWS_PER_TRANSACTION`].
    pub(super) fn small_transactions(&self, table: &str, after: u64, count: u64) -> String {
        let (last, insert) = (after + count - 1, self.insert(table, "n + 1", ROWS_PER_TRANSACTION));
        match self {
            Self::Postgres(_) => format!(
                "do $$ begin for n in {after}..{last} by {ROWS_PER_TRANSACTION} loop {insert}; commit; end loop; end $$"
            ),
            Self::MySql(_) => format!(
                "create procedure fill(n bigint) while n <= {last} do
                    {insert}; set n = n + {ROWS_PER_TRANSACTION}; end while;
                call fill({after}); drop procedure fill"
            ),
        }
    }

    pub(super) async fn remove(&self, name: &str) {
        let Self::Postgres(server) = self else {
            return self.sql(&format!("drop schema {name}")).await;
        };
        let cleanup =
            format!("select pg_drop_replication_slot('{name}'); drop schema {name} cascade");
        wait_for("the slot to be dropped", async || server.try_sql(&cleanup).await).await;
    }
}

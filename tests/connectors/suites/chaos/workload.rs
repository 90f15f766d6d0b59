//! A database with the tables and the write load of pgbench or sysbench.

use serde_json::{Value, json};

use crate::harness::{
    Flavor, MySql, PASSWORD, Postgres, Process, Rows, SourceDatabase, USER, debian_libraries,
    installed, merged, run,
};

pub(crate) struct Table {
    pub(crate) name: &'static str,
    /// The columns that are compared. The first is the primary key, an integer.
    pub(crate) columns: &'static [&'static str],
}

pub(crate) struct Workload {
    /// Writes until it is killed.
    pub(crate) writer: Process,
    pub(crate) database: SourceDatabase,
    pub(crate) tables: &'static [Table],
    /// A lower bound of what the server sends for a snapshot.
    pub(crate) snapshot_bytes: u64,
}

impl Workload {
    pub(crate) async fn pgbench(rows: u64, rate: u64) -> Self {
        let server = Postgres::start().await;
        run(server.client("pgbench").args(["--initialize", "--quiet", "--no-vacuum"]));
        let trim = format!("DELETE FROM pgbench_accounts WHERE aid > {rows}");
        server
            .sql(&format!("{trim}; ALTER TABLE pgbench_history ADD hid serial PRIMARY KEY"))
            .await;
        // The built-in script, limited to every second account that remains. Only a snapshot delivers the others.
        let script =
            server.client("pgbench").arg("--show-script=tpcb-like").output().unwrap().stderr;
        let script = String::from_utf8(script)
            .unwrap()
            .replace("random(1, 100000 * :scale)", &format!("2 * random(1, {})", rows / 2));
        let script = server.directory.write("pgbench.sql", script);
        let mut writer =
            Process::new(&installed("postgresql/bin/pgbench"), server.directory.path());
        writer.env = server.client_env();
        writer.add_args(["--no-vacuum", "--client=2", "--time=86400", "--file", &script]);
        writer.add_args(["--rate", &rate.to_string()]);
        let tables = &[
            Table { name: "pgbench_accounts", columns: &["aid", "bid", "abalance"] },
            Table { name: "pgbench_tellers", columns: &["tid", "tbalance"] },
            Table { name: "pgbench_history", columns: &["hid", "aid", "delta"] },
        ];
        Self {
            writer,
            database: SourceDatabase::Postgres(server),
            tables,
            snapshot_bytes: rows * 90,
        }
    }

    pub(crate) async fn sysbench(rows: u64, rate: u64) -> Self {
        let server = MySql::start(Flavor::MySql).await;
        let scripts = installed("sysbench/usr/share/sysbench");
        let mut writer =
            Process::new(&installed("sysbench/usr/bin/sysbench"), server.directory.path());
        let libraries = debian_libraries("sysbench");
        writer
            .set_env("LD_LIBRARY_PATH", &libraries)
            .set_env("LUA_PATH", &format!("{scripts}/?.lua"));
        writer.set_env("MARIADB_PLUGIN_DIR", &format!("{libraries}/libmariadb3/plugin"));
        writer.add_args([format!("{scripts}/oltp_write_only.lua"), format!("--table-size={rows}")]);
        writer.add_args([format!("--mysql-port={}", server.port), format!("--mysql-db={USER}")]);
        writer.add_args(["--db-driver=mysql", "--mysql-host=127.0.0.1", "--mysql-user=root"]);
        run(writer.command().arg("prepare"));
        writer.add_args([&format!("--rate={rate}"), "--threads=2", "--time=0", "run"]);
        let tables = &[Table { name: "sbtest1", columns: &["id", "k", "c", "pad"] }];
        Self { writer, database: SourceDatabase::MySql(server), tables, snapshot_bytes: rows * 180 }
    }

    /// Kills the database and starts it again. The writer does not reconnect, so it is restarted too.
    pub(crate) async fn restart_database(&mut self) {
        match &mut self.database {
            SourceDatabase::Postgres(server) => server.restart().await,
            SourceDatabase::MySql(server) => server.restart().await,
        }
        self.writer.spawn();
    }

    /// The compared columns of `table`, read from the table `name`.
    pub(crate) async fn rows(&self, table: &Table, name: &str) -> Result<Rows, String> {
        let query = format!("SELECT {} FROM {name} ORDER BY 1", table.columns.join(", "));
        let rows = self.database.session(USER).await.try_sql(&query).await;
        rows.map_err(|failure| failure.message)
    }

    pub(crate) fn topic(&self, table: &Table) -> String {
        format!("bench.{}", self.database.qualified(table.name))
    }

    /// The source's configuration, which connects to `port`.
    pub(crate) fn source(&self, port: u16) -> Value {
        let tables: Vec<_> =
            self.tables.iter().map(|table| self.database.qualified(table.name)).collect();
        merged(self.database.source("bench", port), json!({"table.include.list": tables.join(",")}))
    }

    /// The SQL sink's configuration, which copies each table to `copy_TABLE` on the same server. One database has
    /// Confluent's keys, and the other Debezium's.
    pub(crate) fn sql_sink(&self) -> Value {
        let common = json!({
            "connection.password": PASSWORD,
            "insert.mode": "upsert",
            "delete.enabled": "true",
            "transforms": "route",
            "transforms.route.type": "org.apache.kafka.connect.transforms.RegexRouter",
            "transforms.route.regex": r".*\.(.*)",
            "transforms.route.replacement": "copy_$1",
        });
        let own = match &self.database {
            SourceDatabase::Postgres(server) => json!({
                "connector.class": "io.confluent.connect.jdbc.JdbcSinkConnector",
                "connection.url": server.jdbc_url(),
                "connection.user": USER,
                "pk.mode": "record_key",
                "auto.create": "true",
                "transforms": "unwrap,route",
                "transforms.unwrap.type": "io.debezium.transforms.ExtractNewRecordState",
            }),
            SourceDatabase::MySql(server) => json!({
                "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector",
                "connection.url": server.jdbc_url(),
                "connection.username": USER,
                "primary.key.mode": "record_key",
                "schema.evolution": "basic",
            }),
        };
        merged(common, own)
    }
}

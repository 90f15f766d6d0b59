//! The scripts for tables, positions and remedies.

use super::Kind;
use crate::harness::{Flavor, MySql, Postgres, SourceDatabase};
use crate::scenarios::{Server, run};

on_each_database!(sql_scenarios);

async fn sql_scenarios(kind: Kind) {
    let database = match kind {
        Kind::Postgres => SourceDatabase::Postgres(Postgres::start_with(&[], None).await),
        Kind::MySql => SourceDatabase::MySql(MySql::start(Flavor::MySql).await),
        Kind::MariaDb => SourceDatabase::MySql(MySql::start(Flavor::MariaDb).await),
    };
    run("sql", Server::Sql(database)).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn runtime_scenarios() {
    run("runtime", Server::None).await;
}

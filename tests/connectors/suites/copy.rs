//! `odeon copy`. The tests compare the tables with their own queries.

mod bench;
mod cases;
mod guards;
mod setup;
mod sources;
mod writers;

use crate::generated::{mysql, postgres};
use crate::harness::{DatabaseCopy, Odeon, Side, SourceDatabase};

/// The exit codes of `create`, `verify` and `repair`.
const FAILED: i32 = 1;
pub(crate) const DIFFERENT: i32 = 3;
pub(crate) const INCOMPLETE: i32 = 4;

const ORDERS: &str = "SELECT id, state FROM orders ORDER BY id";
const CREATE_ORDERS: &str = "CREATE TABLE orders (id int PRIMARY KEY, state varchar(20))";

fn insert_orders(state: &str) -> String {
    let rows = Vec::from_iter((1..=100).map(|id| format!("({id}, '{state}')")));
    format!("INSERT INTO orders VALUES {}", rows.join(", "))
}

/// Makes a source with 100 orders and an empty target. It does not create the copy.
pub(crate) async fn prepare(
    odeon: &Odeon,
    name: &str,
    from: &SourceDatabase,
    to: &SourceDatabase,
) -> DatabaseCopy {
    let mut source = Side::create(from, name).await;
    source.sql(&format!("{CREATE_ORDERS}; {}", insert_orders("new"))).await;
    DatabaseCopy::new(odeon, name, source, Side::create(to, &format!("{name}copy")).await)
}

/// Runs `test` from PostgreSQL to MySQL and from MySQL to PostgreSQL, concurrently.
async fn both_ways(test: impl AsyncFn(&mut DatabaseCopy, &Odeon)) {
    let (postgres, mysql, odeon) =
        tokio::join!(Box::pin(postgres()), Box::pin(mysql()), Box::pin(Odeon::start()));
    let mut first = prepare(&odeon, "pg", &postgres, &mysql).await;
    let mut second = prepare(&odeon, "my", &mysql, &postgres).await;
    tokio::join!(Box::pin(test(&mut first, &odeon)), Box::pin(test(&mut second, &odeon)));
}

/// The rows must be there as soon as `create` returns.
async fn load(copy: &mut DatabaseCopy) {
    copy.create("").await.expect(0);
    assert_eq!(copy.target.sql(ORDERS).await, copy.source.sql(ORDERS).await);
}

/// Without any command, the tables must become equal and all problems must end.
async fn converge(copy: &mut DatabaseCopy, query: &str) {
    copy.wait_equal(query).await;
    copy.wait_healthy().await;
    assert_eq!(copy.target.sql(query).await, copy.source.sql(query).await);
}

pub(crate) async fn check_repair(copy: &mut DatabaseCopy) {
    load(copy).await;
    copy.source.sql("UPDATE orders SET id = 200 WHERE id = 100").await;
    copy.wait_equal(ORDERS).await;
    let changes =
        "UPDATE orders SET state = 'New' WHERE id = 1; UPDATE orders SET id = 0 WHERE id = 2";
    copy.target.sql(changes).await;
    let found = copy.verify().await.expect(DIFFERENT).table("orders")["verification"].take();
    assert!(["missing", "wrong", "stale"].into_iter().all(|kind| found[kind] == 1), "{found}");
    converge(copy, ORDERS).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn missing_wrong_and_stale_rows_are_found_and_repaired() {
    both_ways(async |copy, _| check_repair(copy).await).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_scheduled_verification_starts_a_repair() {
    both_ways(async |copy, _| {
        copy.create("--verify-every 5s").await.expect(0);
        copy.target.sql("DELETE FROM orders WHERE id = 1").await;
        copy.wait_equal(ORDERS).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn random_tables_end_equal() {
    Box::pin(crate::generated::exact::check()).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_verification_includes_a_table_that_is_created_while_it_runs() {
    let (server, odeon) = tokio::join!(postgres(), Odeon::start());
    let mut copy = prepare(&odeon, "shop", &server, &server).await;
    copy.source.sql("CREATE TABLE early (id int PRIMARY KEY)").await;
    load(&mut copy).await;
    let (mut source, mut target) =
        (Side::open(&server, "shop").await, Side::open(&server, "shopcopy").await);
    target.sql("BEGIN; LOCK orders IN SHARE MODE").await;
    let (verified, ()) = tokio::join!(copy.verify(), async {
        copy.wait_state("orders", "blocked").await;
        source.sql("CREATE TABLE late (id int PRIMARY KEY)").await;
        copy.wait_state("late", "equal").await;
        target.sql("COMMIT").await;
    });
    assert_eq!(verified.expect(0).table("late")["verification"]["outcome"], "equal");
}

//! Each guard keeps the target's rows, and the copy becomes equal after the printed remedy.

use serde_json::json;

use super::{
    CREATE_ORDERS, DIFFERENT, FAILED, INCOMPLETE, ORDERS, both_ways, converge, load, prepare,
};
use crate::generated::{mysql, postgres};
use crate::harness::{DatabaseCopy, Odeon, PASSWORD, Side, merged, printed_commands};

const OWN_ROW: &str = "INSERT INTO orders VALUES (0, 'own')";

/// The target must still have `rows` orders when the copy requests approval.
async fn approve(copy: &mut DatabaseCopy, cause: &str, rows: u64) {
    let problem = copy.wait_state("orders", "needs_approval").await;
    assert!(problem.contains(cause), "{problem}");
    assert_eq!(copy.target.count("orders").await, rows);
    let command = printed_commands(&problem).pop().unwrap().strip_prefix("odeon ").unwrap();
    copy.ok(&format!("{command} --yes")).await;
    converge(copy, ORDERS).await;
}

/// A repair must leave the target as it is until `remedy` has run there.
async fn check_blocked(copy: &mut DatabaseCopy, cause: &str, remedy: &str) {
    let before = copy.target.sql(ORDERS).await;
    copy.run("copy repair NAME").await.expect(INCOMPLETE);
    let problem = copy.wait_state("orders", "blocked").await;
    assert!(problem.contains(cause), "{problem}");
    assert_eq!(copy.target.sql(ORDERS).await, before);
    copy.target.sql(remedy).await;
    converge(copy, ORDERS).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn an_existing_table_is_rejected() {
    both_ways(async |copy, odeon| {
        copy.target.sql(&format!("{CREATE_ORDERS}; {OWN_ROW}")).await;
        let error = copy.create("").await.expect(FAILED).text;
        assert!(error.contains("orders"), "{error}");
        assert_eq!(odeon.expect("GET", "/connectors", None).await, json!([]));
        assert_eq!(copy.target.sql(ORDERS).await, [["0", "own"]]);
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_replaced_table_is_not_written() {
    both_ways(async |copy, _| {
        load(copy).await;
        copy.target.sql(&format!("DROP TABLE orders; {CREATE_ORDERS}; {OWN_ROW}")).await;
        copy.source.sql("UPDATE orders SET state = 'paid'").await;
        check_blocked(copy, "Rename or drop", "ALTER TABLE orders RENAME TO kept").await;
        assert_eq!(copy.target.sql("SELECT * FROM kept").await, [["0", "own"]]);
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_trigger_blocks_a_repair() {
    both_ways(async |copy, _| {
        load(copy).await;
        let trigger = copy.target.either(
            "CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
             CREATE TRIGGER audit AFTER DELETE ON orders FOR EACH ROW EXECUTE FUNCTION note()",
            "CREATE TRIGGER audit AFTER DELETE ON orders FOR EACH ROW SET @deleted = 1",
        );
        copy.target.sql(&format!("{OWN_ROW}; {trigger}")).await;
        let remedy = copy.target.either("DROP TRIGGER audit ON orders", "DROP TRIGGER audit");
        check_blocked(copy, "trigger audit", remedy).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn an_incoming_foreign_key_blocks_a_repair() {
    both_ways(async |copy, _| {
        load(copy).await;
        let key = "CONSTRAINT parent FOREIGN KEY (id) REFERENCES orders (id) ON DELETE CASCADE";
        copy.target
            .sql(&format!(
                "{OWN_ROW}; CREATE TABLE notes (id int, {key}); INSERT INTO notes VALUES (0)"
            ))
            .await;
        check_blocked(copy, "foreign key parent", "ALTER TABLE notes DROP CONSTRAINT parent").await;
        assert_eq!(copy.target.count("notes").await, 1);
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn each_large_deletion_needs_approval() {
    both_ways(async |copy, _| {
        load(copy).await;
        for _ in 0..2 {
            copy.target.sql("INSERT INTO orders SELECT -id, state FROM orders").await;
            let exit = copy.verify().await;
            assert!([DIFFERENT, INCOMPLETE].contains(&exit.code), "{}", exit.text);
            approve(copy, "delete 100 rows", 200).await;
        }
    })
    .await;
}

/// The policy hides too few rows for a large deletion.
#[tokio::test]
#[ignore = "needs servers"]
async fn hidden_rows_are_neither_deleted_nor_called_equal() {
    let (server, odeon) = tokio::join!(postgres(), Odeon::start());
    let mut copy = prepare(&odeon, "shop", &server, &server).await;
    let account = format!(
        "CREATE USER reader REPLICATION PASSWORD '{PASSWORD}'; GRANT SELECT ON orders TO reader;
         CREATE PUBLICATION odeon_copy_shop FOR ALL TABLES WITH (publish_via_partition_root)"
    );
    copy.source.sql(&account).await;
    copy.source.login = format!("reader:{PASSWORD}");
    load(&mut copy).await;
    copy.source.sql("CREATE POLICY most ON orders USING (id > 3); ALTER TABLE orders ENABLE ROW LEVEL SECURITY").await;
    copy.run("copy repair NAME").await.expect(INCOMPLETE);
    assert_eq!(copy.target.count("orders").await, 100);
    copy.source.sql("ALTER ROLE reader BYPASSRLS; UPDATE orders SET state = 'paid'").await;
    copy.ok("copy repair NAME --no-wait").await;
    converge(&mut copy, ORDERS).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn another_database_needs_approval() {
    let (server, other, odeon) = tokio::join!(postgres(), postgres(), Odeon::start());
    let mut copy = prepare(&odeon, "shop", &server, &server).await;
    load(&mut copy).await;
    std::mem::swap(&mut copy.source, &mut prepare(&odeon, "shop", &other, &other).await.source);
    copy.source.sql(OWN_ROW).await;
    let config = odeon.expect("GET", "/connectors/copy-shop-source/config", None).await;
    let url = format!("jdbc:postgresql://127.0.0.1:{}/shop", other.port());
    let changes = json!({"connection.url": url, "connection.password": PASSWORD});
    odeon.create("copy-shop-source", merged(config, changes)).await;
    approve(&mut copy, "was made from", 100).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_restored_target_catches_up_and_a_blocking_view_is_named() {
    let (server, odeon) = tokio::join!(postgres(), Odeon::start());
    let mut copy = prepare(&odeon, "shop", &server, &server).await;
    load(&mut copy).await;
    copy.target.sql("CREATE TABLE backup AS TABLE _odeon_copies").await;
    copy.source.sql(OWN_ROW).await;
    converge(&mut copy, ORDERS).await;
    let restore = "UPDATE _odeon_copies SET version = b.version, state = b.state FROM backup b;
        DELETE FROM orders WHERE id = 0";
    copy.target.sql(restore).await;
    converge(&mut copy, ORDERS).await;

    copy.target.sql("CREATE VIEW report AS TABLE orders").await;
    copy.source.sql("ALTER TABLE orders ALTER id TYPE bigint").await;
    copy.source.sql("INSERT INTO orders VALUES (5000000000, 'new')").await;
    let problem = copy.wait_state("orders", "blocked").await;
    assert!(problem.contains("view report"), "{problem}");
    copy.target.sql("DROP VIEW report").await;
    converge(&mut copy, ORDERS).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_restored_source_needs_approval() {
    let target = postgres().await;
    for (name, mut server) in [("pg", postgres().await), ("my", mysql().await)] {
        let odeon = Odeon::start().await;
        let mut copy = prepare(&odeon, name, &server, &target).await;
        load(&mut copy).await;
        server.copy_volume("data", "backup").await;
        copy.source = Side::open(&server, name).await;
        copy.source.sql(&format!("{OWN_ROW}; UPDATE orders SET state = 'lost'")).await;
        copy.wait_equal(ORDERS).await;
        server.copy_volume("backup", "data").await;
        copy.source = Side::open(&server, name).await;
        approve(&mut copy, "was made from", 101).await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn keyless_and_dropped_tables_stop_counting_once_approved() {
    both_ways(async |copy, odeon| {
        copy.source
            .sql("CREATE TABLE early (id int PRIMARY KEY); CREATE TABLE late (id int PRIMARY KEY)")
            .await;
        load(copy).await;
        // The reset makes the source forget the first table without reporting it.
        odeon.stop_connector(&format!("copy-{}-source", copy.name)).await;
        copy.source.sql("DROP TABLE early; CREATE TABLE keyless (id int)").await;
        copy.ok("connector reset-offsets copy-NAME-source --execute").await;
        copy.ok("connector resume copy-NAME-source").await;
        copy.wait_state("keyless", "blocked").await;
        copy.source.sql("DROP TABLE late").await;
        copy.verify().await.expect(INCOMPLETE);
        copy.ok("copy approve NAME --yes").await;
        copy.wait_healthy().await;
        let verified = copy.verify().await.expect(0);
        assert_eq!(verified.tables().filter(|table| table["state"] == "excluded").count(), 3);
        copy.source
            .sql("ALTER TABLE keyless ADD PRIMARY KEY (id); INSERT INTO keyless VALUES (1)")
            .await;
        converge(copy, "SELECT id FROM keyless").await;
        copy.source.sql("CREATE TABLE notes (id int)").await;
        let problem = copy.wait_state("notes", "blocked").await;
        assert!(problem.contains("leave it out"), "{problem}");
        assert_eq!(copy.create("--tables orders --json").await.expect(0).tables().count(), 1);
        copy.wait_healthy().await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_rejected_row_is_reported_without_its_value() {
    both_ways(async |copy, odeon| {
        load(copy).await;
        let check = "ALTER TABLE orders ADD CHECK (CASE WHEN id > 0 THEN 1 ELSE CAST(state AS decimal) END > 0)";
        copy.target.sql(check).await;
        copy.source.sql("INSERT INTO orders VALUES (0, 'private'), (200, 'new')").await;
        let problem = copy.wait_state("orders", "different").await;
        assert_eq!(copy.target.count("orders").await, 101);
        assert!(odeon.log().contains("the server rejected a value"));
assert!(problem.contains("the server rejected a value"), "{problem}");
        assert!(!format!("{problem}{}", odeon.log()).contains("private"));
        copy.source.sql("UPDATE orders SET state = '1' WHERE id = 0").await;
        copy.ok("copy repair NAME").await;
        converge(copy, ORDERS).await;
    })
    .await;
}

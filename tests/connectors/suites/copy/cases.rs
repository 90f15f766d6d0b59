//! Twelve events after which a copy by ordinary connectors can differ or stop.

use super::{FAILED, ORDERS, both_ways, converge, insert_orders, load, prepare};
use crate::generated::{mysql, postgres};
use crate::harness::{DatabaseCopy, Odeon, PASSWORD, wait_until};

const ITEMS: &str = "SELECT id, order_id FROM items ORDER BY id";

async fn add_items(copy: &mut DatabaseCopy, action: &str) {
    let key = format!("FOREIGN KEY (order_id) REFERENCES orders (id) ON DELETE {action}");
    copy.source.sql(&format!("CREATE TABLE items (id int PRIMARY KEY, order_id int, {key})")).await;
    copy.source.sql("INSERT INTO items SELECT id, id FROM orders").await;
}

/// Waits until the copy's only topic has a record with `text`, and returns the topic.
async fn wait_captured(copy: &DatabaseCopy, odeon: &Odeon, text: &str) -> String {
    wait_until("the topic", async || !copy.topics().await.is_empty()).await;
    let topic = copy.topics().await.remove(0);
    let has_text = |event: &crate::harness::Event| event.value.to_string().contains(text);
    odeon.consume_until(&topic, |events| events.iter().any(has_text)).await;
    topic
}

/// Loads the copy, stops its sink, and leaves changes in the topic, which it returns.
async fn fall_behind(copy: &mut DatabaseCopy, odeon: &Odeon) -> String {
    load(copy).await;
    odeon.stop_connector(&format!("copy-{}-sink", copy.name)).await;
    copy.source
        .sql("DELETE FROM orders WHERE id > 90; UPDATE orders SET state = 'paid' WHERE id <= 30")
        .await;
    wait_captured(copy, odeon, "paid").await
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_table_with_a_late_grant_is_loaded() {
    let (server, odeon) = tokio::join!(mysql(), Odeon::start());
    let mut copy = prepare(&odeon, "shop", &server, &server).await;
    let account = format!(
        "CREATE USER reader IDENTIFIED BY '{PASSWORD}'; GRANT SELECT ON orders TO reader;
         GRANT RELOAD, PROCESS, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO reader"
    );
    copy.source.sql(&account).await;
    copy.source.login = format!("reader:{PASSWORD}");
    add_items(&mut copy, "RESTRICT").await;
    copy.create("--tables orders").await.expect(0);
    copy.create("--tables orders,items").await.expect(FAILED);
    copy.source.sql("DELETE FROM items WHERE id = 1; UPDATE orders SET state = 'paid'").await;
    copy.wait_equal(ORDERS).await;
    copy.source.sql("GRANT SELECT ON items TO reader; INSERT INTO items VALUES (200, 1)").await;
    copy.create("--tables orders,items").await.expect(0);
    converge(&mut copy, ITEMS).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn an_added_default_reaches_old_rows() {
    both_ways(async |copy, _| {
        load(copy).await;
        copy.source.sql("ALTER TABLE orders ADD active boolean NOT NULL DEFAULT true").await;
        converge(copy, "SELECT id FROM orders WHERE CONCAT(active) IN ('t', '1') ORDER BY id")
            .await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn expired_changes_are_repaired() {
    both_ways(async |copy, odeon| {
        let topic = fall_behind(copy, odeon).await;
        copy.ok(&format!("topic delete-records {topic} --before end --execute")).await;
        copy.ok("connector resume copy-NAME-sink").await;
        converge(copy, ORDERS).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_new_sink_gets_the_rows_of_an_expired_load() {
    both_ways(async |copy, odeon| {
        let topic = fall_behind(copy, odeon).await;
        copy.ok("connector reset-offsets copy-NAME-sink --execute").await;
        odeon.delete(&format!("copy-{}-sink", copy.name)).await;
        copy.target.sql("DROP TABLE orders, _odeon_copies").await;
        copy.ok(&format!("topic delete-records {topic} --before end --execute")).await;
        load(copy).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn cascaded_deletes_leave_the_copy() {
    both_ways(async |copy, _| {
        add_items(copy, "CASCADE").await;
        load(copy).await;
        copy.source.sql("DELETE FROM orders WHERE id > 80").await;
        converge(copy, ITEMS).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn the_changes_of_a_deleted_topic_are_repaired() {
    both_ways(async |copy, odeon| {
        let topic = fall_behind(copy, odeon).await;
        copy.ok(&format!("topic delete {topic}")).await;
        // Without a later change, nothing creates the topic again.
        if copy.source.is_postgres() {
            copy.source.sql("INSERT INTO orders VALUES (200, 'new')").await;
        }
        copy.ok("connector resume copy-NAME-sink").await;
        converge(copy, ORDERS).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_truncate_keeps_reloaded_rows_with_three_default_partitions() {
    let (server, odeon) = tokio::join!(postgres(), Odeon::start_with(1, &["num.partitions=3"]));
    let mut copy = prepare(&odeon, "shop", &server, &server).await;
    load(&mut copy).await;
    for state in ["first", "second", "third"] {
        let reload = insert_orders(state);
        copy.source
            .sql(&format!("INSERT INTO orders VALUES (200, 'last'); TRUNCATE orders; {reload}"))
            .await;
        converge(&mut copy, ORDERS).await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn added_partitions_keep_the_order_of_changes() {
    both_ways(async |copy, odeon| {
        let topic = fall_behind(copy, odeon).await;
        copy.ok(&format!("topic alter {topic} --partitions 4")).await;
        copy.ok("connector restart copy-NAME-source").await;
        copy.source.sql("UPDATE orders SET state = 'shipped'").await;
        wait_captured(copy, odeon, "shipped").await;
        copy.ok("connector resume copy-NAME-sink").await;
        converge(copy, ORDERS).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn deletes_during_a_stop_arrive_even_after_an_offset_reset() {
    both_ways(async |copy, odeon| {
        load(copy).await;
        for (last, is_reset) in [(90, false), (80, true)] {
            odeon.stop_connector(&format!("copy-{}-source", copy.name)).await;
            copy.source.sql(&format!("DELETE FROM orders WHERE id > {last}")).await;
            if is_reset {
                copy.ok("connector reset-offsets copy-NAME-source --execute").await;
            }
            copy.ok("connector resume copy-NAME-source").await;
            converge(copy, ORDERS).await;
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn tables_of_one_name_in_two_schemas_have_separate_copies() {
    let (server, odeon) = tokio::join!(postgres(), Odeon::start());
    let mut copy = prepare(&odeon, "shop", &server, &server).await;
    copy.source
        .sql("CREATE SCHEMA archive; CREATE TABLE archive.orders (LIKE orders INCLUDING ALL)")
        .await;
    copy.source.sql("INSERT INTO archive.orders SELECT id, 'saved' FROM orders").await;
    load(&mut copy).await;
    copy.source.sql("DELETE FROM archive.orders WHERE id > 20").await;
    copy.wait_equal("TABLE archive.orders ORDER BY id").await;
    converge(&mut copy, ORDERS).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_foreign_key_of_the_source_does_not_stop_the_sink() {
    both_ways(async |copy, _| {
        add_items(copy, "RESTRICT").await;
        load(copy).await;
        for id in 101..=120 {
            let rows = format!(
                "INSERT INTO orders VALUES ({id}, 'new'); INSERT INTO items VALUES ({id}, {id})"
            );
            copy.source.sql(&rows).await;
        }
        copy.source.sql("DELETE FROM items WHERE id < 9; DELETE FROM orders WHERE id < 9").await;
        copy.wait_equal(ITEMS).await;
        converge(copy, ORDERS).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_unique_index_does_not_stop_the_sink_after_a_kill() {
    let (server, mut odeon) = tokio::join!(postgres(), Odeon::start());
    let mut copy = prepare(&odeon, "shop", &server, &server).await;
    copy.source.sql("DELETE FROM orders WHERE id > 1; ALTER TABLE orders ADD UNIQUE (state)").await;
    load(&mut copy).await;
    for id in 2..100 {
        copy.source
            .sql(&format!("DELETE FROM orders; INSERT INTO orders VALUES ({id}, 'open')"))
            .await;
        if id % 30 == 0 {
            copy.wait_equal(ORDERS).await;
            odeon.restart(0).await;
        }
    }
    converge(&mut copy, ORDERS).await;
}

//! The default publication, and the generated columns that a publication has.

use super::*;

#[tokio::test]
#[ignore = "needs servers"]
async fn the_default_publication_follows_new_tables_and_never_breaks_their_writes() {
    let (database, odeon) = start("create table parts (id int) partition by list (id)").await;
    let settings = json!({"snapshot.mode": "no_data"});
    odeon.create("pg", config(database.port, settings)).await;
    wait_streaming(&database, 1).await;
    database
        .sql(
            "create table keyless (id int); insert into keyless values (1), (2);
            create table computed (id int primary key, g int generated always as (id) virtual);
            alter table computed replica identity full; insert into computed values (1);
            create table p1 partition of parts for values in (1); alter table p1 replica identity full;
            create table t (id int primary key); insert into t values (1)",
        )
        .await;
    converges(&database, &odeon, "t").await;
    let steps = [
        "create table p2 partition of parts for values in (2); insert into parts values (2); delete from parts",
        "create table u (id int primary key); insert into u values (1), (2); delete from u where id = 1",
    ];
    while_stopped(&database, &odeon, &steps).await;
    converges(&database, &odeon, "u").await;
    database.sql("delete from keyless where id = 1; delete from computed; delete from parts").await;
    let published = database.sql("select tablename from pg_publication_tables order by 1").await;
    assert_eq!(published.concat(), ["p1", "t", "u"]);
    wait_until("the status to name the others", async || {
        let details = odeon.describe("pg").await.to_string();
        details.contains("not streamed") && details.contains("keyless")
    })
    .await;

    database.sql("alter table keyless add primary key (id)").await;
    converges(&database, &odeon, "keyless").await;
    database.sql("delete from keyless").await;
    odeon
        .consume_until("pg.public.keyless", |events| events.len() > 1 && replay(events).is_empty())
        .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_later_captured_table_without_a_key_fails_a_strict_task_until_it_has_one() {
    let (database, odeon) = start("create table t (id int primary key)").await;
    odeon.create("pg", config(database.port, strict(json!({})))).await;
    wait_streaming(&database, 1).await;
    database.sql("create table keyless (id int); insert into keyless values (1), (2)").await;
    assert_contains(&odeon.wait_state("pg", "FAILED").await, r#""public"."keyless""#);
    database
        .sql("delete from keyless where id = 1; insert into t values (1); alter table keyless add primary key (id)")
        .await;
    converges(&database, &odeon, "keyless").await;
    converges(&database, &odeon, "t").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn snapshot_and_stream_have_the_same_generated_columns() {
    let (database, odeon) = start(
        "create table t (id int primary key, n int, kept int not null generated always as (n * 10) stored,
            computed int generated always as (n * 100) virtual);
        insert into t values (1, 1); create publication plain for table t;
        create publication listed for table t (id, n, kept)",
    )
    .await;
    let with = ["r {id:1,kept:10,n:1}", "u {id:1,kept:50,n:5}"];
    let cases = [("own", with), ("listed", with), ("plain", ["r {id:1,n:1}", "u {id:1,n:5}"])];
    for (name, _) in cases {
        let settings = json!({"topic.prefix": name, "slot.name": name, "publication.name": name});
        odeon.create(name, config(database.port, settings)).await;
    }
    wait_streaming(&database, cases.len()).await;
    database.sql("update t set n = 5").await;
    for (name, expected) in cases {
        assert_eq!(summary(&odeon.consume(&format!("{name}.public.t"), 2).await), expected);
    }
    let keyed = json!({"publication.name": "plain", "message.key.columns": "public.t:n,kept"});
    odeon.create("pg", config(database.port, keyed)).await;
    assert_contains(&odeon.wait_fatal("pg").await, "has the generated column kept");
    let keyed = json!({"publication.name": "plain", "message.key.columns": "public.t:n"});
    odeon.create("pg", config(database.port, keyed)).await;
    assert_eq!(odeon.consume("pg.public.t", 1).await[0].key, json!({"n": 5}));
}

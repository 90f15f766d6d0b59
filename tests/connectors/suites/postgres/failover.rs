//! The promotion of a standby.

use super::*;

const TABLE: &str = "create table t (id int primary key); insert into t values (0)";
const STANDBY_SETTINGS: [&str; 2] = ["hot_standby_feedback=on", "sync_replication_slots=on"];

/// A primary, a standby that follows it through a proxy, and a connector whose slot the standby has copied.
struct Cluster {
    primary: Postgres,
    standby: Postgres,
    link: Proxy,
    odeon: Odeon,
}

fn failover_config(database: &Postgres, changes: Value) -> Value {
    config(database.port, merged(json!({"slot.failover": true}), changes))
}

impl Cluster {
    async fn start() -> Self {
        let (primary, odeon) = start(TABLE).await;
        let link = Proxy::to(primary.port).await;
        let standby = primary.start_standby(link.port, &STANDBY_SETTINGS).await;
        // The setting must also reach a slot that exists.
        for config in [config(primary.port, json!({})), failover_config(&primary, json!({}))] {
            odeon.create("pg", config).await;
            wait_streaming(&primary, 2).await;
        }
        let copies = "select count(*) from pg_replication_slots where synced and not temporary";
        wait_until("the standby to copy the slot", async || {
            primary.sql("select pg_log_standby_snapshot()").await;
            standby.value(copies).await == "1"
        })
        .await;
        Self { primary, standby, link, odeon }
    }

    /// Kills the primary, promotes the standby, and inserts rows there that reuse the primary's last LSNs.
    async fn fail_over(&mut self) {
        self.primary.process.kill();
        self.link.reject();
        self.standby.sql("select pg_promote()").await;
        for thousand in 100..110 {
            let ids = format!("generate_series({thousand}000, {thousand}999)");
            self.standby.sql(&format!("insert into t select {ids}")).await;
        }
        self.odeon.create("pg", failover_config(&self.standby, json!({}))).await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_promotion_under_load_by_the_manual_loses_and_repeats_no_row() {
    let mut cluster = Cluster::start().await;
    cluster.primary.sql("alter system set synchronized_standby_slots = 'standby'").await;
    cluster.primary.sql("select pg_reload_conf()").await;
    let writer = cluster.primary.connect(USER).await;
    let load = async {
        let mut id = 1;
        while writer.batch_execute(&format!("insert into t values ({id})")).await.is_ok() {
            id += 1;
            tokio::task::yield_now().await;
        }
    };
    let failure = async {
        cluster.odeon.consume("pg.public.t", 300).await;
        // The primary's last commits reach no standby.
        cluster.link.block();
        let rows =
            async || cluster.primary.value("select count(*) from t").await.parse::<u32>().unwrap();
        let replicated = rows().await;
        wait_until("more commits", async || rows().await > replicated + 500).await;
        cluster.fail_over().await;
    };
    tokio::join!(load, failure);
    let events = converges(&cluster.standby, &cluster.odeon, "t").await;
    assert_eq!(events.len(), replay(&events).len());

    // The next start reads a position on the new timeline.
    while_stopped(&cluster.standby, &cluster.odeon, &["insert into t values (-1)"]).await;
    converges(&cluster.standby, &cluster.odeon, "t").await;
    assert_eq!(offset(&cluster.odeon).await["timeline"], 2);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_position_past_the_branch_of_a_promoted_standby_is_fatal() {
    let mut cluster = Cluster::start().await;
    assert_contains(&cluster.odeon.log(), "not the server's synchronized_standby_slots");
    cluster.link.block();
    cluster.primary.sql("insert into t select generate_series(1, 500)").await;
    cluster.odeon.consume("pg.public.t", 501).await;
    cluster.fail_over().await;
    let Cluster { standby, odeon, .. } = &cluster;
    assert_contains(&odeon.wait_fatal("pg").await, "timeline 2 branched off at");

    // A position of release 0.1.1 has no timeline.
    stop(standby, odeon).await;
    let without = json!({"timeline": null, "timeline_start": null, "system_id": null});
    let released =
        json!({"partition": {"server": "pg"}, "offset": merged(offset(odeon).await, without)});
    odeon.expect("PATCH", "/connectors/pg/offsets", Some(json!({"offsets": [released]}))).await;
    odeon.resume_connector("pg").await;
    assert_contains(&odeon.wait_fatal("pg").await, "timeline 2 branched off at");

    odeon.create("pg", failover_config(standby, json!({"snapshot.mode": "when_needed"}))).await;
    let rows = table(standby, "t", &["id"]).await;
    odeon
        .consume_until("pg.public.t", |events| {
            let copy = replay(events);
            rows.keys().all(|key| copy.contains_key(key))
        })
        .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_standby_that_the_server_waits_for_shows_in_the_status() {
    let Cluster { primary, link, odeon, standby: _standby } = Cluster::start().await;
    primary.sql("alter system set synchronized_standby_slots = 'standby'").await;
    primary.sql("select pg_reload_conf()").await;
    link.reject();
    wait_streaming(&primary, 1).await;
    primary.sql("insert into t values (1)").await;
    wait_until("the stall to be shown", async || {
        odeon.status("pg").await.to_string().contains("holds changes back for a standby")
    })
    .await;
    link.heal();
    converges(&primary, &odeon, "t").await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_connector_on_a_standby_follows_its_promotion() {
    let (primary, odeon) =
        start(&format!("{TABLE}; create publication dbz_publication for table t")).await;
    let standby = primary.start_standby(primary.port, &STANDBY_SETTINGS[..1]).await;
    odeon.create("pg", config(standby.port, json!({}))).await;
    let streams = "select count(*) from pg_stat_replication where state = 'streaming'";
    wait_until("streaming to start", async || {
        primary.sql("select pg_log_standby_snapshot()").await;
        standby.value(streams).await == "1"
    })
    .await;
    standby.sql("select pg_promote()").await;
    standby.sql("insert into t values (1)").await;
    converges(&standby, &odeon, "t").await;
    while_stopped(&standby, &odeon, &["insert into t values (2)"]).await;
    assert_eq!(converges(&standby, &odeon, "t").await.len(), 3);
}

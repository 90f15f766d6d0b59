//! Stored positions: outages, gaps, failover and migration.

use super::*;
use crate::postgres::assert_contains;

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, n int)";

async fn ids(pipeline: &Pipeline) -> Vec<i64> {
    pipeline.rows("t").await.iter().map(|row| row["id"].as_i64().unwrap()).collect()
}

async fn binlog_file(db: &MySql) -> String {
    db.sql("SHOW BINARY LOGS").await.pop().unwrap().swap_remove(0)
}

/// The statement that makes a server a replica of `primary`.
fn follow(primary: &MySql) -> String {
    let port = primary.port;
    match primary.flavor {
        Flavor::MySql => format!(
            "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {port}, SOURCE_USER = 'root', \
             SOURCE_AUTO_POSITION = 1"
        ),
        Flavor::MariaDb => format!(
            "CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {port}, MASTER_USER = 'root', \
             MASTER_USE_GTID = slave_pos"
        ),
    }
}

/// Starts a new file, and deletes the others once nothing needs them.
async fn purge(db: &MySql) {
    db.sql("FLUSH BINARY LOGS").await;
    let file = binlog_file(db).await;
    wait_until("the old binlogs to be purged", async || {
        db.sql(&format!("PURGE BINARY LOGS TO '{file}'; SHOW BINARY LOGS")).await.len() == 1
    })
    .await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_purged_binlog_fails_the_task_or_causes_a_snapshot_when_needed() {
    for (flavor, args) in
        [(Flavor::MySql, &[][..]), (Flavor::MySql, &["--gtid-mode=OFF"]), (Flavor::MariaDb, &[])]
    {
        let pipeline = Pipeline::start(flavor, args).await;
        let (db, odeon) = (&pipeline.db, &pipeline.odeon);
        db.sql(TABLE).await;
        pipeline.capture(json!({})).await;

        // The position follows the binlog while only other tables change, so this purge does no harm.
        db.sql("CREATE DATABASE other; FLUSH BINARY LOGS; CREATE TABLE other.u (id int)").await;
        let size = db.sql("SHOW BINARY LOGS").await.pop().unwrap();
        wait_until("the position to move", async || {
            let offset = pipeline.offset().await;
            offset["file"] == *size[0] && offset["pos"].as_u64() > Some(4)
        })
        .await;
        odeon.stop_connector(NAME).await;
        db.sql(&format!("PURGE BINARY LOGS TO '{}'; INSERT INTO t VALUES (1, 0)", size[0])).await;
        odeon.resume_connector(NAME).await;
        pipeline.catch_up().await;

        odeon.stop_connector(NAME).await;
        db.sql("INSERT INTO t VALUES (2, 0)").await;
        purge(db).await;
        odeon.resume_connector(NAME).await;
        let (trace, offset) = (odeon.wait_fatal(NAME).await, pipeline.offset().await);
        let position = format!("{}:{}", offset["file"].as_str().unwrap(), offset["pos"]);
        assert!(trace.contains(&position) && trace.contains("when_needed"), "{trace}");

        odeon.create(NAME, pipeline.config(json!({"snapshot.mode": "when_needed"}))).await;
        odeon.consume("cdc.test.t", 3).await;
        pipeline.catch_up().await;
        assert_eq!(ids(&pipeline).await, [1, 1, 2]);
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn with_gtids_the_task_resumes_on_a_promoted_replica() {
    for flavor in FLAVORS {
        let replica =
            MySql::start_with(flavor, &["--log-slave-updates", "--relay-log=relay"], None).await;
        let mut pipeline = Pipeline::start(flavor, &[]).await;
        let follow = follow(&pipeline.db);
        // The replica's files and offsets differ from the primary's.
        replica
            .sql(&format!(
                "FLUSH LOCAL BINARY LOGS; FLUSH LOCAL BINARY LOGS; {follow}; START REPLICA"
            ))
            .await;
        pipeline.db.sql(&format!("{TABLE}; INSERT INTO t VALUES (1, 0)")).await;
        pipeline.capture(json!({})).await;
        pipeline.db.sql("INSERT INTO t VALUES (2, 0)").await;
        pipeline.catch_up().await;
        pipeline.odeon.stop_connector(NAME).await;
        pipeline.db.sql("ALTER TABLE t ADD m int FIRST; INSERT INTO t (id) VALUES (3)").await;
        let replicated =
            async || replica.try_sql("SELECT id FROM t").await.is_ok_and(|rows| rows.len() == 3);
        wait_until("the replica to catch up", replicated).await;

        pipeline.db.process.kill();
        replica.sql("STOP REPLICA; RESET REPLICA ALL; INSERT INTO t (id) VALUES (4)").await;
        pipeline.db = replica;
        pipeline.odeon.create(NAME, pipeline.config(json!({}))).await;
        pipeline.odeon.resume_connector(NAME).await;
        pipeline.catch_up().await;
        assert_eq!(ids(&pipeline).await, [1, 2, 3, 4], "{flavor:?}");

        // A server that does not have the transactions that were read is a gap.
        let unrelated = MySql::start(flavor).await;
        unrelated.sql(TABLE).await;
        pipeline
            .odeon
            .create(NAME, pipeline.config(json!({"database.port": unrelated.port})))
            .await;
        let trace = pipeline.odeon.wait_fatal(NAME).await;
        assert!(trace.contains("cannot send the changes after"), "{trace}");
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn an_outage_is_shown_and_retried_without_a_gap_or_a_duplicate() {
    for (flavor, args) in [(Flavor::MySql, &["--gtid-mode=OFF"][..]), (Flavor::MariaDb, &[])] {
        let mut pipeline = Pipeline::start(flavor, args).await;
        pipeline.db.sql(TABLE).await;
        pipeline.capture(json!({})).await;
        pipeline.db.sql("INSERT INTO t VALUES (1, 0)").await;
        pipeline.db.process.kill();
        wait_for("the outage to be shown", async || {
            let status = pipeline.running_status().await;
            (status.contains("FAILED") && status.contains("failed to connect"))
                .then_some(())
                .ok_or(status)
        })
        .await;
        pipeline.db.restart().await;
        pipeline.db.sql("INSERT INTO t VALUES (2, 0)").await;
        pipeline.catch_up().await;
        assert_eq!(ids(&pipeline).await, [1, 2]);
        pipeline.odeon.wait_state(NAME, "RUNNING").await;
    }
}

/// Debezium's offset is that of its last record: the `BEGIN` of its transaction, and the events and rows to skip.
#[tokio::test]
#[ignore = "needs servers"]
async fn debeziums_position_inside_a_transaction_is_resumed_without_a_snapshot() {
    for args in [&[][..], &["--gtid-mode=OFF"]] {
        let pipeline = Pipeline::start(Flavor::MySql, args).await;
        let (db, odeon) = (&pipeline.db, &pipeline.odeon);
        db.sql(&format!("{TABLE}; INSERT INTO t VALUES (1, 0); CREATE TABLE u (id int)")).await;
        let status = db.sql("SHOW BINARY LOG STATUS").await.swap_remove(0);
        db.sql("BEGIN; INSERT INTO t VALUES (2, 0); INSERT INTO t VALUES (3, 0), (4, 0); COMMIT")
            .await;
        // The catalog already has this change when the connector starts.
        db.sql("ALTER TABLE u ADD n int FIRST; INSERT INTO u VALUES (5, 6)").await;
        let events =
            db.sql(&format!("SHOW BINLOG EVENTS IN '{}' FROM {}", status[0], status[1])).await;
        let begin: u64 =
            events.iter().find(|event| event[5] == "BEGIN").unwrap()[1].parse().unwrap();
        let offset = json!({"ts_sec": 1, "file": status[0], "pos": begin, "row": 1, "server_id": 1, "event": 4});
        let offset =
            merged(offset, json!({"gtids": Some(&status[4]).filter(|gtids| !gtids.is_empty())}));

        let connector =
            json!({"name": NAME, "config": pipeline.config(json!({})), "initial_state": "STOPPED"});
        odeon.expect("POST", "/connectors", Some(connector)).await;
        let offsets = json!({"offsets": [{"partition": {"server": NAME}, "offset": offset}]});
        odeon.expect("PATCH", "/connectors/cdc/offsets", Some(offsets)).await;
        odeon.resume_connector(NAME).await;
        pipeline.catch_up().await;
        assert_eq!(ids(&pipeline).await, [4]);
        assert_eq!(pipeline.rows("u").await, [json!({"n": 5, "id": 6})]);
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_binlog_that_was_reset_and_has_grown_again_is_a_gap() {
    for (flavor, args, reset) in [
        (Flavor::MySql, &[][..], "RESET BINARY LOGS AND GTIDS"),
        (Flavor::MySql, &["--gtid-mode=OFF"], "RESET BINARY LOGS AND GTIDS"),
        (Flavor::MariaDb, &[], "RESET MASTER"),
    ] {
        let pipeline = Pipeline::start(flavor, args).await;
        let (db, odeon) = (&pipeline.db, &pipeline.odeon);
        db.sql(&format!("{reset}; {TABLE}")).await;
        pipeline.capture(json!({})).await;
        pipeline.catch_up().await;
        odeon.stop_connector(NAME).await;
        let created = pipeline.offset().await["file_created"].as_u64().unwrap();
        wait_until("the next second", async || now_ms() / 1000 > created).await;
        wait_for("the reset", async || db.try_sql(reset).await).await;
        for id in 0..20 {
            db.sql(&format!("INSERT INTO t VALUES ({id}, 0)")).await;
        }
        odeon.resume_connector(NAME).await;
        let trace = odeon.wait_fatal(NAME).await;
        assert!(trace.contains("was reset or restored"), "{trace}");
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_promoted_replica_that_lacks_what_was_read_is_a_gap() {
    for flavor in FLAVORS {
        let replica =
            MySql::start_with(flavor, &["--log-slave-updates", "--relay-log=relay"], None).await;
        let pipeline = Pipeline::start(flavor, &[]).await;
        replica.sql(&format!("{}; START REPLICA", follow(&pipeline.db))).await;
        pipeline.db.sql(TABLE).await;
        pipeline.capture(json!({})).await;
        wait_for("the replica", async || replica.try_sql("SELECT id FROM t").await).await;
        replica.sql("STOP REPLICA; RESET REPLICA ALL").await;
        pipeline.db.sql("INSERT INTO t VALUES (0, 0)").await;
        pipeline.catch_up().await;
        for id in 1..20 {
            replica.sql(&format!("INSERT INTO t VALUES ({id}, 0)")).await;
        }
        pipeline.odeon.create(NAME, config(&replica, json!({}))).await;
        let trace = pipeline.odeon.wait_fatal(NAME).await;
        assert!(trace.contains("cannot send the changes after"), "{trace}");
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_restored_volume_whose_binlog_has_grown_again_is_a_gap_also_after_a_purge() {
    for (flavor, purges_first) in
        FLAVORS.into_iter().flat_map(|flavor| [(flavor, false), (flavor, true)])
    {
        let mut pipeline = Pipeline::start(flavor, &[]).await;
        pipeline.db.sql(TABLE).await;
        pipeline.capture(json!({})).await;
        pipeline.catch_up().await;
        // A snapshot of a running server has the start of the position's file.
        for signal in ["-STOP", "-CONT"] {
            run(std::process::Command::new("sh")
                .args(["-c", &format!("kill {signal} {}", pipeline.db.process.pid())]));
            if signal == "-STOP" {
                pipeline.db.directory.copy("data", "backup");
            }
        }
        pipeline.catch_up().await;
        pipeline.odeon.stop_connector(NAME).await;
        pipeline.db.process.kill();
        pipeline.db.directory.copy("backup", "data");
        pipeline.db.restart().await;
        let (db, odeon) = (&pipeline.db, &pipeline.odeon);
        if purges_first {
            purge(db).await;
        }
        db.sql("INSERT INTO t VALUES (1, 0)").await;
        odeon.resume_connector(NAME).await;
        let error = odeon.wait_fatal(NAME).await;
        assert!(error.contains("lacks that position"), "{error}");
        odeon.stop_connector(NAME).await;
        purge(db).await;
        odeon.resume_connector(NAME).await;
        assert_eq!(odeon.wait_fatal(NAME).await, error);
        odeon.create(NAME, pipeline.config(printed_settings(&error))).await;
        odeon.consume("cdc.test.t", 1).await;
        pipeline.assert_converged("t").await;
        odeon.wait_reported(NAME, "the topics may lack").await;
    }
}

#[tokio::test]
#[ignore = "needs servers"]
async fn a_replica_must_log_what_it_applies_and_is_waited_for() {
    for flavor in FLAVORS {
        let mut replica = MySql::start_with(
            flavor,
            &["--log-slave-updates=OFF", "--relay-log=relay", "--skip-slave-start"],
            None,
        )
        .await;
        let pipeline = Pipeline::start(flavor, &[]).await;
        replica.sql(&follow(&pipeline.db)).await;
        let errors = pipeline.odeon.validate(config(&replica, json!({}))).await;
        // MariaDB denies the replica status to an account with the manual's privileges.
        let account = "SET sql_log_bin = 0; CREATE USER reader IDENTIFIED BY 'pw'; \
            GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO reader";
        replica.sql(account).await;
        replica.sql("START REPLICA SQL_THREAD").await;
        let reader =
            config(&replica, json!({"database.user": "reader", "database.password": "pw"}));
        assert_eq!(pipeline.odeon.validate(reader.clone()).await, errors);
        let option = errors.split_once("start it with ").unwrap().1.trim();
        replica.process.stop().await;
        replica.process.add_args([format!("--{option}")]);
        replica.restart().await;
        replica.sql("START REPLICA SQL_THREAD").await;
        pipeline.db.sql(&format!("{TABLE}; INSERT INTO t VALUES (1, 0)")).await;
        pipeline.capture(json!({})).await;
        pipeline.odeon.create(NAME, reader).await;
        let wait = "waiting for the replica";
        wait_until(wait, async || pipeline.running_status().await.contains(wait)).await;
        let logged = pipeline.db.sql("SHOW BINLOG EVENTS").await.concat();
        assert!(!logged.concat().contains("SAVEPOINT"), "{logged:?}");
        replica.sql("START REPLICA IO_THREAD").await;
        pipeline.db.sql("INSERT INTO t VALUES (2, 0)").await;
        pipeline.catch_up().await;
        assert_eq!(ids(&pipeline).await, [1, 2]);
    }
}

async fn galera_node(gtid_mode: &str) -> MySql {
    let provider = format!("--wsrep-provider={}", installed("mariadb/usr/lib/libgalera_smm.so"));
    let args = format!(
        "--server-id=7 --log-slave-updates --wsrep-on --wsrep-gtid-mode={gtid_mode} --wsrep-cluster-address=gcomm://
        --wsrep-node-address=127.0.0.1 --wsrep-provider-options=gcache.size=4M;gmcast.listen_addr=tcp://127.0.0.1:{}",
        free_port()
    );
    let args = Vec::from_iter(args.split_whitespace().chain([provider.as_str()]));
    MySql::start_with(Flavor::MariaDb, &args, None).await
}

/// Joining a node needs tools for the state transfer, so two separate nodes run the same transactions instead.
#[tokio::test]
#[ignore = "needs servers"]
async fn the_task_moves_between_galera_nodes_only_if_they_share_gtids_and_can_always_return() {
    for gtid_mode in ["ON", "OFF"] {
        let (peer, db) = (galera_node(gtid_mode).await, galera_node(gtid_mode).await);
        let pipeline = Pipeline { db, odeon: Odeon::start().await };
        let (db, odeon) = (&pipeline.db, &pipeline.odeon);
        db.sql("FLUSH LOCAL BINARY LOGS").await;
        tokio::join!(db.sql(TABLE), peer.sql(TABLE));
        pipeline.capture(json!({})).await;
        for (id, node) in [(1, db), (2, &peer), (3, db)] {
            odeon.stop_connector(NAME).await;
            let insert = format!("INSERT INTO t VALUES ({id}, 0)");
            tokio::join!(db.sql(&insert), peer.sql(&insert));
            odeon.create(NAME, config(node, json!({}))).await;
            odeon.resume_connector(NAME).await;
            match (gtid_mode, id) {
                ("OFF", 2) => assert_contains(&odeon.wait_fatal(NAME).await, "only that node"),
                _ => drop(odeon.consume(&format!("{NAME}.test.t"), id).await),
            }
        }
        assert_eq!(ids(&pipeline).await, [1, 2, 3]);
    }
}

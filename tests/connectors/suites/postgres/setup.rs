//! Validation, privileges, publications, authentication and TLS.

use super::*;

const TABLE: &str = "create table t (id int primary key); insert into t values (1)";

#[tokio::test]
#[ignore = "needs servers"]
async fn validation_names_what_is_wrong_and_what_fixes_it() {
    let (database, odeon) =
        start(&format!("{TABLE}; create role reader login password 'secret'")).await;
    database.sql("select pg_create_logical_replication_slot('other', 'test_decoding')").await;
    let validate = async |changes| odeon.validate(config(database.port, changes)).await;
    assert_eq!(validate(json!({"slot.drop.on.stop": "false"})).await, "");
    let cases = [
        (
            json!({"database.port": free_port()}),
            "database.hostname: failed to connect to PostgreSQL at 127.0.0.1:",
        ),
        (json!({"database.password": "wrong"}), "database.password: failed to connect"),
        (json!({"database.dbname": "missing"}), "database.dbname: failed to connect"),
        (json!({"database.sslmode": "require"}), "does not offer TLS"),
        (
            json!({"slot.name": "other"}),
            "slot.name: replication slot other uses the plugin test_decoding",
        ),
        (json!({"slot.name": "a;b"}), "expected 1 to 63 lower-case letters"),
        (json!({"post.processors": "reselect"}), "post.processors is not supported"),
        (
            json!({"publication.autocreate.mode": "disabled"}),
            r#"PUBLICATION "dbz_publication" FOR TABLE ONLY "public"."t""#,
        ),
    ];
    for (changes, expected) in cases {
        assert_contains(&validate(changes).await, expected);
    }
    assert_eq!(database.value("select count(*) from pg_publication").await, "0");

    // The statements that validation gives are all that a user without privileges needs.
    let reader = json!({"database.user": "reader", "database.password": "secret"});
    let errors = validate(reader.clone()).await;
    run_advice(&database, &errors).await;
    odeon.create("pg", config(database.port, reader)).await;
    wait_streaming(&database, 1).await;
    database.sql("insert into t values (2)").await;
    assert_eq!(summary(&odeon.consume("pg.public.t", 2).await), ["r {id:1}", "c {id:2}"]);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn no_publication_is_created_that_would_break_updates_of_a_table_without_a_key() {
    let (database, odeon) =
        start(&format!("{TABLE}; create table log (n int); insert into log values (1)")).await;
    let only_t = all_tables(json!({"table.include.list": "public.t"}));
    let errors = odeon.validate(config(database.port, only_t.clone())).await;
    assert_contains(&errors, r#"ALTER TABLE "public"."log" REPLICA IDENTITY FULL"#);
    // The task checks too.
    odeon
        .create(
            "pg",
            config(database.port, merged(only_t, json!({"odeon.validate.connection": false}))),
        )
        .await;
    assert_contains(&odeon.wait_fatal("pg").await, r#"on these tables: "public"."log""#);
    database.sql("update log set n = 2").await;

    let filtered = |tables| {
        config(
            database.port,
            json!({"publication.autocreate.mode": "filtered", "table.include.list": tables}),
        )
    };
    odeon.create("pg", filtered("public.t")).await;
    odeon.consume("pg.public.t", 1).await;
    database.sql("update log set n = 3").await;
    run_advice(&database, &errors).await;
    odeon.create("pg", filtered("public.t,public.log")).await;
    odeon.consume("pg.public.log", 1).await;
    database.sql("update log set n = 4").await;
    assert_eq!(summary(&odeon.consume("pg.public.log", 2).await), ["r {n:3}", "u {n:4}"]);
}

#[tokio::test]
#[ignore = "needs servers"]
async fn tls_verifies_the_server_and_presents_a_client_certificate() {
    let (certificates, foreign) = (Certificates::for_hosts(&["localhost"]), Certificates::new());
    let mut database = Postgres::start_with(&[], Some(&certificates)).await;
    let odeon = Odeon::start().await;
    let roles =
        "create role clear superuser login password 'secret'; set password_encryption = md5;
        create role hashed superuser login password 'secret'";
    database.sql(&format!("{TABLE}; {roles}")).await;
    let rules = "host all postgres 127.0.0.1/32 trust
        hostssl all clear 127.0.0.1/32 password
        hostssl all hashed 127.0.0.1/32 md5
        hostssl all all 127.0.0.1/32 cert";
    database.directory.write("data/pg_hba.conf", rules);
    database.restart().await;

    let tls = json!({
        "database.hostname": "localhost", "database.password": null, "database.sslmode": "verify-full",
        "database.sslrootcert": certificates.ca, "database.sslcert": certificates.client_certificate,
        "database.sslkey": certificates.client_key,
    });
    let validate =
        async |changes| odeon.validate(merged(config(database.port, tls.clone()), changes)).await;
    let by_address = |mode| json!({"database.hostname": "127.0.0.1", "database.sslmode": mode});
    assert_contains(&validate(by_address("verify-full")).await, "not valid for name");
    assert_eq!(validate(by_address("verify-ca")).await, "");
    assert_contains(
        &validate(json!({"database.sslrootcert": foreign.ca})).await,
        "database.sslmode: ",
    );
    assert_contains(&validate(json!({"database.sslmode": "disable"})).await, "no encryption");
    let anonymous = json!({"database.sslcert": null, "database.sslkey": null});
    assert_contains(&validate(anonymous).await, "requires a valid client certificate");
    for user in ["clear", "hashed"] {
        let login = json!({"database.user": user, "database.password": "secret"});
        assert_eq!(odeon.validate(config(database.port, login)).await, "");
    }

    odeon.create("pg", config(database.port, tls.clone())).await;
    wait_streaming(&database, 1).await;
    database.sql("insert into t values (2)").await;
    assert_eq!(summary(&odeon.consume("pg.public.t", 2).await), ["r {id:1}", "c {id:2}"]);
    let encrypted = "select ssl from pg_stat_ssl join pg_stat_replication using (pid)";
    assert_eq!(database.value(encrypted).await, "t");
}

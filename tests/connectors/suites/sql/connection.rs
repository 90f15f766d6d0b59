//! Validation against the server, and TLS.

use serde_json::{Value, json};

use super::{Kind, Setup};
use crate::harness::{Certificates, free_port, merged};

on_each_database!(
    validation_names_the_problem_and_its_fix,
    tls_verifies_the_server_and_presents_a_certificate
);

async fn validation_names_the_problem_and_its_fix(kind: Kind) {
    let setup = Setup::start(kind).await;
    setup.sql("CREATE TABLE t (id int PRIMARY KEY, n int); CREATE TABLE loose (id int)").await;
    let user = setup.pick(
        "CREATE USER weak PASSWORD 'test-secret'",
        "CREATE USER weak IDENTIFIED BY 'test-secret'",
    );
    setup.sql(&format!("{user}; GRANT SELECT ON t TO weak")).await;
    let weak = |keys| merged(json!({"connection.user": "weak"}), keys);
    let url = setup.url(setup.port());
    let by_id = |keys| merged(json!({"mode": "incrementing", "table.whitelist": "t"}), keys);
    for (config, expected) in [
        (
            setup.sink(json!({"connection.url": setup.url(free_port())})),
            "connection.url: failed to connect",
        ),
        (
            setup.sink(json!({"connection.password": "wrong-secret"})),
            setup.pick("password", "Access denied"),
        ),
        (setup.sink(json!({"connection.url": format!("{url}?socketFactory=x")})), "socketFactory"),
        (setup.sink(json!({"timestamp.fields.list": "at"})), "timestamp.fields.list"),
        (setup.sink(json!({"topics": "absent"})), "auto.create=true"),
        (setup.sink(json!({"topics": "loose"})), "ADD PRIMARY KEY"),
        (setup.sink(weak(json!({"topics": "absent", "auto.create": "true"}))), "GRANT CREATE ON"),
        (setup.source(by_id(json!({"table.whitelist": "absent"}))), "does not exist"),
        (setup.source(by_id(json!({}))), "no auto-increment column"),
        (setup.source(by_id(json!({"incrementing.column.name": "n"}))), "validate.non.null=false"),
        (
            setup.source(json!({"mode": "timestamp", "timestamp.column.name": "id"})),
            "must name timestamp columns",
        ),
        (setup.source(json!({"mode": "bulk", "query": "SELECT absent FROM t"})), "query: "),
        (setup.source(weak(json!({"mode": "bulk", "table.whitelist": "loose"}))), "privilege"),
    ] {
        let errors = setup.odeon.validate(config.clone()).await;
        assert!(errors.contains(expected) && !errors.contains("-secret"), "{config}: {errors}");
    }

    // The statements that validation suggests are enough for the sink to work.
    let config = setup.sink(weak(json!({"delete.enabled": "true"})));
    let errors = setup.odeon.validate(config.clone()).await;
    assert_eq!(errors.lines().count(), 3, "{errors}");
    for line in errors.lines() {
        setup.sql(&line[line.find("GRANT").unwrap()..]).await;
    }
    let records =
        [(json!(1), json!({"n": 1})), (json!(2), json!({"n": 2})), (json!(1), Value::Null)];
    setup.odeon.produce("t", records).await;
    setup.odeon.create("sink", config).await;
    setup.wait_rows("SELECT * FROM t", &["2|2"]).await;
    assert!(setup.try_sql("SELECT * FROM absent").await.is_err());
}

async fn tls_verifies_the_server_and_presents_a_certificate(kind: Kind) {
    let (tls, other) = (Certificates::for_hosts(&["localhost"]), Certificates::new());
    let setup = Setup::start_with(kind, Some(&tls)).await;
    setup.sql("CREATE TABLE t (id int PRIMARY KEY, n int)").await;
    let (verified, client) = match kind {
        Kind::Postgres => (
            "sslmode=verify-full&sslrootcert=",
            format!("&sslcert={}&sslkey={}", tls.client_certificate, tls.client_key),
        ),
        Kind::MySql => (
            "sslMode=VERIFY_IDENTITY&trustCertificateKeyStoreUrl=file:",
            format!("&clientCertificateKeyStoreUrl=file:{}", tls.client_store),
        ),
        Kind::MariaDb => {
            ("sslMode=verify-full&serverSslCert=", format!("&keyStore={}", tls.client_store))
        }
    };
    let config = |host, parameters: &str| {
        let url = setup.url(setup.port()).replace("127.0.0.1", host);
        setup.sink(json!({"connection.url": format!("{url}?{parameters}")}))
    };
    let trusted = format!("{verified}{}", tls.ca);
    for (host, parameters, expected) in [
        ("localhost", format!("{verified}{}", other.ca), "certificate"),
        ("127.0.0.1", trusted.clone(), "not valid for name"),
        (
            "localhost",
            format!("{verified}{}/Cargo.toml", env!("CARGO_MANIFEST_DIR")),
            "odeon.connect.file.dirs",
        ),
    ] {
        let errors = setup.odeon.validate(config(host, &parameters)).await;
        assert!(errors.contains(expected), "{host} {parameters}: {errors}");
    }
    assert_eq!(setup.odeon.validate(config("127.0.0.1", "sslmode=require")).await, "");

    if kind != Kind::Postgres {
        setup.sql("ALTER USER test REQUIRE X509").await;
        assert!(
            setup.odeon.validate(config("localhost", &trusted)).await.contains("Access denied")
        );
    }
    setup.odeon.produce("t", [(json!(1), json!({"n": 1}))]).await;
    setup.odeon.create("sink", config("localhost", &format!("{trusted}{client}"))).await;
    setup.wait_rows("SELECT * FROM t", &["1|1"]).await;
    if kind == Kind::Postgres {
        let query = "SELECT DISTINCT client_dn FROM pg_stat_ssl WHERE client_dn IS NOT NULL";
        assert_eq!(setup.sql(query).await, [["/CN=test"]]);
    }
}

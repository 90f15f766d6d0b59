//! Validation, authentication and TLS.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;

fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} are not all in: {text}");
}

#[tokio::test]
#[ignore = "needs servers"]
async fn validation_names_each_problem_and_its_fix_and_the_fixes_work() {
    for flavor in FLAVORS {
        let pipeline =
            Pipeline::start(flavor, &["--binlog-format=MIXED", "--binlog-row-image=MINIMAL"]).await;
        let validate = async |changes| pipeline.odeon.validate(pipeline.config(changes)).await;
        assert_has(
            &validate(json!({"database.password": "wrong"})).await,
            &["database.password: ", "Access denied"],
        );
        assert_has(
            &validate(json!({"database.port": free_port()})).await,
            &["database.hostname: failed to connect"],
        );
        assert_has(
            &validate(json!({"database.server.id": pipeline.db.port})).await,
            &["database.server.id: "],
        );
        assert_has(&validate(json!({"gtid.source.includes": "x"})).await, &["not supported"]);

        pipeline.db.sql("CREATE USER limited IDENTIFIED BY 'pw'").await;
        // Without TLS, MySQL's first login sends the password encrypted with the server's public key.
        let limited = json!({"database.user": "limited", "database.password": "pw", "database.ssl.mode": "disabled"});
        assert_has(
            &validate(limited.clone()).await,
            &["no database to capture is visible", "GRANT SELECT"],
        );
        pipeline.db.sql("GRANT INSERT ON test.* TO limited").await;
        let problems = validate(limited.clone()).await;
        let fixes = problems
            .lines()
            .map(|line| line.split_once(": run ").unwrap().1.split(", ").next().unwrap());
        let fixes: Vec<_> = fixes.collect();
        assert_has(
            &fixes.join("; "),
            &["binlog_format = 'ROW'", "binlog_row_image = 'FULL'", "REPLICATION SLAVE"],
        );
        assert_has(
            &fixes.join("; "),
            &["REPLICATION CLIENT", "GRANT SELECT ON `test`.`zz_marks` TO `limited`@`%`"],
        );
        pipeline.db.sql(&fixes.join("; ")).await;
        pipeline.capture(limited.clone()).await;
        assert_eq!(validate(limited).await, "");
        pipeline.catch_up().await;
        assert_eq!(
            pipeline.odeon.describe(NAME).await["tasks"][0]["restarts"],
            0,
            "validation ended the task's dump"
        );
    }
    let pipeline = Pipeline::start(Flavor::MySql, &["--skip-log-bin"]).await;
    assert_has(
        &pipeline.odeon.validate(pipeline.config(json!({}))).await,
        &["writes no binlog", "log_bin"],
    );
}

#[tokio::test]
#[ignore = "needs servers"]
async fn tls_modes_verify_what_they_promise() {
    let (certificates, other) = (Certificates::for_hosts(&["localhost"]), Certificates::new());
    for flavor in FLAVORS {
        let pipeline =
            Pipeline::on(MySql::start_with(flavor, &[], Some(&certificates)).await).await;
        pipeline.db.sql("ALTER USER test REQUIRE SSL").await;
        let config = |mode: &str, host: &str, ca: &str| {
            json!({
                "database.ssl.mode": mode, "database.hostname": host, "database.ssl.truststore": ca,
            })
        };
        for (mode, host, ca, problem) in [
            ("disabled", "127.0.0.1", "", "Access denied"),
            ("preferred", "127.0.0.1", "", ""),
            ("required", "127.0.0.1", "", ""),
            ("verify_ca", "127.0.0.1", &certificates.ca, ""),
            ("verify-ca", "127.0.0.1", &other.ca, "certificate is rejected"),
            ("verify_identity", "127.0.0.1", &certificates.ca, "certificate is rejected"),
            ("verify-full", "localhost", &certificates.ca, ""),
        ] {
            let found = pipeline.odeon.validate(pipeline.config(config(mode, host, ca))).await;
            assert!(
                found.contains(problem) && found.is_empty() == problem.is_empty(),
                "{mode} {host}: {found}"
            );
        }
        pipeline.capture(config("required", "localhost", &certificates.ca)).await;
        let advice = "set database.ssl.mode to verify_ca or verify_identity";
        pipeline.odeon.wait_logged(advice).await;
        pipeline.db.sql("ALTER USER test REQUIRE X509").await;
        let verified = config("verify_identity", "localhost", &certificates.ca);
        assert_has(
            &pipeline.odeon.validate(pipeline.config(verified.clone())).await,
            &["Access denied"],
        );
        pipeline
            .capture(merged(verified, json!({"database.ssl.keystore": certificates.client_store})))
            .await;
        pipeline.catch_up().await;
    }
    let plain = Pipeline::start(Flavor::MariaDb, &[]).await;
    let required = plain.config(json!({"database.ssl.mode": "required"}));
    assert_has(&plain.odeon.validate(required).await, &["database.ssl.mode: ", "does not offer"]);
}

/// No real server requests a file unasked, so this test plays one.
#[tokio::test]
#[ignore = "needs servers"]
async fn a_server_that_requests_a_local_file_gets_nothing() {
    const LOCAL_FILES: u8 = 0x80;
    let (odeon, listener) = (Odeon::start().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
    let file = odeon.directory.write("private.txt", "private");
    let config = json!({
        "connector.class": "MySqlConnector", "topic.prefix": NAME, "database.user": USER,
        "database.hostname": "127.0.0.1", "database.port": listener.local_addr().unwrap().port(),
    });
    let server = async {
        let (mut socket, _) = listener.accept().await.unwrap();
        let greeting =
            [&b"\x0a8.4.0\0idid12345678\0\xff\xf7"[..], &[0; 16], b"123456789012\0"].concat();
        let packet =
            |sequence: u8, body: &[u8]| [&[body.len() as u8, 0, 0, sequence], body].concat();
        let mut received = Vec::new();
        for sent in [packet(0, &greeting), packet(2, &[0; 7])] {
            socket.write_all(&sent).await.unwrap();
            let mut message = vec![0; socket.read_u32_le().await.unwrap() as usize & 0xff_ffff];
            socket.read_exact(&mut message).await.unwrap();
            received.push(message);
        }
        assert_eq!(received[0][0] & LOCAL_FILES, 0);
        socket.write_all(&packet(1, &[b"\xfb", file.as_bytes()].concat())).await.unwrap();
        socket.read_to_end(&mut Vec::new()).await.unwrap()
    };
    let (problems, further_bytes) = tokio::join!(odeon.validate(config), server);
    assert_has(&problems, &["requested a file"]);
    assert_eq!(further_bytes, 0);
}

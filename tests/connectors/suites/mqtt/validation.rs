//! What validation reports, logins and TLS.

use super::*;

pub(super) async fn assert_rejected(odeon: &Odeon, config: Value, key: &str, expected: &str) {
    let errors = odeon.validate(config).await;
    assert!(
        errors.starts_with(key) && errors.contains(expected) && !errors.contains("hunter2"),
        "{errors}"
    );
}

#[tokio::test]
#[ignore = "needs servers"]
async fn validation_logs_in_and_subscribes_without_disturbing_the_task() {
    let directory = Scratch::new();
    let passwords = directory.file("passwords");
    run(Command::new(installed("mosquitto/bin/mosquitto_passwd"))
        .args(["-c", "-b", &passwords, USER, PASSWORD]));
    directory.give_to_server();
    let (broker, odeon) =
        start(&["allow_anonymous false", &format!("password_file {passwords}"), "max_qos 1"]).await;
    let closed = Proxy::to(broker.port).await;
    closed.reject();
    let valid = config(
        broker.port,
        json!({"name": "source", "mqtt.username": USER, "mqtt.password": PASSWORD}),
    );
    let unreachable = format!("tcp://127.0.0.1:{}", closed.port);
    for (changes, key, expected) in [
        (json!({"mqtt.password": "hunter2"}), "mqtt.username", "not authorized"),
        (json!({"mqtt.username": null, "mqtt.password": null}), "mqtt.username", "not authorized"),
        (json!({"mqtt.server.uri": unreachable}), "mqtt.server.uri", "cannot connect"),
        (json!({"mqtt.qos": "2"}), "mqtt.qos", "grants only QoS 1"),
        (json!({"exactly.once.support": "required"}), "exactly.once.support", "exactly"),
    ] {
        assert_rejected(&odeon, merged(valid.clone(), changes), key, expected).await;
    }

    let second_address =
        json!({"mqtt.server.uri": format!("{unreachable},tcp://127.0.0.1:{}", broker.port)});
    subscribe(&odeon, merged(valid.clone(), second_address)).await;
    assert_eq!(odeon.validate(valid).await, "");
    publish_with(&broker, "sensors/a", "0\n", &["-q", "1", "-u", USER, "-P", PASSWORD]);
    wait_all_below(&odeon, 1).await;
    assert_eq!(logged(&broker, " as"), 1, "the task has connected once");
}

#[tokio::test]
#[ignore = "needs servers"]
async fn tls_verifies_the_broker_and_presents_a_client_certificate() {
    let (certificates, unrelated) = (Certificates::new(), Certificates::new());
    let (broker, odeon) = tokio::join!(
        Mosquitto::start_with(&["require_certificate true"], Some(&certificates)),
        Odeon::start()
    );
    let other_host = Proxy::at("127.0.0.2", broker.tls_port).await;
    let uri = |start, port| json!({"mqtt.server.uri": format!("{start}:{port}")});
    let (trust_store, key_store) = ("mqtt.ssl.trust.store.path", "mqtt.ssl.key.store.path");
    let stores = json!({trust_store: certificates.ca, key_store: certificates.client_store});
    let valid = merged(config(broker.tls_port, stores), uri("ssl://127.0.0.1", broker.tls_port));
    for (changes, key, expected) in [
        (json!({trust_store: unrelated.ca}), trust_store, "certificate"),
        (uri("ssl://127.0.0.2", other_host.port), trust_store, "certificate"),
        (json!({key_store: null}), "mqtt.s", "client certificate"),
        (uri("tcp://127.0.0.1", broker.tls_port), trust_store, "does not start with ssl://"),
    ] {
        assert_rejected(&odeon, merged(valid.clone(), changes), key, expected).await;
    }
    subscribe(&odeon, valid).await;
    publish(&broker, "1", 0..3);
    wait_all_below(&odeon, 3).await;
}

#[tokio::test]
#[ignore = "needs servers"]
async fn validation_accepts_a_broker_that_allows_only_the_connectors_id_and_keeps_its_session() {
    // Mosquitto can restrict only the start of an id, so a filter passes on the connections with the exact one.
    let (broker, odeon) = start(&[]).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (port, broker_port) = (listener.local_addr().unwrap().port(), broker.port);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut login = [0; 256];
                let length = client.peek(&mut login).await?;
                if login[..length].ends_with(b"odeon-source") {
                    let mut server =
                        tokio::net::TcpStream::connect(("127.0.0.1", broker_port)).await?;
                    tokio::io::copy_bidirectional(&mut client, &mut server).await?;
                }
                std::io::Result::Ok(())
            });
        }
    });
    let source = config(port, json!({"name": "source"}));
    let other_id = merged(source.clone(), json!({"mqtt.client.id": "other"}));
    assert_rejected(&odeon, other_id, "mqtt.server.uri", "cannot connect").await;
    subscribe(&odeon, source.clone()).await;
    odeon.stop_connector("source").await;
    publish(&broker, "1", 0..5);
    let changed = merged(source, json!({"mqtt.clean.session.enabled": "true"}));
    assert_eq!(odeon.validate(changed).await, "");
    odeon.resume_connector("source").await;
    wait_all_below(&odeon, 5).await;
}

//! JAAS files, and SASL settings that stop the start or cannot be changed at run time.

use odeon_model::ErrorCode;
use odeon_node::Node;
use odeon_protocol::messages as m;
use odeon_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use odeon_sasl::jaas::PLAIN_MODULE;
use odeon_tests::RawConnection;

use super::login::*;

/// Returns why a node with the listener CLIENT and these settings does not start.
pub async fn start_error(settings: &[(&str, &str)]) -> String {
    let all = LISTENERS.iter().chain(settings);
    let builder = all.fold(Node::builder(), |node, (key, value)| node.set(key, *value));
    builder.start().await.map(drop).unwrap_err().to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_setting_that_cannot_be_honoured_stops_the_start_and_is_named() {
    let plain = ("sasl.enabled.mechanisms", "PLAIN");
    let error = start_error(&[]).await;
    assert!(
        error.contains("sasl.enabled.mechanisms") && error.contains("feature `gssapi`"),
        "{error}"
    );
    assert!(start_error(&[plain]).await.contains(JAAS_KEY));
    assert!(start_error(&[plain, ("sasl.jaas.config", PLAIN_USERS)]).await.contains(JAAS_KEY));
    for (key, value) in [
        ("sasl.enabled.mechanisms", "PLAIN,GSSAPI"),
        ("listener.name.client.sasl.enabled.mechanisms", "DIGEST-MD5"),
        (JAAS_KEY, "com.example.LdapLoginModule required password=\"hunter2\";"),
        (JAAS_KEY, &format!("{PLAIN_MODULE} required user_a=\"hunter2;")),
        ("listener.name.client.plain.sasl.server.callback.handler.class", "com.example.Handler"),
        ("listener.name.client.plian.connections.max.reauth.ms", "1000"),
        ("principal.builder.class", "com.example.Builder"),
        ("sasl.login.class", "com.example.Login"),
        ("odeon.sasl.jaas.file", "no-such-jaas.conf"),
        ("odeon.sasl.add.scram", "SCRAM-SHA-256=[name=a,pasword=hunter2]"),
    ] {
        let error = start_error(&[plain, (JAAS_KEY, PLAIN_USERS), (key, value)]).await;
        assert!(error.contains(key) && !error.contains("hunter2"), "{key}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::disallowed_methods, reason = "the file is the test's own")]
async fn a_listeners_section_of_the_jaas_file_hides_the_general_one() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("jaas.conf");
    let section = |name, user| {
        format!("{name} {{\r\n  {PLAIN_MODULE} required\r\n  user_{user}=\"pencil\";\r\n}};\r\n")
    };
    std::fs::write(&path, section("KafkaServer", "general") + &section("own.KafkaServer", "own"))
        .unwrap();
    let node = Node::builder()
        .set("listeners", "OWN://127.0.0.1:0,OTHER://127.0.0.1:0")
        .set(
            "listener.security.protocol.map",
            "OWN:SASL_PLAINTEXT,OTHER:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        )
        .set("inter.broker.listener.name", "OWN")
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set("sasl.mechanism.inter.broker.protocol", "PLAIN")
        .set(
            "sasl.server.callback.handler.class",
            "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler",
        )
        .set("odeon.sasl.jaas.file", path.to_str().unwrap());
    let node = node.start().await.unwrap();
    assert_eq!(node.listeners().len(), 3);
    for (listener, address) in node.listeners() {
        for user in ["own", "general"] {
            let response = plain(&mut RawConnection::open(address).await, user, "pencil").await;
            assert_eq!(
                response.error_code == 0,
                (listener == "OWN") == (user == "own"),
                "{user} on {listener}"
            );
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_cannot_set_users_mechanisms_key_sets_or_providers() {
    let node = sasl_node().start().await;
    for (name, value) in [
        (JAAS_KEY, PLAIN_USERS),
        ("listener.name.client.sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.client.connections.max.reauth.ms", "1000"),
        ("listener.name.client.oauthbearer.sasl.oauthbearer.jwks.endpoint.url", "file:keys.json"),
        ("sasl.oauthbearer.jwks.endpoint.url", "file:keys.json"),
        ("principal.builder.class", "com.example.Builder"),
        ("config.providers", "file"),
        (
            "config.providers.file.class",
            "org.apache.kafka.common.config.provider.FileConfigProvider",
        ),
    ] {
        let config = AlterableConfig {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            ..Default::default()
        };
        let resource = AlterConfigsResource {
            resource_type: 4,
            resource_name: "1".to_owned(),
            configs: vec![config],
            ..Default::default()
        };
        let request =
            m::IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let response = node.connect().await.call(1, &request).await.responses.remove(0);
        assert_eq!(ErrorCode::from_code(response.error_code), ErrorCode::InvalidRequest, "{name}");
        assert!(!format!("{response:?}").contains("alice-secret"));
    }
    node.stop().await;
}

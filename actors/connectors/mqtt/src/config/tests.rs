use super::*;
use crate::broker::{SERVER_URI, Server, TRUST_STORE};

fn validate(keys: &[(&str, &str)]) -> Result<(), ConfigError> {
    let required = [
        (SERVER_URI, "tcp://127.0.0.1:1"),
        ("mqtt.topics", "a/+/b,#"),
        ("confluent.license", ""),
        ("max.retry.time.ms", "30000"),
    ];
    let properties =
        required.iter().chain(keys).map(|(key, value)| ((*key).into(), (*value).into()));
    let config: MqttConfig = odeon_connect::data::config::parse(&properties.collect()).unwrap();
    config.validate(&Access::default())
}

#[test]
fn an_address_has_a_scheme_a_host_and_an_optional_port() {
    let parse = |uri| Server::parse(uri).map(|server| (server.to_string(), server.uses_tls));
    assert_eq!(parse("tcp://broker"), Ok(("broker:1883".into(), false)));
    assert_eq!(parse("SSL://[::1]/"), Ok(("[::1]:8883".into(), true)));
    assert_eq!(parse("mqtts://[::1]:7"), Ok(("[::1]:7".into(), true)));
    for uri in [
        "broker:1883",
        "tcp://",
        "tcp://a:0",
        "tcp://a:70000",
        "tcp://a/b",
        "tcp://::1",
        "http://a",
    ] {
        assert!(parse(uri).is_err(), "{uri}");
    }
}

#[test]
fn a_setting_that_cannot_be_honoured_is_rejected_by_name() {
    assert_eq!(validate(&[]), Ok(()));
    for (key, value, expected) in [
        (SERVER_URI, "ws://127.0.0.1:1", "WebSocket"),
        (SERVER_URI, "tcp://me:hunter2@127.0.0.1:1", "mqtt.username"),
        (SERVER_URI, "", "1 to 16"),
        ("mqtt.topics", "a/#/b", "last level"),
        ("mqtt.topics", "a,,b", "topic filter"),
        ("kafka.topic", "a/b", "one topic name"),
        ("mqtt.password", "hunter2", "mqtt.username is required"),
        (TRUST_STORE, "ca.pem", "ssl://"),
    ] {
        let error = validate(&[(key, value)]).unwrap_err().to_string();
        assert!(
            error.contains(key) && error.contains(expected) && !error.contains("hunter2"),
            "{error}"
        );
    }
}

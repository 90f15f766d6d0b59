//! Parsing properties into a plugin's struct, and the definitions of its keys.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use odeon_connect_data::{
    ConfigKey, KeyType, Password, config, converters, predicates, transforms, unsupported,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::properties;

#[derive(Debug, Deserialize, JsonSchema)]
struct Settings {
    /// The topic
    /// to write to.
    #[serde(alias = "kafka.topic", alias = "a_topic")]
    topic: String,
    /// Rows in a batch.
    #[serde(default = "hundred")]
    #[schemars(range(min = 1, max = 5000))]
    batch_size: u32,
    #[serde(default)]
    mode: Mode,
    #[serde(rename = "connection.password")]
    password: Option<Password>,
    #[serde(default)]
    ports: Vec<u16>,
    verbose: Option<bool>,
    ratio: Option<f64>,
    address: Option<IpAddr>,
    other_modes: Option<Vec<Mode>>,
}

fn hundred() -> u32 {
    100
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Mode {
    /// With a doc comment, a variant has a schema of its own.
    #[default]
    Insert,
    UpsertAll,
}

#[test]
fn values_are_trimmed_and_coerced_and_unknown_keys_are_ignored() {
    let given = properties(&[
        ("kafka.topic", " orders\r\n"),
        ("mode", "UPSERT_ALL"),
        ("connection.password", "secret"),
        ("ports", "1, 65535"),
        ("verbose", "True"),
        ("ratio", "1e-1"),
        ("address", "::1"),
        ("other.modes", ""),
        ("unknown", "x"),
    ]);
    let settings: Settings = config::parse(&given).unwrap();
    assert!(!format!("{settings:?}").contains("secret"));
    assert_eq!(
        (&*settings.topic, settings.batch_size, settings.mode),
        ("orders", 100, Mode::UpsertAll)
    );
    assert_eq!(settings.password.unwrap().expose(), "secret");
    assert_eq!(
        (settings.ports, settings.verbose, settings.ratio),
        (vec![1, 65535], Some(true), Some(0.1))
    );
    assert_eq!((settings.address, settings.other_modes), ("::1".parse().ok(), Some(Vec::new())));
}

#[test]
fn every_bad_key_is_reported_with_its_allowed_values() {
    let given = properties(&[
        ("batch.size", "0"),
        ("mode", "merge"),
        ("ports", "1,65536"),
        ("verbose", "yes"),
        ("address", "nowhere"),
    ]);
    let errors = config::parse::<Settings>(&given).unwrap_err();
    let expected = [
        ("topic", "Missing required configuration \"topic\""),
        ("batch.size", "from 1 to 5000"),
        ("mode", "insert"),
        ("ports", "from 0 to 65535"),
        ("verbose", "true or false"),
        ("address", "invalid IP address"),
    ];
    assert_eq!(errors.len(), expected.len(), "{errors:?}");
    for (error, (key, text)) in errors.iter().zip(expected) {
        assert!(
            error.key == key && error.message.contains(key) && error.message.contains(text),
            "{error:?}"
        );
    }
    // Another worker has only the definitions, and finds all but the error of the address's own parser.
    let sent = serde_json::to_string(&config::definition::<Settings>()).unwrap();
    let keys: Vec<ConfigKey> = serde_json::from_str(&sent).unwrap();
    assert_eq!(config::check(&keys, &given), errors[..5]);
}

#[test]
fn definitions_follow_the_fields_in_order() {
    use KeyType::{Boolean, Double, List, Long, Password, String};
    let keys = config::definition::<Settings>();
    let summary: Vec<_> = keys
        .iter()
        .map(|key| (&*key.name, key.kind, key.required, key.default.as_deref()))
        .collect();
    let expected = [
        ("topic", String, true, None),
        ("batch.size", Long, false, Some("100")),
        ("mode", String, false, Some("insert")),
        ("connection.password", Password, false, None),
        ("ports", List, false, Some("")),
        ("verbose", Boolean, false, None),
        ("ratio", Double, false, None),
        ("address", String, false, None),
        ("other.modes", List, false, None),
    ];
    assert_eq!(summary, expected);
    assert_eq!(keys[0].documentation, "The topic to write to.");
    assert_eq!(keys[0].aliases, ["a.topic", "kafka.topic"]);
    assert!(keys[1].aliases.is_empty());
    assert_eq!((keys[2].allowed.len(), &keys[2].allowed), (2, &keys[8].allowed));
    assert_eq!(serde_json::to_string(&Password).unwrap(), "\"PASSWORD\"");
}

#[test]
fn an_error_does_not_quote_a_password() {
    #[derive(Debug, Deserialize, JsonSchema)]
    struct Login {
        #[serde(rename = "token", deserialize_with = "reject")]
        _token: Password,
    }
    fn reject<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Password, D::Error> {
        Err(serde::de::Error::custom(String::deserialize(deserializer)?))
    }
    let errors = config::parse::<Login>(&properties(&[("token", "hunter2")])).unwrap_err();
    assert_eq!(errors[0].key, "token");
    assert!(!format!("{errors:?}").contains("hunter2"), "{errors:?}");
}

#[test]
fn flattened_structs_and_maps_receive_their_keys() {
    #[derive(Deserialize, JsonSchema)]
    struct Shared {
        poll_interval_ms: u64,
    }
    #[derive(Deserialize, JsonSchema)]
    struct Outer {
        #[serde(flatten)]
        shared: Shared,
        #[serde(flatten)]
        rest: BTreeMap<String, String>,
    }
    let outer: Outer =
        config::parse(&properties(&[("poll.interval.ms", "5"), ("tap.user_id", "7")])).unwrap();
    assert_eq!(
        (outer.shared.poll_interval_ms, outer.rest),
        (5, properties(&[("tap.user_id", "7")]))
    );
}

#[test]
fn every_built_in_class_and_key_is_documented() {
    let mut all: Vec<_> = converters()
        .iter()
        .map(|f| (f.class().to_owned(), f.documentation().len(), f.keys()))
        .collect();
    all.extend(
        transforms().iter().map(|f| (f.class().to_owned(), f.documentation().len(), f.keys())),
    );
    all.extend(
        predicates().iter().map(|f| (f.class().to_owned(), f.documentation().len(), f.keys())),
    );
    assert_eq!(all.len(), 10 + 26 + 3);
    for (class, documentation, keys) in all {
        assert!(
            documentation > 0 && keys.iter().all(|key| !key.documentation.is_empty()),
            "{class}"
        );
        assert_eq!(unsupported(&class), None);
    }
}

#[test]
fn known_classes_that_are_not_implemented_have_a_reason() {
    for (class, word) in [
        ("io.apicurio.registry.utils.converter.AvroConverter", "Avro"),
        ("io.apicurio.registry.utils.converter.ProtobufConverter", "Protobuf"),
        ("io.confluent.connect.transforms.Drop$Key", "Confluent"),
        ("io.debezium.transforms.outbox.EventRouter", "feature `sql`"),
        ("io.confluent.connect.s3.S3SinkConnector", "feature `s3`"),
        ("io.debezium.transforms.ContentBasedRouter", "Debezium"),
    ] {
        assert!(unsupported(class).unwrap().contains(word), "{class}");
    }
    assert_eq!(unsupported("com.example.AvroConverter"), None);
}

#[derive(Debug, Deserialize, JsonSchema)]
struct Composite {
    timeout: Option<Duration>,
    #[serde(default)]
    linger_ms: Duration,
    weights: BTreeMap<String, u8>,
    logins: Option<BTreeMap<String, Password>>,
    #[serde(default, deserialize_with = "one_entry")]
    own: BTreeMap<String, String>,
}

fn one_entry<'de, D: serde::Deserializer<'de>>(
    from: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    Ok([("text".to_owned(), String::deserialize(from)?)].into())
}

#[test]
fn durations_have_units_and_maps_have_a_key_for_each_entry() {
    let given =
        [("timeout", "1m 30s"), ("linger.ms", "250"), ("weights.a_b.c", " 7"), ("own", "x")];
    let parsed: Composite = config::parse(&properties(&given)).unwrap();
    assert_eq!(parsed.timeout, Some(Duration::from_secs(90)));
    assert_eq!(parsed.linger_ms, Duration::from_millis(250));
    assert_eq!(parsed.weights, [("a_b.c".to_owned(), 7)].into());
    assert!(parsed.logins.is_none() && parsed.own["text"] == "x");

    let keys = config::definition::<Composite>();
    assert_eq!(config::check(&keys, &properties(&given)), []);
    let published: Vec<config::ConfigKey> =
        serde_json::from_value(serde_json::json!(keys)).unwrap();
    let bare = properties(&[("timeout", "60")]);
    assert_eq!(config::check(&published, &bare), config::parse::<Composite>(&bare).unwrap_err());
    assert_eq!(keys[1].default.as_deref(), Some("0s"));
    assert!(keys[2].covers("weights.a") && keys[3].kind == KeyType::Password);
    for (key, value, expected) in [
        ("timeout", "30", "with a unit"),
        ("weights.a", "256", "to 255"),
        ("weights", "a=1", "weights.NAME"),
    ] {
        let errors = config::parse::<Composite>(&properties(&[(key, value)])).unwrap_err();
        assert!(errors[0].key == key && errors[0].message.contains(expected), "{errors:?}");
    }
}

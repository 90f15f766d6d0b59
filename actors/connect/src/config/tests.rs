use odeon_connect_data::Properties;
use proptest::prelude::*;

use super::connector::Direction;
use super::validation::{Review, find, review};
use super::*;
use crate::access::secrets::Secrets;
use crate::plugin::{Catalog, PluginKind};

fn properties(text: &str) -> Properties {
    odeon_model::parse_properties(text).unwrap()
}

fn worker(text: &str) -> Result<WorkerConfig, String> {
    let joined = |errors: Vec<ConfigError>| {
        errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
    };
    WorkerConfig::new(&properties(text), &[]).map_err(joined)
}

fn reviewed(worker_text: &str, text: &str) -> Review {
    let (catalog, config) =
        (Catalog::new(Vec::new()), properties(&format!("name=n\nfile=f\n{text}")));
    let plugins: Vec<_> = catalog.infos().collect();
    let connector =
        find(&plugins, PluginKind::CONNECTORS, "connector.class", &config["connector.class"])
            .unwrap();
    review(&config, connector, &plugins, &worker(worker_text).unwrap())
}

const SOURCE: &str = "connector.class=FileStreamSource\ntopic=t\n";
const SINK: &str = "connector.class=FileStreamSinkConnector\ntopics=t\n";

#[test]
fn each_bad_key_is_named_with_its_allowed_values() {
    for (base, line, key, expected) in [
        (SOURCE, "errors.tolerance=some", "errors.tolerance", "one of none, all"),
        (SOURCE, "tasks.max=0", "tasks.max", "from 1 to 1000"),
        (SOURCE, "transaction.boundary=connector", "transaction.boundary", "one of poll, interval"),
        (
            SOURCE,
            "value.converter=io.apicurio.registry.utils.converter.AvroConverter",
            "value.converter",
            "are not implemented",
        ),
        (SOURCE, "key.converter=Nothing", "key.converter", "ByteArray"),
        (
            SOURCE,
            "value.converter=JsonConverter\nvalue.converter.schemas.enable=no",
            "value.converter.schemas.enable",
            "true or false",
        ),
        (SOURCE, "transforms=a", "transforms.a.type", "RegexRouter"),
        (
            SOURCE,
            "transforms=a\ntransforms.a.type=RegexRouter\ntransforms.a.regex=x",
            "transforms.a.replacement",
            "Missing",
        ),
        (
            SOURCE,
            "transforms=a\ntransforms.a.type=Filter\ntransforms.a.predicate=p",
            "transforms.a.predicate",
            "names in predicates",
        ),
        (SOURCE, "producer.override.acks=2", "producer.override.acks", "all"),
        (
            SOURCE,
            "producer.override.sasl.jaas.config=x",
            "producer.override.sasl.jaas.config",
            "not implemented",
        ),
        (
            SOURCE,
            "topic.creation.default.partitions=0",
            "topic.creation.default.partitions",
            "or -1",
        ),
        (SINK, "topics.regex=t.*", "topics", "exactly one of"),
        (SINK, "topics=\ntopics.regex=a)(b", "topics.regex", "regular expression"),
        (SINK, "topics=odeon-connect-connect-cluster", "topics", "control topic"),
        (
            SINK,
            "errors.deadletterqueue.topic.name=t",
            "errors.deadletterqueue.topic.name",
            "its own dead letters",
        ),
        (
            SINK,
            "consumer.override.auto.offset.reset=x",
            "consumer.override.auto.offset.reset",
            "earliest, latest, none",
        ),
    ] {
        let errors = reviewed("", &format!("{base}{line}")).errors;
        let [error] = &errors[..] else { panic!("{line}: {errors:?}") };
        assert_eq!(error.key, key);
        assert!(
            error.to_string().contains(key) && error.message.contains(expected),
            "{line}: {error}"
        );
    }
}

#[test]
fn settings_without_effect_are_warnings() {
    let review = reviewed(
        "",
        &format!(
            "{SINK}tpoics=x\nvalue.converter.schemas.enable=false\nerrors.deadletterqueue.topic.name=d"
        ),
    );
    assert_eq!(review.errors, []);
    assert_eq!(
        review.warnings,
        [
            "errors.deadletterqueue.topic.name has no effect without errors.tolerance=all",
            "tpoics is not a known key and has no effect",
            "value.converter.schemas.enable has no effect unless value.converter is set too",
        ]
    );
}

#[test]
fn client_overrides_get_a_warning_if_they_are_safe_to_ignore_and_an_error_otherwise() {
    for (line, errors, warnings) in [
        ("producer.override.acks=all", 0, 0),
        ("producer.override.acks=1", 0, 1),
        ("producer.override.retries=2147483647", 0, 1),
        ("consumer.override.request.timeout.ms=30000", 0, 1),
        ("consumer.override.enable.auto.commit=false", 0, 1),
        ("admin.override.retry.backoff.ms=500", 0, 1),
        ("consumer.override.security.protocol=SSL", 1, 0),
        ("consumer.override.bootstrap.servers=other:9092", 1, 0),
        ("consumer.override.interceptor.classes=a.Decrypt", 1, 0),
        ("producer.override.partitioner.ignore.keys=true", 1, 0),
    ] {
        let review = reviewed("", &format!("{SINK}{line}"));
        assert_eq!((review.errors.len(), review.warnings.len()), (errors, warnings), "{line}");
    }
    assert_eq!(worker("producer.acks=1").unwrap().warnings().len(), 1);
}

#[test]
fn the_worker_can_forbid_client_overrides() {
    let errors = reviewed(
        "connector.client.config.override.policy=None",
        &format!("{SOURCE}producer.override.linger.ms=1"),
    )
    .errors;
    assert!(errors[0].message.contains("policy=None"), "{errors:?}");
}

#[test]
fn a_topic_is_created_by_the_first_rule_that_includes_it() {
    let rules = "topic.creation.groups=big\ntopic.creation.default.partitions=2\ntopic.creation.default.replication.factor=3\n\
                 topic.creation.big.include=big.*,huge\ntopic.creation.big.exclude=bigot\n\
                 topic.creation.big.partitions=9\ntopic.creation.big.cleanup.policy=compact";
    let Direction::Source(source) =
        reviewed("", &format!("{SOURCE}{rules}")).config.unwrap().direction
    else {
        panic!()
    };
    let created = |name| {
        source
            .topic_creation
            .topic(name)
            .map(|one| (one.partitions, one.replication_factor, one.configs.len()))
    };
    assert_eq!(["big-1", "huge"].map(created), [Some((Some(9), Some(3), 1)); 2]);
    assert_eq!(["bigot", "not-huge"].map(created), [Some((Some(2), Some(3), 0)); 2]);
}

#[test]
fn a_kafka_worker_file_is_accepted_and_its_unused_keys_are_reported() {
    let config = worker(
        "bootstrap.servers=k:9092\ngroup.id=etl\nvalue.converter=JsonConverter\nvalue.converter.schemas.enable=false\n\
         offset.storage.topic=o\noffset.storage.replication.factor=1\nconfig.storage.topic=c\n\
         config.storage.replication.factor=1\nlisteners=HTTP://:8084\nproducer.linger.ms=9\nsession.timeout.ms=1",
    )
    .unwrap();
    assert_eq!(
        (config.control_topic(), config.offsets_topic()),
        ("odeon-connect-etl".to_owned(), "o".to_owned())
    );
    assert_eq!(config.listener().map(|one| (&*one.host, one.port)), Some(("", 8084)));
    assert_eq!(
        config.warnings(),
        [
            "config.storage.topic has no effect: configurations are in the control topic",
            "session.timeout.ms is unknown or not implemented, and has no effect",
        ]
    );
    assert_eq!(worker("odeon.connect.group.id=g").unwrap().offsets_topic(), "g-offsets");
}

#[test]
fn a_security_setting_that_is_not_honoured_stops_the_start() {
    for (text, expected) in [
        (
            "rest.extension.classes=BasicAuthSecurityRestExtension",
            "rest.extension.classes is a security setting",
        ),
        ("admin.listeners=http://localhost:1", "admin.listeners is a security setting"),
        ("listeners.https.ssl.client.auth=required", "needs listeners=https://"),
        ("super.users=User:admin", "super.users is a security setting"),
        ("security.protocol=SSL\nssl.truststore.location=t.jks", "t.jks: cannot read"),
        ("security.protocol=SASL_PLAINTEXT", "GSSAPI"),
        (
            "producer.security.protocol=SSL",
            "producer.security.protocol must equal security.protocol",
        ),
        ("ssl.cipher.suites=x", "ssl.cipher.suites is a security setting"),
        ("connector.client.config.override.policy=Principal", "one of All, None"),
    ] {
        let error = worker(text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn sasl_settings_may_be_repeated_for_each_client() {
    let keys = [
        "security.protocol=SASL_SSL",
        "sasl.mechanism=SCRAM-SHA-512",
        "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=a password=b;",
    ];
    let text: String = ["", "producer.", "consumer."]
        .iter()
        .flat_map(|client| keys.map(|key| format!("{client}{key}\n")))
        .collect();
    let client = worker(&text).unwrap().client_config();
    assert_eq!(
        format!("{:?} {}", client.sasl, client.tls.is_some()),
        r#"Some(Sasl("SCRAM-SHA-512")) true"#
    );
}

#[test]
fn an_https_listener_takes_the_general_ssl_keys_only_if_it_has_none_of_its_own() {
    let keys = |text: &str| {
        let config = worker(&format!("listeners=HTTPS://:1\n{text}")).unwrap();
        config.https().unwrap().keys().cloned().collect::<Vec<_>>()
    };
    assert_eq!(keys("ssl.client.auth=none"), ["listeners.https.ssl.client.auth"]);
    assert_eq!(
        keys("security.protocol=SSL\nssl.protocol=TLS\nlisteners.https.ssl.client.auth=none"),
        ["listeners.https.ssl.client.auth"]
    );
}

#[test]
fn secrets_are_masked_by_key_inside_urls_and_after_resolution() {
    let config = properties(
        "db.password=hunter2\nurl=pg://app:in-url@db/x\njdbc=j:db?Password=in-query&a=b\nuser=app",
    );
    let secrets = Secrets::new(&config, &[], vec!["resolved".to_owned()]);
    assert_eq!(
        secrets.mask("app: hunter2, in-url, in-query, resolved é"),
        "app: [hidden], [hidden], [hidden], [hidden] é"
    );
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 64,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_password_is_never_in_a_masked_text(before in ".{0,20}", after in ".{0,20}", password in "[A-Z0-9é]{0,6}[@:][A-Z0-9é@:]{0,5}") {
        let config = Properties::from([("password".to_owned(), password.clone()), ("other".to_owned(), before.clone())]);
        let masked = Secrets::new(&config, &[], Vec::new()).mask(&format!("{before}{password}{after}"));
        prop_assert!(!masked.contains(&password), "{masked}");
    }
}

use proptest::prelude::*;

use super::*;
use crate::config::{BrokerConfig, BrokerLayers, SecurityProtocol, find_topic};
use crate::parse_properties;

const PLAIN: &str = "listeners=PLAINTEXT://:9092\n";
const SECURED: &str = "listeners=EXT://:9092,PLAINTEXT://:9094
listener.security.protocol.map=EXT:SASL_SSL,PLAINTEXT:PLAINTEXT
sasl.enabled.mechanisms=PLAIN\n";

fn security(text: &str) -> SecurityInUse {
    SecurityInUse::of(BrokerLayers::of_statics(&parse_properties(text).unwrap()))
}

fn review(node: &str, line: &str) -> Option<IgnoredSetting> {
    review_broker(&parse_properties(line).unwrap(), &security(node)).pop()
}

fn is_rejected(node: &str, line: &str) -> bool {
    let found = review(node, line);
    found.unwrap_or_else(|| panic!("{line} was not reported")).is_rejected
}

#[test]
fn honoured_settings_and_features_that_are_off_are_not_reported() {
    for line in [
        "num.partitions=3",
        "rsm.config.encryption.enabled= FALSE ",
        "create.topic.policy.class.name=",
        "odeon.connect.anything=1",
        "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector",
        "max.connections.per.ip.overrides=10.0.0.1:5,[::1]:2",
    ] {
        assert_eq!(review(PLAIN, line), None);
    }
}

#[test]
fn harmless_settings_without_effect_are_only_reported() {
    for line in [
        "num.io.threads=8",
        "share.coordinator.threads=2",
        "group.share.assignors=com.example.Assignor",
        "num.partition=3",
        "zookeeper.ssl.protocol=TLSv1.2",
        "security.protocol=SSL",
        "sasl.kerberos.kinit.cmd=/bin/kinit",
        "listener.name.plaintext.ssl.provider=x",
        "listener.name.plaintext.max.connections=5",
        "replica.selector.class=com.example.Selector",
        "group.consumer.assignors=uniform,com.example.Assignor",
        "max.connections.per.ip.overrides=example.com:5",
    ] {
        assert!(!is_rejected(PLAIN, line), "{line}");
        assert!(!is_rejected(SECURED, line), "{line}");
    }
}

#[test]
fn a_kerberos_listener_honours_its_name_rules_and_ignores_settings_for_requesting_tickets() {
    let node = format!("{SECURED}sasl.enabled.mechanisms=GSSAPI");
    let rules = "sasl.kerberos.principal.to.local.rules=RULE:[1:$1]/L";
    assert_eq!(review(&node, rules), None);
    assert!(!is_rejected(&node, "sasl.kerberos.service.name=kafka"));
    let changed = review_dynamic_broker(&parse_properties(rules).unwrap(), &security(&node));
    assert!(changed.iter().any(|setting| setting.is_rejected));
}

#[test]
fn an_unsupported_feature_is_rejected_however_it_is_spelled() {
    for line in [
        "rsm.config.encryption.enabled=True",
        "rsm.config.encryption.enabled=\\tTRUE ",
        "listener.name.plaintext.create.topic.policy.class.name=x",
        "listener.name.plaintext.authorizer.class.name=x",
        "Authorizer.Class.Name=x",
        "authorizer.class.nam=x",
        "AUTHORIZER_CLASS_NAME=x",
        "listener.security.protocol.maps=PLAINTEXT:SSL",
    ] {
        assert!(is_rejected(PLAIN, line), "{line}");
    }
}

#[test]
fn a_security_setting_without_effect_is_rejected_only_on_a_secured_node() {
    for line in [
        "ssl.client.auht=required",
        "sasl.no.such.key=1",
        "SSL.client.auth=required",
        "ssl.engine.factory.class=com.example.Engine",
        "security.providers=com.example.Provider",
        "listener.name.ext.ssl.clientauth=required",
        "listener.name.ext.plain.sasl.nonsense=1",
        "listener.name.EXT.ssl.client.auth=required",
        "listener.name.etx.ssl.client.auth=required",
        "listner.name.ext.ssl.client.auth=required",
    ] {
        assert!(is_rejected(SECURED, line), "{line}");
        assert!(!is_rejected(PLAIN, line), "{line}");
    }
}

#[test]
fn a_broker_uses_the_protocol_of_its_controllers_listener() {
    let node = "listeners=A://:1\ncontroller.listener.names=c\n\
                listener.security.protocol.map=a:plaintext, C : sasl_ssl,B:SSL";
    let expected = [("A", SecurityProtocol::Plaintext), ("C", SecurityProtocol::SaslSsl)];
    assert_eq!(security(node).listeners().collect::<Vec<_>>(), expected);
}

#[test]
fn a_report_names_the_nearest_key_and_shows_no_secret() {
    let text = |line| review(PLAIN, line).unwrap().to_string();
    assert_eq!(
        text("ssl.key.pasword=hunter2"),
        "ssl.key.pasword: unknown setting; did you mean ssl.key.password?"
    );
    assert_eq!(
        text("MIIEvQIBADANBgkqhkiG9w0BAQEFAASCBKcwggSjAgEAAoIBAQC7"),
        "[hidden]: unknown setting"
    );
}

#[test]
fn listeners_cannot_be_secured_at_run_time() {
    let review = |line| review_dynamic_broker(&parse_properties(line).unwrap(), &security(PLAIN));
    assert!(review("listener.security.protocol.map=PLAINTEXT:ssl")[0].is_rejected);
    assert!(!review("listeners=PLAINTEXT://:1")[0].is_rejected);
}

#[test]
fn a_topic_setting_is_reported_unless_it_is_off() {
    let preallocate = find_topic("preallocate").unwrap();
    assert!(review_setting(preallocate, "TRUE").is_some());
    assert_eq!(review_setting(preallocate, "false"), None);
}

#[test]
fn a_zookeeper_file_is_named_as_such() {
    let file = parse_properties("broker.id=0\nzookeeper.connect=localhost:2181").unwrap();
    let error = BrokerConfig::from_properties(&file).unwrap_err();
    assert!(error.message.contains("ZooKeeper"), "{error}");
}

proptest! {
    #[test]
    fn any_unknown_key_is_reported_once(key in "(listener\\.name\\.|ssl\\.)?[a-cé._ ]{0,30}") {
        let set = ConfigMap::from([(key, "x".to_owned())]);
        prop_assert_eq!(review_broker(&set, &security(SECURED)).len(), 1);
    }
}

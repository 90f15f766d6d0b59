//! The tables of settings in `docs/configuration.md`, from the config registry.

use odeon_model::config::{
    ConfigDef, DefaultValue, Scope, Validator, broker_configs, client_metrics_configs,
    group_configs, quota_configs, topic_configs,
};

use super::page;
use crate::{Node, NodeError};

/// Broker settings with which a node does not start. Without a value, any value is rejected.
const REJECTED: &[(&str, Option<&str>)] = &[
    ("alter.config.policy.class.name", None),
    ("authorizer.class.name", None),
    ("client.quota.callback.class", None),
    ("config.providers", None),
    ("create.topic.policy.class.name", None),
    ("remote.log.storage.system.enable", Some("true")),
];

/// Settings that are accepted and have no effect, separated by whitespace. A final `*` matches any rest.
const IGNORED: &[(Scope, &str, &str)] = &[
    (
        Scope::Broker,
        "Broker: security",
        "connection.failed.authentication.delay.ms connections.max.reauth.ms delegation.token.*
         principal.builder.class sasl.* security.providers ssl.*",
    ),
    (
        Scope::Broker,
        "Broker: other unsupported features",
        "cordoned.log.dirs errors.deadletterqueue.* follower.fetch.last.tiered.offset.enable group.share.*
         group.streams.* kafka.metrics.* log.local.retention.* log.remote.* metric.reporters metrics.* remote.*
         share.* transaction.two.phase.commit.enable",
    ),
    (
        Scope::Broker,
        "Broker: threads, queues and sockets",
        "background.threads delete.records.purgatory.purge.interval.requests early.start.listeners
         fetch.purgatory.purge.interval.requests num.io.threads num.network.threads
         producer.purgatory.purge.interval.requests queued.max.requests socket.connection.setup.*
         socket.listen.backlog.size socket.receive.buffer.bytes socket.send.buffer.bytes",
    ),
    (
        Scope::Broker,
        "Broker: replication and quotas",
        "alter.log.dirs.replication.quota.* controller.quota.* num.replica.* quota.window.* replica.fetch.*
         replica.high.watermark.checkpoint.interval.ms replica.socket.* replication.quota.*",
    ),
    (
        Scope::Broker,
        "Broker: metadata quorum",
        "controller.quorum.append.linger.ms controller.quorum.election.backoff.max.ms controller.quorum.fetch.*
         controller.quorum.request.timeout.ms controller.quorum.retry.backoff.ms controller.socket.timeout.ms
         metadata.log.max.snapshot.interval.ms metadata.log.segment.* metadata.max.*",
    ),
    (
        Scope::Broker,
        "Broker: logs and coordinators",
        "group.consumer.assignor.offload.enable group.coordinator.append.linger.ms
         group.coordinator.background.threads group.coordinator.cached.buffer.max.bytes group.coordinator.threads
         log.dir.failure.timeout.ms log.flush.start.offset.checkpoint.interval.ms log.preallocate
         offsets.load.buffer.size offsets.topic.compression.codec producer.id.expiration.check.interval.ms
         transaction.state.log.load.buffer.size",
    ),
    (
        Scope::Topic,
        "Topic",
        "errors.deadletterqueue.group.enable local.retention.* preallocate remote.*",
    ),
    (
        Scope::Group,
        "Group",
        "consumer.assignor.offload.enable errors.deadletterqueue.* share.* streams.*",
    ),
    (
        Scope::Quota,
        "Quota",
        "connection_creation_rate controller_mutation_rate request_percentage",
    ),
];

fn all() -> impl Iterator<Item = &'static ConfigDef> {
    let others = [
        topic_configs(),
        group_configs(),
        quota_configs(),
        client_metrics_configs(),
    ];
    broker_configs()
        .iter()
        .copied()
        .chain(others.into_iter().flatten())
}

fn matches(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => name == pattern,
    }
}

/// The settings that have an effect, without Kafka's internal ones.
fn effective() -> impl Iterator<Item = &'static ConfigDef> {
    all().filter(|def| {
        let of_scope = IGNORED.iter().filter(|(scope, ..)| *scope == def.scope);
        let mut patterns = of_scope.flat_map(|(.., patterns)| patterns.split_whitespace());
        let is_ignored = patterns.any(|pattern| matches(pattern, def.name));
        !def.internal && !is_ignored && !REJECTED.iter().any(|(name, _)| *name == def.name)
    })
}

fn code_list<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let names: Vec<_> = names.into_iter().map(|name| format!("`{name}`")).collect();
    names.join(", ")
}

fn default(def: &ConfigDef) -> String {
    match def.default {
        DefaultValue::Required => "required".to_owned(),
        DefaultValue::Null | DefaultValue::Text("") => "none".to_owned(),
        DefaultValue::Text(text) => format!("`{text}`"),
    }
}

/// The description, followed by the type and the allowed values.
fn description(def: &ConfigDef) -> String {
    let allowed = match def.validator {
        Validator::Range { min, max: i64::MAX } => format!(", at least {min}"),
        Validator::Range { min, max } => format!(", {min} to {max}"),
        Validator::FloatRange { min, max } => format!(", {min} to {max}"),
        Validator::OneOf(values)
        | Validator::OneOfIgnoreCase(values)
        | Validator::List { of: values, .. }
            if !values.is_empty() =>
        {
            format!(": {}", code_list(values.iter().copied()))
        }
        _ => String::new(),
    };
    format!("{} ({}{allowed})", def.doc, def.kind.name().to_lowercase())
}

/// A column that only some tables have: its title and its cell for a setting.
type Column = (&'static str, fn(&ConfigDef) -> String);

const UPDATE: Column = ("Update", |def| def.update.name().to_owned());
const INHERITED: Column = ("Broker setting", |def| {
    code_list(def.synonyms.iter().map(|synonym| synonym.name))
});
const LEVEL: Column = ("Set for", |def| match def.scope {
    Scope::Broker => format!("broker, {}", def.update.name()),
    _ => "topic".to_owned(),
});

fn table(defs: impl Iterator<Item = &'static ConfigDef>, column: Option<Column>) -> String {
    let mut header = vec!["Setting", "Default"];
    header.extend(column.map(|(title, _)| title));
    header.push("Description");
    let rows = defs.map(|def| {
        let mut row = vec![format!("`{}`", def.name), default(def)];
        row.extend(column.map(|(_, cell)| cell(def)));
        row.push(description(def));
        row
    });
    page::table(&header, rows)
}

fn rejected() -> String {
    let line = |(name, value): &(&str, Option<&str>)| match value {
        Some(value) => format!("- `{name}={value}`\n"),
        None => format!("- `{name}`\n"),
    };
    REJECTED.iter().map(line).collect()
}

fn ignored() -> String {
    let rows = IGNORED.iter().map(|(_, area, patterns)| {
        vec![(*area).to_owned(), code_list(patterns.split_whitespace())]
    });
    page::table(&["Area", "Settings"], rows)
}

#[test]
fn the_settings_reference_is_current() {
    let is_own = |def: &&ConfigDef| def.name.starts_with("odeon.");
    let kafkas = |scope| effective().filter(move |def| def.scope == scope && !is_own(def));
    let sections = [
        (
            "odeon-settings",
            table(effective().filter(is_own), Some(LEVEL)),
        ),
        (
            "topic-settings",
            table(kafkas(Scope::Topic), Some(INHERITED)),
        ),
        (
            "broker-settings",
            table(kafkas(Scope::Broker), Some(UPDATE)),
        ),
        (
            "group-settings",
            table(kafkas(Scope::Group), Some(INHERITED)),
        ),
        ("quota-settings", table(kafkas(Scope::Quota), None)),
        (
            "client-metrics-settings",
            table(kafkas(Scope::ClientMetrics), None),
        ),
        ("rejected-settings", rejected()),
        ("ignored-settings", ignored()),
    ];
    page::assert_current("docs/configuration.md", &sections);
}

#[test]
fn every_ignored_setting_exists() {
    for (scope, _, patterns) in IGNORED {
        for pattern in patterns.split_whitespace() {
            let exists = all().any(|def| def.scope == *scope && matches(pattern, def.name));
            assert!(exists, "no {scope:?} setting matches {pattern}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_does_not_start_with_a_rejected_setting() {
    for (name, value) in REJECTED {
        let builder = Node::builder().set(name, value.unwrap_or("com.example.Plugin"));
        match builder.start().await.err() {
            Some(NodeError::Unsupported(message)) => assert!(message.contains(name), "{message}"),
            other => panic!("{name} was not rejected as unsupported: {other:?}"),
        }
    }
}

//! The tables of settings in `docs/configuration.md`, from the config registry.

use std::collections::BTreeMap;

use odeon_model::config::{
    ConfigDef, ConfigType, DefaultValue, Scope, Support, Validator, all_configs, is_always_checked,
    support,
};

use super::page;
use crate::{Node, NodeError};

/// Broker settings with which a node never starts. Without a value, any value is rejected.
fn always_rejected() -> impl Iterator<Item = (&'static str, Option<&'static str>)> {
    all_configs()
        .filter(|def| is_always_checked(def) && support(def) != Support::Honoured)
        .map(|def| (def.name, (def.kind == ConfigType::Boolean).then_some("true")))
}

/// The settings of Kafka's authorizer. The registry marks them as internal, because DescribeConfigs omits them.
const OF_AUTHORIZER: [&str; 2] = ["allow.everyone.if.no.acl.found", "super.users"];

/// The settings that have an effect, without Kafka's internal ones.
fn effective() -> impl Iterator<Item = &'static ConfigDef> {
    let is_public = |def: &&ConfigDef| !def.internal || OF_AUTHORIZER.contains(&def.name);
    all_configs().filter(is_public).filter(|def| support(def) == Support::Honoured)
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
const INHERITED: Column =
    ("Broker setting", |def| code_list(def.synonyms.iter().map(|synonym| synonym.name)));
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
    let line = |(name, value): (&str, Option<&str>)| match value {
        Some(value) => format!("- `{name}={value}`\n"),
        None => format!("- `{name}`\n"),
    };
    always_rejected().map(line).collect()
}

fn ignored() -> String {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for def in all_configs().filter(|def| !def.internal) {
        let (status, reason) = match support(def) {
            Support::NotApplicable(reason) => ("not applicable", reason),
            Support::Unsupported(reason) => ("unsupported", reason),
            _ => continue,
        };
        let scope = format!("{:?}", def.scope).to_lowercase();
        groups.entry((scope, status, reason)).or_default().push(def.name);
    }
    let rows = groups.into_iter().map(|((scope, status, reason), names)| {
        vec![scope, status.to_owned(), reason.to_owned(), code_list(names)]
    });
    page::table(&["Set for", "Status", "Reason", "Settings"], rows)
}

#[test]
fn the_settings_reference_is_current() {
    let is_own = |def: &&ConfigDef| def.name.starts_with("odeon.") || def.name.starts_with("rsm.");
    let kafkas = |scope| effective().filter(move |def| def.scope == scope && !is_own(def));
    let sections = [
        ("odeon-settings", table(effective().filter(is_own), Some(LEVEL))),
        ("topic-settings", table(kafkas(Scope::Topic), Some(INHERITED))),
        ("broker-settings", table(kafkas(Scope::Broker), Some(UPDATE))),
        ("group-settings", table(kafkas(Scope::Group), Some(INHERITED))),
        ("quota-settings", table(kafkas(Scope::Quota), None)),
        ("client-metrics-settings", table(kafkas(Scope::ClientMetrics), None)),
        ("rejected-settings", rejected()),
        ("ignored-settings", ignored()),
    ];
    page::assert_current("docs/configuration.md", &sections);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_does_not_start_with_a_rejected_setting() {
    for (name, value) in always_rejected() {
        let builder = Node::builder().set(name, value.unwrap_or("com.example.Plugin"));
        match builder.start().await.err() {
            Some(NodeError::Unsupported(message)) => assert!(message.contains(name), "{message}"),
            other => panic!("{name} was not rejected as unsupported: {other:?}"),
        }
    }
}

//! `kafka-configs` for topics, brokers, log levels and groups.

use odeon_client::{Admin, Client, ClientError, ConfigChange, ConfigResource, ErrorCode};
use odeon_model::config::ConfigMap;
use odeon_protocol::messages::describe_configs_request::DescribeConfigsResource;
use odeon_protocol::messages::{DescribeConfigsRequest, ListConfigResourcesRequest};

use super::Kind;
use crate::cli::Failure;
use crate::cli::scripts::connection::call;
use crate::cli::scripts::error::check;
use crate::cli::scripts::java;
use crate::cli::scripts::print::{join, line};

// The resource types of the protocol.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const GROUP: i8 = 32;

fn source_name(code: i8) -> &'static str {
    match code {
        1 => "DYNAMIC_TOPIC_CONFIG",
        2 => "DYNAMIC_BROKER_CONFIG",
        3 => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        4 => "STATIC_BROKER_CONFIG",
        5 => "DEFAULT_CONFIG",
        6 => "DYNAMIC_BROKER_LOGGER_CONFIG",
        8 => "DYNAMIC_GROUP_CONFIG",
        _ => "UNKNOWN",
    }
}

fn resource(kind: Kind, name: &str) -> Result<ConfigResource, Failure> {
    match (kind, name, name.parse()) {
        (Kind::Brokers, "", _) => Ok(ConfigResource::BrokerDefaults),
        (_, "", _) => Err(Failure::new(format!("a {} needs a name", kind.singular()))),
        (Kind::Topics, ..) => Ok(ConfigResource::Topic(name.to_owned())),
        (Kind::Groups, ..) => Ok(ConfigResource::Group(name.to_owned())),
        (Kind::Brokers, _, Ok(id)) => Ok(ConfigResource::Broker(id)),
        (Kind::BrokerLoggers, _, Ok(id)) => Ok(ConfigResource::BrokerLogger(id)),
        _ => Err(Failure::new(format!("'{name}' is not a broker id"))),
    }
}

pub(super) async fn alter(
    admin: &Admin,
    kind: Kind,
    name: &str,
    added: ConfigMap,
    deleted: &[&str],
) -> Result<(), Failure> {
    let mut changes: Vec<_> =
        deleted.iter().map(|key| ConfigChange::Unset((*key).to_owned())).collect();
    changes.extend(added.into_iter().map(|(key, value)| ConfigChange::Set(key, value)));
    Ok(admin.alter_configs(&resource(kind, name)?, &changes).await?)
}

pub(super) async fn describe(
    client: &Client,
    kind: Kind,
    name: Option<&str>,
    all: bool,
) -> Result<(), Failure> {
    let Some(name) = name else {
        for name in names(client, kind).await? {
            print(client, kind, &name, all).await?;
        }
        return Ok(());
    };
    resource(kind, name)?;
    if all || names(client, kind).await?.iter().any(|known| known == name) {
        return print(client, kind, name, all).await;
    }
    line(&format!(
        "The {} '{name}' doesn't exist and doesn't have dynamic config.",
        kind.singular()
    ))
}

async fn names(client: &Client, kind: Kind) -> Result<Vec<String>, ClientError> {
    let mut names: Vec<String> = Vec::new();
    if kind == Kind::Topics {
        names.extend(
            client.admin().cluster().await?.topics().iter().map(|topic| topic.name.to_string()),
        );
        java::sort_as_map(&mut names, java::DEFAULT_CAPACITY, |name| java::hash(name));
    } else if kind == Kind::Groups {
        let request =
            ListConfigResourcesRequest { resource_types: vec![GROUP], ..Default::default() };
        let configured = call(client, None, i16::MAX, &request).await?;
        if configured.error_code != ErrorCode::ClusterAuthorizationFailed.code() {
            check("list the groups with configs", configured.error_code, None)?;
        }
        names.extend(configured.config_resources.into_iter().map(|one| one.resource_name));
        names.extend(client.admin().list_groups().await?.into_iter().map(|group| group.group_id));
        names.sort();
        names.dedup();
    } else {
        names.extend(client.cluster().brokers.keys().map(ToString::to_string));
        names.extend((kind == Kind::Brokers).then(String::new));
    }
    Ok(names)
}

async fn print(client: &Client, kind: Kind, name: &str, all: bool) -> Result<(), Failure> {
    let (resource_type, broker, own_source) = match resource(kind, name)? {
        ConfigResource::Topic(_) => (TOPIC, None, "DYNAMIC_TOPIC_CONFIG"),
        ConfigResource::Group(_) => (GROUP, None, "DYNAMIC_GROUP_CONFIG"),
        ConfigResource::Broker(id) => (BROKER, Some(id), "DYNAMIC_BROKER_CONFIG"),
        ConfigResource::BrokerLogger(id) => {
            (BROKER_LOGGER, Some(id), "DYNAMIC_BROKER_LOGGER_CONFIG")
        }
        _ => (BROKER, None, "DYNAMIC_DEFAULT_BROKER_CONFIG"),
    };
    let (scope, kind) = (if all { "All" } else { "Dynamic" }, kind.singular());
    line(&match name {
        "" => format!("Default configs for {kind}s in the cluster are:"),
        _ => format!("{scope} configs for {kind} {name} are:"),
    })?;
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type,
            resource_name: name.to_owned(),
            configuration_keys: None,
            ..Default::default()
        }],
        include_synonyms: true,
        ..Default::default()
    };
    let pair =
        |key: &str, value: &Option<String>| format!("{key}={}", value.as_deref().unwrap_or("null"));
    for mut result in call(client, broker, i16::MAX, &request).await?.results {
        check(&format!("describe {kind} '{name}'"), result.error_code, result.error_message)?;
        result.configs.retain(|config| all || source_name(config.config_source) == own_source);
        result.configs.sort_by(|a, b| a.name.cmp(&b.name));
        for config in result.configs {
            let synonyms = config.synonyms.iter();
            let synonyms = synonyms
                .map(|one| format!("{}:{}", source_name(one.source), pair(&one.name, &one.value)));
            let (own, synonyms) = (pair(&config.name, &config.value), join(synonyms, ", "));
            line(&format!("  {own} sensitive={} synonyms={{{synonyms}}}", config.is_sensitive))?;
        }
    }
    Ok(())
}

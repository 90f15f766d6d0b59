//! Describes and changes the configuration of topics, groups and brokers, and log levels.
//!
//! Changes are incremental: properties that a change does not name keep their values.

use futures_util::future::BoxFuture;
use odeon_model::{ErrorCode, NodeId};
use odeon_protocol::messages::describe_configs_request::DescribeConfigsResource;
use odeon_protocol::messages::describe_configs_response::DescribeConfigsResult;
use odeon_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use odeon_protocol::messages::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};

use super::{Admin, Results, fail_missing_topics};
use crate::ClientError;
use crate::error::{check, first_result};

// The resource types of the protocol.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
pub(super) const GROUP: i8 = 32;

/// Keeps responses small when many topics are described.
const TOPICS_PER_REQUEST: usize = 1000;

/// A configuration property as reported by the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigEntry {
    /// The property name.
    pub name: String,
    /// The value, or `None` if it is sensitive or unset.
    pub value: Option<String>,
    /// Whether the property is set on the resource itself rather than inherited.
    pub is_set: bool,
    /// Whether the value is sensitive, so that the broker never returns it.
    pub is_sensitive: bool,
    /// The property's documentation, if the broker provides it.
    pub documentation: Option<String>,
}

/// A change to one configuration property (Kafka's `AlterConfigOp`).
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// # client.topic("orders", true).await?;
/// use odeon_client::ConfigChange;
///
/// let admin = client.admin();
/// let day = ConfigChange::Set("retention.ms".to_owned(), "86400000".to_owned());
/// admin.alter_topic_configs("orders", &[day]).await?;
/// let configs = admin.topic_configs("orders").await?;
/// let retention = configs.iter().find(|config| config.name == "retention.ms");
/// assert_eq!(retention.unwrap().value.as_deref(), Some("86400000"));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigChange {
    /// Sets the property to a value.
    Set(String, String),
    /// Resets the property to its default.
    Unset(String),
    /// Appends entries to a list property.
    Append(String, String),
    /// Removes entries from a list property.
    Subtract(String, String),
}

impl ConfigChange {
    fn entry(&self) -> AlterableConfig {
        let (name, config_operation, value) = match self {
            Self::Set(name, value) => (name, 0, Some(value)),
            Self::Unset(name) => (name, 1, None),
            Self::Append(name, value) => (name, 2, Some(value)),
            Self::Subtract(name, value) => (name, 3, Some(value)),
        };
        AlterableConfig {
            name: name.clone(),
            config_operation,
            value: value.cloned(),
            ..Default::default()
        }
    }
}

/// A resource that has configuration properties.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigResource {
    /// A topic.
    Topic(String),
    /// One broker.
    Broker(NodeId),
    /// The dynamic defaults of all brokers.
    BrokerDefaults,
    /// The log levels of a broker, by logger name. Changes last until the broker restarts.
    BrokerLogger(NodeId),
    /// A group, which need not exist yet.
    Group(String),
}

impl ConfigResource {
    fn type_and_name(&self) -> (i8, String) {
        match self {
            Self::Topic(name) => (TOPIC, name.clone()),
            Self::Group(id) => (GROUP, id.clone()),
            Self::Broker(id) => (BROKER, id.to_string()),
            Self::BrokerDefaults => (BROKER, String::new()),
            Self::BrokerLogger(id) => (BROKER_LOGGER, id.to_string()),
        }
    }

    /// The broker that must receive the requests.
    fn broker(&self) -> Option<NodeId> {
        match self {
            Self::Broker(id) | Self::BrokerLogger(id) => Some(*id),
            Self::Topic(_) | Self::Group(_) | Self::BrokerDefaults => None,
        }
    }

    fn subject(&self) -> String {
        match self {
            Self::Topic(name) => format!("the configs of topic '{name}'"),
            Self::Group(id) => format!("the configs of group '{id}'"),
            Self::Broker(id) => format!("the configs of broker {id}"),
            Self::BrokerDefaults => "the default configs of all brokers".to_owned(),
            Self::BrokerLogger(id) => format!("the log levels of broker {id}"),
        }
    }
}

/// Where the value of a property comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigSource {
    /// It is set on the topic.
    Topic,
    /// It was set for the broker at run time.
    Broker,
    /// It was set for all brokers at run time.
    Cluster,
    /// It is in the configuration that the broker started with.
    Static,
    /// It is the built-in default.
    Default,
    /// It is a log level.
    Logger,
    /// The broker reported another source.
    Unknown,
    /// It is set on the group.
    Group,
}

impl ConfigSource {
    const fn from_code(code: i8) -> Self {
        match code {
            1 => Self::Topic,
            2 => Self::Broker,
            3 => Self::Cluster,
            4 => Self::Static,
            5 => Self::Default,
            6 => Self::Logger,
            8 => Self::Group,
            _ => Self::Unknown,
        }
    }

    /// Returns the variant's name in lower case.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Topic => "topic",
            Self::Broker => "broker",
            Self::Cluster => "cluster",
            Self::Static => "static",
            Self::Default => "default",
            Self::Logger => "logger",
            Self::Group => "group",
            Self::Unknown => "unknown",
        }
    }
}

/// A configuration property with its source, as returned by [`Admin::describe_configs`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigDetails {
    /// The property name.
    pub name: String,
    /// The value, or `None` if it is sensitive or unset.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: ConfigSource,
    /// The value of the next source, which applies if this one is unset. `None` if the broker reports none under
    /// another source.
    pub inherited_value: Option<String>,
    /// Whether the property cannot be changed at run time.
    pub is_read_only: bool,
    /// Whether the value is sensitive, so that the broker never returns it.
    pub is_sensitive: bool,
    /// The property's documentation, if the broker provides it.
    pub documentation: Option<String>,
}

fn details(
    subject: &str,
    result: DescribeConfigsResult,
) -> Result<Vec<ConfigDetails>, ClientError> {
    let what = || format!("describe {subject}");
    check(what, result.error_code, result.error_message.as_ref())?;
    let mut entries = Vec::with_capacity(result.configs.len());
    for config in result.configs {
        let source = config.config_source;
        let inherited = config.synonyms.into_iter().find(|one| one.source != source);
        entries.push(ConfigDetails {
            name: config.name,
            value: config.value,
            source: ConfigSource::from_code(source),
            inherited_value: inherited.and_then(|one| one.value),
            is_read_only: config.read_only,
            is_sensitive: config.is_sensitive,
            documentation: config.documentation,
        });
    }
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(entries)
}

impl Admin {
    /// Returns all configuration properties of a topic, sorted by name.
    ///
    /// # Errors
    /// The cluster rejects the request or does not respond.
    pub async fn topic_configs(&self, topic: &str) -> Result<Vec<ConfigEntry>, ClientError> {
        let mut entries = Vec::new();
        for (_, configs) in self.topics_configs(&[topic], &[]).await? {
            entries.extend(configs?.into_iter().map(|config| ConfigEntry {
                name: config.name,
                value: config.value,
                is_set: config.source == ConfigSource::Topic,
                is_sensitive: config.is_sensitive,
                documentation: config.documentation,
            }));
        }
        Ok(entries)
    }

    /// Returns the properties named in `keys`, or all if it is empty, of many topics. Documentation and inherited
    /// values are left out. Each topic has its own result.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn topics_configs(
        &self,
        topics: &[&str],
        keys: &[&str],
    ) -> Result<Results<Vec<ConfigDetails>>, ClientError> {
        let mut results = self.describe_many(ConfigResource::Topic, topics, keys).await?;
        let requested = topics.iter().copied().collect();
        fail_missing_topics("describe the configs of", requested, &mut results);
        Ok(results)
    }

    #[inline(never)]
    pub(super) fn describe_many<'a>(
        &'a self,
        resource: fn(String) -> ConfigResource,
        names: &'a [&'a str],
        keys: &'a [&'a str],
    ) -> BoxFuture<'a, Result<Results<Vec<ConfigDetails>>, ClientError>> {
        Box::pin(async move {
            let keys: Vec<String> = keys.iter().map(|key| (*key).to_owned()).collect();
            let mut results = Vec::with_capacity(names.len());
            for chunk in names.chunks(TOPICS_PER_REQUEST) {
                let mut request = DescribeConfigsRequest::default();
                for name in chunk {
                    let (resource_type, resource_name) =
                        resource((*name).to_owned()).type_and_name();
                    request.resources.push(DescribeConfigsResource {
                        resource_type,
                        resource_name,
                        configuration_keys: (!keys.is_empty()).then(|| keys.clone()),
                        ..Default::default()
                    });
                }
                for result in self.client.call_any(&request).await?.results {
                    let name = result.resource_name.clone();
                    let subject = resource(name.clone()).subject();
                    results.push((name, details(&subject, result)));
                }
            }
            Ok(results)
        })
    }

    /// Returns all properties of a resource with their sources and documentation, sorted by name.
    ///
    /// # Errors
    /// The cluster rejects the request or does not respond, or the resource is a broker that is down.
    pub async fn describe_configs(
        &self,
        resource: &ConfigResource,
    ) -> Result<Vec<ConfigDetails>, ClientError> {
        let (resource_type, resource_name) = resource.type_and_name();
        let request = |version: i16| DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type,
                resource_name: resource_name.clone(),
                configuration_keys: None,
                ..Default::default()
            }],
            include_synonyms: version >= 1,
            include_documentation: version >= 3,
            ..Default::default()
        };
        let response = match resource.broker() {
            Some(broker) => self.ask_broker(broker, request).await?,
            None => self.ask(request).await?,
        };
        let subject = resource.subject();
        let missing = || ClientError::no_result(format!("describe {subject}"));
        let result = response.results.into_iter().next().ok_or_else(missing)?;
        details(&subject, result)
    }

    /// Changes a topic's configuration atomically: either all changes apply or none does.
    ///
    /// # Errors
    /// The cluster rejects the request or does not respond.
    pub async fn alter_topic_configs(
        &self,
        topic: &str,
        changes: &[ConfigChange],
    ) -> Result<(), ClientError> {
        let topic = ConfigResource::Topic(topic.to_owned());
        self.alter_configs(&topic, changes).await
    }

    /// Changes the configuration of a resource atomically: either all changes apply or none does. Odeon, unlike Kafka,
    /// also accepts changes to the configs of a broker that is down.
    ///
    /// # Errors
    /// The cluster rejects the request or does not respond.
    pub async fn alter_configs(
        &self,
        resource: &ConfigResource,
        changes: &[ConfigChange],
    ) -> Result<(), ClientError> {
        let (resource_type, resource_name) = resource.type_and_name();
        let request = IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type,
                resource_name,
                configs: changes.iter().map(ConfigChange::entry).collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let direct = match resource.broker() {
            Some(broker) => match self.ask_broker(broker, |_| request.clone()).await {
                Err(error) if error.is_unheard() && resource_type == BROKER => None,
                response => Some(response?),
            },
            None => None,
        };
        // A broker forwards the change to the controller, which may be failing over.
        let is_final = |response: &IncrementalAlterConfigsResponse| {
            let code = response.responses.first().map_or(0, |one| one.error_code);
            resource_type == BROKER_LOGGER || code != ErrorCode::NotController.code()
        };
        let response = match direct.filter(is_final) {
            Some(response) => response,
            None => {
                self.ask_controller::<IncrementalAlterConfigsRequest>(
                    |_| request.clone(),
                    |response| response.responses.first().map_or(0, |one| one.error_code),
                )
                .await?
            }
        };
        let what = || format!("change {}", resource.subject());
        let result = first_result(what, response.responses)?;
        check(what, result.error_code, result.error_message.as_ref())
    }
}

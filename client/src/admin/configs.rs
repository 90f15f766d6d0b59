//! Configs of topics.

use odeon_protocol::messages::describe_configs_request::DescribeConfigsResource;
use odeon_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use odeon_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};

use super::Admin;
use crate::ClientError;
use crate::error::check;

/// A topic, as the kind of a resource.
const TOPIC: i8 = 2;
/// A value that is set on the topic itself, as the source of a config.
const SET_ON_TOPIC: i8 = 1;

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

impl Admin {
    /// Returns all configuration properties of a topic, sorted by name.
    ///
    /// # Errors
    /// The cluster rejects the request or does not respond.
    pub async fn topic_configs(&self, topic: &str) -> Result<Vec<ConfigEntry>, ClientError> {
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: TOPIC,
                resource_name: topic.to_owned(),
                configuration_keys: None,
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self.client.call_any(&request).await?;
        let mut entries = Vec::new();
        for result in response.results {
            let what = || format!("describe the configs of topic '{topic}'");
            check(what, result.error_code, result.error_message.as_ref())?;
            entries.extend(result.configs.into_iter().map(|config| ConfigEntry {
                name: config.name,
                value: config.value,
                is_set: config.config_source == SET_ON_TOPIC,
                is_sensitive: config.is_sensitive,
                documentation: config.documentation,
            }));
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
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
        let request = IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: TOPIC,
                resource_name: topic.to_owned(),
                configs: changes.iter().map(ConfigChange::entry).collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self
            .ask_controller::<IncrementalAlterConfigsRequest>(
                |_| request.clone(),
                |answer| answer.responses.first().map_or(0, |one| one.error_code),
            )
            .await?;
        for result in response.responses {
            let what = || format!("change the configs of topic '{topic}'");
            check(what, result.error_code, result.error_message.as_ref())?;
        }
        Ok(())
    }
}

//! Decides IncrementalAlterConfigs and AlterConfigs. Kafka: `ConfigurationControlManager`.
//!
//! A resource's resulting configs are validated as a whole before any record is written, so its change is atomic.
//! Configs without effect are reported, or rejected if they concern security.

use std::collections::HashSet;

use odeon_metadata::{ConfigResource, ConfigResourceType, MetadataImage};
use odeon_model::config::{
    BrokerLayers, ConfigDef, ConfigMap, IgnoredSetting, REMOTE_OWNER, SecurityInUse,
    SecurityProtocol, apply_incremental, find_broker_or_listener, find_client_metrics, find_group,
    find_topic, review_dynamic_broker, review_setting, validate_dynamic_broker, validate_group,
    validate_topic,
};
use odeon_model::{ErrorCode, mirror};
use odeon_schema::metadata::ConfigRecord;

use super::limits::is_exempt_config;
use super::topics::require_topic;
use super::{Decisions, Draft, min_insync, mirroring, queues};
use crate::client_metrics::Subscription;
use crate::controller::message::{AlterConfigs, ConfigAlteration, ConfigResult, Refusal};

const MAX_NAME_BYTES: usize = 249;
/// The maximum number of keys that a resource can have, and that one request can change on it.
const MAX_KEYS: usize = 1_000;
const MAX_VALUE_BYTES: usize = odeon_model::config::MAX_VALUE_BYTES;

impl Decisions {
    /// Changes configs. Each resource succeeds or fails independently.
    pub(in crate::controller) fn alter_configs(
        &self,
        draft: &mut Draft,
        request: AlterConfigs,
    ) -> Vec<ConfigResult> {
        let mut seen = HashSet::new();
        let twice: HashSet<ConfigResource> = request
            .resources
            .iter()
            .filter(|alteration| !seen.insert(&alteration.resource))
            .map(|alteration| alteration.resource.clone())
            .collect();
        let mut results = Vec::with_capacity(request.resources.len());
        for alteration in request.resources {
            let outcome = if twice.contains(&alteration.resource) {
                let message = "The resource is named more than once.";
                Err(Refusal::new(ErrorCode::InvalidRequest, message))
            } else {
                let proposed = self.proposed(&draft.image, &alteration, request.replace_all);
                proposed
                    .and_then(|proposed| check_limits(&draft.image, &alteration.resource, proposed))
            };
            let (error, message) = match outcome {
                Ok(proposed) => {
                    if !request.validate_only {
                        let before = draft.image.clone();
                        write(draft, &alteration.resource, &proposed);
                        self.follow_min_insync(draft, &before, &alteration.resource);
                        self.follow_unclean(draft, &before, &alteration.resource);
                    }
                    (ErrorCode::None, None)
                }
                Err(refusal) => (refusal.code, refusal.message),
            };
            results.push(ConfigResult { resource: alteration.resource, error, message });
        }
        results
    }

    /// Computes and validates the configs that the resource would have after the change.
    fn proposed(
        &self,
        image: &MetadataImage,
        alteration: &ConfigAlteration,
        replace_all: bool,
    ) -> Result<ConfigMap, Refusal> {
        let resource = &alteration.resource;
        if mirroring::names::is_list(resource) && !replace_all {
            return mirroring::names::altered(image, alteration);
        }
        check_resource(image, resource)?;
        if alteration.operations.len() > MAX_KEYS {
            let message = format!("A request can change at most {MAX_KEYS} configs");
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        let mut names = HashSet::new();
        if !alteration.operations.iter().all(|operation| names.insert(&operation.name)) {
            let message = "A config is named more than once";
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        let existing = image.config_map(resource);
        let mut proposed = existing.clone();
        proposed.retain(|name, _| !replace_all || name.starts_with(mirror::PREFIX));
        for operation in &alteration.operations {
            let name = &operation.name;
            if name.len() > MAX_NAME_BYTES {
                let message = format!("The name of a config exceeds {MAX_NAME_BYTES} bytes");
                return Err(Refusal::new(ErrorCode::InvalidConfig, message));
            }
            let altered = apply_incremental(
                operation.op,
                name,
                definition(resource.kind, name),
                existing.get(name).map(String::as_str),
                operation.value.as_deref(),
            );
            let altered = altered.map_err(|error| Refusal::new(error.code, error.message))?;
            match self.alter_node_list(operation, existing.get(name), altered)? {
                Some(value) => proposed.insert(name.clone(), value),
                None => proposed.remove(name),
            };
        }
        check_size(&proposed)?;
        self.validate(image, resource, &existing, &proposed)?;
        mirroring::check(image, resource, &existing, &proposed)?;
        queues::check(image, resource, &proposed)?;
        self.review_configs(image, resource, &existing, &proposed)?;
        if resource.kind == ConfigResourceType::Topic {
            crate::internal_topics::check_configs(&resource.name, Some(&existing), &proposed)?;
            let topic_id = image.topic(&resource.name).map(|topic| topic.id);
            self.assign_owner(image, topic_id, existing.get(REMOTE_OWNER).cloned(), &mut proposed)?;
        }
        min_insync::check(image, resource, &proposed)?;
        if let Some(policy) = &self.settings.alter_config_policy {
            policy
                .check(resource, &proposed)
                .map_err(|reason| Refusal::new(ErrorCode::PolicyViolation, reason))?;
        }
        Ok(proposed)
    }

    fn validate(
        &self,
        image: &MetadataImage,
        resource: &ConfigResource,
        existing: &ConfigMap,
        proposed: &ConfigMap,
    ) -> Result<(), Refusal> {
        let outcome = self.with_layers(image, |layers| match resource.kind {
            ConfigResourceType::Topic => validate_topic(existing, proposed, layers),
            ConfigResourceType::Group => validate_group(proposed, layers),
            ConfigResourceType::ClientMetrics => Subscription::new(proposed).map(drop),
            _ => validate_dynamic_broker(proposed, !resource.name.is_empty()),
        });
        outcome.map_err(|error| Refusal::new(error.code, error.message))
    }

    /// Checks the keys that differ between `existing` and `proposed`, so that a value that is already stored never
    /// blocks another change.
    pub(super) fn review_configs(
        &self,
        image: &MetadataImage,
        resource: &ConfigResource,
        existing: &ConfigMap,
        proposed: &ConfigMap,
    ) -> Result<(), Refusal> {
        let mut changed = proposed.clone();
        changed.retain(|key, text| existing.get(key) != Some(text));
        let each = |find: fn(&str) -> _| -> Vec<IgnoredSetting> {
            let changed = changed.iter();
            changed.filter_map(|(key, text)| review_setting(find(key)?, text)).collect()
        };
        let ignored = match resource.kind {
            ConfigResourceType::Topic => each(find_topic),
            ConfigResourceType::Group => each(find_group),
            ConfigResourceType::Broker => review_dynamic_broker(&changed, &self.security(image)),
            _ => Vec::new(),
        };
        if let Some(rejected) = ignored.iter().find(|setting| setting.is_rejected) {
            let message = format!("This config would not be honoured: {rejected}");
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        if !ignored.is_empty() {
            let settings: Vec<_> = ignored.iter().map(ToString::to_string).collect();
            tracing::warn!(
                kind = ?resource.kind,
                name = &*resource.name,
                "a request sets configs that have no effect: {}",
                settings.join("; ")
            );
        }
        Ok(())
    }

    /// The security features of this controller, with the listeners of all brokers.
    fn security(&self, image: &MetadataImage) -> SecurityInUse {
        let mut security = SecurityInUse::of(BrokerLayers::of_statics(&self.settings.properties));
        for endpoint in image.brokers().flat_map(|broker| &broker.endpoints) {
            let mut protocols = SecurityProtocol::ALL.into_iter();
            if let Some(protocol) = protocols.find(|one| one.code() == endpoint.security_protocol) {
                security.add_listener(&endpoint.name, protocol);
            }
        }
        security
    }
}

fn check_limits(
    image: &MetadataImage,
    resource: &ConfigResource,
    proposed: ConfigMap,
) -> Result<ConfigMap, Refusal> {
    if !is_exempt_config(image, resource, &proposed) {
        let mut trial = Draft::new(image);
        write(&mut trial, resource, &proposed);
        crate::limits::check_change(image, &trial.image)?;
    }
    Ok(proposed)
}

fn definition(kind: ConfigResourceType, name: &str) -> Option<&'static ConfigDef> {
    match kind {
        ConfigResourceType::Topic => find_topic(name),
        ConfigResourceType::Group => find_group(name),
        ConfigResourceType::ClientMetrics => find_client_metrics(name),
        _ => find_broker_or_listener(name),
    }
}

/// Rejects resources that do not exist, or whose configs are not stored in the metadata log.
fn check_resource(image: &MetadataImage, resource: &ConfigResource) -> Result<(), Refusal> {
    let invalid = |message: String| Err(Refusal::new(ErrorCode::InvalidRequest, message));
    let name = &resource.name;
    match resource.kind {
        ConfigResourceType::Topic => require_topic(image, resource),
        ConfigResourceType::Broker if name.is_empty() => Ok(()),
        ConfigResourceType::Broker => match name.parse::<i32>() {
            Err(_) => invalid(format!("'{name}' is not a valid broker id")),
            Ok(id) if image.broker(id).is_none() => {
                let message = format!("Broker {id} is not registered");
                Err(Refusal::new(ErrorCode::BrokerIdNotRegistered, message))
            }
            // "007" would be a second resource for broker 7.
            Ok(id) if id.to_string() != **name => {
                invalid(format!("'{name}' is not a valid broker id"))
            }
            Ok(_) => Ok(()),
        },
        ConfigResourceType::Group if name.is_empty() => invalid(
            "The group name must not be empty: groups have no default config resource.".to_owned(),
        ),
        ConfigResourceType::ClientMetrics if name.is_empty() => {
            invalid("The subscription's name cannot be empty".to_owned())
        }
        ConfigResourceType::Group | ConfigResourceType::ClientMetrics
            if name.len() > MAX_VALUE_BYTES =>
        {
            invalid("The name is too long".to_owned())
        }
        ConfigResourceType::Group | ConfigResourceType::ClientMetrics => Ok(()),
        ConfigResourceType::BrokerLogger => invalid(
            "Loggers must be changed on their broker, not through the controller".to_owned(),
        ),
    }
}

/// Limits the size of a resource's configs, and therefore of their records.
pub(super) fn check_size(configs: &ConfigMap) -> Result<(), Refusal> {
    let invalid = |message: String| Err(Refusal::new(ErrorCode::InvalidConfig, message));
    if configs.len() > MAX_KEYS {
        return invalid(format!("A resource can have at most {MAX_KEYS} configs"));
    }
    if let Some((name, _)) = configs.iter().find(|(_, value)| value.len() > MAX_VALUE_BYTES) {
        return invalid(format!("The value of {name} exceeds {MAX_VALUE_BYTES} bytes"));
    }
    Ok(())
}

/// Writes a record for each key whose current and proposed values differ.
fn write(draft: &mut Draft, resource: &ConfigResource, proposed: &ConfigMap) {
    if resource.kind == ConfigResourceType::Topic {
        super::tiering::change_owner(draft, &resource.name, proposed);
    }
    let existing = draft.image.config_map(resource);
    let record = |name: &String, value: Option<&String>| ConfigRecord {
        resource_type: resource.kind.code(),
        resource_name: resource.name.to_string(),
        name: name.clone(),
        value: value.cloned(),
        ..Default::default()
    };
    for name in existing.keys().filter(|name| !proposed.contains_key(*name)) {
        draft.push(record(name, None));
    }
    for (name, value) in proposed.iter().filter(|(name, value)| existing.get(*name) != Some(*value))
    {
        draft.push(record(name, Some(value)));
    }
}

//! DescribeConfigs (key 32).
//!
//! | version | changes |
//! |---|---|
//! | 1 | the oldest served: synonyms, source |
//! | 3 | type and documentation |
//! | 4 | flexible |
//!
//! Deviations: loggers are named after Rust modules, not Java classes.

use std::collections::HashSet;
use std::ops::RangeInclusive;

use odeon_actors::balancer_mode;
use odeon_actors::settings::{
    config_map, dynamic_layers, topic_overrides, values_in_force, with_values_in_force,
};
use odeon_metadata::{ConfigResource, ConfigResourceType, MetadataImage};
use odeon_model::ErrorCode;
use odeon_model::config::{
    BrokerLayers, DescribedConfig, describe_broker, describe_broker_defaults,
    describe_client_metrics, describe_group, describe_topic,
};
use odeon_protocol::messages::describe_configs_request::DescribeConfigsResource;
use odeon_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use odeon_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::repeats::retain_first;
use crate::authorizer::{Operation, Resource};
use crate::context::RequestContext;
use crate::response::brief;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 1..=4;

/// The memory for one response. Dropping repeats is not enough here: every group name has configs.
const MAX_RESPONSE_BYTES: usize = 128 << 20;
/// What each config is charged even if the request's keys leave it out, which bounds the time as well.
const RESOLVED_BYTES: usize = 32;
/// The same for all loggers of a broker together.
const LOGGERS_BYTES: usize = 64 << 10;
/// How many resources are described without a permit, and between two yields to other tasks.
const FEW_RESOURCES: usize = 100;
const TOO_LARGE: &str = "The response is too large; describe fewer resources in one request.";

/// Describes the settings of topics, brokers, groups and client metrics subscriptions.
pub async fn handle(
    context: &RequestContext,
    mut request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    retain_first(&mut request.resources, |one| {
        (one.resource_type, one.resource_name.clone(), one.configuration_keys.clone())
    });
    let _permit = match request.resources.len() > FEW_RESOURCES {
        true => context.gateway.large_requests.describe_configs().await,
        false => None,
    };
    let image = context.node().image.get();
    let (synonyms, docs) = (request.include_synonyms, request.include_documentation);
    let (mut results, mut used_bytes) = (Vec::with_capacity(request.resources.len()), 0);
    for resource in request.resources {
        let is_logger = resource.resource_type == ConfigResourceType::BrokerLogger.code();
        if is_logger && used_bytes < MAX_RESPONSE_BYTES {
            let result = super::loggers::describe(context, resource);
            used_bytes += LOGGERS_BYTES + result.configs.iter().map(memory_bytes).sum::<usize>();
            results.push(result);
            continue;
        }
        let described = match used_bytes < MAX_RESPONSE_BYTES {
            true => describe(context, &image, &resource),
            false => Err((ErrorCode::InvalidRequest, TOO_LARGE.to_owned())),
        };
        let (error, message, configs) = match described {
            Ok(configs) => (ErrorCode::None, None, configs),
            Err((code, message)) => (code, Some(brief(message)), Vec::new()),
        };
        used_bytes += configs.len() * RESOLVED_BYTES;
        let keys: HashSet<_> = resource.configuration_keys.into_iter().flatten().collect();
        let wanted =
            configs.into_iter().filter(|config| keys.is_empty() || keys.contains(&*config.name));
        let mut configs: Vec<_> = wanted.map(|config| entry(config, synonyms, docs)).collect();
        configs.shrink_to_fit();
        used_bytes += configs.iter().map(memory_bytes).sum::<usize>();
        results.push(DescribeConfigsResult {
            error_code: error.code(),
            error_message: message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
            configs,
            ..Default::default()
        });
        if results.len() % FEW_RESOURCES == 0 {
            tokio::task::yield_now().await;
        }
    }
    DescribeConfigsResponse { results, ..Default::default() }
}

/// The memory that a config takes in a response that is not encoded yet.
fn memory_bytes(config: &DescribeConfigsResourceResult) -> usize {
    let text = |text: &Option<String>| text.as_ref().map_or(0, String::len);
    let synonyms = config.synonyms.iter().map(|one| one.name.len() + text(&one.value));
    size_of_val(config)
        + config.name.len()
        + text(&config.value)
        + text(&config.documentation)
        + config.synonyms.capacity() * size_of::<DescribeConfigsSynonym>()
        + synonyms.sum::<usize>()
}

fn entry(config: DescribedConfig, synonyms: bool, docs: bool) -> DescribeConfigsResourceResult {
    let config_type = config.type_code();
    DescribeConfigsResourceResult {
        name: config.name.to_string(),
        value: config.value,
        read_only: config.read_only,
        config_source: config.source.code(),
        is_sensitive: config.is_sensitive,
        synonyms: config
            .synonyms
            .into_iter()
            .filter(|_| synonyms)
            .map(|synonym| DescribeConfigsSynonym {
                name: synonym.name.to_string(),
                value: synonym.value,
                source: synonym.source.code(),
                ..Default::default()
            })
            .collect(),
        config_type,
        documentation: config.documentation.filter(|_| docs).map(|text| text.to_string()),
        ..Default::default()
    }
}

type Described = Result<Vec<DescribedConfig>, (ErrorCode, String)>;

fn describe(
    context: &RequestContext,
    image: &MetadataImage,
    resource: &DescribeConfigsResource,
) -> Described {
    let node = context.node();
    let name = resource.resource_name.as_str();
    let refuse = |code: ErrorCode| Err((code, code.message().to_owned()));
    let (dynamic_broker, dynamic_default) = dynamic_layers(image, node.node_id);
    let layers = BrokerLayers {
        dynamic_broker: &dynamic_broker,
        dynamic_default: &dynamic_default,
        statics: &node.properties,
    };
    match ConfigResourceType::from_code(resource.resource_type) {
        Some(ConfigResourceType::Topic) if super::mirror_writes::is_name_list(name) => {
            Ok(super::mirror_writes::describe_names(context, name))
        }
        Some(ConfigResourceType::Topic) => {
            if !context.allows_topic(Operation::DescribeConfigs, name) {
                return refuse(ErrorCode::TopicAuthorizationFailed);
            }
            if let Err(code) = odeon_actors::controller::check_topic_name(name) {
                return refuse(code);
            }
            if image.topic(name).is_none() {
                return refuse(ErrorCode::UnknownTopicOrPartition);
            }
            let own = topic_overrides(image, layers, name);
            Ok(describe_topic(&own, layers))
        }
        Some(ConfigResourceType::Broker) => {
            if !context.allows_cluster(Operation::DescribeConfigs) {
                return refuse(ErrorCode::ClusterAuthorizationFailed);
            }
            if name.is_empty() {
                return Ok(describe_broker_defaults(&dynamic_default));
            }
            if name.parse() != Ok(node.node_id) {
                let message = format!(
                    "Unexpected broker id, expected {} or empty string, but received {name}",
                    node.node_id
                );
                return Err((ErrorCode::InvalidRequest, message));
            }
            let mut values = values_in_force(layers.statics);
            for (kind, _) in node.limits.all() {
                let max = node.limits.in_force(kind, image, node.node_id, layers.statics);
                values.push((kind.setting, max.to_string()));
            }
            let described = balancer_mode::with_default(describe_broker(layers), image);
            Ok(with_values_in_force(described, values))
        }
        Some(kind @ ConfigResourceType::ClientMetrics) => {
            if !context.allows_cluster(Operation::DescribeConfigs) {
                return refuse(ErrorCode::ClusterAuthorizationFailed);
            }
            if name.is_empty() {
                let message = "Client metrics subscription name must not be empty";
                return Err((ErrorCode::InvalidRequest, message.to_owned()));
            }
            let own = config_map(image.config(&ConfigResource::new(kind, name)));
            Ok(describe_client_metrics(&own))
        }
        Some(ConfigResourceType::Group) => {
            if !context.allows(Operation::DescribeConfigs, Resource::group(name)) {
                return refuse(ErrorCode::GroupAuthorizationFailed);
            }
            if name.is_empty() {
                return Err((ErrorCode::InvalidRequest, "Group name must not be empty".to_owned()));
            }
            let own = config_map(image.config(&ConfigResource::group(name)));
            Ok(describe_group(&own, layers))
        }
        _ => {
            let message = format!("Unsupported resource type: {}", resource.resource_type);
            Err((ErrorCode::InvalidRequest, message))
        }
    }
}

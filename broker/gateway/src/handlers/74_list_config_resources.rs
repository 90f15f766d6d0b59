//! ListConfigResources (key 74), once ListClientMetricsResources.
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served: subscriptions for client metrics (KIP-1000) |
//! | 1 | all kinds of resources (KIP-1142) |
//!
//! Deviations: none known.

use std::ops::RangeInclusive;

use odeon_metadata::{ConfigResourceType, MetadataImage};
use odeon_model::ErrorCode;
use odeon_protocol::messages::list_config_resources_response::ConfigResource;
use odeon_protocol::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};

use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=1;

/// The kinds that can be asked for, in the order of the response.
const KINDS: [ConfigResourceType; 5] = [
    ConfigResourceType::Group,
    ConfigResourceType::ClientMetrics,
    ConfigResourceType::BrokerLogger,
    ConfigResourceType::Broker,
    ConfigResourceType::Topic,
];

/// Lists what can be configured: every topic and live broker, and of the others what has settings.
pub async fn handle(
    context: &RequestContext,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let refuse = |code: ErrorCode| ListConfigResourcesResponse {
        error_code: code.code(),
        ..Default::default()
    };
    if !context.allows_cluster(Operation::DescribeConfigs) {
        return refuse(ErrorCode::ClusterAuthorizationFailed);
    }
    let wanted = match context.api_version {
        0 => vec![ConfigResourceType::ClientMetrics.code()],
        _ => request.resource_types,
    };
    let is_known = |wanted: &i8| KINDS.iter().any(|kind| kind.code() == *wanted);
    if !wanted.iter().all(is_known) {
        return refuse(ErrorCode::UnsupportedVersion);
    }
    let image = context.node().image.get();
    let kinds = KINDS.into_iter();
    let kinds = kinds.filter(|kind| wanted.is_empty() || wanted.contains(&kind.code()));
    let resources = kinds.flat_map(|kind| {
        let names = names(&image, kind).into_iter();
        names.map(move |resource_name| ConfigResource {
            resource_name,
            resource_type: kind.code(),
            ..Default::default()
        })
    });
    ListConfigResourcesResponse { config_resources: resources.collect(), ..Default::default() }
}

fn names(image: &MetadataImage, kind: ConfigResourceType) -> Vec<String> {
    match kind {
        ConfigResourceType::Topic => image.topics().map(|topic| topic.name.to_string()).collect(),
        ConfigResourceType::Broker | ConfigResourceType::BrokerLogger => {
            let live = image.brokers().filter(|broker| !broker.fenced);
            live.map(|broker| broker.id.to_string()).collect()
        }
        ConfigResourceType::ClientMetrics | ConfigResourceType::Group => {
            let set = image.configs_of(kind);
            set.map(|(name, _)| name.to_string()).collect()
        }
    }
}

//! DescribeCluster (key 60).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served (KIP-700) |
//! | 1 | endpoint type: brokers or controllers (KIP-919) |
//! | 2 | fenced brokers on request (KIP-1073) |
//!
//! Deviations: only controllers that are voters are listed. A request with the tagged field [`tags::RESTARTS`] also
//! gets the restarts of this broker's actors, and one with [`CONNECT_URL_TAG`] the address of its Connect worker.

use std::ops::RangeInclusive;

use odeon_model::{ErrorCode, tags};
use odeon_protocol::RawTaggedField;
use odeon_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use odeon_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};

use super::controllers::Controllers;
use super::{lookup, metadata};
use crate::apis::ListenerRole;
use crate::authorizer::Operation;
use crate::context::RequestContext;
use crate::http::CONNECT_URL_TAG;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=2;

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// Describes the brokers on a broker listener, and the controllers on a controller listener.
pub async fn handle(
    context: &RequestContext,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    let refuse = |code: ErrorCode, message: &str| DescribeClusterResponse {
        error_code: code.code(),
        error_message: Some(message.to_owned()),
        controller_id: -1,
        cluster_authorized_operations: i32::MIN,
        ..Default::default()
    };
    match (context.listener_role(), request.endpoint_type) {
        (ListenerRole::Broker, BROKERS) => brokers(context, &request),
        // As in Kafka, describing the controllers takes more than describing the brokers.
        (ListenerRole::Controller, _) if !context.allows_cluster(Operation::Alter) => {
            let code = ErrorCode::ClusterAuthorizationFailed;
            refuse(code, code.message())
        }
        (ListenerRole::Controller, CONTROLLERS) => controllers(context, &request),
        (ListenerRole::Broker, CONTROLLERS) => refuse(
            ErrorCode::MismatchedEndpointType,
            "This is a broker listener: use --bootstrap-server or bootstrap.servers.",
        ),
        (ListenerRole::Controller, BROKERS) => refuse(
            // Version 0 predates the error code.
            match context.api_version {
                0 => ErrorCode::InvalidRequest,
                _ => ErrorCode::MismatchedEndpointType,
            },
            "This is a controller listener: use --bootstrap-controller or bootstrap.controllers.",
        ),
        _ => refuse(ErrorCode::UnsupportedEndpointType, "Unsupported endpoint type."),
    }
}

fn controllers(
    context: &RequestContext,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let Controllers { nodes, active } = Controllers::known(context);
    let nodes = nodes.into_iter().map(|(broker_id, address)| DescribeClusterBroker {
        broker_id,
        host: address.host,
        port: address.port.into(),
        ..Default::default()
    });
    DescribeClusterResponse {
        endpoint_type: CONTROLLERS,
        cluster_id: context.node().cluster_id.to_string(),
        controller_id: active,
        brokers: nodes.collect(),
        cluster_authorized_operations: metadata::cluster_operations(
            context,
            request.include_cluster_authorized_operations,
        ),
        ..Default::default()
    }
}

fn brokers(context: &RequestContext, request: &DescribeClusterRequest) -> DescribeClusterResponse {
    let image = context.node().image.get();
    let brokers = image
        .brokers()
        .filter(|broker| request.include_fenced_brokers || !broker.fenced)
        .filter_map(|broker| {
            let broker_id = broker.id;
            let found = lookup::endpoint(&image, broker_id, &context.peer.listener);
            let (host, port, rack) = found?;
            let is_fenced = broker.fenced;
            let is_own = broker_id == context.node().node_id;
            Some(DescribeClusterBroker {
                broker_id,
                host,
                port,
                rack,
                is_fenced,
                unknown_tagged_fields: if is_own {
                    own_fields(context, request)
                } else {
                    Vec::new()
                },
            })
        })
        .collect();
    DescribeClusterResponse {
        endpoint_type: BROKERS,
        cluster_id: context.node().cluster_id.to_string(),
        controller_id: metadata::controller(context, &image),
        brokers,
        cluster_authorized_operations: metadata::cluster_operations(
            context,
            request.include_cluster_authorized_operations,
        ),
        unknown_tagged_fields: super::identity::fields(context, &request.unknown_tagged_fields),
        ..Default::default()
    }
}

/// The requested tagged fields of this broker's own entry.
fn own_fields(context: &RequestContext, request: &DescribeClusterRequest) -> Vec<RawTaggedField> {
    let requests = |tag| request.unknown_tagged_fields.iter().any(|field| field.tag == tag);
    let url = context.gateway.connect_url.get().filter(|_| requests(CONNECT_URL_TAG));
    let url = url.map(|url| RawTaggedField { tag: CONNECT_URL_TAG, value: url.clone().into() });
    requests(tags::RESTARTS).then(|| restarts(context)).into_iter().chain(url).collect()
}

/// How often this node's actors were restarted.
fn restarts(context: &RequestContext) -> RawTaggedField {
    let restarts = context.node().actors.now().restarts;
    RawTaggedField { tag: tags::RESTARTS, value: restarts.to_be_bytes().to_vec().into() }
}

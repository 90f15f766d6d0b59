//! ListGroups (key 16).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served |
//! | 3 | flexible |
//! | 4 | filter by state (KIP-518) |
//! | 5 | filter by type (KIP-848) |
//!
//! Deviations: none known.

use std::ops::RangeInclusive;

use futures_util::future::join_all;
use odeon_actors::group::message::ListFilter;
use odeon_model::ErrorCode;
use odeon_protocol::messages::list_groups_response::ListedGroup;
use odeon_protocol::messages::{ListGroupsRequest, ListGroupsResponse};

use super::repeats::retain_first;
use crate::authorizer::{Operation, Resource};
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=5;

/// Every coordinator compares each of its groups with a filter. The names of all states need far less than this.
const MAX_FILTER_BYTES: usize = 1_024;

/// Lists the groups of the coordinators that run here.
pub async fn handle(
    context: &RequestContext,
    mut request: ListGroupsRequest,
) -> ListGroupsResponse {
    for filter in [&mut request.states_filter, &mut request.types_filter] {
        retain_first(filter, |name| name.to_ascii_lowercase());
        if filter.iter().map(|name| name.len() + 1).sum::<usize>() > MAX_FILTER_BYTES {
            return ListGroupsResponse {
                error_code: ErrorCode::InvalidRequest.code(),
                ..Default::default()
            };
        }
    }
    let filter = ListFilter { states: request.states_filter, types: request.types_filter };
    let all = context.holds(Operation::Describe, Resource::CLUSTER);
    let mut response = ListGroupsResponse::default();
    let all_here = context.node().groups.all().into_iter();
    let asked = all_here.map(|(_, coordinator)| {
        let filter = filter.clone();
        async move { coordinator.list(filter).await }
    });
    // The calls are concurrent, so that an unresponsive coordinator does not delay the others.
    for listed in join_all(asked).await {
        let listed = match listed {
            Ok(listed) => listed,
            Err(code) => {
                response.error_code = code.code();
                continue;
            }
        };
        let seen = listed.into_iter().filter(|group| {
            all || context.shows(Operation::Describe, Resource::group(&group.group_id))
        });
        response.groups.extend(seen.map(|group| ListedGroup {
            group_id: group.group_id,
            protocol_type: group.protocol_type,
            group_state: group.state.to_owned(),
            group_type: group.group_type.to_owned(),
            ..Default::default()
        }));
    }
    response
}

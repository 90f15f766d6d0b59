//! DescribeAcls (key 29).
//!
//! | version | changes |
//! |---|---|
//! | 1 | the oldest served: prefixed patterns (KIP-290) |
//! | 2 | flexible |
//! | 3 | the resource type User (KIP-373) |
//!
//! Deviations: a filter with an unknown code gets INVALID_REQUEST.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use odeon_actors::controller::Refusal;
use odeon_metadata::filter_selects;
use odeon_model::acl::AclFilter;
use odeon_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use odeon_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};

use super::acls;
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 1..=3;

/// Lists the ACLs that a filter selects, grouped by resource pattern.
pub async fn handle(
    context: &RequestContext,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    let (resources, error_code, error_message) = match describe(context, request) {
        Ok(resources) => (resources, 0, None),
        Err(refusal) => (Vec::new(), refusal.code.code(), refusal.message),
    };
    DescribeAclsResponse { error_code, error_message, resources, ..Default::default() }
}

fn describe(
    context: &RequestContext,
    request: DescribeAclsRequest,
) -> Result<Vec<DescribeAclsResource>, Refusal> {
    acls::admit(context, Operation::Describe, 1)?;
    let codes = [
        request.resource_type_filter,
        request.pattern_type_filter,
        request.operation,
        request.permission_type,
    ];
    let (name, principal) = (request.resource_name_filter, request.principal_filter);
    let filter = AclFilter::from_codes(codes, name, principal, request.host_filter)?;
    let image = context.node().image.get();
    let mut by_pattern: BTreeMap<_, Vec<AclDescription>> = BTreeMap::new();
    for acl in image.acls().filter(|acl| filter_selects(&filter, acl)) {
        let pattern = (acl.resource_type, &acl.resource_name, acl.pattern_type);
        by_pattern.entry(pattern).or_default().push(AclDescription {
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation,
            permission_type: acl.permission_type,
            ..Default::default()
        });
    }
    let resources = by_pattern.into_iter().map(|(pattern, acls)| DescribeAclsResource {
        resource_type: pattern.0,
        resource_name: pattern.1.clone(),
        pattern_type: pattern.2,
        acls,
        ..Default::default()
    });
    Ok(resources.collect())
}

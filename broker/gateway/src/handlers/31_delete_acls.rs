//! DeleteAcls (key 31).
//!
//! | version | changes |
//! |---|---|
//! | 1 | the oldest served: prefixed patterns (KIP-290) |
//! | 2 | flexible |
//! | 3 | the resource type User (KIP-373) |
//!
//! Deviations: the names, principals and hosts of the deleted ACLs are limited to 800 KiB together.

use std::ops::RangeInclusive;

use odeon_actors::controller::Refusal;
use odeon_model::acl::{Acl, AclFilter};
use odeon_protocol::messages::delete_acls_request::DeleteAclsFilter;
use odeon_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use odeon_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};

use super::acls;
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 1..=3;

/// Deletes the ACLs that the valid filters of a request select, together. Each filter has its own result.
pub async fn handle(context: &RequestContext, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let count = request.filters.len();
    let filter_results = match acls::admit(context, Operation::Alter, count) {
        Ok(()) => delete(context, request.filters).await,
        Err(refusal) => (0..count).map(|at| rejected(&refusal, at)).collect(),
    };
    DeleteAclsResponse { filter_results, ..Default::default() }
}

async fn delete(
    context: &RequestContext,
    filters: Vec<DeleteAclsFilter>,
) -> Vec<DeleteAclsFilterResult> {
    let parsed: Vec<_> = filters.into_iter().map(parse).collect();
    let valid = parsed.iter().flatten().cloned().collect();
    let outcome = context.node().controller.delete_acls(valid).await;
    let mut outcome = outcome.map(Vec::into_iter);
    let results = parsed.iter().enumerate().map(|(at, filter)| match (filter, &mut outcome) {
        (Err(refusal), _) => rejected(refusal, at),
        (Ok(filter), Err(refusal)) => {
            context.audit("acl_deleted", |event| {
                let event = event.with("filter", format_args!("{filter:?}"));
                event.failed(refusal.code.name())
            });
            rejected(refusal, at)
        }
        (Ok(_), Ok(deleted)) => {
            let deleted = deleted.next().unwrap_or_default();
            for acl in &deleted {
                acls::audit(context, "acl_deleted", acl, &Ok(()));
            }
            DeleteAclsFilterResult {
                error_message: None,
                matching_acls: deleted.into_iter().map(matching).collect(),
                ..Default::default()
            }
        }
    });
    results.collect()
}

fn parse(filter: DeleteAclsFilter) -> Result<AclFilter, Refusal> {
    let codes = [
        filter.resource_type_filter,
        filter.pattern_type_filter,
        filter.operation,
        filter.permission_type,
    ];
    let (name, principal) = (filter.resource_name_filter, filter.principal_filter);
    Ok(AclFilter::from_codes(codes, name, principal, filter.host_filter)?)
}

fn rejected(refusal: &Refusal, position: usize) -> DeleteAclsFilterResult {
    let (error_code, error_message) = acls::rejected(refusal, position);
    DeleteAclsFilterResult { error_code, error_message, ..Default::default() }
}

fn matching(acl: Acl) -> DeleteAclsMatchingAcl {
    let [resource_type, pattern_type, operation, permission_type] = acl.codes();
    DeleteAclsMatchingAcl {
        error_message: None,
        resource_type,
        resource_name: acl.name,
        pattern_type,
        principal: acl.principal,
        host: acl.host,
        operation,
        permission_type,
        ..Default::default()
    }
}

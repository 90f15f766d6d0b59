//! CreateAcls (key 30).
//!
//! | version | changes |
//! |---|---|
//! | 1 | the oldest served: prefixed patterns (KIP-290) |
//! | 2 | flexible |
//! | 3 | the resource type User (KIP-373) |
//!
//! Deviations: the names, principals and hosts of one request are limited to 800 KiB together.

use std::ops::RangeInclusive;

use odeon_actors::controller::Refusal;
use odeon_model::acl::Acl;
use odeon_protocol::messages::create_acls_request::AclCreation;
use odeon_protocol::messages::create_acls_response::AclCreationResult;
use odeon_protocol::messages::{CreateAclsRequest, CreateAclsResponse};

use super::acls;
use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 1..=3;

/// Creates the valid ACLs of a request together. Each ACL has its own result.
pub async fn handle(context: &RequestContext, request: CreateAclsRequest) -> CreateAclsResponse {
    let count = request.creations.len();
    let results = match acls::admit(context, Operation::Alter, count) {
        Ok(()) => create(context, request.creations).await,
        Err(refusal) => (0..count).map(|at| result(Err(&refusal), at)).collect(),
    };
    CreateAclsResponse { results, ..Default::default() }
}

async fn create(context: &RequestContext, creations: Vec<AclCreation>) -> Vec<AclCreationResult> {
    let parsed: Vec<_> = creations.into_iter().map(parse).collect();
    let valid: Vec<Acl> = parsed.iter().flatten().cloned().collect();
    let outcome = match valid.is_empty() {
        true => Ok(()),
        false => context.node().controller.create_acls(valid).await,
    };
    for acl in parsed.iter().flatten() {
        acls::audit(context, "acl_created", acl, &outcome);
    }
    let outcomes = parsed.iter().map(|acl| acl.as_ref().and(outcome.as_ref().copied()));
    outcomes.zip(0..).map(|(outcome, at)| result(outcome, at)).collect()
}

fn parse(creation: AclCreation) -> Result<Acl, Refusal> {
    let codes = [
        creation.resource_type,
        creation.resource_pattern_type,
        creation.operation,
        creation.permission_type,
    ];
    let acl = Acl::from_codes(codes, creation.resource_name, creation.principal, creation.host)?;
    acl.validate()?;
    Ok(acl)
}

fn result(outcome: Result<(), &Refusal>, position: usize) -> AclCreationResult {
    let (error_code, error_message) = match outcome {
        Ok(()) => (0, None),
        Err(refusal) => acls::rejected(refusal, position),
    };
    AclCreationResult { error_code, error_message, ..Default::default() }
}

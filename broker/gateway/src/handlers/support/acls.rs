//! What the three ACL APIs share.

use odeon_actors::controller::{MAX_ACLS_PER_REQUEST, Refusal};
use odeon_model::ErrorCode;
use odeon_model::acl::Acl;

use crate::authorizer::Operation;
use crate::context::RequestContext;

/// Checks that the client may perform `operation` on the cluster, that the node applies ACLs, and that the request's
/// number of entries is within the limit.
pub(super) fn admit(
    context: &RequestContext,
    operation: Operation,
    entries: usize,
) -> Result<(), Refusal> {
    if !context.allows_cluster(operation) {
        Err(ErrorCode::ClusterAuthorizationFailed.into())
    } else if context.gateway.acls.is_none() {
        let message = "ACLs are not enabled on this node; set authorizer.class.name";
        Err(Refusal::new(ErrorCode::SecurityDisabled, message))
    } else if entries > MAX_ACLS_PER_REQUEST {
        let message = format!("A request can have at most {MAX_ACLS_PER_REQUEST} ACLs or filters");
        Err(Refusal::new(ErrorCode::InvalidRequest, message))
    } else {
        Ok(())
    }
}

/// Writes a created or deleted ACL to the audit log, with the error if the controller did not confirm it.
pub(super) fn audit(
    context: &RequestContext,
    event: &'static str,
    acl: &Acl,
    outcome: &Result<(), Refusal>,
) {
    context.audit(event, |event| match outcome {
        Ok(()) => event.with("acl", acl),
        Err(refusal) => event.with("acl", acl).failed(refusal.code.name()),
    });
}

/// The code and message for the entry at `position` of a request that was rejected as a whole. Beyond the limit of a
/// valid request, the message is left out to keep the response small.
pub(super) fn rejected(refusal: &Refusal, position: usize) -> (i16, Option<String>) {
    let message = refusal.message.as_ref();
    let message = message.filter(|_| position < MAX_ACLS_PER_REQUEST);
    (refusal.code.code(), message.cloned())
}

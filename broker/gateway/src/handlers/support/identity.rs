//! Odeon's extension of DescribeCluster for `odeon whoami` and `odeon acl explain`. See [`tags::IDENTITY`].

use odeon_model::tags;
use odeon_protocol::RawTaggedField;

use crate::authorizer::{Operation, Resource};
use crate::context::RequestContext;

/// The tagged fields of the response to a request with the tagged fields `requested`.
pub(super) fn fields(
    context: &RequestContext,
    requested: &[RawTaggedField],
) -> Vec<RawTaggedField> {
    if !requested.iter().any(|field| field.tag == tags::IDENTITY) {
        return Vec::new();
    }
    let field = |tag, text: String| RawTaggedField { tag, value: text.into() };
    let peer = &context.peer;
    let mut fields = vec![field(tags::IDENTITY, format!("{} {}", peer.host, peer.principal))];
    if let Some(acls) = &context.gateway.acls
        && context.shows(Operation::Describe, Resource::CLUSTER)
    {
        let policy = acls.policy();
        let (is_enforced, super_users) = (!acls.only_logs(), policy.super_users.join(";"));
        let settings = format!("{is_enforced} {} {super_users}", policy.allow_if_no_acl);
        fields.push(field(tags::ACL_SETTINGS, settings));
    }
    fields
}

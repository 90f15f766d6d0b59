//! An authorization request, and its result with the reason.

use std::fmt;
use std::net::IpAddr;

use odeon_model::CONTROL_TOPIC_PREFIX;
use odeon_model::acl::{
    Acl, AclOperation, AclPermission, AclResourceType, EVERY_PRINCIPAL, WILDCARD,
};

/// An operation that a client wants to perform on a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Access<'a> {
    /// The client's principal, such as `User:alice`.
    pub principal: &'a str,
    /// The client's address without its port.
    pub host: &'a str,
    /// The operation.
    pub operation: AclOperation,
    /// The resource type.
    pub resource_type: AclResourceType,
    /// The resource name.
    pub name: &'a str,
}

/// Whether an access is allowed, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict<'a> {
    /// Allowed: the principal is in `super.users`.
    SuperUser,
    /// Denied by this ACL.
    DeniedBy(&'a Acl),
    /// Allowed by this ACL.
    AllowedBy(&'a Acl),
    /// Allowed: no ACL matches the resource, and `allow.everyone.if.no.acl.found` is true.
    Unprotected,
    /// Denied: no ACL allows the access.
    NotAllowed,
    /// Denied: the topic is a control topic of Connect, and no ACL names both it and the principal.
    Reserved,
}

impl Verdict<'_> {
    /// Whether the access is allowed.
    pub fn is_allowed(&self) -> bool {
        matches!(self, Self::SuperUser | Self::AllowedBy(_) | Self::Unprotected)
    }
}

impl fmt::Display for Verdict<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SuperUser => f.write_str("the principal is in super.users"),
            Self::DeniedBy(acl) | Self::AllowedBy(acl) => write!(f, "the ACL `{acl}` matches"),
            Self::Unprotected => f.write_str(
                "no ACL matches the resource, and allow.everyone.if.no.acl.found is true",
            ),
            Self::NotAllowed => f.write_str("no ACL allows it"),
            Self::Reserved => f.write_str(
                "Connect's control topic is only for workers, and no ACL names both it and the principal",
            ),
        }
    }
}

/// Whether a resource is a control topic of Connect. Its readers see connectors' passwords, and its writers can run
/// connectors as any user.
pub(super) fn is_control_topic(resource_type: AclResourceType, name: &str) -> bool {
    resource_type == AclResourceType::Topic && name.starts_with(CONTROL_TOPIC_PREFIX)
}

/// Whether an ACL is meant for a Connect worker: it names one principal, and only control topics.
pub(super) fn names_worker(acl: &Acl) -> bool {
    acl.principal != EVERY_PRINCIPAL && is_control_topic(acl.resource_type, &acl.name)
}

/// Whether an ACL decides about an operation. An ACL that allows also allows the operations that its own implies.
pub(super) fn decides(acl: &Acl, operation: AclOperation) -> bool {
    use AclOperation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let is_implied = matches!(
        (acl.operation, operation),
        (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
    );
    acl.operation == operation
        || acl.operation == All
        || (is_implied && acl.permission == AclPermission::Allow)
}

/// Whether an ACL applies to a client's host. Addresses are compared by value, so any spelling of one matches.
pub(super) fn covers_host(acl: &Acl, host: &str) -> bool {
    let address = |text: &str| text.parse::<IpAddr>().ok().map(|ip| ip.to_canonical());
    // An IPv4 address has only one spelling without colons.
    let may_differ_in_spelling = || acl.host.contains(':') || host.contains(':');
    acl.host == WILDCARD
        || acl.host == host
        || (may_differ_in_spelling()
            && address(host).is_some_and(|ip| address(&acl.host) == Some(ip)))
}

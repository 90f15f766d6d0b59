//! Access control entries (ACLs) and the filters that select them, with Kafka's wire codes.
//!
//! Kafka: `AclBinding`, `AclBindingFilter`.

use std::fmt;

mod filter;
mod kinds;

pub use filter::{AclFilter, AclPatternFilter};
pub use kinds::{AclOperation, AclPatternType, AclPermission, AclResourceType};

/// The literal name that matches every resource, and the host that matches every address.
pub const WILDCARD: &str = "*";
/// The principal that matches every client, including anonymous ones.
pub const EVERY_PRINCIPAL: &str = "User:*";
/// The name of the only resource of type [`AclResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// The longest name, principal or host, in bytes: the most that a string of the protocol holds.
const MAX_TEXT_BYTES: usize = i16::MAX as usize;

/// The wire codes of a resource type, a pattern type, an operation and a permission, in this order.
pub type AclCodes = [i8; 4];

/// Why an ACL or a filter is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidAcl(String);

/// A rule that allows or denies one principal one operation on the resources that match a pattern.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Acl {
    /// The type of the resources.
    pub resource_type: AclResourceType,
    /// Whether `name` is a whole name or a prefix.
    pub pattern_type: AclPatternType,
    /// The resource name or prefix. The literal `*` matches every name.
    pub name: String,
    /// `User:NAME`, or `User:*` for every client.
    pub principal: String,
    /// The client's IP address, or `*` for every address.
    pub host: String,
    /// The operation.
    pub operation: AclOperation,
    /// Whether the operation is allowed or denied.
    pub permission: AclPermission,
}

impl Acl {
    /// An ACL that allows `principal` an operation on the resource with this literal name, from every host.
    pub fn allow(
        principal: impl Into<String>,
        operation: AclOperation,
        resource_type: AclResourceType,
        name: impl Into<String>,
    ) -> Self {
        Self {
            resource_type,
            pattern_type: AclPatternType::Literal,
            name: name.into(),
            principal: principal.into(),
            host: WILDCARD.to_owned(),
            operation,
            permission: AclPermission::Allow,
        }
    }

    /// The same ACL, but denying the operation.
    #[must_use]
    pub fn denied(mut self) -> Self {
        self.permission = AclPermission::Deny;
        self
    }

    /// The same ACL, but for every resource whose name starts with the ACL's name.
    #[must_use]
    pub fn prefixed(mut self) -> Self {
        self.pattern_type = AclPatternType::Prefixed;
        self
    }

    /// Builds an ACL from the fields of a request, a response or a metadata record.
    ///
    /// # Errors
    /// A code is ANY, MATCH or unknown.
    pub fn from_codes(
        [resource_type, pattern_type, operation, permission]: AclCodes,
        name: String,
        principal: String,
        host: String,
    ) -> Result<Self, InvalidAcl> {
        Ok(Self {
            resource_type: AclResourceType::from_code(resource_type)?,
            pattern_type: AclPatternType::from_code(pattern_type)?,
            name,
            principal,
            host,
            operation: AclOperation::from_code(operation)?,
            permission: AclPermission::from_code(permission)?,
        })
    }

    /// The ACL's wire codes.
    pub fn codes(&self) -> AclCodes {
        [
            self.resource_type.code(),
            self.pattern_type.code(),
            self.operation.code(),
            self.permission.code(),
        ]
    }

    /// Checks that a cluster would accept the ACL.
    ///
    /// # Errors
    /// The name is empty or not the cluster's, the principal has no type, or a field is too long.
    pub fn validate(&self) -> Result<(), InvalidAcl> {
        let texts = [&self.name, &self.principal, &self.host];
        let problem = if texts.iter().any(|text| text.len() > MAX_TEXT_BYTES) {
            format!("The name, principal and host must not exceed {MAX_TEXT_BYTES} bytes each")
        } else if self.resource_type == AclResourceType::Cluster && self.name != CLUSTER_NAME {
            format!("The name of the cluster resource must be {CLUSTER_NAME}")
        } else if self.name.is_empty() {
            "The resource name must not be empty".to_owned()
        } else if !self.principal.contains(':') {
            "The principal must have the form TYPE:NAME, such as User:alice".to_owned()
        } else {
            return Ok(());
        };
        Err(InvalidAcl(problem))
    }

    /// Whether the ACL's pattern matches a resource name.
    pub fn covers(&self, name: &str) -> bool {
        self.pattern_type.covers(&self.name, name)
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = match self.pattern_type {
            AclPatternType::Literal => "",
            AclPatternType::Prefixed => " prefix",
        };
        write!(
            f,
            "{} {} to {} {}{prefix} {}",
            self.permission, self.principal, self.operation, self.resource_type, self.name
        )?;
        match &*self.host {
            WILDCARD => Ok(()),
            host => write!(f, " from {host}"),
        }
    }
}

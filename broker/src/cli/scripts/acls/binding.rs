//! The two halves of an ACL, as Kafka's script groups and prints them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use clap::ValueEnum;
use odeon_model::acl::{
    Acl, AclFilter, AclOperation, AclPatternFilter, AclPatternType, AclPermission, AclResourceType,
};

pub(super) type Bindings = BTreeMap<Resource, BTreeSet<Entry>>;

/// Kafka: `PatternType`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Pattern {
    /// The whole name, or `*` for every name.
    Literal,
    /// The start of a name.
    Prefixed,
    /// Both literal and prefixed ACLs with this name.
    Any,
    /// Every ACL that applies to this name.
    Match,
}

/// Kafka: `ResourcePattern` and `ResourcePatternFilter`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Resource {
    pub(super) kind: AclResourceType,
    pub(super) name: String,
    pub(super) pattern: Pattern,
}

/// Kafka: `AccessControlEntry`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    pub(super) principal: String,
    pub(super) host: String,
    pub(super) operation: AclOperation,
    pub(super) permission: AclPermission,
}

impl Resource {
    /// Selects all ACLs of the resource.
    pub(super) fn filter(&self) -> AclFilter {
        let pattern = match self.pattern {
            Pattern::Literal => AclPatternFilter::Only(AclPatternType::Literal),
            Pattern::Prefixed => AclPatternFilter::Only(AclPatternType::Prefixed),
            Pattern::Any => AclPatternFilter::Any,
            Pattern::Match => AclPatternFilter::Match,
        };
        let name = Some(self.name.clone());
        AclFilter { resource_type: Some(self.kind), pattern, name, ..AclFilter::default() }
    }
}

impl Entry {
    /// Selects this entry among the ACLs of a resource.
    pub(super) fn filter(&self, resource: &Resource) -> AclFilter {
        AclFilter {
            principal: Some(self.principal.clone()),
            host: Some(self.host.clone()),
            operation: Some(self.operation),
            permission: Some(self.permission),
            ..resource.filter()
        }
    }

    /// Returns the ACL of this entry on a literal or prefixed resource.
    pub(super) fn acl(&self, resource: &Resource) -> Acl {
        let acl = Acl::allow(&self.principal, self.operation, resource.kind, &resource.name);
        let acl = Acl { host: self.host.clone(), permission: self.permission, ..acl };
        if resource.pattern == Pattern::Prefixed { acl.prefixed() } else { acl }
    }
}

pub(super) fn by_resource<'a>(acls: impl Iterator<Item = &'a Acl>) -> Bindings {
    let mut bindings = Bindings::new();
    for acl in acls.cloned() {
        let Acl { resource_type, pattern_type, name, principal, host, operation, permission } = acl;
        let is_prefix = pattern_type == AclPatternType::Prefixed;
        let pattern = if is_prefix { Pattern::Prefixed } else { Pattern::Literal };
        let entries = bindings.entry(Resource { kind: resource_type, name, pattern }).or_default();
        entries.insert(Entry { principal, host, operation, permission });
    }
    bindings
}

/// Converts a name such as `alter-configs` to that of Java's constant.
fn constant(name: &str) -> String {
    name.to_uppercase().replace('-', "_")
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, name, pattern } = self;
        let (kind, pattern) = (constant(kind.name()), constant(&format!("{pattern:?}")));
        write!(f, "ResourcePattern(resourceType={kind}, name={name}, patternType={pattern})")
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { principal, host, operation, permission } = self;
        let (operation, permission) = (constant(operation.name()), constant(permission.name()));
        write!(
            f,
            "(principal={principal}, host={host}, operation={operation}, permissionType={permission})"
        )
    }
}

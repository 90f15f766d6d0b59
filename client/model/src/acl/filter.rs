//! The filters of DescribeAcls and DeleteAcls.

use super::{
    Acl, AclCodes, AclOperation, AclPatternType, AclPermission, AclResourceType, InvalidAcl,
};

/// The wire code that matches every value of a field.
const ANY: i8 = 1;
/// The wire code of [`AclPatternFilter::Match`].
const MATCH: i8 = 2;

/// How a filter compares its name with an ACL's pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum AclPatternFilter {
    /// Literal and prefixed patterns with exactly this name.
    #[default]
    Any,
    /// All patterns that apply to a resource with this name: the literal name, `*`, and its prefixes.
    Match,
    /// Patterns of this type with exactly this name.
    Only(AclPatternType),
}

/// Selects ACLs. A field that is `None` matches every value, so the default filter selects all ACLs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AclFilter {
    /// The resource type.
    pub resource_type: Option<AclResourceType>,
    /// How `name` is compared.
    pub pattern: AclPatternFilter,
    /// The resource name.
    pub name: Option<String>,
    /// The principal, compared as text: `User:*` selects only the ACLs for `User:*`.
    pub principal: Option<String>,
    /// The host, compared as text.
    pub host: Option<String>,
    /// The operation. [`AclOperation::All`] selects only the ACLs for `All`.
    pub operation: Option<AclOperation>,
    /// The permission.
    pub permission: Option<AclPermission>,
}

impl AclFilter {
    /// Builds a filter from the fields of a request.
    ///
    /// # Errors
    /// A code is unknown.
    pub fn from_codes(
        [resource_type, pattern, operation, permission]: AclCodes,
        name: Option<String>,
        principal: Option<String>,
        host: Option<String>,
    ) -> Result<Self, InvalidAcl> {
        let specific = |code| (code != ANY).then_some(code);
        Ok(Self {
            resource_type: specific(resource_type).map(AclResourceType::from_code).transpose()?,
            pattern: match pattern {
                ANY => AclPatternFilter::Any,
                MATCH => AclPatternFilter::Match,
                code => AclPatternFilter::Only(AclPatternType::from_code(code)?),
            },
            name,
            principal,
            host,
            operation: specific(operation).map(AclOperation::from_code).transpose()?,
            permission: specific(permission).map(AclPermission::from_code).transpose()?,
        })
    }

    /// The filter's wire codes.
    pub fn codes(&self) -> AclCodes {
        [
            self.resource_type.map_or(ANY, AclResourceType::code),
            match self.pattern {
                AclPatternFilter::Any => ANY,
                AclPatternFilter::Match => MATCH,
                AclPatternFilter::Only(pattern_type) => pattern_type.code(),
            },
            self.operation.map_or(ANY, AclOperation::code),
            self.permission.map_or(ANY, AclPermission::code),
        ]
    }

    /// Whether the filter selects an ACL.
    pub fn matches(&self, acl: &Acl) -> bool {
        self.matches_fields(acl.codes(), &acl.name, &acl.principal, &acl.host)
    }

    /// Like [`AclFilter::matches`], for the fields of a metadata record.
    pub fn matches_fields(&self, codes: AclCodes, name: &str, principal: &str, host: &str) -> bool {
        let [resource_type, pattern_type, operation, permission] = codes;
        let name_matches = |wanted: &str| match self.pattern {
            AclPatternFilter::Match => {
                AclPatternType::from_code(pattern_type).is_ok_and(|kind| kind.covers(name, wanted))
            }
            _ => wanted == name,
        };
        let pattern_matches = match self.pattern {
            AclPatternFilter::Only(wanted) => wanted.code() == pattern_type,
            _ => true,
        };
        pattern_matches
            && self.resource_type.is_none_or(|own| own.code() == resource_type)
            && self.operation.is_none_or(|own| own.code() == operation)
            && self.permission.is_none_or(|own| own.code() == permission)
            && self.principal.as_deref().is_none_or(|own| own == principal)
            && self.host.as_deref().is_none_or(|own| own == host)
            && self.name.as_deref().is_none_or(name_matches)
    }
}

/// The filter that selects exactly this ACL.
impl From<Acl> for AclFilter {
    fn from(acl: Acl) -> Self {
        Self {
            resource_type: Some(acl.resource_type),
            pattern: AclPatternFilter::Only(acl.pattern_type),
            name: Some(acl.name),
            principal: Some(acl.principal),
            host: Some(acl.host),
            operation: Some(acl.operation),
            permission: Some(acl.permission),
        }
    }
}

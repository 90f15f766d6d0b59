//! Which rules the applications of promoted topics and groups may need at the target. Pure.

use std::collections::BTreeSet;

use odeon_client::AclOperation::{All, IdempotentWrite, Read, Write};
use odeon_client::AclPatternType;
use odeon_client::AclPermission::Allow;
use odeon_client::AclResourceType::{Topic, TransactionalId};
use odeon_model::acl::EVERY_PRINCIPAL;

use super::plan::{Protection, Rule, Rules, Scope};

/// The principals that may read or write a promoted topic or group.
#[derive(Debug, Default)]
pub(super) struct Moved {
    principals: BTreeSet<String>,
    /// Whether every client may write to a promoted topic, so that the ACLs do not name its producers.
    has_unnamed_producers: bool,
}

impl Moved {
    /// `acls` are the target's.
    pub(super) fn new(acls: &Rules, scope: &Scope, protection: &Protection) -> Self {
        let acls = acls.keys().filter_map(Rule::acl);
        let acls = Vec::from_iter(acls.filter(|acl| scope.has_promoted(acl)));
        let is_open = |name: &str| {
            !protection.is_enforced
                || protection.allow_if_no_acl
                    && !acls.iter().any(|acl| acl.resource_type == Topic && acl.covers(name))
        };
        let mut has_unnamed_producers =
            scope.promoted.iter().any(|(kind, name)| *kind == Topic && is_open(name));
        let mut principals = BTreeSet::new();
        for acl in acls {
            if acl.permission == Allow && matches!(acl.operation, All | Read | Write) {
                principals.insert(acl.principal.clone());
                has_unnamed_producers |= acl.principal == EVERY_PRINCIPAL
                    && acl.resource_type == Topic
                    && acl.operation != Read;
            }
        }
        Self { principals, has_unnamed_producers }
    }

    /// Whether the rule can apply to one of them at the target.
    pub(super) fn uses(&self, rule: &Rule, scope: &Scope) -> bool {
        let includes = |principal: &str| match principal {
            EVERY_PRINCIPAL => self.has_unnamed_producers || !self.principals.is_empty(),
            _ => self.principals.contains(principal),
        };
        match rule {
            Rule::Acl(acl) => {
                let writes_to_copy = (acl.resource_type, acl.operation) == (Topic, Write)
                    && acl.pattern_type == AclPatternType::Literal
                    && scope.following.contains(&acl.name);
                let is_for_producers =
                    acl.resource_type == TransactionalId || acl.operation == IdempotentWrite;
                includes(&acl.principal) && !writes_to_copy
                    || is_for_producers && self.has_unnamed_producers
            }
            Rule::Quota(entity, _) => match entity.get("user") {
                Some(Some(user)) => self.has_unnamed_producers || includes(&format!("User:{user}")),
                _ => includes(EVERY_PRINCIPAL),
            },
        }
    }
}

//! The ACLs by principal, and the verdicts that follow from them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use odeon_metadata::AclDelta;
use odeon_model::Uuid;
use odeon_model::acl::{
    Acl, AclOperation, AclPatternType, AclPermission, AclResourceType, EVERY_PRINCIPAL,
};

use super::table::{Entry, Table};
use super::verdict::{Access, Verdict, covers_host, decides, is_control_topic, names_worker};

/// The name that Kafka tries before it looks for a pattern. It stands for a resource that no ACL names.
const ARBITRARY_NAME: &str = "hardcode";

/// The settings that take part in a verdict.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AclPolicy {
    /// The principals to which ACLs do not apply (`super.users`).
    pub super_users: Vec<String>,
    /// Whether a resource that no ACL matches is open to every client (`allow.everyone.if.no.acl.found`).
    pub allow_if_no_acl: bool,
}

impl AclPolicy {
    /// Whether ACLs do not apply to a principal.
    pub fn is_super_user(&self, principal: &str) -> bool {
        self.super_users.iter().any(|user| user == principal)
    }
}

/// A set of ACLs, arranged for verdicts. Cheap to clone.
#[derive(Debug, Clone)]
pub struct AclIndex {
    policy: Arc<AclPolicy>,
    by_principal: imbl::HashMap<Arc<str>, Table>,
    /// The ACLs of `User:*`, which every verdict reads.
    for_everyone: Table,
    /// The ACLs of all principals. Only kept with `allow_if_no_acl`, which depends on them.
    all: Table,
    len: usize,
}

/// What changes in one table.
#[derive(Default)]
struct TableChange {
    removed: HashSet<Uuid>,
    added: Vec<Arc<Entry>>,
}

impl AclIndex {
    /// An index without ACLs.
    pub fn new(policy: AclPolicy) -> Self {
        Self {
            policy: Arc::new(policy),
            by_principal: imbl::HashMap::new(),
            for_everyone: Table::default(),
            all: Table::default(),
            len: 0,
        }
    }

    /// An index of these ACLs.
    pub fn of(policy: AclPolicy, acls: impl IntoIterator<Item = Acl>) -> Self {
        let ids = (0u128..).map(|number| Uuid(number.to_be_bytes()));
        Self::new(policy)
            .with_delta(AclDelta { removed: Vec::new(), added: ids.zip(acls).collect() })
    }

    /// The index after a change. It takes time in proportion to the ACLs of the principals that the change is about.
    #[must_use]
    pub fn with_delta(&self, delta: AclDelta) -> Self {
        let mut next = self.clone();
        next.len = (self.len + delta.added.len()).saturating_sub(delta.removed.len());
        let mut changes: HashMap<String, TableChange> = HashMap::new();
        let mut whole = TableChange::default();
        for (id, acl) in delta.removed {
            changes.entry(acl.principal).or_default().removed.insert(id);
            whole.removed.insert(id);
        }
        for (id, acl) in delta.added {
            let change = changes.entry(acl.principal.clone()).or_default();
            let entry = Arc::new(Entry { id, acl });
            change.added.push(entry.clone());
            whole.added.push(entry);
        }
        if self.policy.allow_if_no_acl {
            next.all = self.all.changed(&whole.removed, &whole.added);
        }
        for (principal, TableChange { removed, added }) in changes {
            if principal == EVERY_PRINCIPAL {
                next.for_everyone = self.for_everyone.changed(&removed, &added);
                continue;
            }
            let old = next.by_principal.remove(&*principal).unwrap_or_default();
            let table = old.changed(&removed, &added);
            if !table.is_empty() {
                next.by_principal.insert(principal.into(), table);
            }
        }
        next
    }

    /// The settings that take part in a verdict.
    pub fn policy(&self) -> &AclPolicy {
        &self.policy
    }

    /// The number of ACLs.
    pub fn acl_count(&self) -> usize {
        self.len
    }

    fn tables(&self, principal: &str) -> impl Iterator<Item = &Table> + Clone {
        let own = self.by_principal.get(principal);
        own.into_iter().chain([&self.for_everyone])
    }

    /// Decides an access. Kafka: `StandardAuthorizerData.authorize`.
    pub fn verdict(&self, access: Access<'_>) -> Verdict<'_> {
        if self.policy.is_super_user(access.principal) {
            return Verdict::SuperUser;
        }
        let mut allowing = None;
        let is_reserved = is_control_topic(access.resource_type, access.name);
        for table in self.tables(access.principal) {
            for acl in table.covering(access.resource_type, access.name) {
                if !decides(acl, access.operation) || !covers_host(acl, access.host) {
                    continue;
                }
                match acl.permission {
                    AclPermission::Deny => return Verdict::DeniedBy(acl),
                    AclPermission::Allow if is_reserved && !names_worker(acl) => {}
                    AclPermission::Allow => allowing = allowing.or(Some(acl)),
                }
            }
        }
        let is_protected = || {
            let mut acls = self.all.covering(access.resource_type, access.name);
            acls.next().is_some()
        };
        match allowing {
            Some(acl) => Verdict::AllowedBy(acl),
            None if is_reserved => Verdict::Reserved,
            None if self.policy.allow_if_no_acl && !is_protected() => Verdict::Unprotected,
            None => Verdict::NotAllowed,
        }
    }

    /// Whether a client may perform an operation on at least one resource of a type, whether or not such a resource
    /// exists. Implied operations do not count. Kafka: `Authorizer.authorizeByResourceType`.
    pub fn allows_any(
        &self,
        principal: &str,
        host: &str,
        operation: AclOperation,
        resource_type: AclResourceType,
    ) -> bool {
        let arbitrary = Access { principal, host, operation, resource_type, name: ARBITRARY_NAME };
        if self.verdict(arbitrary).is_allowed() {
            return true;
        }
        let applies = |acl: &Acl, permission| {
            acl.permission == permission
                && (acl.operation == operation || acl.operation == AclOperation::All)
                && covers_host(acl, host)
        };
        let tables = self.tables(principal);
        let is_overridden = |allowing: &Acl| {
            let tables = tables.clone();
            let mut acls = tables.flat_map(|table| table.covering(resource_type, &allowing.name));
            acls.any(|acl| applies(acl, AclPermission::Deny) && contains(acl, allowing))
        };
        let mut acls = tables.clone().flat_map(|table| table.of_type(resource_type));
        acls.any(|acl| applies(acl, AclPermission::Allow) && !is_overridden(acl))
    }
}

/// Whether the pattern of `outer`, which matches the name of `inner`, matches everything that `inner` does.
fn contains(outer: &Acl, inner: &Acl) -> bool {
    let is_literal = |acl: &Acl| acl.pattern_type == AclPatternType::Literal;
    let is_wildcard = |acl: &Acl| is_literal(acl) && acl.name == odeon_model::acl::WILDCARD;
    is_wildcard(outer) || (!is_wildcard(inner) && (!is_literal(outer) || is_literal(inner)))
}

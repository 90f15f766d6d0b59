//! The built-in authorizer, which applies the cluster's ACLs. Kafka: `StandardAuthorizer`.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use odeon_metadata::AclDelta;
use odeon_model::acl::{AclOperation, AclResourceType, CLUSTER_NAME};
use odeon_security::acl::{Access, AclIndex, AclPolicy, Verdict};

use crate::authorizer::{Authorizer, Operation, Permission, Requester, Resource, ResourceKind};

/// Applies the ACLs of the metadata image. Until [`AclAuthorizer::set_loaded`], it allows only super users.
pub struct AclAuthorizer {
    index: ArcSwap<AclIndex>,
    is_loaded: AtomicBool,
    only_logs: bool,
}

impl AclAuthorizer {
    /// An authorizer without ACLs. With `only_logs`, the gateway logs its denials and serves the requests anyway.
    pub fn new(policy: AclPolicy, only_logs: bool) -> Self {
        Self {
            index: ArcSwap::from_pointee(AclIndex::new(policy)),
            is_loaded: AtomicBool::new(false),
            only_logs,
        }
    }

    /// Applies a change, which becomes visible as a whole. Only one thread may call this.
    pub fn apply(&self, delta: AclDelta) {
        if delta != AclDelta::default() {
            let next = self.index.load().with_delta(delta);
            self.index.store(Arc::new(next));
        }
    }

    /// Declares that the ACLs include every change that was made before the node started.
    pub fn set_loaded(&self) {
        self.is_loaded.store(true, Ordering::Release);
    }

    /// Whether denials are logged but not enforced (`odeon.acl.mode=log`).
    pub fn only_logs(&self) -> bool {
        self.only_logs
    }

    /// The settings that take part in a verdict.
    pub fn policy(&self) -> AclPolicy {
        self.index.load().policy().clone()
    }

    /// The reason for the verdict on an access, for the audit log.
    pub fn reason(&self, access: Access<'_>) -> String {
        match self.is_loaded.load(Ordering::Acquire) {
            true => self.index.load().verdict(access).to_string(),
            false => "the node has not loaded the ACLs yet".to_owned(),
        }
    }

    /// Whether a topic is open to every client only because no ACL matches it. False until the ACLs are loaded.
    pub fn is_open_topic(&self, name: &str) -> bool {
        let anyone = Requester { principal: "", host: "" };
        let write = access(anyone, Operation::Write, Resource::topic(name));
        self.decide("", |index| index.verdict(write) == Verdict::Unprotected)
    }

    /// The authorizer's metrics in the Prometheus text format.
    pub fn prometheus(&self) -> String {
        let gauges = [
            ("odeon_acls", "ACLs in the cluster.", self.index.load().acl_count()),
            (
                "odeon_acls_enforced",
                "1 if requests that the ACLs deny are rejected, 0 if they are only logged.",
                usize::from(!self.only_logs),
            ),
        ];
        let mut out = String::new();
        for (name, help, value) in gauges {
            out.push_str(&crate::metrics::single(name, "gauge", help, &value));
        }
        out
    }

    fn decide(&self, principal: &str, by_acls: impl FnOnce(&AclIndex) -> bool) -> bool {
        // The flag is read first, so the index is at least as new as it was when the flag was set.
        match self.is_loaded.load(Ordering::Acquire) {
            true => by_acls(&self.index.load()),
            false => self.index.load().policy().is_super_user(principal),
        }
    }

    fn allows_access(&self, access: Access<'_>) -> bool {
        self.decide(access.principal, |index| index.verdict(access).is_allowed())
    }
}

impl Authorizer for AclAuthorizer {
    fn allows(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        self.allows_access(access(requester, operation, resource))
    }

    fn allows_any(
        &self,
        Requester { principal, host }: Requester<'_>,
        operation: Operation,
        kind: ResourceKind,
    ) -> Option<bool> {
        let (operation, resource_type) = (acl_operation(operation), resource_type(kind));
        Some(
            self.decide(principal, |index| {
                index.allows_any(principal, host, operation, resource_type)
            }),
        )
    }

    fn permits(&self, requester: Requester<'_>, permission: Permission<'_>) -> bool {
        self.allows_access(permission_access(requester, permission))
    }
}

impl fmt::Debug for AclAuthorizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AclAuthorizer")
            .field("acls", &self.index.load().acl_count())
            .field("only_logs", &self.only_logs)
            .finish_non_exhaustive()
    }
}

/// An operation on a resource, in the terms of ACLs.
pub(crate) fn access<'a>(
    Requester { principal, host }: Requester<'a>,
    operation: Operation,
    resource: Resource<'a>,
) -> Access<'a> {
    Access {
        principal,
        host,
        operation: acl_operation(operation),
        resource_type: resource_type(resource.kind),
        name: resource.name,
    }
}

/// A permission, in the terms of ACLs.
pub(crate) fn permission_access<'a>(
    Requester { principal, host }: Requester<'a>,
    permission: Permission<'a>,
) -> Access<'a> {
    use AclOperation::{CreateTokens, Delete, Describe, DescribeTokens, TwoPhaseCommit};
    use AclResourceType::{Cluster, DelegationToken, TransactionalId, User};
    let (operation, resource_type, name) = match permission {
        Permission::DeleteAnyTopic => (Delete, Cluster, CLUSTER_NAME),
        Permission::DescribeToken { token_id } => (Describe, DelegationToken, token_id),
        Permission::CreateTokensFor { principal } => (CreateTokens, User, principal),
        Permission::DescribeTokensOf { principal } => (DescribeTokens, User, principal),
        Permission::TwoPhaseCommit { transactional_id } => {
            (TwoPhaseCommit, TransactionalId, transactional_id)
        }
    };
    Access { principal, host, operation, resource_type, name }
}

fn acl_operation(operation: Operation) -> AclOperation {
    match operation {
        Operation::Read => AclOperation::Read,
        Operation::Write => AclOperation::Write,
        Operation::Create => AclOperation::Create,
        Operation::Delete => AclOperation::Delete,
        Operation::Alter => AclOperation::Alter,
        Operation::Describe => AclOperation::Describe,
        Operation::ClusterAction => AclOperation::ClusterAction,
        Operation::DescribeConfigs => AclOperation::DescribeConfigs,
        Operation::AlterConfigs => AclOperation::AlterConfigs,
        Operation::IdempotentWrite => AclOperation::IdempotentWrite,
    }
}

fn resource_type(kind: ResourceKind) -> AclResourceType {
    match kind {
        ResourceKind::Topic => AclResourceType::Topic,
        ResourceKind::Group => AclResourceType::Group,
        ResourceKind::Cluster => AclResourceType::Cluster,
        ResourceKind::TransactionalId => AclResourceType::TransactionalId,
    }
}

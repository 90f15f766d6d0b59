//! How handlers ask the authorizer.
//!
//! | method | use | a denial |
//! |---|---|---|
//! | `allows`, `permits` | a resource that the request names | is audited |
//! | `shows`, `shows_permission` | an entry of a listing, or an optional part of a response | is not audited |
//! | `holds` | a broad right, before the narrow one that would also suffice | is not audited |
//!
//! With `odeon.acl.mode=log`, the first two rows allow everything. `holds` does not, so that the narrow right is
//! checked and its denial is logged.

use odeon_security::acl::Access;

use crate::acl_authorizer::{access, permission_access};
use crate::audit::{AuditEvent, Origin};
use crate::authorizer::{Operation, Permission, Resource, ResourceKind, operations_of};
use crate::context::{GatewayState, RequestContext};

impl GatewayState {
    /// Whether a client may perform an operation on a resource that it named. A denial is audited.
    pub fn allows(&self, origin: Origin<'_>, operation: Operation, resource: Resource<'_>) -> bool {
        let requester = origin.requester();
        self.authorizer.allows(requester, operation, resource)
            || self.deny(origin, access(requester, operation, resource))
    }

    pub(crate) fn only_logs(&self) -> bool {
        self.acls.as_ref().is_some_and(|acls| acls.only_logs())
    }

    /// Audits a denial, and returns whether the request is served anyway.
    #[cold]
    fn deny(&self, origin: Origin<'_>, access: Access<'_>) -> bool {
        let only_logs = self.only_logs();
        self.audit.record_denial(|| {
            let reason = self.acls.as_ref().map(|acls| acls.reason(access));
            AuditEvent::new(if only_logs { "would_deny" } else { "denied" }, origin)
                .with("operation", access.operation)
                .with("resource_type", access.resource_type)
                .with("resource", access.name)
                .with("reason", reason.as_deref().unwrap_or("the custom authorizer denied it"))
        });
        only_logs
    }
}

impl RequestContext {
    /// The client, as the audit log names it.
    pub fn origin(&self) -> Origin<'_> {
        Origin {
            principal: &self.peer.principal,
            host: &self.peer.host,
            listener: &self.peer.listener,
            client_id: &self.client_id,
        }
    }

    /// Writes a change that this request made to the audit log. `describe` adds its fields.
    pub fn audit(&self, event: &'static str, describe: impl FnOnce(AuditEvent) -> AuditEvent) {
        let audit = &self.gateway.audit;
        if audit.records_changes() {
            audit.record(describe(AuditEvent::new(event, self.origin())));
        }
    }

    /// Whether the client may perform `operation` on a resource that its request names.
    pub fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.gateway.allows(self.origin(), operation, resource)
    }

    /// Whether the client may perform `operation` on the topic `name`.
    pub fn allows_topic(&self, operation: Operation, name: &str) -> bool {
        self.allows(operation, Resource::topic(name))
    }

    /// Whether the client may perform `operation` on the group `name`.
    pub fn allows_group(&self, operation: Operation, name: &str) -> bool {
        self.allows(operation, Resource::group(name))
    }

    /// Whether the client may perform `operation` on the cluster.
    pub fn allows_cluster(&self, operation: Operation) -> bool {
        self.allows(operation, Resource::CLUSTER)
    }

    /// Whether the client has a permission that its request needs.
    pub fn permits(&self, permission: Permission<'_>) -> bool {
        let (gateway, requester) = (&self.gateway, self.requester());
        gateway.authorizer.permits(requester, permission)
            || gateway.deny(self.origin(), permission_access(requester, permission))
    }

    /// Whether a response may include a resource that the request does not name.
    pub fn shows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.holds(operation, resource) || self.gateway.only_logs()
    }

    /// Whether a listing may include the topic `name`.
    pub fn shows_topic(&self, name: &str) -> bool {
        self.shows(Operation::Describe, Resource::topic(name))
    }

    /// Like [`RequestContext::shows`], for a [`Permission`].
    pub fn shows_permission(&self, permission: Permission<'_>) -> bool {
        self.gateway.authorizer.permits(self.requester(), permission) || self.gateway.only_logs()
    }

    /// Whether the client has a right whose absence does not by itself reject the request.
    pub fn holds(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let authorizer = &self.gateway.authorizer;
        authorizer.allows_unnamed(self.requester(), operation, resource)
    }

    /// Whether the client may write to at least one topic, or could once that topic exists.
    pub fn may_write_some_topic(&self) -> bool {
        let (authorizer, requester) = (&self.gateway.authorizer, self.requester());
        let by_pattern = authorizer.allows_any(requester, Operation::Write, ResourceKind::Topic);
        by_pattern.unwrap_or_else(|| {
            let image = self.node().image.get();
            let mut topics = image.topics();
            topics.any(|topic| self.holds(Operation::Write, Resource::topic(&topic.name)))
        })
    }

    /// Whether the client may delete the topic `name`.
    pub fn allows_deleting_topic(&self, name: &str) -> bool {
        let gateway = &self.gateway;
        if gateway.authorizer.permits(self.requester(), Permission::DeleteAnyTopic) {
            return true;
        }
        // An ACL that denies Describe also prevents deletion, as in Kafka.
        self.allows_topic(Operation::Delete, name)
            && (gateway.acls.is_none() || self.allows_topic(Operation::Describe, name))
    }

    /// The bit field of all operations that the client may perform on a resource (KIP-430).
    pub fn authorized_operations(&self, kind: ResourceKind, name: &str) -> i32 {
        let operations = operations_of(kind).iter();
        let allowed =
            operations.filter(|operation| self.shows(**operation, Resource { kind, name }));
        allowed.fold(0, |bits, operation| bits | (1 << (*operation as i32)))
    }
}

//! Gives a node's Connect worker the node's authorizer and audit log.

use std::sync::{Arc, Weak};

use odeon_connect::{Authorization, User};
use odeon_gateway::audit::{AuditEvent, Origin};
use odeon_gateway::http::{self, HttpSettings};
use odeon_gateway::{GatewayState, Operation, Resource, ResourceKind};
use odeon_model::acl::{AclOperation, AclResourceType};

use crate::node::acls;

/// Denies everything once the node has stopped.
#[derive(Debug)]
pub(super) struct NodeAuthorization {
    gateway: Weak<GatewayState>,
    local_user: User,
}

impl NodeAuthorization {
    /// `None` unless the node has the built-in ACLs, or a custom authorizer and logins.
    pub(super) fn of(gateway: &Arc<GatewayState>) -> Option<Arc<dyn Authorization>> {
        let config = &gateway.node.config;
        let has_custom =
            !gateway.authorizer.is_allow_all() && HttpSettings::read(config).requires_login();
        if gateway.acls.is_none() && !has_custom {
            return None;
        }
        Some(Arc::new(Self {
            gateway: Arc::downgrade(gateway),
            local_user: User::new(acls::local_principal(config), "127.0.0.1"),
        }))
    }
}

impl Authorization for NodeAuthorization {
    fn allows(
        &self,
        user: &User,
        operation: AclOperation,
        kind: AclResourceType,
        name: &str,
    ) -> bool {
        let known = self.gateway.upgrade().zip(translate(operation, kind, name));
        known.is_some_and(|(gateway, (operation, resource))| {
            gateway.allows(origin(user), operation, resource)
        })
    }

    fn shows(
        &self,
        user: &User,
        operation: AclOperation,
        kind: AclResourceType,
        name: &str,
    ) -> bool {
        let known = self.gateway.upgrade().zip(translate(operation, kind, name));
        known.is_some_and(|(gateway, (operation, resource))| {
            let requester = origin(user).requester();
            gateway.authorizer.allows_unnamed(requester, operation, resource)
                || gateway.acls.as_ref().is_some_and(|acls| acls.only_logs())
        })
    }

    fn has_topic(&self, name: &str) -> bool {
        let gateway = self.gateway.upgrade();
        gateway.is_some_and(|gateway| gateway.node.image.get().topic(name).is_some())
    }

    fn local_user(&self) -> User {
        self.local_user.clone()
    }

    fn audit(&self, user: &User, connector: &str, action: &str) {
        if let Some(gateway) = self.gateway.upgrade() {
            let event = AuditEvent::new("connector_changed", origin(user));
            let event = event.with("connector", connector).with("action", action);
            gateway.audit.record(event);
        }
    }
}

fn origin(user: &User) -> Origin<'_> {
    Origin {
        principal: &user.principal,
        host: &user.host,
        listener: http::LISTENER,
        client_id: "connect",
    }
}

/// `None` for what a worker never asks about.
fn translate(
    operation: AclOperation,
    kind: AclResourceType,
    name: &str,
) -> Option<(Operation, Resource<'_>)> {
    let operation = match operation {
        AclOperation::Read => Operation::Read,
        AclOperation::Write => Operation::Write,
        AclOperation::Create => Operation::Create,
        AclOperation::Delete => Operation::Delete,
        AclOperation::Alter => Operation::Alter,
        AclOperation::Describe => Operation::Describe,
        AclOperation::AlterConfigs => Operation::AlterConfigs,
        _ => return None,
    };
    let kind = match kind {
        AclResourceType::Topic => ResourceKind::Topic,
        AclResourceType::Group => ResourceKind::Group,
        AclResourceType::Cluster => ResourceKind::Cluster,
        _ => return None,
    };
    Some((operation, Resource { kind, name }))
}

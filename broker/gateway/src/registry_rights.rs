//! Gives the schema registry the node's authorizer and audit log.

use std::sync::{Arc, Weak};

use odeon_registry::{Request, Right, Rights};

use crate::audit::AuditEvent;
use crate::http::Caller;
use crate::{GatewayState, Operation, Resource};

/// Denies everything once the node has stopped.
#[derive(Debug)]
struct Callers(Weak<GatewayState>, Vec<Caller>);

impl GatewayState {
    /// The rights in the schema registry that every one of `callers` has.
    pub fn registry_rights(self: &Arc<Self>, callers: Vec<Caller>) -> Arc<dyn Rights> {
        Arc::new(Callers(Arc::downgrade(self), callers))
    }
}

impl Callers {
    fn all(&self, has_right: impl Fn(&GatewayState, &Caller) -> bool) -> bool {
        self.0
            .upgrade()
            .is_some_and(|gateway| self.1.iter().all(|caller| has_right(&gateway, caller)))
    }
}

impl Rights for Callers {
    fn allows(&self, right: Right, topic: Option<&str>) -> bool {
        let operation = match right {
            Right::Describe => Operation::Describe,
            Right::Write => Operation::Write,
            Right::Delete => Operation::Delete,
            Right::AlterConfigs => Operation::AlterConfigs,
        };
        let resource = topic.map_or(Resource::CLUSTER, Resource::topic);
        self.all(|gateway, caller| gateway.allows(caller.origin(), operation, resource))
    }

    fn shows(&self, topic: Option<&str>) -> bool {
        let resource = topic.map_or(Resource::CLUSTER, Resource::topic);
        self.all(|gateway, caller| {
            let requester = caller.origin().requester();
            gateway.authorizer.allows_unnamed(requester, Operation::Describe, resource)
                || gateway.only_logs()
        })
    }

    fn audit(&self, request: &Request) {
        if let Some((gateway, caller)) = self.0.upgrade().zip(self.1.first())
            && gateway.audit.records_changes()
        {
            let event = AuditEvent::new("registry_changed", caller.origin());
            gateway
                .audit
                .record(event.with("method", &*request.method).with("path", &*request.target));
        }
    }
}

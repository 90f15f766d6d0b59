//! Closes the worker's offsets topic where `allow.everyone.if.no.acl.found` would open it to every client.
//!
//! The verdicts must stay Kafka's, because Kafka Connect uses a topic of the same name. So once Connect is in use, the
//! node creates an ordinary ACL that names the topic, and the topic is then no longer one for which no ACL is found.

use std::sync::Arc;
use std::time::Duration;

use odeon_actors::node::NodeHandle;
use odeon_connect::WorkerConfig;
use odeon_gateway::audit::{AuditEvent, AuditLog, Origin};
use odeon_gateway::{AclAuthorizer, GatewayState};
use odeon_kernel::watch;
use odeon_model::acl::{Acl, AclOperation, AclResourceType};

use crate::node::acls::LOCAL_SUPER_USER;

const RETRY_BACKOFF: Duration = Duration::from_secs(1);

static CLOSING: odeon_kernel::StallKind = odeon_kernel::StallKind {
    symptom: "cannot create an ACL for Connect's offsets topic, which stays open to all users",
    remedy: "Repair the cause, or create any ACL for the topic.",
};

struct Guard {
    node: NodeHandle,
    acls: Arc<AclAuthorizer>,
    audit: Arc<AuditLog>,
    control_topic: String,
    offsets_topic: String,
}

/// Keeps the offsets topic closed until `node_alive` ends.
pub(super) fn maintain(
    gateway: &GatewayState,
    config: &WorkerConfig,
    mut node_alive: watch::Receiver<()>,
) {
    let Some(acls) = (gateway.acls.clone()).filter(|acls| acls.policy().allow_if_no_acl) else {
        return;
    };
    let guard = Guard {
        node: gateway.node.clone(),
        acls,
        audit: gateway.audit.clone(),
        control_topic: config.control_topic(),
        offsets_topic: config.offsets_topic(),
    };
    odeon_kernel::spawn(async move {
        tokio::select! {
            biased;
            _ = node_alive.changed() => {}
            () = guard.run() => {}
        }
    });
}

impl Guard {
    async fn run(&self) {
        let (mut image, topic) = (self.node.image.clone(), &self.offsets_topic);
        let acl = Acl::allow(LOCAL_SUPER_USER, AclOperation::All, AclResourceType::Topic, topic);
        let mut stall = self.node.stalls.track(&CLOSING);
        while image
            .wait_for(|image| {
                image.topic(&self.control_topic).is_some() && self.acls.is_open_topic(topic)
            })
            .await
            .is_ok()
        {
            let created = self.node.controller.create_acls(vec![acl.clone()]).await;
            stall.record(topic, &created);
            // Another node may create the ACL.
            stall.lapse_after(Duration::from_secs(60));
            match created {
                Ok(()) => self.report(&acl),
                Err(error) => tracing::warn!(
                    topic,
                    ?error,
                    "failed to create the ACL for Connect's offsets topic"
                ),
            }
            self.node.clock.sleep(RETRY_BACKOFF).await;
        }
    }

    fn report(&self, acl: &Acl) {
        tracing::info!(
            topic = acl.name,
            "created an ACL for Connect's offsets topic, so allow.everyone.if.no.acl.found no longer opens it"
        );
        let origin = Origin {
            principal: LOCAL_SUPER_USER,
            host: "127.0.0.1",
            listener: "",
            client_id: "connect",
        };
        self.audit.record(AuditEvent::new("acl_created", origin).with("acl", acl));
    }
}

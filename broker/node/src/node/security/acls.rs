//! Sets up a node's authorization: the built-in ACL authorizer and the audit log.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use odeon_actors::controller::ImageObserver;
use odeon_actors::node::NodeHandle;
use odeon_gateway::audit::{AuditFile, AuditLog, AuditSink};
use odeon_gateway::{AclAuthorizer, Authorizer, GatewayState};
use odeon_kernel::supervisor::ChildSpec;
use odeon_kernel::{SharedClock, watch};
use odeon_metadata::MetadataImage;
use odeon_model::config::{BrokerConfig, Value};
use odeon_model::{NodeId, Uuid};
use odeon_security::acl::AclPolicy;

use crate::node::{NodeError, NodeOptions};

/// The value of `authorizer.class.name` that selects the built-in authorizer.
const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// The default principal of clients in the node's process. No login can yield it, because its type is not `User`.
pub(in crate::node) const LOCAL_SUPER_USER: &str = "Odeon:local";
const ANONYMOUS: &str = "User:ANONYMOUS";
const LOCAL_PRINCIPAL_KEY: &str = "odeon.acl.local.principal";
const AUDIT_FILE_KEY: &str = "odeon.audit.log.file";
/// How long a controller waits before it asks the active controller again how far the metadata is committed.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// Whether the configuration selects the built-in ACL authorizer.
pub(crate) fn is_enabled(config: &BrokerConfig) -> bool {
    config.authorizer_class_name.trim() == STANDARD_AUTHORIZER
}

/// The principal of clients in the node's process.
pub(in crate::node) fn local_principal(config: &BrokerConfig) -> &str {
    match is_enabled(config) {
        true => text(config, LOCAL_PRINCIPAL_KEY).unwrap_or(LOCAL_SUPER_USER),
        false => ANONYMOUS,
    }
}

/// The principal of the node's Connect worker on this node. The worker checks its connectors' rights itself.
pub(in crate::node) fn worker_principal(config: &BrokerConfig) -> &'static str {
    match is_enabled(config) {
        true => LOCAL_SUPER_USER,
        false => ANONYMOUS,
    }
}

/// A node's authorizer and audit log.
#[derive(Debug, Clone)]
pub(in crate::node) struct Authorization {
    pub(in crate::node) authorizer: Arc<dyn Authorizer>,
    /// The same authorizer, if it is the built-in one.
    pub(in crate::node) acls: Option<Arc<AclAuthorizer>>,
    pub(in crate::node) audit: Arc<AuditLog>,
}

impl Authorization {
    /// Validates the settings, and creates the audit log's file.
    pub(in crate::node) fn new(
        options: &NodeOptions,
        clock: &SharedClock,
    ) -> Result<Self, NodeError> {
        let config = &options.config;
        let acls = built_in(options)?.map(Arc::new);
        let sink = match text(config, AUDIT_FILE_KEY) {
            Some(path) => AuditSink::File(Mutex::new(audit_file(config, path)?)),
            None if acls.is_some() => AuditSink::NodeLog,
            None => AuditSink::Nowhere,
        };
        Ok(Self {
            authorizer: match &acls {
                Some(acls) => acls.clone(),
                None => options.authorizer.clone(),
            },
            acls,
            audit: Arc::new(AuditLog::new(sink, clock.clone())),
        })
    }

    /// Keeps the ACLs as new as the metadata image. A broker's ACLs count as loaded once the image has the
    /// registration of this process, which follows every change that was made before the start.
    pub(in crate::node) fn observer(
        &self,
        node_id: NodeId,
        incarnation_id: Uuid,
    ) -> Option<ImageObserver> {
        let acls = self.acls.clone()?;
        Some(Box::new(move |before: &MetadataImage, image: &MetadataImage| {
            acls.apply(image.acls_since(before));
            let own = image.broker(node_id);
            if own.is_some_and(|own| own.incarnation_id == incarnation_id) {
                acls.set_loaded();
            }
        }))
    }
}

/// A node that is only a controller does not register, and a broker's registration can be late. So ACLs and users also
/// count as loaded once the node has applied everything that the active controller had committed. The task ends with
/// `node_alive`.
pub(in crate::node) fn load_after_catching_up(
    gateway: &Arc<GatewayState>,
    mut node_alive: watch::Receiver<()>,
) {
    let lacks_acls = gateway.acls.is_some() && !gateway.node.config.roles.broker;
    if !lacks_acls && !gateway.logins.uses_sasl() {
        return;
    }
    let (node, gateway) = (gateway.node.clone(), Arc::downgrade(gateway));
    odeon_kernel::spawn(async move {
        tokio::select! {
            biased;
            _ = node_alive.changed() => {}
            Some(()) = catch_up(&node) => if let Some(gateway) = gateway.upgrade() {
                gateway.acls.iter().for_each(|acls| acls.set_loaded());
                gateway.logins.set_caught_up();
            }
        }
    });
}

async fn catch_up(node: &NodeHandle) -> Option<()> {
    let index = loop {
        match node.controller.committed_index().await {
            Ok(index) => break index,
            Err(_) => node.clock.sleep(RETRY_BACKOFF).await,
        }
    };
    let mut image = node.image.clone();
    let applied = image.wait_for(|image| image.position().index >= index);
    applied.await.ok().map(drop)
}

/// The actor that writes the audit log, if the node has one.
pub(in crate::node) fn audit_writer(gateway: &GatewayState) -> Option<ChildSpec> {
    let spec = gateway.audit.clone().writer(gateway.node.blocking);
    gateway.audit.is_enabled().then_some(spec)
}

fn text<'a>(config: &'a BrokerConfig, key: &str) -> Option<&'a str> {
    let value = config.properties.get(key).map(|value| value.trim());
    value.filter(|value| !value.is_empty())
}

fn rejected(config: &BrokerConfig, key: &str, reason: &str) -> NodeError {
    let value = text(config, key).unwrap_or_default();
    NodeError::Unsupported(format!("{key}={value}: {reason}"))
}

/// The built-in authorizer, if the configuration selects it.
fn built_in(options: &NodeOptions) -> Result<Option<AclAuthorizer>, NodeError> {
    let config = &options.config;
    let reject = |key, reason: &str| Err(rejected(config, key, reason));
    let class_key = "authorizer.class.name";
    let only_logs = text(config, "odeon.acl.mode") == Some("log");
    if !is_enabled(config) {
        if text(config, class_key).is_some() {
            let reason =
                format!("Odeon cannot load Java classes; for ACLs, use {STANDARD_AUTHORIZER}");
            return reject(class_key, &reason);
        }
        let mut keys = ["odeon.acl.mode", LOCAL_PRINCIPAL_KEY].into_iter();
        if let Some(key) = keys.find(|key| text(config, key).is_some()) {
            return reject(key, &format!("this needs {class_key}={STANDARD_AUTHORIZER}"));
        }
        if text(config, "super.users").is_some() {
            tracing::warn!(
                "super.users is set but {class_key} is not, so this node applies no ACLs"
            );
        }
        return Ok(None);
    }
    if !options.authorizer.is_allow_all() {
        return reject(class_key, "the node also has a custom authorizer; use one of the two");
    }
    if !local_principal(config).contains(':') {
        return reject(LOCAL_PRINCIPAL_KEY, "a principal has the form User:NAME");
    }
    let users = text(config, "super.users").unwrap_or_default().split(';');
    let users = users.map(str::trim).filter(|user| !user.is_empty());
    let mut super_users: Vec<String> = users.map(str::to_owned).collect();
    if super_users.iter().any(|user| !user.contains(':')) {
        return reject("super.users", "each principal must have the form User:NAME");
    }
    if super_users.iter().any(|user| user.replace(' ', "").contains(",User:")) {
        tracing::warn!("super.users has a comma between principals; the separator is a semicolon");
    }
    super_users.push(LOCAL_SUPER_USER.to_owned());
    if only_logs {
        tracing::warn!(
            "ACLs are NOT ENFORCED: with odeon.acl.mode=log, denied requests are logged and then served"
        );
    }
    let allow_if_no_acl = config.layers().value("allow.everyone.if.no.acl.found");
    let policy = AclPolicy {
        super_users,
        allow_if_no_acl: allow_if_no_acl.as_ref().and_then(Value::as_bool) == Some(true),
    };
    Ok(Some(AclAuthorizer::new(policy, only_logs)))
}

fn audit_file(config: &BrokerConfig, path: &str) -> Result<AuditFile, NodeError> {
    let max_bytes = config.layers().value("odeon.audit.log.max.bytes");
    let max_bytes = max_bytes.and_then(|value| value.as_i64()?.try_into().ok());
    AuditFile::create(path.into(), max_bytes.unwrap_or(u64::MAX)).map_err(|error| {
        rejected(config, AUDIT_FILE_KEY, &format!("cannot open the file: {error}"))
    })
}

//! Runs a Kafka request for the user of a console, which may be another node's.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;

use super::{ANONYMOUS, Caller, HttpAccess, Rejection, settings};
use crate::context::Peer;
use crate::dispatch::{self, ConnectionState, Outcome, Request};
use crate::frame::{Frame, admit};

/// The response to a relayed request.
#[derive(Debug)]
#[non_exhaustive]
pub struct Relayed {
    /// The response's frame, without its length.
    pub frame: Bytes,
    /// How long the caller's next request must wait, because a quota is exceeded.
    pub throttle: Duration,
}

impl HttpAccess {
    /// Rejects a caller who did not log in at another node, if this node requires a login.
    ///
    /// # Errors
    /// Status 403.
    pub fn admit_relayed(&self, caller: &Caller) -> Result<(), Rejection> {
        if caller.principal == ANONYMOUS && self.requires_login() {
            let node = self.gateway.node.node_id;
            let message = format!("node {node} requires a login; use that node's console");
            return Err(Rejection::new(403, message));
        }
        Ok(())
    }

    /// Handles a request's frame, without its length, as if `caller` had sent it to a client listener. The authorizer,
    /// the audit log and quotas apply.
    ///
    /// # Errors
    /// A connection would have been closed for this request.
    pub async fn relay(&self, caller: &Caller, frame: Bytes) -> Result<Relayed, Rejection> {
        let gateway = &self.gateway;
        let config = &gateway.node.config;
        let invalid = || {
            let node = gateway.node.node_id;
            Rejection::new(400, format!("node {node} does not accept this request"))
        };
        // Metadata lists the brokers that have the listener, and every broker has the one for other brokers.
        let listeners = settings::serving_listeners(config);
        let common = &config.network.inter_broker_listener_name;
        let listener = listeners.iter().find(|one| one.name == *common);
        let listener = listener.or(listeners.first()).ok_or_else(invalid)?;
        let peer = Arc::new(Peer {
            principal: caller.principal.clone(),
            is_delegated: false,
            host: caller.host.clone(),
            port: 0,
            software: OnceLock::new(),
            listener: Arc::from(&*listener.name),
            security_protocol: Arc::from(listener.protocol.name()),
        });
        let frame = Frame { permit: admit(&gateway.budget, frame.len()).await, bytes: frame };
        let (now, mut state) = (gateway.node.clock.monotonic(), ConnectionState::default());
        let request = Request::parse(gateway, &peer, frame, now, &mut state).ok_or_else(invalid)?;
        match dispatch::start(request).await.outcome.await {
            Outcome::Answer { segments, throttle, .. } => {
                Ok(Relayed { frame: Bytes::from(segments.concat()).slice(4..), throttle })
            }
            Outcome::Nothing { .. } | Outcome::Close => Err(invalid()),
        }
    }
}

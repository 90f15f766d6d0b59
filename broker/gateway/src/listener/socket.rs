//! The steps of one client's socket: the TLS handshake, the login, then its requests.

use std::net::IpAddr;
use std::sync::Arc;

use tokio::net::TcpStream;

use super::ListenerConfig;
use crate::audit::{AuditEvent, Origin};
use crate::connection::{serve_secured, serve_split};
use crate::context::{GatewayState, Peer};
use crate::tls;

/// Takes a connection through its listener's handshake and login, and serves it.
pub(super) async fn serve(
    stream: TcpStream,
    ip: IpAddr,
    gateway: Arc<GatewayState>,
    mut peer: Peer,
    config: ListenerConfig,
) {
    if !crate::quotas::admit_connection(&gateway, &peer.host).await {
        return;
    }
    crate::response_writer::limit_unsent(&stream, None);
    let (limits, sasl) = (config.connection, config.sasl);
    if config.tls.is_none() && sasl.is_none() {
        let (read, write) = stream.into_split();
        return serve_split(read, write, gateway, peer, limits).await;
    }
    let mut pending = gateway.logins.admit(ip);
    let Some(stores) = config.tls else {
        let (read, write) = stream.into_split();
        return Box::pin(serve_secured(read, write, gateway, peer, limits, sasl, pending)).await;
    };
    let handshake = Box::pin(tls::accept(&gateway.tls, &stores, stream, &mut peer));
    if let Some((read, write)) = pending.guard(handshake).await.flatten() {
        audit_certificate(&gateway, &peer);
        Box::pin(serve_secured(read, write, gateway, peer, limits, sasl, pending)).await;
    }
}

/// Audits the login of a client whose principal came from its certificate.
fn audit_certificate(gateway: &GatewayState, peer: &Peer) {
    if peer.principal != "User:ANONYMOUS" {
        let origin = Origin {
            principal: &peer.principal,
            host: &peer.host,
            listener: &peer.listener,
            client_id: "",
        };
        let event = AuditEvent::new("login", origin).with("mechanism", "certificate");
        gateway.audit.record(event);
    }
}

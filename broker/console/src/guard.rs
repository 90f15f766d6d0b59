//! Applies a node's logins and authorizer to HTTP requests.

use actix_web::http::StatusCode;
use actix_web::http::header::{AUTHORIZATION, HeaderValue, WWW_AUTHENTICATE};
use actix_web::{HttpRequest, HttpResponse};
use odeon_gateway::Operation;
use odeon_gateway::http::{Caller, Channel, HttpAccess, Rejection};
use serde_json::{Value, json};

/// Returns what the TLS handshake established about the client, which is nothing on a port without TLS.
pub(crate) fn channel(request: &HttpRequest) -> Channel {
    request.conn_data::<Channel>().cloned().unwrap_or_default()
}

/// The address of the request's connection. Forwarding headers are not trusted.
pub(crate) fn address(request: &HttpRequest) -> std::net::IpAddr {
    let unknown = std::net::Ipv4Addr::UNSPECIFIED.into();
    request.peer_addr().map_or(unknown, |peer| peer.ip().to_canonical())
}

/// Finds out who sent a request.
pub(crate) async fn identify(
    access: &HttpAccess,
    request: &HttpRequest,
) -> Result<Caller, Rejection> {
    let header = request.headers().get(AUTHORIZATION);
    let header = header.map(|value| value.to_str().unwrap_or_default());
    (access.identify(&channel(request), address(request), header)).await
}

/// Admits a request to the console if its sender may perform `operation` on the cluster.
pub(crate) async fn admit(
    access: &HttpAccess,
    request: &HttpRequest,
    operation: Operation,
) -> Result<Caller, Rejection> {
    let caller = identify(access, request).await?;
    access.authorize(&caller, operation).map(|()| caller)
}

/// The console's response to a rejected request.
pub(crate) fn rejected(access: &HttpAccess, rejection: &Rejection) -> HttpResponse {
    respond(access, rejection, &json!({"error": rejection.message}))
}

/// A response with the rejection's status, and the challenges that go with it.
pub(crate) fn respond(access: &HttpAccess, rejection: &Rejection, body: &Value) -> HttpResponse {
    let status = StatusCode::from_u16(rejection.status).unwrap_or(StatusCode::FORBIDDEN);
    let mut response = HttpResponse::build(status);
    response.insert_header(("x-content-type-options", "nosniff"));
    let mut response = response.json(body);
    if status == StatusCode::UNAUTHORIZED {
        add_challenges(access, &mut response);
    }
    response
}

/// Adds the `WWW-Authenticate` headers of a response with status 401.
pub(crate) fn add_challenges(access: &HttpAccess, response: &mut HttpResponse) {
    for challenge in access.challenges() {
        let challenge = HeaderValue::from_static(challenge);
        response.headers_mut().append(WWW_AUTHENTICATE, challenge);
    }
}

//! Logging in and out, and who a request's sender is.

use actix_web::http::Method;
use actix_web::http::header::{AUTHORIZATION, COOKIE, SET_COOKIE};
use actix_web::{HttpRequest, HttpResponse, web};
use odeon_gateway::http::{Caller, Login};
use odeon_gateway::{Operation, Resource};
use serde::Deserialize;
use serde_json::json;

use super::{Api, ApiError, Call, Outcome, parse_body, read_body};
use crate::guard;

/// The body of a login is read before its sender is known.
const MAX_LOGIN_BYTES: usize = 32 << 10;

#[derive(Debug, Clone)]
pub(super) struct Identified {
    pub(super) caller: Caller,
    /// Whether the request was identified by a session's cookie.
    pub(super) has_session: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LoginForm {
    user: Option<String>,
    password: Option<String>,
    token: Option<String>,
}

/// A browser sends a host's cookies to all its ports, so the consoles of one host need different names.
fn cookie_name(api: &Api) -> String {
    let node = &api.access.gateway().node;
    let cluster = node.cluster_id.chars().filter(char::is_ascii_alphanumeric);
    format!("odeon-{}-{}", cluster.take(8).collect::<String>(), node.node_id)
}

fn token<'a>(api: &Api, request: &'a HttpRequest) -> Option<&'a str> {
    let prefix = format!("{}=", cookie_name(api));
    // Another application's cookie need not be text.
    (request.headers().get_all(COOKIE))
        .flat_map(|header| header.as_bytes().split(|byte| *byte == b';'))
        .find_map(|cookie| cookie.trim_ascii().strip_prefix(prefix.as_bytes()))
        .and_then(|token| str::from_utf8(token).ok())
}

/// An `Authorization` header comes first, then a session, and then a client certificate.
pub(super) async fn identify(api: &Api, request: &HttpRequest) -> Result<Identified, ApiError> {
    let token = token(api, request).filter(|_| !request.headers().contains_key(AUTHORIZATION));
    let (channel, address) = (guard::channel(request), guard::address(request));
    let resumed = token.and_then(|token| api.access.resume_session(&channel, address, token));
    Ok(Identified {
        has_session: resumed.is_some(),
        caller: match resumed {
            Some(caller) => caller,
            None => guard::identify(&api.access, request).await?,
        },
    })
}

pub(super) async fn describe(call: &Call) -> Outcome {
    let (gateway, principal) = (call.gateway(), &call.caller.principal);
    let is_open = gateway.acls.is_none() && !call.api.access.requires_login();
    Ok(json!({
        "user": principal.strip_prefix("User:").unwrap_or(principal),
        "principal": principal,
        "login_required": call.api.access.requires_login(),
        "can_log_out": call.has_session,
        "schemas": super::schemas::has_topic(call),
        "can_describe_cluster": is_open || call.may(Operation::Describe, Resource::CLUSTER),
        "read_only": call.api.is_read_only(),
        "node_id": gateway.node.node_id,
        "cluster_id": gateway.node.cluster_id,
        "version": env!("CARGO_PKG_VERSION"),
        "connect": call.api.worker.is_some(),
        "acls": gateway.acls.is_some(),
        "allowed": call.allowed(Resource::CLUSTER),
    }))
}

/// Logs in or out.
pub(super) async fn change(
    api: &Api,
    request: &HttpRequest,
    payload: web::Payload,
) -> Result<HttpResponse, ApiError> {
    let value = match *request.method() {
        Method::POST => log_in(api, request, payload).await?,
        Method::DELETE => "; Max-Age=0".to_owned(),
        _ => {
            return Err(ApiError::new(405, "a session supports GET, POST and DELETE"));
        }
    };
    if let Some(previous) = token(api, request) {
        api.access.close_session(previous);
    }
    let behind_tls = request.headers().get("x-forwarded-proto");
    let secure = match api.access.uses_tls() || behind_tls.is_some_and(|one| one == "https") {
        true => "; Secure",
        false => "",
    };
    let name = cookie_name(api);
    let cookie = format!("{name}={value}; Path=/; HttpOnly; SameSite=Lax{secure}");
    Ok(HttpResponse::Ok().insert_header((SET_COOKIE, cookie)).json(json!({})))
}

async fn log_in(
    api: &Api,
    request: &HttpRequest,
    payload: web::Payload,
) -> Result<String, ApiError> {
    let body = read_body(request, payload, MAX_LOGIN_BYTES).await?;
    // The parser's message could repeat a password.
    let invalid = || ApiError::invalid(r#"the body must have "user" and "password", or "token""#);
    let form: LoginForm = parse_body(&body).map_err(|_| invalid())?;
    let login = match (&form.user, &form.password, &form.token) {
        (Some(user), Some(password), None) => Login::Password(user, password),
        (None, None, Some(token)) => Login::Token(token.trim()),
        _ => return Err(invalid()),
    };
    let (channel, address) = (guard::channel(request), guard::address(request));
    Ok(api.access.open_session(&channel, address, login).await?)
}

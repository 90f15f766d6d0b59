//! What the four APIs of delegation tokens share.

use odeon_actors::controller::TokenCommand;
use odeon_model::ErrorCode;
use odeon_security::sasl::delegation::DelegationSettings;

use crate::context::RequestContext;

/// Returns the token settings if this connection may make token requests: its client must be authenticated, and not by
/// a delegation token, which could otherwise extend its own life.
pub(super) fn settings(context: &RequestContext) -> Result<&DelegationSettings, ErrorCode> {
    let peer = &context.peer;
    if peer.is_delegated || peer.principal == "User:ANONYMOUS" {
        return Err(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    let settings = context.gateway.logins.delegation();
    settings.ok_or(ErrorCode::DelegationTokenAuthDisabled)
}

/// Sets when the token with this HMAC expires, or with `None` removes it. Returns the token's new expiry time.
pub(super) async fn set_expiry(
    context: &RequestContext,
    hmac: bytes::Bytes,
    expiry_ms: impl FnOnce(&DelegationSettings, i64) -> Option<i64>,
) -> Result<i64, ErrorCode> {
    let (settings, node, now_ms) = (settings(context)?.clone(), context.node(), context.now_ms());
    let (expiry_ms, image) = (expiry_ms(&settings, now_ms), node.image.get());
    let find = move || Some(settings.find(&image, &hmac)?.token_id.clone());
    let id = node.blocking.run(find).await;
    let id = id.ok_or(ErrorCode::DelegationTokenNotFound)?;
    let command = TokenCommand::SetExpiry {
        id: id.clone(),
        principal: context.peer.principal.clone(),
        now_ms,
        expiry_ms,
    };
    let changed = node.controller.change_token(command).await;
    let event = expiry_ms.map_or("token_deleted", |_| "token_expiry_changed");
    super::audited::outcome(context, event, &changed, |event| event.with("token_id", id));
    changed.map_err(|refusal| refusal.code)
}

/// Splits `TYPE:NAME`.
pub(super) fn split_principal(principal: &str) -> (String, String) {
    let (kind, name) = principal.split_once(':').unwrap_or(("User", principal));
    (kind.to_owned(), name.to_owned())
}

//! CreateDelegationToken (key 38).
//!
//! | version | changes |
//! |---|---|
//! | 1 | the oldest served (KIP-48) |
//! | 2 | flexible |
//! | 3 | an owner other than the requester (KIP-373) |
//!
//! Deviations: the owner must be of the type `User`. A token has at most 100 renewers, whose names have at most 16 KiB
//! together.

use std::ops::RangeInclusive;

use odeon_actors::controller::{NewToken, TokenCommand};
use odeon_kernel::rng::unpredictable;
use odeon_model::{ErrorCode, Uuid};
use odeon_protocol::messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};
use odeon_security::sasl::MAX_NAME_BYTES;

use super::audited;
use super::delegation::{self, split_principal};
use crate::authorizer::Permission;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 1..=3;

const MAX_RENEWERS: usize = 100;
const MAX_RENEWER_BYTES: usize = 16 << 10;

/// Creates a token for the requester, or for a user on whom the requester has CreateTokens.
pub async fn handle(
    context: &RequestContext,
    request: CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    let requester = split_principal(&context.peer.principal);
    let owner = match request.owner_principal_name.as_deref() {
        None | Some("") => requester.clone(),
        Some(name) => (request.owner_principal_type.clone().unwrap_or_default(), name.to_owned()),
    };
    let mut response = create(context, &request, &owner).await.unwrap_or_else(|code| {
        CreateDelegationTokenResponse {
            error_code: code.code(),
            issue_timestamp_ms: -1,
            expiry_timestamp_ms: -1,
            max_timestamp_ms: -1,
            ..Default::default()
        }
    });
    (response.principal_type, response.principal_name) = owner;
    if context.api_version >= 3 {
        (response.token_requester_principal_type, response.token_requester_principal_name) =
            requester;
    }
    response
}

async fn create(
    context: &RequestContext,
    request: &CreateDelegationTokenRequest,
    (owner_type, owner_name): &(String, String),
) -> Result<CreateDelegationTokenResponse, ErrorCode> {
    let settings = delegation::settings(context)?;
    let (owner, requester) = (format!("{owner_type}:{owner_name}"), &context.peer.principal);
    if owner != *requester && !context.permits(Permission::CreateTokensFor { principal: &owner }) {
        return Err(ErrorCode::DelegationTokenAuthorizationFailed);
    }
    let renewers = request.renewers.iter();
    if owner_type != "User" || renewers.clone().any(|renewer| renewer.principal_type != "User") {
        return Err(ErrorCode::InvalidPrincipalType);
    }
    let renewer_bytes: usize = renewers.clone().map(|renewer| renewer.principal_name.len()).sum();
    if renewers.len() > MAX_RENEWERS
        || renewer_bytes > MAX_RENEWER_BYTES
        || owner_name.len() > MAX_NAME_BYTES
    {
        return Err(ErrorCode::InvalidRequest);
    }
    let now_ms = context.now_ms();
    let max_ms = settings.max_timestamp(now_ms, request.max_lifetime_ms);
    let token_id = Uuid::from_random(unpredictable()).to_string();
    let token = NewToken {
        id: token_id.clone(),
        owner: owner.clone(),
        requester: requester.clone(),
        renewers: renewers.map(|renewer| format!("User:{}", renewer.principal_name)).collect(),
        issued_ms: now_ms,
        expiry_ms: settings.expiry_timestamp(now_ms, 0).min(max_ms),
        max_ms,
    };
    let created = context.node().controller.change_token(TokenCommand::Create(token)).await;
    audited::outcome(context, "token_created", &created, |event| {
        event.with("token_id", &token_id).with("owner", owner)
    });
    Ok(CreateDelegationTokenResponse {
        issue_timestamp_ms: now_ms,
        expiry_timestamp_ms: created.map_err(|refusal| refusal.code)?,
        max_timestamp_ms: max_ms,
        hmac: settings.hmac(&token_id).into(),
        token_id,
        ..Default::default()
    })
}

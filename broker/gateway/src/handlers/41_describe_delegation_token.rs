//! DescribeDelegationToken (key 41).
//!
//! | version | changes |
//! |---|---|
//! | 1 | the oldest served (KIP-48) |
//! | 2 | flexible |
//! | 3 | each token's requester (KIP-373) |
//!
//! The response has each token's HMAC, so any user who may describe a token can log in with it.
//!
//! Deviations: none known.

use std::collections::HashSet;
use std::ops::RangeInclusive;

use odeon_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use odeon_protocol::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};
use odeon_schema::metadata::DelegationTokenRecord;

use super::delegation::{self, split_principal};
use crate::authorizer::Permission;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 1..=3;

/// Lists the tokens that the requester owns, requested, renews or may describe.
pub async fn handle(
    context: &RequestContext,
    request: DescribeDelegationTokenRequest,
) -> DescribeDelegationTokenResponse {
    let mut response = DescribeDelegationTokenResponse::default();
    let settings = match delegation::settings(context) {
        Ok(settings) => settings,
        Err(code) => {
            response.error_code = code.code();
            return response;
        }
    };
    let filter: Option<HashSet<String>> = request.owners.map(|owners| {
        let owners = owners.iter();
        owners.map(|one| format!("{}:{}", one.principal_type, one.principal_name)).collect()
    });
    let image = context.node().image.get();
    let tokens = image.delegation_tokens().filter(|token| {
        let is_requested =
            filter.as_ref().is_none_or(|filter| parties(token).any(|party| filter.contains(party)));
        is_requested
            && (parties(token).any(|party| *party == context.peer.principal)
                || context
                    .shows_permission(Permission::DescribeToken { token_id: &token.token_id })
                || context
                    .shows_permission(Permission::DescribeTokensOf { principal: &token.owner }))
    });
    let tokens =
        tokens.map(|token| describe(token, settings.hmac(&token.token_id), context.api_version));
    response.tokens = tokens.collect();
    response
}

fn parties(token: &DelegationTokenRecord) -> impl Iterator<Item = &String> {
    [&token.owner, &token.requester].into_iter().chain(&token.renewers)
}

fn describe(
    token: &DelegationTokenRecord,
    hmac: Vec<u8>,
    version: i16,
) -> DescribedDelegationToken {
    let renewers = token.renewers.iter().map(|renewer| {
        let (principal_type, principal_name) = split_principal(renewer);
        DescribedDelegationTokenRenewer { principal_type, principal_name, ..Default::default() }
    });
    let (principal_type, principal_name) = split_principal(&token.owner);
    let (token_requester_principal_type, token_requester_principal_name) = match version >= 3 {
        true => split_principal(&token.requester),
        false => Default::default(),
    };
    DescribedDelegationToken {
        principal_type,
        principal_name,
        token_requester_principal_type,
        token_requester_principal_name,
        issue_timestamp: token.issue_timestamp,
        expiry_timestamp: token.expiration_timestamp,
        max_timestamp: token.max_timestamp,
        token_id: token.token_id.clone(),
        hmac: hmac.into(),
        renewers: renewers.collect(),
        ..Default::default()
    }
}

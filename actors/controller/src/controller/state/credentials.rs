//! SCRAM credentials and delegation tokens. Kafka: `ScramControlManager`, `DelegationTokenControlManager`.

use std::time::Duration;

use odeon_model::ErrorCode;
use odeon_model::config::BrokerLayers;
use odeon_schema::metadata::{
    DelegationTokenRecord, RemoveDelegationTokenRecord, RemoveUserScramCredentialRecord,
    UserScramCredentialRecord,
};

use super::{Decisions, Draft, number};
use crate::controller::command::Now;
use crate::controller::credentials::{NewToken, ScramChange, TokenCommand};
use crate::controller::message::Refusal;

/// The most tokens of one requester. Every authenticated user may create tokens, so their number needs a limit.
const MAX_TOKENS_PER_REQUESTER: usize = 10_000;
/// The most tokens of a cluster.
const MAX_TOKENS: usize = 100_000;
/// The most expired tokens that one check removes.
const MAX_REMOVALS: usize = 1_000;
/// A password can be changed above the limit on metadata if its salt is at most this long.
const GUARANTEED_SALT_BYTES: usize = 128;

impl Decisions {
    /// Sets or deletes one SCRAM credential.
    pub(in crate::controller) fn alter_scram(
        draft: &mut Draft,
        change: ScramChange,
    ) -> Result<(), Refusal> {
        let exists = draft.image.scram_credential(change.mechanism, &change.user).is_some();
        let salt_bytes = change.credential.as_ref().map_or(0, |one| one.salt.len());
        if exists && salt_bytes <= GUARANTEED_SALT_BYTES {
            return Self::write_scram(draft, change);
        }
        draft.within_limits(|draft| Self::write_scram(draft, change))
    }

    fn write_scram(draft: &mut Draft, change: ScramChange) -> Result<(), Refusal> {
        let (name, mechanism) = (change.user, change.mechanism);
        match change.credential {
            Some(credential) => draft.push(UserScramCredentialRecord {
                name,
                mechanism,
                salt: credential.salt.into(),
                stored_key: credential.stored_key.into(),
                server_key: credential.server_key.into(),
                iterations: credential.iterations,
                ..Default::default()
            }),
            None if draft.image.scram_credential(mechanism, &name).is_none() => {
                let message = "Attempt to delete a user credential that does not exist";
                return Err(Refusal::new(ErrorCode::ResourceNotFound, message));
            }
            None => draft.push(RemoveUserScramCredentialRecord {
                name,
                mechanism,
                ..Default::default()
            }),
        }
        Ok(())
    }

    /// Creates, renews or removes a token, and returns when it expires.
    pub(in crate::controller) fn change_token(
        draft: &mut Draft,
        command: TokenCommand,
    ) -> Result<i64, Refusal> {
        let (id, principal, now_ms, expiry_ms) = match command {
            TokenCommand::Create(token) => return create_token(draft, token),
            TokenCommand::SetExpiry { id, principal, now_ms, expiry_ms } => {
                (id, principal, now_ms, expiry_ms)
            }
        };
        let token = draft.image.delegation_token(&id);
        let mut token =
            DelegationTokenRecord::clone(token.ok_or(ErrorCode::DelegationTokenNotFound)?);
        if token.owner != principal && !token.renewers.contains(&principal) {
            return Err(ErrorCode::DelegationTokenOwnerMismatch.into());
        }
        let Some(expiry_ms) = expiry_ms else {
            remove_token(draft, id);
            return Ok(now_ms);
        };
        if token.expiration_timestamp < now_ms {
            return Err(ErrorCode::DelegationTokenExpired.into());
        }
        let expiry_ms = expiry_ms.min(token.max_timestamp);
        token.expiration_timestamp = expiry_ms;
        draft.push(token);
        Ok(expiry_ms)
    }

    /// Removes expired tokens, once per `delegation.token.expiry.check.interval.ms`.
    pub(in crate::controller) fn remove_expired_tokens(
        &mut self,
        draft: &mut Draft,
        now: Now,
        now_ms: i64,
    ) {
        if now.monotonic < self.next_token_check {
            return;
        }
        let expired =
            draft.image.delegation_tokens().filter(|token| token.expiration_timestamp < now_ms);
        let ids: Vec<String> =
            expired.take(MAX_REMOVALS).map(|token| token.token_id.clone()).collect();
        if ids.len() < MAX_REMOVALS {
            let layers = BrokerLayers::of_statics(&self.settings.properties);
            let interval_ms =
                number(&layers, "delegation.token.expiry.check.interval.ms", 3_600_000);
            self.next_token_check =
                now.monotonic + Duration::from_millis(interval_ms.unsigned_abs());
        }
        ids.into_iter().for_each(|id| remove_token(draft, id));
    }
}

fn create_token(draft: &mut Draft, token: NewToken) -> Result<i64, Refusal> {
    let tokens = || draft.image.delegation_tokens();
    let of_requester = tokens().filter(|other| other.requester == token.requester);
    if of_requester.count() >= MAX_TOKENS_PER_REQUESTER || tokens().count() >= MAX_TOKENS {
        return Err(Refusal::new(
            ErrorCode::PolicyViolation,
            "There are too many delegation tokens",
        ));
    }
    draft.push(DelegationTokenRecord {
        owner: token.owner,
        requester: token.requester,
        renewers: token.renewers,
        issue_timestamp: token.issued_ms,
        max_timestamp: token.max_ms,
        expiration_timestamp: token.expiry_ms,
        token_id: token.id,
        ..Default::default()
    });
    Ok(token.expiry_ms)
}

fn remove_token(draft: &mut Draft, token_id: String) {
    draft.push(RemoveDelegationTokenRecord { token_id, ..Default::default() });
}

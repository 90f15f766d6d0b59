//! AlterUserScramCredentials (key 51).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the only one (KIP-554) |
//!
//! The keys are derived here, so that the salted password, which suffices to log in, is not sent to other nodes.
//!
//! Deviations: a name has at most 4,096 bytes and a salt 1 to 1,024, and a request changes at most 10,000 users.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::RangeInclusive;

use odeon_actors::controller::{Refusal, ScramChange, ScramCredential};
use odeon_model::ErrorCode;
use odeon_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use odeon_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use odeon_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
};
use odeon_security::sasl::scram::ITERATIONS;
use odeon_security::sasl::{MAX_NAME_BYTES, ScramHash};

use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

const MAX_CHANGES: usize = 10_000;
const SALT_BYTES: RangeInclusive<usize> = 1..=1_024;

/// Creates, replaces and deletes SCRAM credentials. The response has one result for each user.
pub async fn handle(
    context: &RequestContext,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let admitted = if !context.allows_cluster(Operation::Alter) {
        Err(Refusal::from(ErrorCode::ClusterAuthorizationFailed))
    } else if request.deletions.len() + request.upsertions.len() > MAX_CHANGES {
        Err(Refusal::new(ErrorCode::InvalidRequest, "Too many users"))
    } else {
        Ok(())
    };
    let deletions = request.deletions.iter().map(|one| (&one.name, one.mechanism, None));
    let upsertions = request.upsertions.iter().map(|one| (&one.name, one.mechanism, Some(one)));
    let mut users = BTreeMap::new();
    for (user, mechanism, upsertion) in deletions.chain(upsertions) {
        match users.entry(user) {
            Entry::Vacant(entry) => {
                entry.insert(admitted.clone().and_then(|()| change(user, mechanism, upsertion)));
            }
            Entry::Occupied(mut entry) if entry.get().is_ok() => {
                let message = "A user credential cannot be altered twice in the same request";
                *entry.get_mut() = Err(Refusal::new(ErrorCode::DuplicateResource, message));
            }
            Entry::Occupied(_) => {}
        }
    }
    let changes: Vec<ScramChange> = users.values().flatten().cloned().collect();
    let mut decided = match changes.len() {
        0 => Vec::new(),
        count => {
            let decided = context.node().controller.alter_scram(changes).await;
            decided.unwrap_or_else(|refusal| vec![Err(refusal); count])
        }
    }
    .into_iter();
    let results = users.into_iter().map(|(user, change)| {
        let result = change.and_then(|change| {
            let unknown = Err(ErrorCode::UnknownServerError.into());
            let result = decided.next().unwrap_or(unknown);
            super::audited::credential(context, &change, &result);
            result
        });
        let refusal = result.err().unwrap_or(ErrorCode::None.into());
        AlterUserScramCredentialsResult {
            user: user.clone(),
            error_code: refusal.code.code(),
            error_message: refusal.message,
            ..Default::default()
        }
    });
    AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}

fn change(
    user: &str,
    mechanism: i8,
    upsertion: Option<&ScramCredentialUpsertion>,
) -> Result<ScramChange, Refusal> {
    if user.is_empty() {
        return Err(unacceptable("Username must not be empty"));
    }
    if user.len() > MAX_NAME_BYTES {
        return Err(unacceptable("Username must not exceed 4096 bytes"));
    }
    let unknown = || Refusal::new(ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism");
    let hash = ScramHash::from_code(mechanism).ok_or_else(unknown)?;
    Ok(ScramChange {
        user: user.to_owned(),
        mechanism,
        credential: upsertion.map(|upsertion| credential(hash, upsertion)).transpose()?,
    })
}

fn credential(
    hash: ScramHash,
    upsertion: &ScramCredentialUpsertion,
) -> Result<ScramCredential, Refusal> {
    match u32::try_from(upsertion.iterations).unwrap_or(0) {
        count if count < *ITERATIONS.start() => return Err(unacceptable("Too few iterations")),
        count if count > *ITERATIONS.end() => return Err(unacceptable("Too many iterations")),
        _ => {}
    }
    if !SALT_BYTES.contains(&upsertion.salt.len()) || upsertion.salted_password.is_empty() {
        return Err(unacceptable(
            "The salt must have 1 to 1024 bytes, and the salted password must not be empty",
        ));
    }
    let keys = hash.keys(&upsertion.salted_password);
    Ok(ScramCredential {
        salt: upsertion.salt.to_vec(),
        stored_key: keys.stored_key,
        server_key: keys.server_key,
        iterations: upsertion.iterations,
    })
}

fn unacceptable(message: &str) -> Refusal {
    Refusal::new(ErrorCode::UnacceptableCredential, message)
}

//! Users with SCRAM credentials.

use odeon_client::ScramHash;
use odeon_model::ErrorCode;
use serde::Deserialize;
use serde_json::json;

use super::{ApiError, Call, Outcome};
use crate::order::natural;

/// PBKDF2's iteration count, as in `odeon user`.
const ITERATIONS: u32 = 4_096;

pub(super) async fn list(call: &Call) -> Outcome {
    let (mut paging, admin) = (call.target.paging()?, call.admin().await?);
    let mut credentials = call.check(Box::pin(admin.scram_credentials()).await)?;
    credentials.retain(|one| paging.matches(&one.user));
    credentials.sort_by(|a, b| natural(&a.user, &b.user));
    let users: Vec<_> = credentials.chunk_by(|a, b| a.user == b.user).collect();
    let items = paging.select(&users).iter().map(|credentials| {
        let mechanisms: Vec<_> = credentials.iter().map(|one| one.hash.mechanism()).collect();
        json!({"name": credentials[0].user, "mechanisms": mechanisms})
    });
    Ok(paging.json(items.collect(), Vec::new()))
}

pub(super) async fn set_password(call: &Call, name: &str) -> Outcome {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        password: String,
        mechanism: Option<String>,
    }
    // The parser's message could repeat the password.
    let invalid = r#"the body must have "password", and may have "mechanism": SCRAM-SHA-256 or SCRAM-SHA-512"#;
    let body: Body = call.body().map_err(|_| ApiError::invalid(invalid))?;
    let mut hashes = ScramHash::ALL.to_vec();
    if let Some(mechanism) = &body.mechanism {
        hashes.retain(|hash| hash.mechanism().eq_ignore_ascii_case(mechanism));
    }
    if hashes.is_empty() {
        return Err(ApiError::invalid(invalid));
    }
    let admin = call.admin().await?;
    for hash in hashes {
        let set = admin.set_scram_password(name, hash, &body.password, ITERATIONS);
        call.check(Box::pin(set).await)?;
    }
    Ok(json!({}))
}

pub(super) async fn delete(call: &Call, name: &str) -> Outcome {
    let (admin, mut has_deleted) = (call.admin().await?, false);
    for hash in ScramHash::ALL {
        match Box::pin(admin.delete_scram_credential(name, hash)).await {
            Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => {}
            result => has_deleted = call.check(result).map(|()| true)?,
        }
    }
    match has_deleted {
        true => Ok(json!({})),
        false => Err(ApiError::new(404, "there is no such user")),
    }
}

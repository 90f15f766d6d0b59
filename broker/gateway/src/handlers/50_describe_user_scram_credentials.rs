//! DescribeUserScramCredentials (key 50).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the only one (KIP-554) |
//!
//! Deviations: none known.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use odeon_metadata::MetadataImage;
use odeon_model::ErrorCode;
use odeon_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use odeon_protocol::messages::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use odeon_security::sasl::ScramHash;

use crate::authorizer::Operation;
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// Lists the mechanisms and iteration counts of the named users, or of all users. No key or salt is returned.
pub async fn handle(
    context: &RequestContext,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let mut response =
        DescribeUserScramCredentialsResponse { error_message: None, ..Default::default() };
    if !context.allows_cluster(Operation::Describe) {
        response.error_code = ErrorCode::ClusterAuthorizationFailed.code();
        return response;
    }
    let image = context.node().image.get();
    // For each user, whether the request names it more than once.
    let mut users = BTreeMap::new();
    for user in request.users.into_iter().flatten() {
        users.entry(user.name).and_modify(|twice| *twice = true).or_insert(false);
    }
    if users.is_empty() {
        users.extend(image.scram_credentials().map(|stored| (stored.name.clone(), false)));
    }
    let results = users.into_iter().map(|(user, twice)| describe(&image, user, twice));
    response.results = results.collect();
    response
}

fn describe(
    image: &MetadataImage,
    user: String,
    is_duplicate: bool,
) -> DescribeUserScramCredentialsResult {
    let stored =
        ScramHash::ALL.iter().filter_map(|hash| image.scram_credential(hash.code(), &user));
    let infos = stored.filter(|_| !is_duplicate).map(|stored| CredentialInfo {
        mechanism: stored.mechanism,
        iterations: stored.iterations,
        ..Default::default()
    });
    let credential_infos: Vec<_> = infos.collect();
    let (code, message) = match (is_duplicate, credential_infos.is_empty()) {
        (true, _) => (ErrorCode::DuplicateResource, Some("The user is named more than once")),
        (_, true) => (ErrorCode::ResourceNotFound, Some("The user has no SCRAM credential")),
        _ => (ErrorCode::None, None),
    };
    DescribeUserScramCredentialsResult {
        user,
        error_code: code.code(),
        error_message: message.map(str::to_owned),
        credential_infos,
        ..Default::default()
    }
}

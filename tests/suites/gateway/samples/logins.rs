//! Samples of SASL, SCRAM credentials and delegation tokens.

use bytes::Bytes;
use odeon_protocol::messages as m;
use odeon_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use odeon_protocol::messages::create_delegation_token_request::CreatableRenewers;
use odeon_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use odeon_protocol::messages::describe_user_scram_credentials_request::UserName;

use super::Samples;

pub(super) fn add(samples: &mut Samples) {
    samples.add(|_, label| m::SaslHandshakeRequest { mechanism: label.to_owned() });
    samples.add(|_, _| m::SaslAuthenticateRequest {
        auth_bytes: Bytes::from_static(b"\0alice\0secret"),
        ..Default::default()
    });
    samples.add(|_, label| m::DescribeUserScramCredentialsRequest {
        users: Some(vec![UserName { name: label.to_owned(), ..Default::default() }]),
        ..Default::default()
    });
    samples.add(|_, label| m::AlterUserScramCredentialsRequest {
        upsertions: vec![ScramCredentialUpsertion {
            name: label.to_owned(),
            mechanism: if label == "wrong" { 9 } else { 1 },
            iterations: 4_096,
            salt: Bytes::from_static(b"salt"),
            salted_password: Bytes::from_static(&[7; 32]),
            ..Default::default()
        }],
        ..delete_user("absent")
    });
    samples.add(|_, label| m::CreateDelegationTokenRequest {
        renewers: vec![CreatableRenewers {
            principal_type: "User".to_owned(),
            principal_name: label.to_owned(),
            ..Default::default()
        }],
        ..Default::default()
    });
    let hmac = Bytes::from_static(&[7; 64]);
    samples.add(|_, _| m::RenewDelegationTokenRequest { hmac: hmac.clone(), ..Default::default() });
    samples
        .add(|_, _| m::ExpireDelegationTokenRequest { hmac: hmac.clone(), ..Default::default() });
    samples.add(|_, label| m::DescribeDelegationTokenRequest {
        owners: Some(vec![DescribeDelegationTokenOwner {
            principal_type: "User".to_owned(),
            principal_name: label.to_owned(),
            ..Default::default()
        }]),
        ..Default::default()
    });
}

/// Deletes a user's SCRAM-SHA-256 credential.
pub fn delete_user(name: &str) -> m::AlterUserScramCredentialsRequest {
    m::AlterUserScramCredentialsRequest {
        deletions: vec![ScramCredentialDeletion {
            name: name.to_owned(),
            mechanism: 1,
            ..Default::default()
        }],
        ..Default::default()
    }
}

//! Users with SCRAM credentials.

use odeon_kernel::Blocking;
use odeon_kernel::rng::unpredictable;
use odeon_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use odeon_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
};
use odeon_sasl::scram::{self, ITERATIONS, SALT_BYTES, ScramHash};

use super::Admin;
use crate::ClientError;
use crate::error::{check, first_result};

/// One SCRAM credential of a user. A broker reveals neither keys nor salts.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// # let broker = odeon_testing::broker();
/// # let client = odeon_client::Client::connect(broker.bootstrap()).await?;
/// use odeon_client::ScramHash;
///
/// let admin = client.admin();
/// admin.set_scram_password("alice", ScramHash::Sha512, "secret", 4096).await?;
/// assert_eq!(admin.scram_credentials().await?[0].user, "alice");
/// admin.delete_scram_credential("alice", ScramHash::Sha512).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScramCredential {
    /// The user's name.
    pub user: String,
    /// The mechanism.
    pub hash: ScramHash,
    /// PBKDF2's iteration count.
    pub iterations: u32,
}

impl Admin {
    /// Lists all SCRAM credentials, by user and mechanism.
    ///
    /// # Errors
    /// The cluster rejects the request or does not respond.
    pub async fn scram_credentials(&self) -> Result<Vec<ScramCredential>, ClientError> {
        let request = DescribeUserScramCredentialsRequest { users: None, ..Default::default() };
        let response = self.client.call_any(&request).await?;
        let what = || "list users".to_owned();
        check(what, response.error_code, response.error_message.as_ref())?;
        let mut credentials = Vec::new();
        for result in response.results {
            check(what, result.error_code, result.error_message.as_ref())?;
            credentials.extend(result.credential_infos.iter().filter_map(|info| {
                Some(ScramCredential {
                    user: result.user.clone(),
                    hash: ScramHash::from_code(info.mechanism)?,
                    iterations: info.iterations.unsigned_abs(),
                })
            }));
        }
        credentials.sort_by(|a, b| (&a.user, a.hash).cmp(&(&b.user, b.hash)));
        Ok(credentials)
    }

    /// Creates or replaces a user's credential for one mechanism. `iterations` must be from 4096 to 16384.
    ///
    /// The request carries the salted password, which suffices to log in, so use TLS.
    ///
    /// # Errors
    /// The password is empty, `iterations` is out of range, or the cluster rejects the request or does not respond.
    pub async fn set_scram_password(
        &self,
        user: &str,
        hash: ScramHash,
        password: &str,
        iterations: u32,
    ) -> Result<(), ClientError> {
        if password.is_empty() || !ITERATIONS.contains(&iterations) {
            let problem = "a SCRAM credential needs a password, and 4096 to 16384 iterations";
            return Err(ClientError::InvalidConfig(problem.to_owned()));
        }
        let (name, password) = (user.to_owned(), password.to_owned());
        let upsertion = Blocking::Pool.run(move || {
            let salt = scram::salt(&unpredictable::<SALT_BYTES>());
            ScramCredentialUpsertion {
                name,
                mechanism: hash.code(),
                iterations: iterations.cast_signed(),
                salted_password: hash
                    .salted_password(password.as_bytes(), &salt, iterations)
                    .into(),
                salt: salt.into(),
                ..Default::default()
            }
        });
        let request = AlterUserScramCredentialsRequest {
            upsertions: vec![upsertion.await],
            ..Default::default()
        };
        self.alter_credential(request, || format!("set the password of user {user}")).await
    }

    /// Deletes a user's credential for one mechanism. Connections that are logged in stay open.
    ///
    /// # Errors
    /// The credential does not exist, or the cluster rejects the request or does not respond.
    pub async fn delete_scram_credential(
        &self,
        user: &str,
        hash: ScramHash,
    ) -> Result<(), ClientError> {
        let deletion = ScramCredentialDeletion {
            name: user.to_owned(),
            mechanism: hash.code(),
            ..Default::default()
        };
        let request =
            AlterUserScramCredentialsRequest { deletions: vec![deletion], ..Default::default() };
        self.alter_credential(request, || format!("remove user {user}")).await
    }

    async fn alter_credential(
        &self,
        request: AlterUserScramCredentialsRequest,
        what: impl Fn() -> String,
    ) -> Result<(), ClientError> {
        let response = self
            .ask_controller::<AlterUserScramCredentialsRequest>(
                |_| request.clone(),
                |response| response.results.first().map_or(0, |one| one.error_code),
            )
            .await?;
        let result = first_result(&what, response.results)?;
        check(what, result.error_code, result.error_message.as_ref())
    }
}

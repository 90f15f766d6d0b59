//! Authentication of a new connection: the mechanism's messages, wrapped in Kafka's requests (KIP-152).

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use odeon_kernel::clock;
use odeon_kernel::rng::unpredictable;
use odeon_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};

use super::Connection;
use super::scram::Scram;
use crate::ClientError;
use crate::error::check;
use crate::security::{Mechanism, Sasl};

/// The client's message after a rejected token, which makes the broker report the error (RFC 7628).
const GO_ON: &str = "\x01";

/// Authenticates the client. Returns the session's lifetime, after which the broker closes the connection (KIP-368).
pub(super) async fn authenticate(
    connection: &Connection,
    sasl: &Sasl,
) -> Result<Option<Duration>, ClientError> {
    let request = SaslHandshakeRequest { mechanism: sasl.name().to_owned() };
    let answer = connection.call(&request).await?;
    if answer.error_code != 0 {
        let offered = format!("the broker supports {}", answer.mechanisms.join(", "));
        let what = format!("authenticate with {}", sasl.name());
        return Err(ClientError::refused(what, answer.error_code, Some(offered)));
    }
    let nonsense = |reason: String| ClientError::Distrusted {
        address: connection.address().clone(),
        reason: reason.into(),
    };
    let last = match &sasl.mechanism {
        Mechanism::Plain(credentials) => {
            let (name, password) = (&credentials.username, &credentials.password);
            say(connection, format!("\0{name}\0{password}")).await?
        }
        Mechanism::Scram(hash, credentials) => {
            let nonce = BASE64_STANDARD.encode(unpredictable::<18>());
            let mut scram = Scram::new(*hash, &credentials.username, nonce);
            if credentials.is_token {
                scram.use_token();
            }
            let challenge = say(connection, scram.first()).await?;
            let challenge = String::from_utf8_lossy(&challenge.auth_bytes);
            let answer = scram.answer(credentials, &challenge).map_err(nonsense)?;
            let last = say(connection, answer.message.clone()).await?;
            let shown = String::from_utf8_lossy(&last.auth_bytes);
            answer.check(&shown).map_err(nonsense)?;
            last
        }
        Mechanism::OAuthBearer(tokens) => {
            let options = &connection.inner.options;
            let limit = options.connect_timeout;
            let token = clock::timeout(&*options.clock, limit, tokens()).await;
            let token = token.map_err(|_| {
                nonsense(format!("the OAuth token provider timed out after {limit:?}"))
            })?;
            let token = token
                .map_err(|error| nonsense(format!("the OAuth token provider failed: {error}")))?;
            let answer = say(connection, format!("n,,\x01auth=Bearer {token}\x01\x01")).await?;
            if !answer.auth_bytes.is_empty() {
                say(connection, GO_ON.to_owned()).await?;
                let refused = String::from_utf8_lossy(&answer.auth_bytes).into_owned();
                return Err(nonsense(refused));
            }
            answer
        }
    };
    let lifetime_ms = u64::try_from(last.session_lifetime_ms).unwrap_or(0);
    Ok((lifetime_ms > 0).then(|| Duration::from_millis(lifetime_ms)))
}

async fn say(
    connection: &Connection,
    message: String,
) -> Result<SaslAuthenticateResponse, ClientError> {
    let request = SaslAuthenticateRequest { auth_bytes: message.into(), ..Default::default() };
    let answer = connection.call(&request).await?;
    let what = || "authenticate".to_owned();
    check(what, answer.error_code, answer.error_message.as_ref())?;
    Ok(answer)
}

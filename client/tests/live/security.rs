//! The client against brokers that want to know who it is. Each test is told of its listener:
//!
//! ```text
//! SSL=host:port CA=ca.pem SASL=host:port PLAIN_USER=name:password SCRAM_USER=256:name:password \
//!     cargo test -p odeon-client --test live security:: -- --ignored
//! ```

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use odeon_client::{Client, ClientConfig, ClientError, Sasl, TlsConfig, parse_addresses};
use odeon_kernel::{Clock, SystemClock};
use odeon_model::ErrorCode;

fn told(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| panic!("{name} is wanted"))
}

fn config(listener: &str) -> ClientConfig {
    ClientConfig::new(parse_addresses(&told(listener)).unwrap())
}

/// Connects, and has another broker connection made with what the cluster says of itself.
async fn look_around(config: ClientConfig) -> Result<(), ClientError> {
    let client = Client::with_config(config).await?;
    client.admin().list_groups().await.map(drop)
}

#[tokio::test]
#[ignore = "needs a listener with TLS"]
async fn tls_trusts_the_authority_that_it_is_given_and_no_other() {
    let mut config = config("SSL");
    config.tls = Some(TlsConfig {
        authorities: Some(std::fs::read(told("CA")).unwrap()),
        ..Default::default()
    });
    look_around(config.clone()).await.unwrap();
    config.tls = Some(TlsConfig::default());
    let error = look_around(config).await.unwrap_err();
    assert!(matches!(error, ClientError::Distrusted { .. }), "{error}");
}

async fn only_with(right: Sasl, wrong: Sasl) {
    let mut config = config("SASL");
    config.sasl = Some(right);
    look_around(config.clone()).await.unwrap();
    config.sasl = Some(wrong);
    let error = look_around(config).await.unwrap_err();
    let refused = Some(ErrorCode::SaslAuthenticationFailed);
    assert_eq!(error.code(), refused, "{error}");
}

#[tokio::test]
#[ignore = "needs a listener with SASL"]
async fn plain_wants_the_right_password() {
    let user = told("PLAIN_USER");
    let (name, password) = user.split_once(':').unwrap();
    only_with(Sasl::plain(name, password), Sasl::plain(name, "wrong")).await;
}

#[tokio::test]
#[ignore = "needs a listener with SASL"]
async fn scram_wants_the_right_password() {
    let user = told("SCRAM_USER");
    let [bits, name, password] = user.split(':').collect::<Vec<_>>()[..] else {
        panic!("SCRAM_USER is BITS:NAME:PASSWORD");
    };
    let sasl = match bits {
        "256" => Sasl::scram_sha_256,
        _ => Sasl::scram_sha_512,
    };
    only_with(sasl(name, password), sasl(name, "wrong")).await;
}

/// An unsigned token, which brokers with the unsecured validator accept.
fn token(seconds: i64) -> Sasl {
    let now = SystemClock::new().now_ms() / 1000;
    let head = BASE64_URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#);
    let claims = format!(r#"{{"sub":"alice","iat":{now},"exp":{}}}"#, now + seconds);
    let token = format!("{head}.{}.", BASE64_URL_SAFE_NO_PAD.encode(claims));
    Sasl::oauth_bearer(move || std::future::ready(Ok::<_, String>(token.clone())))
}

#[tokio::test]
#[ignore = "needs a listener with SASL"]
async fn oauthbearer_wants_a_token_that_is_still_good() {
    only_with(token(600), token(-600)).await;
}

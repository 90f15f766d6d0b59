//! OAUTHBEARER with a key set from a file or from a server on the loopback interface.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use odeon_client::{Client, ClientConfig, parse_properties};
use odeon_kernel::TaskGuard;
use odeon_protocol::messages as m;
use odeon_sasl::jaas::OAUTHBEARER_MODULE;
use odeon_tests::{NodeBuilder, RawConnection, TestNode};
use odeon_tls::{ClientAuth, TlsContext, TlsSettings, Usage, rustls};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::login::*;
use super::pki::Pki;
use super::sasl_settings::start_error;
use crate::deadlines::in_time;

const URL: &str = "listener.name.client.oauthbearer.sasl.oauthbearer.jwks.endpoint.url";
const SETTINGS: [(&str, &str); 3] = [
    ("sasl.enabled.mechanisms", "OAUTHBEARER"),
    ("sasl.oauthbearer.expected.issuer", "the-issuer"),
    ("listener.name.client.sasl.oauthbearer.expected.audience", "kafka, odeon"),
];

/// An identity provider's signing key.
struct Signer(&'static str, EcdsaKeyPair);

impl Signer {
    fn new(id: &'static str) -> Self {
        Self(id, EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap())
    }

    fn key_set(&self) -> String {
        let (x, y) = self.1.public_key().as_ref()[1..].split_at(32);
        let key = json!({"kty": "EC", "crv": "P-256", "kid": self.0, "x": BASE64.encode(x), "y": BASE64.encode(y)});
        json!({ "keys": [key] }).to_string()
    }

    fn sign(&self, claims: &Value) -> String {
        let signed = encode(&json!({"alg": "ES256", "kid": self.0}), claims);
        let signature = self.1.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", BASE64.encode(signature))
    }
}

fn encode(header: &Value, claims: &Value) -> String {
    format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims.to_string()))
}

fn unsigned(claims: &Value) -> String {
    encode(&json!({"alg": "none"}), claims) + "."
}

fn claims(node: &TestNode, lifetime_ms: i64) -> Value {
    let expiry = (now_ms(node) + lifetime_ms) as f64 / 1_000.0;
    json!({"iss": "the-issuer", "aud": ["odeon"], "sub": "alice", "exp": expiry})
}

fn oauth_node(url: &str) -> NodeBuilder {
    SETTINGS.iter().fold(sasl_node().set(URL, url), |node, (key, value)| node.set(key, value))
}

async fn bearer(connection: &mut RawConnection, token: &str) -> m::SaslAuthenticateResponse {
    begin(connection, "OAUTHBEARER", &format!("n,,\x01auth=Bearer {token}\x01trace=1\x01\x01"))
        .await
}

/// Logs in on a new connection. A rejection must be a JSON challenge, followed by the error.
async fn is_accepted(node: &TestNode, token: &str) -> bool {
    let mut connection = connect(node).await;
    let response = bearer(&mut connection, token).await;
    assert_eq!(response.error_code, 0);
    if !response.auth_bytes.is_empty() {
        assert_eq!(response.auth_bytes, r#"{"status":"invalid_token"}"#);
        rejected(send(&mut connection, "\x01").await, &mut connection).await;
    }
    response.auth_bytes.is_empty()
}

/// An HTTP server that gives every request the same response.
struct Provider {
    url: String,
    state: Arc<(Mutex<String>, AtomicUsize)>,
    _serving: TaskGuard<()>,
}

impl Provider {
    async fn start(status: &str, body: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/keys", listener.local_addr().unwrap());
        let state: Arc<(Mutex<String>, AtomicUsize)> = Arc::default();
        let shared = state.clone();
        let serving = TaskGuard::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                respond(stream, &shared).await;
            }
        });
        let provider = Self { url, state, _serving: serving };
        provider.set(status, body);
        provider
    }

    fn set(&self, status: &str, body: &str) {
        let length = body.len();
        *self.state.0.lock().unwrap() =
            format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{body}");
    }

    fn requests(&self) -> usize {
        self.state.1.load(Ordering::SeqCst)
    }
}

async fn respond(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    (response, requests): &(Mutex<String>, AtomicUsize),
) {
    let mut lines = BufReader::new(stream).lines();
    while lines.next_line().await.is_ok_and(|line| line.is_some_and(|line| !line.is_empty())) {}
    requests.fetch_add(1, Ordering::SeqCst);
    let (response, mut stream) = (response.lock().unwrap().clone(), lines.into_inner());
    // The node may hang up on a response that is too large.
    let _ = stream.write_all(response.as_bytes()).await;
    let _ = stream.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::disallowed_methods, reason = "the file is the test's own")]
async fn only_a_valid_token_logs_in_and_its_session_ends_with_it() {
    let (signer, dir) = (Signer::new("one"), tempfile::tempdir().unwrap());
    std::fs::write(dir.path().join("key set.json"), signer.key_set()).unwrap();
    let (node, witness) =
        Witness::start(oauth_node(&format!("file://{}/key%20set.json", dir.path().display())))
            .await;
    let valid = claims(&node, 600_000);
    let mut connection = connect(&node).await;
    let response = bearer(&mut connection, &signer.sign(&valid)).await;
    assert!((500_000..=600_000).contains(&response.session_lifetime_ms), "{response:?}");
    assert_eq!(witness.principal(&mut connection).await, "User:alice");

    assert!(!is_accepted(&node, &unsigned(&valid)).await);
    assert!(!is_accepted(&node, &Signer::new("one").sign(&valid)).await);
    assert!(!is_accepted(&node, &signer.sign(&claims(&node, -31_000))).await);
    for claim in ["iss", "aud"] {
        let mut foreign = valid.clone();
        foreign[claim] = "other".into();
        assert!(!is_accepted(&node, &signer.sign(&foreign)).await, "{claim}");
    }
    let mut other = connect(&node).await;
    let message = format!("n,a=admin,\x01auth=Bearer {}\x01\x01", signer.sign(&valid));
    rejected(begin(&mut other, "OAUTHBEARER", &message).await, &mut other).await;

    let response = bearer(&mut connection, &signer.sign(&claims(&node, 1_000))).await;
    until(&node, now_ms(&node) + response.session_lifetime_ms + 10).await;
    connection.send(12, &m::MetadataRequest::default()).await;
    assert!(connection.is_closed_by_node().await);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_key_id_causes_one_fetch_of_the_key_set() {
    let (old, new) = (Signer::new("old"), Signer::new("new"));
    let provider = Provider::start("200 OK", &old.key_set()).await;
    let node = oauth_node(&provider.url).start().await;
    let valid = claims(&node, 600_000);
    assert!(is_accepted(&node, &old.sign(&valid)).await);
    provider.set("200 OK", &new.key_set());
    assert!(is_accepted(&node, &new.sign(&valid)).await);
    for _ in 0..3 {
        assert!(!is_accepted(&node, &old.sign(&valid)).await);
    }
    assert_eq!(provider.requests(), 2);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_starts_during_an_outage_of_the_provider_and_accepts_tokens_after_it() {
    let signer = Signer::new("one");
    let provider = Provider::start("503 Service Unavailable", "").await;
    let node = oauth_node(&provider.url).start().await;
    let token = signer.sign(&claims(&node, 600_000));
    let is_disconnected = async |token: &str| {
        let mut connection = connect(&node).await;
        handshake(&mut connection, "OAUTHBEARER").await;
        let request = m::SaslAuthenticateRequest {
            auth_bytes: format!("n,,\x01auth=Bearer {token}\x01\x01").into(),
            ..Default::default()
        };
        connection.send(1, &request).await;
        connection.is_closed_by_node().await
    };
    assert!(is_disconnected(&token).await);
    assert!(is_disconnected(&unsigned(&claims(&node, 600_000))).await);
    provider.set("200 OK", &signer.key_set());
    let sasl = node.node.gateway().logins.listener("CLIENT").unwrap();
    super::pki::until("the key set arrives", async || !sasl.keys.is_empty()).await;
    assert!(is_accepted(&node, &token).await);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_good_key_set_outlasts_failed_refreshes() {
    let signer = Signer::new("one");
    let provider = Provider::start("200 OK", &signer.key_set()).await;
    let node = oauth_node(&provider.url)
        .set("sasl.oauthbearer.jwks.endpoint.refresh.ms", "100")
        .start()
        .await;
    let token = signer.sign(&claims(&node, 600_000));
    provider.set("200 OK", "<html>");
    let before = provider.requests();
    in_time(async {
        while provider.requests() < before + 2 {
            assert!(is_accepted(&node, &token).await);
        }
    })
    .await;
    assert!(is_accepted(&node, &token).await);
    // The same key id with another key: only a scheduled refresh notices.
    provider.set("200 OK", &Signer::new("one").key_set());
    let revoked = async { while is_accepted(&node, &token).await {} };
    tokio::time::timeout(odeon_tests::raw::RESPONSE_TIMEOUT, revoked).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_node_does_not_start_without_key_set_issuer_or_audience() {
    let keys = Signer::new("one").key_set();
    let provider = Provider::start("200 OK", &keys).await;
    let complete = [&SETTINGS[..], &[(URL, &provider.url)]].concat();
    for (missing, name) in
        [(1, "expected.issuer"), (2, "expected.audience"), (3, "jwks.endpoint.url")]
    {
        let mut settings = complete.clone();
        settings[missing].1 = "";
        assert!(start_error(&settings).await.contains(name));
    }
    let switch = ("odeon.sasl.oauthbearer.allow.unsigned", "true");
    assert!(start_error(&[&complete[..], &[switch]].concat()).await.contains(switch.0));

    let target = Provider::start("200 OK", &keys).await;
    for (status, body, expected) in [
        (&*format!("302 Found\r\nlocation: {}", target.url), "", "redirect"),
        ("404 Not Found", &*keys, "status 404"),
        ("200 OK", &(" ".repeat(1 << 20) + &keys), "larger than the limit"),
        ("200 OK", "hunter2", "not valid JSON"),
    ] {
        provider.set(status, body);
        let error = start_error(&complete).await;
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
    assert_eq!(target.requests(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsigned_tokens_need_their_own_switch() {
    let builder = sasl_node().set(SETTINGS[0].0, SETTINGS[0].1);
    let node = builder.set("odeon.sasl.oauthbearer.allow.unsigned", "true").start().await;
    assert!(is_accepted(&node, &unsigned(&claims(&node, 600_000))).await);
    assert!(!is_accepted(&node, &unsigned(&claims(&node, -60_000))).await);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::disallowed_methods, reason = "the server's thread is the test's own")]
async fn a_key_set_comes_over_https_only_from_a_trusted_server() {
    use std::io::{BufRead, Write};

    let (signer, pki, other) = (Signer::new("one"), Pki::new(), Pki::new());
    let store = [(
        "ssl.keystore.location".to_owned(),
        pki.write("provider.pem", &pki.key_store("provider", Usage::Server)),
    )];
    let settings = TlsSettings::of_client(&store.into()).unwrap();
    let context = TlsContext::load(&settings, &settings.read_files().unwrap()).unwrap();
    let tls = Arc::new(context.server_config(ClientAuth::None).unwrap());
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (url, keys) =
        (format!("https://{}/keys", listener.local_addr().unwrap()), signer.key_set());
    let server = std::thread::spawn(move || {
        for socket in listener.incoming().take(2) {
            let session = rustls::ServerConnection::new(tls.clone()).unwrap();
            let mut stream = rustls::StreamOwned::new(session, socket.unwrap());
            if std::io::BufReader::new(&mut stream)
                .lines()
                .map_while(Result::ok)
                .any(|line| line.is_empty())
            {
                write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{keys}", keys.len())
                    .unwrap();
                stream.flush().unwrap();
            }
        }
    });
    let key = "listener.name.client.oauthbearer.sasl.jaas.config";
    let trusting = |pki: &Pki| {
        format!("{OAUTHBEARER_MODULE} required ssl.truststore.location=\"{}\";", pki.path("ca.pem"))
    };
    let error =
        start_error(&[&SETTINGS[..], &[(URL, &url), (key, &trusting(&other))]].concat()).await;
    assert!(error.contains("certificate"), "{error}");
    let node = oauth_node(&url).set(key, &trusting(&pki)).start().await;
    server.join().unwrap();

    // Our client reads its token from a file.
    let token = pki.write("token", &(signer.sign(&claims(&node, 600_000)) + "\r\n"));
    let properties = format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
         sasl.oauthbearer.token.endpoint.url=file:{token}",
        node.address_of("CLIENT")
    );
    let (config, _) =
        ClientConfig::from_properties(&parse_properties(&properties).unwrap()).unwrap();
    assert_eq!(
        Client::with_config(config).await.unwrap().admin().scram_credentials().await.unwrap(),
        []
    );
    node.stop().await;
}

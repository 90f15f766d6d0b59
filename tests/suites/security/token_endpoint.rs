//! Our client requests its bearer tokens from an identity provider on the loopback interface.

use std::sync::{Arc, Mutex};

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use odeon_client::{Client, ClientConfig, ClientError, parse_properties};
use odeon_kernel::TaskGuard;
use odeon_sasl::jaas::OAUTHBEARER_MODULE;
use odeon_tests::TestNode;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::login::sasl_node;

/// Gives every request the same response, and keeps the `Authorization` header and the body of each.
struct Provider {
    url: String,
    requests: Arc<Mutex<Vec<(String, String)>>>,
    _serving: TaskGuard<()>,
}

impl Provider {
    async fn start(status: &str, body: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/token", listener.local_addr().unwrap());
        let response = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let requests: Arc<Mutex<Vec<_>>> = Arc::default();
        let kept = requests.clone();
        let serving = TaskGuard::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (mut stream, mut head) = (BufReader::new(stream), String::new());
                while stream.read_line(&mut head).await.unwrap() > 2 {}
                let header = |name| head.lines().find_map(|line| line.strip_prefix(name)).unwrap();
                let mut body = vec![0; header("content-length: ").parse().unwrap()];
                stream.read_exact(&mut body).await.unwrap();
                let login = BASE64_STANDARD.decode(header("authorization: Basic ")).unwrap();
                let text = |bytes| String::from_utf8(bytes).unwrap();
                kept.lock().unwrap().push((text(login), text(body)));
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        Self { url, requests, _serving: serving }
    }

    fn config(&self, node: &TestNode, credentials: &str) -> ClientConfig {
        let properties = format!(
            "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
             sasl.oauthbearer.token.endpoint.url={}\n{credentials}",
            node.address_of("CLIENT"),
            self.url
        );
        ClientConfig::from_properties(&parse_properties(&properties).unwrap()).unwrap().0
    }
}

async fn log_in(config: &ClientConfig) -> Result<(), ClientError> {
    let client = Client::with_config(config.clone()).await?;
    client.admin().scram_credentials().await.map(drop)
}

async fn node() -> TestNode {
    let node = sasl_node().set("sasl.enabled.mechanisms", "OAUTHBEARER");
    node.set("odeon.sasl.oauthbearer.allow.unsigned", "true").start().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_share_one_token_that_is_requested_with_the_clients_credentials() {
    let node = node().await;
    let parts = [json!({"alg": "none"}), json!({"sub": "alice", "exp": 4_700_000_000_u64})];
    let token = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()) + ".").concat();
    let response = json!({"access_token": token, "expires_in": 3_600}).to_string();
    let jaas = format!(
        "sasl.jaas.config={OAUTHBEARER_MODULE} required clientId=app clientSecret=\"s+\" scope=\"a b\";"
    );
    let java = "sasl.oauthbearer.client.credentials.client.id=app\nsasl.oauthbearer.header.urlencode=true\n\
                sasl.oauthbearer.client.credentials.client.secret=s+";
    let librdkafka = "sasl.oauthbearer.method=oidc\nsasl.oauthbearer.client.id=app\nsasl.oauthbearer.client.secret=s+";
    for (credentials, login, scope) in
        [(&*jaas, "app:s+", "&scope=a%20b"), (java, "app:s%2B", ""), (librdkafka, "app:s+", "")]
    {
        let provider = Provider::start("200 OK", &response).await;
        let config = provider.config(&node, credentials);
        log_in(&config).await.unwrap();
        log_in(&config).await.unwrap();
        let expected = (login.to_owned(), format!("grant_type=client_credentials{scope}"));
        assert_eq!(*provider.requests.lock().unwrap(), [expected]);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_response_without_a_token_fails_the_login_and_reveals_no_secret() {
    let (node, target) = (node().await, Provider::start("200 OK", "").await);
    let redirect = format!("307 Temporary Redirect\r\nlocation: {}", target.url);
    for (status, body, expected) in [
        (
            "401 Unauthorized",
            r#"{"error":"invalid_client","error_description":"hunter2"}"#,
            "401 (invalid_client)",
        ),
        ("200 OK", r#"{"access_token":"a\u0001hunter2"}"#, "no valid access_token"),
        ("200 OK", "<html>hunter2", "no valid access_token"),
        (&redirect, "", "status 307"),
    ] {
        let provider = Provider::start(status, body).await;
        let config = provider
            .config(&node, "sasl.oauthbearer.client.id=a\nsasl.oauthbearer.client.secret=hunter2");
        let error = log_in(&config).await.unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
    assert!(target.requests.lock().unwrap().is_empty());
    node.stop().await;
}

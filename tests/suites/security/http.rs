//! TLS, logins and ACLs on the console.

use std::net::SocketAddr;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use odeon_client::Acl;
use odeon_client::AclOperation::{Alter, Describe};
use odeon_client::AclResourceType::Cluster;
use odeon_model::config::HostPort;
use odeon_node::{Node, NodeBuilder, NodeOptions};
use odeon_tls::rustls::{ClientConnection, StreamOwned};
use odeon_tls::{TlsContext, TlsSettings, Usage};
use serde_json::{Value, json};

use super::acls::{CLASS, CLASS_KEY};
use super::login::JAAS_KEY;
use super::pki::{LIMIT, Pki, until};

/// A user's password is the name followed by `-secret`.
const USERS: &str = r#"org.apache.kafka.common.security.plain.PlainLoginModule required
    user_admin="admin-secret" user_alice="alice-secret" user_bob="bob-secret" user_worker="worker-secret";"#;

/// The settings of a node whose only client listener is CLIENT, with this protocol.
pub fn listener(protocol: &str) -> Vec<(&'static str, String)> {
    let mut settings = vec![
        ("listeners", "CLIENT://127.0.0.1:0,CONTROLLER://127.0.0.1:0".to_owned()),
        ("listener.security.protocol.map", format!("CLIENT:{protocol},CONTROLLER:PLAINTEXT")),
        ("inter.broker.listener.name", "CLIENT".to_owned()),
    ];
    if protocol.starts_with("SASL") {
        let sasl = [
            ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"),
            ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
            ("connection.failed.authentication.delay.ms", "0"),
            (JAAS_KEY, USERS),
        ];
        settings.extend(sasl.map(|(key, value)| (key, value.to_owned())));
    }
    settings
}

pub fn builder(protocol: &str) -> NodeBuilder {
    let settings = listener(protocol).into_iter();
    settings.fold(Node::builder(), |node, (key, value)| node.set(key, value))
}

/// An HTTP client that opens a connection for each request.
#[derive(Clone)]
pub struct Http {
    address: SocketAddr,
    host: &'static str,
    /// Further lines of the head.
    headers: String,
    pub tls: Option<Arc<odeon_tls::rustls::ClientConfig>>,
}

#[derive(Debug)]
pub struct Reply {
    /// 0 if the connection failed.
    pub status: u16,
    pub text: String,
}

impl Reply {
    pub fn json(&self) -> Value {
        serde_json::from_str(self.text.split_once("\r\n\r\n").unwrap().1).unwrap()
    }
}

impl Http {
    pub fn to(address: SocketAddr) -> Self {
        Self {
            address: ([127, 0, 0, 1], address.port()).into(),
            host: "localhost",
            headers: String::new(),
            tls: None,
        }
    }

    pub fn with(&self, name: &str, value: &str) -> Self {
        Self { headers: format!("{}{name}: {value}\r\n", self.headers), ..self.clone() }
    }

    fn header(&self, authorization: String) -> Self {
        let mut anonymous = self.clone();
        anonymous.headers.clear();
        anonymous.with("authorization", &authorization)
    }

    fn password(&self, user: &str, password: &str) -> Self {
        self.header(format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))))
    }

    pub fn user(&self, user: &str) -> Self {
        self.password(user, &format!("{user}-secret"))
    }

    pub fn host(&self, host: &'static str) -> Self {
        Self { host, ..self.clone() }
    }

    /// Trusts `pki`, and presents the certificate in `key_store`.
    pub fn tls(&self, pki: &Pki, key_store: Option<String>) -> Self {
        let own = key_store.map(|text| ("ssl.keystore.location", pki.write("client.pem", &text)));
        let properties = own.into_iter().chain([("ssl.truststore.location", pki.path("ca.pem"))]);
        let properties = properties.map(|(key, value)| (key.to_owned(), value)).collect();
        let settings = TlsSettings::of_client(&properties).unwrap();
        let context = TlsContext::load(&settings, &settings.read_files().unwrap()).unwrap();
        Self { tls: Some(Arc::new(context.client_config().unwrap())), ..self.clone() }
    }

    pub async fn get(&self, path: &str) -> Reply {
        self.send("GET", path, Value::Null).await
    }

    pub async fn send(&self, method: &str, path: &str, body: Value) -> Reply {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.send_text(method, path, "application/json", &body).await
    }

    pub async fn send_text(&self, method: &str, path: &str, media: &str, body: &str) -> Reply {
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n{}content-type: {media}\r\n\
             content-length: {}\r\n\r\n{body}",
            self.host,
            self.headers,
            body.len()
        );
        let (address, tls) = (self.address, self.tls.clone());
        let exchange = move || {
            let socket = std::net::TcpStream::connect(address).unwrap();
            socket.set_read_timeout(Some(LIMIT * 2)).unwrap();
            match tls {
                Some(tls) => {
                    let session = ClientConnection::new(tls, address.ip().into()).unwrap();
                    exchange(StreamOwned::new(session, socket), &request)
                }
                None => exchange(socket, &request),
            }
        };
        odeon_kernel::Blocking::Pool.run(exchange).await
    }
}

fn exchange(mut stream: impl std::io::Read + std::io::Write, request: &str) -> Reply {
    let mut bytes = Vec::new();
    let sent = stream.write_all(request.as_bytes());
    // A failure shows as a missing status.
    drop(sent.and_then(|()| stream.read_to_end(&mut bytes)));
    let text = String::from_utf8_lossy(&bytes).into_owned();
    let status = text.get(9..12).and_then(|code| code.parse().ok());
    Reply { status: status.unwrap_or(0), text }
}

/// The statuses of `/health`, `/`, `/metrics`, `/clients`, `/tree`, and `/kill` for an actor that does not exist.
async fn statuses(http: &Http) -> Vec<u16> {
    let mut found = Vec::new();
    for path in ["/health", "/", "/metrics", "/clients", "/tree"] {
        found.push(http.get(path).await.status);
    }
    found.push(http.send("POST", "/kill", json!({"actor": "none"})).await.status);
    found
}

const SERVED: [u16; 6] = [200, 200, 200, 200, 200, 404];
const NO_LOGIN: [u16; 6] = [200, 401, 401, 401, 401, 401];
const FORBIDDEN: [u16; 6] = [200, 403, 403, 403, 403, 403];

/// The server that responds with 503 during the start can outlive it for a moment.
pub async fn when_healthy(node: Node) -> (Node, Http) {
    let http = Http::to(node.console().unwrap());
    until("the node is healthy", async || http.get("/health").await.status == 200).await;
    (node, http)
}

async fn console(builder: NodeBuilder) -> (Node, Http) {
    let builder = builder.console(0).set("odeon.developer.kill.actors", "true");
    let node = builder.start().await.unwrap();
    when_healthy(node).await
}

/// A node whose console listens on every address.
pub async fn exposed(settings: Vec<(&'static str, String)>) -> (Node, Http) {
    let listen = HostPort { host: "127.0.0.1".to_owned(), port: 0 };
    let mut properties = odeon_node::default_properties(&listen, "data");
    properties.remove("advertised.listeners");
    properties.insert("odeon.developer.kill.actors".to_owned(), "true".to_owned());
    properties.extend(settings.into_iter().map(|(key, value)| (key.to_owned(), value)));
    let options = NodeOptions {
        console: Some(("0.0.0.0".to_owned(), 0)),
        memory_bytes: Some(1 << 30),
        ..NodeOptions::new(odeon_node::resolve_config(&properties).unwrap().0)
    };
    let node = Node::start(options).await.unwrap();
    when_healthy(node).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_a_sasl_listener_every_path_but_health_needs_a_login() {
    let builder = builder("SASL_PLAINTEXT")
        .set("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,OAUTHBEARER")
        .set("odeon.sasl.oauthbearer.allow.unsigned", "true")
        .set("odeon.sasl.add.scram", "SCRAM-SHA-256=[name=carol,password=carol-secret]");
    let (node, http) = console(builder.connect_rest(0)).await;
    let token = |expiry: u64| {
        let parts = [json!({"alg": "none"}), json!({"sub": "dave", "exp": expiry})];
        let [header, claims] = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()));
        http.header(format!("Bearer {header}.{claims}."))
    };
    let rest = node.connect_rest().unwrap();
    let malformed =
        ["Basic !", "Basic YQ==", "Digest x", "Bearer"].map(|text| http.header(text.to_owned()));
    for client in [http.clone(), http.password("alice", "wrong"), token(1)].iter().chain(&malformed)
    {
        assert_eq!(statuses(client).await, NO_LOGIN);
        let client = Http { address: rest, ..client.clone() };
        assert_eq!(client.get("/connectors").await.status, 401);
    }
    for client in [http.user("alice"), http.user("carol"), token(4_000_000_000)] {
        assert_eq!(statuses(&client).await, SERVED);
        assert_eq!(Http { address: rest, ..client }.get("/connectors").await.status, 200);
    }
    assert!(http.get("/tree").await.text.contains("Basic realm"));
    let metrics = http.user("alice").get("/metrics").await.text;
    assert!(metrics.contains("\nodeon_login_failures_total 12\n"), "{metrics}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acls_decide_and_denials_are_audited() {
    let pki = Pki::new();
    let builder = builder("SASL_PLAINTEXT").set(CLASS_KEY, CLASS);
    let (node, http) = console(builder.set("odeon.audit.log.file", pki.path("audit"))).await;
    let acls = [("User:alice", Describe), ("User:admin", Alter)]
        .map(|(user, operation)| Acl::allow(user, operation, Cluster, "kafka-cluster"));
    node.client().await.unwrap().admin().create_acls(&acls).await.unwrap();
    assert_eq!(statuses(&http.user("bob")).await, [200, 200, 403, 403, 403, 403]);
    assert_eq!(statuses(&http.user("alice")).await, [200, 200, 200, 200, 200, 403]);
    assert_eq!(statuses(&http.user("admin")).await, SERVED);
    let expected =
        r#""event":"denied","principal":"User:bob","host":"127.0.0.1","listener":"HTTP""#;
    until("the denial is audited", async || pki.read("audit").contains(expected)).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_can_be_opened_alone_and_acls_apply_to_anonymous_clients() {
    let open = |builder: NodeBuilder| console(builder.set("odeon.http.metrics.open", "true"));
    let (node, http) = open(builder("SASL_PLAINTEXT")).await;
    assert_eq!(statuses(&http).await, [200, 401, 200, 401, 401, 401]);
    node.stop().await;
    let (node, http) = open(Node::builder().set(CLASS_KEY, CLASS)).await;
    assert_eq!(statuses(&http).await, [200, 200, 200, 403, 403, 403]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn beyond_loopback_a_password_needs_tls() {
    let (node, http) = exposed(listener("SASL_PLAINTEXT")).await;
    assert_eq!(statuses(&http.user("alice")).await, FORBIDDEN);
    assert!(!http.get("/tree").await.text.contains("Basic realm"));
    node.stop().await;

    let (pki, mut settings) = (Pki::new(), listener("SASL_SSL"));
    let store = pki.write("node.pem", &pki.key_store("node", Usage::Server));
    settings.push(("ssl.keystore.location", store));
    let (node, http) = exposed(settings).await;
    assert_eq!(statuses(&http.user("alice")).await, [200, 400, 400, 400, 400, 400]);
    let https = http.tls(&pki, None).host("any.example");
    assert_eq!(statuses(&https).await, NO_LOGIN);
    assert_eq!(statuses(&https.user("alice")).await, SERVED);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_logs_in_where_the_listener_requires_one() {
    let (pki, foreign) = (Pki::new(), Pki::new());
    let builder = builder("SSL")
        .set("ssl.keystore.location", pki.write("node.pem", &pki.key_store("node", Usage::Server)))
        .set("ssl.truststore.location", pki.path("ca.pem"))
        .set("ssl.client.auth", "required")
        .set(CLASS_KEY, CLASS)
        .set("super.users", "User:CN=admin");
    let (node, http) = console(builder).await;
    let user = |issuer: &Pki, name| http.tls(&pki, Some(issuer.key_store(name, Usage::Client)));
    assert_eq!(statuses(&user(&pki, "admin")).await, SERVED);
    assert_eq!(statuses(&user(&pki, "bob")).await, [200, 200, 403, 403, 403, 403]);
    assert_eq!(statuses(&user(&foreign, "admin")).await, [0; 6]);
    assert_eq!(statuses(&http.tls(&pki, None)).await, [0; 6]);
    assert_eq!(statuses(&http).await, [200, 400, 400, 400, 400, 400]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_own_key_store_is_served_and_reloaded() {
    let (pki, next) = (Pki::new(), Pki::new());
    let store = pki.write("http.pem", &pki.key_store("node", Usage::Server));
    let (node, http) =
        console(Node::builder().set("odeon.http.ssl.keystore.location", store)).await;
    assert_eq!(statuses(&http.tls(&pki, None)).await, SERVED);
    let renewed = http.tls(&next, None);
    assert_eq!(renewed.get("/").await.status, 0);
    pki.write("http.pem", &next.key_store("node", Usage::Server));
    let gateway = node.gateway();
    gateway.tls.refresh(&gateway.node).await.unwrap();
    assert_eq!(renewed.get("/").await.status, 200);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listed_names_are_the_only_ones_accepted() {
    let names = ("odeon.http.allowed.hosts", "a.example, b.example".to_owned());
    let (node, http) = exposed(vec![names]).await;
    for (host, status) in [("B.example:9644", 200), ("10.0.0.1", 200), ("c.example", 404)] {
        assert_eq!(http.host(host).get("/tree").await.status, status, "{host}");
    }
    node.stop().await;
    let (node, http) = exposed(Vec::new()).await;
    assert_eq!(statuses(&http.host("c.example")).await, SERVED);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_settings_that_cannot_be_honoured_stop_the_start() {
    for (key, value) in [
        ("odeon.http.tls", "on"),
        ("odeon.http.listener.name", "OTHER"),
        ("odeon.http.ssl.client.auth", "required"),
        ("odeon.http.ssl.keystore.location", "/dev/null/store"),
        ("odeon.http.ssl.keystore.locaton", "store"),
        ("odeon.http.allowed.hosts", "*.example"),
    ] {
        let error = Node::builder().set(key, value).start().await.unwrap_err();
        assert!(error.to_string().contains(key), "{error}");
    }
}

//! A node with a SASL listener, and the client's side of each mechanism on a raw connection.

use std::sync::{Arc, Mutex};

use base64::prelude::{BASE64_STANDARD, Engine};
use odeon_model::ErrorCode;
use odeon_node::{Authorizer, Operation, Permission, Requester, Resource};
use odeon_protocol::messages as m;
use odeon_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use odeon_sasl::scram::{ScramHash, escape_name};
use odeon_tests::{NodeBuilder, RawConnection, TestNode};

/// Defines the PLAIN users alice and bob. `username` and `password` define no user.
pub const PLAIN_USERS: &str = r#"org.apache.kafka.common.security.plain.PlainLoginModule required
    username="broker" password="broker-secret" user_alice="alice-secret" user_bob="b\"o b";"#;
pub const JAAS_KEY: &str = "listener.name.client.plain.sasl.jaas.config";
pub const LISTENERS: [(&str, &str); 2] = [
    ("listeners", "PLAINTEXT://127.0.0.1:0,CLIENT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
    (
        "listener.security.protocol.map",
        "PLAINTEXT:PLAINTEXT,CLIENT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    ),
];

/// A node whose listener CLIENT has PLAIN and both SCRAM mechanisms, and whose listener PLAINTEXT needs no login.
pub fn sasl_node() -> NodeBuilder {
    let builder =
        LISTENERS.iter().fold(NodeBuilder::default(), |node, (key, value)| node.set(key, value));
    builder
        .set("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512")
        .set(JAAS_KEY, PLAIN_USERS)
        .set("connection.failed.authentication.delay.ms", "0")
}

/// Remembers the principal of the last request. Denies everything to all users but `admin` and anonymous clients.
#[derive(Debug, Default)]
pub struct Witness(Mutex<String>);

impl Authorizer for Witness {
    fn allows(&self, requester: Requester<'_>, _: Operation, _: Resource<'_>) -> bool {
        requester.principal.clone_into(&mut self.0.lock().unwrap());
        matches!(requester.principal, "User:admin" | "User:ANONYMOUS")
    }

    fn permits(&self, requester: Requester<'_>, _: Permission<'_>) -> bool {
        requester.principal == "User:admin"
    }
}

impl Witness {
    pub async fn start(builder: NodeBuilder) -> (TestNode, Arc<Self>) {
        let witness = Arc::new(Self::default());
        (builder.authorizer(witness.clone()).start().await, witness)
    }

    /// Returns the principal that the authorizer sees for a connection.
    pub async fn principal(&self, connection: &mut RawConnection) -> String {
        connection.call(0, &m::DescribeUserScramCredentialsRequest::default()).await;
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

pub async fn connect(node: &TestNode) -> RawConnection {
    RawConnection::open(node.address_of("CLIENT")).await
}

pub async fn handshake(connection: &mut RawConnection, mechanism: &str) -> ErrorCode {
    let request = m::SaslHandshakeRequest { mechanism: mechanism.to_owned() };
    ErrorCode::from_code(connection.call(1, &request).await.error_code)
}

pub async fn send(connection: &mut RawConnection, message: &str) -> m::SaslAuthenticateResponse {
    let request =
        m::SaslAuthenticateRequest { auth_bytes: message.to_owned().into(), ..Default::default() };
    connection.call(2, &request).await
}

/// Sends a handshake and the mechanism's first message.
pub async fn begin(
    connection: &mut RawConnection,
    mechanism: &str,
    message: &str,
) -> m::SaslAuthenticateResponse {
    assert_eq!(handshake(connection, mechanism).await, ErrorCode::None);
    send(connection, message).await
}

pub async fn plain(
    connection: &mut RawConnection,
    user: &str,
    password: &str,
) -> m::SaslAuthenticateResponse {
    begin(connection, "PLAIN", &format!("\0{user}\0{password}")).await
}

/// A SCRAM exchange that has received its challenge.
pub struct Scram {
    hash: ScramHash,
    first: String,
    challenge: String,
    pub nonce: String,
    pub salt: Vec<u8>,
    pub iterations: u32,
}

impl Scram {
    /// `extensions` is empty or starts with a comma.
    pub async fn begin(
        connection: &mut RawConnection,
        hash: ScramHash,
        user: &str,
        extensions: &str,
    ) -> Self {
        let first = format!("n={},r=client-nonce{extensions}", escape_name(user));
        let response = begin(connection, hash.mechanism(), &format!("n,,{first}")).await;
        assert_eq!(response.error_code, 0, "{response:?}");
        let challenge = String::from_utf8(response.auth_bytes.to_vec()).unwrap();
        let values: Vec<&str> = challenge.split(',').map(|attribute| &attribute[2..]).collect();
        Self {
            hash,
            first,
            nonce: values[0].to_owned(),
            salt: BASE64_STANDARD.decode(values[1]).unwrap(),
            iterations: values[2].parse().unwrap(),
            challenge,
        }
    }

    /// Sends the final message with a proof over `self.nonce`, and checks the broker's signature if it sends one.
    pub async fn finish(
        &self,
        connection: &mut RawConnection,
        password: &str,
    ) -> m::SaslAuthenticateResponse {
        let unproved = format!("c=biws,r={}", self.nonce);
        let signed = format!("{},{},{unproved}", self.first, self.challenge);
        let salted = self.hash.salted_password(password.as_bytes(), &self.salt, self.iterations);
        let proof = BASE64_STANDARD.encode(self.hash.client_proof(&salted, signed.as_bytes()));
        let response = send(connection, &format!("{unproved},p={proof}")).await;
        if response.error_code == 0 {
            let signature = self.hash.keys(&salted).server_signature(signed.as_bytes());
            assert_eq!(response.auth_bytes, format!("v={}", BASE64_STANDARD.encode(signature)));
        }
        response
    }
}

pub async fn scram(
    connection: &mut RawConnection,
    hash: ScramHash,
    user: &str,
    password: &str,
) -> m::SaslAuthenticateResponse {
    Scram::begin(connection, hash, user, "").await.finish(connection, password).await
}

/// Whether a SCRAM login on a new connection succeeds.
pub async fn can_log_in(node: &TestNode, hash: ScramHash, user: &str, password: &str) -> bool {
    scram(&mut connect(node).await, hash, user, password).await.error_code == 0
}

/// Asserts that a login failed and that the node closes the connection. Returns the message for the client.
pub async fn rejected(
    response: m::SaslAuthenticateResponse,
    connection: &mut RawConnection,
) -> String {
    assert_eq!(ErrorCode::from_code(response.error_code), ErrorCode::SaslAuthenticationFailed);
    assert!(connection.is_closed_by_node().await);
    response.error_message.unwrap()
}

pub fn upsertion(user: &str, hash: ScramHash, password: &str) -> ScramCredentialUpsertion {
    ScramCredentialUpsertion {
        name: user.to_owned(),
        mechanism: hash.code(),
        iterations: 4_096,
        salt: "pepper".into(),
        salted_password: hash.salted_password(password.as_bytes(), b"pepper", 4_096).into(),
        ..Default::default()
    }
}

pub fn deletion(user: &str, hash: ScramHash) -> ScramCredentialDeletion {
    ScramCredentialDeletion { name: user.to_owned(), mechanism: hash.code(), ..Default::default() }
}

/// Changes credentials over the listener PLAINTEXT, and returns each user's result.
pub async fn alter(
    node: &TestNode,
    upsertions: Vec<ScramCredentialUpsertion>,
    deletions: Vec<ScramCredentialDeletion>,
) -> Vec<(String, ErrorCode)> {
    let request =
        m::AlterUserScramCredentialsRequest { upsertions, deletions, ..Default::default() };
    let results = node.connect().await.call(0, &request).await.results.into_iter();
    results.map(|result| (result.user, ErrorCode::from_code(result.error_code))).collect()
}

/// Waits until the node's clock shows `time_ms`. For tests of expiry, where the passing of time is the subject.
pub async fn until(node: &TestNode, time_ms: i64) {
    let clock = &node.node.handle().clock;
    while let Ok(left_ms @ 1..) = u64::try_from(time_ms - clock.now_ms()) {
        clock.sleep(std::time::Duration::from_millis(left_ms)).await;
    }
}

pub fn now_ms(node: &TestNode) -> i64 {
    node.node.handle().clock.now_ms()
}

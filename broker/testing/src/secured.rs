//! A test broker with TLS, logins and ACLs.

use std::collections::BTreeMap;

use odeon_client::ClientConfig;
use odeon_kernel::rng::unpredictable;
use odeon_kernel::{Clock, SystemClock};
use odeon_node::{Node, NodeBuilder};
use odeon_tls::{Authority, Issued, Usage};

use crate::Broker;

const USERS: [&str; 3] = ["admin", "alice", "bob"];
const DAY_S: i64 = 86_400;
const SETTINGS: [(&str, &str); 9] = [
    ("listeners", "SASL_SSL://127.0.0.1:0,SSL://127.0.0.1:0"),
    ("listener.security.protocol.map", "SASL_SSL:SASL_SSL,SSL:SSL,CONTROLLER:SSL"),
    ("inter.broker.listener.name", "SSL"),
    ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"),
    ("ssl.client.auth", "required"),
    ("ssl.principal.mapping.rules", "RULE:^CN=(.*)$/$1/"),
    ("ssl.keystore.type", "PEM"),
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:admin"),
];

/// Starts one broker that requires TLS and a login. It has the super user `admin`, and the users `alice` and `bob`, who
/// have no rights until ACLs grant them.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), odeon_client::ClientError> {
/// let broker = odeon_testing::secured_broker();
/// let client = odeon_client::Client::with_config(broker.client_config("admin")).await?;
/// # Ok(())
/// # }
/// ```
///
/// # Panics
/// If the broker fails to start.
pub fn secured_broker() -> SecuredBroker {
    SecuredBroker::start(Node::builder())
}

/// A running broker with a new certificate authority and random passwords. Dropping it stops the broker.
///
/// It has a `SASL_SSL` listener with PLAIN and both SCRAM mechanisms, and an `SSL` listener that requires a client
/// certificate. A user has the same principal on both.
pub struct SecuredBroker {
    broker: Broker,
    authority: Authority,
    passwords: BTreeMap<&'static str, String>,
}

impl SecuredBroker {
    /// Like [`secured_broker`], with the other settings of `builder`. Its listener and security settings are replaced.
    ///
    /// # Panics
    /// If the broker fails to start.
    pub fn start(builder: NodeBuilder) -> Self {
        let authority = Authority::generate("Odeon test authority", validity());
        let authority = authority.expect("failed to create a certificate authority");
        let own = issue(&authority, "node", &["localhost", "127.0.0.1"], Usage::Node);
        let password = || format!("{:032x}", u128::from_be_bytes(unpredictable()));
        let passwords = BTreeMap::from(USERS.map(|user| (user, password())));
        let (mut plain, mut scram) = (String::new(), String::new());
        for (user, password) in &passwords {
            plain += &format!(" user_{user}=\"{password}\"");
            for bits in [256, 512] {
                scram += &format!("SCRAM-SHA-{bits}=[name={user},password={password}]\n");
            }
        }
        let builder =
            SETTINGS.iter().fold(builder, |builder, (key, value)| builder.set(key, *value));
        let builder = builder
            .set("ssl.keystore.key", own.key)
            .set("ssl.keystore.certificate.chain", own.certificate)
            .set("ssl.truststore.type", "PEM")
            .set("ssl.truststore.certificates", authority.certificate())
            .set("odeon.sasl.add.scram", scram)
            .set(
                "listener.name.sasl_ssl.plain.sasl.jaas.config",
                format!("org.apache.kafka.common.security.plain.PlainLoginModule required{plain};"),
            );
        Self { broker: Broker::start(builder, 1), authority, passwords }
    }

    /// Returns the `HOST:PORT` of the `SASL_SSL` listener.
    pub fn bootstrap(&self) -> &str {
        self.broker.bootstrap()
    }

    /// Returns the certificate that clients must trust, as PEM.
    pub fn authority(&self) -> &str {
        self.authority.certificate()
    }

    /// Returns the password of `admin`, `alice` or `bob`.
    ///
    /// # Panics
    /// For any other user.
    pub fn password(&self, user: &str) -> &str {
        self.passwords.get(user).expect("the users are admin, alice and bob")
    }

    /// Returns the properties with which a Java client logs in as `admin`, `alice` or `bob`, by SCRAM-SHA-512.
    ///
    /// # Panics
    /// For any other user.
    pub fn client_properties(&self, user: &str) -> BTreeMap<String, String> {
        let (module, password) =
            ("org.apache.kafka.common.security.scram.ScramLoginModule", self.password(user));
        self.properties(&[
            ("bootstrap.servers", self.bootstrap()),
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanism", "SCRAM-SHA-512"),
            (
                "sasl.jaas.config",
                &format!("{module} required username=\"{user}\" password=\"{password}\";"),
            ),
        ])
    }

    /// Issues a certificate to any user, and returns the properties with which a Java client uses it on the `SSL`
    /// listener.
    pub fn certificate_properties(&self, user: &str) -> BTreeMap<String, String> {
        let own = issue(&self.authority, user, &[], Usage::Client);
        let listener = self.broker.listeners.iter().find(|(name, _)| name == "SSL");
        self.properties(&[
            (
                "bootstrap.servers",
                &listener.map(|(_, address)| address.to_string()).unwrap_or_default(),
            ),
            ("security.protocol", "SSL"),
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.key", &own.key),
            ("ssl.keystore.certificate.chain", &own.certificate),
        ])
    }

    /// Returns [`SecuredBroker::client_properties`] as a configuration for `odeon-client`.
    ///
    /// # Panics
    /// For a user other than `admin`, `alice` and `bob`.
    pub fn client_config(&self, user: &str) -> ClientConfig {
        let read = ClientConfig::from_properties(&self.client_properties(user));
        read.expect("the test broker's client properties are valid").0
    }

    fn properties(&self, own: &[(&str, &str)]) -> BTreeMap<String, String> {
        let trust =
            [("ssl.truststore.type", "PEM"), ("ssl.truststore.certificates", self.authority())];
        let all = trust.iter().chain(own);
        all.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }
}

impl std::fmt::Debug for SecuredBroker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("SecuredBroker").field(&self.bootstrap()).finish()
    }
}

fn validity() -> std::ops::Range<i64> {
    let now_s = SystemClock::new().now_ms() / 1_000;
    now_s - DAY_S..now_s + 365 * DAY_S
}

fn issue(authority: &Authority, name: &str, hosts: &[&str], usage: Usage) -> Issued {
    let issued = authority.issue(name, hosts, usage, validity());
    issued.expect("failed to issue a certificate")
}

#[cfg(test)]
mod tests {
    use odeon_client::{Client, ErrorCode, Record, Sasl};

    use super::*;

    #[tokio::test]
    async fn only_the_super_user_has_rights_by_password_or_by_certificate() {
        let broker = secured_broker();
        let by_certificate =
            |user| ClientConfig::from_properties(&broker.certificate_properties(user)).unwrap().0;
        let mut plain = broker.client_config("admin");
        plain.sasl = Some(Sasl::plain("admin", broker.password("admin")));
        for (offset, config) in
            (0..).zip([broker.client_config("admin"), plain, by_certificate("admin")])
        {
            let producer =
                Client::with_config(config).await.unwrap().producer(Default::default()).unwrap();
            let written = producer.send(Record::to("orders").value("paid")).await;
            assert_eq!(written.unwrap().offset, offset);
        }
        for config in [broker.client_config("alice"), by_certificate("carol")] {
            let listed =
                Client::with_config(config).await.unwrap().admin().scram_credentials().await;
            assert_eq!(listed.unwrap_err().code(), Some(ErrorCode::ClusterAuthorizationFailed));
        }
    }
}

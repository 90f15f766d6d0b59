//! TLS, SCRAM and ACLs for the chaos run, and the replacement of the nodes' certificates and of their authority.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use odeon_tests::process::{ClusterProcess, READY_LIMIT};
use odeon_tls::rustls::pki_types::CertificateDer;
use odeon_tls::rustls::{ClientConfig, ClientConnection};
use odeon_tls::{Authority, TlsContext, TlsSettings, Usage, pem};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The harness calls the client listener PLAINTEXT, whatever its protocol. Stores are in a node's working directory.
pub(super) const SETTINGS: &[(&str, &str)] = &[
    ("listener.security.protocol.map", "PLAINTEXT:SASL_SSL,CONTROLLER:SSL"),
    ("inter.broker.listener.name", "PLAINTEXT"),
    ("ssl.keystore.location", "keystore.pem"),
    ("ssl.truststore.location", "truststore.pem"),
    ("ssl.client.auth", "required"),
    ("sasl.enabled.mechanisms", "SCRAM-SHA-256"),
    ("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-256"),
    ("connections.max.reauth.ms", "10000"),
    (
        "odeon.sasl.add.scram",
        "SCRAM-SHA-256=[name=admin,password=admin-secret],SCRAM-SHA-256=[name=load,password=load-secret]",
    ),
    ("odeon.cluster.secret", "known to the nodes of a test only"),
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:admin"),
];
const VALID: Range<i64> = 1_600_000_000..4_700_000_000;

/// Two authorities that replace each other in turn. Clients trust both.
pub(super) struct Secured {
    authorities: [Authority; 2],
    directory: TempDir,
    /// How often the stores have been written.
    replacements: usize,
    /// The certificate that each node must present.
    expected: Vec<CertificateDer<'static>>,
}

impl Secured {
    /// Writes the first stores of nodes that do not run yet.
    pub(super) fn prepare(cluster: &ClusterProcess) -> Self {
        let mut secured = Self {
            authorities: ["One", "Two"].map(|name| Authority::generate(name, VALID).unwrap()),
            directory: TempDir::new().unwrap(),
            replacements: 0,
            expected: Vec::new(),
        };
        fs::write(secured.path("ca.pem"), secured.both()).unwrap();
        secured.replace_stores(cluster);
        secured
    }

    fn path(&self, file: &str) -> String {
        self.directory.path().join(file).display().to_string()
    }

    fn both(&self) -> String {
        self.authorities.iter().map(Authority::certificate).collect()
    }

    /// Gives the user `load` its ACLs, and returns its settings for librdkafka.
    pub(super) fn admit_load(&self, cluster: &ClusterProcess) -> Value {
        let (file, authorities) = (self.path("admin.properties"), self.path("ca.pem"));
        let admin = format!(
            "security.protocol=SASL_SSL\nssl.truststore.location={authorities}\nsasl.mechanism=SCRAM-SHA-256\n\
             sasl.username=admin\nsasl.password=admin-secret\n"
        );
        fs::write(&file, admin).unwrap();
        for (operations, resource) in [("read", "group:*"), ("create,read,write", "topic:kills")] {
            cluster.run_json(&[
                "acl",
                "add",
                "load",
                operations,
                resource,
                "--command-config",
                &file,
            ]);
        }
        json!({
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": authorities,
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": "load",
            "sasl.password": "load-secret",
        })
    }

    /// Gives every node a new key and certificate, and takes the next step of replacing the authority: the nodes trust
    /// only the issuer, then both authorities, and then get their certificates from the other one.
    pub(super) fn replace_stores(&mut self, cluster: &ClusterProcess) {
        let issuer = &self.authorities[(self.replacements + 1) / 3 % 2];
        let trusted = match self.replacements % 3 {
            0 => issuer.certificate().to_owned(),
            _ => self.both(),
        };
        self.expected.clear();
        for node in cluster.nodes() {
            let (name, host) = (format!("node-{}", node.id()), node.address().ip().to_string());
            let issued = issuer.issue(&name, &[&host], Usage::Node, VALID).unwrap();
            replace(&node.home().join("truststore.pem"), &trusted);
            replace(&node.home().join("keystore.pem"), &issued.key_store());
            let sections = pem::sections(issued.certificate.as_bytes(), |_| true).unwrap();
            self.expected.push(sections[0].1.clone().into());
        }
        self.replacements += 1;
    }

    /// Waits until every node presents its latest certificate. `revive` restarts nodes that have ended.
    pub(super) fn await_certificates(&self, addresses: &[SocketAddr], mut revive: impl FnMut()) {
        let properties = [("ssl.truststore.location".to_owned(), self.path("ca.pem"))];
        let settings = TlsSettings::of_client(&properties.into()).unwrap();
        let context = TlsContext::load(&settings, &settings.read_files().unwrap()).unwrap();
        let (client, begun) = (Arc::new(context.client_config().unwrap()), Instant::now());
        for (address, expected) in addresses.iter().zip(&self.expected) {
            while presented(&client, *address).as_ref() != Some(expected) {
                assert!(
                    begun.elapsed() < READY_LIMIT,
                    "{address} does not present its new certificate"
                );
                revive();
                sleep(Duration::from_millis(100));
            }
        }
    }
}

/// A node that restarts must never find half a file.
fn replace(path: &Path, text: &str) {
    let temporary = path.with_extension("new");
    fs::write(&temporary, text).unwrap();
    fs::rename(temporary, path).unwrap();
}

fn presented(client: &Arc<ClientConfig>, address: SocketAddr) -> Option<CertificateDer<'static>> {
    let timeout = Duration::from_secs(5);
    let mut socket = TcpStream::connect_timeout(&address, timeout).ok()?;
    socket.set_read_timeout(Some(timeout)).ok()?;
    let mut session = ClientConnection::new(client.clone(), address.ip().into()).ok()?;
    session.complete_io(&mut socket).ok()?;
    session.peer_certificates()?.first().cloned()
}

//! The configuration files that `odeon secure` writes.

use odeon_model::config::HostPort;
use odeon_tls::{Authority, Issued};

use super::AUTHORITY_CERTIFICATE;
use crate::cluster_properties;

/// The passwords of a new cluster's SCRAM users.
pub(super) struct Passwords {
    pub(super) admin: String,
    /// That of the user `connect`, as which a node's Connect worker logs in to the other nodes.
    pub(super) connect: String,
}

/// Returns the `log.dirs` of node `number`. An unsecured node with `--node` has the same default.
pub(super) fn data_directory(number: impl std::fmt::Display) -> String {
    format!("odeon-data-{number}")
}

/// Returns the `server.properties` of node `number`, whose files are in `dir`, or `None` if a port is out of range.
pub(super) fn node(
    nodes: &[HostPort],
    number: usize,
    dir: &str,
    passwords: &Passwords,
) -> Option<String> {
    let mut properties = cluster_properties(nodes, number, &data_directory(number))?;
    let listeners = properties.get_mut("listeners")?;
    *listeners = listeners.replacen("PLAINTEXT://", "SASL_SSL://", 1);
    let general: String =
        properties.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
    let (dir, admin, connect) = (escape(dir), &passwords.admin, &passwords.connect);
    let (worker_user, worker_principal, worker) = match nodes.len() {
        1 => Default::default(),
        _ => (
            format!(",SCRAM-SHA-512=[name=connect,password={connect}]"),
            ";User:connect",
            connect_worker(&dir, connect),
        ),
    };
    Some(format!(
        "# Node {number}, created by `odeon secure init`. Relative paths start at the working directory.\n\
         {general}\n\
         # TLS. A store is reloaded when its file changes.\n\
         listener.security.protocol.map=SASL_SSL:SASL_SSL,CONTROLLER:SSL,SSL:SSL\n\
         inter.broker.listener.name=SASL_SSL\n\
         ssl.keystore.type=PEM\n\
         ssl.keystore.location={dir}/keystore.pem\n\
         ssl.truststore.type=PEM\n\
         ssl.truststore.location={dir}/truststore.pem\n\
         # SSL listeners require a certificate, and CN=alice is the user alice.\n\
         ssl.client.auth=required\n\
         ssl.principal.mapping.rules=RULE:^CN=([^,]*)$/$1/,DEFAULT\n\n\
         # Nodes authenticate each other with this secret. A process that has it gets full access to the cluster.\n\
         odeon.cluster.secret.file={dir}/cluster.secret\n\n\
         # Logins. odeon.sasl.add.scram applies only when the cluster is created; remove it afterwards.\n\
         sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256\n\
         sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512\n\
         odeon.sasl.add.scram=SCRAM-SHA-512=[name=admin,password={admin}]{worker_user}\n\n\
         # Other users may do only what an ACL allows.\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         allow.everyone.if.no.acl.found=false\n\
         super.users=User:admin{worker_principal}\n{worker}"
    ))
}

/// A single node's worker needs none of this.
fn connect_worker(dir: &str, password: &str) -> String {
    format!(
        "\n# The node's Connect worker logs in to the other nodes at their first listener, as the user connect.\n\
         odeon.connect.security.protocol=SASL_SSL\n\
         odeon.connect.ssl.truststore.location={dir}/truststore.pem\n\
         odeon.connect.sasl.mechanism=SCRAM-SHA-512\n\
         odeon.connect.sasl.username=connect\n\
         odeon.connect.sasl.password={password}\n"
    )
}

/// The Java files contain their certificates, so they work from any directory.
pub(super) fn java_admin(nodes: &[HostPort], authority: &Authority, password: &str) -> String {
    format!(
        "# For `odeon --command-config`, Kafka's tools and the Java client.\n\
         bootstrap.servers={}\n\
         security.protocol=SASL_SSL\n\
         sasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
         username=\"admin\" password=\"{password}\";\n{}",
        bootstrap(nodes),
        java_trust(authority)
    )
}

pub(super) fn java_user(authority: &Authority, issued: &Issued) -> String {
    format!(
        "# For `odeon --command-config`, Kafka's tools and the Java client.\n\
         security.protocol=SSL\n\
         ssl.keystore.type=PEM\n\
         ssl.keystore.key={}\n\
         ssl.keystore.certificate.chain={}\n{}",
        continued(&issued.key),
        continued(&issued.certificate),
        java_trust(authority)
    )
}

pub(super) fn librdkafka_admin(nodes: &[HostPort], dir: &str, password: &str) -> String {
    format!(
        "# For librdkafka, as in `kcat -F`.\n\
         bootstrap.servers={}\n\
         security.protocol=SASL_SSL\n\
         sasl.mechanism=SCRAM-SHA-512\n\
         sasl.username=admin\n\
         sasl.password={password}\n\
         ssl.ca.location={dir}/{AUTHORITY_CERTIFICATE}\n",
        bootstrap(nodes)
    )
}

pub(super) fn librdkafka_user(dir: &str, name: &str) -> String {
    format!(
        "# For librdkafka, as in `kcat -F`.\n\
         security.protocol=SSL\n\
         ssl.key.location={dir}/issued/{name}.pem\n\
         ssl.certificate.location={dir}/issued/{name}.pem\n\
         ssl.ca.location={dir}/{AUTHORITY_CERTIFICATE}\n"
    )
}

fn java_trust(authority: &Authority) -> String {
    format!(
        "ssl.truststore.type=PEM\nssl.truststore.certificates={}\n",
        continued(authority.certificate())
    )
}

fn bootstrap(nodes: &[HostPort]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// Writes PEM as one property value on continued lines.
fn continued(pem: &str) -> String {
    pem.lines().collect::<Vec<_>>().join(" \\\n    ")
}

/// Escapes the value of a property.
pub(super) fn escape(value: &str) -> String {
    value.replace('\\', r"\\").replace('\n', r"\n").replace('\r', r"\r")
}

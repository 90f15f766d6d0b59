//! Listeners with SASL and TLS, configured alike for Odeon and Apache Kafka.

use std::path::Path;
use std::process::{Command, Stdio};

use super::broker::Ports;
use crate::sh::{self, Result};

/// The suites for which Odeon gets these listeners. They need `keytool` and `openssl`, which the others do without.
pub(super) const SUITES: [&str; 3] = ["odeon-client", "sasl-ssl", "security"];

/// A later line of a properties file takes the place of an earlier one.
const SETTINGS: &str = "\
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SASL_PLAINTEXT,SSL:SSL,\
SASL_SSL:SASL_SSL,MTLS:SSL
sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,PLAIN,OAUTHBEARER
listener.name.sasl_ssl.scram-sha-512.connections.max.reauth.ms=5000
listener.name.mtls.ssl.client.auth=required
listener.name.mtls.ssl.truststore.type=PEM
ssl.keystore.password=changeit
ssl.keystore.type=PKCS12
delegation.token.secret.key=compat
";

/// Kafka accepts unsigned tokens by default.
pub(super) const ODEON_ONLY: &str = "odeon.sasl.oauthbearer.allow.unsigned=true\n";

/// Each mechanism with its login module.
const MODULES: [(&str, &str); 4] = [
    ("oauthbearer", "oauthbearer.OAuthBearerLoginModule required"),
    ("scram-sha-256", "scram.ScramLoginModule required"),
    ("scram-sha-512", "scram.ScramLoginModule required"),
    ("plain", "plain.PlainLoginModule required user_alice=\"alice-secret\""),
];

/// Creates a key store and a client's certificate in `folder`, and returns the variables that tell a suite of
/// one node's listeners.
pub(super) fn prepare(
    folder: &Path,
    [_, _, sasl, tls, both, mutual]: Ports,
) -> Result<Vec<(&'static str, String)>> {
    let keytool = |arguments: &str| {
        let mut keytool = Command::new("keytool");
        keytool.current_dir(folder).args(arguments.split(' '));
        keytool.args(["-keystore", "keystore.p12", "-storepass", "changeit", "-alias", "b"]);
        sh::run(keytool.stdout(Stdio::null()).stderr(Stdio::null()))
    };
    keytool(
        "-genkeypair -keyalg RSA -dname CN=localhost -ext san=dns:localhost,ip:127.0.0.1 -storetype PKCS12",
    )?;
    keytool("-exportcert -rfc -file ca.pem")?;
    for arguments in [
        "req -x509 -newkey rsa:2048 -noenc -subj /CN=Clients -keyout clients.key -out clients.pem",
        "req -x509 -newkey rsa:2048 -noenc -subj /O=Example/CN=carol -keyout carol.key -out carol.pem \
         -CA clients.pem -CAkey clients.key -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=clientAuth",
        "pkcs12 -export -inkey carol.key -in carol.pem -passout pass:changeit -out carol.p12",
    ] {
        let mut openssl = Command::new("openssl");
        sh::run(openssl.current_dir(folder).args(arguments.split(' ')).stderr(Stdio::null()))?;
    }
    Ok(vec![
        ("MTLS", format!("127.0.0.1:{mutual}")),
        ("CLIENT", folder.join("carol").display().to_string()),
        ("SASL", format!("127.0.0.1:{sasl}")),
        ("SSL", format!("127.0.0.1:{tls}")),
        ("SASL_SSL", format!("127.0.0.1:{both}")),
        ("CA", folder.join("ca.pem").display().to_string()),
    ])
}

/// Returns the lines of one node's properties file.
pub(super) fn settings(
    folder: &Path,
    [port, controller, sasl, tls, both, mutual]: Ports,
) -> String {
    let clients = format!(
        "PLAINTEXT://127.0.0.1:{port},SASL://127.0.0.1:{sasl},SSL://127.0.0.1:{tls},SASL_SSL://127.0.0.1:{both},\
         MTLS://127.0.0.1:{mutual}"
    );
    let mut text = format!(
        "listeners={clients},CONTROLLER://127.0.0.1:{controller}\n\
         advertised.listeners={clients}\n\
         listener.name.mtls.ssl.truststore.location={0}/clients.pem\n\
         ssl.keystore.location={0}/keystore.p12\n{SETTINGS}",
        folder.display()
    );
    for listener in ["sasl", "sasl_ssl"] {
        for (mechanism, module) in MODULES {
            let key = format!("listener.name.{listener}.{mechanism}.sasl.jaas.config");
            text += &format!("{key}=org.apache.kafka.common.security.{module};\n");
        }
    }
    text
}

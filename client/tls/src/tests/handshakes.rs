use std::sync::Arc;

use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, Connection, ProtocolVersion, ServerConnection};

use super::*;

type Pairs<'a> = &'a [(&'a str, &'a str)];

const KEY: &str = "ssl.keystore.location";
const TRUST: &str = "ssl.truststore.location";
const SERVER: (&str, &str) = (KEY, "@server.pem");
const CA: (&str, &str) = (TRUST, "@ca.crt");
const REQUIRED: (&str, &str) = ("ssl.client.auth", "required");
const VERSIONS: [&str; 2] = ["TLSv1.2", "TLSv1.3"];
const VALID: std::ops::Range<i64> = 1_600_000_000..4_700_000_000;

/// Runs a handshake in memory. Returns the server's end, or the explanation of the first failure.
fn shake(
    server: &TlsContext,
    client: ClientConfig,
    host: &'static str,
) -> Result<Connection, String> {
    let server =
        ServerConnection::new(Arc::new(server.server_config(server.client_auth()).unwrap()));
    let client = ClientConnection::new(Arc::new(client), host.try_into().unwrap());
    let (mut client, mut server) =
        (Connection::from(client.unwrap()), Connection::from(server.unwrap()));
    while client.is_handshaking() || server.is_handshaking() {
        transfer(&mut client, &mut server)?;
        transfer(&mut server, &mut client)?;
    }
    Ok(server)
}

fn transfer(from: &mut Connection, to: &mut Connection) -> Result<(), String> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).unwrap();
    }
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        to.read_tls(&mut rest).unwrap();
        let state = to.process_new_packets();
        state.map_err(|error| explain_failure(&std::io::Error::other(error)).unwrap())?;
    }
    Ok(())
}

/// Returns the client's principal, or the explanation of the failure.
fn outcome(server: Pairs<'_>, client: Pairs<'_>, host: &'static str) -> String {
    let server = load(server).unwrap();
    match shake(&server, load(client).unwrap().client_config().unwrap(), host) {
        Ok(end) => match end.peer_certificates() {
            Some(chain) => server.principal(&CertificateInfo::read(&chain[0]).unwrap()).unwrap(),
            None => "anonymous".to_owned(),
        },
        Err(explanation) => explanation,
    }
}

#[track_caller]
fn assert_has(text: String, part: &str) {
    assert!(text.contains(part), "{text:?} lacks {part:?}");
}

fn inline(issued: &Issued) -> [(&str, &str); 2] {
    [("ssl.keystore.key", &issued.key), ("ssl.keystore.certificate.chain", &issued.certificate)]
}

#[test]
fn client_certificates_are_checked_for_issuer_dates_and_usage() {
    let (authority, foreign) =
        (Authority::generate("CA", VALID).unwrap(), Authority::generate("CA", VALID).unwrap());
    let cases = [
        (&authority, Usage::Client, VALID, "User:CN=alice"),
        (&authority, Usage::Client, 0..1_600_000_000, "expired at 2020-09-13T12:26:40Z"),
        (&authority, Usage::Client, 4_600_000_000..VALID.end, "not valid before 2115-"),
        (&authority, Usage::Server, VALID, "extended key usage"),
        (&foreign, Usage::Client, VALID, "not issued by an authority"),
    ];
    for (mode, without) in [("required", "no certificate"), ("requested", "anonymous")] {
        let server = [
            SERVER,
            ("ssl.client.auth", mode),
            ("ssl.truststore.certificates", authority.certificate()),
        ];
        assert_has(outcome(&server, &[CA], "localhost"), without);
        for (issuer, usage, validity, expected) in cases.clone() {
            let issued = issuer.issue("alice", &[], usage, validity).unwrap();
            let [key, chain] = inline(&issued);
            assert_has(outcome(&server, &[CA, key, chain], "localhost"), expected);
            if std::ptr::eq(issuer, &authority) {
                let trusts_it =
                    [SERVER, REQUIRED, ("ssl.truststore.certificates", &issued.certificate)];
                assert_has(outcome(&trusts_it, &[CA, key, chain], "localhost"), expected);
            }
        }
    }
}

#[test]
fn version_1_and_self_signed_certificates_work_at_both_ends() {
    for version in VERSIONS {
        for (key, trust) in [
            ("@version1.pem", "@ca.crt"),
            ("@version1-ec.pem", "@ca.crt"),
            ("@self-signed.pem", "@self-signed.pem"),
        ] {
            let both = [(KEY, key), (TRUST, trust), REQUIRED, ("ssl.enabled.protocols", version)];
            assert_eq!(outcome(&both, &both, "localhost"), "User:CN=localhost", "{key} {version}");
            assert_has(outcome(&both, &both, "other"), "not for other");
        }
    }
}

#[test]
fn the_exceptions_do_not_admit_other_issuers() {
    for (key, trust) in [
        ("@version1-forged.pem", "@ca.crt"),
        ("@self-signed.pem", "@ca.crt"),
        ("@issued-by-leaf.pem", "@leaf.pem"),
    ] {
        let rejected = outcome(&[SERVER, REQUIRED, (TRUST, trust)], &[CA, (KEY, key)], "localhost");
        assert_has(rejected, "the peer's certificate");
    }
    let constrained =
        outcome(&[(KEY, "@constrained.pem")], &[(TRUST, "@constrained-ca.crt")], "localhost");
    assert_has(constrained, "not for localhost");
}

#[test]
fn a_trusted_certificate_without_its_key_is_rejected() {
    let certified = |name| KeyStore::read(&fixture(name), None, None).unwrap().certified;
    for version in VERSIONS {
        for (name, trust) in
            [("version1-ec.pem", "@ca.crt"), ("self-signed.pem", "@self-signed.pem")]
        {
            let server =
                load(&[SERVER, REQUIRED, (TRUST, trust), ("ssl.enabled.protocols", version)])
                    .unwrap();
            let mut client = load(&[CA]).unwrap().client_config().unwrap();
            let stolen =
                CertifiedKey::new(certified(name).cert.clone(), certified("leaf.pem").key.clone());
            client.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(stolen));
            assert_has(shake(&server, client, "localhost").unwrap_err(), "the peer's certificate");
        }
    }
}

#[test]
fn the_host_name_is_checked_unless_the_algorithm_is_empty() {
    assert_eq!(outcome(&[SERVER], &[CA], "127.0.0.1"), "anonymous");
    assert_has(outcome(&[SERVER], &[CA], "server"), "not for server");
    let unchecked = ("ssl.endpoint.identification.algorithm", "");
    assert_eq!(outcome(&[SERVER], &[CA, unchecked], "server"), "anonymous");
    assert_has(outcome(&[SERVER], &[(TRUST, "@leaf.pem"), unchecked], "server"), "not issued by");
}

#[test]
fn protocols_and_suites_narrow_the_choice() {
    let suites = "TLS_RSA_WITH_AES_128_CBC_SHA, TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
    let server = load(&[SERVER, ("ssl.cipher.suites", suites)]).unwrap();
    assert_has(server.warnings(None, VALID.end).concat(), "disabled: TLS_RSA_WITH_AES_128_CBC_SHA");
    let end = shake(&server, load(&[CA]).unwrap().client_config().unwrap(), "localhost").unwrap();
    assert_eq!(end.protocol_version(), Some(ProtocolVersion::TLSv1_2));
    let suite = end.negotiated_cipher_suite().unwrap().suite();
    assert_eq!(suite.as_str(), Some("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"));
    let new = ("ssl.cipher.suites", "TLS_AES_128_GCM_SHA256");
    assert_has(
        outcome(&[SERVER, new], &[CA, ("ssl.enabled.protocols", "TLSv1.2")], "localhost"),
        "none of",
    );
    let unfit = load(&[(KEY, "@leaf.pem"), ("ssl.cipher.suites", suites)]).unwrap();
    assert_has(unfit.server_config(ClientAuth::None).unwrap_err().to_string(), "ECDSA key");
}

#[test]
fn a_replacement_keeps_the_subject_and_names_unless_allowed() {
    let authority = Authority::generate("CA", VALID).unwrap();
    let context = |name, hosts: &[&str], allow| {
        let issued = authority.issue(name, hosts, Usage::Node, VALID).unwrap();
        let [key, chain] = inline(&issued);
        load(&[key, chain, (allow, "true")]).unwrap()
    };
    let old = context("a", &["x", "y"], "");
    assert_eq!(context("a", &["z", "y", "x"], "").check_replaces(&old), Ok(()));
    for (name, hosts, key) in
        [("b", &["x", "y"][..], "ssl.allow.dn.changes"), ("a", &["x"], "ssl.allow.san.changes")]
    {
        assert_has(context(name, hosts, "").check_replaces(&old).unwrap_err().to_string(), key);
        assert_eq!(context(name, hosts, key).check_replaces(&old), Ok(()));
    }
    assert_eq!(old.warnings(Some("x"), VALID.start), [""; 0]);
    assert_has(old.warnings(Some("z"), VALID.start).concat(), "advertised host z");
    assert_has(old.warnings(None, VALID.end - 86_400).concat(), "within 30 days");
}

#[test]
fn a_client_hello_reveals_its_protocols() {
    let mut config = load(&[CA]).unwrap().client_config().unwrap();
    config.alpn_protocols = vec![b"one".to_vec()];
    let mut hello = Vec::new();
    let mut client =
        ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
    client.write_tls(&mut hello).unwrap();
    assert_eq!(first_record_bytes(&hello), Some(hello.len()));
    assert!(offers_protocol(&hello, b"one"));
    assert!(
        !offers_protocol(&hello, b"two") && !offers_protocol(&hello[..hello.len() - 1], b"one")
    );
}

#[test]
fn critical_policies_are_accepted_at_both_ends_but_other_critical_extensions_are_not() {
    let (trust, valid) = ((TRUST, "@policy-ca.crt"), (KEY, "@policy.pem"));
    for version in VERSIONS.map(|name| ("ssl.enabled.protocols", name)) {
        for (key, expected) in [
            (valid, "User:CN=localhost"),
            ((KEY, "@policy-required.pem"), "CriticalExtension"),
            ((KEY, "@policy-and-unknown.pem"), "CriticalExtension"),
        ] {
            for (server, client) in [(valid, key), (key, valid)] {
                let server = [server, trust, REQUIRED, version];
                assert_has(outcome(&server, &[client, trust], "localhost"), expected);
            }
        }
    }
}

#[test]
fn a_certificate_with_critical_policies_is_rejected_if_any_byte_changes() {
    use rustls::server::danger::ClientCertVerifier;

    let trusted = TrustStore::read(&fixture("policy-ca.crt"), None).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = verify::Verifier::new(trusted, &provider);
    let store = KeyStore::read(&fixture("policy.pem"), None, None).unwrap();
    let (leaf, intermediates) = store.certified.cert.split_first().unwrap();
    let now = rustls::pki_types::UnixTime::since_unix_epoch(std::time::Duration::from_secs(
        4_000_000_000,
    ));
    assert!(verifier.verify_client_cert(leaf, intermediates, now).is_ok());
    for index in 0..leaf.len() {
        let mut changed = leaf.to_vec();
        changed[index] ^= 1 << (index % 8);
        let result = verifier.verify_client_cert(&changed.into(), intermediates, now);
        assert!(result.is_err(), "byte {index}");
    }
}

#![expect(clippy::disallowed_methods, reason = "the stores are real files")]

use odeon_tls::rustls::{ClientConnection, Connection, ServerConnection};
use odeon_tls::{Authority, ClientAuth, Usage};

use super::*;

const VALIDITY: std::ops::Range<i64> = 0..4_000_000_000;

/// A directory with an authority and a client's certificate, and a server for `db.example` that requires one.
fn setup() -> (tempfile::TempDir, Access, TlsContext) {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::generate("ca", VALIDITY).unwrap();
    let other = Authority::generate("other", VALIDITY).unwrap();
    let server = authority.issue("db", &["db.example"], Usage::Server, VALIDITY).unwrap();
    let client = authority.issue("app", &[], Usage::Client, VALIDITY).unwrap();
    let der = pem::sections(client.key.as_bytes(), |_| true).unwrap().remove(0).1;
    for (name, bytes) in [
        ("ca.pem", authority.certificate().as_bytes()),
        ("other.pem", other.certificate().as_bytes()),
        ("app.crt", client.certificate.as_bytes()),
        ("app.pk8", &der),
    ] {
        std::fs::write(dir.path().join(name), bytes).unwrap();
    }
    let properties = Properties::from([
        ("ssl.keystore.key".into(), server.key),
        ("ssl.keystore.certificate.chain".into(), server.certificate),
        ("ssl.truststore.certificates".into(), authority.certificate().into()),
    ]);
    let settings = TlsSettings::of_client(&properties).unwrap();
    let access = Access::new(vec![dir.path().into()], Vec::new(), Default::default());
    (dir, access, TlsContext::load(&settings, &StoreFiles::default()).unwrap())
}

fn connects(options: &TlsOptions, server: &TlsContext, host: &'static str) -> bool {
    let client =
        ClientConnection::new(options.shared_client_config().unwrap(), host.try_into().unwrap());
    let server =
        ServerConnection::new(Arc::new(server.server_config(ClientAuth::Required).unwrap()));
    let (mut from, mut to) = (Connection::from(client.unwrap()), Connection::from(server.unwrap()));
    while from.is_handshaking() || to.is_handshaking() {
        let mut bytes = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut bytes).unwrap();
        }
        let mut unread = &bytes[..];
        while !unread.is_empty() {
            to.read_tls(&mut unread).unwrap();
            if to.process_new_packets().is_err() {
                return false;
            }
        }
        std::mem::swap(&mut from, &mut to);
    }
    true
}

#[test]
fn each_verification_accepts_only_the_servers_that_it_should() {
    let (_dir, access, server) = setup();
    for (verification, trusted, host, expected) in [
        (Verification::Full, "ca.pem", "db.example", true),
        (Verification::Full, "ca.pem", "other.example", false),
        (Verification::Full, "other.pem", "db.example", false),
        (Verification::Authority, "ca.pem", "other.example", true),
        (Verification::Authority, "other.pem", "db.example", false),
        (Verification::None, "other.pem", "other.example", true),
    ] {
        let options = TlsOptions::new(verification)
            .trust_store(&access, "ca", trusted, None)
            .unwrap()
            .certificate_and_key(&access, ("cert", "app.crt"), ("key", "app.pk8"), None)
            .unwrap();
        assert_eq!(
            connects(&options, &server, host),
            expected,
            "{verification:?} {trusted} {host}"
        );
    }
}

#[test]
fn a_store_outside_the_allowed_directories_is_rejected_under_its_key() {
    let (dir, _, _) = setup();
    let path = dir.path().join("ca.pem");
    let options =
        TlsOptions::default().trust_store(&Access::default(), "ca", path.to_str().unwrap(), None);
    let error = options.unwrap_err();
    assert_eq!(error.key, "ca");
    assert!(error.message.contains("odeon.connect.file.dirs"), "{error}");
}

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

const KEY_STORES: [(&str, Option<&str>, Option<&str>); 9] = [
    ("server.pem", None, None),
    ("server-pkcs1.pem", None, None),
    ("server-pbe-3des.pem", None, KEY_PASSWORD),
    ("server-pbes2-aes.pem", None, KEY_PASSWORD),
    ("server-pbes2-3des.pem", None, KEY_PASSWORD),
    ("server-openssl.p12", STORE_PASSWORD, None),
    ("server-legacy.p12", STORE_PASSWORD, None),
    ("server-keytool.p12", STORE_PASSWORD, STORE_PASSWORD),
    ("server.jks", STORE_PASSWORD, JKS_KEY_PASSWORD),
];

fn server() -> KeyStore {
    KeyStore::read(&fixture("server.pem"), None, None).unwrap()
}

#[test]
fn every_form_of_key_store_gives_the_same_chain() {
    let expected = server().chain_pem();
    assert_eq!(expected.matches("BEGIN CERTIFICATE").count(), 2);
    for (name, password, key_password) in KEY_STORES {
        let store = KeyStore::read(&fixture(name), password, key_password);
        let store = store.unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(store.chain_pem(), expected, "{name}");
        let again = KeyStore::from_pem(store.key_pem().as_bytes(), expected.as_bytes(), None);
        assert_eq!(again.unwrap().certificate().subject, r"CN=server,O=Example\, Inc.,C=DE");
    }
}

#[test]
fn every_form_of_trust_store_gives_the_same_certificate() {
    let expected = TrustStore::read(&fixture("ca.crt"), None).unwrap();
    for name in ["trust.jks", "trust-keytool.p12", "trust-openssl.p12"] {
        assert_eq!(
            TrustStore::read(&fixture(name), STORE_PASSWORD).as_ref(),
            Ok(&expected),
            "{name}"
        );
        assert_eq!(
            TrustStore::read(&fixture(name), Some("other")),
            Err(StoreError::WrongPassword),
            "{name}"
        );
    }
    assert_eq!(TrustStore::read(&fixture("trust.jks"), None).as_ref(), Ok(&expected));
    assert_eq!(TrustStore::read(&expected.certificates()[0], None).as_ref(), Ok(&expected));
}

#[test]
fn a_key_store_used_as_a_trust_store_trusts_only_the_keys_certificate() {
    for name in ["server.jks", "server-keytool.p12"] {
        let trusted = TrustStore::read(&fixture(name), STORE_PASSWORD).unwrap();
        assert_eq!(trusted.certificates(), &server().certified.cert[..1], "{name}");
    }
}

#[test]
fn pem_loads_with_any_line_ends_and_in_any_order() {
    let text = String::from_utf8(fixture("server.pem")).unwrap();
    let sections: Vec<&str> = text.split_inclusive("-----END CERTIFICATE-----\n").collect();
    let reversed = format!("{}{}", sections[1], sections[0]);
    let windows = format!("\u{feff}Bag Attributes\r\n{}", text.replace('\n', "\r\n"));
    for variant in [text.replace('\n', " "), text.replace('\n', ""), windows, reversed] {
        let store = KeyStore::read(variant.as_bytes(), None, None).unwrap();
        assert_eq!(store.chain_pem(), server().chain_pem());
    }
}

#[test]
fn a_store_that_does_not_load_names_the_cause() {
    let error = |name, password, key_password| {
        KeyStore::read(&fixture(name), password, key_password).unwrap_err()
    };
    let wrong = Some("wrong");
    assert_eq!(error("server.jks", wrong, JKS_KEY_PASSWORD), StoreError::WrongPassword);
    assert_eq!(error("server.jks", STORE_PASSWORD, None), StoreError::WrongKeyPassword);
    assert_eq!(error("server-openssl.p12", wrong, None), StoreError::WrongPassword);
    assert_eq!(error("server-pbe-3des.pem", None, wrong), StoreError::WrongKeyPassword);
    assert_eq!(error("server-pbes2-aes.pem", None, None), StoreError::WrongKeyPassword);
    assert_eq!(error("trust.jks", STORE_PASSWORD, None), StoreError::NoKey);
    assert_eq!(error("ca.crt", None, None), StoreError::NoKey);
    assert_eq!(error("names.txt", None, None), StoreError::UnknownFormat);
    assert!(
        error("server-traditional.pem", None, KEY_PASSWORD).to_string().contains("openssl pkcs8")
    );
    let key = server().key_pem();
    let with = |chain: &[u8]| KeyStore::from_pem(key.as_bytes(), chain, None).unwrap_err();
    assert_eq!(with(&fixture("ca.crt")), StoreError::KeyMismatch);
    assert_eq!(with(b""), StoreError::NoCertificate);
    assert_eq!(with(&vec![b' '; MAX_STORE_BYTES + 1]), StoreError::TooLarge);
}

#[test]
fn a_half_written_store_does_not_load() {
    for (name, password, key_password) in KEY_STORES {
        let bytes = fixture(name);
        for length in [0, 3, bytes.len() / 2, bytes.len() - 10] {
            assert!(
                KeyStore::read(&bytes[..length], password, key_password).is_err(),
                "{name}, {length} bytes"
            );
        }
    }
}

#[test]
fn a_listeners_keys_override_the_general_ones_key_by_key() {
    let pairs = [
        ("ssl.keystore.location", "@leaf.pem"),
        ("listener.name.x.ssl.keystore.location", "@server-openssl.p12"),
        ("listener.name.y.ssl.keystore.password", "other"),
        ("ssl.keystore.password", "store-secret"),
        ("ssl.client.auth", "required"),
    ];
    let context = load(&pairs).unwrap();
    assert_eq!(context.key_store().unwrap().certificate(), server().certificate());
    assert_eq!(context.client_auth(), ClientAuth::Required);
    let with_sasl = TlsSettings::of_listener(&properties(&pairs), "X", true);
    assert_eq!(with_sasl.value("ssl.client.auth"), None);
}

#[test]
fn errors_name_the_key_and_file_and_no_output_has_a_secret() {
    let store = ("listener.name.x.ssl.keystore.location", "@server-openssl.p12");
    let error = load(&[store, ("ssl.keystore.password", "hunter2")]).unwrap_err();
    let expected = format!(
        "{}={}: the store's password is wrong or missing",
        store.0,
        path("server-openssl.p12")
    );
    assert_eq!(error.to_string(), expected);
    let inline = [("ssl.keystore.key", "hunter2"), ("ssl.keystore.certificate.chain", "hunter2")];
    assert_eq!(
        load(&inline).unwrap_err().to_string(),
        "ssl.keystore.key: the store contains no private key"
    );
    let shown = format!("{:?}", load(&[store, ("ssl.keystore.password", "store-secret")]).unwrap());
    assert!(!shown.contains("store-secret") && !shown.contains("PRIVATE"), "{shown}");
    for (key, value) in [
        ("ssl.keystore.type", "PKCS11"),
        ("ssl.engine.factory.class", "com.example.Factory"),
        ("ssl.protocol", "TLSv1.1"),
        ("ssl.enabled.protocols", "TLSv1.1"),
        ("ssl.cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA"),
        ("ssl.principal.mapping.rules", "RULE:(?=x)/y/"),
        ("ssl.truststore.location", "@"),
    ] {
        let error = load(&[(key, value)]).unwrap_err().to_string();
        assert!(error.starts_with(&format!("{key}=")), "{error}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// Without a password, JKS is parsed although its digest is wrong.
    #[test]
    fn a_mutated_store_is_rejected_or_gives_a_usable_chain(
        name in prop::sample::select(&["server.pem", "server.jks", "trust.jks", "trust-openssl.p12"][..]),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<bool>(), any::<u8>()), 1..4),
    ) {
        let mut bytes = fixture(name);
        for (index, in_header, byte) in changes {
            let position = index.index(if in_header { 64 } else { bytes.len() });
            bytes[position] = byte;
        }
        if let Ok(store) = KeyStore::read(&bytes, None, JKS_KEY_PASSWORD.filter(|_| name.ends_with("jks"))) {
            prop_assert!(KeyStore::from_pem(store.key_pem().as_bytes(), store.chain_pem().as_bytes(), None).is_ok());
        }
        if let Ok(store) = TrustStore::read(&bytes, None) {
            prop_assert_eq!(TrustStore::read(store.pem().as_bytes(), None), Ok(store));
        }
    }
}

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::{KeyPair as RsaKeyPair, KeySize, PublicKeyComponents};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair, RSA_PKCS1_SHA256};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use odeon_sasl::jaas;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use serde_json::{Value, json};

use super::jwt::{Issuer, KeySet, TokenRules};
use super::scram::ClientFirst;
use super::*;

const NOW_S: i64 = 1_800_000_000;

fn rules() -> TokenRules {
    TokenRules {
        issuer: Some(Issuer {
            key_set_url: String::new(),
            name: "issuer".to_owned(),
            audiences: vec!["kafka".to_owned()],
            refresh_ms: 0,
            retry_backoff_ms: 0,
            retry_backoff_max_ms: 0,
        }),
        subject_claim: "sub".to_owned(),
        clock_skew_ms: 30_000,
    }
}

fn claims() -> Value {
    json!({"iss": "issuer", "aud": "kafka", "sub": "alice", "exp": NOW_S + 60})
}

fn token(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let signed =
        format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims.to_string()));
    format!("{signed}.{}", BASE64.encode(sign(signed.as_bytes())))
}

/// Returns a key set with one Ed25519 key, and a token that it signs.
fn signed(claims: &Value) -> (String, String) {
    let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
    let key =
        json!({"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": BASE64.encode(pair.public_key())});
    let token = token(&json!({"alg": "EdDSA", "kid": "k"}), claims, |text| {
        pair.sign(text).as_ref().to_vec()
    });
    (json!({ "keys": [key] }).to_string(), token)
}

fn verify(keys: &str, token: &str) -> Result<Identity, LoginError> {
    rules().verify(token, &KeySet::parse(keys.as_bytes()).unwrap(), NOW_S * 1_000)
}

#[test]
fn every_claim_is_checked() {
    for (claim, value, expected) in [
        ("exp", json!(NOW_S + 60), Ok(NOW_S + 60)),
        ("exp", json!(NOW_S - 29), Ok(NOW_S + 1)),
        ("exp", json!(NOW_S - 30), Err("has expired")),
        ("exp", json!("never"), Err("has no expiry time")),
        ("nbf", json!(NOW_S + 30), Ok(NOW_S + 60)),
        ("nbf", json!(NOW_S + 31), Err("is not valid yet")),
        ("iss", json!(null), Err("has another issuer")),
        ("iss", json!(["issuer"]), Err("has another issuer")),
        ("aud", json!(["other", "kafka"]), Ok(NOW_S + 60)),
        ("aud", json!([]), Err("has another audience")),
        ("aud", json!(null), Err("has another audience")),
        ("sub", json!(" "), Err("has no subject")),
        ("sub", json!(7), Err("has no subject")),
    ] {
        let mut claims = claims();
        claims[claim] = value;
        let (keys, token) = signed(&claims);
        let expected = expected.map(|end_s| Some(end_s * 1_000)).map_err(LoginError::Token);
        assert_eq!(verify(&keys, &token).map(|identity| identity.expires_ms), expected, "{claims}");
    }
}

#[test]
fn the_key_decides_the_algorithm() {
    let pair = RsaKeyPair::generate(KeySize::Rsa2048).unwrap();
    let public = PublicKeyComponents::<Vec<u8>>::from(pair.public_key());
    let rsa = |text: &[u8]| {
        let mut signature = vec![0; 256];
        pair.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), text, &mut signature).unwrap();
        signature
    };
    let key_set = |extra: (&str, &str)| {
        let n = BASE64_STANDARD.encode([&[0], &public.n[..]].concat());
        let key = json!({"kty": "RSA", "kid": "k", "n": n, "e": BASE64.encode(&public.e), extra.0: extra.1});
        json!({"keys": [{"kty": "oct", "kid": "shared", "k": "c2VjcmV0"}, {"kty": "future"}, key]})
            .to_string()
    };
    let keys = key_set(("use", "sig"));
    for header in [json!({"alg": "RS256", "kid": "k"}), json!({"alg": "RS256"})] {
        let token = token(&header, &claims(), rsa);
        assert_eq!(verify(&keys, &token).unwrap().principal, "User:alice");
        assert!(verify(&key_set(("alg", "PS256")), &token).is_err());
    }
    let hmac = |key: &[u8], id: &str| {
        token(&json!({"alg": "HS256", "kid": id}), &claims(), |text| {
            ScramHash::Sha256.hmac(key, text)
        })
    };
    assert!(verify(&keys, &hmac(&public.n, "k")).is_err());
    assert_eq!(verify(&keys, &hmac(b"secret", "shared")), Err(LoginError::UnknownKey));
    assert!(
        verify(&keys, &token(&json!({"alg": "none", "kid": "k"}), &claims(), |_| Vec::new()))
            .is_err()
    );
    assert!(
        verify(&keys, &token(&json!({"alg": "RS256", "crit": ["x"]}), &claims(), rsa)).is_err()
    );
    assert!(KeySet::parse(key_set(("use", "enc")).as_bytes()).is_err());
}

#[test]
fn first_users_take_the_forms_of_kafka_storage() {
    let salted = ScramHash::Sha512.salted_password(b"pencil", b"salt", 8_192);
    let text = format!(
        "\u{feff}# users\r\nSCRAM-SHA-256=[name=alice,password=a=b]\r\n\r\n\
         SCRAM-SHA-256=[name=\"b,ob\",password=\"x],y\"],\
         SCRAM-SHA-512=[name=carol,iterations=8192,salt=\"c2FsdA==\",saltedpassword=\"{}\"]",
        BASE64_STANDARD.encode(salted)
    );
    let users = first_users::parse(&text, || [1; 25]).unwrap();
    assert_eq!(users.len(), 3);
    for (user, (name, password)) in
        users.iter().zip([("alice", "a=b"), ("b,ob", "x],y"), ("carol", "pencil")])
    {
        let hash = ScramHash::from_code(user.mechanism).unwrap();
        assert_eq!(user.name, name);
        assert!(scram::verify_password(hash, Some(user), password));
        assert!(!scram::verify_password(hash, Some(user), "other"));
    }
    for invalid in [
        "SCRAM-SHA-1=[name=a,password=hunter2]",
        "SCRAM-SHA-256=[name=a,password=hunter2",
        "SCRAM-SHA-256=[name=a,password=x,hunter2=y]",
        "SCRAM-SHA-256=[password=hunter2]",
        "SCRAM-SHA-256=[name=a,password=hunter2,iterations=4095]",
        "SCRAM-SHA-256=[name=a,saltedpassword=hunter2=]",
        "SCRAM-SHA-256=[name=a,password=b]hunter2",
        "SCRAM-SHA-256=[name=a,password=b] SCRAM-SHA-256=[name=a,password=hunter2]",
    ] {
        let error = first_users::parse(invalid, || [1; 25]).unwrap_err();
        assert!(!format!("{error} {error:?}").contains("hunter2"));
    }
}

#[test]
fn scram_rejects_channel_binding_and_mandatory_extensions() {
    for valid in ["n,,n=a,r=x", "y,,n=a,r=x", "n,a=a=2Cb,n=a=2Cb,r=x,other=1"] {
        assert!(!ClientFirst::parse(valid.as_bytes()).unwrap().is_token);
    }
    for invalid in [
        "p=tls-unique,,n=a,r=x",
        "n,,m=x,n=a,r=x",
        "n,,n=,r=x",
        "n,,n=a,r=",
        "n,,n=a=,r=x",
        "n,a,n=a,r=x",
    ] {
        assert_eq!(
            ClientFirst::parse(invalid.as_bytes()).err(),
            Some(LoginError::Malformed),
            "{invalid}"
        );
    }
}

/// Each edit is a position, a kind (replace, insert, remove, truncate) and a byte.
fn mutate(text: &str, edits: &[(usize, u8, u8)]) -> Vec<u8> {
    let mut bytes = text.as_bytes().to_vec();
    for &(position, kind, byte) in edits {
        let Some(at) = position.checked_rem(bytes.len()) else {
            break;
        };
        match kind {
            0..3 => bytes[at] = byte,
            3..6 => bytes.insert(at, byte),
            6..9 => drop(bytes.remove(at)),
            _ => bytes.truncate(at),
        }
    }
    bytes
}

fn edits() -> impl Strategy<Value = Vec<(usize, u8, u8)>> {
    let byte = prop_oneof![any::<u8>(), prop::sample::select(&b"\0\x01,=\"\\;[]{}/*.\n"[..])];
    prop::collection::vec((0..1_000_usize, 0..10_u8, byte), 1..4)
}

proptest! {
    #![proptest_config(Config { cases: 1_000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

    #[test]
    fn no_change_to_a_plain_message_logs_in(edits in edits()) {
        let text = format!("{} required user_alice=pencil;", jaas::PLAIN_MODULE);
        let users = plain::PlainUsers::from_modules(&jaas::parse_modules(&text).unwrap());
        let message = mutate("\0alice\0pencil", &edits);
        let is_accepted = plain::parse(&message).is_ok_and(|(user, password)| users.verify(user, password));
        prop_assert_eq!(is_accepted, message == b"\0alice\0pencil");
    }

    #[test]
    fn no_change_to_a_scram_message_logs_in(edits in edits(), changes_first in any::<bool>()) {
        let (hash, salted, first) = (ScramHash::Sha256, [9; 32], "n,,n=alice,r=abc");
        let start = |first: &[u8]| ClientFirst::parse(first).map(|first| first.challenge([1; 25], b"salt", 4_096));
        let challenge = start(first.as_bytes()).unwrap().message;
        let unproved = format!("c=biws,{}", challenge.split(',').next().unwrap());
        let proof = hash.client_proof(&salted, format!("{},{challenge},{unproved}", &first[3..]).as_bytes());
        let last = format!("{unproved},p={}", BASE64_STANDARD.encode(proof));
        let sent = match changes_first {
            true => (mutate(first, &edits), last.clone().into_bytes()),
            false => (first.into(), mutate(&last, &edits)),
        };
        let result = start(&sent.0).and_then(|exchange| exchange.verify(hash, Some(&hash.keys(&salted)), &sent.1));
        prop_assert_eq!(result.is_ok(), sent == (first.into(), last.into_bytes()));
    }

    #[test]
    fn no_change_to_a_bearer_token_logs_in(edits in edits()) {
        let (keys, token) = signed(&claims());
        let message = mutate(&format!("n,,\x01auth=Bearer {token}\x01\x01"), &edits);
        if let Ok(first) = oauthbearer::parse(&message) {
            prop_assert_eq!(verify(&keys, first.token).is_ok(), first.token == token);
        }
        if let Ok(changed) = KeySet::parse(&mutate(&keys, &edits)) {
            let identity = rules().verify(&token, &changed, NOW_S * 1_000);
            prop_assert!(identity.ok().is_none_or(|identity| identity.principal == "User:alice"));
        }
    }

    #[test]
    fn no_error_in_changed_configuration_text_repeats_the_password(edits in edits()) {
        let changed = |text| String::from_utf8_lossy(&mutate(text, &edits)).into_owned();
        let file = changed("/* c */ KafkaServer { a.B required user_a=\"hunter2\\101\" b='é'; }; // d");
        let first = changed("SCRAM-SHA-256=[name=\"é\",password=hunter2,iterations=1]");
        let errors = (jaas::parse_file(&file).err(), first_users::parse(&first, || [1; 25]).err());
        let shown = format!("{errors:?}");
        prop_assert!(!shown.contains("hunter2"));
    }
}

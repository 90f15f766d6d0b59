//! Any bytes as a SASL message, a bearer token, a key set, JAAS text, Kerberos rules and the text of `--add-scram`.
//! Nothing may panic, nothing may log in without the secret, and a quoted JAAS value must parse to itself.

use std::sync::LazyLock;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use odeon_sasl::jaas;
use odeon_security::sasl::jwt::{Issuer, KeySet, TokenRules};
use odeon_security::sasl::kerberos_names::NameRules;
use odeon_security::sasl::scram::ClientFirst;
use odeon_security::sasl::{ScramHash, first_users, oauthbearer, plain};

static KEYS: LazyLock<KeySet> = LazyLock::new(|| {
    let set = format!(
        r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","kid":"k","x":"{}"}}]}}"#,
        "B".repeat(42) + "A"
    );
    KeySet::parse(set.as_bytes()).expect("a valid key set")
});

fn rules(is_signed: bool) -> TokenRules {
    TokenRules {
        issuer: is_signed.then(|| Issuer {
            key_set_url: String::new(),
            name: "i".to_owned(),
            audiences: vec!["a".to_owned()],
            refresh_ms: 0,
            retry_backoff_ms: 0,
            retry_backoff_max_ms: 0,
        }),
        subject_claim: "sub".to_owned(),
        clock_skew_ms: 30_000,
    }
}

pub(crate) fn check(data: &[u8]) {
    let Some((parser, data)) = data.split_first() else {
        return;
    };
    let text = String::from_utf8_lossy(data);
    let (first, second) = text.split_once('\n').unwrap_or((&text, ""));
    match parser % 7 {
        6 => {
            if let Some(user) =
                NameRules::parse(first).ok().and_then(|rules| rules.user(second, "R"))
            {
                assert!(!user.is_empty() && !user.contains(['/', '@']));
            }
        }
        0 => {
            let _ = (jaas::parse_file(&text), jaas::parse_modules(&text));
            let modules = jaas::parse_modules(&format!("M required p={};", jaas::quote(&text)));
            assert_eq!(modules.expect("valid text")[0].option("p"), Some(&*text));
        }
        1 => {
            let _ = first_users::parse(&text, || [0; 25]);
        }
        2 => {
            if let Ok(message) = ClientFirst::parse(first.as_bytes()) {
                let (hash, challenge) =
                    (ScramHash::Sha256, message.challenge([0; 25], b"salt", 4_096));
                assert!(
                    challenge.verify(hash, Some(&hash.keys(b"secret")), second.as_bytes()).is_err()
                );
            }
        }
        3 => {
            if let Ok((user, password)) = plain::parse(data) {
                assert!(!plain::PlainUsers::default().verify(user, password));
            }
            if let Ok(message) = oauthbearer::parse(data) {
                assert!(rules(true).verify(message.token, &KEYS, 0).is_err());
            }
        }
        4 => {
            // The fuzzer writes the JSON, which it would hardly find through base64.
            let [header, claims] = [first, second].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part));
            let _ = rules(false).verify(&format!("{header}.{claims}."), &KEYS, 0);
            assert!(rules(true).verify(&format!("{header}.{claims}."), &KEYS, 0).is_err());
        }
        _ => {
            if let Ok(keys) = KeySet::parse(first.as_bytes()) {
                let _ = rules(true).verify(
                    &format!("{}.e30.AAAA", BASE64_URL_SAFE_NO_PAD.encode(second)),
                    &keys,
                    0,
                );
            }
        }
    }
}

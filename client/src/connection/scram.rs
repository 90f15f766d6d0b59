//! SCRAM: both sides prove that they know a password without sending it. Pure.
//!
//! ```text
//! client                                         broker
//!   n,,n=NAME,r=NONCE             ------------->
//!                                 <-------------   r=NONCE...,s=SALT,i=ITERATIONS
//!   c=biws,r=NONCE...,p=PROOF     ------------->
//!                                 <-------------   v=SIGNATURE
//! ```
//!
//! Source: RFC 5802, RFC 7677; `org.apache.kafka.common.security.scram`.

use std::ops::RangeInclusive;

use base64::prelude::{BASE64_STANDARD, Engine};
use odeon_sasl::scram::{escape_name, is_equal};

use crate::security::{Credentials, ScramHash};

/// The iterations that a broker may request: from Kafka's minimum to far above its maximum.
const ITERATIONS: RangeInclusive<u32> = 4_096..=200_000;
/// `n,,` in base64: no channel binding.
const NO_BINDING: &str = "biws";

/// A client's side of one exchange.
#[derive(Debug)]
pub(super) struct Scram {
    hash: ScramHash,
    /// The first message without its head.
    opening: String,
    nonce: String,
}

/// The answer to a broker's challenge.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) message: String,
    /// The signature that is expected from a broker that knows the password.
    signature: Vec<u8>,
}

impl Scram {
    /// `nonce` is random, and without commas.
    pub(super) fn new(hash: ScramHash, username: &str, nonce: String) -> Self {
        let name = escape_name(username);
        Self { hash, opening: format!("n={name},r={nonce}"), nonce }
    }

    /// Marks the credentials as those of a delegation token (KIP-48).
    pub(super) fn use_token(&mut self) {
        self.opening.push_str(",tokenauth=true");
    }

    /// The first message.
    pub(super) fn first(&self) -> String {
        format!("n,,{}", self.opening)
    }

    /// Responds to the broker's challenge, or returns why the challenge is invalid.
    pub(super) fn answer(
        &self,
        credentials: &Credentials,
        challenge: &str,
    ) -> Result<Answer, String> {
        let mut parts = challenge.split(',');
        let mut part = |name: &str| {
            let value = parts.next().and_then(|part| part.strip_prefix(name));
            value.ok_or_else(|| format!("the SCRAM message lacks the attribute '{name}'"))
        };
        let (nonce, salt, iterations) = (part("r=")?, part("s=")?, part("i=")?);
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err("the SCRAM challenge does not match the client's nonce".to_owned());
        }
        let salt = decode(salt)?;
        let iterations = iterations.parse().ok();
        let iterations = iterations.filter(|count| ITERATIONS.contains(count));
        let iterations = iterations.ok_or("the SCRAM iteration count is out of range")?;
        let unproved = format!("c={NO_BINDING},r={nonce}");
        let signed = format!("{},{challenge},{unproved}", self.opening);
        let password = credentials.password.as_bytes();
        let salted = self.hash.salted_password(password, &salt, iterations);
        let proof = self.hash.client_proof(&salted, signed.as_bytes());
        let signature = self.hash.keys(&salted).server_signature(signed.as_bytes());
        Ok(Answer { message: format!("{unproved},p={}", BASE64_STANDARD.encode(proof)), signature })
    }
}

impl Answer {
    /// Whether the broker's last message shows that it knows the password too.
    pub(super) fn check(&self, last: &str) -> Result<(), String> {
        match last.strip_prefix("v=") {
            Some(signature) if is_equal(&decode(signature)?, &self.signature) => Ok(()),
            Some(_) => Err("the broker's SCRAM signature is invalid".to_owned()),
            None => Err(format!("unexpected SCRAM response '{last}'")),
        }
    }
}

fn decode(text: &str) -> Result<Vec<u8>, String> {
    let decoded = BASE64_STANDARD.decode(text);
    decoded.map_err(|error| format!("'{text}' is not base64: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Example {
        hash: ScramHash,
        nonce: &'static str,
        challenge: &'static str,
        answer: &'static str,
        last: &'static str,
    }

    fn credentials() -> Credentials {
        Credentials { username: "user".to_owned(), password: "pencil".to_owned(), is_token: false }
    }

    /// The first is that of RFC 7677.
    const EXAMPLES: [Example; 2] = [
        Example {
            hash: ScramHash::Sha256,
            nonce: "rOprNGfwEbeRWgbNEkqO",
            challenge: concat!(
                "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0",
                ",s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
            ),
            answer: concat!(
                "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0",
                ",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
            ),
            last: "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
        },
        Example {
            hash: ScramHash::Sha512,
            nonce: "abc",
            challenge: "r=abcdef,s=c2FsdA==,i=4096",
            answer: concat!(
                "c=biws,r=abcdef",
                ",p=JJ4Vjr2VyfG9EZNbKEJcoh/mkm+cCV6h9ZkeAJj6Y6vgGqW8soBqa0FIy+H1XB80oKjgGpIVxjl1/ael8YSsIw=="
            ),
            last: "v=Jxrh94DTlV/zVUKnKMQavV0od+lG0gna96qQl5AZ0x2cyne9QxzW82UYdaCYXnk5IM2tmf7/5J2dTcVly2xB8Q==",
        },
    ];

    #[test]
    fn the_exchange_matches_the_published_example() {
        for example in EXAMPLES {
            let scram = Scram::new(example.hash, "user", example.nonce.to_owned());
            assert_eq!(scram.first(), format!("n,,n=user,r={}", example.nonce));
            let answer = scram.answer(&credentials(), example.challenge).unwrap();
            assert_eq!(answer.message, example.answer);
            answer.check(example.last).unwrap();
            assert!(answer.check("v=AAAA").is_err());
            let error = answer.check("e=other-error").unwrap_err();
            assert!(error.contains("other-error"), "{error}");
        }
    }

    #[test]
    fn a_challenge_that_makes_no_sense_is_refused() {
        let scram = Scram::new(ScramHash::Sha256, "a=b,c", "abc".to_owned());
        assert_eq!(scram.first(), "n,,n=a=3Db=2Cc,r=abc");
        for challenge in [
            "",
            "r=abcdef",
            "r=abc,s=c2FsdA==,i=4096",
            "r=xyz,s=c2FsdA==,i=4096",
            "r=abcdef,s=*,i=4096",
            "r=abcdef,s=c2FsdA==,i=1",
            "r=abcdef,s=c2FsdA==,i=4000000000",
            "m=x,r=abcdef,s=c2FsdA==,i=4096",
        ] {
            assert!(scram.answer(&credentials(), challenge).is_err(), "{challenge}");
        }
    }
}

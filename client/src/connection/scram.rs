//! SCRAM: both sides prove that they know a password, and neither says it. Pure.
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
use hmac::digest::{Digest, KeyInit};
use hmac::{Hmac, Mac};
use sha2::{Sha256, Sha512};

use crate::security::{Credentials, ScramHash};

/// How much work a broker may ask for. Kafka's least; far above its most.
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
    /// What the broker signs, if it knows the password.
    signature: Vec<u8>,
}

impl Scram {
    /// `nonce` is random, and without commas.
    pub(super) fn new(hash: ScramHash, username: &str, nonce: String) -> Self {
        let name = username.replace('=', "=3D").replace(',', "=2C");
        Self {
            hash,
            opening: format!("n={name},r={nonce}"),
            nonce,
        }
    }

    /// The first message.
    pub(super) fn first(&self) -> String {
        format!("n,,{}", self.opening)
    }

    /// Answers the broker's challenge; or why that makes no sense.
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
        let sign = match self.hash {
            ScramHash::Sha256 => sign::<Hmac<Sha256>, Sha256>,
            ScramHash::Sha512 => sign::<Hmac<Sha512>, Sha512>,
        };
        let password = credentials.password.as_bytes();
        let (proof, signature) = sign(password, &salt, iterations, signed.as_bytes());
        Ok(Answer {
            message: format!("{unproved},p={}", BASE64_STANDARD.encode(proof)),
            signature,
        })
    }
}

impl Answer {
    /// Whether the broker's last message shows that it knows the password too.
    pub(super) fn check(&self, last: &str) -> Result<(), String> {
        match last.strip_prefix("v=") {
            Some(signature) if decode(signature)? == self.signature => Ok(()),
            Some(_) => Err("the broker's SCRAM signature is invalid".to_owned()),
            None => Err(format!("unexpected SCRAM response '{last}'")),
        }
    }
}

fn decode(text: &str) -> Result<Vec<u8>, String> {
    let decoded = BASE64_STANDARD.decode(text);
    decoded.map_err(|error| format!("'{text}' is not base64: {error}"))
}

/// The client's proof and the broker's signature.
fn sign<M: Mac + KeyInit + Clone, D: Digest>(
    password: &[u8],
    salt: &[u8],
    iterations: u32,
    signed: &[u8],
) -> (Vec<u8>, Vec<u8>) {
    let salted = stretch::<M>(password, salt, iterations);
    let client_key = mac::<M>(&salted, b"Client Key");
    let stored_key = D::digest(&client_key);
    let mut proof = client_key;
    xor(&mut proof, &mac::<M>(&stored_key, signed));
    let server_key = mac::<M>(&salted, b"Server Key");
    (proof, mac::<M>(&server_key, signed))
}

/// PBKDF2 with one block.
fn stretch<M: Mac + KeyInit + Clone>(password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
    let keyed = keyed::<M>(password);
    let next = |text: &[u8]| {
        let mac = keyed.clone().chain_update(text);
        mac.finalize().into_bytes()
    };
    let mut last = next(&[salt, &1_u32.to_be_bytes()].concat());
    let mut sum = last.to_vec();
    for _ in 1..iterations {
        last = next(&last);
        xor(&mut sum, &last);
    }
    sum
}

fn mac<M: Mac + KeyInit>(key: &[u8], text: &[u8]) -> Vec<u8> {
    let mac = keyed::<M>(key).chain_update(text);
    mac.finalize().into_bytes().to_vec()
}

fn keyed<M: Mac + KeyInit>(key: &[u8]) -> M {
    <M as Mac>::new_from_slice(key).expect("a key of any length will do")
}

fn xor(bytes: &mut [u8], others: &[u8]) {
    for (byte, other) in bytes.iter_mut().zip(others) {
        *byte ^= other;
    }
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
        Credentials {
            username: "user".to_owned(),
            password: "pencil".to_owned(),
        }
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
    fn the_published_exchange_comes_out() {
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
            assert!(
                scram.answer(&credentials(), challenge).is_err(),
                "{challenge}"
            );
        }
    }
}

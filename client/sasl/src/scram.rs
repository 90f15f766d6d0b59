//! SCRAM's keys, proofs and signatures (RFC 5802, RFC 7677).
//!
//! As in Kafka, passwords are used as UTF-8 without normalization.

use std::fmt;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::{digest, hmac, pbkdf2};

/// The iteration counts that a broker accepts for a stored credential.
pub const ITERATIONS: RangeInclusive<u32> = 4_096..=16_384;
/// The iteration count of a new credential, unless another is given.
pub const DEFAULT_ITERATIONS: u32 = 4_096;
/// The length of the salts that [`salt`] makes.
pub const SALT_BYTES: usize = 25;

/// The hash function of a SCRAM mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ScramHash {
    /// `SCRAM-SHA-256`.
    Sha256,
    /// `SCRAM-SHA-512`.
    Sha512,
}

impl ScramHash {
    /// Both hash functions.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Returns the name of the SASL mechanism.
    pub const fn mechanism(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// Returns the number of the mechanism in Kafka's admin APIs and metadata records.
    pub const fn code(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    /// The inverse of [`ScramHash::code`].
    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|hash| hash.code() == code)
    }

    /// The inverse of [`ScramHash::mechanism`].
    pub fn from_mechanism(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|hash| hash.mechanism() == name)
    }

    /// Returns the length of a salted password, a key or a proof.
    pub fn output_bytes(self) -> usize {
        self.digest().output_len()
    }

    /// Derives the salted password with PBKDF2. This takes milliseconds of CPU time.
    pub fn salted_password(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        let mut salted = vec![0; self.output_bytes()];
        pbkdf2::derive(algorithm, iterations, salt, password, &mut salted);
        salted
    }

    /// Returns the keys that a broker stores for a salted password.
    pub fn keys(self, salted_password: &[u8]) -> ScramKeys {
        ScramKeys {
            hash: self,
            stored_key: self.hash(&self.client_key(salted_password)),
            server_key: self.hmac(salted_password, b"Server Key"),
        }
    }

    /// Returns the client's proof over `auth_message`.
    pub fn client_proof(self, salted_password: &[u8], auth_message: &[u8]) -> Vec<u8> {
        let client_key = self.client_key(salted_password);
        xor(&client_key, &self.hmac(&self.hash(&client_key), auth_message))
    }

    /// Returns the HMAC of `message` with this hash function.
    pub fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        };
        let key = hmac::Key::new(algorithm, key);
        hmac::sign(&key, message).as_ref().to_vec()
    }

    fn client_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.hmac(salted_password, b"Client Key")
    }

    fn hash(self, bytes: &[u8]) -> Vec<u8> {
        digest::digest(self.digest(), bytes).as_ref().to_vec()
    }

    fn digest(self) -> &'static digest::Algorithm {
        match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha512 => &digest::SHA512,
        }
    }
}

/// The keys with which a broker checks a client's proof and signs its response.
#[derive(Clone)]
pub struct ScramKeys {
    /// The hash function that the keys were derived with.
    pub hash: ScramHash,
    /// RFC 5802's `StoredKey`.
    pub stored_key: Vec<u8>,
    /// RFC 5802's `ServerKey`.
    pub server_key: Vec<u8>,
}

impl ScramKeys {
    /// Checks a client's proof over `auth_message`, in constant time.
    pub fn accepts_proof(&self, auth_message: &[u8], proof: &[u8]) -> bool {
        let signature = self.hash.hmac(&self.stored_key, auth_message);
        let stored_key = self.hash.hash(&xor(proof, &signature));
        proof.len() == signature.len() && is_equal(&stored_key, &self.stored_key)
    }

    /// Returns the broker's signature over `auth_message`.
    pub fn server_signature(&self, auth_message: &[u8]) -> Vec<u8> {
        self.hash.hmac(&self.server_key, auth_message)
    }
}

impl fmt::Debug for ScramKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ScramKeys").field(&self.hash).finish()
    }
}

/// Compares two secrets in a time that depends only on their lengths.
pub fn is_equal(one: &[u8], other: &[u8]) -> bool {
    verify_slices_are_equal(one, other).is_ok()
}

/// Turns random bytes into a salt of digits and lower-case letters, the form that Kafka's tools use.
///
/// The salts that a broker makes up for unknown users have the same form, so that they look like real ones.
pub fn salt(random: &[u8]) -> Vec<u8> {
    const ALPHABET: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
    let letter = |byte: &u8| ALPHABET[usize::from(*byte) % ALPHABET.len()];
    random.iter().take(SALT_BYTES).map(letter).collect()
}

/// Escapes a user name for a SCRAM message.
pub fn escape_name(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

/// The inverse of [`escape_name`]. Returns `None` for an `=` that starts no escape sequence.
pub fn unescape_name(escaped: &str) -> Option<String> {
    let mut parts = escaped.split('=');
    let mut name = parts.next()?.to_owned();
    for part in parts {
        let (code, rest) = part.split_at_checked(2)?;
        name.push(match code {
            "2C" => ',',
            "3D" => '=',
            _ => return None,
        });
        name.push_str(rest);
    }
    Some(name)
}

fn xor(one: &[u8], other: &[u8]) -> Vec<u8> {
    one.iter().zip(other).map(|(a, b)| a ^ b).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_proof_is_accepted() {
        for hash in ScramHash::ALL {
            let salted = hash.salted_password(b"pencil", b"salt", 4_096);
            let (keys, proof) = (hash.keys(&salted), hash.client_proof(&salted, b"message"));
            assert!(keys.accepts_proof(b"message", &proof));
            assert!(!keys.accepts_proof(b"another message", &proof));
            assert!(!keys.accepts_proof(b"message", &proof[1..]));
            assert!(!keys.accepts_proof(b"message", &[&proof[..], b"x"].concat()));
            assert!(!keys.accepts_proof(b"message", b""));
        }
    }

    #[test]
    fn names_survive_escaping_and_a_stray_equals_sign_is_rejected() {
        for name in ["alice", "a=b,c", "=2C", "é,", ""] {
            assert_eq!(unescape_name(&escape_name(name)).unwrap(), name);
        }
        for escaped in ["a=", "a=2", "a=2c", "=41", "=2é"] {
            assert_eq!(unescape_name(escaped), None, "{escaped}");
        }
    }
}

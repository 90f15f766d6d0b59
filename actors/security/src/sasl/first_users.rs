//! The first SCRAM users of a new cluster, in the syntax of `kafka-storage format --add-scram`:
//!
//! ```text
//! SCRAM-SHA-256=[name=alice,password=secret]
//! SCRAM-SHA-512=[name="bob",iterations=8192,salt="BASE64",saltedpassword="BASE64"]
//! ```
//!
//! Entries are separated by white space, commas or semicolons. A line that starts with `#` is a comment.

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_STANDARD, Engine};
use odeon_sasl::scram::{DEFAULT_ITERATIONS, ITERATIONS, SALT_BYTES, salt};
use odeon_schema::metadata::UserScramCredentialRecord;

use super::{MAX_NAME_BYTES, ScramHash, scram};

/// The most entries. Each costs milliseconds at every start.
pub const MAX_ENTRIES: usize = 100;
const FIELDS: [&str; 5] = ["name", "password", "salt", "saltedpassword", "iterations"];
const SYNTAX: &str =
    "expected SCRAM-SHA-256=[name=NAME,password=PASSWORD], or the same with SCRAM-SHA-512";

/// An invalid entry. The error repeats none of the text, which holds passwords.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("entry {entry} is invalid: {problem}")]
pub struct FirstUsersError {
    entry: usize,
    problem: &'static str,
}

/// One entry whose syntax is valid.
struct Entry<'a> {
    hash: ScramHash,
    fields: BTreeMap<&'a str, &'a str>,
}

/// Parses the entries and derives their credentials. `random` supplies the salts that are not given.
///
/// # Errors
/// An entry is malformed or repeated, or there are more than [`MAX_ENTRIES`].
pub fn parse(
    text: &str,
    mut random: impl FnMut() -> [u8; SALT_BYTES],
) -> Result<Vec<UserScramCredentialRecord>, FirstUsersError> {
    let (mut records, mut seen) = (Vec::new(), BTreeSet::new());
    let mut rest = skip_separators(text);
    while !rest.is_empty() {
        let entry = records.len() + 1;
        let error = |problem| FirstUsersError { entry, problem };
        if entry > MAX_ENTRIES {
            return Err(error("at most 100 entries are allowed"));
        }
        let (parsed, after) = Entry::parse(rest).map_err(error)?;
        let record = parsed.credential(&random()).map_err(error)?;
        if !seen.insert((record.mechanism, record.name.clone())) {
            return Err(error("an earlier entry has the same name and mechanism"));
        }
        records.push(record);
        rest = skip_separators(after);
    }
    Ok(records)
}

fn skip_separators(mut text: &str) -> &str {
    loop {
        text = text.trim_start_matches(|c: char| c.is_whitespace() || ",;\u{feff}".contains(c));
        match text.strip_prefix('#') {
            Some(comment) => text = comment.trim_start_matches(|c| c != '\n'),
            None => return text,
        }
    }
}

impl<'a> Entry<'a> {
    /// Returns the first entry of `text`, and the text after it.
    fn parse(text: &'a str) -> Result<(Self, &'a str), &'static str> {
        let (mechanism, mut rest) = text.split_once("=[").ok_or(SYNTAX)?;
        let hash = ScramHash::from_mechanism(mechanism).ok_or(SYNTAX)?;
        let mut fields = BTreeMap::new();
        loop {
            let (key, after) = rest.split_once('=').ok_or(SYNTAX)?;
            let (value, after) = match after.strip_prefix('"') {
                Some(quoted) => quoted.split_once('"').ok_or("a quote is not closed")?,
                None => after.split_at(after.find([',', ']', '\n']).ok_or(SYNTAX)?),
            };
            if !FIELDS.contains(&key.trim()) {
                return Err("the fields are name, password, salt, saltedpassword and iterations");
            }
            if fields.insert(key.trim(), value).is_some() {
                return Err("a field is given twice");
            }
            match after.strip_prefix(']') {
                Some(after) => return Ok((Self { hash, fields }, after)),
                None => rest = after.strip_prefix(',').ok_or(SYNTAX)?,
            }
        }
    }

    fn credential(&self, random: &[u8]) -> Result<UserScramCredentialRecord, &'static str> {
        let field = |key: &str| self.fields.get(key).copied().filter(|value| !value.is_empty());
        let bytes = |key: &str| {
            let decoded = field(key).map(|text| BASE64_STANDARD.decode(text));
            decoded.transpose().map_err(|_| "salt and saltedpassword must be base64")
        };
        let name = field("name").filter(|name| name.len() <= MAX_NAME_BYTES);
        let name = name.ok_or("name must have 1 to 4096 bytes")?;
        let iterations =
            field("iterations").map_or(Some(DEFAULT_ITERATIONS), |text| text.parse().ok());
        let iterations = iterations.filter(|count| ITERATIONS.contains(count));
        let iterations = iterations.ok_or("iterations must be from 4096 to 16384")?;
        let (salt, salted) = match (field("password"), bytes("salt")?, bytes("saltedpassword")?) {
            (Some(password), given, None) => {
                let salt = given.unwrap_or_else(|| salt(random));
                let salted = self.hash.salted_password(password.as_bytes(), &salt, iterations);
                (salt, salted)
            }
            (None, Some(salt), Some(salted)) if salted.len() == self.hash.output_bytes() => {
                (salt, salted)
            }
            (None, Some(_), Some(_)) => {
                return Err("saltedpassword has the wrong length for the mechanism");
            }
            _ => return Err("give either password, or salt and saltedpassword"),
        };
        Ok(scram::credential(name, self.hash, &salt, &salted, iterations))
    }
}

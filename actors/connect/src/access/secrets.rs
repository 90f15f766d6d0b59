//! Keeping passwords out of logs, task statuses and the CLI.
//!
//! A gap in text that the reader can predict reveals what it hides: `la[hidden]` for `latest`. So a gap never starts or
//! ends within a word, and text that equals a secret only by chance is left as it is.

use std::collections::BTreeSet;
use std::ops::Range;

use odeon_connect_data::{ConfigKey, KeyType, Properties};

/// What stands in for a secret, as in Kafka.
pub(crate) const HIDDEN: &str = "[hidden]";

/// Words that mark a key as secret even if no plugin declares it so.
const SECRET_WORDS: [&str; 10] = [
    "password",
    "passphrase",
    "secret",
    "token",
    "credential",
    "jaas",
    "api.key",
    "private.key",
    "keystore.key",
    "auth.user.info",
];

/// Parts of the word that introduces a secret in a message, as in `password=` and `Bearer `.
const LABELS: [&str; 7] = ["pass", "pwd", "secret", "token", "credential", "bearer", "login"];
/// A longer secret is not in a text by chance.
const MAX_ORDINARY_BYTES: usize = 12;
/// The most characters on each side of a secret that are examined, or hidden with it.
const MAX_CONTEXT_CHARS: usize = 60;

/// Whether a value must not be shown. A reference to a config provider is not secret itself.
pub(crate) fn is_secret(key: &str, value: &str, keys: &[ConfigKey]) -> bool {
    let is_reference = value.starts_with("${") && value.find('}') == Some(value.len() - 1);
    let lower = key.to_lowercase().replace('_', ".");
    // A map of passwords has the key `NAME.*`.
    let declares =
        |known: &ConfigKey| known.is_named(key) || known.name.ends_with(".*") && known.covers(key);
    !is_reference
        && (keys.iter().any(|known| known.kind == KeyType::Password && declares(known))
            || SECRET_WORDS.iter().any(|word| lower.contains(word))
            || lower.ends_with("registry.url") && value.contains('@')
            || embedded_password(value).is_some())
}

/// The password in a URL or connection string.
fn embedded_password(value: &str) -> Option<&str> {
    let in_url = || {
        let authority = value.split_once("://")?.1.split('/').next()?;
        Some(authority.rsplit_once('@')?.0.split_once(':')?.1)
    };
    let in_parameter = || {
        let start = value.to_ascii_lowercase().find("password=")? + "password=".len();
        let rest = value[start..].trim_start_matches(['"', '\'']);
        rest.split(['&', ';', ' ', '"', '\'']).next()
    };
    in_url().or_else(in_parameter)
}

/// The secret values of one configuration.
#[derive(Clone, Default)]
pub struct Secrets {
    values: BTreeSet<String>,
    /// The values that the configuration also shows openly, such as a password that equals the user's name.
    shown: BTreeSet<String>,
}

impl Secrets {
    /// The secret values among `properties`, and everything that config providers `resolved`.
    pub(crate) fn new(properties: &Properties, keys: &[ConfigKey], resolved: Vec<String>) -> Self {
        let mut secrets = resolved;
        for (key, value) in properties {
            if is_secret(key, value, keys) {
                secrets.push(value.clone());
                secrets.extend(embedded_password(value).map(str::to_owned));
            }
        }
        Self::of(&secrets)
    }

    /// These values, also with the escapes that they have between quotes.
    pub fn of(secrets: &[String]) -> Self {
        let secrets = secrets.iter().map(|secret| secret.trim());
        let forms = secrets.filter(|secret| !secret.is_empty()).flat_map(|secret| {
            let quoted = format!("{secret:?}");
            [secret.to_owned(), quoted[1..quoted.len() - 1].to_owned()]
        });
        Self { values: forms.collect(), shown: BTreeSet::new() }
    }

    /// Notes which secrets equal text that messages have anyway: in the configuration as it was `submitted`, with its
    /// references, or in the definitions of its keys.
    #[must_use]
    pub fn beside(mut self, submitted: &Properties, keys: &[ConfigKey]) -> Self {
        let open: Vec<_> =
            submitted.iter().filter(|(key, value)| !is_secret(key, value, keys)).collect();
        let defined = keys.iter().flat_map(|key| key.allowed.iter().chain([&key.name]));
        let texts = open.iter().map(|(_, value)| *value).chain(submitted.keys()).chain(defined);
        let words: BTreeSet<_> =
            texts.flat_map(|text| text.split(|it: char| !it.is_alphanumeric())).collect();
        let is_name = |secret: &str| {
            let mut names =
                open.iter().filter(|(key, _)| key.contains("user") || key.ends_with("name"));
            names.any(|(_, name)| name.trim() == secret)
        };
        let is_shown = |secret: &&String| {
            is_ordinary(secret) && words.contains(secret.as_str()) || is_name(secret)
        };
        self.shown = self.values.iter().filter(is_shown).cloned().collect();
        self
    }

    /// Returns `text` with `[hidden]` in place of the secrets.
    pub fn mask(&self, text: &str) -> String {
        let found = self.values.iter().flat_map(|secret| text.match_indices(secret.as_str()));
        let mut gaps: Vec<_> =
            found.filter_map(|(at, secret)| self.gap(text, at..at + secret.len())).collect();
        gaps.sort_by_key(|gap| gap.start);
        let (mut masked, mut copied) = (String::with_capacity(text.len()), 0);
        for gap in gaps {
            if copied == 0 || gap.start > copied {
                masked.extend([&text[copied..gap.start], HIDDEN]);
            }
            copied = copied.max(gap.end);
        }
        masked + &text[copied..]
    }

    /// What to hide for the secret at `found`, or `None` if it is there by chance.
    fn gap(&self, text: &str, found: Range<usize>) -> Option<Range<usize>> {
        let (secret, word) = (&text[found.clone()], widen(text, &found, char::is_alphanumeric));
        // In `\ntest`, the first letter belongs to an escape, and in `mysql -ptest` to an option.
        let is_part = word != found
            && is_ordinary(&text[word.clone()])
            && !text[..word.start].ends_with('\\')
            && !text[..found.start].ends_with(" -p");
        let is_gap =
            text[..word.start].ends_with('[') && text[word.start - 1..].starts_with(HIDDEN);
        if is_gap || is_part || self.shown.contains(secret) && !is_labelled(text, &found) {
            return None;
        }
        // The rest of a phrase would give away one missing word.
        let takes_phrase = is_ordinary(secret) && !is_labelled(text, &found);
        let name = widen(text, &found, |it| it.is_alphanumeric() || "_-".contains(it));
        let gap = widen(text, &name, |it| {
            takes_phrase && (it.is_ascii_alphanumeric() || " _-".contains(it))
        });
        let hidden = &text[gap.clone()];
        Some(gap.end - hidden.trim_start().len()..gap.start + hidden.trim_end().len())
    }
}

/// Whether text is a short word or number, as any message may have.
fn is_ordinary(text: &str) -> bool {
    text.len() <= MAX_ORDINARY_BYTES
        && (text.chars().all(char::is_alphabetic) || text.chars().all(char::is_numeric))
}

/// Whether the text at `found` follows a word such as `password`, or is the password of a URL.
fn is_labelled(text: &str, found: &Range<usize>) -> bool {
    let gap = widen(text, found, |it| " :=\"'\\".contains(it)).start;
    let label = text[widen(text, &(gap..gap), char::is_alphabetic).start..gap].to_lowercase();
    LABELS.iter().any(|part| label.contains(part))
        || text[..found.start].ends_with(':') && text[found.end..].starts_with('@')
}

/// Extends a range of `text` over the adjacent characters that `belongs` accepts.
fn widen(text: &str, range: &Range<usize>, belongs: impl Fn(char) -> bool) -> Range<usize> {
    let bytes = |side: &mut dyn Iterator<Item = char>| -> usize {
        side.take(MAX_CONTEXT_CHARS).take_while(|it| belongs(*it)).map(char::len_utf8).sum()
    };
    range.start - bytes(&mut text[..range.start].chars().rev())
        ..range.end + bytes(&mut text[range.end..].chars())
}

impl std::fmt::Debug for Secrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secrets")
    }
}

#[test]
fn the_logins_of_a_schema_registry_are_secret() {
    assert!(is_secret("key.converter.basic.auth.user.info", "u:p", &[]));
    assert!(is_secret("key.converter.schema.registry.url", "http://a,http://u:p/q@b", &[]));
}

#[test]
fn the_place_of_a_gap_does_not_reveal_the_secret() {
    let mask = |password: &str, text: &str| {
        let config =
            [("db.password", password), ("db.user", "app_1"), ("url", "pg://postgres:5432/shop")];
        let config = config.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        Secrets::new(&config, &[], Vec::new()).beside(&config, &[]).mask(text)
    };
    let message =
        "password of user \"app_1\" for postgres:5432/shop: expected latest, not [hidden]";
    for password in ["test", "e", "43", "5432", "postgres", "shop", "password", "app_1", "hidden"] {
        assert_eq!(mask(password, message), message, "{password}");
    }
    for (password, text, expected) in [
        ("test", "latest: wrong password test", "latest: wrong password [hidden]"),
        ("test", r"a%3Atest, b\ntest, x_test", r"a%[hidden], b\[hidden], [hidden]"),
        ("shop", r#"shop: {"pwd": "shop"} a:shop@b"#, r#"shop: {"pwd": "[hidden]"} a:[hidden]@b"#),
        ("test", "failed: mysql -ptest", "failed: [hidden]"),
        ("such", "failed: no such file (2)", "failed: [hidden] (2)"),
        ("hunter2", "got xhunter2y and hunter2hunter2", "got [hidden] and [hidden]"),
        ("a\"b", r#"got "a\"b""#, r#"got "[hidden]""#),
    ] {
        assert_eq!(mask(password, text), expected);
    }
    let overlapping = Secrets::of(&["a1.b".into(), "b.c2".into()]);
    assert_eq!(overlapping.mask("a1.b.c2"), HIDDEN);
}

//! `ssl.principal.mapping.rules`: from a certificate's subject to a user name.
//!
//! Kafka: `SslPrincipalMapper`. Like Java's regular expressions, those of `regex-lite` restrict `\w`, `\d` and
//! case-insensitive matching to ASCII.

use std::iter::Peekable;
use std::str::Chars;

use regex_lite::{Captures, Regex};

/// The maximum length of all rules together, in bytes.
const MAX_RULES_BYTES: usize = 16 << 10;

/// Parsed mapping rules. The default keeps the subject unchanged.
///
/// ```
/// let mapper = odeon_tls::PrincipalMapper::parse("RULE:^CN=(.*?),OU=Services.*$/$1/L, DEFAULT")?;
/// assert_eq!(mapper.map("CN=Billing,OU=Services,C=DE").as_deref(), Some("billing"));
/// assert_eq!(mapper.map("CN=alice").as_deref(), Some("CN=alice"));
/// # Ok::<(), String>(())
/// ```
#[derive(Debug, Clone)]
pub struct PrincipalMapper(Vec<Rule>);

#[derive(Debug, Clone)]
enum Rule {
    Default,
    Replace(Replace),
}

#[derive(Debug, Clone)]
struct Replace {
    /// `pattern`, anchored at both ends.
    whole: Regex,
    pattern: Regex,
    replacement: Vec<Piece>,
    change_case: fn(&str) -> String,
}

#[derive(Debug, Clone)]
enum Piece {
    Literal(char),
    Group(usize),
}

impl Default for PrincipalMapper {
    fn default() -> Self {
        Self(vec![Rule::Default])
    }
}

impl PrincipalMapper {
    /// Parses comma-separated rules, each `DEFAULT` or `RULE:pattern/replacement/` with an optional `L` or `U`.
    ///
    /// # Errors
    /// A rule is malformed, or its pattern uses a feature that is not supported, such as look-around.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.len() > MAX_RULES_BYTES {
            return Err(format!("the rules are longer than {MAX_RULES_BYTES} bytes"));
        }
        let (mut rules, mut rest) = (Vec::new(), text);
        loop {
            rest = rest.trim_start_matches(|c: char| c == ',' || c.is_whitespace());
            if rest.is_empty() {
                return Ok(Self(rules));
            }
            let rule = next_rule(&mut rest);
            rules.push(rule.map_err(|problem| format!("rule {} {problem}", rules.len() + 1))?);
        }
    }

    /// Applies the first rule that matches the whole subject. Returns `None` if no rule does.
    pub fn map(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(subject.to_owned()),
            Rule::Replace(rule) => rule.whole.is_match(subject).then(|| rule.apply(subject)),
        })
    }
}

fn next_rule(rest: &mut &str) -> Result<Rule, String> {
    const FORM: &str = "is neither DEFAULT nor of the form RULE:pattern/replacement/[L|U]";
    let Some(body) = rest.strip_prefix("RULE:") else {
        let (word, after) = rest.split_once(',').unwrap_or((rest, ""));
        *rest = after;
        return (word.trim() == "DEFAULT")
            .then_some(Rule::Default)
            .ok_or(FORM.to_owned());
    };
    let (pattern, body) = until_slash(body).ok_or(FORM)?;
    let (replacement, body) = until_slash(body).ok_or(FORM)?;
    // Kafka ignores whatever follows the flag, up to the comma.
    let (flags, after) = body.split_once(',').unwrap_or((body, ""));
    *rest = after;
    let compile = |pattern: &str| {
        Regex::new(pattern).map_err(|error| format!("has an unsupported pattern: {error}"))
    };
    let source = from_java(pattern);
    let pattern = compile(&source)?;
    Ok(Rule::Replace(Replace {
        whole: compile(&format!(r"\A(?:{source})\z"))?,
        replacement: pieces(replacement, &pattern)
            .ok_or("has a `$` that is not followed by a group")?,
        pattern,
        change_case: match flags.chars().next() {
            Some('L') => str::to_lowercase,
            Some('U') => str::to_uppercase,
            _ => str::to_owned,
        },
    }))
}

/// Splits at the first slash that is not escaped.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut characters = text.char_indices();
    loop {
        match characters.next()? {
            (index, '/') => return Some((&text[..index], &text[index + 1..])),
            (_, '\\') => drop(characters.next()),
            _ => {}
        }
    }
}

/// `\<` and `\>` are literals in Java and word boundaries in Rust.
fn from_java(pattern: &str) -> String {
    let (mut translated, mut characters) = (String::new(), pattern.chars());
    while let Some(character) = characters.next() {
        let escaped = (character == '\\').then(|| characters.next()).flatten();
        if !matches!(escaped, Some('<' | '>')) {
            translated.push(character);
        }
        translated.extend(escaped);
    }
    translated
}

/// Parses a replacement as Java's `Matcher.appendReplacement` does.
fn pieces(replacement: &str, pattern: &Regex) -> Option<Vec<Piece>> {
    let (mut pieces, mut characters) = (Vec::new(), replacement.chars().peekable());
    while let Some(character) = characters.next() {
        pieces.push(match character {
            '\\' => Piece::Literal(characters.next()?),
            '$' => reference(&mut characters, pattern)?,
            _ => Piece::Literal(character),
        });
    }
    Some(pieces)
}

/// Parses what follows a `$`. Digits belong to the number for as long as such a group exists.
fn reference(characters: &mut Peekable<Chars<'_>>, pattern: &Regex) -> Option<Piece> {
    if characters.next_if_eq(&'{').is_some() {
        let name: String = characters
            .take_while(|character| *character != '}')
            .collect();
        return pattern
            .capture_names()
            .position(|one| one == Some(&name))
            .map(Piece::Group);
    }
    characters
        .peek()
        .filter(|character| character.is_ascii_digit())?;
    let mut group = None;
    while let Some(digit) = characters
        .peek()
        .and_then(|character| character.to_digit(10))
    {
        let longer = group.unwrap_or(0) * 10 + digit as usize;
        if longer >= pattern.captures_len() {
            break;
        }
        group = Some(longer);
        characters.next();
    }
    // Kafka keeps a reference to a group that does not exist as text.
    Some(group.map_or(Piece::Literal('$'), Piece::Group))
}

impl Replace {
    /// Java's `String.replaceAll`. Unlike Rust's, it also replaces an empty match directly after another match.
    fn apply(&self, subject: &str) -> String {
        let (mut name, mut copied, mut from) = (String::new(), 0, 0);
        while from <= subject.len()
            && let Some(groups) = self.pattern.captures_at(subject, from)
            && let Some(found) = groups.get(0)
        {
            name.push_str(&subject[copied..found.start()]);
            self.expand(&groups, &mut name);
            copied = found.end();
            let next = subject[copied..].chars().next().map_or(1, char::len_utf8);
            from = copied + if found.is_empty() { next } else { 0 };
        }
        name.push_str(&subject[copied..]);
        (self.change_case)(&name)
    }

    fn expand(&self, groups: &Captures<'_>, name: &mut String) {
        for piece in &self.replacement {
            match *piece {
                Piece::Literal(character) => name.push(character),
                Piece::Group(index) => {
                    name.push_str(groups.get(index).map_or("", |group| group.as_str()))
                }
            }
        }
    }
}

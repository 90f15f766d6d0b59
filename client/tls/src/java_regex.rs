//! Regular expressions and replacements as Java applies them, for the rules that map principals to user names.
//!
//! Like Java's regular expressions, those of `regex-lite` restrict `\w`, `\d` and case-insensitive matching to ASCII.

use std::iter::Peekable;
use std::str::Chars;

use regex_lite::{Captures, Regex};

/// A pattern that must match a whole text, like Java's `Matcher.matches`.
#[derive(Debug, Clone)]
pub struct WholeMatch(Regex);

/// A pattern and its replacement.
#[derive(Debug, Clone)]
pub struct Substitution {
    pattern: Regex,
    replacement: Vec<Piece>,
}

#[derive(Debug, Clone)]
enum Piece {
    Literal(char),
    Group(usize),
}

impl WholeMatch {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// The pattern is malformed or uses a feature that is not supported. The text continues "the rule ...".
    pub fn new(pattern: &str) -> Result<Self, String> {
        // A pattern such as `a)|(b` is valid only inside the anchors' group.
        compile(pattern)?;
        compile(&format!(r"\A(?:{pattern})\z")).map(Self)
    }

    /// Returns whether the pattern matches all of `text`.
    pub fn matches(&self, text: &str) -> bool {
        self.0.is_match(text)
    }
}

impl Substitution {
    /// Compiles a pattern and its replacement, in which `$1` is a group.
    ///
    /// # Errors
    /// As for [`WholeMatch::new`], or the replacement is malformed.
    pub fn new(pattern: &str, replacement: &str) -> Result<Self, String> {
        let pattern = compile(pattern)?;
        let replacement =
            pieces(replacement, &pattern).ok_or("has a `$` that is not followed by a group")?;
        Ok(Self { pattern, replacement })
    }

    /// Replaces the first `limit` matches. Unlike Rust's `replace_all`, this also replaces an empty match directly
    /// after another match.
    pub fn replace(&self, text: &str, mut limit: usize) -> String {
        let (mut result, mut copied, mut from) = (String::new(), 0, 0);
        while limit > 0
            && from <= text.len()
            && let Some(groups) = self.pattern.captures_at(text, from)
            && let Some(found) = groups.get(0)
        {
            result.push_str(&text[copied..found.start()]);
            self.expand(&groups, &mut result);
            copied = found.end();
            let next = text[copied..].chars().next().map_or(1, char::len_utf8);
            from = copied + if found.is_empty() { next } else { 0 };
            limit -= 1;
        }
        result + &text[copied..]
    }

    fn expand(&self, groups: &Captures<'_>, result: &mut String) {
        for piece in &self.replacement {
            match *piece {
                Piece::Literal(character) => result.push(character),
                Piece::Group(index) => {
                    result.push_str(groups.get(index).map_or("", |group| group.as_str()))
                }
            }
        }
    }
}

fn compile(pattern: &str) -> Result<Regex, String> {
    if let Some(construct) = misread_construct(pattern) {
        return Err(format!("has an unsupported pattern: {construct} is not supported"));
    }
    Regex::new(&from_java(pattern)).map_err(|error| format!("has an unsupported pattern: {error}"))
}

/// Finds what `regex-lite` accepts with another meaning than Java, and could thus map a principal to another user.
fn misread_construct(pattern: &str) -> Option<&'static str> {
    // The first two alternatives skip escapes and character classes.
    const TOKENS: &str =
        r"\\(?:x\{\w*\}|.)|\[\^?\]?(?:\\.|[^\]\\])*\]|((?:[*+?]|\{[\d,]+\})\+)|(\(\?[a-z]*U)";
    let tokens = Regex::new(TOKENS).expect("the pattern is valid");
    tokens.captures_iter(pattern).find_map(|token| {
        let possessive = token.get(1).map(|_| "a possessive quantifier");
        possessive.or(token.get(2).map(|_| "the flag U"))
    })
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
        let name: String = characters.take_while(|character| *character != '}').collect();
        return pattern.capture_names().position(|one| one == Some(&name)).map(Piece::Group);
    }
    characters.peek().filter(|character| character.is_ascii_digit())?;
    let mut group = None;
    while let Some(digit) = characters.peek().and_then(|character| character.to_digit(10)) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constructs_that_java_reads_differently_are_rejected() {
        for pattern in ["CN=(.*+),.*", "[a]++", "a?+", "a{1,2}+", r"\\++", "(?iU)a*"] {
            let error = WholeMatch::new(pattern).unwrap_err();
            assert!(error.ends_with("is not supported"), "{pattern}: {error}");
        }
        for (pattern, text) in
            [(r"\++", "++"), (r"[\]*+]+", "]*"), (r"\x{41}+", "AA"), ("(?i:U)+?", "u")]
        {
            assert!(WholeMatch::new(pattern).unwrap().matches(text), "{pattern}");
        }
    }
}

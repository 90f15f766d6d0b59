//! Java's regular expressions and replacement strings, translated for `regex-lite`.

use std::fmt::Write;
use std::str::Chars;

use regex_lite::{Regex, RegexBuilder};

use crate::{ConfigError, error::quoted};

const MAX_PATTERN_BYTES: usize = 64 << 10;
const MAX_COMPILED_BYTES: usize = 4 << 20;

/// A regular expression in Java's syntax, as Kafka's configuration keys take it. It matches in linear time.
///
/// Lookaround, backreferences, possessive quantifiers, atomic groups, nested character classes and Unicode
/// properties are rejected.
#[derive(Debug, Clone)]
pub struct JavaRegex {
    anywhere: Regex,
    whole: Regex,
}

impl JavaRegex {
    /// Compiles the pattern that is the value of a configuration key.
    ///
    /// # Errors
    /// The pattern is invalid or uses a construct that is not supported; the message names it.
    pub fn new(key: &str, pattern: &str) -> Result<Self, ConfigError> {
        let invalid = |reason: String| ConfigError::invalid(key, pattern, reason);
        if pattern.len() > MAX_PATTERN_BYTES {
            return Err(invalid(format!(
                "a regular expression is limited to {MAX_PATTERN_BYTES} bytes"
            )));
        }
        let translated = translate(pattern)
            .map_err(|what| invalid(format!("{what} is not supported in a regular expression")))?;
        let compile = |pattern: &str| {
            let compiled = RegexBuilder::new(pattern).size_limit(MAX_COMPILED_BYTES).build();
            compiled.map_err(|error| invalid(format!("invalid regular expression: {error}")))
        };
        Ok(Self {
            anywhere: compile(&translated)?,
            whole: compile(&format!(r"\A(?:{translated})\z"))?,
        })
    }

    /// Returns whether the whole text matches. Java: `Matcher.matches`.
    pub fn matches(&self, text: &str) -> bool {
        self.whole.is_match(text)
    }

    /// Replaces the first match. Java: `Matcher.replaceFirst`.
    pub fn replace_first(&self, text: &str, replacement: &Replacement) -> String {
        self.anywhere.replace(text, &replacement.0).into_owned()
    }
}

/// Returns the pattern in `regex-lite`'s syntax, or the construct that has no translation.
fn translate(pattern: &str) -> Result<String, String> {
    let mut out = String::new();
    let mut rest = pattern.chars();
    let (mut in_class, mut after_quantifier) = (false, false);
    while let Some(character) = rest.next() {
        let quantified = std::mem::take(&mut after_quantifier);
        match character {
            '\\' => {
                escape(&mut rest, in_class, &mut out)?;
                continue;
            }
            '[' if in_class => return Err("a nested character class".into()),
            '&' if in_class && rest.as_str().starts_with('&') => {
                return Err("the intersection &&".into());
            }
            '~' => out.push('\\'),
            ']' if in_class => in_class = false,
            _ if in_class => {}
            '[' => {
                in_class = true;
                out.push('[');
                // A closing bracket that comes first is a member of the class.
                for (start, translation) in [("^", "^"), ("]", r"\]")] {
                    if let Some(after) = rest.as_str().strip_prefix(start) {
                        rest = after.chars();
                        out.push_str(translation);
                    }
                }
                continue;
            }
            '(' if rest.as_str().starts_with('?') => {
                rest.next();
                check_group(rest.as_str())?;
                out.push_str("(?");
                continue;
            }
            '+' if quantified => return Err("a possessive quantifier".into()),
            '*' | '+' | '?' | '}' => after_quantifier = true,
            _ => {}
        }
        out.push(character);
    }
    Ok(out)
}

/// Checks what follows `(?`.
fn check_group(rest: &str) -> Result<(), String> {
    if rest.starts_with(['=', '!']) {
        return Err("lookahead".into());
    } else if rest.starts_with("<=") || rest.starts_with("<!") {
        return Err("lookbehind".into());
    } else if rest.starts_with('>') {
        return Err("an atomic group".into());
    }
    match rest.chars().find(|flag| !"ims-".contains(*flag)) {
        Some(flag) if flag.is_ascii_alphabetic() => Err(format!("the flag {flag}")),
        _ => Ok(()),
    }
}

/// Translates what follows a backslash.
fn escape(rest: &mut Chars<'_>, in_class: bool, out: &mut String) -> Result<(), String> {
    match rest.next().ok_or("a backslash at the end")? {
        'Q' => {
            let (text, after) = rest.as_str().split_once(r"\E").unwrap_or((rest.as_str(), ""));
            text.chars().for_each(|character| literal(character, out));
            *rest = after.chars();
        }
        letter @ ('p' | 'P') => {
            let property =
                rest.as_str().strip_prefix('{').and_then(|property| property.split_once('}'));
            let (name, after) = property.unwrap_or_default();
            let posix =
                "Lower Upper ASCII Alpha Digit Alnum Punct Graph Print Blank Cntrl XDigit Space";
            if !posix.split(' ').any(|known| known == name) {
                return Err(format!("the Unicode property {}", quoted(name)));
            }
            let class = format!(
                "[:{}{}:]",
                if letter == 'P' { "^" } else { "" },
                name.to_ascii_lowercase()
            );
            out.push_str(&if in_class { class } else { format!("[{class}]") });
            *rest = after.chars();
        }
        'Z' => out.push_str(r"\n?\z"),
        '1'..='9' | 'k' => return Err("a backreference".into()),
        letter if "dDsSwWbBAztnrfaxu".contains(letter) => out.extend(['\\', letter]),
        letter if letter.is_ascii_alphanumeric() => return Err(format!(r"the escape \{letter}")),
        character => literal(character, out),
    }
    Ok(())
}

fn literal(character: char, out: &mut String) {
    let _ = write!(out, r"\x{{{:x}}}", u32::from(character));
}

/// A replacement string whose group references exist, in `regex-lite`'s syntax.
#[derive(Debug, Clone)]
pub struct Replacement(String);

impl Replacement {
    /// Translates `$1`, `${name}` and backslash escapes.
    ///
    /// # Errors
    /// The reason why the text is invalid.
    pub fn new(text: &str, regex: &JavaRegex) -> Result<Self, String> {
        let groups = regex.anywhere.captures_len() - 1;
        let mut out = String::new();
        let mut rest = text.chars();
        while let Some(character) = rest.next() {
            match character {
                '\\' => match rest.next().ok_or("it ends with a backslash")? {
                    '$' => out.push_str("$$"),
                    escaped => out.push(escaped),
                },
                '$' => {
                    let group = match rest.next() {
                        Some('{') => group_name(&mut rest, regex)?,
                        Some(digit @ '0'..='9') => group_number(digit, &mut rest, groups)?,
                        _ => return Err(
                            r"$ must be followed by a group number or {name}; a dollar sign is \$"
                                .into(),
                        ),
                    };
                    let _ = write!(out, "${{{group}}}");
                }
                _ => out.push(character),
            }
        }
        Ok(Self(out))
    }
}

fn group_name(rest: &mut Chars<'_>, regex: &JavaRegex) -> Result<String, String> {
    let (name, after) = rest.as_str().split_once('}').ok_or("${ is not closed")?;
    *rest = after.chars();
    if !regex.anywhere.capture_names().any(|known| known == Some(name)) {
        return Err(format!("the regular expression has no group named {}", quoted(name)));
    }
    Ok(name.into())
}

/// Takes further digits for as long as they give the number of a group.
fn group_number(first: char, rest: &mut Chars<'_>, groups: usize) -> Result<String, String> {
    let mut number = first as usize - '0' as usize;
    while let Some(digit) = rest.clone().next().and_then(|next| next.to_digit(10))
        && number * 10 + digit as usize <= groups
    {
        number = number * 10 + digit as usize;
        rest.next();
    }
    if number > groups {
        return Err(format!("the regular expression has no group {number}"));
    }
    Ok(number.to_string())
}

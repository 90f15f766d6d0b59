//! `ssl.principal.mapping.rules`: from a certificate's subject to a user name.
//!
//! Kafka: `SslPrincipalMapper`.

use crate::java_regex::{Substitution, WholeMatch};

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
    whole: WholeMatch,
    substitution: Substitution,
    change_case: fn(&str) -> String,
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
            Rule::Replace(rule) => (rule.whole.matches(subject))
                .then(|| (rule.change_case)(&rule.substitution.replace(subject, usize::MAX))),
        })
    }
}

fn next_rule(rest: &mut &str) -> Result<Rule, String> {
    const FORM: &str = "is neither DEFAULT nor of the form RULE:pattern/replacement/[L|U]";
    let Some(body) = rest.strip_prefix("RULE:") else {
        let (word, after) = rest.split_once(',').unwrap_or((rest, ""));
        *rest = after;
        return (word.trim() == "DEFAULT").then_some(Rule::Default).ok_or(FORM.to_owned());
    };
    let (pattern, body) = until_slash(body).ok_or(FORM)?;
    let (replacement, body) = until_slash(body).ok_or(FORM)?;
    // Kafka ignores whatever follows the flag, up to the comma.
    let (flags, after) = body.split_once(',').unwrap_or((body, ""));
    *rest = after;
    Ok(Rule::Replace(Replace {
        whole: WholeMatch::new(pattern)?,
        substitution: Substitution::new(pattern, replacement)?,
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

//! `sasl.kerberos.principal.to.local.rules`: from a Kerberos principal to a user name. Kafka: `KerberosShortNamer`.
//!
//! ```text
//! DEFAULT
//! RULE:[COMPONENTS:FORMAT](PATTERN)s/FROM/TO/g/L      everything after the brackets is optional
//! ```

use odeon_tls::java_regex::{Substitution, WholeMatch};

use super::MAX_NAME_BYTES;

/// The maximum length of all rules together, in bytes.
const MAX_RULES_BYTES: usize = 64 << 10;
const FORM: &str =
    "is neither DEFAULT nor of the form RULE:[n:format](pattern)s/from/to/ without a comma";

/// Parsed rules.
#[derive(Debug, Clone)]
pub struct NameRules(Vec<Rule>);

#[derive(Debug, Clone)]
enum Rule {
    /// The first component of a principal in the default realm.
    Default,
    Custom(Box<Custom>),
}

#[derive(Debug, Clone)]
struct Custom {
    /// The number of components of the principals that the rule applies to.
    components: usize,
    /// Each text is followed by a part of the principal: 0 is the realm, and 1 the first component.
    format: Vec<(String, Option<usize>)>,
    filter: Option<WholeMatch>,
    /// With the most matches that it replaces.
    substitution: Option<(Substitution, usize)>,
    change_case: fn(&str) -> String,
}

impl NameRules {
    /// Parses comma-separated rules.
    ///
    /// # Errors
    /// There is no rule, a rule is malformed, or a pattern uses a feature that is not supported.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.len() > MAX_RULES_BYTES {
            return Err(format!("the rules are longer than {MAX_RULES_BYTES} bytes"));
        }
        let texts = text.split(',').map(str::trim).filter(|one| !one.is_empty());
        let rules = texts.zip(1..).map(|(text, number)| match text {
            "DEFAULT" => Ok(Rule::Default),
            _ => Custom::parse(text)
                .map(|rule| Rule::Custom(Box::new(rule)))
                .map_err(|problem| format!("rule {number} {problem}")),
        });
        let rules = rules.collect::<Result<Vec<_>, _>>()?;
        match rules.is_empty() {
            true => Err("there is no rule, so no client could log in".to_owned()),
            false => Ok(Self(rules)),
        }
    }

    /// Applies the first rule that matches `NAME@REALM` or `NAME/HOST@REALM`. Returns `None` if no rule does, or if
    /// its result is empty or still contains `/` or `@`.
    pub fn user(&self, principal: &str, default_realm: &str) -> Option<String> {
        let (name, realm) = principal.split_once('@')?;
        let parts: Vec<&str> = [realm].into_iter().chain(name.splitn(2, '/')).collect();
        let is_simple = |text: &str| !text.contains(['/', '@']);
        if principal.len() > MAX_NAME_BYTES || !parts.iter().all(|part| is_simple(part)) {
            return None;
        }
        let user = self.0.iter().find_map(|rule| match rule {
            Rule::Default => (realm == default_realm).then(|| parts[1].to_owned()),
            Rule::Custom(rule) => rule.apply(&parts),
        })?;
        (is_simple(&user) && (1..=MAX_NAME_BYTES).contains(&user.len())).then_some(user)
    }
}

impl Custom {
    fn parse(text: &str) -> Result<Self, String> {
        let (components, rest) =
            (text.strip_prefix("RULE:[")).and_then(|rest| rest.split_once(':')).ok_or(FORM)?;
        let components = components.parse().map_err(|_| FORM)?;
        let (format, mut rest) = rest.split_once(']').ok_or(FORM)?;
        let (mut filter, mut substitution) = (None, None);
        if let Some(inner) = rest.strip_prefix('(') {
            let pattern;
            (pattern, rest) = inner.split_once(')').ok_or(FORM)?;
            filter = Some(WholeMatch::new(pattern)?);
        }
        if let Some(inner) = rest.strip_prefix("s/") {
            let [from, to, flags] = inner.splitn(3, '/').collect::<Vec<_>>()[..] else {
                return Err(FORM.to_owned());
            };
            let limit;
            (rest, limit) = (flags.strip_prefix('g')).map_or((flags, 1), |rest| (rest, usize::MAX));
            substitution = Some((Substitution::new(from, to)?, limit));
        }
        Ok(Self {
            components,
            format: parse_format(format, components).ok_or(
                "has a `$` in its format that is not followed by the number of a component",
            )?,
            filter,
            substitution,
            change_case: match rest.strip_prefix('/').unwrap_or(rest) {
                "" => str::to_owned,
                "L" => str::to_lowercase,
                "U" => str::to_uppercase,
                _ => return Err(FORM.to_owned()),
            },
        })
    }

    /// `parts` are the realm and the components.
    fn apply(&self, parts: &[&str]) -> Option<String> {
        if parts.len() - 1 != self.components {
            return None;
        }
        let pieces = self.format.iter();
        let pieces = pieces.flat_map(|(text, part)| [&**text, part.map_or("", |part| parts[part])]);
        let mut name: String = pieces.collect();
        if self.filter.as_ref().is_some_and(|one| !one.matches(&name)) {
            return None;
        }
        if let Some((substitution, limit)) = &self.substitution {
            name = substitution.replace(&name, *limit);
        }
        Some((self.change_case)(&name))
    }
}

fn parse_format(mut format: &str, components: usize) -> Option<Vec<(String, Option<usize>)>> {
    let mut pieces = Vec::new();
    while let Some((text, rest)) = format.split_once('$') {
        format = rest.trim_start_matches(|character: char| character.is_ascii_digit());
        let part = rest.strip_suffix(format)?.parse().ok();
        pieces.push((text.to_owned(), Some(part.filter(|part| *part <= components)?)));
    }
    pieces.push((format.to_owned(), None));
    Some(pieces)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    /// Rules, a principal, and the result of Kafka 4.3.1 in the default realm `R`. `cargo xtask kerberos` checks them
    /// against Kafka's class.
    const CASES: &str = include_str!("kerberos_names.tsv");

    fn cases() -> impl Iterator<Item = [&'static str; 3]> {
        let columns = |line: &'static str| line.split('\t').collect::<Vec<_>>().try_into().unwrap();
        CASES.lines().map(columns)
    }

    #[test]
    fn principals_get_the_same_names_as_in_kafka() {
        for [rules, principal, expected] in cases() {
            let found = NameRules::parse(rules).map(|rules| rules.user(principal, "R"));
            let found = found.map_or("(invalid)".into(), |user| user.unwrap_or("(none)".into()));
            assert_eq!(found, expected, "{rules} on {principal}");
        }
    }

    #[test]
    fn rules_that_kafka_rejects_only_at_a_login_are_rejected_immediately() {
        for rules in ["", "RULE:[1:$2]", "RULE:[1:$]", "RULE:[1:$1]s/a/$/"] {
            assert!(NameRules::parse(rules).is_err(), "{rules}");
        }
    }

    proptest! {
        #![proptest_config(Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

        #[test]
        fn mutated_rules_yield_only_simple_names(
            case: prop::sample::Index,
            at: prop::sample::Index,
            inserted in r"[\[\]()/$:@\\,sgL0-9é]{0,3}",
        ) {
            let [rules, principal, _] = *case.get(&cases().collect::<Vec<_>>());
            let (before, after) = rules.split_at(at.index(rules.len()));
            let rules = NameRules::parse(&format!("{before}{inserted}{after}"));
            if let Some(user) = rules.ok().and_then(|rules| rules.user(principal, "R")) {
                prop_assert!(!user.is_empty() && !user.contains(['/', '@']));
            }
        }
    }
}

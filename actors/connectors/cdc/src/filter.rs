//! Include and exclude lists.

use odeon_connect::ConfigError;
use odeon_connect::data::JavaRegex;

/// Regular expressions that match whole names in any case, each with its text.
#[derive(Debug, Clone, Default)]
pub(crate) struct Patterns(Vec<(String, JavaRegex)>);

impl Patterns {
    /// Parses a list that is separated by commas. `\,` is a comma inside an expression.
    pub(crate) fn parse(key: &str, list: &str) -> Result<Self, ConfigError> {
        let mut items = vec![String::new()];
        for part in list.split(',') {
            match items.last_mut() {
                Some(open) if open.ends_with('\\') => {
                    open.pop();
                    open.extend([",", part]);
                }
                _ => items.push(part.to_owned()),
            }
        }
        let items = items.iter().map(|item| item.trim());
        let compile = |item: &str| {
            // The first error quotes the expression as it was written.
            JavaRegex::new(key, item)
                .and_then(|_| JavaRegex::new(key, &format!("(?i){item}")))
                .map(|pattern| (item.to_owned(), pattern))
        };
        let compiled = items.filter(|item| !item.is_empty()).map(compile);
        compiled.collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        self.0.iter().any(|(_, pattern)| pattern.matches(name))
    }
}

/// A pair of keys such as `table.include.list` and `table.exclude.list`. The default accepts every name.
#[derive(Debug, Clone, Default)]
pub struct NameFilter {
    patterns: Patterns,
    includes: bool,
}

impl NameFilter {
    /// Parses the values of `KIND.include.list` and `KIND.exclude.list`. An empty list counts as unset.
    ///
    /// # Errors
    /// Both lists are set, or an expression is invalid.
    pub fn new(
        kind: &str,
        include: Option<&str>,
        exclude: Option<&str>,
    ) -> Result<Self, ConfigError> {
        let (include_key, exclude_key) =
            (format!("{kind}.include.list"), format!("{kind}.exclude.list"));
        let include = Patterns::parse(&include_key, include.unwrap_or_default())?;
        let exclude = Patterns::parse(&exclude_key, exclude.unwrap_or_default())?;
        let includes = !include.0.is_empty();
        if includes && !exclude.0.is_empty() {
            let message = format!("{include_key} and {exclude_key} cannot both be set");
            return Err(ConfigError::new(exclude_key, message));
        }
        let patterns = if includes { include } else { exclude };
        Ok(Self { patterns, includes })
    }

    /// Parses an include list that has no exclude list.
    pub(crate) fn including(key: &str, list: Option<&str>) -> Result<Self, ConfigError> {
        let patterns = Patterns::parse(key, list.unwrap_or_default())?;
        let includes = !patterns.0.is_empty();
        Ok(Self { patterns, includes })
    }

    /// The entries of the include list that match none of `names`.
    pub(crate) fn unmatched(&self, names: &[String]) -> Vec<&str> {
        let entries = self.patterns.0.iter().filter(|(_, pattern)| {
            self.includes && !names.iter().any(|name| pattern.matches(name))
        });
        entries.map(|(text, _)| text.as_str()).collect()
    }

    /// Whether the lists let this name through.
    pub fn accepts(&self, name: &str) -> bool {
        self.patterns.matches(name) == self.includes
    }
}

//! The path and the parameters of a request, and the paging of lists.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use super::ApiError;

/// The largest page, and the most records or children in a response.
pub(super) const MAX_ITEMS: usize = 1_000;
pub(super) const DEFAULT_ITEMS: usize = 50;
const MAX_SEARCH_BYTES: usize = 1_024;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Target {
    /// The decoded segments after `/api/v1`.
    pub(super) segments: Vec<String>,
    /// Without those that are empty, as a form sends them.
    parameters: BTreeMap<String, String>,
}

impl Target {
    pub(super) fn parse(target: &str) -> Result<Self, ApiError> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let path = path.strip_prefix("/api/v1/").ok_or_else(ApiError::not_found)?;
        let path = path.strip_suffix('/').unwrap_or(path);
        let mut segments = path.split('/').map(decode).collect::<Result<Vec<_>, _>>()?;
        let mut parameters = BTreeMap::new();
        for pair in query.replace('+', " ").split('&') {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if parameters.insert(decode(name)?, decode(value)?).is_some() && !name.is_empty() {
                return Err(ApiError::invalid(format!("{name} is given twice")));
            }
        }
        if let Some(segment) = segments.get_mut(1).filter(|segment| *segment == "-")
            && let Some(name) = parameters.remove("name")
        {
            *segment = name;
        }
        parameters.retain(|_, value| !value.is_empty());
        Ok(Self { segments, parameters })
    }

    /// The same resource without parameters.
    pub(super) fn of_segments(segments: Vec<String>) -> Self {
        Self { segments, ..Self::default() }
    }

    /// Rejects parameters other than `known`, which are separated by spaces.
    pub(super) fn accept(&self, known: &str) -> Result<(), ApiError> {
        let is_unknown = |name: &&String| !known.split_whitespace().any(|one| one == *name);
        match self.parameters.keys().find(is_unknown) {
            None => Ok(()),
            Some(name) => Err(ApiError::invalid(match known {
                "" => format!("unknown parameter {name}; this route takes none"),
                _ => format!("unknown parameter {name}; expected: {}", known.replace(' ', ", ")),
            })),
        }
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(String::as_str)
    }

    /// Text to search for; empty if there is none.
    pub(super) fn needle(&self, name: &str) -> Result<&str, ApiError> {
        let text = self.text(name).unwrap_or_default();
        let too_long = || ApiError::invalid(format!("{name} exceeds {MAX_SEARCH_BYTES} bytes"));
        (text.len() <= MAX_SEARCH_BYTES).then_some(text).ok_or_else(too_long)
    }

    pub(super) fn number(
        &self,
        name: &str,
        range: RangeInclusive<usize>,
    ) -> Result<Option<usize>, ApiError> {
        let (min, max) = (range.start(), range.end());
        let parse = |text: &str| {
            let number = text.trim().parse().ok().filter(|one| range.contains(one));
            number.ok_or_else(|| {
                ApiError::invalid(format!("{name} must be a number from {min} to {max}"))
            })
        };
        self.text(name).map(parse).transpose()
    }

    /// The value among `values`, of which the first is the default.
    pub(super) fn choice(
        &self,
        name: &str,
        values: &[&'static str],
    ) -> Result<&'static str, ApiError> {
        let given = self.text(name).unwrap_or(values[0]);
        let found = values.iter().find(|one| one.eq_ignore_ascii_case(given));
        let unknown = || ApiError::invalid(format!("{name} must be one of: {}", values.join(", ")));
        found.copied().ok_or_else(unknown)
    }

    pub(super) fn flag(&self, name: &str) -> Result<bool, ApiError> {
        Ok(self.choice(name, &["false", "true"])? == "true")
    }

    /// Whether a list is to be sorted with [`lag_order`], and not by name.
    pub(super) fn sorts_by_lag(&self) -> Result<bool, ApiError> {
        Ok(self.choice("sort", &["name", "lag"])? == "lag")
    }

    pub(super) fn paging(&self) -> Result<Paging, ApiError> {
        Ok(Paging {
            search: self.needle("search")?.trim().to_lowercase(),
            page: self.number("page", 1..=i32::MAX as usize)?.unwrap_or(1),
            per_page: (self.number("per_page", 1..=MAX_ITEMS)?).unwrap_or(DEFAULT_ITEMS),
            total: 0,
        })
    }
}

/// The sort key that puts the largest lag first, and an unknown lag before those that are known to be zero.
pub(super) fn lag_order(lag: Option<u64>) -> (bool, Reverse<Option<u64>>) {
    (lag == Some(0), Reverse(lag))
}

fn decode(text: &str) -> Result<String, ApiError> {
    let decoded = percent_decode_str(text).decode_utf8();
    Ok(decoded.map_err(|_| ApiError::invalid("the address is not UTF-8"))?.into_owned())
}

/// One page of a list.
#[derive(Debug)]
pub(super) struct Paging {
    search: String,
    page: usize,
    per_page: usize,
    total: usize,
}

impl Paging {
    pub(super) fn matches(&self, name: &str) -> bool {
        self.search.is_empty() || name.to_lowercase().contains(&self.search)
    }

    /// Returns the page's part of all matching items.
    pub(super) fn select<'a, T>(&mut self, all: &'a [T]) -> &'a [T] {
        self.total = all.len();
        let start = (self.page - 1).saturating_mul(self.per_page).min(all.len());
        &all[start..all.len().min(start + self.per_page)]
    }

    /// Returns the items to examine: the page's, or all if `needs_all`, of which there may be `limit`.
    pub(super) fn candidates<'a, T>(
        &mut self,
        all: &'a [T],
        needs_all: bool,
        limit: usize,
    ) -> Result<&'a [T], ApiError> {
        match needs_all {
            false => Ok(self.select(all)),
            true if all.len() <= limit => Ok(all),
            true => Err(ApiError::invalid(format!(
                "this list compares at most {limit} entries, and there are {}; narrow it with a search",
                all.len()
            ))),
        }
    }

    pub(super) fn json(&self, items: Vec<Value>, warnings: Vec<String>) -> Value {
        let mut list = json!({
            "total": self.total,
            "page": self.page,
            "pages": self.total.div_ceil(self.per_page).max(1),
            "per_page": self.per_page,
            "warnings": warnings,
        });
        list["items"] = items.into();
        list
    }
}

#[cfg(test)]
pub(super) mod tests {
    use odeon_kernel::Rng;

    use super::*;

    /// `text` with a few characters replaced, inserted or removed.
    pub(in crate::api) fn mutated(text: &str, rng: &Rng) -> String {
        let alphabet: Vec<char> = "%&=?/+-,:@.09bfTZé".chars().collect();
        let mut letters: Vec<char> = text.chars().collect();
        for _ in 0..=rng.below(4) {
            let at = rng.below(letters.len() as u64 + 1) as usize;
            let end = letters.len().min(at + rng.below(3) as usize);
            let letter = alphabet[rng.below(alphabet.len() as u64) as usize];
            let count = [0, 1, 1, 20][rng.below(4) as usize];
            letters.splice(at..end, std::iter::repeat_n(letter, count));
        }
        letters.into_iter().collect()
    }

    #[test]
    fn names_and_parameters_are_decoded() {
        let target = Target::parse("/api/v1/groups/a%2Fb+c/?search=x+%26y&page=").unwrap();
        assert_eq!(target.segments, ["groups", "a/b+c"]);
        assert_eq!((target.text("search"), target.text("page")), (Some("x &y"), None));
        assert!(target.accept("search").is_ok() && target.accept("page").is_err());
        let dots = Target::parse("/api/v1/groups/-/offsets?name=..").unwrap();
        assert_eq!(dots.segments, ["groups", "..", "offsets"]);
    }

    #[test]
    fn a_mutated_target_gives_a_bounded_page_or_an_error() {
        let (rng, all) = (Rng::from_seed(1), [(); 3_000]);
        for _ in 0..5_000 {
            let text = mutated("/api/v1/topics/-?name=%C3%A9&page=2&per_page=999", &rng);
            match Target::parse(&text).and_then(|target| target.paging()) {
                Ok(mut paging) => assert!(paging.select(&all).len() <= MAX_ITEMS, "{text}"),
                Err(error) => assert!(matches!(error.status, 400 | 404), "{text}"),
            }
        }
    }
}

//! The meaning of the `tables` setting.

use odeon_connect_cdc::TableId;

/// Whether a copy includes a table. A pattern is `NAMESPACE.TABLE`, or a `TABLE` in `home`, and `*` is a wildcard.
///
/// An empty list selects every schema if `home` is PostgreSQL's `public`, and otherwise the MySQL database `home`.
/// Pass `*` for a MySQL database that may itself be named `public`.
pub fn selects(patterns: &[String], home: &str, table: &TableId) -> bool {
    let is_selected = match patterns {
        [] => home == "public" || table.namespace == home,
        _ => patterns.iter().any(|pattern| names(pattern, home, table)),
    };
    is_selected && !table.table.starts_with("_odeon_")
}

/// Whether there are patterns, and none selects the table `NAMESPACE.TABLE`. Both parts may contain dots.
pub fn leaves_out(patterns: &[String], home: &str, name: &str) -> bool {
    let mut tables =
        name.match_indices('.').map(|(dot, _)| TableId::new(&name[..dot], &name[dot + 1..]));
    !patterns.is_empty() && !tables.any(|table| selects(patterns, home, &table))
}

pub(super) fn names(pattern: &str, home: &str, table: &TableId) -> bool {
    let glob = |pattern: &str, name: &str| {
        fits(pattern.chars().map(|c| if c == '*' { Token::Any } else { Token::Exact(c) }), name)
    };
    match pattern.split_once('.') {
        Some((namespace, name)) => glob(namespace, &table.namespace) && glob(name, &table.table),
        None => table.namespace == home && glob(pattern, &table.table),
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Token {
    Exact(char),
    One,
    Any,
}

pub(super) fn fits(pattern: impl Iterator<Item = Token>, name: &str) -> bool {
    let name = Vec::from_iter(name.chars());
    // The lengths of the prefixes that match so far, in ascending order.
    let mut ends = vec![0usize];
    for token in pattern {
        let Some(&first) = ends.first() else { return false };
        if token == Token::Any {
            ends = (first..=name.len()).collect();
        } else {
            ends.retain_mut(|end| {
                *end += 1;
                name.get(*end - 1).is_some_and(|c| token == Token::One || token == Token::Exact(*c))
            });
        }
    }
    ends.contains(&name.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_select_whole_names() {
        for (list, home, namespace, table, expected) in [
            ("", "public", "sales", "a", true),
            ("", "shop", "sales", "a", false),
            ("*", "shop", "shop", "_odeon_copies", false),
            ("a", "public", "sales", "a", false),
            ("a", "public", "public", "ab", false),
            ("a_", "public", "public", "ab", false),
            ("x *.a*é", "public", "sales", "aébé", true),
            ("shop.a.b", "shop", "shop", "a.b", true),
        ] {
            let patterns = Vec::from_iter(list.split_whitespace().map(String::from));
            assert_eq!(
                selects(&patterns, home, &TableId::new(namespace, table)),
                expected,
                "{list} {table}"
            );
        }
    }
}

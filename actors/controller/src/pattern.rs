//! The patterns of subscriptions and of client metrics. They have RE2's syntax, and match whole names in linear time.

use odeon_model::ErrorCode;
use regex::bytes::{Regex, RegexBuilder};

/// The most memory that a compiled pattern may take, in bytes.
const COMPILED_MAX_BYTES: usize = 1 << 20;

/// Compiles a pattern.
///
/// # Errors
/// `INVALID_REGULAR_EXPRESSION`, also for one that would take too much memory.
pub fn compile(pattern: &str) -> Result<Regex, ErrorCode> {
    // The names of topics are ASCII, and so are RE2's classes.
    let build = |pattern: &str| {
        let mut builder = RegexBuilder::new(pattern);
        builder.unicode(false).size_limit(COMPILED_MAX_BYTES);
        builder.build().map_err(|_| ErrorCode::InvalidRegularExpression)
    };
    let pattern = unquoted(pattern);
    // The pattern is checked alone first, because unbalanced parentheses could pair with those that are added.
    build(&pattern)?;
    build(&format!(r"\A(?:{pattern})\z"))
}

/// Replaces RE2's `\Q...\E` with the escaped literal text, because the regex crate lacks that syntax.
fn unquoted(pattern: &str) -> String {
    let mut rest = pattern;
    let mut plain = String::with_capacity(pattern.len());
    while let Some((before, quoted)) = rest.split_once(r"\Q") {
        let (quoted, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
        plain.push_str(before);
        plain.push_str(&regex::escape(quoted));
        rest = after;
    }
    plain + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        let table = [
            ("a.*", "abc", true),
            ("a", "abc", false),
            ("b", "abc", false),
            ("a|abc", "abc", true),
            ("^abc$", "abc", true),
            (r"\w+\d", "topic-1", false),
            (r"[\w-]+\d", "topic-1", true),
            (r"\Qa.c\E", "abc", false),
            (r"\Qa.c\E.*", "a.cd", true),
            (r"(?i)ABC", "abc", true),
            ("", "abc", false),
        ];
        for (pattern, topic, wanted) in table {
            let regex = compile(pattern).unwrap();
            assert_eq!(regex.is_match(topic.as_bytes()), wanted, "{pattern} {topic}");
        }
    }

    #[test]
    fn a_malformed_or_oversized_pattern_is_rejected() {
        for pattern in ["(", "a)b(", "[", r"(a)\1", "(?=a)", "((a{1000}){1000})"] {
            assert_eq!(
                compile(pattern).err(),
                Some(ErrorCode::InvalidRegularExpression),
                "{pattern}"
            );
        }
    }
}

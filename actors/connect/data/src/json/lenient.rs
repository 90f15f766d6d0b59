//! Rewrites JSON that Kafka's parser accepts and `serde_json` rejects. It is used only after parsing has failed.

/// Replaces each escape of half a surrogate pair with that of U+FFFD. JavaScript writes one for a truncated emoji.
pub(crate) fn without_lone_surrogates(json: &str) -> String {
    let unit = |at: usize| u16::from_str_radix(json.get(at..at + 6)?.strip_prefix("\\u")?, 16).ok();
    let (mut repaired, mut next) = (json.to_owned(), 0);
    for (at, _) in json.match_indices('\\') {
        if at < next {
            continue;
        }
        next = at + 2;
        match (unit(at), unit(at + 6)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => next = at + 12,
            (Some(0xd800..=0xdfff), _) => repaired.replace_range(at..at + 6, "\\ufffd"),
            _ => {}
        }
    }
    repaired
}

/// Removes the leading zeros of numbers, and the NUL with which a C program may end its text.
pub(crate) fn without_padding(json: &str) -> String {
    let mut repaired = String::with_capacity(json.len());
    let (mut in_string, mut is_escaped) = (false, false);
    // Binary data can end with NULs too, and must not be read as a digit or a tombstone.
    let trimmed =
        Some(json.trim_end_matches('\0')).filter(|text| text.trim_end().ends_with(['}', ']']));
    let mut rest = trimmed.unwrap_or(json).chars().peekable();
    while let Some(next) = rest.next() {
        in_string ^= next == '"' && !is_escaped;
        is_escaped = next == '\\' && !is_escaped;
        let starts_number =
            !in_string && !repaired.ends_with(|it: char| it.is_ascii_digit() || it == '.');
        if !(next == '0' && starts_number && rest.peek().is_some_and(char::is_ascii_digit)) {
            repaired.push(next);
        }
    }
    repaired
}

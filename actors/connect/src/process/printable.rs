//! Escapes the characters with which a name could forge a line, reorder text or drive the terminal.

use std::fmt::Write;

/// Control characters, line separators and the controls of bidirectional text.
fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}'
        )
}

/// Returns the text as one line, with escapes such as `\n` and `\u{1b}`.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        match is_unsafe(character) {
            true => shown.extend(character.escape_default()),
            false => shown.push(character),
        }
    }
    shown
}

/// Like [`printable`], but keeps the line breaks.
pub fn printable_lines(text: &str) -> String {
    let lines: Vec<_> = text.split('\n').map(printable).collect();
    lines.join("\n")
}

/// Returns the value as JSON on one line, with `\uXXXX` also for the unsafe characters that JSON allows.
pub fn printable_json(value: &serde_json::Value) -> String {
    let mut shown = String::new();
    for character in value.to_string().chars() {
        if is_unsafe(character) {
            let _ = write!(shown, "\\u{:04x}", u32::from(character));
        } else {
            shown.push(character);
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "é\n\u{1b}[2J\u{9b}\u{202e}\u{2028}";

    #[test]
    fn controls_are_escaped_and_letters_are_not() {
        assert_eq!(printable(ID), r"é\n\u{1b}[2J\u{9b}\u{202e}\u{2028}");
        assert_eq!(printable_lines("a\r\nb\n"), "a\\r\nb\n");
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let text = printable_json(&ID.into());
        assert!(!text.contains(is_unsafe), "{text:?}");
        assert_eq!(serde_json::from_str::<String>(&text).unwrap(), ID);
    }
}

//! Turns users' text and bytes into HTML that shows what they contain.

use std::borrow::Cow;
use std::fmt::Write;

use minijinja::HtmlEscape;
use serde::de::IgnoredAny;

/// JSON that is nested deeper is shown as plain text, because indentation grows with the square of the depth.
const MAX_DEPTH: usize = 32;
/// The same for JSON with more values and keys than this, each of which becomes an element.
const MAX_TOKENS: usize = 10_000;
/// The same for JSON whose HTML would be larger than this multiple of its size, counted as at least 1 KiB.
const MAX_GROWTH: usize = 16;

/// Whether a character is invisible or changes the direction of the text around it. Joiners are not included, because
/// emoji and several scripts need them.
fn is_hidden(character: char) -> bool {
    character.is_control() && !matches!(character, '\n' | '\t')
        || matches!(
            character,
            '\u{ad}' | '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{feff}'
        )
        || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{e0000}'..='\u{e007f}')
}

fn code_point(character: char) -> String {
    format!("⟨U+{:04X}⟩", u32::from(character))
}

/// Replaces each hidden character by its code point. The result is plain text.
pub(super) fn reveal(text: &str) -> Cow<'_, str> {
    if !text.contains(is_hidden) {
        return text.into();
    }
    let mut revealed = String::new();
    for character in text.chars() {
        match is_hidden(character) {
            true => revealed.push_str(&code_point(character)),
            false => revealed.push(character),
        }
    }
    revealed.into()
}

/// Appends escaped text, in which each run of hidden characters is a marked list of code points.
fn push_text(html: &mut String, mut text: &str) {
    while let Some(start) = text.find(is_hidden) {
        let (plain, rest) = text.split_at(start);
        let (hidden, rest) = rest.split_at(rest.find(|one| !is_hidden(one)).unwrap_or(rest.len()));
        let _ =
            write!(html, "{}<span class=\"control\">{}</span>", HtmlEscape(plain), reveal(hidden));
        text = rest;
    }
    let _ = write!(html, "{}", HtmlEscape(text));
}

/// The HTML of a key or value: indented if it is a JSON object or array, and otherwise as it is.
pub(super) fn text_html(text: &str) -> String {
    json_html(text).unwrap_or_else(|| {
        let mut html = String::new();
        push_text(&mut html, text);
        html
    })
}

/// Changes only the white space between tokens, so numbers, escapes, the order of keys and repeated keys are kept.
fn json_html(text: &str) -> Option<String> {
    let mut rest = text.trim_ascii();
    if !rest.starts_with(['{', '[']) || serde_json::from_str::<IgnoredAny>(rest).is_err() {
        return None;
    }
    let (mut html, mut depth, mut tokens) = (String::new(), 0, 0);
    let line = |html: &mut String, depth: usize| html.extend(["\n", &"  ".repeat(depth)]);
    while !rest.is_empty() {
        let (token, after) = rest.split_at(token_length(rest));
        rest = after.trim_ascii_start();
        match token {
            "{" | "[" if rest.starts_with(['}', ']']) => {
                html.push_str(if token == "{" { "{}" } else { "[]" });
                rest = rest[1..].trim_ascii_start();
            }
            "{" | "[" | "," => {
                depth += usize::from(token != ",");
                html.push_str(token);
                line(&mut html, depth);
            }
            "}" | "]" => {
                depth -= 1;
                line(&mut html, depth);
                html.push_str(token);
            }
            ":" => html.push_str(": "),
            _ => {
                let class = match token.starts_with('"') {
                    true if rest.starts_with(':') => "key",
                    true => "string",
                    false => "literal",
                };
                let _ = write!(html, "<span class=\"json-{class}\">");
                push_text(&mut html, token);
                html.push_str("</span>");
                tokens += 1;
            }
        }
        if depth > MAX_DEPTH
            || tokens > MAX_TOKENS
            || html.len() > MAX_GROWTH * text.len().max(1024)
        {
            return None;
        }
    }
    Some(html)
}

/// The length of the token at the start of the rest of a valid JSON text.
fn token_length(json: &str) -> usize {
    let is_punctuation = |byte: &u8| b"{}[],:".contains(byte);
    let bytes = json.as_bytes();
    if bytes.first().is_some_and(is_punctuation) {
        return 1;
    }
    if !json.starts_with('"') {
        let end = bytes.iter().position(|byte| is_punctuation(byte) || byte.is_ascii_whitespace());
        return end.unwrap_or(bytes.len());
    }
    let mut index = 1;
    while let Some(byte) = bytes.get(index).filter(|byte| **byte != b'"') {
        index += if *byte == b'\\' { 2 } else { 1 };
    }
    index + 1
}

/// Bytes in hexadecimal, separated by spaces.
pub(super) fn hex(bytes: &[u8]) -> String {
    let pairs: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    pairs.join(" ")
}

/// Lines of 16 bytes with their position and their printable ASCII characters. The result is plain text.
pub(super) fn hex_dump(bytes: &[u8]) -> String {
    let line = |(index, line): (usize, &[u8])| {
        let printable = |byte: &u8| {
            if (b' '..=b'~').contains(byte) { char::from(*byte) } else { '.' }
        };
        let text: String = line.iter().map(printable).collect();
        format!("{:06x}  {:47}  {text}", index * 16, hex(line))
    };
    bytes.chunks(16).enumerate().map(line).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a browser shows. Panics at any tag but the spans of this module.
    fn shown(html: &str) -> String {
        let mut text = html.replace("</span>", "");
        for class in ["json-key", "json-string", "json-literal", "control"] {
            text = text.replace(&format!("<span class=\"{class}\">"), "");
        }
        assert!(!text.contains(['<', '>', '"']), "{html}");
        let entities =
            [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&#x27;", "'"), ("&#x2f;", "/")];
        let text = entities.iter().fold(text, |text, (from, to)| text.replace(from, to));
        text.replace("&amp;", "&")
    }

    #[test]
    fn json_is_indented_with_its_numbers_and_keys_unchanged() {
        let json = r#" {"z":12345678901234567890123,"a":[1.10,1E400,{ }],"z":"\u0041\"<b>,"} "#;
        let expected = "{\n  \"z\": 12345678901234567890123,\n  \"a\": [\n    1.10,\n    1E400,\n    {}\n  ],\n  \
                        \"z\": \"\\u0041\\\"<b>,\"\n}";
        assert_eq!(shown(&text_html(json)), expected);
    }

    #[test]
    fn invalid_deep_and_long_json_is_shown_as_it_is() {
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        let long = format!("[{}1]", "1,".repeat(MAX_TOKENS));
        for text in ["{\"a\":1", "[1] x", "<script>", &deep, &long] {
            assert_eq!(shown(&text_html(text)), text);
        }
    }

    #[test]
    fn control_and_direction_characters_become_visible() {
        let text = "a\u{202e}\0b\r\n👩\u{200d}🔧";
        let expected = "a⟨U+202E⟩⟨U+0000⟩b⟨U+000D⟩\n👩\u{200d}🔧";
        assert_eq!(reveal(text), expected);
        assert_eq!(shown(&text_html(text)), expected);
    }

    #[test]
    fn a_hex_dump_shows_only_printable_ascii() {
        assert_eq!(hex_dump(b"a\0\xff"), format!("000000  {:47}  a..", "61 00 ff"));
    }

    #[test]
    fn mutated_json_changes_only_in_white_space() {
        let original: Vec<char> =
            r#"{"a":[1,-2.5e3,true,null,{},[]],"é\\":{"<i>":"\"x"}}"#.chars().collect();
        let alphabet: Vec<char> = "{}[],:\"\\ \n1e<&é\u{202e}".chars().collect();
        let mut seed = 1_u64;
        let mut below = |limit: usize| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) as usize % limit
        };
        let squeezed = |text: &str| text.split_whitespace().collect::<String>();
        for _ in 0..3_000 {
            let mut mutated = original.clone();
            for _ in 0..=below(3) {
                let at = below(mutated.len());
                match below(2) {
                    0 => mutated.insert(at, alphabet[below(alphabet.len())]),
                    _ => drop(mutated.remove(at)),
                }
            }
            let text: String = mutated.into_iter().collect();
            assert_eq!(squeezed(&shown(&text_html(&text))), squeezed(&reveal(&text)));
        }
    }
}

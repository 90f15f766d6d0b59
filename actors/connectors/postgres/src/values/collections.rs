//! The text of arrays and of `hstore`.

use odeon_connect::Value;
use odeon_connect::data::Text;

/// Passes each item of an array such as `{1,NULL,"a b"}` to `item`, and returns whether it has several dimensions.
pub(super) fn array(text: &Text, mut item: impl FnMut(Option<Text>) -> Option<()>) -> Option<bool> {
    // Bounds such as `[0:1]=` come first if the array does not start at 1.
    let mut rest = &text[text.find('{')?..];
    let (mut depth, mut is_nested) = (0usize, false);
    while let Some(first) = rest.bytes().next() {
        match first {
            b'{' => {
                depth += 1;
                is_nested |= depth > 1;
                rest = &rest[1..];
            }
            b'}' => {
                depth = depth.checked_sub(1)?;
                rest = &rest[1..];
            }
            b',' => rest = &rest[1..],
            b'"' => item(Some(quoted(&mut rest)?.into()))?,
            _ => {
                let plain;
                (plain, rest) = rest.split_at(rest.find([',', '}'])?);
                item((plain != "NULL").then(|| text.slice_ref(plain)))?;
            }
        }
    }
    (depth == 0).then_some(is_nested)
}

/// Reads entries such as `"a"=>"1", "b"=>NULL`.
pub(super) fn hstore(mut rest: &str) -> Option<Vec<(Value, Value)>> {
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let key = quoted(&mut rest)?;
        rest = rest.strip_prefix("=>")?;
        let value = match rest.strip_prefix("NULL") {
            Some(after) => {
                rest = after;
                None
            }
            None => Some(quoted(&mut rest)?),
        };
        entries.push((key.into(), value.into()));
        rest = rest.trim_start_matches([',', ' ']);
    }
    Some(entries)
}

/// Takes a string in double quotes, with backslash escapes, from the start of `rest`.
fn quoted(rest: &mut &str) -> Option<String> {
    let (mut characters, mut text) = (rest.strip_prefix('"')?.chars(), String::new());
    loop {
        match characters.next()? {
            '"' => break,
            '\\' => text.push(characters.next()?),
            other => text.push(other),
        }
    }
    *rest = characters.as_str();
    Some(text)
}

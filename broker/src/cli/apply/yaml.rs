//! Reads YAML into a tree with line numbers, and writes it. A scalar stays text, so `007` and `no` keep their spelling.

use std::collections::{BTreeMap, HashMap};

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};
use serde_json::Value;

use crate::cli::printable::printable;
use crate::cli::suggestion::closest;

const MAX_DEPTH: usize = 16;
/// The limits of a tree, with the copies for its anchors and aliases.
const MAX_NODES: usize = 1_000_000;
const MAX_TEXT_BYTES: usize = 64 << 20;
/// The keys that are written first, in this order.
const ORDER: &str = "connector.class topics users acls quotas schemas partitions replication_factor principal allow \
    deny resource user default_user client_id default_client_id ip default_ip password name subject version id type \
    state";

#[derive(Debug)]
pub(super) struct Error {
    pub(super) line: usize,
    pub(super) message: String,
}

pub(super) type Result<T> = std::result::Result<T, Error>;

#[derive(Clone)]
pub(super) struct Node {
    /// For a value in a mapping, the line of its key.
    line: usize,
    content: Content,
}

#[derive(Clone)]
enum Content {
    Null,
    Text(String),
    List(Vec<Node>),
    Map(BTreeMap<String, Node>),
}

impl Node {
    pub(super) fn error(&self, message: impl ToString) -> Error {
        Error { line: self.line, message: message.to_string() }
    }

    pub(super) fn text(&self) -> Result<&str> {
        match &self.content {
            Content::Text(text) => Ok(text),
            Content::Null => Err(self.error("the value is missing; write \"\" for empty text")),
            _ => {
                Err(self.error("expected one value; put it in quotes if it has brackets or braces"))
            }
        }
    }

    pub(super) fn parse<T, E: ToString>(
        &self,
        parse: impl FnOnce(&str) -> std::result::Result<T, E>,
    ) -> Result<T> {
        parse(self.text()?).map_err(|error| self.error(error))
    }

    pub(super) fn list(&self) -> Result<&[Node]> {
        match &self.content {
            Content::List(items) => Ok(items),
            _ => Err(self.error("expected a list; an empty one is []")),
        }
    }

    /// The items of a list that is not empty, or a single value.
    pub(super) fn one_or_more(&self) -> Result<&[Node]> {
        match self.list() {
            Ok([]) => Err(self.error("the list is empty")),
            Ok(items) => Ok(items),
            Err(_) => Ok(std::slice::from_ref(self)),
        }
    }

    pub(super) fn map(&self) -> Result<&BTreeMap<String, Node>> {
        match &self.content {
            Content::Map(entries) => Ok(entries),
            _ => Err(self.error("expected a mapping of `NAME: ...`; an empty one is {}")),
        }
    }

    /// Checks that this is nothing, or a mapping with only these keys.
    pub(super) fn check_keys(&self, known: &[&str]) -> Result<()> {
        if matches!(self.content, Content::Null) {
            return Ok(());
        }
        let Some((key, node)) = self.map()?.iter().find(|(key, _)| !known.contains(&key.as_str()))
        else {
            return Ok(());
        };
        // In `{password:text}`, the key includes the value.
        let key = key.split_inclusive([':', '=', ' ']).next().unwrap_or_default();
        Err(node.error(match closest(key, known) {
            Some(similar) => format!("unknown key `{key}`; did you mean `{similar}`?"),
            None => format!("unknown key `{key:.100}`; expected one of {}", known.join(", ")),
        }))
    }

    pub(super) fn get(&self, key: &str) -> Option<&Node> {
        self.map().ok()?.get(key)
    }

    pub(super) fn optional<'a, T>(
        &'a self,
        key: &str,
        read: impl FnOnce(&'a Node) -> Result<T>,
    ) -> Result<Option<T>> {
        self.get(key).map(read).transpose()
    }

    pub(super) fn required(&self, key: &str) -> Result<&Node> {
        self.get(key).ok_or_else(|| self.error(format!("the key `{key}` is missing")))
    }
}

/// How much of the limits a tree has used.
#[derive(Default)]
struct Budget {
    nodes: usize,
    bytes: usize,
}

impl Budget {
    fn count(&mut self, line: usize, depth: usize, bytes: usize) -> Result<()> {
        self.nodes += 1;
        self.bytes += bytes;
        let message = if depth > MAX_DEPTH {
            format!("the file is nested more than {MAX_DEPTH} levels deep")
        } else if self.nodes > MAX_NODES || self.bytes > MAX_TEXT_BYTES {
            format!(
                "with its aliases expanded, the file exceeds {MAX_NODES} values or {MAX_TEXT_BYTES} bytes"
            )
        } else {
            return Ok(());
        };
        Err(Error { line, message })
    }

    fn count_copy(&mut self, line: usize, depth: usize, node: &Node) -> Result<()> {
        self.count(
            line,
            depth,
            if let Content::Text(text) = &node.content { text.len() } else { 0 },
        )?;
        match &node.content {
            Content::List(items) => {
                items.iter().try_for_each(|item| self.count_copy(line, depth + 1, item))
            }
            Content::Map(entries) => entries.iter().try_for_each(|(key, value)| {
                self.bytes += key.len();
                self.count_copy(line, depth + 1, value)
            }),
            Content::Null | Content::Text(_) => Ok(()),
        }
    }
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchors: HashMap<usize, Node>,
    budget: Budget,
}

pub(super) fn parse(text: &str) -> Result<Node> {
    if let Some(index) = text.lines().position(|line| line.starts_with("```")) {
        let message = "this is a Markdown code fence; keep only the text inside it".to_owned();
        return Err(Error { line: index + 1, message });
    }
    let mut reader = Reader {
        parser: Parser::new_from_str(text),
        anchors: HashMap::new(),
        budget: Budget::default(),
    };
    let mut root = None;
    while let Some(node) = reader.node(0).map_err(|error| with_invisible_cause(error, text))? {
        match (&node.content, &root) {
            (Content::Null, _) => {}
            (_, None) => root = Some(node),
            (_, Some(_)) => {
                return Err(node.error("a second document starts here; a file has only one"));
            }
        }
    }
    root.ok_or_else(|| Error { line: 1, message: "the file is empty".to_owned() })
}

/// Text from a web page can have no-break spaces, which look right but do not separate or indent.
fn with_invisible_cause(mut error: Error, text: &str) -> Error {
    if let Some(index) = text.lines().take(error.line).position(|line| line.contains('\u{a0}')) {
        error.message += &format!("; line {} has a no-break space (U+00A0)", index + 1);
    }
    error
}

impl<'a> Reader<'a> {
    fn event(&mut self) -> Result<(Event<'a>, usize)> {
        loop {
            match self.parser.next_event() {
                Some(Ok((
                    Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd,
                    _,
                ))) => {}
                Some(Ok((event, span))) => return Ok((event, span.start.line())),
                Some(Err(error)) => {
                    let message = format!("invalid YAML: {}", error.info());
                    return Err(Error { line: error.marker().line(), message });
                }
                None => return Ok((Event::StreamEnd, 0)),
            }
        }
    }

    /// The next value, or `None` at the end of a list, a mapping or the file.
    fn node(&mut self, depth: usize) -> Result<Option<Node>> {
        let (event, line) = self.event()?;
        let error = |message: &str| Error { line, message: message.to_owned() };
        self.budget.count(
            line,
            depth,
            if let Event::Scalar(text, ..) = &event { text.len() } else { 0 },
        )?;
        let (content, anchor) = match event {
            Event::Scalar(.., Some(_))
            | Event::SequenceStart(_, Some(_))
            | Event::MappingStart(_, Some(_)) => {
                return Err(error(
                    "tags are not supported; put text that starts with `!` in quotes",
                ));
            }
            Event::Scalar(text, ScalarStyle::Plain, anchor, _)
                if ["", "~", "null", "Null", "NULL"].contains(&&*text) =>
            {
                (Content::Null, anchor)
            }
            Event::Scalar(text, _, anchor, _) => (Content::Text(text.into_owned()), anchor),
            Event::SequenceStart(anchor, _) => {
                let items = std::iter::from_fn(|| self.node(depth + 1).transpose());
                (Content::List(items.collect::<Result<_>>()?), anchor)
            }
            Event::MappingStart(anchor, _) => (Content::Map(self.mapping(depth + 1)?), anchor),
            Event::Alias(anchor) => {
                let node = self
                    .anchors
                    .get(&anchor)
                    .ok_or_else(|| error("the alias is inside its own anchor"))?;
                self.budget.count_copy(line, depth, node)?;
                (node.content.clone(), 0)
            }
            _ => return Ok(None),
        };
        let node = Node { line, content };
        if anchor != 0 {
            self.budget.count_copy(line, depth, &node)?;
            self.anchors.insert(anchor, node.clone());
        }
        Ok(Some(node))
    }

    fn mapping(&mut self, depth: usize) -> Result<BTreeMap<String, Node>> {
        let mut entries = BTreeMap::new();
        while let Some(key) = self.node(depth)? {
            let name = key.text().ok().filter(|name| !name.is_empty());
            let name = name.ok_or_else(|| key.error("a key must be text that is not empty"))?;
            let content = self.node(depth)?.map_or(Content::Null, |value| value.content);
            if let Some(first) = entries.insert(name.to_owned(), Node { line: key.line, content }) {
                return Err(key.error(format!(
                    "duplicate key `{name}`, which is also on line {}",
                    first.line
                )));
            }
        }
        if let Some(merged) = entries.remove("<<") {
            for defaults in merged.one_or_more()? {
                for (key, value) in defaults.map()? {
                    entries.entry(key.clone()).or_insert_with(|| value.clone());
                }
            }
        }
        Ok(entries)
    }
}

pub(super) fn write(document: &Value) -> String {
    block(document).join("\n") + "\n"
}

/// The lines of an object, or of an array of objects.
fn block(value: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    for item in value.as_array().into_iter().flatten() {
        let starts = std::iter::once("- ").chain(std::iter::repeat("  "));
        lines.extend(starts.zip(block(item)).map(|(start, line)| indented(start, &line)));
    }
    let mut entries: Vec<_> = value.as_object().into_iter().flatten().collect();
    entries
        .sort_by_cached_key(|(key, _)| ORDER.split(' ').take_while(|first| first != key).count());
    for (key, value) in entries {
        let (rest, below) = match value {
            Value::Object(entries) if !entries.is_empty() => (String::new(), block(value)),
            Value::Array(items) if items.iter().any(Value::is_object) => {
                (String::new(), block(value))
            }
            Value::String(text) if fits_literal_block(text) => {
                (" |".to_owned(), text.lines().map(str::to_owned).collect())
            }
            _ => (format!(" {}", inline(value)), Vec::new()),
        };
        lines.push(format!("{}:{rest}", scalar(key)));
        lines.extend(below.iter().map(|line| indented("  ", line)));
    }
    lines
}

fn indented(start: &str, line: &str) -> String {
    if line.is_empty() { String::new() } else { format!("{start}{line}") }
}

fn is_visible(text: &str) -> bool {
    !text.contains(|one: char| one.is_control() || "\u{2028}\u{2029}\u{feff}".contains(one))
        && printable(text) == text
}

fn fits_literal_block(text: &str) -> bool {
    text.strip_suffix('\n').is_some_and(|body| {
        !body.is_empty() && body.trim() == body && body.split('\n').all(is_visible)
    })
}

fn inline(value: &Value) -> String {
    match value {
        Value::String(text) => scalar(text),
        Value::Array(items) => {
            format!("[{}]", items.iter().map(inline).collect::<Vec<_>>().join(", "))
        }
        other => other.to_string(),
    }
}

/// Quotes the text unless other tools, which give scalars a type, would also keep its spelling.
fn scalar(text: &str) -> String {
    let is_word = text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.chars().all(|one| one.is_ascii_alphanumeric() || "._-/:".contains(one))
        && !text.ends_with(':')
        && !["null", "true", "false", "yes", "no", "on", "off", "y", "n"]
            .contains(&&*text.to_ascii_lowercase());
    if is_word || text.parse::<i32>().is_ok_and(|number| number.to_string() == text) {
        return text.to_owned();
    }
    if is_visible(text) {
        return format!("'{}'", text.replace('\'', "''"));
    }
    let escape = |one: char| match one {
        '"' | '\\' | '\n' | '\r' | '\t' => one.escape_default().to_string(),
        _ if is_visible(&one.to_string()) => one.to_string(),
        _ => format!("\\U{:08x}", u32::from(one)),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}

#[cfg(test)]
mod tests {
    use odeon_kernel::Rng;
    use serde_json::json;

    use super::*;

    #[test]
    fn written_text_is_read_back_unchanged() {
        let pieces: Vec<_> = "a,null,007,-,: ,:, #, ,\n,\n,\r,\t,',\",\\,{,*,é,\u{85},\u{202e},~"
            .split(',')
            .collect();
        let rng = Rng::from_seed(1);
        for _ in 0..2_000 {
            let text: String = (0..=rng.below(6))
                .map(|_| pieces[rng.below(pieces.len() as u64) as usize])
                .collect();
            let written = write(&json!({"list": [{text.clone(): text}]}));
            let root = parse(&written).unwrap();
            let item = &root.required("list").unwrap().list().unwrap()[0];
            assert_eq!(item.required(&text).unwrap().text().unwrap(), text, "{written}");
        }
    }

    #[test]
    fn aliases_cannot_exceed_the_limits() {
        let wide = format!("a: &a {}\nb: [{}]", "x".repeat(1 << 16), "*a,".repeat(1 << 10));
        let deep = "a: &a [[[[[[[[[x]]]]]]]]]\nb: [[[[[[[[[*a]]]]]]]]]";
        for (text, expected) in
            [(&*wide, "aliases expanded"), (deep, "16 levels"), ("\na: &a [*a]", "own anchor")]
        {
            let error = parse(text).err().unwrap();
            assert!(error.line == 2 && error.message.contains(expected), "{error:?}");
        }
    }
}

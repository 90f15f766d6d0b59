//! Builds a schema's nodes from its text. As in Java, the text may have comments, and may use a name before it
//! defines it.

use std::collections::{HashMap, HashSet};

use super::{
    Field, Fields, Kind, Names, Node, NodeId, Schema, deeper, ensure, in_field, quoted, split_name,
};
use crate::ordered::{Json, Object};
use crate::{Error, Import, MAX_STEPS};

const TYPE_ATTRIBUTES: [&str; 10] =
    ["type", "name", "namespace", "doc", "aliases", "fields", "items", "values", "symbols", "size"];
const FIELD_ATTRIBUTES: [&str; 6] = ["type", "name", "doc", "aliases", "default", "order"];

/// Every full name repeats its namespace, so the text's size does not bound their total size.
const MAX_NAMES_BYTES: usize = 16 << 20;

impl Schema {
    /// Parses an Avro schema, as [`crate::Schema::parse`] does.
    ///
    /// # Errors
    /// If the schema is invalid or exceeds a limit.
    pub fn parse(text: &str, imports: &[Import<'_>], strict: bool) -> Result<Self, Error> {
        let mut parser = Parser::default();
        // Several references may name types of one schema.
        let mut seen = HashSet::new();
        for import in imports.iter().filter(|import| seen.insert(import.text)) {
            let parsed = parser.document(import.text);
            parsed.map_err(|error| Error(format!("reference {}: {error}", quoted(import.name))))?;
        }
        let imported = parser.nodes.len();
        parser.strict = strict;
        let root = parser.document(text)?;
        let schema = Self { nodes: parser.nodes, root, imported };
        schema.validate(strict)?;
        Ok(schema)
    }
}

#[derive(Default)]
struct Parser {
    /// A node with a name and the type null is used, but not defined yet.
    nodes: Vec<Node>,
    named: HashMap<String, NodeId>,
    /// The records whose fields are being parsed.
    open: Vec<NodeId>,
    names_bytes: usize,
    strict: bool,
}

impl Parser {
    fn document(&mut self, text: &str) -> Result<NodeId, Error> {
        let mut json = Json::parse(&without_comments(text))?;
        respell_numbers(&mut json);
        self.node(&json, "", 0)
    }

    fn add(&mut self, node: Node) -> NodeId {
        self.nodes.push(node);
        NodeId(self.nodes.len() - 1)
    }

    fn node(&mut self, json: &Json, space: &str, depth: usize) -> Result<NodeId, Error> {
        ensure(
            self.nodes.len() < MAX_STEPS,
            format_args!("the schema has more than {MAX_STEPS} types"),
        )?;
        let kind = match json {
            Json::String(name) => match Kind::primitive(name) {
                Some(kind) => kind,
                None => return self.reference(name, space),
            },
            Json::Array(branches) => {
                let is_flat = branches.iter().all(|branch| branch.as_array().is_none());
                ensure(is_flat, format_args!("a union contains a union"))?;
                let branches = branches.iter().map(|branch| self.node(branch, space, depth));
                Kind::Union(branches.collect::<Result<_, _>>()?)
            }
            _ => match text(json, "type")? {
                "array" => Kind::Array(self.node(member(json, "items")?, space, deeper(depth)?)?),
                "map" => Kind::Map(self.node(member(json, "values")?, space, deeper(depth)?)?),
                "record" | "error" | "enum" | "fixed" => {
                    return self.definition(json, space, depth);
                }
                other => match Kind::primitive(other) {
                    Some(kind) => kind,
                    // Java accepted a name here before version 1.12.
                    None if !self.strict => return self.reference(other, space),
                    None => {
                        return Err(Error(format!("{} is not one of Avro's types", quoted(other))));
                    }
                },
            },
        };
        let properties = properties(json, &TYPE_ATTRIBUTES);
        Ok(self.add(Node { kind, properties, ..Node::default() }))
    }

    fn full_name(&mut self, name: &str, space: &str) -> Result<String, Error> {
        let (space, name) = name.rsplit_once('.').unwrap_or((space, name));
        self.names_bytes += space.len() + name.len();
        ensure(!name.is_empty(), format_args!("a type has an empty name"))?;
        let fits = self.names_bytes <= MAX_NAMES_BYTES;
        ensure(
            fits,
            format_args!("the full names have more than {MAX_NAMES_BYTES} bytes together"),
        )?;
        Ok(if space.is_empty() { name.to_owned() } else { format!("{space}.{name}") })
    }

    /// Finds a name in the enclosing namespace or in the null namespace, or else reserves a node for it.
    fn reference(&mut self, written: &str, space: &str) -> Result<NodeId, Error> {
        let name = self.full_name(written, space)?;
        // From another namespace, Java 1.12 does not find an enclosing record in the null namespace.
        let unqualified =
            self.named.get(written).filter(|id| !(self.strict && self.open.contains(id)));
        if let Some(id) = self.named.get(&name).or(unqualified) {
            return Ok(*id);
        }
        self.named.insert(name.clone(), NodeId(self.nodes.len()));
        Ok(self.add(Node { name, ..Node::default() }))
    }

    fn definition(&mut self, json: &Json, space: &str, depth: usize) -> Result<NodeId, Error> {
        let space = json.get("namespace").and_then(Json::as_str).unwrap_or(space);
        let name = self.full_name(text(json, "name")?, space)?;
        ensure(Kind::primitive(&name).is_none(), format_args!("a type cannot be named {name}"))?;
        let (space, keyword) = (split_name(&name).0, text(json, "type")?);
        let mut properties = properties(json, &TYPE_ATTRIBUTES);
        let kind = match keyword {
            "enum" => {
                properties.shift_remove("default");
                enumeration(json)?
            }
            "fixed" => {
                let size =
                    member(json, "size")?.as_number::<i32>().and_then(|size| size.try_into().ok());
                Kind::Fixed(
                    size.ok_or_else(|| Error(format!("{} has an invalid size", quoted(&name))))?,
                )
            }
            _ => Kind::Record(Fields::default()),
        };
        let aliases = names(json, "aliases")?;
        let aliases = aliases.iter().map(|alias| self.full_name(alias, space));
        let aliases = aliases.collect::<Result<_, _>>()?;
        let id = self.reference(&name, "")?;
        let node = &mut self.nodes[id.0];
        match (&node.kind, &kind, node.properties == properties) {
            (Kind::Null, ..) => {}
            (Kind::Enum(old, _), Kind::Enum(new, _), true) if old.iter().eq(new) => return Ok(id),
            (Kind::Fixed(old), Kind::Fixed(new), true) if old == new => return Ok(id),
            _ => {
                return Err(Error(format!("the type {} is defined twice", quoted(&name))));
            }
        }
        let (doc, is_error) = (optional_text(json, "doc"), keyword == "error");
        *node = Node { kind, name: name.clone(), doc, properties, aliases, is_error };
        if matches!(node.kind, Kind::Record(_)) {
            self.open.push(id);
            self.nodes[id.0].kind = Kind::Record(self.fields(json, space, deeper(depth)?)?);
            self.open.pop();
        }
        Ok(id)
    }

    fn fields(&mut self, record: &Json, space: &str, depth: usize) -> Result<Fields, Error> {
        let mut fields = Fields::default();
        for json in list(record, "fields")? {
            let name = text(json, "name")?;
            let field = self.field(json, space, depth).map_err(in_field(name))?;
            let is_new = fields.insert(name.to_owned(), field).is_none();
            ensure(is_new, format_args!("the field {} is defined twice", quoted(name)))?;
        }
        Ok(fields)
    }

    fn field(&mut self, json: &Json, space: &str, depth: usize) -> Result<Field, Error> {
        let node = self.node(member(json, "type")?, space, depth)?;
        let order =
            json.get("order").map_or(Ok("ascending"), |_| text(json, "order"))?.to_lowercase();
        let is_known = ["ascending", "descending", "ignore"].contains(&&*order);
        ensure(is_known, format_args!("the order must be ascending, descending or ignore"))?;
        let default = match (json.get("default"), &self.nodes[node.0].kind) {
            (Some(Json::String(text)), Kind::Float | Kind::Double) => Some(double(
                text.trim().parse().map_err(|_| Error::new("the default is not a number"))?,
            )),
            (default, _) => default.cloned(),
        };
        Ok(Field {
            node,
            doc: optional_text(json, "doc"),
            default,
            aliases: names(json, "aliases")?,
            order: Some(order).filter(|order| order != "ascending"),
            properties: properties(json, &FIELD_ATTRIBUTES),
        })
    }
}

fn enumeration(json: &Json) -> Result<Kind, Error> {
    let (symbols, default) = (names(json, "symbols")?, optional_text(json, "default"));
    ensure(
        symbols.len() == list(json, "symbols")?.len(),
        format_args!("an enum has a symbol twice"),
    )?;
    let is_symbol = default.as_ref().is_none_or(|default| symbols.contains(default));
    ensure(is_symbol, format_args!("the default of an enum is not one of its symbols"))?;
    Ok(Kind::Enum(symbols, default))
}

fn member<'a>(json: &'a Json, key: &str) -> Result<&'a Json, Error> {
    json.get(key).ok_or_else(|| Error(format!("{key:?} is missing in {:.80}", json.to_string())))
}

fn text<'a>(json: &'a Json, key: &str) -> Result<&'a str, Error> {
    member(json, key)?.as_str().ok_or_else(|| Error(format!("{key:?} must be a string")))
}

fn list<'a>(json: &'a Json, key: &str) -> Result<&'a [Json], Error> {
    member(json, key)?.as_array().ok_or_else(|| Error(format!("{key:?} must be an array")))
}

fn optional_text(json: &Json, key: &str) -> Option<String> {
    json.get(key)?.as_str().map(str::to_owned)
}

fn names(json: &Json, key: &str) -> Result<Names, Error> {
    let items = if json.get(key).is_some() { list(json, key)? } else { &[] };
    let names: Option<_> = items.iter().map(|item| item.as_str().map(str::to_owned)).collect();
    names.ok_or_else(|| Error(format!("{key:?} must contain only strings")))
}

fn properties(json: &Json, reserved: &[&str]) -> Object {
    let members = json.as_object().into_iter().flatten();
    let others = members.filter(|(key, _)| !reserved.contains(&key.as_str()));
    others.map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn without_comments(mut text: &str) -> String {
    let mut clean = String::with_capacity(text.len());
    let (mut in_string, mut escaped) = (false, false);
    while let Some(next) = text.chars().next() {
        if !in_string && text.starts_with("//") {
            text = text.trim_start_matches(|next| next != '\n' && next != '\r');
        } else if !in_string && text.starts_with("/*") {
            let Some((_, rest)) = text[2..].split_once("*/") else {
                break;
            };
            clean.push(' ');
            text = rest;
        } else {
            in_string ^= next == '"' && !escaped;
            escaped = next == '\\' && !escaped;
            clean.push(next);
            text = &text[next.len_utf8()..];
        }
    }
    clean + text
}

/// Spells numbers as Java prints them after reading them.
fn respell_numbers(json: &mut Json) {
    match json {
        Json::Array(items) => items.iter_mut().for_each(respell_numbers),
        Json::Object(members) => members.values_mut().for_each(respell_numbers),
        Json::Number(digits) if digits == "-0" => *digits = "0".to_owned(),
        Json::Number(digits) if digits.contains(['.', 'e', 'E']) => {
            if let Ok(number) = digits.parse() {
                *json = double(number);
            }
        }
        _ => {}
    }
}

/// Java: `Double.toString`. A number that JSON cannot hold is a string.
pub(super) fn double(number: f64) -> Json {
    if !number.is_finite() {
        return Json::String(number.to_string().replace("inf", "Infinity"));
    } else if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        return Json::Number(format!("{number:?}"));
    }
    let text = format!("{number:E}");
    Json::Number(if text.contains('.') { text } else { format!("{number:.1E}") })
}

//! Prints a schema with its attributes in Java's order. A named type is defined where it first appears.

use super::{Field, Kind, NodeId, Schema, split_name};
use crate::ordered::{Json, Object};

impl Schema {
    /// The text that a registry stores, which has only the names of referenced types.
    pub fn text(&self) -> String {
        self.print(self.imported, false)
    }

    /// The text with the definitions of referenced types, for `format=resolved` and for other Avro libraries.
    pub fn resolved(&self) -> String {
        self.print(0, false)
    }

    pub(crate) fn normalized(&self) -> String {
        self.print(self.imported, true)
    }

    pub(crate) fn identity(&self) -> String {
        self.print(0, true)
    }

    fn print(&self, known: usize, sorts: bool) -> String {
        let defined = (0..self.nodes.len()).map(|at| at < known).collect();
        Printer { schema: self, defined, sorts }.node(self.root, "").to_string()
    }
}

struct Printer<'a> {
    schema: &'a Schema,
    defined: Vec<bool>,
    /// Whether properties and aliases are sorted.
    sorts: bool,
}

impl Printer<'_> {
    fn node(&mut self, id: NodeId, outer: &str) -> Json {
        let node = &self.schema[id];
        let (space, name) = split_name(&node.name);
        let keyword = if node.is_error { "error" } else { node.kind.keyword() };
        let mut out = Object::default();
        set(&mut out, "type", Some(keyword));
        if !name.is_empty() {
            if std::mem::replace(&mut self.defined[id.0], true) {
                return relative(&node.name, outer).into();
            }
            set(&mut out, "name", Some(name));
            set(&mut out, "namespace", (space != outer).then_some(space));
            set(&mut out, "doc", node.doc.as_deref());
        }
        match &node.kind {
            Kind::Union(branches) => {
                return Json::Array(branches.iter().map(|id| self.node(*id, outer)).collect());
            }
            Kind::Array(items) => set(&mut out, "items", Some(self.node(*items, outer))),
            Kind::Map(values) => set(&mut out, "values", Some(self.node(*values, outer))),
            Kind::Fixed(size) => set(&mut out, "size", Some(Json::Number(size.to_string()))),
            Kind::Enum(symbols, default) => {
                set(
                    &mut out,
                    "symbols",
                    Some(Json::Array(symbols.iter().cloned().map(Json::String).collect())),
                );
                set(&mut out, "default", default.as_deref());
            }
            Kind::Record(fields) => {
                let fields = fields.iter().map(|(name, field)| self.field(name, field, space));
                set(&mut out, "fields", Some(Json::Array(fields.collect())));
            }
            _ if node.properties.is_empty() => return keyword.into(),
            _ => {}
        }
        out.extend(self.properties(&node.properties));
        let aliases = node.aliases.iter().map(|alias| relative(alias, space));
        set(&mut out, "aliases", self.aliases(aliases.collect()));
        Json::Object(out)
    }

    fn field(&mut self, name: &str, field: &Field, space: &str) -> Json {
        let mut out = Object::default();
        set(&mut out, "name", Some(name));
        set(&mut out, "type", Some(self.node(field.node, space)));
        set(&mut out, "doc", field.doc.as_deref());
        let mut default = field.default.clone();
        default.iter_mut().filter(|_| self.sorts).for_each(Json::sort_keys);
        set(&mut out, "default", default);
        set(&mut out, "order", field.order.as_deref());
        set(&mut out, "aliases", self.aliases(field.aliases.iter().map(String::as_str).collect()));
        out.extend(self.properties(&field.properties));
        Json::Object(out)
    }

    fn properties(&self, properties: &Object) -> Object {
        let mut properties = properties.clone();
        if self.sorts {
            properties.sort_keys();
            properties.values_mut().for_each(Json::sort_keys);
        }
        properties
    }

    fn aliases(&self, mut aliases: Vec<&str>) -> Option<Json> {
        if self.sorts {
            aliases.sort_unstable();
        }
        (!aliases.is_empty()).then(|| Json::Array(aliases.into_iter().map(Json::from).collect()))
    }
}

fn set(object: &mut Object, key: &str, value: Option<impl Into<Json>>) {
    object.extend(value.map(|value| (key.to_owned(), value.into())));
}

/// Leaves out the enclosing namespace, unless the rest would be a keyword.
fn relative<'a>(full: &'a str, outer: &str) -> &'a str {
    let (space, name) = split_name(full);
    let is_keyword = Kind::primitive(name).is_some()
        || ["record", "enum", "fixed", "array", "map", "union"].contains(&name);
    if space == outer && !is_keyword { name } else { full }
}

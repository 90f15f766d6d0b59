//! Avro schemas and records.
//!
//! A schema's text equals that of Java's `Schema.toString()`, and compatibility follows Java's `SchemaCompatibility`,
//! because registries identify and compare schemas with those. A schema is a graph of [`Node`]s, which has a cycle if
//! a record contains itself.

pub mod binary;
mod compatibility;
mod decimal;
mod decode;
mod encode;
mod parser;
mod printer;
#[cfg(test)]
mod tests;
mod validation;

use std::hash::RandomState;
use std::ops::Index;

use indexmap::{IndexMap, IndexSet};

pub use self::compatibility::can_read;
use crate::ordered::{Json, Object};
use crate::{Error, MAX_DEPTH};

/// A parsed Avro schema. Index it with a [`NodeId`] to get one of its types.
#[derive(Debug)]
pub struct Schema {
    nodes: Vec<Node>,
    root: NodeId,
    /// The nodes before this position come from references.
    imported: usize,
}

/// The position of a type in its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct NodeId(usize);

/// Distinct names, in order.
pub type Names = IndexSet<String, RandomState>;

/// The fields of a record by name, in order.
pub type Fields = IndexMap<String, Field, RandomState>;

/// A type with its attributes.
#[derive(Debug, Default)]
pub struct Node {
    /// The type.
    pub kind: Kind,
    /// The full name of a record, enum or fixed type. Other types have an empty name.
    pub name: String,
    /// The description of a named type.
    pub doc: Option<String>,
    /// Further attributes, such as `logicalType`.
    pub properties: Object,
    /// Full names.
    aliases: Names,
    /// Whether a record was declared with the type `error`.
    is_error: bool,
}

/// An Avro type.
#[derive(Debug, Default)]
pub enum Kind {
    /// No value.
    #[default]
    Null,
    /// True or false.
    Boolean,
    /// A 32-bit integer.
    Int,
    /// A 64-bit integer.
    Long,
    /// A 32-bit floating-point number.
    Float,
    /// A 64-bit floating-point number.
    Double,
    /// A sequence of bytes.
    Bytes,
    /// Unicode text.
    String,
    /// An array, with the type of its items.
    Array(NodeId),
    /// A map with string keys, with the type of its values.
    Map(NodeId),
    /// A union, with its branches. No branch is a union.
    Union(Vec<NodeId>),
    /// A record.
    Record(Fields),
    /// An enum, with its symbols and the symbol that replaces an unknown one.
    Enum(Names, Option<String>),
    /// This number of bytes.
    Fixed(usize),
}

/// A field of a record.
#[derive(Debug)]
pub struct Field {
    /// The type.
    pub node: NodeId,
    /// The description.
    pub doc: Option<String>,
    /// The value for a record that lacks the field. It may be invalid, unless the schema was parsed strictly.
    pub default: Option<Json>,
    /// Earlier names.
    pub aliases: Names,
    /// The sort order, unless it is ascending.
    order: Option<String>,
    properties: Object,
}

impl Kind {
    /// The type's keyword in a schema.
    pub fn keyword(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(_) => "record",
            Self::Enum(..) => "enum",
            Self::Fixed(_) => "fixed",
        }
    }

    fn primitive(keyword: &str) -> Option<Self> {
        use Kind::{Boolean, Bytes, Double, Float, Int, Long, Null, String};
        let all = [Null, Boolean, Int, Long, Float, Double, Bytes, String];
        all.into_iter().find(|kind| kind.keyword() == keyword)
    }
}

impl Node {
    /// The full name or else the keyword, which identifies a branch of a union.
    pub fn label(&self) -> &str {
        if self.name.is_empty() { self.kind.keyword() } else { &self.name }
    }

    /// The value of a property, if it is a string.
    pub fn property(&self, name: &str) -> Option<&str> {
        self.properties.get(name)?.as_str()
    }

    /// The scale, if the type is a decimal.
    pub fn scale(&self) -> Option<i32> {
        if !matches!(self.kind, Kind::Bytes | Kind::Fixed(_))
            || self.property("logicalType")? != "decimal"
        {
            return None;
        }
        self.properties.get("scale").map_or(Some(0), Json::as_number)
    }

    /// The depth of the parts of a value at `depth`. A union is not a level of its own.
    ///
    /// # Errors
    /// If that exceeds [`MAX_DEPTH`].
    pub fn descend(&self, depth: usize) -> Result<usize, Error> {
        match self.kind {
            Kind::Array(_) | Kind::Map(_) | Kind::Record(_) => deeper(depth),
            _ => Ok(depth),
        }
    }
}

impl Schema {
    /// The type of a whole record.
    pub fn root(&self) -> NodeId {
        self.root
    }

    /// Whether records are plain bytes, which Confluent's serializers write without a length.
    pub fn is_raw(&self) -> bool {
        matches!(self[self.root].kind, Kind::Bytes)
    }

    /// The position of the only branch of a union that is not null.
    pub fn only_branch(&self, branches: &[NodeId]) -> Option<usize> {
        let mut others =
            (0..branches.len()).filter(|&at| !matches!(self[branches[at]].kind, Kind::Null));
        others.next().filter(|_| others.next().is_none())
    }

    pub(crate) fn name(&self) -> Option<String> {
        Some(self[self.root].name.clone()).filter(|name| !name.is_empty())
    }
}

impl Index<NodeId> for Schema {
    type Output = Node;

    fn index(&self, id: NodeId) -> &Node {
        &self.nodes[id.0]
    }
}

/// Splits a full name into its namespace, which may be empty, and its simple name.
pub fn split_name(name: &str) -> (&str, &str) {
    name.rsplit_once('.').unwrap_or(("", name))
}

fn deeper(depth: usize) -> Result<usize, Error> {
    ensure(depth < MAX_DEPTH, format_args!("more than {MAX_DEPTH} levels are nested"))?;
    Ok(depth + 1)
}

fn ensure(condition: bool, problem: std::fmt::Arguments<'_>) -> Result<(), Error> {
    if condition { Ok(()) } else { Err(Error::new(problem)) }
}

/// Quotes the start of a name for a message, with control characters escaped.
fn quoted(name: &str) -> impl std::fmt::Display {
    struct Quoted<'a>(&'a str);
    impl std::fmt::Display for Quoted<'_> {
        fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            write!(out, "{:?}", format!("{:.120}", self.0))
        }
    }
    Quoted(name)
}

fn in_field(name: &str) -> impl Fn(Error) -> Error {
    move |error| Error(format!("field {}: {error}", quoted(name)))
}

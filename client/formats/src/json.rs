//! JSON Schema: the stored text and compatibility. Records are not validated against their schema.

mod compatibility;
mod keywords;
mod links;
#[cfg(test)]
mod tests;

pub use links::Links;

use crate::ordered::Json;
use crate::{Error, Import};

/// A JSON Schema with the documents that it refers to.
#[derive(Debug)]
pub struct Schema {
    root: Json,
    imports: Vec<(String, Json)>,
}

impl Schema {
    pub(crate) fn parse(text: &str, imports: &[Import<'_>], strict: bool) -> Result<Self, Error> {
        let imports =
            imports.iter().map(|import| Ok((import.name.to_owned(), Json::parse(import.text)?)));
        let schema =
            Self { root: Json::parse(text)?, imports: imports.collect::<Result<_, Error>>()? };
        if strict {
            schema.links()?;
        }
        Ok(schema)
    }

    /// The document.
    pub fn root(&self) -> &Json {
        &self.root
    }

    /// Validates the keywords and resolves every `$ref`.
    ///
    /// # Errors
    /// If a keyword has an invalid value, or a `$ref` has no target.
    pub fn links(&self) -> Result<Links<'_>, Error> {
        links::resolve(self)
    }

    pub(crate) fn text(&self) -> String {
        self.root.to_string()
    }

    pub(crate) fn normalized(&self) -> String {
        let mut root = self.root.clone();
        root.sort_keys();
        root.to_string()
    }

    pub(crate) fn identity(&self) -> String {
        self.normalized()
    }

    pub(crate) fn name(&self) -> Option<String> {
        self.root.get("title")?.as_str().map(str::to_owned)
    }

    pub(crate) fn incompatibilities(&self, writer: &Self) -> Result<Vec<String>, Error> {
        compatibility::check(self, writer)
    }

    pub(crate) fn decode(&self, payload: &[u8]) -> Result<String, Error> {
        Ok(Json::parse(str::from_utf8(payload).map_err(Error::new)?)?.to_string())
    }

    pub(crate) fn encode(&self, json: &str) -> Result<Vec<u8>, Error> {
        self.decode(json.as_bytes()).map(String::into_bytes)
    }
}

/// The values of `type`.
const TYPES: [&str; 7] = ["null", "boolean", "integer", "number", "string", "array", "object"];

/// The values of a keyword that takes one value or a list.
pub fn list<'a>(schema: &'a Json, keyword: &str) -> &'a [Json] {
    schema.get(keyword).map_or(&[], |value| value.as_array().unwrap_or(std::slice::from_ref(value)))
}

/// The members of a keyword that takes an object.
pub fn members<'a>(
    schema: &'a Json,
    keyword: &str,
) -> impl Iterator<Item = (&'a String, &'a Json)> + use<'a> {
    schema.get(keyword).and_then(Json::as_object).into_iter().flatten()
}

/// The subschemas that apply to a schema's own value, but only to some values.
pub fn branches(schema: &Json) -> impl Iterator<Item = &Json> {
    let lists = ["oneOf", "anyOf", "if", "then", "else"].map(|keyword| list(schema, keyword));
    let dependent = members(schema, "dependentSchemas").chain(members(schema, "dependencies"));
    lists.into_iter().flatten().chain(dependent.map(|(_, child)| child))
}

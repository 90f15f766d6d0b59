//! Visits every subschema once, validates its keywords, and finds the target of its `$ref` among the given documents.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use percent_encoding::percent_decode_str;

use super::{Schema, TYPES, list, members};
use crate::Error;
use crate::ordered::Json;

/// Relative URLs repeat their base, so its length multiplies the work.
const MAX_URL_BYTES: usize = 2048;

/// The targets of a schema's `$ref`s.
#[derive(Debug)]
pub struct Links<'a>(HashMap<*const Json, &'a Json>);

impl<'a> Links<'a> {
    /// The target of the `$ref` in this subschema, if it has one.
    pub fn target(&self, subschema: &Json) -> Option<&'a Json> {
        self.0.get(&std::ptr::from_ref(subschema)).copied()
    }
}

/// A subschema with its base URL.
type Located<'a> = (&'a Json, Rc<str>);

pub(super) fn resolve(schema: &Schema) -> Result<Links<'_>, Error> {
    let imports = schema.imports.iter().map(|(name, root)| (root, name.as_str().into()));
    let mut pending: Vec<Located<'_>> = imports.chain([(&schema.root, "".into())]).collect();
    let mut named: HashMap<_, _> =
        pending.iter().map(|root| (root.1.to_string(), root.clone())).collect();
    let (mut visited, mut references, mut links) = (HashSet::new(), Vec::new(), HashMap::new());
    loop {
        while let Some((node, mut base)) = pending.pop() {
            if !visited.insert(std::ptr::from_ref(node)) {
                continue;
            }
            let text = |keyword| node.get(keyword).and_then(Json::as_str);
            let (url, fragment) = split(text("$id").or(text("id")).unwrap_or_default());
            if !url.is_empty() {
                base = join(&base, url)?.into();
                named.entry(base.to_string()).or_insert((node, base.clone()));
            }
            let anchor = text("$anchor").or(text("$dynamicAnchor")).unwrap_or(fragment);
            if !anchor.is_empty() {
                named.insert(format!("{}#{anchor}", join(&base, "")?), (node, base.clone()));
            }
            references.extend(text("$ref").map(|reference| (node, base.clone(), reference)));
            pending.extend(subschemas(node)?.into_iter().map(|child| (child, base.clone())));
        }
        let Some((node, base, reference)) = references.pop() else {
            return Ok(Links(links));
        };
        let (url, fragment) = split(reference);
        let document = named.get(&join(&base, url)?).or(named.get(url));
        let target =
            document.and_then(|document| find(document, fragment, &named)).ok_or_else(|| {
                Error(format!(
                    "the $ref {reference:?} is neither in the schema nor among its references"
                ))
            })?;
        links.insert(std::ptr::from_ref(node), target.0);
        // The target can be under a keyword that is unknown, and so not visited yet.
        pending.push(target);
    }
}

fn split(url: &str) -> (&str, &str) {
    url.split_once('#').unwrap_or((url, ""))
}

/// Resolves a URL against a base, which can itself be relative.
fn join(base: &str, url: &str) -> Result<String, Error> {
    if base.len() + url.len() > MAX_URL_BYTES {
        return Err(Error(format!("an $id or $ref is longer than {MAX_URL_BYTES} bytes")));
    }
    if url.is_empty() || url.contains(':') {
        return Ok(if url.is_empty() { base } else { url }.to_owned());
    }
    let mut path: Vec<_> = base.split('/').collect();
    let origin = if base.contains("://") { 3 } else { 0 };
    path.truncate(if url.starts_with('/') { origin } else { origin.max(path.len() - 1) });
    for segment in url.split('/') {
        match segment {
            "" | "." => {}
            ".." if path.len() > origin => drop(path.pop()),
            _ => path.push(segment),
        }
    }
    Ok(path.join("/"))
}

/// Finds a JSON pointer or an anchor in a document.
fn find<'a>(
    (root, base): &Located<'a>,
    fragment: &str,
    named: &HashMap<String, Located<'a>>,
) -> Option<Located<'a>> {
    if !fragment.is_empty() && !fragment.starts_with('/') {
        return named.get(&format!("{base}#{fragment}")).cloned();
    }
    let pointer = percent_decode_str(fragment).decode_utf8().ok()?;
    let target = pointer.split('/').skip(1).try_fold(*root, |node, step| match node {
        Json::Array(items) => items.get(step.parse::<usize>().ok()?),
        _ => node.get(&step.replace("~1", "/").replace("~0", "~")),
    });
    Some((target?, base.clone()))
}

/// Validates the keywords of one schema, and returns the schemas directly inside it.
fn subschemas(schema: &Json) -> Result<Vec<&Json>, Error> {
    if !matches!(schema, Json::Object(_) | Json::Bool(_)) {
        return Err(Error(format!(
            "a schema must be an object or a boolean, not {:.80}",
            schema.to_string()
        )));
    }
    let mut found = Vec::new();
    for (keyword, value) in schema.as_object().into_iter().flatten() {
        let values = list(schema, keyword);
        let valid = match keyword.as_str() {
            "properties" | "patternProperties" | "definitions" | "$defs" | "dependentSchemas"
            | "dependencies" => {
                let children = members(schema, keyword).map(|(_, child)| child);
                found.extend(
                    children
                        .filter(|child| keyword != "dependencies" || child.as_array().is_none()),
                );
                value.as_object().is_some()
            }
            "allOf" | "anyOf" | "oneOf" | "prefixItems" | "items" => {
                found.extend(values);
                keyword == "items" || value.as_array().is_some()
            }
            "additionalProperties"
            | "additionalItems"
            | "unevaluatedProperties"
            | "unevaluatedItems"
            | "propertyNames"
            | "contains"
            | "not"
            | "if"
            | "then"
            | "else" => {
                found.push(value);
                true
            }
            "type" => {
                values.iter().all(|name| name.as_str().is_some_and(|name| TYPES.contains(&name)))
            }
            "required" => {
                value.as_array().is_some() && values.iter().all(|name| name.as_str().is_some())
            }
            "enum" => value.as_array().is_some(),
            "$ref" | "pattern" => value.as_str().is_some(),
            "exclusiveMinimum" | "exclusiveMaximum" => {
                matches!(value, Json::Number(_) | Json::Bool(_))
            }
            "minimum" | "maximum" | "multipleOf" | "minLength" | "maxLength" | "minItems"
            | "maxItems" | "minProperties" | "maxProperties" => matches!(value, Json::Number(_)),
            _ => true,
        };
        if !valid {
            return Err(Error(format!(
                "{:.80} is not a valid value of {keyword}",
                value.to_string()
            )));
        }
    }
    Ok(found)
}

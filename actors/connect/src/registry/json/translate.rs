//! Translates a JSON Schema to a Connect schema. A part that no Connect type describes, such as a free-form object or a
//! recursive definition, becomes a string of JSON.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ptr::from_ref;
use std::sync::Arc;

use odeon_connect_data::{Field, Schema, Type};
use odeon_formats::json::{self, Links, list, members};
use odeon_formats::ordered::Json;
use odeon_formats::{Error, MAX_DEPTH};

use super::branches::{Branches, Selector, allowed_values, type_of};
use super::read::Conversion;
use super::{DECIMAL, DROPPED, OTHERS, UNION};
use crate::registry::{JSON_TEXT, Memory};

/// How much a translation can hold. Each form holds more than the one before.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Form {
    Plain,
    /// A struct whose schema declares further properties without naming them has a field for those.
    WithOthers,
    /// A `number` is a decimal of any scale, and not a float64.
    WithDecimals,
}

pub(super) struct Translated {
    pub(super) schema: Schema,
    pub(super) branches: Branches,
    /// The forms that differ from the one before for this schema.
    pub(super) wider: BTreeSet<Form>,
}

pub(super) fn root(
    source: &json::Schema,
    form: Form,
    keeps_unions: bool,
    memory: &mut Memory,
) -> Result<Translated, Error> {
    let mut translation = Translation {
        links: source.links()?,
        memory,
        open: Vec::new(),
        branches: Branches::default(),
        form,
        keeps_unions,
        wider: BTreeSet::new(),
    };
    Ok(Translated {
        schema: translation.schema(&[], &[source.root()])?,
        branches: translation.branches,
        wider: translation.wider,
    })
}

struct Translation<'a> {
    links: Links<'a>,
    memory: &'a mut Memory,
    /// The subschemas that contain the current one. Each level adds at least two.
    open: Vec<*const Json>,
    branches: Branches,
    form: Form,
    keeps_unions: bool,
    wider: BTreeSet<Form>,
}

/// The declarations of one property.
#[derive(Default)]
struct Property<'a> {
    name: &'a str,
    nodes: Vec<&'a Json>,
    /// The subschemas that have `nodes` among their properties.
    owners: Vec<&'a Json>,
    is_required: bool,
}

fn json_text() -> Schema {
    Schema::string().named(JSON_TEXT).optional()
}

pub(super) fn is_text(schema: &Schema) -> bool {
    schema.name.as_deref() == Some(JSON_TEXT)
}

/// Whether two schemas read every value alike.
fn is_same_type(one: &Schema, other: &Schema) -> bool {
    one.kind == other.kind
        && is_text(one) == is_text(other)
        && one.logical() == other.logical()
        && one.scale() == other.scale()
}

impl<'a> Translation<'a> {
    /// The type of the values that match all `roots`, which are inside `owners`.
    fn schema(&mut self, owners: &[&'a Json], roots: &[&'a Json]) -> Result<Schema, Error> {
        let outer = self.open.len();
        self.open.extend(owners.iter().copied().map(from_ref));
        let nodes = self.included(roots)?;
        let is_recursive =
            outer >= 2 * MAX_DEPTH || nodes.iter().any(|node| self.open.contains(&from_ref(node)));
        self.open.extend(roots.iter().copied().map(from_ref));
        let schema = if is_recursive { json_text() } else { self.shape(&nodes)? };
        self.open.truncate(outer);
        if is_text(&schema) {
            return Ok(json_text());
        }
        nodes.iter().try_fold(schema, |schema, node| self.annotate(schema, node))
    }

    /// The subschemas, each after those that it includes through `$ref` and `allOf`.
    fn included(&mut self, roots: &[&'a Json]) -> Result<Vec<&'a Json>, Error> {
        let mut pending: Vec<_> = roots.iter().rev().map(|root| (*root, false)).collect();
        let (mut nodes, mut seen) = (Vec::new(), HashSet::new());
        while let Some((node, is_expanded)) = pending.pop() {
            if is_expanded {
                nodes.push(node);
            } else if seen.insert(from_ref(node)) {
                let lists = ["type", "enum", "required", "allOf"].map(|key| list(node, key).len());
                self.memory.add(
                    2 * size_of::<Schema>() + lists.iter().sum::<usize>() + self.open.len() / 8,
                )?;
                let parts = self.links.target(node).into_iter().chain(list(node, "allOf"));
                pending.push((node, true));
                pending.extend(parts.rev().map(|part| (part, false)));
            }
        }
        Ok(nodes)
    }

    fn annotate(&mut self, mut schema: Schema, node: &Json) -> Result<Schema, Error> {
        for keyword in ["title", "description", "default", "connect.parameters"] {
            self.memory.add(node.get(keyword).map_or(0, |value| value.to_string().len()))?;
        }
        let text = |keyword| node.get(keyword).and_then(Json::as_str);
        schema.name = schema.name.take().or(text("title")
            .filter(|title| ![JSON_TEXT, OTHERS, UNION].contains(title))
            .map(Into::into));
        schema.doc = text("description").map(Into::into).or(schema.doc.take());
        schema.version = node.get("connect.version").and_then(Json::as_number).or(schema.version);
        let parameters = members(node, "connect.parameters");
        schema.parameters.extend(
            parameters
                .filter_map(|(key, value)| Some((key.as_str().into(), value.as_str()?.into()))),
        );
        // A default is only an annotation in JSON Schema, and need not match.
        let default = node.get("default").map(|default| {
            Conversion::new(&self.branches, &[]).value(&Arc::new(schema.clone()), Some(default))
        });
        match default {
            Some(Ok(default)) => {
                self.memory.add(default.size_bytes()).map(|()| schema.default_value(default))
            }
            _ => Ok(schema),
        }
    }

    /// The type without annotations.
    fn shape(&mut self, nodes: &[&'a Json]) -> Result<Schema, Error> {
        let names = type_names(nodes);
        let mut optional = names.contains(&"null");
        let mut branches = Vec::new();
        for name in names.into_iter().filter(|name| *name != "null") {
            branches.push((self.typed(nodes, name)?, Selector::Type(name)));
        }
        let union = |node: &'a Json| list(node, "oneOf").iter().chain(list(node, "anyOf"));
        let owner =
            nodes.iter().find(|node| node.get("type").is_none() && union(node).next().is_some());
        if let Some(owner) = owner.filter(|_| branches.iter().all(|(schema, _)| is_text(schema))) {
            branches.clear();
            for branch in union(owner) {
                match type_names(&self.included(&[branch])?)[..] {
                    ["null"] => optional = true,
                    _ => branches
                        .push((self.schema(&[*owner], &[branch])?, Selector::Schema(branch))),
                }
            }
        }
        optional |= branches.iter().any(|(schema, _)| schema.optional);
        let mut schema = self.union(branches)?;
        schema.optional = optional;
        Ok(schema)
    }

    fn union(&mut self, mut branches: Vec<(Schema, Selector<'a>)>) -> Result<Schema, Error> {
        let Some((first, _)) = branches.first() else {
            return Ok(json_text());
        };
        let is_scalar =
            matches!(first.kind, Type::String | Type::Int64 | Type::Float64 | Type::Boolean);
        let is_plain =
            !self.keeps_unions && is_scalar && !is_text(first) && first.logical().is_none();
        if branches.len() == 1 {
            return Ok(branches.remove(0).0);
        } else if is_plain && branches.iter().all(|(other, _)| is_same_type(first, other)) {
            return Ok(Schema::new(first.kind.clone()));
        }
        let mut fields = Vec::new();
        for (index, (mut schema, selector)) in branches.into_iter().enumerate() {
            schema.default = None;
            let schema = Arc::new(schema.optional());
            self.branches.add(&schema, selector, &self.links, self.memory)?;
            fields.push(Field::new(format!("{UNION}.field.{index}"), schema));
        }
        Ok(Schema::structure(fields).named(UNION))
    }

    fn typed(&mut self, nodes: &[&'a Json], name: &str) -> Result<Schema, Error> {
        let find = |keyword| nodes.iter().find_map(|node| node.get(keyword));
        let child = |keyword, unless| {
            let child = |node: &&'a Json| {
                Some((*node, node.get(keyword).filter(|one| one.as_object().is_some())?))
            };
            nodes.iter().find_map(child).filter(|_| find(unless).is_none())
        };
        let declared = find("connect.type").and_then(Json::as_str).unwrap_or_default();
        Ok(match (name, declared) {
            (_, "bytes") => Schema::bytes(),
            (_, "int8") => Schema::int8(),
            (_, "int16") => Schema::int16(),
            (_, "int32") => Schema::int32(),
            (_, "float32") => Schema::float32(),
            (_, "int64") | ("integer", _) => Schema::int64(),
            ("number", "") if self.form == Form::WithDecimals => {
                Schema::structure([("scale", Schema::int32()), ("value", Schema::bytes())])
                    .named(DECIMAL)
            }
            ("number", _) => {
                self.wider.extend(declared.is_empty().then_some(Form::WithDecimals));
                Schema::float64()
            }
            ("boolean", _) => Schema::boolean(),
            ("string", _) => Schema::string(),
            ("array", _) if let Some((owner, items)) = child("items", "prefixItems") => {
                let items = self.schema(&[owner], &[items])?;
                match (declared, items.field("key"), items.field("value")) {
                    ("map", Some(key), Some(value)) => {
                        Schema::map(key.schema.clone(), value.schema.clone())
                    }
                    _ => Schema::array(items),
                }
            }
            ("object", _)
                if nodes.iter().any(|node| members(node, "properties").next().is_some()) =>
            {
                self.structure(nodes)?
            }
            ("object", _)
                if let Some((owner, values)) =
                    child("additionalProperties", "patternProperties") =>
            {
                Schema::map(Schema::string(), self.schema(&[owner], &[values])?)
            }
            _ => json_text(),
        })
    }

    fn structure(&mut self, nodes: &[&'a Json]) -> Result<Schema, Error> {
        let mut fields = Vec::new();
        let mut names = HashSet::new();
        for property in self.properties(nodes)? {
            let mut schema = self.schema(&property.owners, &property.nodes)?;
            schema.optional |= !property.is_required;
            names.insert(property.name);
            fields.push(Field::new(property.name, schema));
        }
        let conditional = self.conditional(nodes)?;
        for property in self.properties(&conditional)? {
            if names.insert(property.name) {
                fields.push(Field::new(property.name, self.one_of(&property)?));
            }
        }
        let declares_others = |node: &&Json| {
            let keywords = ["patternProperties", "additionalProperties", "unevaluatedProperties"];
            keywords
                .iter()
                .any(|keyword| node.get(keyword).is_some_and(|value| *value != Json::Bool(false)))
        };
        if nodes.iter().chain(&conditional).any(declares_others)
            && !names.contains("additionalProperties")
        {
            self.wider.insert(Form::WithOthers);
            let others =
                Field::new("additionalProperties", Schema::string().named(OTHERS).optional());
            fields.extend((self.form >= Form::WithOthers).then_some(others));
        }
        Ok(Schema::structure(fields))
    }

    /// The subschemas that apply to only some of the objects of `nodes`.
    fn conditional(&mut self, nodes: &[&'a Json]) -> Result<Vec<&'a Json>, Error> {
        let mut all = nodes.to_vec();
        let mut seen: HashSet<_> = all.iter().copied().map(from_ref).collect();
        let mut at = 0;
        while let Some(&node) = all.get(at) {
            let parts = self.included(&Vec::from_iter(json::branches(node)))?;
            all.extend(parts.into_iter().filter(|part| seen.insert(from_ref(*part))));
            at += 1;
        }
        Ok(all.split_off(nodes.len()))
    }

    /// The type of a property that only branches declare. A branch's default need not apply, so it has none.
    fn one_of(&mut self, property: &Property<'a>) -> Result<Schema, Error> {
        let mut common: Option<Schema> = None;
        for (owner, node) in property.owners.iter().zip(&property.nodes) {
            if node.as_object().is_some() {
                let schema = self.schema(&[*owner], &[*node])?;
                if common.as_ref().is_some_and(|common| !is_same_type(common, &schema)) {
                    return Ok(json_text());
                }
                common.get_or_insert(schema);
            }
        }
        let mut schema = common.unwrap_or_else(json_text);
        schema.default = None;
        Ok(schema.optional())
    }

    fn properties(&mut self, owners: &[&'a Json]) -> Result<Vec<Property<'a>>, Error> {
        let index = |node: &Json| node.get("connect.index").and_then(Json::as_number::<usize>);
        let mut all: Vec<Property<'a>> = Vec::new();
        let mut positions = HashMap::new();
        for &owner in owners {
            let required: HashSet<_> =
                list(owner, "required").iter().filter_map(Json::as_str).collect();
            let mut own: Vec<_> = members(owner, "properties").collect();
            own.sort_by_key(|(_, node)| index(node).unwrap_or(usize::MAX));
            for (name, node) in own {
                self.memory.add(size_of::<Field>() + name.len())?;
                if node.get(DROPPED).is_some() {
                    continue;
                }
                let at = *positions.entry(name).or_insert(all.len());
                all.extend((at == all.len()).then(|| Property { name, ..Property::default() }));
                all[at].nodes.push(node);
                all[at].owners.push(owner);
                // A converter's schema marks optional fields with a union, and has no `required`.
                all[at].is_required |= index(node).is_some() || required.contains(name.as_str());
            }
        }
        Ok(all)
    }
}

/// The names of the narrowest `type`, or else those that `properties`, `const` or `enum` imply.
fn type_names<'a>(nodes: &[&'a Json]) -> Vec<&'a str> {
    let declared =
        nodes.iter().map(|node| Vec::from_iter(list(node, "type").iter().filter_map(Json::as_str)));
    let declared = declared.filter(|names| !names.is_empty());
    if let Some(names) = declared.min_by_key(|names| (names.len(), names.contains(&"number"))) {
        return names;
    } else if nodes.iter().any(|node| node.get("properties").is_some()) {
        return vec!["object"];
    }
    let values = nodes.iter().find_map(|node| allowed_values(node)).unwrap_or_default();
    let mut names: Vec<_> = values.iter().map(type_of).collect();
    names.sort_unstable();
    names.dedup();
    if names.contains(&"number") {
        names.retain(|name| *name != "integer");
    }
    if names.iter().filter(|name| **name != "null").count() > 1 {
        names.clear();
    }
    names
}

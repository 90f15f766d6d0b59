//! Finds the branches of a union that a value may belong to.
//!
//! A keyword that is not evaluated here, such as `format`, `not` or `if`, excludes no branch.

use std::collections::HashMap;
use std::sync::Arc;

use odeon_connect_data::Schema;
use odeon_formats::json::{Links, list, members};
use odeon_formats::ordered::Json;
use odeon_formats::{Error, MAX_DEPTH};
use regex_lite::{Regex, RegexBuilder};

use crate::registry::{Budget, Memory};

const MAX_REGEX_BYTES: usize = 1 << 16;
const BOUNDS: [&str; 8] = [
    "minimum",
    "maximum",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "minLength",
    "maxLength",
    "minItems",
    "maxItems",
];

/// What selects a branch.
#[derive(Clone, Copy)]
pub(super) enum Selector<'a> {
    /// One of the names in `type`.
    Type(&'a str),
    /// A subschema of `oneOf` or `anyOf`.
    Schema(&'a Json),
}

/// The conditions of all unions in one schema.
#[derive(Default)]
pub(super) struct Branches {
    rules: Vec<Rule>,
    /// The rule of each subschema, by its address.
    of_node: HashMap<usize, usize>,
    /// The rule of each branch, by the address of its Connect schema, which the entry keeps in use.
    of_branch: HashMap<usize, (Arc<Schema>, usize)>,
}

/// The keywords of one subschema. A number is the position of another rule.
#[derive(Default)]
struct Rule {
    types: Vec<String>,
    /// From `const` or `enum`. The schema `false` has an empty list.
    values: Option<Vec<Json>>,
    required: Vec<String>,
    pattern: Option<Regex>,
    bounds: Vec<(&'static str, f64)>,
    properties: HashMap<String, usize>,
    other_properties: Option<usize>,
    items: Option<usize>,
    /// A value must match one rule of each group.
    groups: Vec<Vec<usize>>,
}

impl Branches {
    pub(super) fn add<'a>(
        &mut self,
        branch: &Arc<Schema>,
        selector: Selector<'a>,
        links: &Links<'a>,
        memory: &mut Memory,
    ) -> Result<(), Error> {
        let mut pending = Vec::new();
        let rule = match selector {
            Selector::Schema(node) => self.position(node, &mut pending),
            Selector::Type(name) => {
                self.rules.push(Rule { types: vec![name.to_owned()], ..Rule::default() });
                self.rules.len() - 1
            }
        };
        self.of_branch.insert(Arc::as_ptr(branch).addr(), (Arc::clone(branch), rule));
        while let Some((at, node)) = pending.pop() {
            let rule = Rule::new(node, links, |child| self.position(child, &mut pending));
            memory.add(rule.size_bytes())?;
            self.rules[at] = rule;
        }
        memory.add(size_of::<Rule>())
    }

    /// The position of a subschema's rule. A new one is added to `pending`, so that references may form a cycle.
    fn position<'a>(&mut self, node: &'a Json, pending: &mut Vec<(usize, &'a Json)>) -> usize {
        *self.of_node.entry(std::ptr::from_ref(node).addr()).or_insert_with(|| {
            pending.push((self.rules.len(), node));
            self.rules.push(Rule::default());
            self.rules.len() - 1
        })
    }

    pub(super) fn allows(
        &self,
        branch: &Arc<Schema>,
        json: &Json,
        budget: &mut Budget,
    ) -> Result<bool, Error> {
        let (_, rule) = self.of_branch[&Arc::as_ptr(branch).addr()];
        self.matches(rule, json, 0, budget)
    }

    fn matches(
        &self,
        at: usize,
        json: &Json,
        depth: usize,
        budget: &mut Budget,
    ) -> Result<bool, Error> {
        if depth > 4 * MAX_DEPTH {
            return Err(Error::new("the value or its union nests too deeply"));
        }
        let rule = &self.rules[at];
        let scanned = json.as_str().filter(|_| rule.pattern.is_some()).map_or(0, str::len);
        let listed =
            rule.values.as_ref().map_or(0, Vec::len) + rule.required.len() + rule.types.len();
        budget.spend(1 + (scanned + listed + json.as_object().map_or(0, |all| all.len())) / 64)?;
        if !rule.allows(json) {
            return Ok(false);
        }
        let properties = json.as_object().into_iter().flatten().filter_map(|(name, value)| {
            Some((rule.properties.get(name).copied().or(rule.other_properties)?, value))
        });
        let items =
            json.as_array().into_iter().flatten().map_while(|item| Some((rule.items?, item)));
        for (child, value) in properties.chain(items) {
            if !self.matches(child, value, depth + 1, budget)? {
                return Ok(false);
            }
        }
        for group in &rule.groups {
            let mut results = group.iter().map(|part| self.matches(*part, json, depth + 1, budget));
            if results.find(|result| *result != Ok(false)).transpose()?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Rule {
    fn new<'a>(
        node: &'a Json,
        links: &Links<'a>,
        mut position: impl FnMut(&'a Json) -> usize,
    ) -> Self {
        let names = |keyword| {
            Vec::from_iter(list(node, keyword).iter().filter_map(Json::as_str).map(str::to_owned))
        };
        let mut types = names("type");
        if !types.is_empty() && node.get("connect.type").and_then(Json::as_str) == Some("bytes") {
            // A decimal is a number, or a string in Base64.
            types.extend(["number", "string"].map(str::to_owned));
        }
        let parts = links.target(node).into_iter().chain(list(node, "allOf"));
        let mut groups: Vec<_> = parts.map(|part| vec![position(part)]).collect();
        for union in ["oneOf", "anyOf"].map(|keyword| list(node, keyword)) {
            groups.extend((!union.is_empty()).then(|| union.iter().map(&mut position).collect()));
        }
        let unless = |keyword, other| node.get(keyword).filter(|_| node.get(other).is_none());
        let pattern = node.get("pattern").and_then(Json::as_str);
        let nothing = (*node == Json::Bool(false)).then(Vec::new);
        Self {
            types,
            values: allowed_values(node).map(<[Json]>::to_vec).or(nothing),
            required: names("required"),
            pattern: pattern
                .and_then(|text| RegexBuilder::new(text).size_limit(MAX_REGEX_BYTES).build().ok()),
            bounds: BOUNDS
                .iter()
                .filter_map(|key| Some((*key, node.get(key)?.as_number()?)))
                .collect(),
            properties: members(node, "properties")
                .map(|(name, child)| (name.clone(), position(child)))
                .collect(),
            other_properties: unless("additionalProperties", "patternProperties")
                .map(&mut position),
            items: unless("items", "prefixItems").map(&mut position),
            groups,
        }
    }

    fn size_bytes(&self) -> usize {
        let names = self.types.iter().chain(&self.required).chain(self.properties.keys());
        let values = self.values.iter().flatten().map(|value| value.to_string().len());
        size_of::<Self>()
            + names
                .map(String::len)
                .chain(values)
                .map(|bytes| size_of::<Json>() + bytes)
                .sum::<usize>()
            + self.pattern.as_ref().map_or(0, |_| MAX_REGEX_BYTES)
    }

    /// Evaluates the keywords that have no subschema.
    fn allows(&self, json: &Json) -> bool {
        let kind = type_of(json);
        let has_type = |name: &String| name == kind || name == "number" && kind == "integer";
        let is_equal = |value: &Json| match (value.as_float::<f64>(), json.as_float::<f64>()) {
            (Some(ours), Some(theirs)) => ours == theirs,
            _ => value == json,
        };
        (self.types.is_empty() || self.types.iter().any(has_type))
            && self.values.as_ref().is_none_or(|values| values.iter().any(is_equal))
            && json
                .as_object()
                .is_none_or(|all| self.required.iter().all(|name| all.contains_key(name)))
            && self
                .pattern
                .as_ref()
                .zip(json.as_str())
                .is_none_or(|(pattern, text)| pattern.is_match(text))
            && self.bounds.iter().all(|(keyword, bound)| is_within(json, keyword, *bound))
    }
}

fn is_within(json: &Json, keyword: &str, bound: f64) -> bool {
    let size = match keyword {
        "minLength" | "maxLength" => json.as_str().map(|text| text.chars().count() as f64),
        "minItems" | "maxItems" => json.as_array().map(|items| items.len() as f64),
        _ => json.as_number(),
    };
    size.is_none_or(|size| match keyword {
        "exclusiveMinimum" => size > bound,
        "exclusiveMaximum" => size < bound,
        _ if keyword.starts_with("min") => size >= bound,
        _ => size <= bound,
    })
}

/// The values of `const` or `enum`.
pub(super) fn allowed_values(node: &Json) -> Option<&[Json]> {
    node.get("const").map(std::slice::from_ref).or_else(|| node.get("enum")?.as_array())
}

/// The narrowest name in `type` that a value has.
pub(super) fn type_of(json: &Json) -> &'static str {
    match json {
        Json::Null => "null",
        Json::Bool(_) => "boolean",
        Json::Number(_) if super::read::integer(json).is_some() => "integer",
        Json::Number(_) => "number",
        Json::String(_) => "string",
        Json::Array(_) => "array",
        Json::Object(_) => "object",
    }
}

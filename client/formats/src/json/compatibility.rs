//! Checks, keyword by keyword, that a reader's JSON Schema accepts every document that a writer's does.
//!
//! What the keywords do not prove counts as incompatible. As in Confluent's registry, `format` is ignored, the branches
//! of a `oneOf` are assumed not to overlap, and a new required property is allowed if it has a default.

use std::collections::HashSet;
use std::hash::RandomState;

use indexmap::IndexSet;

use super::keywords::{
    ALL, Outcome, Types, bounds, named, numbers, require, type_of, types_of, unchanged, values,
};
use super::{Links, Schema, TYPES, branches, list, members};
use crate::ordered::Json;
use crate::{Error, MAX_DEPTH, MAX_STEPS};

/// The schema that accepts everything, which a missing keyword means.
static ANY: Json = Json::Bool(true);

pub(super) fn check(reader: &Schema, writer: &Schema) -> Result<Vec<String>, Error> {
    let mut check = Check {
        links: [reader.links()?, writer.links()?],
        accepted: IndexSet::default(),
        steps: 0,
        depth: 0,
    };
    let outcome = check.accepts(&reader.root, &writer.root, ALL);
    if check.steps > MAX_STEPS {
        return Err(Error::new("the schemas are too complex to compare"));
    }
    Ok(outcome.err().map(|problem| format!("#{problem}")).into_iter().collect())
}

struct Check<'a> {
    links: [Links<'a>; 2],
    /// Comparisons that succeeded or are in progress, which ends recursion.
    accepted: IndexSet<(*const Json, Option<&'static str>, *const Json, Types), RandomState>,
    steps: usize,
    depth: usize,
}

/// The subschemas that declare an object's properties. Only `unevaluatedProperties` looks beyond its own schema.
struct Scope<'a> {
    /// The schemas that always apply.
    parts: Vec<&'a Json>,
    /// The schemas that apply to some documents.
    conditional: Vec<&'a Json>,
    /// The schema of the properties that none of them declares.
    others: Option<&'a Json>,
}

impl<'a> Scope<'a> {
    fn keys(&self, keyword: &'static str) -> impl Iterator<Item = &'a String> {
        let all = self.parts.iter().chain(&self.conditional);
        all.flat_map(move |part| members(part, keyword).map(|(key, _)| key))
    }
}

impl<'a> Check<'a> {
    fn spend(&mut self, steps: usize) -> Outcome {
        self.steps += if self.depth > 2 * MAX_DEPTH { MAX_STEPS } else { steps };
        require(self.steps <= MAX_STEPS, format_args!("too complex"))
    }

    /// The schema and those that it includes through `$ref` and `allOf`. A document must match all of them.
    fn parts(&mut self, schema: &'a Json) -> Result<Vec<&'a Json>, String> {
        let (mut parts, mut pending, mut seen) = (Vec::new(), vec![schema], HashSet::new());
        while let Some(part) = pending.pop() {
            self.spend(1)?;
            if seen.insert(std::ptr::from_ref(part)) {
                pending.extend(self.links.iter().find_map(|links| links.target(part)));
                pending.extend(list(part, "allOf"));
                parts.push(part);
            }
        }
        Ok(parts)
    }

    /// Whether `reader` accepts the documents of `writer` that have one of `types`.
    fn accepts(&mut self, reader: &'a Json, writer: &'a Json, types: Types) -> Outcome {
        if *reader == ANY {
            return self.spend(1);
        }
        for part in self.parts(reader)? {
            for union in [None, Some("anyOf"), Some("oneOf")] {
                if union.is_none_or(|keyword| part.get(keyword).is_some()) {
                    self.compare_once(part, union, writer, types)?;
                }
            }
        }
        Ok(())
    }

    fn child(&mut self, name: &str, reader: Option<&'a Json>, writer: Option<&'a Json>) -> Outcome {
        self.accepts(reader.unwrap_or(&ANY), writer.unwrap_or(&ANY), ALL)
            .map_err(|problem| format!("/{name:.200}{problem}"))
    }

    fn compare_once(
        &mut self,
        reader: &'a Json,
        union: Option<&'static str>,
        writer: &'a Json,
        types: Types,
    ) -> Outcome {
        let (index, new) = self.accepted.insert_full((reader, union, writer, types));
        if !new {
            return self.spend(1);
        }
        self.depth += 1;
        let outcome = self.compare(reader, union, writer, types);
        self.depth -= 1;
        // Later entries may have assumed that this comparison succeeds.
        outcome.inspect_err(|_| self.accepted.truncate(index))
    }

    /// Whether the writer's documents match one union of the reader, or without one, its other keywords.
    fn compare(
        &mut self,
        reader: &'a Json,
        union: Option<&'static str>,
        writer: &'a Json,
        mut types: Types,
    ) -> Outcome {
        let parts = self.parts(writer)?;
        for part in &parts {
            self.spend(size(part))?;
            types &= types_of(part);
        }
        if types == 0 {
            return Ok(());
        }
        let has = |keyword| parts.iter().any(|part| !list(part, keyword).is_empty());
        if union == Some("oneOf") && has("anyOf") && !has("oneOf") {
            return Err(": the reader has oneOf where the writer has anyOf".to_owned());
        }
        let mut problems = Vec::new();
        for part in &parts {
            for keyword in
                ["anyOf", "oneOf"].into_iter().filter(|keyword| part.get(keyword).is_some())
            {
                let branches = list(part, keyword);
                let outcome = branches
                    .iter()
                    .try_for_each(|branch| self.compare_once(reader, union, branch, types));
                let Err(problem) = outcome else { return Ok(()) };
                problems.push(problem);
            }
        }
        let outcome = match union {
            None => any(&parts, |part| self.keywords(reader, part, types)),
            Some(keyword) => {
                let branches: Vec<_> = list(reader, keyword).iter().collect();
                self.spend(branches.len() / 64)?;
                let mut kinds =
                    (0..TYPES.len()).map(|bit| 1 << bit).filter(|kind| types & kind != 0);
                kinds.try_for_each(|kind| {
                    any(&branches, |branch| self.accepts(branch, writer, kind))
                })
            }
        };
        outcome.map_err(|problem| problems.pop().unwrap_or(problem))
    }

    fn keywords(&mut self, reader: &'a Json, writer: &'a Json, types: Types) -> Outcome {
        self.spend(size(reader))?;
        require(
            *reader != Json::Bool(false),
            format_args!("the writer allows a value here, and the reader does not"),
        )?;
        if let Some(name) = TYPES.get((types & !types_of(reader)).trailing_zeros() as usize) {
            return Err(match types {
                ALL => ": the writer allows any value here, as an open object does, and the reader does not".to_owned(),
                _ => format!(": the writer allows the type {name}, and the reader does not"),
            });
        }
        self.enumeration(reader, writer, types)?;
        if let Some(excluded) = reader.get("not") {
            let outcome =
                self.accepts(writer.get("not").unwrap_or(&Json::Bool(false)), excluded, ALL);
            require(outcome.is_ok(), format_args!("the reader's not excludes more"))?;
        }
        if let Some(condition) = reader.get("if") {
            self.child("if", Some(condition), writer.get("if"))?;
            self.child("if", writer.get("if"), Some(condition))?;
        }
        for keyword in ["then", "else", "contains", "propertyNames", "unevaluatedItems"] {
            if let Some(child) = reader.get(keyword) {
                self.child(keyword, Some(child), writer.get(keyword))?;
            }
        }
        if types & named("string") != 0 {
            bounds(reader, writer, "Length")?;
            unchanged(reader, writer, "pattern")?;
        }
        if types & named("number") != 0 {
            numbers(reader, writer)?;
        }
        if types & named("array") != 0 {
            self.arrays(reader, writer)?;
        }
        if types & named("object") != 0 {
            self.properties(reader, writer)?;
            self.requirements(reader, writer)?;
        }
        Ok(())
    }

    fn enumeration(&mut self, reader: &Json, writer: &Json, types: Types) -> Outcome {
        let Some(allowed) = values(reader) else {
            return Ok(());
        };
        let written =
            values(writer).ok_or(": only the reader limits the values with enum or const")?;
        let allowed: HashSet<_> = allowed.iter().map(Json::to_string).collect();
        self.spend(allowed.iter().map(|value| value.len() / 64).sum())?;
        for value in written.iter().filter(|value| type_of(value) & types != 0).map(Json::to_string)
        {
            self.spend(value.len() / 64)?;
            require(
                allowed.contains(&value),
                format_args!("the reader's enum or const lacks {value:.80}"),
            )?;
        }
        Ok(())
    }

    fn arrays(&mut self, reader: &'a Json, writer: &'a Json) -> Outcome {
        bounds(reader, writer, "Items")?;
        bounds(reader, writer, "Contains")?;
        unchanged(reader, writer, "uniqueItems")?;
        let [(read, other_read), (written, other_written)] =
            [reader, writer].map(|schema| match schema.get("items") {
                Some(Json::Array(tuple)) => (&tuple[..], schema.get("additionalItems")),
                rest => (list(schema, "prefixItems"), rest),
            });
        let unevaluated = |schema: &'a Json| {
            let is_plain = branches(schema).next().is_none()
                && ["$ref", "allOf", "contains"]
                    .iter()
                    .all(|keyword| schema.get(keyword).is_none());
            schema.get("unevaluatedItems").filter(|_| is_plain)
        };
        let other_read = other_read.or(unevaluated(reader));
        let other_written = other_written.or(unevaluated(writer));
        for index in 0..read.len().max(written.len()) {
            self.child(
                &index.to_string(),
                read.get(index).or(other_read),
                written.get(index).or(other_written),
            )?;
        }
        self.child("items", other_read, other_written)
    }

    fn scope(&mut self, schema: &'a Json) -> Result<Scope<'a>, String> {
        let unevaluated = schema.get("unevaluatedProperties");
        let mut scope = Scope {
            parts: vec![schema],
            conditional: Vec::new(),
            others: schema.get("additionalProperties"),
        };
        if unevaluated.is_none() || scope.others.is_some() {
            return Ok(scope);
        }
        scope.parts = self.parts(schema)?;
        let additional = scope.parts.iter().find_map(|part| part.get("additionalProperties"));
        scope.others = additional.or(unevaluated);
        let mut pending: Vec<_> = scope.parts.iter().flat_map(|part| branches(part)).collect();
        let mut seen = HashSet::new();
        while let Some(branch) = pending.pop() {
            for part in self.parts(branch)? {
                if seen.insert(std::ptr::from_ref(part)) {
                    pending.extend(branches(part));
                    scope.conditional.push(part);
                }
            }
        }
        Ok(scope)
    }

    fn properties(&mut self, reader: &'a Json, writer: &'a Json) -> Outcome {
        let (reader, writer) = (self.scope(reader)?, self.scope(writer)?);
        for name in reader.keys("properties").chain(writer.keys("properties")) {
            let (read, written) = (self.property(&reader, name)?, self.property(&writer, name)?);
            self.child(name, read, written)?;
        }
        for pattern in reader.keys("patternProperties").chain(writer.keys("patternProperties")) {
            let (read, written) =
                (self.pattern(&reader, pattern)?, self.pattern(&writer, pattern)?);
            self.child(pattern, read, written)?;
        }
        self.child("additionalProperties", reader.others, writer.others)
    }

    /// The schema that applies to a property.
    fn property(&mut self, scope: &Scope<'a>, name: &str) -> Result<Option<&'a Json>, String> {
        self.find(scope, |check, part| check.declared(part, name))
    }

    fn pattern(&mut self, scope: &Scope<'a>, pattern: &str) -> Result<Option<&'a Json>, String> {
        self.find(scope, |_, part| Ok(member(part, "patternProperties", pattern)))
    }

    /// A property that only a branch declares may have any value here. The branches are compared separately.
    fn find(
        &mut self,
        scope: &Scope<'a>,
        declared: impl Fn(&mut Self, &'a Json) -> Result<Option<&'a Json>, String>,
    ) -> Result<Option<&'a Json>, String> {
        for (at, part) in scope.parts.iter().chain(&scope.conditional).enumerate() {
            self.spend(usize::from(at > 0))?;
            if let Some(found) = declared(self, part)? {
                return Ok((at < scope.parts.len()).then_some(found));
            }
        }
        Ok(scope.others)
    }

    /// The schema that `properties` or `patternProperties` gives a property.
    fn declared(&mut self, schema: &'a Json, name: &str) -> Result<Option<&'a Json>, String> {
        self.spend(name.len() / 64)?;
        if let Some(declared) = member(schema, "properties", name) {
            return Ok(Some(declared));
        }
        for (pattern, child) in members(schema, "patternProperties") {
            self.spend(100 + pattern.len() + name.len())?;
            let regex = regex_lite::RegexBuilder::new(pattern).size_limit(1 << 16).build();
            if regex
                .map_err(|error| format!(": cannot evaluate the pattern {pattern:.80}: {error}"))?
                .is_match(name)
            {
                return Ok(Some(child));
            }
        }
        Ok(None)
    }

    fn requirements(&mut self, reader: &'a Json, writer: &'a Json) -> Outcome {
        bounds(reader, writer, "Properties")?;
        let mut required = Vec::new();
        for part in self.scope(writer)?.parts {
            self.spend(size(part) / 64)?;
            required.extend(list(part, "required"));
        }
        for name in added(list(reader, "required"), required) {
            let parts = self.parts(member(reader, "properties", name).unwrap_or(&ANY))?;
            let defaulted = parts.iter().any(|part| part.get("default").is_some());
            require(
                defaulted,
                format_args!("only the reader requires {name:.200}, and it has no default"),
            )?;
        }
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, read) in members(reader, keyword) {
                let written = member(writer, keyword, name);
                if let Json::Array(read) = read {
                    let written = written.and_then(Json::as_array).unwrap_or_default();
                    self.spend(1 + read.len() + written.len())?;
                    let same = added(read, written).is_empty();
                    require(same, format_args!("{name:.200} has more {keyword} in the reader"))?;
                } else {
                    self.child(name, Some(read), written)?;
                }
            }
        }
        Ok(())
    }
}

/// Succeeds if one candidate does. Otherwise it returns the problem with the longest path, as the most specific.
fn any<'a>(candidates: &[&'a Json], mut attempt: impl FnMut(&'a Json) -> Outcome) -> Outcome {
    let mut best = ": the reader allows no value".to_owned();
    for candidate in candidates {
        let Err(problem) = attempt(candidate) else {
            return Ok(());
        };
        best = std::cmp::max_by_key(best, problem, |problem| problem.find(':'));
    }
    Err(best)
}

fn member<'a>(schema: &'a Json, keyword: &str, name: &str) -> Option<&'a Json> {
    schema.get(keyword)?.get(name)
}

/// The names that only the reader lists.
fn added<'a>(read: &'a [Json], written: impl IntoIterator<Item = &'a Json>) -> Vec<&'a str> {
    let written: HashSet<_> = written.into_iter().filter_map(Json::as_str).collect();
    read.iter().filter_map(Json::as_str).filter(|name| !written.contains(name)).collect()
}

/// The steps that reading a schema's lists takes.
fn size(schema: &Json) -> usize {
    ["type", "enum", "required"].iter().map(|keyword| list(schema, keyword).len()).sum()
}

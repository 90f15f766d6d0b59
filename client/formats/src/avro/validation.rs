//! The checks that need all of a schema's types to be defined. Names and defaults are checked only in new schemas.

use std::collections::HashSet;

use super::{Field, Kind, Node, NodeId, Schema, ensure, in_field, quoted};
use crate::ordered::Json;
use crate::{Error, MAX_STEPS};

impl Schema {
    pub(super) fn validate(&self, strict: bool) -> Result<(), Error> {
        for node in &self.nodes {
            let is_defined = node.name.is_empty() || !matches!(node.kind, Kind::Null);
            ensure(is_defined, format_args!("the type {} is not defined", quoted(&node.name)))?;
        }
        self.check_structure(self.root, 0, &mut vec![false; self.nodes.len()])?;
        let mut steps = 0;
        let mut new = self.nodes[self.imported..].iter().filter(|_| strict);
        new.try_for_each(|node| self.check_new(node, &mut steps))
    }

    /// Visits the types in the order in which they are printed, so that the printer's depth is bounded too.
    fn check_structure(&self, id: NodeId, depth: usize, seen: &mut [bool]) -> Result<(), Error> {
        if std::mem::replace(&mut seen[id.0], true) {
            return Ok(());
        }
        let depth = self[id].descend(depth)?;
        match &self[id].kind {
            Kind::Array(part) | Kind::Map(part) => self.check_structure(*part, depth, seen)?,
            Kind::Record(fields) => {
                for (name, field) in fields {
                    self.check_structure(field.node, depth, seen).map_err(in_field(name))?;
                }
            }
            Kind::Union(branches) => {
                let mut labels = HashSet::new();
                for &branch in branches {
                    let label = self[branch].label();
                    ensure(
                        labels.insert(label),
                        format_args!("a union contains {} twice", quoted(label)),
                    )?;
                    self.check_structure(branch, depth, seen)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn check_new(&self, node: &Node, steps: &mut usize) -> Result<(), Error> {
        node.label().split('.').try_for_each(check_name)?;
        match &node.kind {
            Kind::Enum(symbols, _) => symbols.iter().try_for_each(|symbol| check_name(symbol)),
            Kind::Record(fields) => fields.iter().try_for_each(|(name, field)| {
                check_name(name)?;
                let is_valid = field.default.is_none() || self.has_valid_default(field, 0, steps);
                ensure(*steps <= MAX_STEPS, format_args!("the defaults are too complex to check"))?;
                ensure(is_valid, format_args!("the default does not have the field's type"))
                    .map_err(in_field(name))
            }),
            _ => Ok(()),
        }
    }

    fn has_valid_default(&self, field: &Field, depth: usize, steps: &mut usize) -> bool {
        *steps += 1;
        match (&field.default, &self[field.node].kind) {
            // The parser leaves only NaN and the infinities as strings.
            (Some(Json::String(_)), Kind::Float | Kind::Double) => true,
            (Some(default), _) => self.is_default(field.node, default, depth, steps),
            (None, _) => false,
        }
    }

    /// Like Java, this does not check the contents of a string.
    fn is_default(&self, id: NodeId, json: &Json, depth: usize, steps: &mut usize) -> bool {
        *steps += 1;
        let (Ok(depth), ..=MAX_STEPS) = (self[id].descend(depth), *steps) else {
            return false;
        };
        match (&self[id].kind, json) {
            (Kind::Null, Json::Null)
            | (Kind::Boolean, Json::Bool(_))
            | (Kind::Float | Kind::Double, Json::Number(_))
            | (Kind::String | Kind::Bytes | Kind::Enum(..) | Kind::Fixed(_), Json::String(_)) => {
                true
            }
            (Kind::Int, _) => json.as_number::<i32>().is_some(),
            (Kind::Long, _) => json.as_number::<i64>().is_some(),
            (Kind::Array(id), Json::Array(items)) => {
                items.iter().all(|item| self.is_default(*id, item, depth, steps))
            }
            (Kind::Map(id), Json::Object(map)) => {
                map.values().all(|item| self.is_default(*id, item, depth, steps))
            }
            (Kind::Union(branches), _) => {
                branches.iter().any(|id| self.is_default(*id, json, depth, steps))
            }
            (Kind::Record(fields), Json::Object(members)) => fields.iter().all(|(name, field)| {
                *steps += name.len() / 64;
                match members.get(name) {
                    Some(value) => self.is_default(field.node, value, depth, steps),
                    None => self.has_valid_default(field, depth, steps),
                }
            }),
            _ => false,
        }
    }
}

fn check_name(name: &str) -> Result<(), Error> {
    let is_valid = name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|next| next.is_alphanumeric() || next == '_');
    let rule = "a name has only letters, digits and underscores, and does not start with a digit";
    ensure(is_valid, format_args!("{} is not valid in Avro: {rule}", quoted(name)))
}

//! Debezium's transforms.

mod event_router;
mod expand_json;
mod logical_table;
mod new_record_state;
#[cfg(test)]
mod tests;
mod timezone;

use std::sync::Arc;

use odeon_connect::data::{DataError, Factory, Field, JavaRegex, Replacement, Transform, Type};
use odeon_connect::{ConfigError, Data, Plugin, Schema, Value};

/// The plugins of this crate, to add to a worker.
pub fn plugins() -> Vec<Plugin> {
    factories().into_iter().map(Plugin::transform).collect()
}

fn factories() -> Vec<Factory<dyn Transform>> {
    let mut all = vec![event_router::factory(), timezone::factory()];
    all.extend(new_record_state::factories());
    all.extend(logical_table::factories());
    all
}

/// The schema of a change event, or `None` for other data, such as a heartbeat or a value without a schema.
pub fn envelope_schema(data: &Data) -> Option<&Arc<Schema>> {
    let Value::Struct(value) = &data.value else {
        return None;
    };
    let schema = data.schema.as_ref().unwrap_or(value.schema());
    let name = schema.name.as_deref()?;
    name.ends_with(".Envelope").then_some(schema)
}

/// The index and the definition of a struct's field.
fn find<'a>(schema: &'a Schema, name: &str) -> Option<(usize, &'a Field)> {
    let mut fields = schema.fields().iter().enumerate();
    fields.find(|(_, field)| field.name == name)
}

/// A required struct schema with the name, version, description and parameters of `schema`, and other fields.
fn with_fields(schema: &Schema, fields: Vec<Field>) -> Result<Schema, DataError> {
    let mut names = std::collections::HashSet::new();
    if let Some(twice) = fields.iter().find(|field| !names.insert(&*field.name)) {
        let name = &*twice.name;
        return Err(DataError::new(format!("the result would have two fields named {name:?}")));
    }
    let mut result = Schema::new(Type::Struct(fields));
    result.name.clone_from(&schema.name);
    result.version = schema.version;
    result.doc.clone_from(&schema.doc);
    result.parameters.clone_from(&schema.parameters);
    Ok(result)
}

/// A regular expression with its replacement.
struct Rewrite(JavaRegex, Replacement);

impl Rewrite {
    /// Compiles the values of the keys `PREFIX.regex` and `PREFIX.replacement`.
    fn new(prefix: &str, regex: &str, replacement: &str) -> Result<Self, ConfigError> {
        let regex = JavaRegex::new(&format!("{prefix}.regex"), regex)?;
        let invalid =
            |reason| ConfigError::invalid(&format!("{prefix}.replacement"), replacement, reason);
        let replacement = Replacement::new(replacement, &regex).map_err(invalid)?;
        Ok(Self(regex, replacement))
    }

    /// The rewritten text, if the whole text matches.
    fn apply(&self, text: &str) -> Option<Arc<str>> {
        let rewrite = || self.0.replace_first(text, &self.1).into();
        self.0.matches(text).then(rewrite)
    }
}

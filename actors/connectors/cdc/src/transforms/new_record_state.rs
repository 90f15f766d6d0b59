//! `ExtractNewRecordState`, which replaces a change event with its row.

use std::sync::Arc;

use odeon_connect::data::{DataError, Factory, Field, SchemaCache, Struct, Text, Transform};
use odeon_connect::{ConfigError, Data, Record, Schema, Value};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{envelope_schema, find, with_fields};

#[derive(Deserialize, JsonSchema)]
#[serde(default)]
struct Settings {
    /// What becomes of a delete and of the tombstone after it. `tombstone`, the default, gives the delete a null
    /// value; `delete-to-tombstone` also removes its schema; `rewrite` keeps the old row, and adds the field
    /// `__deleted` to every row; `drop` drops the delete. Only `rewrite-with-tombstone` keeps the tombstone.
    delete_tombstone_handling_mode: Option<Mode>,
    /// The older key for deletes, used without `delete.tombstone.handling.mode`: `drop`, `rewrite`, or `none` for a
    /// null value. It is `drop` if only `drop.tombstones` is set.
    delete_handling_mode: Option<OldMode>,
    /// The older key for tombstones, used without `delete.tombstone.handling.mode`. False keeps them.
    drop_tombstones: Option<bool>,
    /// Fields of the event to add to the row, such as `op,table,source.ts_ms:changed_at`. A name after a colon renames
    /// the field.
    add_fields: Vec<String>,
    /// The prefix of the added fields' names.
    add_fields_prefix: String,
    /// Fields of the event to add as headers, written as in `add.fields`.
    add_headers: Vec<String>,
    /// The prefix of the added headers' names.
    add_headers_prefix: String,
    /// The older key for fields of `source` to add to the row.
    add_source_fields: Vec<String>,
    /// The older key that adds the operation as the header `__debezium-operation`.
    operation_header: bool,
    /// A string column whose value becomes the topic, unless it is null or blank.
    route_by_field: String,
    /// Whether the `rewrite` modes replace a null with its column's default.
    replace_null_with_default: bool,
    /// Not implemented: it needs the transform `ExtractChangedRecordState`.
    drop_fields_header_name: String,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            delete_tombstone_handling_mode: None,
            delete_handling_mode: None,
            drop_tombstones: None,
            add_fields: Vec::new(),
            add_fields_prefix: "__".into(),
            add_headers: Vec::new(),
            add_headers_prefix: "__".into(),
            add_source_fields: Vec::new(),
            operation_header: false,
            route_by_field: String::new(),
            replace_null_with_default: true,
            drop_fields_header_name: String::new(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum Mode {
    Drop,
    Tombstone,
    Rewrite,
    RewriteWithTombstone,
    DeleteToTombstone,
}

#[derive(Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum OldMode {
    Drop,
    Rewrite,
    None,
}

pub(super) fn factories() -> [Factory<dyn Transform>; 2] {
    let factory = |name: &str, documentation, default: Mode| {
        let class = format!("io.debezium.transforms.{name}");
        Factory::<dyn Transform>::new(class, documentation, move |settings| {
            let transform = NewRecordState::new(settings, default);
            Ok(Box::new(transform.map_err(|error| vec![error])?))
        })
    };
    [
        factory(
            "ExtractNewRecordState",
            "Replaces a change event with the row after the change.",
            Mode::Tombstone,
        ),
        factory(
            "UnwrapFromEnvelope",
            "The old name of `ExtractNewRecordState`. By default it drops deletes.",
            Mode::Drop,
        ),
    ]
}

/// An entry of `add.fields` or `add.headers`.
struct Reference {
    /// The struct of the envelope that has the field, or `None` for the envelope itself.
    parent: Option<String>,
    field: String,
    name: Text,
}

impl Reference {
    fn parse(key: &str, prefix: &str, text: &str) -> Result<Self, ConfigError> {
        let (path, alias) =
            text.split_once(':').map_or((text, None), |(path, alias)| (path, Some(alias)));
        let (parent, field) = match path.split_once('.') {
            Some((parent, field)) => (Some(parent), field),
            None => match path {
                "op" | "ts_ms" | "ts_us" | "ts_ns" => (None, path),
                "id" | "total_order" | "data_collection_order" => (Some("transaction"), path),
                _ => (Some("source"), path),
            },
        };
        let is_name = |name: &str| !name.is_empty() && !name.contains(':');
        if !is_name(field) || field.contains('.') || !alias.is_none_or(is_name) {
            let reason = "expected FIELD or STRUCT.FIELD, optionally followed by :NEW_NAME";
            return Err(ConfigError::invalid(key, text, reason));
        }
        let name = alias.map_or_else(|| path.replace('.', "_"), String::from);
        Ok(Self {
            parent: parent.map(String::from),
            field: field.into(),
            name: format!("{prefix}{name}").into(),
        })
    }

    /// Finds the field. One that its struct lacks is looked up in the envelope, where a transform may have put it.
    fn resolve(&self, envelope: &Schema) -> Option<Added> {
        let nested = self.parent.as_ref().and_then(|parent| {
            let (outer, parent) = find(envelope, parent)?;
            let (inner, field) = find(&parent.schema, &self.field)?;
            Some((outer, Some(inner), field))
        });
        let top = || find(envelope, &self.field).map(|(index, field)| (index, None, field));
        let (outer, inner, field) = nested.or_else(top)?;
        let mut schema = Schema::clone(&field.schema).optional();
        schema.default = None;
        let field = Field::new(self.name.clone(), schema);
        Some(Added { outer, inner, field })
    }
}

/// A [`Reference`] that was found in an envelope's schema.
struct Added {
    outer: usize,
    inner: Option<usize>,
    field: Field,
}

impl Added {
    fn value(&self, envelope: &[Value]) -> Value {
        let found = match (envelope.get(self.outer), self.inner) {
            (Some(Value::Struct(parent)), Some(inner)) => parent.values().get(inner),
            (_, Some(_)) => None,
            (value, None) => value,
        };
        found.cloned().unwrap_or_default()
    }
}

/// What is derived once from an envelope's schema.
struct Plan {
    before: Option<Side>,
    after: Option<Side>,
    fields: Vec<Added>,
    headers: Vec<Added>,
}

/// The field `before` or `after`.
struct Side {
    index: usize,
    schema: Arc<Schema>,
    output: Arc<Schema>,
}

struct NewRecordState {
    mode: Mode,
    keeps_tombstones: bool,
    fields: Vec<Reference>,
    headers: Vec<Reference>,
    route_by: String,
    uses_defaults: bool,
    plans: SchemaCache<Plan>,
}

impl NewRecordState {
    fn new(settings: Settings, default: Mode) -> Result<Self, ConfigError> {
        if !settings.drop_fields_header_name.is_empty() {
            let reason = "drop.fields.header.name is not implemented";
            return Err(ConfigError::new("drop.fields.header.name", reason));
        }
        let old = (settings.delete_handling_mode, settings.drop_tombstones);
        let keeps = settings.drop_tombstones == Some(false);
        let (mode, keeps_tombstones) = match (settings.delete_tombstone_handling_mode, old) {
            (Some(Mode::RewriteWithTombstone), _) => (Mode::Rewrite, true),
            (Some(mode), _) => (mode, false),
            (None, (None, None)) => (default, false),
            (None, (None | Some(OldMode::Drop), _)) => (Mode::Drop, keeps),
            (None, (Some(OldMode::Rewrite), _)) => (Mode::Rewrite, keeps),
            (None, (Some(OldMode::None), _)) => (Mode::Tombstone, keeps),
        };
        let parse = |key, prefix: &str, texts: &[String]| -> Result<Vec<_>, ConfigError> {
            let one = |text: &String| Reference::parse(key, prefix, text);
            texts.iter().map(one).collect()
        };
        let (prefix, list) = (&settings.add_fields_prefix, &settings.add_fields);
        let mut fields = parse("add.fields", prefix, list)?;
        let of_source = |name| format!("source.{name}:{name}");
        let list: Vec<_> = settings.add_source_fields.iter().map(of_source).collect();
        fields.extend(parse("add.source.fields", "__", &list)?);
        let (prefix, list) = (&settings.add_headers_prefix, &settings.add_headers);
        let mut headers = parse("add.headers", prefix, list)?;
        if settings.operation_header {
            let operation = "op:debezium-operation";
            headers.push(Reference::parse("operation.header", "__", operation)?);
        }
        Ok(Self {
            mode,
            keeps_tombstones,
            fields,
            headers,
            route_by: settings.route_by_field,
            uses_defaults: settings.replace_null_with_default,
            plans: SchemaCache::default(),
        })
    }
}

impl Plan {
    fn new(
        envelope: &Schema,
        rewrites: bool,
        [fields, headers]: [&[Reference]; 2],
    ) -> Result<Self, DataError> {
        let resolve = |references: &[Reference]| -> Vec<Added> {
            let found = references.iter().filter_map(|one| one.resolve(envelope));
            found.collect()
        };
        let (fields, headers) = (resolve(fields), resolve(headers));
        let side = |name| {
            let side = |(index, row): (usize, &Field)| {
                let mut all = row.schema.fields().to_vec();
                all.extend(rewrites.then(|| Field::new("__deleted", Schema::string().optional())));
                all.extend(fields.iter().map(|added| added.field.clone()));
                Ok(Side {
                    index,
                    schema: Arc::clone(&row.schema),
                    output: with_fields(&row.schema, all)?.into(),
                })
            };
            find(envelope, name).map(side).transpose()
        };
        Ok(Self { before: side("before")?, after: side("after")?, fields, headers })
    }
}

impl Transform for NewRecordState {
    fn apply(&mut self, mut record: Record) -> Result<Option<Record>, DataError> {
        if record.value.value.is_null() {
            for header in self.headers.iter().filter(|header| header.field == "op") {
                record = record.header(header.name.clone(), "d");
            }
            return Ok(self.keeps_tombstones.then_some(record));
        }
        let Some(schema) = envelope_schema(&record.value) else {
            return Ok(Some(record));
        };
        let rewrites = self.mode == Mode::Rewrite;
        let derive = || Plan::new(schema, rewrites, [&self.fields, &self.headers]);
        let plan = self.plans.get(schema, derive)?;
        let Value::Struct(envelope) = std::mem::take(&mut record.value).value else {
            return Ok(None);
        };
        let mut envelope = envelope.into_values();
        for header in &plan.headers {
            let data = Data::new(Arc::clone(&header.field.schema), header.value(&envelope));
            record = record.header(header.field.name.clone(), data);
        }
        let has_row = |side: &&Side| envelope.get(side.index).is_some_and(|row| !row.is_null());
        let (side, is_delete) =
            match (plan.after.as_ref().filter(has_row), plan.before.as_ref().filter(has_row)) {
                (Some(after), _) => (after, false),
                (None, Some(before)) if self.mode != Mode::Drop => (before, true),
                // A truncate, a message, or a delete that is dropped.
                _ => return Ok(None),
            };
        let added = plan.fields.iter().map(|field| field.value(&envelope));
        let added: Vec<_> = added.collect();
        let Value::Struct(row) = std::mem::take(&mut envelope[side.index]) else {
            return Err(DataError::new("the change event's row is not a struct"));
        };
        if !self.route_by.is_empty() {
            route(&mut record, &row, &self.route_by)?;
        }
        if is_delete && !rewrites {
            let after = plan.after.as_ref().filter(|_| self.mode == Mode::Tombstone);
            record.value.schema = after.map(|after| Arc::clone(&after.schema));
            return Ok(Some(record));
        }
        let mut values = row.into_values();
        if rewrites {
            for (value, field) in values.iter_mut().zip(side.schema.fields()) {
                if self.uses_defaults && value.is_null() {
                    *value = field.schema.default.clone().unwrap_or_default();
                }
            }
            values.push(Text::from_static(if is_delete { "true" } else { "false" }).into());
        }
        values.extend(added);
        record.value = Struct::new(Arc::clone(&side.output), values)?.into();
        Ok(Some(record))
    }
}

fn route(record: &mut Record, row: &Struct, name: &str) -> Result<(), DataError> {
    let problem = |problem| DataError::new(format!("the route.by.field {name:?} {problem}"));
    match row.get(name).ok_or_else(|| problem("is not a column"))? {
        Value::String(topic) if !topic.trim().is_empty() => record.topic = (**topic).into(),
        Value::Null | Value::String(_) => {}
        _ => return Err(problem("is not a string")),
    }
    Ok(())
}

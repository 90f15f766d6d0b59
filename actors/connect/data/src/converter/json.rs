//! `JsonConverter`: JSON, alone or in an envelope with its schema.

mod read;
mod schema;
mod write;

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::cache::{self, MAX_CACHE_BYTES, SchemaCache};
use crate::config::enabled;
use crate::json::{self, Schemaless, lenient};
use crate::{ConfigError, Converter, Data, DataError, Factory, Schema, Text};
use write::Writer;

const DOCUMENTATION: &str = "JSON. With `schemas.enable`, each key or value is an envelope \
    `{\"schema\": ..., \"payload\": ...}`. Bytes are written in base64, and dates and times as numbers.";

#[derive(Deserialize, JsonSchema)]
struct Settings {
    /// Whether each key or value is an envelope with the fields `schema` and `payload`. Set it to false for plain JSON.
    #[serde(default = "enabled")]
    schemas_enable: bool,
    /// The largest number of schemas that the converter keeps parsed or serialized.
    #[serde(default = "cache_size")]
    #[schemars(range(min = 0))]
    schemas_cache_size: i32,
    /// A schema in the envelope's notation. If it is set, and `schemas.enable` is true, a sink reads every record as
    /// plain JSON with this schema.
    schema_content: Option<String>,
    /// How decimals are written: the unscaled value in base64, or a JSON number. Both forms are read.
    #[serde(default)]
    decimal_format: DecimalFormat,
    /// Whether a null is replaced by its schema's default, on reading and on writing.
    #[serde(default = "enabled")]
    replace_null_with_default: bool,
}

fn cache_size() -> i32 {
    1000
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
enum DecimalFormat {
    #[default]
    Base64,
    Numeric,
}

pub(super) fn factory() -> Factory<dyn Converter> {
    Factory::<dyn Converter>::new(
        "org.apache.kafka.connect.json.JsonConverter",
        DOCUMENTATION,
        |settings: Settings| {
            let fixed_schema = match settings.schema_content.as_deref() {
                None | Some("") => None,
                Some(content) => schema::parse(content, settings.replace_null_with_default)
                    .map_err(|error| {
                        vec![ConfigError::invalid("schema.content", content, error)]
                    })?,
            };
            Ok(Box::new(JsonConverter {
                fixed_schema,
                serialized: SchemaCache::new(settings.schemas_cache_size as usize),
                parsed: HashMap::new(),
                parsed_bytes: 0,
                last_parsed: None,
                buffer: Vec::new(),
                replaced_nulls: Cell::new(0),
                settings,
            }))
        },
    )
}

/// The text of a schema, and the schema unless the text is `null`.
type ParsedSchema = (Arc<str>, Option<Arc<Schema>>);

struct JsonConverter {
    settings: Settings,
    fixed_schema: Option<Arc<Schema>>,
    serialized: SchemaCache<Vec<u8>>,
    parsed: HashMap<Arc<str>, Option<Arc<Schema>>>,
    parsed_bytes: usize,
    last_parsed: Option<ParsedSchema>,
    buffer: Vec<u8>,
    replaced_nulls: Cell<u64>,
}

impl Converter for JsonConverter {
    fn encode(&mut self, _: &str, data: &Data) -> Result<Option<Bytes>, DataError> {
        if data.schema.is_none() && data.value.is_null() {
            return Ok(None);
        }
        let settings = &self.settings;
        self.buffer.clear();
        self.buffer.shrink_to(1 << 20);
        let mut writer = Writer { out: &mut self.buffer, settings };
        if settings.schemas_enable {
            writer.raw(br#"{"schema":"#);
            writer.raw(match &data.schema {
                Some(schema) => {
                    self.serialized.get(schema, || schema::serialize(schema, settings))?
                }
                None => b"null",
            });
            writer.raw(br#","payload":"#);
        }
        writer.value(data.schema.as_ref(), &data.value)?;
        if settings.schemas_enable {
            writer.raw(b"}");
        }
        Ok(Some(Bytes::copy_from_slice(&self.buffer)))
    }

    fn decode(&mut self, _: &str, bytes: Option<Bytes>) -> Result<Data, DataError> {
        let Some(bytes) = bytes else {
            return Ok(Data::NULL);
        };
        let document = json::document(bytes)?;
        self.document(&document).or_else(|error| {
            let repaired = lenient::without_padding(&lenient::without_lone_surrogates(&document));
            match *repaired == *document {
                true => Err(error),
                false => self.document(&repaired.into()),
            }
        })
    }

    fn take_replaced_nulls(&mut self) -> u64 {
        self.replaced_nulls.take()
    }
}

impl JsonConverter {
    fn document(&mut self, document: &Text) -> Result<Data, DataError> {
        match (self.settings.schemas_enable, &self.fixed_schema) {
            (false, _) if document.trim_ascii_start().is_empty() => Ok(Data::NULL),
            (false, _) => self.payload(document, document, None),
            (true, Some(schema)) => self.payload(document, document, Some(schema)),
            (true, None) => {
                self.with_last_schema(document).map_or_else(|| self.envelope(document), Ok)
            }
        }
    }

    /// Reads `payload`, which is a part of `document`.
    fn payload(
        &self,
        document: &Text,
        payload: &str,
        schema: Option<&Arc<Schema>>,
    ) -> Result<Data, DataError> {
        let (value, replaced) = match schema {
            Some(schema) => read::value(
                payload,
                Some(document),
                schema,
                self.settings.replace_null_with_default,
            )?,
            None => (json::parse(payload, Schemaless::new(document))?, 0),
        };
        self.replaced_nulls.set(self.replaced_nulls.get() + replaced);
        Ok(Data { schema: schema.cloned(), value })
    }

    /// Reads an envelope in the compact form that converters write, if it repeats the previous schema. The schema is
    /// most of a typical record, and this way it is only compared.
    fn with_last_schema(&self, document: &Text) -> Option<Data> {
        let (text, schema) = self.last_parsed.as_ref()?;
        let rest = document.strip_prefix(r#"{"schema":"#)?.strip_prefix(&**text)?;
        let payload = rest.strip_prefix(r#","payload":"#)?.strip_suffix('}')?;
        self.payload(document, payload, schema.as_ref()).ok()
    }

    fn envelope(&mut self, document: &Text) -> Result<Data, DataError> {
        let fields = match serde_json::from_str::<BTreeMap<String, &RawValue>>(document) {
            Err(error) if !error.is_data() => {
                return Err(DataError::new(format!("invalid JSON: {error}")));
            }
            fields => fields.unwrap_or_default(),
        };
        let (Some(schema), Some(payload), 2) =
            (fields.get("schema"), fields.get("payload"), fields.len())
        else {
            return Err(DataError::new(
                "JsonConverter with schemas.enable requires an object with exactly the fields \"schema\" and \
                 \"payload\"; set schemas.enable=false to read plain JSON",
            ));
        };
        let parsed = self.schema(schema.get())?;
        let data = self.payload(document, payload.get(), parsed.1.as_ref());
        self.last_parsed = Some(parsed);
        data
    }

    fn schema(&mut self, text: &str) -> Result<ParsedSchema, DataError> {
        if let Some((text, schema)) = self.parsed.get_key_value(text) {
            return Ok((Arc::clone(text), schema.clone()));
        }
        let schema = schema::parse(text, self.settings.replace_null_with_default)?;
        if self.parsed.len() >= self.settings.schemas_cache_size as usize
            || self.parsed_bytes >= MAX_CACHE_BYTES
        {
            self.parsed.clear();
            self.parsed_bytes = 0;
        }
        self.parsed_bytes += text.len() + schema.as_deref().map_or(0, cache::size_bytes);
        let text = Arc::<str>::from(text);
        self.parsed.insert(Arc::clone(&text), schema.clone());
        Ok((text, schema))
    }
}

//! The outbox `EventRouter`, which turns the rows inserted into an outbox table into the events that they describe.

use std::sync::Arc;

use odeon_connect::data::{DataError, Factory, Field, Struct, TopicCache, Transform};
use odeon_connect::{ConfigError, Data, Record, Schema, Value};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::expand_json::Expansion;
use super::{Rewrite, envelope_schema};
use crate::config::NameAdjustment;

#[derive(Deserialize, JsonSchema)]
#[serde(default)]
struct Settings {
    /// The column that becomes the header `id`.
    table_field_event_id: String,
    /// The column that becomes the key.
    #[serde(alias = "table_field_event_payload_id")]
    table_field_event_key: String,
    /// The column that becomes the value.
    table_field_event_payload: String,
    /// A timestamp column that becomes the record's timestamp. Default: the change event's `ts_ms`.
    table_field_event_timestamp: Option<String>,
    /// An integer column that becomes the version of the value's schema, if a column is placed in `envelope`.
    table_field_event_schema_version: Option<String>,
    /// More columns, each as `COLUMN:PLACE` or `COLUMN:PLACE:NEW_NAME`. The places are `header`, `partition` and
    /// `envelope`, which makes the value a struct of `payload` and these columns.
    table_fields_additional_placement: Vec<String>,
    /// What happens if the table lacks such a column.
    table_field_additional_missing: Missing,
    /// The older key: false means `table.field.additional.missing=ignore`.
    table_fields_additional_error_on_missing: bool,
    /// Whether a payload of JSON text becomes a struct. Text that cannot be expanded stays text, with a warning.
    table_expand_json_payload: bool,
    /// Whether a null in expanded JSON is left out, or kept with the type bytes.
    table_json_payload_null_behavior: Nulls,
    /// Whether an empty array in expanded JSON is left out, or kept as an array of strings.
    table_json_payload_empty_array_behavior: EmptyArrays,
    /// What an update of the table causes: `warn` and `error` log and drop it, and `fatal` makes it a bad record.
    #[serde(alias = "debezium_op_invalid_behavior")]
    table_op_invalid_behavior: OnUpdate,
    /// The string column that selects the topic.
    route_by_field: String,
    /// A regular expression on that column. A value that does not match is the topic itself.
    route_topic_regex: String,
    /// The topic, with groups of `route.topic.regex`.
    route_topic_replacement: String,
    /// Whether a null or blank payload gives a tombstone.
    route_tombstone_on_empty_payload: bool,
    /// How the names in an expanded payload are adjusted for Avro.
    field_name_adjustment_mode: NameAdjustment,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            table_field_event_id: "id".into(),
            table_field_event_key: "aggregateid".into(),
            table_field_event_payload: "payload".into(),
            table_field_event_timestamp: None,
            table_field_event_schema_version: None,
            table_fields_additional_placement: Vec::new(),
            table_field_additional_missing: Missing::Error,
            table_fields_additional_error_on_missing: true,
            table_expand_json_payload: false,
            table_json_payload_null_behavior: Nulls::Ignore,
            table_json_payload_empty_array_behavior: EmptyArrays::Ignore,
            table_op_invalid_behavior: OnUpdate::Warn,
            route_by_field: "aggregatetype".into(),
            route_topic_regex: "(?<routedByValue>.*)".into(),
            route_topic_replacement: "outbox.event.${routedByValue}".into(),
            route_tombstone_on_empty_payload: false,
            field_name_adjustment_mode: NameAdjustment::None,
        }
    }
}

#[derive(PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Missing {
    Error,
    Ignore,
}

#[derive(PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Nulls {
    Ignore,
    OptionalBytes,
}

#[derive(PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum EmptyArrays {
    Ignore,
    OptionalString,
}

#[derive(Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum OnUpdate {
    Warn,
    Error,
    Fatal,
}

pub(super) fn factory() -> Factory<dyn Transform> {
    Factory::<dyn Transform>::new(
        "io.debezium.transforms.outbox.EventRouter",
        "Turns each row that is inserted into an outbox table into the event that it describes.",
        |settings| {
            let router = EventRouter::new(settings);
            Ok(Box::new(router.map_err(|error| vec![error])?))
        },
    )
}

#[derive(PartialEq)]
enum Place {
    Header,
    Envelope,
    Partition,
}

/// An entry of `table.fields.additional.placement`.
struct Placement {
    column: String,
    place: Place,
    name: String,
}

impl Placement {
    fn parse(text: &str) -> Option<Self> {
        let (column, place, name) = match text.split(':').map(str::trim).collect::<Vec<_>>()[..] {
            [column, place] => (column, place, column),
            [column, place, name] => (column, place, name),
            _ => return None,
        };
        let place = match &*place.to_ascii_lowercase() {
            "header" => Place::Header,
            "envelope" => Place::Envelope,
            "partition" => Place::Partition,
            _ => return None,
        };
        (!column.is_empty() && !name.is_empty()).then(|| Self {
            column: column.into(),
            place,
            name: name.into(),
        })
    }
}

struct EventRouter {
    settings: Settings,
    placements: Vec<Placement>,
    route: Rewrite,
    topics: TopicCache<Arc<str>>,
    /// The schema of the last value. An equal one is replaced by it, so that the converter's cache finds it.
    last_schema: Option<Arc<Schema>>,
    warnings: u64,
}

/// A column's value, or its default in place of a null.
fn column(row: &Struct, name: &str) -> Result<Data, DataError> {
    let missing = || DataError::new(format!("the outbox table has no column {name:?}"));
    let found = row.fields().find(|(field, _)| field.name == name);
    let (field, value) = found.ok_or_else(missing)?;
    let default = field.schema.default.as_ref().filter(|_| value.is_null());
    let value = default.unwrap_or(value).clone();
    Ok(Data::new(Arc::clone(&field.schema), value))
}

fn wrong_type(name: &str, expected: &str) -> DataError {
    DataError::new(format!("the outbox column {name:?} is not {expected}"))
}

fn integer(name: &str, value: &Value) -> Result<Option<i32>, DataError> {
    match value.as_i64().map(i32::try_from) {
        Some(Ok(number)) => Ok(Some(number)),
        _ if value.is_null() => Ok(None),
        _ => Err(wrong_type(name, "a 32-bit integer")),
    }
}

fn timestamp_ms(row: &Struct, name: &str) -> Result<Option<i64>, DataError> {
    let Data { schema, value } = column(row, name)?;
    let logical = schema.as_ref().and_then(|schema| schema.name.as_deref());
    let logical = logical.and_then(|name| name.strip_prefix("io.debezium.time."));
    let found = match (logical, value) {
        (_, Value::Null) => return Ok(None),
        (_, Value::Timestamp(ms)) | (Some("Timestamp"), Value::Int64(ms)) => Some(ms),
        (Some("MicroTimestamp"), Value::Int64(micros)) => Some(micros / 1_000),
        (Some("NanoTimestamp"), Value::Int64(nanos)) => Some(nanos / 1_000_000),
        (Some("ZonedTimestamp"), Value::String(text)) => {
            text.parse().ok().map(jiff::Timestamp::as_millisecond)
        }
        _ => None,
    };
    let wrong = || wrong_type(name, "a timestamp");
    found.map(Some).ok_or_else(wrong)
}

impl EventRouter {
    fn new(settings: Settings) -> Result<Self, ConfigError> {
        let placement = |text: &String| {
            let reason = "expected COLUMN:PLACE or COLUMN:PLACE:NEW_NAME, with the place header, envelope or partition";
            let invalid =
                || ConfigError::invalid("table.fields.additional.placement", text, reason);
            Placement::parse(text).ok_or_else(invalid)
        };
        let placements = settings.table_fields_additional_placement.iter();
        let (regex, topic) = (&settings.route_topic_regex, &settings.route_topic_replacement);
        Ok(Self {
            placements: placements.map(placement).collect::<Result<_, _>>()?,
            route: Rewrite::new("route.topic", regex, topic)?,
            settings,
            topics: TopicCache::default(),
            last_schema: None,
            warnings: 0,
        })
    }

    /// Counts a problem, and returns whether to log it: the 1st, 2nd, 4th, 8th and so on.
    fn should_log(&mut self) -> bool {
        self.warnings += 1;
        self.warnings.is_power_of_two()
    }

    fn on_update(&mut self, topic: &str) -> Result<(), DataError> {
        let (logs, count) = (self.should_log(), self.warnings);
        let message = "EventRouter dropped an update of an outbox table";
        match self.settings.table_op_invalid_behavior {
            OnUpdate::Fatal => return Err(DataError::new("a row of the outbox table was updated")),
            OnUpdate::Warn if logs => tracing::warn!(topic, count, "{message}"),
            OnUpdate::Error if logs => tracing::error!(topic, count, "{message}"),
            _ => {}
        }
        Ok(())
    }

    fn payload(&mut self, row: &Struct, topic: &str) -> Result<Data, DataError> {
        let settings = &self.settings;
        let name = &settings.table_field_event_payload;
        let payload = column(row, name)?;
        let expansion = Expansion {
            names: settings.field_name_adjustment_mode,
            keeps_nulls: settings.table_json_payload_null_behavior == Nulls::OptionalBytes,
            keeps_empty_arrays: settings.table_json_payload_empty_array_behavior
                == EmptyArrays::OptionalString,
        };
        if let Some(json) = payload.value.as_str()
            && settings.table_expand_json_payload
        {
            match expansion.expand(name, json) {
                Ok(expanded) => return Ok(expanded),
                Err(error) if self.should_log() => {
                    let count = self.warnings;
                    tracing::warn!(topic, count, %error, "EventRouter could not expand a payload and sent it as text");
                }
                Err(_) => {}
            }
        }
        Ok(payload)
    }

    /// The struct of the payload and the columns that are placed beside it.
    fn wrap(&self, row: &Struct, route: &str, parts: Vec<(&str, Data)>) -> Result<Data, DataError> {
        let name = match row.schema().name.as_deref() {
            Some(name) => match name.rsplit_once('.') {
                Some((table, suffix)) => format!("{table}.{route}.{suffix}"),
                None => format!("{route}.{name}"),
            },
            None => route.into(),
        };
        let mut basics = Schema::string().named(name);
        if let Some(name) = &self.settings.table_field_event_schema_version {
            basics.version = integer(name, &column(row, name)?.value)?;
        }
        let part = |(name, data): (&str, Data)| Some((Field::new(name, data.schema?), data.value));
        let (fields, values) = parts.into_iter().filter_map(part).unzip();
        let schema = super::with_fields(&basics, fields)?;
        Ok(Struct::new(schema.into(), values)?.into())
    }

    fn share_schema(&mut self, value: &mut Data) -> Result<(), DataError> {
        match &self.last_schema {
            Some(last) if value.schema.as_ref() == Some(last) => {
                value.schema = Some(Arc::clone(last));
                value.value = match std::mem::take(&mut value.value) {
                    Value::Struct(old) => Struct::new(Arc::clone(last), old.into_values())?.into(),
                    other => other,
                };
            }
            _ => self.last_schema.clone_from(&value.schema),
        }
        Ok(())
    }
}

impl Transform for EventRouter {
    fn apply(&mut self, mut record: Record) -> Result<Option<Record>, DataError> {
        if envelope_schema(&record.value).is_none() {
            return Ok(Some(record).filter(|record| !record.value.value.is_null()));
        }
        let envelope = std::mem::take(&mut record.value).value;
        if envelope.get("op").and_then(Value::as_str) == Some("u") {
            return self.on_update(&record.topic).map(|()| None);
        }
        // Deletes, truncates and messages have no new row.
        let Some(Value::Struct(row)) = envelope.get("after") else {
            return Ok(None);
        };
        let payload = self.payload(row, &record.topic)?;
        let settings = &self.settings;
        let route = column(row, &settings.route_by_field)?.value;
        let no_route = || wrong_type(&settings.route_by_field, "a string");
        let route: Arc<str> = route.as_str().ok_or_else(no_route)?.into();
        let own_time = settings.table_field_event_timestamp.as_ref();
        let own_time = own_time.map_or(Ok(None), |name| timestamp_ms(row, name))?;
        record.timestamp_ms = own_time.or_else(|| envelope.get("ts_ms")?.as_i64());
        record.key = column(row, &settings.table_field_event_key)?;
        record.partition = None;
        record = record.header("id", column(row, &settings.table_field_event_id)?);

        let is_empty = payload.value.is_null()
            || (payload.value.as_str()).is_some_and(|text| text.trim().is_empty());
        let ignores_missing = settings.table_field_additional_missing == Missing::Ignore
            || !settings.table_fields_additional_error_on_missing;
        let mut parts = vec![("payload", payload)];
        for placement in &self.placements {
            let data = match column(row, &placement.column) {
                Err(_) if ignores_missing => continue,
                data => data?,
            };
            match placement.place {
                Place::Header => record = record.header(&*placement.name, data),
                Place::Envelope => parts.push((&placement.name, data)),
                Place::Partition => record.partition = integer(&placement.column, &data.value)?,
            }
        }
        if !(is_empty && settings.route_tombstone_on_empty_payload) {
            let is_wrapped = |placement: &Placement| placement.place == Place::Envelope;
            record.value = match self.placements.iter().any(is_wrapped) {
                true => self.wrap(row, &route, parts)?,
                false => parts.swap_remove(0).1,
            };
            self.share_schema(&mut record.value)?;
        }
        let topic = || self.route.apply(&route).unwrap_or(Arc::clone(&route));
        record.topic = self.topics.get(&route, topic);
        Ok(Some(record))
    }
}

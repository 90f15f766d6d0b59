//! Tests of what all registry converters share, with helpers for the tests of each format.

use std::sync::Mutex;

use odeon_connect_data::{Converter, converters};
use odeon_formats::client::Transport;
use serde_json::{Value as Json, json};

use super::*;
use crate::api::TaskContext;

/// A registry that has at most one schema, with id 1 and version 1 in every subject.
#[derive(Debug, Default)]
pub(super) struct OneSchema {
    pub(super) schema: Mutex<Option<Definition>>,
    requests: Mutex<Vec<String>>,
}

impl OneSchema {
    pub(super) fn with(format: Format, text: impl ToString) -> Arc<Self> {
        let schema = Some(Definition::new(format, text.to_string())).into();
        Arc::new(Self { schema, ..Self::default() })
    }
}

impl Transport for OneSchema {
    fn request(&self, _: &str, path: &str, body: &[u8]) -> Result<(u16, Vec<u8>), String> {
        self.requests.lock().unwrap().push(path.to_owned());
        let mut stored = self.schema.lock().unwrap();
        if path.ends_with("/versions?deleted=true") {
            return Ok((200, b"[]".into()));
        } else if path.contains("/versions?") {
            let new: Definition = serde_json::from_slice(body).unwrap();
            if let Err(error) = odeon_formats::Schema::parse(new.format, &new.text, &[], true) {
                return Ok((
                    422,
                    json!({"error_code": 42201, "message": error.to_string()}).to_string().into(),
                ));
            }
            *stored = Some(new);
        }
        let (status, body) = match &*stored {
            Some(one) => {
                (200, json!({"id": 1, "version": 1, "schemaType": one.format, "schema": one.text}))
            }
            None => (404, json!({"error_code": 40403, "message": "Schema not found"})),
        };
        Ok((status, body.to_string().into()))
    }
}

/// A registry with one subject, whose compatibility is `BACKWARD`. A version's number is also its id.
#[derive(Debug, Default)]
pub(super) struct Subject(Mutex<Vec<Definition>>);

fn parse(definition: &Definition) -> odeon_formats::Schema {
    odeon_formats::Schema::parse(definition.format, &definition.text, &[], true).unwrap()
}

impl Subject {
    pub(super) fn with(format: Format, texts: &[String]) -> Arc<Self> {
        let versions = texts.iter().map(|text| Definition::new(format, text));
        Arc::new(Self(Mutex::new(versions.collect())))
    }

    pub(super) fn len(&self) -> usize {
        self.0.lock().unwrap().len()
    }

    pub(super) fn parse(&self, id: usize) -> odeon_formats::Schema {
        parse(&self.0.lock().unwrap()[id - 1])
    }

    /// Writes data with a new converter, checks that it is read back unchanged, and returns its schema's id.
    pub(super) fn copy(self: &Arc<Self>, class: &str, config: &Json, data: &Data) -> usize {
        let mut converter = converter_on(class, config, self.clone()).unwrap();
        let bytes = converter.encode("t", data).unwrap().unwrap();
        let copy = converter.decode("t", Some(bytes.clone()), &[]).unwrap();
        assert_eq!(to_envelope(&copy)["payload"], to_envelope(data)["payload"]);
        bytes[4].into()
    }
}

impl Transport for Subject {
    fn request(&self, method: &str, path: &str, body: &[u8]) -> Result<(u16, Vec<u8>), String> {
        let mut versions = self.0.lock().unwrap();
        let last = path.split('?').next().unwrap().rsplit('/').next().unwrap();
        let id = match (method, last) {
            ("GET", "versions") => {
                return Ok((200, json!(Vec::from_iter(1..=versions.len())).to_string().into()));
            }
            ("GET", _) => last.parse().unwrap_or(versions.len()),
            _ => {
                let definition = serde_json::from_slice(body).unwrap();
                let new = parse(&definition);
                match versions.iter().position(|old| parse(old).identity() == new.identity()) {
                    Some(at) => at + 1,
                    None if last != "versions" => {
                        return Ok((404, br#"{"error_code":40403,"message":""}"#.into()));
                    }
                    None => {
                        let problems =
                            versions.last().map(|old| new.incompatibilities(&parse(old)).unwrap());
                        assert_eq!(problems.unwrap_or_default(), [""; 0], "{}", definition.text);
                        versions.push(definition);
                        versions.len()
                    }
                }
            }
        };
        let Definition { format, text, .. } = &versions[id - 1];
        Ok((
            200,
            json!({"id": id, "version": id, "schemaType": format, "schema": text})
                .to_string()
                .into(),
        ))
    }
}

/// A change event that inserts a row with these columns.
pub(super) fn event(columns: &[(&str, Schema, Value)]) -> Data {
    use odeon_connect_data::Struct;
    let row = Schema::structure(columns.iter().map(|(name, schema, _)| (*name, schema.clone())));
    let row = Arc::new(row.named("shop.Value").optional());
    let after = Struct::new(row.clone(), columns.iter().map(|(.., value)| value.clone()).collect());
    let envelope =
        Schema::structure([("before", row.clone()), ("after", row)]).named("shop.Envelope");
    Struct::new(envelope.into(), vec![Value::Null, after.unwrap().into()]).unwrap().into()
}

/// A value converter on `registry`.
pub(super) fn converter(
    class: &str,
    config: &Json,
    registry: &Arc<OneSchema>,
) -> Result<RegistryConverter, Vec<ConfigError>> {
    converter_on(class, config, registry.clone())
}

fn converter_on(
    class: &str,
    config: &Json,
    registry: Arc<dyn Transport>,
) -> Result<RegistryConverter, Vec<ConfigError>> {
    let mapping = mappings().into_iter().find(|one| one.is_named(class)).unwrap();
    let text = |value: &Json| value.to_string().trim_matches('"').to_owned();
    let properties =
        config.as_object().unwrap().iter().map(|(key, value)| (key.clone(), text(value)));
    let task = &TaskContext::new("c", 0, 1);
    let environment = Environment { task, local: Some(registry), is_worker_default: false };
    RegistryConverter::new(&mapping, &properties.collect(), Part::Value, &environment)
}

fn json_converter() -> Box<dyn Converter> {
    let factory = converters().into_iter().find(|one| one.is_named("JsonConverter")).unwrap();
    factory.create(&[("replace.null.with.default".into(), "false".into())].into()).unwrap()
}

/// The data in one of `JsonConverter`'s envelopes.
pub(super) fn from_envelope(envelope: &impl ToString) -> Data {
    json_converter().decode("t", Some(envelope.to_string().into())).unwrap()
}

pub(super) fn to_envelope(data: &Data) -> Json {
    json_converter()
        .encode("t", data)
        .unwrap()
        .map_or(Json::Null, |bytes| serde_json::from_slice(&bytes).unwrap())
}

pub(super) fn round_trip(class: &str, config: &Json, data: &Data) -> Result<Data, RegistryError> {
    let mut converter = converter(class, config, &Arc::default()).unwrap();
    let bytes = converter.encode("t", data)?;
    converter.decode("t", bytes, &[])
}

/// Decodes another producer's record, and returns its value as JSON.
pub(super) fn read(
    class: &str,
    format: Format,
    schema: &str,
    payload: &[u8],
) -> Result<Json, String> {
    let mut converter = converter(class, &json!({}), &OneSchema::with(format, schema)).unwrap();
    let data = converter.decode("t", Some([&prefix(1)[..], payload].concat().into()), &[]);
    data.map(|data| to_envelope(&data)["payload"].take()).map_err(|error| error.to_string())
}

pub(super) fn every_type() -> Data {
    use odeon_connect_data::{Decimal, Struct};
    let inner = Schema::structure([("id", Schema::int64())]).named("shop.Value").optional();
    let row = Struct::new(inner.clone().into(), vec![i64::MIN.into()]).unwrap();
    let (schemas, values): (Vec<Schema>, Vec<Value>) = [
        (inner.clone(), Value::Null),
        (inner, row.into()),
        (Schema::int8().optional(), 0_i8.into()),
        (Schema::int32().optional().default_value(5), Value::Null),
        (Schema::int64().named("io.debezium.time.MicroTime"), 7_i64.into()),
        (Schema::float32(), 0.1_f32.into()),
        (Schema::float64(), f64::INFINITY.into()),
        (Schema::boolean(), false.into()),
        (Schema::string().parameter("note", "\"}];"), "é".into()),
        (Schema::bytes(), vec![0_u8, 255].into()),
        (Schema::decimal(2), Decimal::new(i128::MIN, 2).into()),
        (Schema::date(), Value::Date(-1)),
        (Schema::time(), Value::Time(86_399_999)),
        (Schema::timestamp(), Value::Timestamp(-1)),
        (Schema::array(Schema::int16()), Value::Array(vec![1_i16.into()])),
        (
            Schema::map(Schema::string(), Schema::date()),
            Value::Map(vec![("k".into(), Value::Date(1))]),
        ),
        (
            Schema::map(Schema::int32(), Schema::int32().optional()),
            Value::Map(vec![(0.into(), Value::Null)]),
        ),
    ]
    .into_iter()
    .unzip();
    let fields = schemas.into_iter().enumerate().map(|(at, schema)| (format!("f{at}"), schema));
    Struct::new(Schema::structure(fields).named("shop.Envelope").version(1).into(), values)
        .unwrap()
        .into()
}

#[test]
fn equal_schemas_are_registered_once_for_each_topic() {
    let row = json!({"schema": {"type": "struct", "name": "n.R", "fields": []}, "payload": {}});
    for (key, value, path) in [
        ("normalize.schemas", "true", "t-value/versions?normalize=true"),
        ("auto.register.schemas", "false", "t-value?normalize=false"),
        ("value.subject.name.strategy", "RecordNameStrategy", "n.R/versions?normalize=false"),
        (
            "value.subject.name.strategy",
            "TopicRecordNameStrategy",
            "t-n.R/versions?normalize=false",
        ),
    ] {
        let registry = OneSchema::with(Format::Avro, "\"int\"");
        let mut converter = converter("Avro", &json!({key: value}), &registry).unwrap();
        for topic in ["t", "u", "t", "u"] {
            assert_eq!(*converter.encode(topic, &from_envelope(&row)).unwrap().unwrap(), prefix(1));
        }
        let mut requests = registry.requests.lock().unwrap();
        requests.retain(|path| path.starts_with("/subjects/"));
        assert_eq!((requests.len(), &requests[0]), (2, &format!("/subjects/{path}")));
    }
}

#[test]
fn a_full_cache_evicts_only_as_much_as_it_must() {
    let mut converter = converter("Avro", &json!({}), &Arc::default()).unwrap();
    for topic in 0..70 {
        converter.cache(&topic.to_string(), &Memory(MAX_CACHE_BYTES / 64), false);
    }
    assert_eq!(converter.topics.len(), 64);
}

#[test]
fn an_unknown_schema_is_requested_again_in_the_next_batch() {
    let registry = Arc::default();
    let mut converter = converter("Avro", &json!({}), &registry).unwrap();
    let headers =
        [RecordHeader { key: "__value_schema_id".into(), value: Some(vec![1; 17].into()) }];
    let record = || Some(Bytes::from_static(&[14]));
    for _ in 0..2 {
        assert!(matches!(
            converter.decode("t", record(), &headers),
            Err(RegistryError::Rejected(_))
        ));
    }
    assert_eq!(registry.requests.lock().unwrap().len(), 1);
    *registry.schema.lock().unwrap() = Some(Definition::new(Format::Avro, "\"int\""));
    converter.start_batch();
    assert_eq!(converter.decode("t", record(), &headers).unwrap().value, Value::Int32(7));
}

#[test]
fn a_security_setting_that_is_not_honoured_is_rejected_without_showing_a_password() {
    let oauth = "bearer.auth.credentials.source=OAUTHBEARER bearer.auth.client.id=a bearer.auth.client.secret=hunter2 \
                 bearer.auth.issuer.endpoint.url=file:token";
    for (url, settings, expected) in [
        ("", "basic.auth.user.info=u:hunter2", "without schema.registry.url"),
        ("ftp://u:hunter2@r", "", "expected URLs"),
        ("http://r", "schema.registry.ssl.key.password=hunter2", "no effect on an http URL"),
        ("https://r", "schema.registry.ssl.truststore.location=ca.pem", "odeon.connect.file.dirs"),
        ("https://r", "schema.registry.ssl.other=hunter2", "not a TLS property"),
        ("http://r", "rule.executors=encrypt", "not implemented"),
        ("http://r", "basic.auth.credentials.source=USER_INFO", "expected one registry login"),
        ("http://r", "bearer.auth.client.secret=hunter2", "no effect without it"),
        ("http://r", oauth, "expected an http or https URL"),
    ] {
        let settings = settings.split(' ').filter_map(|pair| pair.split_once('='));
        let config = settings.chain([("schema.registry.url", url)]).collect();
        let errors = format!("{:?}", converter("Avro", &config, &Arc::default()).err());
        assert!(errors.contains(expected) && !errors.contains("hunter2"), "{errors}");
    }
}

/// Reads a record with a converter of a connector that 0.1.1 created.
fn read_as_0_1_1(format: Format, text: &str, payload: &[u8]) -> Value {
    let factory = match format {
        Format::Json => super::json::factory(),
        _ => protobuf::factory(),
    };
    let environment = Environment {
        task: &TaskContext::new("c", 0, 1).with_created_format(Some(7)),
        local: Some(OneSchema::with(format, text)),
        is_worker_default: false,
    };
    let mut converter =
        RegistryConverter::new(&factory, &Properties::new(), Part::Value, &environment).unwrap();
    let bytes = [&prefix(1)[..], payload].concat();
    let data = converter.decode("t", Some(bytes.into()), &[]).unwrap();
    data.value
}

#[test]
fn a_connector_of_0_1_1_still_reads_milliseconds_and_a_struct_for_each_union() {
    let text = "syntax = 'proto3'; import 'google/protobuf/timestamp.proto';
                message M { google.protobuf.Timestamp at = 1; }";
    let row = read_as_0_1_1(Format::Protobuf, text, &[0, 10, 4, 8, 1, 16, 1]);
    assert_eq!(row.get("at"), Some(&Value::Timestamp(1000)));

    let text = r#"{"oneOf": [{"const": "a"}, {"const": "b"}]}"#;
    let union = read_as_0_1_1(Format::Json, text, br#""b""#);
    let branch = union.get("io.confluent.connect.json.OneOf.field.1");
    assert_eq!(branch.and_then(Value::as_str), Some("b"));
}

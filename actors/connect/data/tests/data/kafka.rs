//! Compares with the results of Kafka Connect 4.3.1's classes, as `ConnectCases.java` records them.
//!
//! The cases come from `fixtures/kafka.jsonl`, or from the file that `cargo xtask connect-data` generates.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use odeon_connect_data::{
    Bytes, Converter, Data, Decimal, Logical, Properties, Record, Schema, Struct, Transform, Type,
    Value, converters, predicates, transforms,
};
use serde_json::Value as Json;

use crate::create;

#[test]
#[expect(clippy::disallowed_methods, reason = "the generated cases are in a real file")]
fn converters_transforms_and_predicates_agree_with_kafka() {
    let cases = match std::env::var_os("ODEON_CONNECT_CASES") {
        Some(file) => String::from_utf8(std::fs::read(file).unwrap()).unwrap(),
        None => include_str!("../../fixtures/kafka.jsonl").to_owned(),
    };
    let mut plugins = Plugins::default();
    // For each class: results, rejections and disagreements.
    let mut counts = BTreeMap::<String, [usize; 3]>::new();
    for line in cases.lines() {
        let case: Json = serde_json::from_str(line).unwrap();
        let class = text(&case["class"]).rsplit('.').next().unwrap();
        let count = counts.entry(class.split('$').next().unwrap().to_owned()).or_default();
        let (ours, kafka) = plugins.run(&case);
        // Odeon's date patterns have fractions of a second, and do not roll over.
        if line.contains("SSSS")
            || ours.as_ref().is_err_and(|(_, it)| it.contains("has a field that is out of"))
        {
            continue;
        }
        if ours.as_ref().map_err(|(stage, _)| *stage) == kafka.as_ref().map_err(|stage| &**stage) {
            count[usize::from(ours.is_err())] += 1;
        } else {
            count[2] += 1;
            if count[2] <= 2 {
                println!("case:  {line}\nOdeon: {ours:?}\nKafka: {kafka:?}\n");
            }
        }
    }
    println!("| class | same result | both reject | disagree |\n|---|---|---|---|");
    for (class, [same, rejected, different]) in &counts {
        println!("| {class} | {same} | {rejected} | {different} |");
    }
    println!("{} cases", cases.lines().count());
    assert!(counts.values().all(|[_, _, different]| *different == 0));
    assert_eq!(
        counts.values().filter(|[same, ..]| *same > 0).count(),
        29,
        "every class has a result"
    );
}

/// Instances are reused for the same class and configuration, so that their caches are tested too.
#[derive(Default)]
struct Plugins {
    converters: HashMap<(String, Properties), Box<dyn Converter>>,
    transforms: HashMap<(String, Properties), Box<dyn Transform>>,
}

/// The stage that failed, `config` or `record`, and the message.
type Rejection = (&'static str, String);

impl Plugins {
    /// Returns both results in a comparable form.
    fn run(&mut self, case: &Json) -> (Result<String, Rejection>, Result<String, String>) {
        let operation = text(&case["operation"]);
        let output = &case["output"];
        let kafka = match (case["rejected"].as_str(), operation) {
            (Some(stage), _) => Err(stage.to_owned()),
            (_, "encode") => Ok(format!("{:?}", bytes(output))),
            (_, "decode") => Ok(show_data(&data(output))),
            (_, "transform") => Ok(show_record(output.is_object().then(|| record(output)))),
            _ => Ok(output.to_string()),
        };
        (self.ours(operation, case), kafka)
    }

    fn ours(&mut self, operation: &str, case: &Json) -> Result<String, Rejection> {
        let (class, input) = (text(&case["class"]), &case["input"]);
        let config: Properties = serde_json::from_value(case["config"].clone()).unwrap();
        let key = (class.to_owned(), config.clone());
        let invalid = |errors| ("config", format!("{errors:?}"));
        let result = match operation {
            "predicate" => Ok(create(&predicates(), class, &config)
                .map_err(invalid)?
                .test(&record(input))
                .to_string()),
            "transform" => {
                if !self.transforms.contains_key(&key) {
                    self.transforms.insert(
                        key.clone(),
                        create(&transforms(), class, &config).map_err(invalid)?,
                    );
                }
                self.transforms.get_mut(&key).unwrap().apply(record(input)).map(show_record)
            }
            _ => {
                if !self.converters.contains_key(&key) {
                    self.converters.insert(
                        key.clone(),
                        create(&converters(), class, &config).map_err(invalid)?,
                    );
                }
                let converter = self.converters.get_mut(&key).unwrap();
                match operation {
                    "encode" => {
                        converter.encode("t", &data(input)).map(|bytes| format!("{bytes:?}"))
                    }
                    _ => converter.decode("t", bytes(input)).map(|data| show_data(&data)),
                }
            }
        };
        result.map_err(|error| ("record", error.to_string()))
    }
}

fn show_record(record: Option<Record>) -> String {
    let Some(record) = record else {
        return "dropped".into();
    };
    let headers: Vec<_> = record
        .headers
        .iter()
        .map(|header| format!("{}={}", header.key, show_data(&header.data)))
        .collect();
    let place = (&record.topic, record.partition, record.offset, record.timestamp_ms);
    format!(
        "{place:?} key {} value {} {}",
        show_data(&record.key),
        show_data(&record.value),
        headers.join(" ")
    )
}

fn show_data(data: &Data) -> String {
    format!(
        "{}: {}",
        data.schema.as_deref().map_or("schemaless".into(), show_schema),
        show(&data.value)
    )
}

fn show_schema(schema: &Schema) -> String {
    let parts: Vec<_> = match &schema.kind {
        Type::Array(items) => vec![show_schema(items)],
        Type::Map(keys, values) => vec![show_schema(keys), show_schema(values)],
        _ => schema
            .fields()
            .iter()
            .map(|field| format!("{} {}", field.name, show_schema(&field.schema)))
            .collect(),
    };
    let default = schema.default.as_ref().map(show);
    let metadata =
        (schema.optional, &schema.name, schema.version, &schema.doc, &schema.parameters, default);
    format!("{}<{}>{metadata:?}", schema.kind.name(), parts.join(", "))
}

/// Kafka's maps have no order, and Java has one class for dates, times and timestamps.
fn show(value: &Value) -> String {
    let list = |values: &[Value]| values.iter().map(show).collect::<Vec<_>>().join(", ");
    match value {
        Value::Array(items) => format!("[{}]", list(items)),
        Value::Struct(value) => format!("Struct({})", list(value.values())),
        Value::Map(entries) => {
            let mut entries: Vec<_> = entries
                .iter()
                .map(|(key, value)| format!("{}: {}", show(key), show(value)))
                .collect();
            entries.sort();
            format!("{{{}}}", entries.join(", "))
        }
        Value::Date(days) => show(&Value::Timestamp(i64::from(*days) * 86_400_000)),
        Value::Time(time) => show(&Value::Timestamp((*time).into())),
        other => format!("{other:?}"),
    }
}

fn text(json: &Json) -> &str {
    json.as_str().unwrap()
}

fn items(json: &Json) -> impl Iterator<Item = &Json> {
    json.as_array().into_iter().flatten()
}

fn bytes(json: &Json) -> Option<Bytes> {
    json.as_str().map(|text| text.chars().map(|character| character as u8).collect())
}

fn record(json: &Json) -> Record {
    let mut record =
        Record::to(text(&json["topic"])).key(data(&json["key"])).value(data(&json["value"]));
    record.partition = json["partition"].as_i64().map(|partition| partition as i32);
    record.offset = json["offset"].as_i64();
    record.timestamp_ms = json["timestamp"].as_i64();
    items(&json["headers"])
        .fold(record, |record, header| record.header(text(&header[0]), data(&header[1])))
}

fn data(json: &Json) -> Data {
    let schema = json[0].is_object().then(|| schema(&json[0]));
    Data { value: value(&json[1], schema.as_ref()), schema }
}

fn schema(json: &Json) -> Arc<Schema> {
    let mut built = match text(&json["type"]) {
        "boolean" => Schema::boolean(),
        "int8" => Schema::int8(),
        "int16" => Schema::int16(),
        "int32" => Schema::int32(),
        "int64" => Schema::int64(),
        "float32" => Schema::float32(),
        "float64" => Schema::float64(),
        "string" => Schema::string(),
        "bytes" => Schema::bytes(),
        "array" => Schema::array(schema(&json["values"])),
        "map" => Schema::map(schema(&json["keys"]), schema(&json["values"])),
        _ => Schema::structure(
            items(&json["fields"]).map(|field| (text(&field[0]), schema(&field[1]))),
        ),
    };
    built.optional = json["optional"] == true;
    built.name = json["name"].as_str().map(Into::into);
    built.version = json["version"].as_i64().map(|version| version as i32);
    built.doc = json["doc"].as_str().map(Into::into);
    built.parameters = items(&json["parameters"])
        .map(|pair| (text(&pair[0]).into(), text(&pair[1]).into()))
        .collect();
    let default = value(&json["default"], Some(&Arc::new(built.clone())));
    Arc::new(built.default_value(default))
}

fn value(json: &Json, schema: Option<&Arc<Schema>>) -> Value {
    let Some(tag) = json[0].as_str() else {
        return json.clone().into();
    };
    let number = json[1].as_i64().unwrap_or_default();
    let (keys, values) = match schema.map(|schema| &schema.kind) {
        Some(Type::Array(items)) => (None, Some(items)),
        Some(Type::Map(keys, values)) => (Some(keys), Some(values)),
        _ => (None, None),
    };
    match (tag, schema.and_then(|schema| schema.logical())) {
        ("byte", _) => Value::Int8(number as i8),
        ("short", _) => Value::Int16(number as i16),
        ("integer", _) => Value::Int32(number as i32),
        ("long", _) => Value::Int64(number),
        ("float", _) => Value::Float32(f32::from_bits(number as u32)),
        ("double", _) => Value::Float64(f64::from_bits(number as u64)),
        ("bytes", _) => bytes(&json[1]).into(),
        ("decimal", _) => {
            Decimal::from_unscaled_bytes(bytes(&json[1]).unwrap(), json[2].as_i64().unwrap() as i32)
                .unwrap()
                .into()
        }
        ("date", Some(Logical::Date)) => Value::Date((number / 86_400_000) as i32),
        ("date", Some(Logical::Time)) => Value::Time(number as i32),
        ("date", _) => Value::Timestamp(number),
        ("array", _) => Value::Array(items(&json[1]).map(|item| value(item, values)).collect()),
        ("map", _) => Value::Map(
            items(&json[1]).map(|pair| (value(&pair[0], keys), value(&pair[1], values))).collect(),
        ),
        _ => {
            let schema = schema.unwrap();
            let fields = items(&json[1]).zip(schema.fields());
            let values = fields.map(|(item, field)| value(item, Some(&field.schema))).collect();
            Struct::new(Arc::clone(schema), values).unwrap().into()
        }
    }
}

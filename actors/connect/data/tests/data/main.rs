//! Tests of the data model, configuration, converters and transforms through the public API.
#![allow(clippy::unwrap_used)]

mod config;
mod converters;
mod kafka;
mod properties;
mod transforms;

use odeon_connect_data::{
    Bytes, ConfigError, Converter, Data, DataError, Factory, Properties, Record, Transform, Value,
};

fn properties(pairs: &[(&str, &str)]) -> Properties {
    pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

fn create<T: ?Sized>(
    all: &[Factory<T>],
    name: &str,
    config: &Properties,
) -> Result<Box<T>, Vec<ConfigError>> {
    all.iter().find(|factory| factory.is_named(name)).expect(name).create(config)
}

fn converter(name: &str, config: &[(&str, &str)]) -> Box<dyn Converter> {
    create(&odeon_connect_data::converters(), name, &properties(config)).unwrap()
}

fn try_transform(
    name: &str,
    config: &[(&str, &str)],
) -> Result<Box<dyn Transform>, Vec<ConfigError>> {
    create(&odeon_connect_data::transforms(), name, &properties(config))
}

fn apply(name: &str, config: &[(&str, &str)], value: Data) -> Result<Record, DataError> {
    let mut transform = try_transform(name, config).unwrap();
    transform.apply(Record::to("t").value(value)).map(Option::unwrap)
}

fn decode(converter: &mut dyn Converter, bytes: impl AsRef<[u8]>) -> Result<Data, DataError> {
    converter.decode("t", Some(Bytes::copy_from_slice(bytes.as_ref())))
}

fn encode(converter: &mut dyn Converter, data: &Data) -> String {
    String::from_utf8(converter.encode("t", data).unwrap().unwrap().into()).unwrap()
}

fn json(text: &str) -> Data {
    Value::from_json(text.as_bytes()).unwrap().into()
}

//! Encodes records' values, and joins them to the body of a request.

use odeon_connect::data::{Bytes, Converter, converters};
use odeon_connect::{ConfigError, Record};

use crate::config::{BodyFormat, HttpConfig};

pub(crate) struct BodyEncoder {
    pub(crate) max_records: usize,
    is_json: bool,
    json: Box<dyn Converter>,
    prefix: String,
    pub(crate) separator: String,
    suffix: String,
}

impl BodyEncoder {
    pub(crate) fn new(config: &HttpConfig) -> Result<Self, ConfigError> {
        let is_json = config.request_body_format == BodyFormat::Json;
        let (default_size, [prefix, separator, suffix]) = match config.batching_enabled {
            Some(true) => (500, ["", "\n", "\n"]),
            _ => (1, ["", ",", ""]),
        };
        let is_batched = config.batching_enabled != Some(false);
        let text = |given: &Option<String>, default: &str| {
            given.as_deref().filter(|_| is_batched).unwrap_or(default).to_owned()
        };
        let mut encoder = Self {
            max_records: config.batch_max_size.filter(|_| is_batched).unwrap_or(default_size),
            is_json,
            json: json_converter(&config.json_decimal_format)?,
            prefix: text(&config.batch_prefix, prefix),
            separator: text(&config.batch_separator, separator),
            suffix: text(&config.batch_suffix, suffix),
        };
        if is_json && encoder.prefix.is_empty() && encoder.suffix.is_empty() {
            if config.batch_json_as_array {
                [encoder.prefix, encoder.separator, encoder.suffix] =
                    ["[", ",", "]"].map(String::from);
            } else if encoder.max_records > 1 && encoder.separator == "," {
                let reason = "several records with this batch.separator would not be JSON; set batch.max.size=1";
                return Err(ConfigError::invalid("batch.json.as.array", "false", reason));
            }
        }
        Ok(encoder)
    }

    pub(crate) fn encode(&mut self, record: &Record) -> Result<Bytes, String> {
        match record.value.value.as_bytes() {
            Some(bytes) if !self.is_json => Ok(Bytes::copy_from_slice(bytes)),
            _ if record.value.value.is_null() => Ok(Bytes::new()),
            _ => self
                .json
                .encode(&record.topic, &record.value)
                .map(Option::unwrap_or_default)
                .map_err(|error| error.to_string()),
        }
    }

    pub(crate) fn join(&self, values: &[&[u8]]) -> Bytes {
        let joined = values.join(self.separator.as_bytes());
        [self.prefix.as_bytes(), &joined, self.suffix.as_bytes()].concat().into()
    }
}

fn json_converter(decimals: &str) -> Result<Box<dyn Converter>, ConfigError> {
    let settings = [
        ("schemas.enable", "false"),
        ("replace.null.with.default", "false"),
        ("decimal.format", decimals),
    ];
    let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let factory = converters().into_iter().find(|factory| factory.is_named("JsonConverter"));
    let converter = factory.and_then(|factory| factory.create(&settings).ok());
    converter.ok_or_else(|| {
        ConfigError::invalid("json.decimal.format", decimals, "expected BASE64 or NUMERIC")
    })
}

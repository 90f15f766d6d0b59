//! The formats of objects. A record is encoded when it arrives, and an object is assembled when it is uploaded.

mod avro;
#[cfg(feature = "parquet")]
mod parquet;

use std::io::{self, Write};
use std::sync::Arc;

use flate2::write::GzEncoder;
use odeon_connect::data::{Converter, converters};
use odeon_connect::{AvroMapping, ConfigError, Data, Properties, Schema};

use crate::config::{AvroCodec, Compression, DecimalFormat, S3Config, simple_name};
use crate::naming::configured_text;

/// Turns keys, values or headers into the records of a spool.
pub(crate) enum RecordEncoder {
    Json(Box<dyn Converter>),
    Avro(avro::DatumEncoder),
    Bytes {
        separator: String,
    },
    #[cfg(feature = "parquet")]
    Parquet(parquet::RowEncoder),
}

/// How spooled records become an object.
pub(crate) struct ObjectFormat {
    /// What follows the offset in the object's name.
    pub(crate) ending: String,
    container: Container,
}

enum Container {
    Plain,
    Gzip(flate2::Compression),
    Avro(AvroMapping, AvroCodec),
    #[cfg(feature = "parquet")]
    Parquet(crate::config::ParquetCodec),
}

/// Creates the format that `key` names. `infix` starts the ending of its objects.
pub(crate) fn new(
    config: &S3Config,
    (key, class): (&str, &str),
    infix: &str,
) -> Result<(RecordEncoder, ObjectFormat), ConfigError> {
    let invalid = |reason| Err(ConfigError::invalid(key, class, reason));
    let (encoder, extension) = match simple_name(class) {
        "JsonFormat" => (RecordEncoder::Json(json_converter(config.json_decimal_format)?), ".json"),
        "ByteArrayFormat" => {
            let separator = separator(&config.format_bytearray_separator)?;
            let extension =
                configured_text("format.bytearray.extension", &config.format_bytearray_extension)?;
            (RecordEncoder::Bytes { separator }, extension)
        }
        #[cfg(feature = "parquet")]
        "ParquetFormat" => {
            if config.s3_compression_type == Compression::Gzip && infix.is_empty() {
                let reason = "Parquet objects are compressed as parquet.codec says";
                return Err(ConfigError::invalid("s3.compression.type", "gzip", reason));
            }
            let ending = format!("{infix}{}", parquet::extension(config.parquet_codec));
            let container = Container::Parquet(config.parquet_codec);
            return Ok((
                RecordEncoder::Parquet(Default::default()),
                ObjectFormat { ending, container },
            ));
        }
        #[cfg(not(feature = "parquet"))]
        "ParquetFormat" => {
            return invalid(
                "this binary was built without the feature `parquet`; build it with --features parquet",
            );
        }
        "AvroFormat" => {
            if config.s3_compression_type == Compression::Gzip && infix.is_empty() {
                let reason = "Avro objects are compressed as avro.codec says";
                return Err(ConfigError::invalid("s3.compression.type", "gzip", reason));
            }
            let encoder = avro::DatumEncoder::new(config);
            let container = Container::Avro(encoder.mapping, config.avro_codec);
            let ending = format!("{infix}.avro");
            return Ok((RecordEncoder::Avro(encoder), ObjectFormat { ending, container }));
        }
        _ => return invalid("expected JsonFormat, AvroFormat, ByteArrayFormat or ParquetFormat"),
    };
    let level = u32::try_from(config.s3_compression_level).map(flate2::Compression::new);
    let (container, suffix) = match config.s3_compression_type {
        Compression::None => (Container::Plain, ""),
        Compression::Gzip => (Container::Gzip(level.unwrap_or_default()), ".gz"),
    };
    let ending = format!("{infix}{extension}{suffix}");
    Ok((encoder, ObjectFormat { ending, container }))
}

/// A null that the connector's own converter and transforms have kept stays null.
fn json_converter(decimals: DecimalFormat) -> Result<Box<dyn Converter>, ConfigError> {
    let decimals = match decimals {
        DecimalFormat::Base64 => "BASE64",
        DecimalFormat::Numeric => "NUMERIC",
    };
    let settings = [
        ("schemas.enable", "false"),
        ("replace.null.with.default", "false"),
        ("decimal.format", decimals),
    ];
    let settings: Properties = settings.map(|(key, value)| (key.into(), value.into())).into();
    let factory = converters().into_iter().find(|factory| factory.is_named("JsonConverter"));
    let converter = factory.and_then(|factory| factory.create(&settings).ok());
    converter.ok_or_else(|| {
        ConfigError::new("format.class", "JsonFormat needs the built-in JsonConverter")
    })
}

/// Decodes Java's escapes.
fn separator(text: &str) -> Result<String, ConfigError> {
    let invalid = |reason| ConfigError::invalid("format.bytearray.separator", text, reason);
    if text.len() > 256 {
        return Err(invalid("expected at most 256 bytes"));
    }
    let (mut decoded, mut rest) = (String::new(), text.chars());
    while let Some(next) = rest.next() {
        let character = match (next == '\\').then(|| rest.next()) {
            None => Some(next),
            Some(Some('n')) => Some('\n'),
            Some(Some('r')) => Some('\r'),
            Some(Some('t')) => Some('\t'),
            Some(Some('0')) => Some('\0'),
            Some(Some('\\')) => Some('\\'),
            Some(Some('u')) => {
                let digits: String = rest.by_ref().take(4).collect();
                u32::from_str_radix(&digits, 16)
                    .ok()
                    .filter(|_| digits.len() == 4)
                    .and_then(char::from_u32)
            }
            Some(_) => None,
        };
        decoded.push(
            character.ok_or_else(|| invalid(r"the escapes are \n, \r, \t, \0, \\ and \uXXXX"))?,
        );
    }
    Ok(decoded)
}

impl RecordEncoder {
    /// Whether all records of an object must have the same schema.
    pub(crate) fn needs_one_schema(&self) -> bool {
        !matches!(self, Self::Json(_) | Self::Bytes { .. })
    }

    /// Appends the encoded data to `out`. The error is why the format cannot hold it.
    pub(crate) fn encode(&mut self, data: &Data, out: &mut Vec<u8>) -> Result<(), String> {
        match self {
            Self::Json(converter) => {
                let json = converter.encode("", data).map_err(|error| error.to_string())?;
                out.extend_from_slice(json.as_deref().unwrap_or(b"null"));
                out.push(b'\n');
            }
            Self::Avro(encoder) => encoder.encode(data, out).map_err(|error| error.to_string())?,
            Self::Bytes { separator } => {
                let kind = data.value.type_name();
                let not_bytes = || {
                    format!("ByteArrayFormat needs bytes, as from ByteArrayConverter, not {kind}")
                };
                out.extend_from_slice(data.value.as_bytes().ok_or_else(not_bytes)?);
                out.extend_from_slice(separator.as_bytes());
            }
            #[cfg(feature = "parquet")]
            Self::Parquet(rows) => rows.encode(data, out)?,
        }
        Ok(())
    }
}

impl ObjectFormat {
    /// Starts an object whose records have `schema`.
    pub(crate) fn writer(&self, schema: Option<&Arc<Schema>>) -> io::Result<ObjectWriter> {
        Ok(match self.container {
            Container::Plain => ObjectWriter::Plain(Vec::new()),
            Container::Avro(mapping, codec) => {
                ObjectWriter::Avro(avro::FileWriter::new(mapping, schema, codec)?)
            }
            Container::Gzip(level) => {
                ObjectWriter::Gzip(Box::new(GzEncoder::new(Vec::new(), level)))
            }
            #[cfg(feature = "parquet")]
            Container::Parquet(codec) => {
                ObjectWriter::Parquet(Box::new(parquet::FileWriter::new(schema, codec)?))
            }
        })
    }
}

/// Assembles an object in a buffer, from which the caller may take bytes at any time.
pub(crate) enum ObjectWriter {
    Plain(Vec<u8>),
    Avro(avro::FileWriter),
    Gzip(Box<GzEncoder<Vec<u8>>>),
    #[cfg(feature = "parquet")]
    Parquet(Box<parquet::FileWriter>),
}

impl ObjectWriter {
    pub(crate) fn write(&mut self, record: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(output) => output.write_all(record),
            Self::Avro(file) => file.write(record),
            Self::Gzip(encoder) => encoder.write_all(record),
            #[cfg(feature = "parquet")]
            Self::Parquet(file) => file.write(record),
        }
    }

    pub(crate) fn output(&mut self) -> &mut Vec<u8> {
        match self {
            Self::Plain(output) => output,
            Self::Avro(file) => &mut file.output,
            Self::Gzip(encoder) => encoder.get_mut(),
            #[cfg(feature = "parquet")]
            Self::Parquet(file) => file.output(),
        }
    }

    /// Returns the rest of the object.
    pub(crate) fn finish(self) -> io::Result<Vec<u8>> {
        match self {
            Self::Plain(output) => Ok(output),
            Self::Avro(file) => file.finish(),
            Self::Gzip(encoder) => encoder.finish(),
            #[cfg(feature = "parquet")]
            Self::Parquet(file) => file.finish(),
        }
    }
}

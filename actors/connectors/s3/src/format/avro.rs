//! Avro object container files: a header with the schema, then compressed blocks of records.

use std::io::{self, Write};
use std::sync::Arc;

use flate2::write::DeflateEncoder;
use odeon_connect::data::{DataError, SchemaCache};
use odeon_connect::{AvroMapping, Data, Schema, Value};
use odeon_formats::Error;
use odeon_formats::avro::binary::{write_bytes, write_long};

use crate::config::{AvroCodec, S3Config};

/// A block ends at this size before compression.
const BLOCK_BYTES: usize = 64 << 10;

type Writer = Box<dyn Fn(&Value, &mut Vec<u8>) -> Result<(), Error> + Send>;

pub(crate) struct DatumEncoder {
    pub(super) mapping: AvroMapping,
    writers: SchemaCache<Writer>,
}

impl DatumEncoder {
    /// A null that the connector's converter and transforms have kept stays null.
    pub(super) fn new(config: &S3Config) -> Self {
        let mapping = AvroMapping {
            connect_meta_data: config.connect_meta_data,
            enhanced_avro_schema_support: config.enhanced_avro_schema_support,
            scrub_invalid_names: config.scrub_invalid_names,
            ignore_default_for_nullables: true,
        };
        Self { mapping, writers: SchemaCache::default() }
    }

    pub(super) fn encode(&mut self, data: &Data, out: &mut Vec<u8>) -> Result<(), Error> {
        let derive = || match self.mapping.for_file(data.schema.as_ref()) {
            Ok((_, write)) => Ok(write),
            Err(error) => Err(DataError::new(error.to_string())),
        };
        match &data.schema {
            Some(schema) => self.writers.get(schema, derive).map_err(Error::new)?(&data.value, out),
            None => derive().map_err(Error::new)?(&data.value, out),
        }
    }
}

pub(crate) struct FileWriter {
    pub(super) output: Vec<u8>,
    codec: AvroCodec,
    /// Follows the header and each block, so that a reader can start anywhere.
    marker: [u8; 16],
    block: Vec<u8>,
    records: i64,
}

impl FileWriter {
    pub(super) fn new(
        mapping: AvroMapping,
        schema: Option<&Arc<Schema>>,
        codec: AvroCodec,
    ) -> io::Result<Self> {
        let (schema, _) = mapping.for_file(schema).map_err(io::Error::other)?;
        let codec_name = match codec {
            AvroCodec::Null => "null",
            AvroCodec::Deflate => "deflate",
            AvroCodec::Snappy => "snappy",
            AvroCodec::Zstandard => "zstandard",
        };
        let mut marker = [0; 16];
        getrandom::fill(&mut marker).map_err(|error| io::Error::other(error.to_string()))?;
        let mut output = b"Obj\x01".to_vec();
        write_long(&mut output, 2);
        for text in ["avro.schema", &schema, "avro.codec", codec_name] {
            write_bytes(&mut output, text.as_bytes());
        }
        write_long(&mut output, 0);
        output.extend(marker);
        Ok(Self { output, codec, marker, block: Vec::new(), records: 0 })
    }

    pub(super) fn write(&mut self, record: &[u8]) -> io::Result<()> {
        if self.block.len() >= BLOCK_BYTES {
            self.end_block()?;
        }
        self.records += 1;
        self.block.write_all(record)
    }

    pub(super) fn finish(mut self) -> io::Result<Vec<u8>> {
        self.end_block()?;
        Ok(self.output)
    }

    fn end_block(&mut self) -> io::Result<()> {
        let block = std::mem::take(&mut self.block);
        let compressed = match self.codec {
            AvroCodec::Null => block,
            AvroCodec::Deflate => {
                let mut encoder = DeflateEncoder::new(Vec::new(), flate2::Compression::default());
                encoder.write_all(&block)?;
                encoder.finish()?
            }
            AvroCodec::Snappy => {
                let mut checksum = flate2::Crc::new();
                checksum.update(&block);
                [
                    snap::raw::Encoder::new().compress_vec(&block)?,
                    checksum.sum().to_be_bytes().into(),
                ]
                .concat()
            }
            AvroCodec::Zstandard => zstd::bulk::compress(&block, zstd::DEFAULT_COMPRESSION_LEVEL)?,
        };
        write_long(&mut self.output, std::mem::take(&mut self.records));
        write_bytes(&mut self.output, &compressed);
        self.output.write_all(&self.marker)
    }
}
